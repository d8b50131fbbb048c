//! Consumer groups in the broker: one coordinator for each partition of `__consumer_offsets`.
//!
//! A group belongs to the partition that its name hashes to. Coordinators are pure state machines.
//! This module appends their records, waits for the disk, keeps their timers and sends their
//! answers.

mod load;
mod shard;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use highwater_broker::{Broker, Place};
use highwater_metadata::state::{NewTopic, OFFSETS_TOPIC};
use highwater_runtime::Runtime;
use highwater_types::{BrokerId, LeaderEpoch, TopicId};

pub(crate) use shard::Slot;

use crate::error_code::ResponseError;

/// The topic's `segment.bytes`: small, because only whole segments can be deleted.
const SEGMENT_BYTES: &str = "16777216";

/// How often a request tries to make the topic, or looks whether another request has made it, and
/// the pause in between.
const MAKE_ATTEMPTS: usize = 20;
const MAKE_PAUSE: Duration = Duration::from_millis(25);

/// The coordinators of this broker.
pub(crate) struct Groups<R: Runtime> {
    coordinators: Mutex<Coordinators<R>>,
}

/// The coordinators of one `__consumer_offsets`.
struct Coordinators<R: Runtime> {
    topic: TopicId,
    /// By partition, each with the leader epoch in which it serves; `None` where this broker does
    /// not lead.
    slots: Vec<Option<(LeaderEpoch, Arc<Slot<R>>)>>,
}

impl<R: Runtime> Default for Groups<R> {
    fn default() -> Self {
        Self {
            coordinators: Mutex::new(Coordinators {
                topic: TopicId::NONE,
                slots: Vec::new(),
            }),
        }
    }
}

