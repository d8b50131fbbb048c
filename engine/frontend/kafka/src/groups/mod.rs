//! The broker's group coordinators, one per partition of `__consumer_offsets`.
//!
//! A group belongs to the partition that its id hashes to. Coordinators are pure state machines;
//! this module appends their records, waits for durability, runs their timers and delivers their
//! responses. Kafka: CoordinatorRuntime.

mod load;
mod shard;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use highwater_broker::{Broker, HostedPartition};
use highwater_metadata::state::{NewTopic, OFFSETS_TOPIC};
use highwater_runtime::Runtime;
use highwater_types::{BrokerId, LeaderEpoch, TopicId};

pub(crate) use shard::GroupShard;

use crate::error_code::ResponseError;

/// `segment.bytes` of `__consumer_offsets`. It is small because only whole segments can be deleted.
const SEGMENT_BYTES: &str = "16777216";

/// How many times a request tries to create `__consumer_offsets`, or checks whether another request
/// has created it, and the backoff between attempts.
const CREATE_ATTEMPTS: usize = 20;
const CREATE_BACKOFF: Duration = Duration::from_millis(25);

/// The coordinators of this broker.
pub(crate) struct Groups<R: Runtime> {
    coordinators: Mutex<Coordinators<R>>,
}

/// The coordinators for one `__consumer_offsets` topic id.
struct Coordinators<R: Runtime> {
    topic: TopicId,
    /// Indexed by partition, each with the leader epoch it was opened in. `None` where this broker
    /// is not the leader.
    shards: Vec<Option<(LeaderEpoch, Arc<GroupShard<R>>)>>,
}

impl<R: Runtime> Default for Groups<R> {
    fn default() -> Self {
        Self {
            coordinators: Mutex::new(Coordinators {
                topic: TopicId::NONE,
                shards: Vec::new(),
            }),
        }
    }
}

