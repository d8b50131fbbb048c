//! The coordinators of one kind on this broker, and the lookup of a key's coordinator.

use std::sync::{Arc, MutexGuard};

use highwater_metadata::state::NewTopic;
use highwater_runtime::task::Semaphore;
use highwater_runtime::{Lock, interval};
use highwater_types::{BrokerId, TopicId, TopicIdPartition, plant};

use super::{CoordinatorError, EventOf, Service, Shard};
use crate::{Broker, HostedPartition};

/// How many times a request tries to create the topic, or checks whether another request has
/// created it.
const CREATE_ATTEMPTS: usize = 20;

/// The coordinators of the service `S` on this broker. Shared by all cores.
///
/// The errors of its methods are a [`CoordinatorError`], converted by [`Service::error`].
pub struct Coordinators<S: Service> {
    broker: Arc<Broker>,
    service: Arc<S>,
    shards: Lock<Shards<S>>,
    /// Keeps writes in order while one waits for the topic. Otherwise a client's retry could overtake
    /// its first attempt, and a late join would release the partitions that the member owns by then.
    write_order: Semaphore,
}

/// The shards for one topic id.
struct Shards<S: Service> {
    topic: TopicId,
    /// Indexed by partition; `None` where this broker is not the leader.
    slots: Vec<Option<Arc<Shard<S>>>>,
}

impl<S: Service> Coordinators<S> {
    /// Creates the set without shards. [`Coordinators::apply_leadership_changes`] opens them.
    pub fn new(broker: Arc<Broker>, service: S) -> Self {
        let shards = Shards {
            topic: TopicId::NONE,
            slots: Vec::new(),
        };
        Self {
            broker,
            service: Arc::new(service),
            shards: Lock::new(shards),
            write_order: Semaphore::new(1),
        }
    }

    /// The service.
    pub fn service(&self) -> &S {
        &self.service
    }

    /// Loads each partition that this broker now leads, and closes the shards of the others.
    pub fn apply_leadership_changes(&self) {
        let mut shards = self.shards.lock();
        // Checked under the lock, so that a concurrent shutdown closes any shard opened here.
        if !self.broker.is_stopping() {
            self.update(&mut shards);
        }
    }

    /// Returns the shard of `key`; `None` if the topic does not exist yet.
    ///
    /// # Errors
    /// Another broker coordinates the key, or may do so.
    pub fn shard(&self, key: &str) -> Result<Option<Arc<Shard<S>>>, S::Error> {
        let shards = self.lock_current().map_err(S::error)?;
        if shards.slots.is_empty() {
            return Ok(None);
        }
        let shard = self.slot(&shards, partition_of(key, shards.slots.len()));
        shard.map(Some).map_err(S::error)
    }

    /// Returns the shard of `key` for a request that writes. Creates the topic if it is missing.
    ///
    /// # Errors
    /// As [`Coordinators::shard`].
    pub async fn shard_for_write(&self, key: &str) -> Result<Arc<Shard<S>>, S::Error> {
        let _permit = self.write_order.acquire().await;
        for _ in 0..CREATE_ATTEMPTS {
            if let Some(shard) = self.shard(key)? {
                return Ok(shard);
            }
            self.create_topic().await;
        }
        self.shard(key)?
            .ok_or(S::error(CoordinatorError::Unavailable))
    }

    /// Returns the shard of partition `index`.
    ///
    /// # Errors
    /// As [`Coordinators::shard`].
    pub fn shard_at(&self, index: u32) -> Result<Arc<Shard<S>>, S::Error> {
        let shards = self.lock_current().map_err(S::error)?;
        self.slot(&shards, index as usize).map_err(S::error)
    }

    /// Like [`Coordinators::shard_at`], but never opens a shard, so no task is spawned on the
    /// calling thread. Returns `None` if the shard is not open, or another broker may have taken
    /// it over.
    pub fn open_shard_at(&self, index: u32) -> Option<Arc<Shard<S>>> {
        let shard = self.shards.lock().slots.get(index as usize)?.clone()?;
        let state = self.broker.metadata().state();
        let newest = state.partition_by_id(shard.partition().key())?.leader_epoch;
        (newest <= shard.epoch() && !self.broker.lease_expired()).then_some(shard)
    }

