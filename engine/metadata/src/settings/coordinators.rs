//! The effective settings of coordinators and their internal topics.

/// The settings with which an internal topic is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalTopicSettings {
    /// The partition count, at least 1.
    pub partitions: u32,
    /// The replication factor, at least 1. A smaller cluster has fewer replicas until it grows.
    pub replication: u32,
    /// Topic settings.
    pub configs: Vec<(&'static str, String)>,
}

/// The settings of the transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionSettings {
    /// `transaction.max.timeout.ms`.
    pub timeout_ms_max: u32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: u64,
    /// The settings of `__transaction_state`.
    pub topic: InternalTopicSettings,
}
