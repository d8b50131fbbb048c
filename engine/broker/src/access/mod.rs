//! What front ends need from partitions and the controller, on whichever broker these are.
//!
//! Kafka clients find a partition's leader themselves. MQTT clients cannot be redirected, so their
//! broker acts as a client of the leader:
//!
//! ```text
//!  PartitionWriter (idempotent, retries) --+
//!  Router::read, Router::committed_end ----+-- Router -- local replica, or peer call to the leader
//! ```
//! A [`Router`] and its writers belong to one core.

mod append;
mod browse;
mod controller;
mod read;
mod router;
mod sequence;
mod writer;

use std::sync::Arc;

use highwater_partition::Partition;
use highwater_protocol_peer::{AdminCall, Call, MqttCall, PeerRejection, Reply};
use highwater_types::Offset;

pub(crate) use append::handle_append;
pub use append::{AppendRejection, append_to_leader};
pub use browse::{BROWSER_CLIENT_ID, BrowseError, WRITE_TIMEOUT, await_quota};
pub(crate) use browse::{handle_append_once, handle_seek};
pub(crate) use controller::handle_create_topics;
pub use controller::{ProducerIdError, create_topics, next_producer_id};
pub use read::{ReadFailure, Records, read_local};
pub(crate) use read::{handle_committed_end, handle_read};
pub use router::Router;
pub use sequence::encode_batch;
pub(crate) use sequence::handle_next_sequence;
pub use writer::{Completer, DeliveryFailed, PartitionWriter, Receipt};

use crate::Broker;

/// The offset from which the records of `partition` must not be deleted yet: see
/// [`crate::Frontend::retention_limit`].
pub fn retention_limit(broker: &Broker, partition: &Partition) -> Offset {
    let frontends = broker.frontends.iter();
    let limits = frontends.map(|it| it.retention_limit(partition.key()));
    limits.min().unwrap_or(Offset::MAX)
}

/// Passes a request from the command line to the front end that handles it.
pub async fn call_admin(broker: &Arc<Broker>, call: AdminCall) -> Reply {
    let call = Call::Mqtt(MqttCall::Admin(call));
    broker.handle_peer_call(&broker.local_caller(), call).await
}

/// The response that tells the caller to retry.
pub fn unavailable(why: impl ToString) -> Reply {
    Reply::Rejected(PeerRejection::Unavailable(why.to_string()))
}
