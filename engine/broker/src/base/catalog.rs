//! The catalog: the topics that this broker serves, by name and by id, with their local replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_metadata::Topic;
use highwater_metadata::settings::TopicSettings;
use highwater_partition::Partition;
use highwater_types::{BrokerId, TopicId, TopicIdPartition, strict_checks};

/// One topic with its local replicas. Immutable: any change replaces the whole entry.
#[derive(Clone, Debug)]
pub struct TopicEntry {
    /// The topic's name.
    pub name: Arc<str>,
    /// The topic id.
    pub id: TopicId,
    /// Whether it is an internal topic, in which the broker keeps its own records.
    pub internal: bool,
    /// The effective settings.
    pub settings: TopicSettings,
    /// The partitions, by index.
    pub partitions: Vec<HostedPartition>,
}

/// Why this broker has no usable replica of a partition. The client should refresh its metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PartitionLookupError {
    /// No topic has this name, or the topic has no such partition.
    #[error("unknown topic or partition")]
    UnknownTopicOrPartition,
    /// No topic has this id.
    #[error("unknown topic id")]
    UnknownTopicId,
    /// The replica could not be created or opened; the broker keeps retrying.
    #[error("the replica on this broker is offline")]
    Offline,
    /// Only other brokers have replicas.
    #[error("this broker has no replica of the partition")]
    NotAReplica,
}

/// The state of a partition on this broker. Kafka: HostedPartition.
#[derive(Clone, Debug)]
pub enum HostedPartition {
    /// This broker has an open replica, as leader or follower.
    Online(Arc<Partition>),
    /// This broker is assigned a replica but could not create or open it, and keeps retrying.
    Offline,
    /// Only other brokers have replicas.
    None,
}

impl HostedPartition {
    /// The local replica, if it is open.
    pub fn online(&self) -> Option<&Arc<Partition>> {
        match self {
            Self::Online(partition) => Some(partition),
            Self::Offline | Self::None => None,
        }
    }

    /// Whether the assigned replica could not be created or opened.
    pub fn is_offline(&self) -> bool {
        matches!(self, Self::Offline)
    }
}

impl TopicEntry {
    /// An entry for `topic`, to which the caller adds the partitions.
    pub(crate) fn without_partitions(topic: &Topic, settings: TopicSettings) -> Self {
        Self {
            name: Arc::clone(&topic.name),
            id: topic.id,
            internal: topic.internal,
            settings,
            partitions: Vec::with_capacity(topic.partitions.len()),
        }
    }

    /// Looks up the local replica of partition `index`.
    ///
    /// # Errors
    /// [`PartitionLookupError`]; the client should refresh its metadata.
    pub fn partition(&self, index: i32) -> Result<Arc<Partition>, PartitionLookupError> {
        let slot = usize::try_from(index)
            .ok()
            .and_then(|index| self.partitions.get(index));
        match slot.ok_or(PartitionLookupError::UnknownTopicOrPartition)? {
            HostedPartition::Online(partition) => Ok(Arc::clone(partition)),
            HostedPartition::Offline => Err(PartitionLookupError::Offline),
            HostedPartition::None => Err(PartitionLookupError::NotAReplica),
        }
    }

    /// The topic's open local replicas.
    pub fn online_partitions(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.partitions.iter().filter_map(HostedPartition::online)
    }

    /// Asserts that this entry hosts exactly the replicas that `topic` assigns to `me`. It is a
    /// strict check, because it follows the application of committed metadata.
    pub(crate) fn check_assignment(&self, topic: &Topic, me: BrokerId) {
        if !strict_checks::are_enabled() {
            return;
        }
        let name = &self.name;
        assert_eq!(
            self.partitions.len(),
            topic.partitions.len(),
            "the catalog and the metadata differ in the partition count of {name}"
        );
        for (index, (hosted, state)) in self
            .partitions
            .iter()
            .zip(topic.partitions.iter())
            .enumerate()
        {
            let is_hosted = !matches!(hosted, HostedPartition::None);
            assert_eq!(
                is_hosted,
                state.replicas.contains(&me),
                "whether broker {me} hosts {name}-{index} contradicts its replicas {:?}",
                state.replicas
            );
            if let Some(partition) = hosted.online() {
                let actual = partition.name();
                assert_eq!(
                    actual.partition as usize, index,
                    "{actual} is hosted as {name}-{index}"
                );
            }
        }
    }
}

/// An immutable snapshot of the topics. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    by_name: BTreeMap<Arc<str>, Arc<TopicEntry>>,
    by_id: BTreeMap<TopicId, Arc<TopicEntry>>,
}

impl Catalog {
    /// The topic called `name`.
    pub fn named(&self, name: &str) -> Option<&Arc<TopicEntry>> {
        self.by_name.get(name)
    }

    /// The topic with id `id`.
    pub fn with_id(&self, id: TopicId) -> Option<&Arc<TopicEntry>> {
        self.by_id.get(&id)
    }

    /// All topics, ordered by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicEntry>> {
        self.by_name.values()
    }

    /// All open local replicas, ordered by topic name and partition index.
    pub fn partitions(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.by_name
            .values()
            .flat_map(|topic| topic.online_partitions())
    }

    /// The local replica of a partition, by topic id and partition index.
    pub fn with_key(
        &self,
        TopicIdPartition { topic, partition }: TopicIdPartition,
    ) -> Option<&Arc<Partition>> {
        let partitions = &self.by_id.get(&topic)?.partitions;
        partitions.get(partition as usize)?.online()
    }

    pub(crate) fn put(&mut self, entry: TopicEntry) {
        let entry = Arc::new(entry);
        self.by_id.insert(entry.id, Arc::clone(&entry));
        self.by_name.insert(Arc::clone(&entry.name), entry);
        self.check();
    }

    pub(crate) fn take(&mut self, id: TopicId) -> Option<Arc<TopicEntry>> {
        let entry = self.by_id.remove(&id)?;
        self.by_name.remove(&entry.name);
        self.check();
        Some(entry)
    }

    fn check(&self) {
        assert_eq!(
            self.by_name.len(),
            self.by_id.len(),
            "a topic has one name and one id"
        );
    }
}
