//! Writes one of Highwater's internal topics from the records of its coordinator.

use std::mem;

use highwater_broker::coordinator::partition_of;
use highwater_coordinator::machine::Record;
use highwater_metadata::Topic;
use highwater_metadata::settings::{Configs, InternalTopicSettings};
use highwater_record::{BatchBuilder, CrcSeed, Flags, NewRecord};
use highwater_recovery::BulkLog;
use highwater_types::{LeaderEpoch, Offset, TopicPartition};

use super::topics::{Importer, TopicReplicas};
use crate::ToolError;

/// The most records in one batch.
const BATCH_RECORDS: usize = 100;

/// The records in memory are written when their keys and values have this size.
const BUFFERED_BYTES_MAX: usize = 4 << 20;

/// An internal topic that is being written.
pub(super) struct InternalTopic {
    /// The topic, without its partitions.
    topic: Topic,
    partitions: Vec<InternalPartition>,
    buffered_len: usize,
    pub(super) record_count: usize,
}

struct InternalPartition {
    epoch: LeaderEpoch,
    buffered: Vec<Record>,
    /// The log and its end offset, once it has records.
    log: Option<(BulkLog, Offset)>,
}

impl InternalTopic {
    /// Has the id and the partition count of Kafka's topic, where they are known.
    pub(super) fn new(
        importer: &mut Importer<'_>,
        name: &str,
        kafka: &TopicReplicas<'_>,
        settings: InternalTopicSettings,
    ) -> Self {
        let count = match kafka.known {
            Some(_) if !kafka.partitions.is_empty() => kafka.partitions.len() as u32,
            _ => settings.partitions,
        };
        let mut configs = Configs::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
        for (key, value) in settings.configs {
            configs.insert(key.to_owned(), value);
        }
        let partition = |index| InternalPartition {
            epoch: kafka.leader_epoch(index),
            buffered: Vec::new(),
            log: None,
        };
        Self {
            topic: Topic {
                name: name.into(),
                partitions: Vec::new(),
                id: importer.claim_id(kafka.id),
                internal: true,
                default_durability: Default::default(),
                configs,
                creators: Default::default(),
            },
            partitions: (0..count).map(partition).collect(),
            buffered_len: 0,
            record_count: 0,
        }
    }

    /// Adds `record` to the partition of the group or transactional id `key`.
    pub(super) fn push(&mut self, key: &str, record: Record) {
        let index = partition_of(key, self.partitions.len());
        self.buffered_len += record.key.len() + record.value.as_ref().map_or(0, |it| it.len());
        self.record_count += 1;
        self.partitions[index].buffered.push(record);
    }

    /// Writes the records so far, if they take too much memory.
    pub(super) fn write_if_full(&mut self, importer: &mut Importer<'_>) -> Result<(), ToolError> {
        if self.buffered_len >= BUFFERED_BYTES_MAX {
            self.buffered_len = 0;
            for index in 0..self.partitions.len() {
                self.write(importer, index)?;
            }
        }
        Ok(())
    }

    /// Creates the topic with leader epochs above `epoch_min`, unless it has no records: the broker
    /// then creates it on demand, with as many replicas as its cluster allows.
    pub(super) fn finish(
        mut self,
        importer: &mut Importer<'_>,
        epoch_min: LeaderEpoch,
    ) -> Result<(), ToolError> {
        if self.record_count == 0 {
            return Ok(());
        }
        for index in 0..self.partitions.len() {
            self.write(importer, index)?;
            let partition = &mut self.partitions[index];
            if let Some((log, _)) = partition.log.take() {
                (importer.loader).close_log(log, Offset::ZERO, Offset::ZERO, None)?;
            }
            let state = importer.partition_state(epoch_min.max(partition.epoch));
            self.topic.partitions.push(state);
        }
        importer
            .topics
            .insert(self.topic.name.to_string(), self.topic);
        Ok(())
    }

    fn write(&mut self, importer: &mut Importer<'_>, index: usize) -> Result<(), ToolError> {
        let (topic, partition) = (&self.topic, &mut self.partitions[index]);
        let loader = &mut importer.loader;
        for records in mem::take(&mut partition.buffered).chunks(BATCH_RECORDS) {
            let (log, end) = match &mut partition.log {
                Some(open) => open,
                unopened => {
                    let settings = importer.defaults.layers().topic_settings(topic);
                    let name = TopicPartition {
                        topic: topic.name.clone(),
                        partition: index as u32,
                    };
                    let log = loader.create_log(&name, topic.id, &settings)?;
                    unopened.insert((log, Offset::ZERO))
                }
            };
            let mut builder = BatchBuilder::new(Flags(0), 0, None, 0);
            for record in records {
                builder.push(&NewRecord {
                    timestamp: loader.now_ms(),
                    key: Some(&record.key),
                    value: record.value.as_deref(),
                    headers: &[],
                });
            }
            let mut batch = builder.finish();
            batch.assign(CrcSeed::new(topic.id, index as u32), *end, LeaderEpoch(0));
            loader.append(log, *end, batch.bytes(), false)?;
            *end = end.plus(records.len() as u64);
        }
        Ok(())
    }
}
