//! The parts of the history that only the log workload records.

pub mod clients;
pub mod losses;
