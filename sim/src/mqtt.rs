//! The MQTT workload: publishers, subscribers, sessions and wills.

pub(crate) mod bridge_plan;
pub(crate) mod budget;
pub(crate) mod check;
pub(crate) mod clients;
pub mod history;
pub(crate) mod plan;
pub(crate) mod qos2_step;
pub(crate) mod scenario;
pub(crate) mod session_plan;
pub(crate) mod watch;
