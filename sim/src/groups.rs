//! The group workload: consumer groups of both protocols, and offset commits.

pub(crate) mod check;
pub(crate) mod clients;
pub mod history;
pub(crate) mod plan;
pub(crate) mod scenario;
