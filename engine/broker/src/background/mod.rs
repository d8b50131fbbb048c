//! The tasks that maintain the partitions and the object store.

pub(crate) mod backup;
pub(crate) mod clock_monitor;
pub(crate) mod data_loss;
pub(crate) mod disk_monitor;
pub(crate) mod isr_updater;
pub(crate) mod rebalance;
pub(crate) mod remote;
pub(crate) mod repair;
pub(crate) mod retention;
pub(crate) mod scheduler;
pub(crate) mod tiering;
