//! Validates topic creation and deletion, and produces their records.

use std::sync::Arc;

use highwater_types::{BrokerId, Principal, TopicId};

use super::PartitionState;
use super::configs::{ConfigOp, ConfigOwner, checked_changes, overrides_after};
use super::error::{AssignmentError, CreateTopicError, DeleteTopicError, UnknownTopic};
use super::names::{check_topic_name, folded};
use super::placement::Placement;
use super::record::{MetadataRecord, Topic};
use super::{Capacity, MetadataState};
use crate::settings::{Configs, Durability, SettingsLimits};

/// Limits on partition counts, so that oversized requests are rejected up front.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The largest number of partitions of one topic.
    pub topic_partitions_max: u64,
    /// The largest number of partitions of all topics together.
    pub partitions_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            topic_partitions_max: 10_000,
            partitions_max: 100_000,
        }
    }
}

/// The inputs to topic and partition creation, other than the metadata state.
#[derive(Clone, Copy, Debug)]
pub struct PlacementRules<'a> {
    /// The limits on partition counts.
    pub limits: Limits,
    /// Bounds of settings.
    pub settings: SettingsLimits,
    /// The brokers that can host replicas, interleaved by rack.
    pub brokers: &'a [BrokerId],
    /// The members of `brokers` that are alive and may lead. The others join the ISR when they
    /// return.
    pub live: &'a [BrokerId],
    /// The members of `brokers` that are alive, but drained or degraded.
    pub drained: &'a [BrokerId],
    /// The default partition count.
    pub partitions_default: u32,
    /// The default replication factor.
    pub replication_default: u32,
    /// The default partition count of the offsets topic.
    pub offsets_topic_partitions: u32,
    /// `transaction.state.log.num.partitions`.
    pub transactions_topic_partitions: u32,
    /// The default `durability`.
    pub durability_default: Durability,
}

impl PlacementRules<'_> {
    /// A new partition on `replicas`. A drained broker leads it only if no other one is alive.
    pub(super) fn partition(&self, replicas: Vec<BrokerId>) -> PartitionState {
        let has_live = replicas.iter().any(|id| self.live.contains(id));
        let candidates = if has_live { self.live } else { self.drained };
        PartitionState::new(replicas, candidates)
    }
}

/// A manual replica assignment for one partition, as a client sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The partition.
    pub partition: i32,
    /// Its brokers, the preferred leader first.
    pub brokers: Vec<i32>,
}

/// The topic that stores committed offsets. It is always internal and compacted.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic that stores the state of transactional ids. It is always internal and compacted.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The topic that stores MQTT's retained messages. It is always internal and compacted.
pub const RETAINED_TOPIC: &str = "__mqtt_retained";

/// The topic that stores MQTT's sessions and wills. It is always internal and compacted.
pub const SESSIONS_TOPIC: &str = "__mqtt_sessions";

/// The topic that stores the unread MQTT messages that retention has deleted from their own topics. It
/// is always internal and compacted.
pub const QUEUED_TOPIC: &str = "__mqtt_queued";

/// The internal topic with the connects and disconnects of MQTT clients.
pub const PRESENCE_TOPIC: &str = "__mqtt_presence";

/// The internal topic with the audit log. Only a broker creates it, and its settings are static.
pub const AUDIT_TOPIC: &str = "__audit_log";

const INTERNAL_TOPICS: &[&str] = &[
    AUDIT_TOPIC,
    OFFSETS_TOPIC,
    TRANSACTIONS_TOPIC,
    QUEUED_TOPIC,
    RETAINED_TOPIC,
    SESSIONS_TOPIC,
    PRESENCE_TOPIC,
];

/// The defaults of [`PRESENCE_TOPIC`], which is a bounded history. A Kafka consumer may create it.
const PRESENCE_CONFIGS: &[(&str, &str)] = &[
    ("cleanup.policy", "delete"),
    ("retention.budget.enable", "true"),
    ("segment.compression", "zstd"),
];

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// The name.
    pub name: String,
    /// How many partitions; -1 for the default.
    pub partitions: i32,
    /// How many replicas each; -1 for the default.
    pub replication: i16,
    /// The manual replica assignment; empty for automatic placement.
    pub assignments: Vec<Assignment>,
    /// The topic's setting overrides. Null values are rejected.
    pub configs: Vec<(String, Option<String>)>,
    /// The user to whom the partitions are charged; `None` if the broker needs the topic.
    pub creator: Option<Principal>,
}

impl NewTopic {
    /// A topic with every default.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            partitions: -1,
            replication: -1,
            assignments: Vec::new(),
            configs: Vec::new(),
            creator: None,
        }
    }
}