impl<R: Runtime> Groups<R> {
    /// Follows the metadata: loads the groups of each partition of `__consumer_offsets` that this
    /// broker leads now, and closes those of partitions that others lead.
    pub(crate) fn follow_leaderships(&self, broker: &Broker<R>) {
        let mut coordinators = self.lock();
        // Asked under the lock: a stop that begins now closes what is opened here.
        if !broker.is_stopping() {
            coordinators.follow_leaderships(broker);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Coordinators<R>> {
        self.coordinators.lock().expect("no panic holds this lock")
    }

    /// The coordinators, in line with the current leaderships.
    ///
    /// # Errors
    /// The wire error for the client: another broker coordinates its group, or may do so.
    fn opened(&self, broker: &Broker<R>) -> Result<MutexGuard<'_, Coordinators<R>>, ResponseError> {
        let mut coordinators = self.lock();
        // Asked under the lock: a stop that begins now closes what is opened here.
        if broker.is_stopping() {
            return Err(ResponseError::NotCoordinator);
        }
        if broker.may_be_deposed() {
            broker.runtime().mark("group.may-be-deposed");
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        coordinators.follow_leaderships(broker);
        Ok(coordinators)
    }

    /// The coordinator of `group`; `None` while there is no `__consumer_offsets`.
    ///
    /// # Errors
    /// The wire error for the client: look again later.
    pub(crate) fn slot(
        &self,
        broker: &Broker<R>,
        group: &str,
    ) -> Result<Option<Arc<Slot<R>>>, ResponseError> {
        let coordinators = self.opened(broker)?;
        if coordinators.slots.is_empty() {
            return Ok(None);
        }
        let at = partition_of(group, coordinators.slots.len());
        match &coordinators.slots[at] {
            Some((_, slot)) => Ok(Some(Arc::clone(slot))),
            None => Err(absent(broker, at)),
        }
    }

    /// The coordinator of `group`, for requests that will write: makes `__consumer_offsets` if it
    /// is missing.
    ///
    /// # Errors
    /// As [`Groups::slot`].
    pub(crate) async fn slot_to_write(
        &self,
        broker: &Arc<Broker<R>>,
        group: &str,
    ) -> Result<Arc<Slot<R>>, ResponseError> {
        for _ in 0..MAKE_ATTEMPTS {
            if let Some(slot) = self.slot(broker, group)? {
                return Ok(slot);
            }
            // Another request may be making it: then it is there in a moment.
            if !make_topic(broker).await {
                broker.runtime().sleep(MAKE_PAUSE).await;
            }
        }
        self.slot(broker, group)?
            .ok_or(ResponseError::CoordinatorNotAvailable)
    }

    /// Every coordinator that this broker has.
    ///
    /// # Errors
    /// As [`Groups::slot`], when one should be here and is missing.
    pub(crate) fn slots(&self, broker: &Broker<R>) -> Result<Vec<Arc<Slot<R>>>, ResponseError> {
        let coordinators = self.opened(broker)?;
        let slots = coordinators.slots.iter().enumerate();
        let slots = slots.filter_map(|(at, slot)| match slot {
            Some((_, slot)) => Some(Ok(Arc::clone(slot))),
            None => match absent(broker, at) {
                ResponseError::NotCoordinator => None,
                error => Some(Err(error)),
            },
        });
        slots.collect()
    }

    /// Deletes the offsets that were committed for a deleted topic.
    pub(crate) fn topic_deleted(&self, id: TopicId) {
        let slots = self.open_slots();
        slots.iter().for_each(|slot| slot.topics_deleted(vec![id]));
    }

    /// Notes whether this broker may be deposed: then every request of a group is refused.
    pub(crate) fn cut_off(&self, is_cut_off: bool) {
        let slots = self.open_slots();
        slots.iter().for_each(|slot| slot.cut_off(is_cut_off));
    }

    fn open_slots(&self) -> Vec<Arc<Slot<R>>> {
        let coordinators = self.lock();
        let slots = coordinators.slots.iter().flatten();
        slots.map(|(_, slot)| Arc::clone(slot)).collect()
    }

    /// The broker stops: ends all coordinators, and with them every request that waits.
    pub(crate) fn close(&self) {
        self.lock().end();
    }
}

impl<R: Runtime> Coordinators<R> {
    /// Opens and ends coordinators as the topic and its leaders have changed.
    fn follow_leaderships(&mut self, broker: &Broker<R>) {
        let catalog = broker.catalog();
        let Some(topic) = catalog.named(OFFSETS_TOPIC) else {
            return self.end();
        };
        if self.topic != topic.id {
            self.end();
            self.topic = topic.id;
        }
        self.slots.resize_with(topic.partitions.len(), || None);
        let metadata = broker.metadata().state();
        let states = metadata.topic_by_id(topic.id);
        for (at, (slot, place)) in self.slots.iter_mut().zip(&topic.partitions).enumerate() {
            let led = place.here().filter(|partition| partition.is_leader());
            let led = led.map(|partition| (partition.epoch(), partition));
            // Partitions apply metadata one after the other, which may take long: if metadata has a
            // newer epoch, another broker may lead by now.
            let newest = states.and_then(|topic| Some(topic.partitions.get(at)?.leader_epoch));
            let led = led.filter(|(epoch, _)| newest.is_none_or(|newest| newest <= *epoch));
            if slot.as_ref().map(|(epoch, _)| *epoch) == led.map(|(epoch, _)| epoch) {
                continue;
            }
            // Another leader may have changed the log: a new coordinator reads it again.
            if let Some((_, lost)) = slot.take() {
                lost.lost();
            }
            *slot = led.map(|(epoch, partition)| (epoch, Slot::open(broker, partition)));
        }
    }

    /// Ends every coordinator.
    fn end(&mut self) {
        let slots = self.slots.drain(..).flatten();
        slots.for_each(|(_, slot)| slot.lost());
        self.topic = TopicId::NONE;
    }
}

/// Why partition `at` has no coordinator here: another broker leads it, or it cannot be opened.
fn absent<R: Runtime>(broker: &Broker<R>, at: usize) -> ResponseError {
    let catalog = broker.catalog();
    let place = catalog
        .named(OFFSETS_TOPIC)
        .and_then(|topic| topic.partitions.get(at));
    match place {
        Some(Place::Missing) | None => ResponseError::CoordinatorNotAvailable,
        Some(Place::Here(_) | Place::Elsewhere) => ResponseError::NotCoordinator,
    }
}

/// The broker that coordinates `group`: the leader of its partition. Makes `__consumer_offsets` if
/// it is missing.
///
/// # Errors
/// The wire error for the client: ask again later.
pub(crate) async fn coordinator_of<R: Runtime>(
    broker: &Arc<Broker<R>>,
    group: &str,
) -> Result<BrokerId, ResponseError> {
    if broker.may_be_deposed() {
        // This broker's metadata may be old: the client is sent to another broker, which knows
        // more.
        let (state, me) = (broker.metadata().state(), broker.metadata().broker());
        let topic = state.topic(OFFSETS_TOPIC);
        let partition =
            topic.map(|topic| &topic.partitions[partition_of(group, topic.partitions.len())]);
        let leader = partition.and_then(|partition| {
            let leader = partition.leader.filter(|leader| *leader != me);
            leader.or_else(|| broker.heir(partition))
        });
        return leader.ok_or(ResponseError::CoordinatorNotAvailable);
    }
    for _ in 0..MAKE_ATTEMPTS {
        let state = broker.metadata().state();
        if let Some(topic) = state.topic(OFFSETS_TOPIC) {
            let at = partition_of(group, topic.partitions.len());
            let partition = &topic.partitions[at];
            let number = u32::try_from(at).expect("partitions are counted in 32 bits");
            let gave_away = broker.gave_away(topic.id, number, partition.leader_epoch);
            let leader = partition.leader.filter(|_| !gave_away);
            return leader.ok_or(ResponseError::CoordinatorNotAvailable);
        }
        drop(state);
        if !make_topic(broker).await {
            broker.runtime().sleep(MAKE_PAUSE).await;
        }
    }
    Err(ResponseError::CoordinatorNotAvailable)
}

/// Makes `__consumer_offsets`; false when it is still missing.
async fn make_topic<R: Runtime>(broker: &Arc<Broker<R>>) -> bool {
    let partitions = i32::try_from(broker.settings().offsets_topic_partitions).unwrap_or(1);
    let set = |key: &str, value: &str| (key.to_owned(), Some(value.to_owned()));
    let topic = NewTopic {
        partitions,
        replication: replication(broker),
        configs: vec![set("segment.bytes", SEGMENT_BYTES)],
        ..NewTopic::named(OFFSETS_TOPIC)
    };
    crate::forward::make_topics(broker, &[topic]).await;
    broker.metadata().state().topic(OFFSETS_TOPIC).is_some()
}

/// As many replicas as the setting says, or as there are brokers.
fn replication<R: Runtime>(broker: &Broker<R>) -> i16 {
    let state = broker.metadata().state();
    let brokers = state.brokers().filter(|broker| !broker.fenced).count();
    let wanted = usize::try_from(broker.settings().offsets_topic_replication).unwrap_or(1);
    i16::try_from(wanted.min(brokers).max(1)).unwrap_or(i16::MAX)
}

/// The partition of `__consumer_offsets` that keeps `group`: Kafka's own mapping, Java's hash of
/// the name without its sign.
fn partition_of(group: &str, partition_count: usize) -> usize {
    let hash = group.encode_utf16().fold(0u32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(u32::from(unit))
    });
    (hash & 0x7fff_ffff) as usize % partition_count
}

#[cfg(test)]
mod tests {
    use super::partition_of;

    #[test]
    fn groups_stay_where_kafka_puts_them() {
        // "group".hashCode() and "my-group".hashCode() in Java.
        assert_eq!(partition_of("group", usize::MAX), 98_629_247);
        assert_eq!(partition_of("", 50), 0);
        assert!(partition_of("a-rather-long-name-of-a-group-\u{10348}", 50) < 50);
    }
}
