//! The coordinator runtime: runs one [`Machine`] on each partition of an internal topic that this
//! broker leads. Kafka: `CoordinatorRuntime`.
//!
//! A key, such as a group id, belongs to the partition that it hashes to. Machines are pure; this
//! module loads them, appends their records, waits for durability, runs their timers, makes their
//! calls and delivers their responses. A front end supplies the rest as a [`Service`].

mod coordinators;
mod shard;

use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::machine::Machine;
use highwater_metadata::settings::{BrokerSettings, InternalTopicSettings};
use highwater_types::LeaderEpoch;
use highwater_types::Principal;

pub use coordinators::{Coordinators, partition_of};
pub use shard::Shard;

use crate::Broker;

/// How long a coordinator on another broker may take to respond. It gives up on a write after five
/// seconds.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(6);

/// The events of the machine of the service `S`.
pub type EventOf<S> = <<S as Service>::Machine as Machine>::Event;

/// One kind of coordinator: its machine, its topic, and how its calls are made.
pub trait Service: Send + Sync + 'static {
    /// The state machine for one partition.
    type Machine: Machine;
    /// The front end's error for requests that do not reach the machine.
    type Error;

    /// The internal topic that stores the state.
    const TOPIC: &'static str;

    /// Whether large appends fail before the disk is full. Each append must then belong to one
    /// client, and its failure must not affect the others.
    const LIMITS_LARGE_APPENDS: bool = false;

    /// Whose write rate `request` counts against on a nearly full disk; `None` if it is not limited.
    fn writer(_request: &<Self::Machine as Machine>::Event) -> Option<&Principal> {
        None
    }

    /// The settings with which the topic is created.
    fn topic_settings(settings: &BrokerSettings) -> &InternalTopicSettings;

    /// How long a request waits for its change to become durable.
    fn write_timeout_ms(_: &BrokerSettings) -> u64 {
        5_000
    }

    /// The configuration of the machine.
    fn config(broker: &Broker) -> <Self::Machine as Machine>::Config;

    /// An empty loader, with whatever the machines of this broker share.
    fn loader(&self) -> <Self::Machine as Machine>::Loader {
        <Self::Machine as Machine>::Loader::default()
    }

    /// Converts `error` for the front end.
    fn error(error: CoordinatorError) -> Self::Error;

    /// The event that a machine gets after it was loaded, before any request.
    fn on_load(_: &Broker, _: &Self::Machine) -> Option<EventOf<Self>> {
        None
    }

    /// Called after `machine` has handled an event, to take what it has counted for metrics.
    fn collect_counts(&self, _machine: &mut Self::Machine) {}

    /// Makes one attempt at `call` for the coordinator of `epoch`, in bounded time. Returns its
    /// result as an event; after `None` the runtime retries with a backoff.
    fn call(
        &self,
        broker: &Arc<Broker>,
        epoch: LeaderEpoch,
        call: &<Self::Machine as Machine>::Call,
    ) -> impl Future<Output = Option<EventOf<Self>>>;
}

/// Why a request did not reach its coordinator, or got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorError {
    /// Another broker is the coordinator: look it up again.
    #[error("this broker is not the coordinator")]
    NotCoordinator,
    /// The coordinator is replaying its partition: retry.
    #[error("the coordinator is loading")]
    Loading,
    /// The partition has no leader, its log is unreadable, the lease has expired, or a write timed
    /// out and may still take effect. Look up the coordinator again and retry.
    #[error("the coordinator is not available")]
    Unavailable,
}