    /// Returns all shards on this broker.
    ///
    /// # Errors
    /// A shard that belongs on this broker is unavailable.
    pub fn shards(&self) -> Result<Vec<Arc<Shard<S>>>, S::Error> {
        let shards = self.lock_current().map_err(S::error)?;
        let slots = (0..shards.slots.len()).map(|at| self.slot(&shards, at));
        let local = slots.filter(|slot| !matches!(slot, Err(CoordinatorError::NotCoordinator)));
        local.map(|slot| slot.map_err(S::error)).collect()
    }

    /// The partition of `key`; `None` if the topic does not exist.
    pub fn partition(&self, key: &str) -> Option<TopicIdPartition> {
        let state = self.broker.metadata().state();
        let topic = state.topic(S::TOPIC)?;
        Some(TopicIdPartition::new(
            topic.id,
            partition_of(key, topic.partitions.len()) as u32,
        ))
    }

    /// Like [`Coordinators::partition`], but creates the topic if it is missing.
    ///
    /// # Errors
    /// The topic cannot be created now.
    pub async fn create_partition(&self, key: &str) -> Result<TopicIdPartition, S::Error> {
        for _ in 0..CREATE_ATTEMPTS {
            if let Some(partition) = self.partition(key) {
                return Ok(partition);
            }
            self.create_topic().await;
        }
        Err(S::error(CoordinatorError::Unavailable))
    }

    /// Returns the coordinator of `key`: the leader of its partition. Creates the topic if it is
    /// missing.
    ///
    /// # Errors
    /// The partition has no leader.
    pub async fn find(&self, key: &str) -> Result<BrokerId, S::Error> {
        let broker = &self.broker;
        let is_stale = broker.lease_expired();
        let partition = if is_stale {
            self.partition(key)
        } else {
            Some(self.create_partition(key).await?)
        };
        let state = broker.metadata().state();
        let leader = partition.and_then(|key| {
            let partition = state.partition_by_id(key)?;
            if is_stale {
                // This broker's metadata may be stale, so direct the client to another broker.
                let leader = partition
                    .leader
                    .filter(|leader| *leader != broker.metadata().broker());
                return leader.or_else(|| broker.likely_successor(partition));
            }
            let has_resigned =
                broker.has_resigned(key.topic, key.partition, partition.leader_epoch);
            partition.leader.filter(|_| !has_resigned)
        });
        leader.ok_or(S::error(CoordinatorError::Unavailable))
    }

    /// Passes an event to every machine that is loaded.
    pub fn broadcast(&self, event: impl Fn() -> EventOf<S>) {
        self.open_shards()
            .iter()
            .for_each(|shard| shard.event(event()));
    }

    /// Runs `look` on every machine that is loaded, unless the lease has expired. Unlike
    /// [`Coordinators::shards`], this opens and closes no shard.
    pub fn read_loaded(&self, mut look: impl FnMut(&S::Machine)) {
        if !self.broker.lease_expired() {
            for shard in self.open_shards() {
                // A machine that is not loaded has nothing to report.
                let _ = shard.read(&mut look);
            }
        }
    }

    /// Records whether this broker's lease has expired. While it has, every request is rejected and
    /// no timer fires.
    pub fn set_lease_expired(&self, is_expired: bool) {
        self.open_shards()
            .iter()
            .for_each(|shard| shard.set_lease_expired(is_expired));
    }

    /// Closes all shards at shutdown, which fails every pending request.
    pub fn close(&self) {
        self.shards.lock().close_all();
    }

