//! The final checks of the log workload.

pub(crate) mod availability;
pub(crate) mod clients;
pub(crate) mod consumed;
pub(crate) mod durable;
pub(crate) mod fenced;
pub(crate) mod invented;
pub(crate) mod judged;
pub(crate) mod offsets;
pub(crate) mod producers;
pub(crate) mod starts;
pub(crate) mod topics;
