//! A backup as the simulator has read it from the object store.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use highwater_metadata::MetadataState;
use highwater_record::{BatchKind, Flags, FrameView, TransactionOutcome};
use highwater_timeline::Actor;
use highwater_types::{LogCopy, ObjectName, TopicIdPartition};

use super::store::{Watermarks, batches};
use crate::history::{Failure, TopicPartition};

/// A backup, as the simulator has read it from the store.
pub(crate) struct Backup {
    pub id: u64,
    pub contents: ObjectName,
    pub metadata: MetadataState,
    pub partitions: BTreeMap<TopicIdPartition, PartitionCopy>,
    pub before: Watermarks,
    /// The cluster's metadata from before the backup began until it was listed.
    pub originals: Vec<Arc<MetadataState>>,
}

/// One partition of a backup.
pub(crate) struct PartitionCopy {
    pub key: TopicIdPartition,
    pub copy: LogCopy,
    /// The unpacked chunks of the tier, and then those of the copy. They may overlap.
    pub chunks: Vec<Bytes>,
}

/// Records by offset.
pub(crate) type Records<'a> = BTreeMap<i64, FrameView<'a>>;

impl PartitionCopy {
    /// The offsets that a restore brings back.
    pub fn offsets(&self) -> std::ops::Range<i64> {
        let LogCopy { tiered, log, .. } = &self.copy;
        let first = if tiered.is_empty() { log } else { tiered };
        first.start.wire()..log.end.wire()
    }

    /// The committed records, and those of the transactions that have no marker.
    pub fn records(&self) -> (Records<'_>, Records<'_>) {
        let (mut committed, mut open, mut next) = (
            Records::new(),
            BTreeMap::<_, Records<'_>>::new(),
            self.offsets().start,
        );
        for batch in batches(self.key, &self.chunks) {
            let (facts, end) = (&batch.head.facts, batch.head.end_offset().wire());
            if end <= next || facts.kind == BatchKind::Placeholder {
                continue;
            }
            let own = open.entry(facts.producer.map(|it| it.id)).or_default();
            match facts.marker.map(|it| it.outcome) {
                Some(TransactionOutcome::Commit) => committed.extend(std::mem::take(own)),
                Some(TransactionOutcome::Abort) => own.clear(),
                None => {
                    for frame in batch
                        .frames()
                        .flatten()
                        .filter(|it| it.offset.wire() >= next)
                    {
                        let into = if frame.flags.has(Flags::TRANSACTIONAL) {
                            &mut *own
                        } else {
                            &mut committed
                        };
                        into.insert(frame.offset.wire(), frame);
                    }
                }
            }
            next = end;
        }
        (committed, open.into_values().flatten().collect())
    }
}

impl Backup {
    /// The copy of a partition of the plan.
    pub fn copy_of(&self, partition: TopicPartition) -> Option<&PartitionCopy> {
        self.partitions.get(&TopicIdPartition::new(
            self.metadata.topic(&partition.topic_name())?.id,
            partition.partition as u32,
        ))
    }

    /// A violation in this backup.
    pub fn failure(&self, property: &str, what: String) -> Failure {
        Failure::safety(property, format!("backup {}: {what}", self.id))
            .about(Actor::Backup(self.id))
            .since(self.before.at)
    }
}
