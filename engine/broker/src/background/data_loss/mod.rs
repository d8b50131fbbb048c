//! Recovery after a broker may have lost data: reporting the loss to the controller, and the
//! log end offsets that it compares before a replica may lead.

pub(crate) mod report_loss;
pub(crate) mod unclean_recovery;
