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
use std::time::Duration;

use highwater_partition::Partition;
use highwater_protocol_peer::{AdminCall, Call, MqttCall, PeerRejection, Reply};
use highwater_types::Offset;

use append::handle_append;
pub use append::{AppendRejection, append_to_leader};
pub use browse::{BROWSER_CLIENT_ID, BrowseError, WRITE_TIMEOUT, await_quota};
use browse::{handle_append_once, handle_seek};
pub use controller::{ProducerIdError, create_topics, next_producer_id};
pub use read::{ReadFailure, Records, read_local};
use read::{handle_committed_end, handle_read};
pub use router::Router;
pub use sequence::encode_batch;
use sequence::handle_next_sequence;
pub use writer::{Completer, DeliveryFailed, PartitionWriter, Receipt};

use crate::Broker;

/// The offset from which the records of `partition` must not be deleted yet: see
/// [`crate::Frontend::retention_limit`].
pub fn retention_limit(broker: &Broker, partition: &Partition) -> Offset {
    broker.ctx.frontends.retention_limit(partition.key())
}

/// Passes a request from the command line to the front end that handles it.
pub async fn call_admin(broker: &Arc<Broker>, call: AdminCall) -> Reply {
    let call = Call::Mqtt(MqttCall::Admin(call));
    broker.ctx.frontends.handle_call(call).await
}

/// Handles a call that a [`Router`] of this or another broker has sent. Those that are not about
/// appending or reading belong to a front end.
pub(crate) async fn handle_call(broker: &Arc<Broker>, call: Call) -> Reply {
    // Boxed, because these futures are large, and some of them use a router.
    match call {
        Call::Append { partition, batch } => {
            Box::pin(handle_append(broker, partition, batch)).await
        }
        Call::AppendOnce { partition, batch } => {
            Box::pin(handle_append_once(broker, partition, batch)).await
        }
        Call::Seek(query) => Box::pin(handle_seek(broker, query)).await,
        Call::Read {
            partition,
            from,
            bytes_max,
            wait_ms,
        } => {
            let wait = Duration::from_millis(wait_ms.into());
            Box::pin(handle_read(broker, partition, from, bytes_max, wait)).await
        }
        Call::CommittedEnd(partition) => Box::pin(handle_committed_end(broker, partition)).await,
        Call::NextSequence {
            partition,
            producer,
        } => Box::pin(handle_next_sequence(broker, partition, producer)).await,
        call => broker.ctx.frontends.handle_call(call).await,
    }
}

/// The response that tells the caller to retry.
pub fn unavailable(why: impl ToString) -> Reply {
    Reply::Rejected(PeerRejection::Unavailable(why.to_string()))
}
