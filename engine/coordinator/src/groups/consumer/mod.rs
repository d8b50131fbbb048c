//! Groups that use the consumer protocol (KIP-848), in which the coordinator assigns partitions.

mod assignor;
mod message;
mod metadata;

pub use assignor::{Assignment, Assignor, Subscriber};
pub use message::{
    ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatResponse, DescribedConsumer,
};
pub use metadata::{GroupSettings, Metadata, MetadataHandle};
