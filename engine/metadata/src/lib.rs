//! What the cluster is made of: settings, topics, brokers and producer ids, agreed on by a quorum.
//!
//! [`settings`] is the registry of every accepted key. [`state`] is a pure state machine: commands
//! are answered with records, and applying records is the only change. The broker uses
//! [`Metadata`]; `ledger` connects it to the quorum.

mod changes;
mod codec;
mod metadata;
mod old;
pub mod settings;
pub mod state;
mod state_machine;

pub use changes::{Changes, Commit};
pub use highwater_quorum::OpenError as ReadStateError;
pub use metadata::{
    Applied, CommitError, ConfigsChange, Metadata, MetadataOptions, OpenError, Recovery,
};
pub use old::RecoverError;
pub use settings::{BrokerSettings, SettingsLimits, StaticSettings, TopicSettings};
pub use state::{BrokerState, MetadataRecord, MetadataState, NewTopic, PartitionState, Topic};
pub use state_machine::{Ledger, read_state};