/// The overrides that a new topic gets unless its creator sets them.
pub(super) fn default_configs_of(name: &str) -> &'static [(&'static str, &'static str)] {
    match name {
        PRESENCE_TOPIC => PRESENCE_CONFIGS,
        AUDIT_TOPIC => &[],
        // Not left to the MQTT front end, because a Kafka client may create the topic first.
        crate::mapping::MESSAGES_TOPIC => &[("retention.budget.enable", "true")],
        _ if INTERNAL_TOPICS.contains(&name) => &[("cleanup.policy", "compact")],
        _ => &[],
    }
}

impl MetadataState {
    /// Returns the record that creates topic `new` with the unused id `id`, and counts its replicas
    /// in `capacity`.
    ///
    /// # Errors
    /// [`CreateTopicError`]; nothing is created.
    pub(crate) fn create_topic(
        &self,
        new: &NewTopic,
        id: TopicId,
        rules: &PlacementRules<'_>,
        capacity: &mut Capacity,
    ) -> Result<MetadataRecord, CreateTopicError> {
        assert!(id != TopicId::NONE, "a topic needs an id");
        assert!(self.topic_by_id(id).is_none(), "topic id {id} is taken");
        self.check_new_name(&new.name)?;
        let placement = match new.assignments.as_slice() {
            [] => self.assign_replicas(new, id, rules)?,
            assignments => {
                if new.partitions != -1 {
                    return Err(CreateTopicError::CountAndAssignment {
                        field: "numPartitions",
                    });
                }
                if new.replication != -1 {
                    let field = "replication factor";
                    return Err(CreateTopicError::CountAndAssignment { field });
                }
                self.check_count(assignments.len() as u64, rules)?;
                Placement::manual(check_assignments(assignments, rules.brokers)?)
            }
        };
        let internal = INTERNAL_TOPICS.contains(&new.name.as_str());
        let ops: Vec<ConfigOp> = new
            .configs
            .iter()
            .map(|(key, value)| ConfigOp::set(key, value.as_deref()))
            .collect();
        let changes = checked_changes(
            &Configs::new(),
            &ops,
            rules.settings.at_level(self.level),
            ConfigOwner::of_topic(internal),
        )?;
        let mut configs = overrides_after(Configs::new(), &changes)?;
        for &(key, value) in default_configs_of(&new.name) {
            configs.entry(key.to_owned()).or_insert(value.to_owned());
        }
        // Any client can cause the creation of the broker's own topics with the default size.
        let is_default_size = new.partitions == -1 && new.assignments.is_empty();
        let is_own = internal || new.replication == -1 && self.is_required_topic(&new.name);
        let creator = new
            .creator
            .as_ref()
            .filter(|_| !(is_own && is_default_size));
        capacity.admit(&placement, internal, creator, rules)?;
        let topic = Topic {
            creators: creator
                .map(|creator| (0, creator.clone()))
                .into_iter()
                .collect(),
            name: Arc::from(new.name.as_str()),
            id,
            internal,
            configs,
            default_durability: default_durability_of(&new.name, rules.durability_default),
            partitions: placement.partitions(rules).collect(),
        };
        Ok(MetadataRecord::TopicCreated {
            topic: Arc::new(topic),
        })
    }

    /// Whether the broker itself writes to the topic `name`, which need not exist: an internal topic,
    /// or one that stores MQTT publishes.
    #[must_use]
    pub fn is_required_topic(&self, name: &str) -> bool {
        INTERNAL_TOPICS.contains(&name) || self.mapping().rules().stores_in(name)
    }

    /// Whether a topic of this name could be created now.
    ///
    /// # Errors
    /// [`CreateTopicError`] for a name that is not allowed, taken, or too similar to a taken one.
    pub fn check_new_name(&self, name: &str) -> Result<(), CreateTopicError> {
        check_topic_name(name)?;
        let blocks_audit = name != AUDIT_TOPIC && folded(name).as_deref() == Some(AUDIT_TOPIC);
        if name == "__cluster_metadata" || blocks_audit {
            return Err(CreateTopicError::Reserved {
                name: name.to_owned(),
            });
        }
        if self.topic(name).is_some() {
            return Err(CreateTopicError::Exists {
                name: name.to_owned(),
            });
        }
        // Only Kafka's metric names collide, and no client's topic may block one of the broker.
        if let Some(existing) = folded(name).and_then(|folded| self.folded.get(&folded)?.first())
            && !self.is_required_topic(name)
        {
            let (name, existing) = (name.to_owned(), existing.to_string());
            return Err(CreateTopicError::Collides { name, existing });
        }
        Ok(())
    }

