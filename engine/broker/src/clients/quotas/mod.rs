//! Enforces client quotas and limits by address, for all front ends. See `docs/operators/limits.md`.
//!
//! ```text
//!  connection --> Throttle --> ClientQuotas --> Buckets --> TokenBucket
//!  writes of state --> StateQuota --^             |
//!  accept loop --------------> AddressLimits ------'
//! ```
//! Usage is recorded after the fact, so a request of any size succeeds and leaves a debt, for which
//! its connection pauses. Replication throttles and links use the same [`TokenBucket`].

mod address_limits;
mod buckets;
mod client_quotas;
mod state_quota;
mod throttle;
mod token_bucket;

pub(crate) use address_limits::{AddressLimits, Admission};
pub use client_quotas::{ClientQuotas, QuotaClient};
pub use state_quota::{StateQuota, WritePriority};
pub use throttle::Throttle;
pub use token_bucket::{Rate, TokenBucket};
