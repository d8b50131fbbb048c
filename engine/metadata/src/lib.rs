//! Cluster metadata (settings, topics, brokers, producer ids), replicated by the Raft quorum.
//!
//! [`settings`] is the registry of all accepted keys. [`state`] is a pure state machine: commands
//! return records, and the state changes only by applying records. The broker uses [`Metadata`],
//! which `state_machine` connects to the quorum.

#![forbid(unsafe_code)]

pub mod acl;
pub mod bridges;
mod changes;
pub mod codec;
mod grace_periods;
mod leader_transfers;
pub mod links;
pub mod mapping;
mod metadata;
pub mod quotas;
pub mod rebalance;
pub mod settings;
pub mod sites;
pub mod state;
mod state_machine;
mod users;

pub use changes::{Changes, Commit};
#[cfg(any(test, debug_assertions))]
pub use codec::fuzz;
pub use grace_periods::{CredentialStatus, GracePeriod};
pub use highwater_quorum::OpenError as ReadStateError;
pub use leader_transfers::{CATCH_UP_TIMEOUT, LeaderPreparer, LeaderTransfers};
pub use metadata::{
    Applied, CommitError, ConfigsChange, LossesUnsupported, Metadata, MetadataOptions, OpenError,
    Recovery, UserChangeError, bootstrap_raft_log,
};
pub use settings::{BrokerSettings, SettingsLimits, StaticSettings, TopicSettings};
pub use state::{BrokerState, MetadataRecord, MetadataState, NewTopic, PartitionState, Topic};
pub use state_machine::{MetadataStateMachine, read_state, read_state_at_end, read_state_prefix};
pub use users::{CredentialChange, USER_NAME_BYTES_MAX, Users};
