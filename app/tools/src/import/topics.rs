//! Decides which directories make up each topic, and imports the topics that are not internal.

use std::collections::{BTreeMap, BTreeSet};

use highwater_kafka_log::metadata::{ClusterMetadata, METADATA_TOPIC, TopicMetadata};
use highwater_kafka_log::share_state::SHARE_STATE_TOPIC;
use highwater_metadata::settings::Configs;
use highwater_metadata::state::{
    AUDIT_TOPIC, Limits, OFFSETS_TOPIC, PRESENCE_TOPIC, QUEUED_TOPIC, RETAINED_TOPIC,
    SESSIONS_TOPIC, TRANSACTIONS_TOPIC, check_topic_name,
};
use highwater_metadata::{PartitionState, Topic};
use highwater_types::{BrokerId, LeaderEpoch, ProducerId, TopicId, TopicPartition};

use super::loader::BlockingLoader;
use super::partition::PartitionWriter;
use super::replicas::{Outcome, ReplicaReader};
use super::settings::{self, Defaults, Extent};
use super::source::Replica;
use crate::ToolError;

/// Internal topics whose records would mean nothing, or something else, to Highwater.
const SKIPPED_TOPICS: [&str; 5] = [
    AUDIT_TOPIC,
    PRESENCE_TOPIC,
    QUEUED_TOPIC,
    RETAINED_TOPIC,
    SESSIONS_TOPIC,
];

/// An import in progress.
pub(super) struct Importer<'a> {
    pub(super) reader: &'a ReplicaReader<'a>,
    pub(super) defaults: Defaults,
    pub(super) loader: BlockingLoader,
    node: BrokerId,
    kafka: Option<&'a ClusterMetadata>,
    /// The topics in Kafka's metadata, by name.
    known: BTreeMap<&'a str, (TopicId, &'a TopicMetadata)>,
    used_ids: BTreeSet<TopicId>,
    /// The imported topics, by name.
    pub(super) topics: BTreeMap<String, Topic>,
    /// The largest producer id of each partition.
    pub(super) producer_ids: Vec<ProducerId>,
    /// The transactions without a marker.
    pub(super) open: Vec<(ProducerId, TopicPartition)>,
    /// The newest coordinator epoch in any transaction marker.
    pub(super) coordinator_epoch: i32,
    pub(super) partition_count: u64,
    /// The size of the imported logs, in bytes.
    pub(super) stored_len: u64,
}

/// The directories of one topic.
pub(super) struct TopicReplicas<'a> {
    pub(super) id: Option<TopicId>,
    pub(super) known: Option<&'a TopicMetadata>,
    /// The replicas of each partition; none if it is missing.
    pub(super) partitions: Vec<Vec<&'a Replica>>,
}

impl TopicReplicas<'_> {
    /// The leader epoch of a partition in Kafka's metadata; 0 if it is unknown.
    pub(super) fn leader_epoch(&self, index: u32) -> LeaderEpoch {
        let partition = self.known.and_then(|it| it.partitions.get(&index));
        partition.map(|it| it.leader_epoch).unwrap_or_default()
    }
}

impl<'a> Importer<'a> {
    pub(super) fn new(
        reader: &'a ReplicaReader<'a>,
        kafka: Option<&'a ClusterMetadata>,
        cluster: &'a Configs,
        loader: BlockingLoader,
        node: BrokerId,
    ) -> Self {
        let mut known = BTreeMap::new();
        for (id, topic) in kafka.iter().flat_map(|it| &it.topics) {
            known.insert(topic.name.as_str(), (*id, topic));
        }
        Self {
            reader,
            defaults: Defaults::new(cluster),
            loader,
            node,
            kafka,
            known,
            used_ids: BTreeSet::from([TopicId::NONE]),
            topics: BTreeMap::new(),
            producer_ids: Vec::new(),
            open: Vec::new(),
            coordinator_epoch: 0,
            partition_count: 0,
            stored_len: 0,
        }
    }

