//! Recovery after a broker may have lost data: reporting the loss to the controller, and comparing
//! log end offsets before a replica may lead.

pub(crate) mod report_loss;
pub(crate) mod unclean_recovery;
