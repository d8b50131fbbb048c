//! Asserts the invariants of [`MetadataState`].
//!
//! The controller runs the cheap checks before it proposes a record, so a bug stops one broker and
//! never reaches the log. After a commit, the checks are strict checks only: a violation would stop
//! every broker at every restart.

use super::names::folded;
use super::{MetadataRecord, MetadataState, PartitionState};

impl MetadataState {
    /// Checks what `record`, which was just applied, has changed. The cost is linear in its size.
    pub(crate) fn check_record(&self, record: &MetadataRecord) {
        assert_eq!(self.names.len(), self.topics.len(), "each topic has one id");
        let partitions = match record {
            MetadataRecord::TopicCreated { topic } => &topic.partitions[..],
            MetadataRecord::PartitionsAdded { partitions, .. } => partitions,
            MetadataRecord::PartitionChanged { state, .. } => std::slice::from_ref(state),
            _ => &[],
        };
        partitions.iter().for_each(PartitionState::check);
    }

    /// Checks the state after the commit of `records`. If they change a broker, this visits every
    /// partition, as the command that proposed them did.
    pub(crate) fn check_commit(&self, records: &[MetadataRecord]) {
        records.iter().for_each(|record| self.check_record(record));
        let changes_broker = |record: &MetadataRecord| {
            matches!(
                record,
                MetadataRecord::BrokerRegistered { .. } | MetadataRecord::BrokerChanged { .. }
            )
        };
        if records.iter().any(changes_broker) {
            self.check_indexes();
            self.check_leaders_are_unfenced();
        }
    }

    /// Checks the indexes against all topics. They are consistent after any sequence of records.
    pub(crate) fn check_indexes(&self) {
        assert_eq!(self.names.len(), self.topics.len(), "each topic has one id");
        let mut partition_count = 0;
        let mut folded_count = 0;
        for (name, topic) in &self.topics {
            assert_eq!(*name, topic.name, "a topic is stored under its name");
            assert_eq!(
                self.names.get(&topic.id),
                Some(name),
                "the name of {}",
                topic.id
            );
            if let Some(folded) = folded(name) {
                let names = self.folded.get(&folded);
                assert!(
                    names.is_some_and(|names| names.contains(name)),
                    "{name} is not among the names {names:?} that fold to {folded}"
                );
                folded_count += 1;
            }
            partition_count += topic.partitions.len() as u64;
        }
        let indexed_count: usize = self.folded.values().map(Vec::len).sum();
        assert_eq!(indexed_count, folded_count, "the number of folded names");
        assert_eq!(
            self.partition_count, partition_count,
            "the number of partitions"
        );
        let counts = super::PartitionCounts::of(self.topics().map(|topic| &**topic));
        assert_eq!(self.partition_counts, counts, "the counts by creator");
    }

    fn check_leaders_are_unfenced(&self) {
        for (key, partition) in self.all_partitions() {
            assert!(
                partition
                    .leader
                    .is_none_or(|leader| self.is_unfenced(leader)),
                "the leader of {key:?} is fenced or not registered: {partition:?}"
            );
        }
    }
}
