//! The log workload: produces, fetches and administers plain topics.
//!
//! Its plan is the base of [`Plan`](crate::plan::Plan), and its records are in
//! [`History`](crate::history::History), because every other workload builds on them.

pub(crate) mod check;
pub(crate) mod clients;
pub mod history;
