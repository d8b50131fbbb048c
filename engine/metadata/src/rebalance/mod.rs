//! The pure part of rebalancing, decommissioning and the growth of replication factors (ADR 41).
//!
//! `planner` computes an assignment from plain lists. `plan` and `growth` derive its input from the
//! metadata, and `operation` is the stored state of a rebalance.

mod growth;
mod operation;
mod plan;
mod planner;

pub use operation::{Amount, Move, Rebalance, RebalanceGoal};
pub use plan::{BrokerLoad, DiskUsage, Plan, RebalanceError};
