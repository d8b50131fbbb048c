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
mod cached_read;
mod controller;
mod live_offsets;
pub mod message_topics;
mod mirrored;
mod origin;
mod placed_batch;
mod read;
mod read_by_key;
mod router;
mod routing_epoch;
mod sequence;
mod writer;

use std::sync::Arc;

use highwater_partition::Partition;
use highwater_protocol_peer::{
    AnyResponse, Append, AppendAt, AppendForClients, AppendOnce, CommittedEnd, EncodedRequest,
    Handlers, NextSequence, Pending, Read, SeekQuery,
};
use highwater_types::{Offset, TopicIdPartition};

pub use append::{AppendRejection, BatchSender, admit_producer, append_to_leader, awaits_packer};
use append::{Source, handle_append};
pub use browse::{BROWSER_CLIENT_ID, BrowseError, WRITE_TIMEOUT, await_quota};
use browse::{handle_append_once, handle_seek};
pub use controller::{
    ProducerIdError, create_topics, next_producer_id, next_producer_id_of, rejected_topics,
};
pub use live_offsets::LiveOffsets;
pub use mirrored::{MirroredTopic, append_mirrored};
use origin::Origin;
pub use read::{RESPONSE_TIMEOUT, ReadFailure, Records, read_local, read_uncommitted};
use read::{handle_committed_end, handle_read};
pub use read_by_key::{next_in_time, read_by_key};
pub use router::Router;
pub use routing_epoch::{await_routing_epoch, fenced_end};
pub use sequence::encode_batch;
use sequence::handle_next_sequence;
pub use writer::{
    Completer, DELIVERY_TIMEOUT, DeliveryFailed, Fencing, PartitionWriter, Receipt, Reroute,
};

use crate::Broker;

/// The offset from which the records of `partition` must not be deleted yet: see
/// [`crate::Frontend::retention_limit`].
pub fn retention_limit(broker: &Broker, partition: &Partition) -> Offset {
    broker.ctx.frontends.retention_limit(partition.key())
}

/// Calls [`crate::Frontend::delete_copies`]. Returns whether all front ends have succeeded.
pub async fn delete_copies(broker: &Broker, partition: TopicIdPartition, end: Offset) -> bool {
    for frontend in Vec::from_iter(broker.ctx.frontends.iter()) {
        if !frontend.delete_copies(partition, end).await {
            return false;
        }
    }
    true
}

/// If the operator has set `retention.ms` for `partition`, returns whether a timestamp exceeds it.
pub fn exceeds_set_age(
    broker: &Broker,
    partition: TopicIdPartition,
) -> Option<impl Fn(i64) -> bool + use<>> {
    crate::background::retention::exceeds_set_age(&broker.ctx, partition)
}

/// Passes `request` to its handler on this broker. The caller must have checked that its sender may
/// make that request.
pub fn call_encoded(broker: &Broker, request: EncodedRequest) -> Pending<AnyResponse> {
    broker
        .ctx
        .handlers()
        .call_encoded(broker.ctx.local_caller(), request)
}

/// Adds the handlers of the requests with which a [`Router`] appends and reads.
pub(crate) fn add_handlers(broker: &Arc<Broker>, handlers: &mut Handlers) {
    handlers.add(broker, async |broker, _, request: Append| {
        let source = if request.uses_reserve {
            Source::Wills
        } else {
            Source::Broker
        };
        handle_append(&broker, request.partition, request.batch, source).await
    });
    handlers.add(broker, async |broker, from, request: AppendForClients| {
        let source = Source::Connections(Origin {
            broker: from.node,
            admitted: request.admitted,
            known: request.known,
        });
        handle_append(&broker, request.partition, request.batch, source).await
    });
    handlers.add(broker, async |broker, _, request: AppendOnce| {
        let appended = handle_append_once(&broker, request.partition, request.batch, None).await?;
        Ok(appended.expect("any offset will do"))
    });
    handlers.add(broker, async |broker, _, request: AppendAt| {
        handle_append_once(
            &broker,
            request.partition,
            request.batch,
            Some(request.offset),
        )
        .await
    });
    handlers.add(broker, async |broker, _, request: SeekQuery| {
        handle_seek(&broker, request).await
    });
    handlers.add(broker, async |broker, _, request: Read| {
        handle_read(&broker, request).await
    });
    handlers.add(broker, async |broker, _, CommittedEnd(partition)| {
        handle_committed_end(&broker, partition).await
    });
    handlers.add(broker, async |broker, _, request: NextSequence| {
        handle_next_sequence(&broker, request.partition, request.producer).await
    });
}