    /// Locks the shards after applying any leadership changes.
    fn lock_current(&self) -> Result<MutexGuard<'_, Shards<S>>, CoordinatorError> {
        let mut shards = self.shards.lock();
        // Checked under the lock, so that a concurrent shutdown closes any shard opened here.
        if self.broker.is_stopping() {
            return Err(CoordinatorError::NotCoordinator);
        }
        let has_lease = !self.broker.lease_expired();
        plant!("coordinator-ignores-lease" => let has_lease = true);
        if !has_lease {
            self.broker.runtime().mark("group.lease-expired");
            return Err(CoordinatorError::Unavailable);
        }
        self.update(&mut shards);
        Ok(shards)
    }

    /// The shards that are open now.
    pub fn open_shards(&self) -> Vec<Arc<Shard<S>>> {
        self.shards.lock().slots.iter().flatten().cloned().collect()
    }

    /// The shard of partition `at`. There is none if another broker leads the partition, or its log
    /// cannot be opened.
    fn slot(&self, shards: &Shards<S>, at: usize) -> Result<Arc<Shard<S>>, CoordinatorError> {
        if let Some(Some(shard)) = shards.slots.get(at) {
            return Ok(Arc::clone(shard));
        }
        let catalog = self.broker.catalog();
        match catalog
            .named(S::TOPIC)
            .and_then(|topic| topic.partitions.get(at))
        {
            Some(HostedPartition::Offline) | None => Err(CoordinatorError::Unavailable),
            Some(_) => Err(CoordinatorError::NotCoordinator),
        }
    }

    /// Opens and closes shards to match the current topic and its partition leaders.
    fn update(&self, shards: &mut Shards<S>) {
        let catalog = self.broker.catalog();
        let Some(topic) = catalog.named(S::TOPIC) else {
            return shards.close_all();
        };
        if shards.topic != topic.id {
            shards.close_all();
            shards.topic = topic.id;
        }
        shards.slots.resize_with(topic.partitions.len(), || None);
        let metadata = self.broker.metadata().state();
        let states = metadata.topic_by_id(topic.id);
        for (at, (slot, hosted)) in shards.slots.iter_mut().zip(&topic.partitions).enumerate() {
            let led = hosted.online().filter(|partition| partition.is_leader());
            let led = led.map(|partition| (partition.epoch(), partition));
            // Partitions apply metadata sequentially, which can be slow. If the metadata has a
            // newer epoch, another broker may already be the leader.
            let newest = states.and_then(|topic| Some(topic.partitions.get(at)?.leader_epoch));
            let led = led.filter(|(epoch, _)| newest.is_none_or(|newest| newest <= *epoch));
            if slot.as_ref().map(|shard| shard.epoch()) == led.map(|(epoch, _)| epoch) {
                continue;
            }
            // Another leader may have changed the log, so a new shard reloads it.
            if let Some(lost) = slot.take() {
                lost.close();
            }
            *slot = led.map(|(epoch, partition)| {
                Shard::open(&self.broker, &self.service, partition, epoch)
            });
        }
    }

    /// The topic to create, with at most as many replicas as there are unfenced brokers.
    pub fn new_topic(&self) -> NewTopic {
        let (broker, settings) = (&self.broker, self.broker.settings());
        let settings = S::topic_settings(&settings);
        let state = broker.metadata().state();
        let brokers = state.brokers().filter(|broker| !broker.fenced).count();
        let replicas = brokers.clamp(1, settings.replication as usize);
        let configs = settings.configs.iter();
        let configs = configs.map(|(key, value)| ((*key).to_owned(), Some(value.clone())));
        NewTopic {
            partitions: settings.partitions.cast_signed(),
            replication: i16::try_from(replicas).unwrap_or(i16::MAX),
            configs: configs.collect(),
            ..NewTopic::named(S::TOPIC)
        }
    }

    /// Makes one attempt to create the topic.
    async fn create_topic(&self) {
        let broker = &self.broker;
        crate::service::access::create_topics(broker, &[self.new_topic()]).await;
        if broker.metadata().state().topic(S::TOPIC).is_none() {
            // Another request may be creating the topic, in which case it will exist shortly.
            broker.runtime().sleep(interval::RETRY).await;
        }
    }
}

impl<S: Service> Shards<S> {
    fn close_all(&mut self) {
        self.slots
            .drain(..)
            .flatten()
            .for_each(|shard| shard.close());
        self.topic = TopicId::NONE;
    }
}

/// Returns the partition of `key`. As in Kafka, this is the absolute value
/// of Java's `hashCode` of the key, modulo the partition count.
///
/// Source: Kafka's `Utils.abs`, which returns 0 for `Integer.MIN_VALUE`.
#[must_use]
pub fn partition_of(key: &str, partition_count: usize) -> usize {
    let hash = key.encode_utf16().fold(0i32, |hash, unit| {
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
