//! The pure part of rebalancing, decommissioning and the growth of replication factors (ADR 41).
//!
//! `planner` computes an assignment from plain lists. `plan`, `growth` and `targets` derive its input
//! from the metadata, and `operation` is the stored state of a rebalance.

mod growth;
mod operation;
mod plan;
mod planner;
mod targets;
#[cfg(test)]
mod tests;

pub(crate) use growth::BATCH_MAX;
pub use operation::{Amount, Move, Rebalance, RebalanceGoal};
pub use plan::{BrokerLoad, DiskUsage, Plan, RebalanceError};
pub use targets::{BrokerDisk, Candidate, ReplicationTargets, Shortages};