impl<R: Runtime> Groups<R> {
    /// Applies leadership changes: loads the groups of each `__consumer_offsets` partition that
    /// this broker now leads, and closes the coordinators of the other partitions.
    pub(crate) fn apply_leadership_changes(&self, broker: &Broker<R>) {
        let mut coordinators = self.lock();
        // Checked under the lock, so that a concurrent shutdown closes any coordinator opened here.
        if !broker.is_stopping() {
            coordinators.apply_leadership_changes(broker);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Coordinators<R>> {
        self.coordinators.lock().expect("the lock is not poisoned")
    }

    /// Locks the coordinators after applying any leadership changes.
    ///
    /// # Errors
    /// The error code for the client, if another broker coordinates its group or may do so.
    fn lock_current(
        &self,
        broker: &Broker<R>,
    ) -> Result<MutexGuard<'_, Coordinators<R>>, ResponseError> {
        let mut coordinators = self.lock();
        // Checked under the lock, so that a concurrent shutdown closes any coordinator opened here.
        if broker.is_stopping() {
            return Err(ResponseError::NotCoordinator);
        }
        if broker.lease_expired() {
            broker.runtime().mark("group.lease-expired");
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        coordinators.apply_leadership_changes(broker);
        Ok(coordinators)
    }

    /// Returns the coordinator of `group`; `None` if `__consumer_offsets` does not exist yet.
    ///
    /// # Errors
    /// The error code for the client, which should look up the coordinator again later.
    pub(crate) fn shard(
        &self,
        broker: &Broker<R>,
        group: &str,
    ) -> Result<Option<Arc<GroupShard<R>>>, ResponseError> {
        let coordinators = self.lock_current(broker)?;
        if coordinators.shards.is_empty() {
            return Ok(None);
        }
        let at = partition_of(group, coordinators.shards.len());
        match &coordinators.shards[at] {
            Some((_, slot)) => Ok(Some(Arc::clone(slot))),
            None => Err(no_coordinator_error(broker, at)),
        }
    }

    /// Returns the coordinator of `group` for a request that writes. Creates `__consumer_offsets`
    /// if it is missing.
    ///
    /// # Errors
    /// As [`Groups::shard`].
    pub(crate) async fn shard_for_write(
        &self,
        broker: &Arc<Broker<R>>,
        group: &str,
    ) -> Result<Arc<GroupShard<R>>, ResponseError> {
        for _ in 0..CREATE_ATTEMPTS {
            if let Some(slot) = self.shard(broker, group)? {
                return Ok(slot);
            }
            // Another request may be creating the topic, in which case it will exist shortly.
            if !create_offsets_topic(broker).await {
                broker.runtime().sleep(CREATE_BACKOFF).await;
            }
        }
        self.shard(broker, group)?
            .ok_or(ResponseError::CoordinatorNotAvailable)
    }

    /// Returns all coordinators on this broker.
    ///
    /// # Errors
    /// As [`Groups::shard`], if a coordinator that belongs on this broker is unavailable.
    pub(crate) fn shards(
        &self,
        broker: &Broker<R>,
    ) -> Result<Vec<Arc<GroupShard<R>>>, ResponseError> {
        let coordinators = self.lock_current(broker)?;
        let slots = coordinators.shards.iter().enumerate();
        let slots = slots.filter_map(|(at, slot)| match slot {
            Some((_, slot)) => Some(Ok(Arc::clone(slot))),
            None => match no_coordinator_error(broker, at) {
                ResponseError::NotCoordinator => None,
                error => Some(Err(error)),
            },
        });
        slots.collect()
    }

    /// Deletes the offsets that were committed for a deleted topic.
    pub(crate) fn topic_deleted(&self, id: TopicId) {
        let slots = self.open_shards();
        slots.iter().for_each(|slot| slot.topics_deleted(vec![id]));
    }

    /// Records whether this broker's lease has expired. While it has, every group request is
    /// rejected.
    pub(crate) fn set_lease_expired(&self, is_isolated: bool) {
        let slots = self.open_shards();
        slots
            .iter()
            .for_each(|slot| slot.set_lease_expired(is_isolated));
    }

    fn open_shards(&self) -> Vec<Arc<GroupShard<R>>> {
        let coordinators = self.lock();
        let slots = coordinators.shards.iter().flatten();
        slots.map(|(_, slot)| Arc::clone(slot)).collect()
    }

    /// Closes all coordinators at shutdown, which fails every pending request.
    pub(crate) fn close(&self) {
        self.lock().close_all();
    }
}

impl<R: Runtime> Coordinators<R> {
    /// Opens and closes coordinators to match the current topic and its partition leaders.
    fn apply_leadership_changes(&mut self, broker: &Broker<R>) {
        let catalog = broker.catalog();
        let Some(topic) = catalog.named(OFFSETS_TOPIC) else {
            return self.close_all();
        };
        if self.topic != topic.id {
            self.close_all();
            self.topic = topic.id;
        }
        self.shards.resize_with(topic.partitions.len(), || None);
        let metadata = broker.metadata().state();
        let states = metadata.topic_by_id(topic.id);
        for (at, (slot, place)) in self.shards.iter_mut().zip(&topic.partitions).enumerate() {
            let led = place.online().filter(|partition| partition.is_leader());
            let led = led.map(|partition| (partition.epoch(), partition));
            // Partitions apply metadata sequentially, which can be slow. If the metadata has a
            // newer epoch, another broker may already be the leader.
            let newest = states.and_then(|topic| Some(topic.partitions.get(at)?.leader_epoch));
            let led = led.filter(|(epoch, _)| newest.is_none_or(|newest| newest <= *epoch));
            if slot.as_ref().map(|(epoch, _)| *epoch) == led.map(|(epoch, _)| epoch) {
                continue;
            }
            // Another leader may have changed the log, so a new coordinator reloads it.
            if let Some((_, lost)) = slot.take() {
                lost.close();
            }
            *slot = led.map(|(epoch, partition)| (epoch, GroupShard::open(broker, partition)));
        }
    }

    /// Closes every coordinator.
    fn close_all(&mut self) {
        let slots = self.shards.drain(..).flatten();
        slots.for_each(|(_, slot)| slot.close());
        self.topic = TopicId::NONE;
    }
}

/// Returns the error for partition `at` having no local coordinator: another broker leads it, or
/// its log cannot be opened.
fn no_coordinator_error<R: Runtime>(broker: &Broker<R>, at: usize) -> ResponseError {
    let catalog = broker.catalog();
    let place = catalog
        .named(OFFSETS_TOPIC)
        .and_then(|topic| topic.partitions.get(at));
    match place {
        Some(HostedPartition::Offline) | None => ResponseError::CoordinatorNotAvailable,
        Some(HostedPartition::Online(_) | HostedPartition::None) => ResponseError::NotCoordinator,
    }
}

/// Returns the coordinator of `group`: the leader of its `__consumer_offsets` partition. Creates
/// the topic if it is missing.
///
/// # Errors
/// The error code for the client, which should retry later.
pub(crate) async fn coordinator_of<R: Runtime>(
    broker: &Arc<Broker<R>>,
    group: &str,
) -> Result<BrokerId, ResponseError> {
    if broker.lease_expired() {
        // This broker's metadata may be stale, so direct the client to another broker.
        let (state, me) = (broker.metadata().state(), broker.metadata().broker());
        let topic = state.topic(OFFSETS_TOPIC);
        let partition =
            topic.map(|topic| &topic.partitions[partition_of(group, topic.partitions.len())]);
        let leader = partition.and_then(|partition| {
            let leader = partition.leader.filter(|leader| *leader != me);
            leader.or_else(|| broker.likely_successor(partition))
        });
        return leader.ok_or(ResponseError::CoordinatorNotAvailable);
    }
    for _ in 0..CREATE_ATTEMPTS {
        let state = broker.metadata().state();
        if let Some(topic) = state.topic(OFFSETS_TOPIC) {
            let at = partition_of(group, topic.partitions.len());
            let partition = &topic.partitions[at];
            let number = u32::try_from(at).expect("partitions are counted in 32 bits");
            let gave_away = broker.has_resigned(topic.id, number, partition.leader_epoch);
            let leader = partition.leader.filter(|_| !gave_away);
            return leader.ok_or(ResponseError::CoordinatorNotAvailable);
        }
        drop(state);
        if !create_offsets_topic(broker).await {
            broker.runtime().sleep(CREATE_BACKOFF).await;
        }
    }
    Err(ResponseError::CoordinatorNotAvailable)
}

/// Creates `__consumer_offsets`. Returns `false` if it still does not exist.
async fn create_offsets_topic<R: Runtime>(broker: &Arc<Broker<R>>) -> bool {
    let partitions = i32::try_from(broker.settings().offsets_topic_partitions).unwrap_or(1);
    let set = |key: &str, value: &str| (key.to_owned(), Some(value.to_owned()));
    let topic = NewTopic {
        partitions,
        replication: replication(broker),
        configs: vec![set("segment.bytes", SEGMENT_BYTES)],
        ..NewTopic::named(OFFSETS_TOPIC)
    };
    highwater_broker::access::create_topics(broker, &[topic]).await;
    broker.metadata().state().topic(OFFSETS_TOPIC).is_some()
}

/// Returns the configured replication factor, capped at the number of unfenced brokers.
fn replication<R: Runtime>(broker: &Broker<R>) -> i16 {
    let state = broker.metadata().state();
    let brokers = state.brokers().filter(|broker| !broker.fenced).count();
    let wanted = usize::try_from(broker.settings().offsets_topic_replication).unwrap_or(1);
    i16::try_from(wanted.min(brokers).max(1)).unwrap_or(i16::MAX)
}

/// Returns the `__consumer_offsets` partition of `group`. As in Kafka, this is the absolute value
/// of Java's `hashCode` of the group id, modulo the partition count.
///
/// Source: Kafka's `Utils.abs`, which returns 0 for `Integer.MIN_VALUE`.
fn partition_of(group: &str, partition_count: usize) -> usize {
    let hash = group.encode_utf16().fold(0i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    });
    hash.checked_abs().unwrap_or(0) as usize % partition_count
}

#[cfg(test)]
mod tests {
    use super::partition_of;

    #[test]
    fn groups_map_to_the_same_partitions_as_in_kafka() {
        // In Java the hash codes are 98629247, -1906497762, Integer.MIN_VALUE, 0 and 1771336.
        assert_eq!(partition_of("group", 50), 47);
        assert_eq!(partition_of("my-group", 50), 12);
        assert_eq!(partition_of("polygenelubricants", 50), 0);
        assert_eq!(partition_of("", 50), 0);
        assert_eq!(partition_of("\u{10348}", usize::MAX), 1_771_336);
    }
}
