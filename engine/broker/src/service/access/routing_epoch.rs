//! Fences appends and reads by the routing epoch of their records (ADR 21).

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::settings::Durability;
use highwater_partition::Partition;
use highwater_protocol_peer::{Append, AppendOutcome, PeerRejection, Response};
use highwater_record::{FrameView, Producer};
use highwater_runtime::task::timeout;
use highwater_types::{
    LeaderEpoch, Offset, Position, ProducerIdAndEpoch, RoutingEpoch, TopicIdPartition,
};

use super::read::{NO_REPLICA, await_final_end};
use super::sequence::committed_sequence;
use crate::Broker;

/// How long an operation waits for the metadata of a routing epoch.
const METADATA_TIMEOUT: Duration = Duration::from_millis(500);

/// The routing epoch of the stored `batch`; `None` if its producer chose the partition.
pub(super) fn of_batch(batch: &[u8]) -> Option<RoutingEpoch> {
    let first = FrameView::decode(batch, Position(0)).ok()??;
    Some(first.mqtt()?.routing_epoch)
}

/// The routing epoch in the metadata of `broker`.
pub(super) fn current(broker: &Broker) -> RoutingEpoch {
    broker.metadata().state().routing().epoch()
}

/// Waits briefly until the metadata of `broker` has reached `epoch`. Returns whether it has.
pub async fn await_routing_epoch(broker: &Broker, epoch: RoutingEpoch) -> bool {
    let is_reached = || epoch == RoutingEpoch::default() || current(broker) >= epoch;
    if is_reached() {
        return true;
    }
    broker.runtime().mark("access.routing-epoch-awaited");
    let reached = broker.metadata().wait_until(is_reached);
    timeout(broker.runtime(), METADATA_TIMEOUT, reached)
        .await
        .is_some()
}

/// Returns a committed offset of the partition `key` that is above all records, past and future, of
/// the routing epochs before `epoch`. Open transactions do not lower it.
///
/// # Errors
/// This broker does not know `epoch`, does not lead the partition, or cannot commit. Retry.
pub async fn fenced_end(
    broker: &Broker,
    key: TopicIdPartition,
    epoch: RoutingEpoch,
) -> Result<Offset, PeerRejection> {
    if !await_routing_epoch(broker, epoch).await {
        return Err(PeerRejection::unavailable(
            "the leader's metadata is behind",
        ));
    }
    let (replica, leader_epoch) = leading_replica(broker, key)?;
    let end = await_final_end(broker, &replica, leader_epoch).await?;
    let topic = broker.catalog().with_id(key.topic).cloned();
    if broker.is_alone()
        && topic.is_some_and(|topic| topic.settings.durability != Durability::Fsync)
    {
        // The metadata keeps `end` through a power loss, and subscribers wait until they reach it.
        replica.sync_now().await;
    }
    Ok(end)
}

/// The response to a batch of `producer` whose routing epoch or fence epoch is outdated.
pub(super) async fn reject(
    broker: &Broker,
    key: TopicIdPartition,
    Producer { id, epoch, .. }: Producer,
) -> Response<Append> {
    let (replica, leader_epoch) = leading_replica(broker, key)?;
    let producer = ProducerIdAndEpoch { id, epoch };
    let next = committed_sequence(broker, (&replica, leader_epoch), producer).await?;
    Ok(AppendOutcome::Fenced(next))
}

/// The replica of `key`, if it leads in the leader epoch of the local metadata. Any successor is
/// then elected by a later metadata record, and so knows this broker's routing epoch.
fn leading_replica(
    broker: &Broker,
    key: TopicIdPartition,
) -> Result<(Arc<Partition>, LeaderEpoch), PeerRejection> {
    let replica = broker.catalog().with_key(key).cloned();
    let replica = replica.ok_or_else(|| PeerRejection::unavailable(NO_REPLICA))?;
    let state = broker.metadata().state();
    let known = state
        .partition_by_id(key)
        .map(|partition| partition.leader_epoch);
    let watermarks = replica
        .leader_reader(known.filter(|_| !broker.is_alone()))
        .watermarks();
    let leader_epoch = watermarks.map_err(PeerRejection::unavailable)?.epoch;
    Ok((replica, leader_epoch))
}