    /// Imports every topic that has a directory or is in Kafka's metadata, except internal ones.
    pub(super) fn import_topics(&mut self) -> Result<(), ToolError> {
        let report = self.reader.report;
        let mut names = BTreeSet::new();
        names.extend(self.reader.source.topics.keys().map(String::as_str));
        names.extend(self.known.keys().copied());
        let (mut total, total_max) = (0, Limits::default().partitions_max);
        for name in names {
            if SKIPPED_TOPICS.contains(&name) {
                report.note(name, "this internal topic is not imported");
            } else if let Err(error) = check_topic_name(name) {
                report.leave_out(name, &error.to_string());
            } else if ![
                METADATA_TOPIC,
                OFFSETS_TOPIC,
                SHARE_STATE_TOPIC,
                TRANSACTIONS_TOPIC,
            ]
            .contains(&name)
            {
                let replicas = self.replicas_of(name);
                total += replicas.partitions.len() as u64;
                if total > total_max {
                    return Err(ToolError::failed(format!(
                        "the topics have more than {total_max} partitions, which is the limit of \
                         a Highwater cluster."
                    )));
                }
                self.import_topic(name, &replicas)?;
            }
        }
        Ok(())
    }

    /// Finds the replicas of the topic `name`, and reports the partitions that have none.
    /// Directories of an earlier topic of that name do not count.
    pub(super) fn replicas_of(&self, name: &str) -> TopicReplicas<'a> {
        let (source, report) = (self.reader.source, self.reader.report);
        let known = self.known.get(name);
        let mut topic = TopicReplicas {
            id: known.map(|it| it.0),
            known: known.map(|it| it.1),
            partitions: Vec::new(),
        };
        let count = topic.known.map_or(0, |it| it.partitions.len());
        let count_max = Limits::default().topic_partitions_max;
        if count as u64 > count_max {
            report.leave_out(name, &format!("it has more than {count_max} partitions"));
            return topic;
        }
        topic.partitions.resize(count, Vec::new());
        for replica in source.topics.get(name).into_iter().flatten() {
            let (path, index) = (replica.dir.path.display(), replica.dir.partition as usize);
            let is_deleted = |id| self.kafka.is_some_and(|it| it.deleted.contains(&id));
            let is_other = |id| topic.id.is_some_and(|own| own != id);
            match replica.topic_id {
                Some(id) if is_deleted(id) || known.is_some() && is_other(id) => {
                    let text = "not imported: by Kafka's metadata, its topic was deleted";
                    report.note(&path.to_string(), text);
                }
                Some(id) if is_other(id) => {
                    let why = format!(
                        "{path} has another topic id than other directories of this topic, and \
                         there is no metadata that says which one is current"
                    );
                    report.leave_out(name, &why);
                    topic.partitions.clear();
                    return topic;
                }
                _ if index as u64 >= count_max => {
                    let why = format!("a topic can have at most {count_max} partitions");
                    report.leave_out(&path.to_string(), &why);
                }
                id => {
                    topic.id = topic.id.or(id);
                    let count = topic.partitions.len().max(index + 1);
                    topic.partitions.resize(count, Vec::new());
                    topic.partitions[index].push(replica);
                }
            }
        }
        for (index, _) in (0..).zip(&topic.partitions).filter(|it| it.1.is_empty()) {
            let partition = format!("{name}-{index}");
            match known {
                Some(_) => report.lose(&partition, "no directory has a replica"),
                None => report.note(
                    &partition,
                    "no directory has a replica, so it will be empty",
                ),
            }
        }
        topic
    }

    /// Returns Kafka's id `id` for a topic, or a new one if there is none or it is taken.
    pub(super) fn claim_id(&mut self, id: Option<TopicId>) -> TopicId {
        let id = id.filter(|id| self.used_ids.insert(*id));
        id.unwrap_or_else(|| self.loader.new_topic_id())
    }

    /// A partition on this node that has no leader. Its first leader gets the epoch after `epoch`.
    pub(super) fn partition_state(&self, epoch: LeaderEpoch) -> PartitionState {
        PartitionState {
            leader_epoch: epoch,
            ..PartitionState::new(vec![self.node], &[])
        }
    }

    /// Warns if Kafka's metadata says that the imported `replica` may lack committed records.
    pub(super) fn check_in_sync(&self, topic: &TopicReplicas<'_>, replica: &Replica) {
        let (name, index) = (&replica.dir.topic, replica.dir.partition);
        let known = topic.known.and_then(|it| it.partitions.get(&index));
        let Some(known) = known.filter(|it| !it.isr.is_empty()) else {
            return;
        };
        let is_out_of_sync = |other: &&Replica| {
            let broker = self.reader.source.dirs[other.source].broker;
            broker.is_some_and(|broker| !known.isr.contains(&broker))
        };
        if topic.partitions[index as usize].iter().all(is_out_of_sync) {
            let text = "no directory is from a broker in the ISR, so the newest records may be \
                        missing. Import the directories of all brokers";
            self.reader.report.note(&format!("{name}-{index}"), text);
        }
    }

    fn import_topic(&mut self, name: &str, replicas: &TopicReplicas<'_>) -> Result<(), ToolError> {
        let report = self.reader.report;
        let own = self.kafka.and_then(|it| it.topic_configs.get(name));
        let mut topic = Topic {
            name: name.into(),
            id: self.claim_id(replicas.id),
            internal: false,
            default_durability: Default::default(),
            configs: own.map_or_else(Configs::new, |it| settings::translate(name, it, report)),
            partitions: Vec::new(),
            creators: Default::default(),
        };
        let (mut extent, count_before) = (Extent::default(), self.partition_count);
        for index in 0..replicas.partitions.len() as u32 {
            let epoch = self.import_partition(&topic, index, replicas, &mut extent)?;
            let epoch = epoch.unwrap_or_default().max(replicas.leader_epoch(index));
            if epoch.is_nearly_exhausted() {
                let text = "the leader epoch is close to 2^31, so the partition cannot get more \
                            replicas";
                report.note(&format!("{name}-{index}"), text);
            }
            topic.partitions.push(self.partition_state(epoch));
        }
        if self.partition_count > count_before {
            let (subject, now_ms) = ((name, replicas.known.is_some()), self.loader.now_ms());
            (self.defaults).protect(subject, &mut topic.configs, (&extent, now_ms), report);
            self.topics.insert(name.to_owned(), topic);
        }
        Ok(())
    }

    /// Returns the newest leader epoch of the partition's log.
    fn import_partition(
        &mut self,
        topic: &Topic,
        index: u32,
        replicas: &TopicReplicas<'_>,
        extent: &mut Extent,
    ) -> Result<Option<LeaderEpoch>, ToolError> {
        let (report, candidates) = (self.reader.report, &replicas.partitions[index as usize]);
        if candidates.is_empty() {
            return Ok(None);
        }
        let name = TopicPartition {
            topic: topic.name.clone(),
            partition: index,
        };
        let settings = self.defaults.layers().topic_settings(topic);
        let mut writer = PartitionWriter::new(&mut self.loader, &name, topic.id, &settings);
        let (replica, summary) = match self.reader.read(candidates, report.salvage, &mut writer)? {
            Outcome::Read(replica, summary) => (replica, summary),
            Outcome::LeftOut(why, offsets) => {
                writer.discard()?;
                report.leave_out(&name.to_string(), &why);
                self.loader.record_loss(topic.id, index, offsets);
                return Ok(None);
            }
        };
        let (converted, len) = writer.written;
        self.check_in_sync(replicas, replica);
        if converted.raised_epoch_count > 0 {
            let text =
                "some batches had a lower leader epoch than an earlier one, and got that one";
            report.note(&name.to_string(), text);
        }
        self.producer_ids.extend(summary.producer_id_max);
        for open in &summary.open {
            self.open.push((open.producer_id, name.clone()));
        }
        self.coordinator_epoch = self.coordinator_epoch.max(converted.coordinator_epoch);
        self.partition_count += 1;
        self.stored_len += len;
        extent.partition_len = extent.partition_len.max(len);
        extent.oldest_ms = extent
            .oldest_ms
            .into_iter()
            .chain(converted.oldest_ms)
            .min();
        let checkpointed = summary.epochs.last().map(|it| it.epoch);
        Ok(converted.leader_epoch.max(checkpointed))
    }
}
