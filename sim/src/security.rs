//! The security workload: login, ACLs and quotas.

pub(crate) mod check;
pub(crate) mod clients;
pub(crate) mod model;
pub(crate) mod plan;