    /// Returns the record that deletes a topic.
    ///
    /// # Errors
    /// [`DeleteTopicError::Unknown`] when there is no topic of that id.
    pub fn delete_topic(&self, id: TopicId) -> Result<MetadataRecord, DeleteTopicError> {
        let topic = self.topic_by_id(id).ok_or(UnknownTopic)?;
        if topic.internal {
            return Err(DeleteTopicError::Internal {
                name: topic.name.to_string(),
            });
        }
        Ok(MetadataRecord::TopicDeleted { id })
    }

    fn assign_replicas(
        &self,
        new: &NewTopic,
        id: TopicId,
        rules: &PlacementRules<'_>,
    ) -> Result<Placement, CreateTopicError> {
        let count = match new.partitions {
            -1 if new.name == OFFSETS_TOPIC => rules.offsets_topic_partitions,
            -1 if new.name == TRANSACTIONS_TOPIC => rules.transactions_topic_partitions,
            -1 if [QUEUED_TOPIC, RETAINED_TOPIC, PRESENCE_TOPIC].contains(&&*new.name) => 1,
            -1 => rules.partitions_default,
            count => u32::try_from(count).unwrap_or(0),
        };
        if count == 0 {
            return Err(CreateTopicError::PartitionCount);
        }
        self.check_count(u64::from(count), rules)?;
        let brokers = rules.brokers.len();
        let replicas = match new.replication {
            -1 => rules.replication_default as usize,
            factor => usize::try_from(factor).unwrap_or(0),
        };
        // The creator of an internal topic has also counted the brokers that are being decommissioned.
        let is_capped = INTERNAL_TOPICS.contains(&&*new.name) && !self.decommissioning().is_empty();
        let replicas = if is_capped {
            replicas.min(brokers)
        } else {
            replicas
        };
        if replicas == 0 {
            return Err(CreateTopicError::NoReplication);
        }
        if replicas > brokers {
            let asked = replicas;
            return Err(CreateTopicError::ReplicationFactor { asked, brokers });
        }
        Ok(self.place(id, 0..count, replicas, rules))
    }

    fn check_count(&self, count: u64, rules: &PlacementRules<'_>) -> Result<(), CreateTopicError> {
        let max = rules.limits.topic_partitions_max;
        if count > max {
            return Err(CreateTopicError::TooManyPartitions { count, max });
        }
        let (total, max) = (self.partition_count() + count, rules.limits.partitions_max);
        if total > max {
            return Err(CreateTopicError::ClusterFull { count, total, max });
        }
        Ok(())
    }
}

/// The default durability of the topic `name`, given that of the broker. The state of transactions
/// and of MQTT must be at least as durable as every topic that it refers to.
pub(super) fn default_durability_of(name: &str, default: Durability) -> Durability {
    match name {
        AUDIT_TOPIC | TRANSACTIONS_TOPIC | QUEUED_TOPIC | RETAINED_TOPIC | SESSIONS_TOPIC
        | PRESENCE_TOPIC => Durability::Fsync,
        _ => default,
    }
}

/// Checks a manual assignment and returns it in the order of partitions.
fn check_assignments(
    assignments: &[Assignment],
    brokers: &[BrokerId],
) -> Result<Vec<Vec<BrokerId>>, AssignmentError> {
    let mut sorted: Vec<&Assignment> = assignments.iter().collect();
    sorted.sort_by_key(|assignment| assignment.partition);
    let consecutive = sorted
        .iter()
        .zip(0..)
        .all(|(assignment, number)| assignment.partition == number);
    if !consecutive {
        return Err(AssignmentError::NotConsecutive);
    }
    let expected = sorted
        .first()
        .map_or(0, |assignment| assignment.brokers.len());
    sorted
        .into_iter()
        .map(|assignment| check_replica_list(&assignment.brokers, expected, brokers))
        .collect()
}

/// Validates the replica list of one partition.
pub(super) fn check_replica_list(
    asked: &[i32],
    expected: usize,
    brokers: &[BrokerId],
) -> Result<Vec<BrokerId>, AssignmentError> {
    if asked.is_empty() {
        return Err(AssignmentError::NoReplica);
    }
    let mut replicas = Vec::new();
    for &broker in asked {
        let known = u32::try_from(broker)
            .map(BrokerId)
            .ok()
            .filter(|id| brokers.contains(id));
        let id = known.ok_or(AssignmentError::UnknownBroker { broker })?;
        if replicas.contains(&id) {
            return Err(AssignmentError::Twice { broker });
        }
        replicas.push(id);
    }
    if replicas.len() != expected {
        return Err(AssignmentError::Uneven {
            found: replicas.len(),
            expected,
        });
    }
    Ok(replicas)
}
