//! Reads mosquitto's files, and decides what each line and each stored session becomes (ADR 28).
//!
//! ```text
//!  mosquitto.conf --> lines --> sections --> listeners --> users and ACLs --+
//!                                       '--> bridges -----------------------+--> Plan
//!  mosquitto.db ----> Database --------------> messages and sessions -------+
//! ```
//! The crate writes nothing, and reads only through [`Files`].

#![forbid(unsafe_code)]

mod access;
pub mod acl_file;
mod bridges;
mod certificates;
mod context;
pub mod database;
mod directives;
#[cfg(debug_assertions)]
pub mod fuzz;
mod lines;
mod listeners;
pub mod password_file;
mod plan;
mod ports;
mod report;
mod sections;
mod state;
#[cfg(all(test, debug_assertions))]
mod tests;

pub use context::{Files, Options};
pub use plan::{Plan, plan};
pub use report::{Entry, Outcome, Report};
