//! The newest committed record of each key of a replica, read directly from its simulated disk.

use std::collections::BTreeMap;

use highwater_partition::Partition;
use highwater_record::{BatchKind, Flags, FrameView, StoredBatch, TransactionOutcome};
use highwater_timeline::text::joined;
use highwater_types::ProducerId;

use super::node::Node;
use super::{Cursor, LogFiles};

/// A summary of a stored record or transaction marker that compaction does not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordSummary {
    /// The offset.
    pub offset: u64,
    /// The leader epoch.
    pub epoch: u32,
    /// Whether the value is null.
    pub is_tombstone: bool,
    /// A checksum of the key, value, headers and timestamp, and of a marker's outcome.
    pub crc: u32,
}

impl RecordSummary {
    /// Summarizes each frame of `batch`. A placeholder has no records.
    pub fn all<'a>(batch: &StoredBatch<'a>) -> impl Iterator<Item = (Self, FrameView<'a>)> {
        let facts = &batch.head.facts;
        let (epoch, is_placeholder) = (facts.leader_epoch.0, facts.kind == BatchKind::Placeholder);
        let outcome = facts.marker.map_or(2, |marker| marker.outcome as u32);
        let frames = batch.frames().map_while(Result::ok);
        frames.filter(move |_| !is_placeholder).map(move |frame| {
            let (timestamp, value) = (frame.timestamp.to_be_bytes(), frame.data_crc.to_be_bytes());
            let parts = [
                frame.key.unwrap_or_default(),
                frame.headers,
                &timestamp,
                &value,
            ];
            let summary = Self {
                offset: frame.offset.0,
                epoch,
                is_tombstone: frame.value.is_none(),
                crc: parts
                    .into_iter()
                    .fold(outcome, highwater_record::crc::append),
            };
            (summary, frame)
        })
    }
}

/// The keys of a replica. It does not use the broker's transaction state, only the markers.
#[derive(Default)]
pub struct KeyIndex {
    newest: BTreeMap<Vec<u8>, RecordSummary>,
    /// The records of each producer's open transaction.
    open: BTreeMap<ProducerId, Vec<(Vec<u8>, RecordSummary)>>,
    /// The offset of some record that is aborted, or superseded by a committed one.
    pub first_obsolete: Option<u64>,
    /// The base offset of the log's last committed batch, if that was read.
    last_batch: Option<u64>,
}

impl KeyIndex {
    /// Reads the replica `partition` on `node`, from its log start offset to `end`.
    pub fn read(node: &Node, partition: &Partition, end: u64) -> Self {
        let start = partition.offsets().start.0;
        let committed = partition.offsets().high_watermark;
        let (mut keys, cursor) = (Self::default(), &mut Cursor::at(start));
        LogFiles::of(node, partition).read_batches(cursor, end, |_, batch| {
            keys.add(batch, start);
            if batch.head.end_offset() == committed {
                keys.last_batch = Some(batch.head.base_offset().0);
            }
        });
        keys
    }

    /// Adds the records of the next batch, except those below `start`.
    pub fn add(&mut self, batch: &StoredBatch<'_>, start: u64) {
        let facts = &batch.head.facts;
        let producer = facts.producer.map(|producer| producer.id);
        if let (Some(marker), Some(producer)) = (facts.marker, producer) {
            for (key, record) in self.open.remove(&producer).unwrap_or_default() {
                match marker.outcome {
                    TransactionOutcome::Commit => self.commit(key, record),
                    TransactionOutcome::Abort => self.note_obsolete(record),
                }
            }
            return;
        }
        for (record, frame) in RecordSummary::all(batch).filter(|(one, _)| one.offset >= start) {
            let key = frame.key.unwrap_or_default().to_vec();
            match producer.filter(|_| frame.flags.has(Flags::TRANSACTIONAL)) {
                Some(producer) => self.open.entry(producer).or_default().push((key, record)),
                None => self.commit(key, record),
            }
        }
    }

    fn commit(&mut self, key: Vec<u8>, mut record: RecordSummary) {
        let newest = self.newest.entry(key).or_insert(record);
        if newest.offset < record.offset {
            std::mem::swap(newest, &mut record);
        }
        if newest.offset != record.offset {
            self.note_obsolete(record);
        }
    }

    fn note_obsolete(&mut self, record: RecordSummary) {
        self.first_obsolete.get_or_insert(record.offset);
    }

    /// The lowest offset of a committed tombstone that is the newest record of its key, except in
    /// the log's last batch, where tombstones stay.
    pub fn first_tombstone(&self) -> Option<u64> {
        let tombstones = self.newest.values().filter(|one| one.is_tombstone);
        let first = tombstones.map(|record| record.offset).min();
        first.filter(|first| self.last_batch.is_none_or(|last| *first < last))
    }

    /// Describes a key whose value differs in `other`. Records below `start` are ignored.
    pub fn difference(&self, other: &Self, start: u64) -> Option<String> {
        let mut keys = self.newest.keys().chain(other.newest.keys());
        keys.find_map(|key| {
            let [one, other] = [self, other].map(|keys| {
                let newest = keys.newest.get(key);
                newest.filter(|record| !record.is_tombstone && record.offset >= start)
            });
            let key = key.escape_ascii();
            (one != other).then(|| format!("key {key} has {} and {}", joined(one), joined(other)))
        })
    }
}

impl std::fmt::Display for RecordSummary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            offset, epoch, crc, ..
        } = self;
        let kind = if self.is_tombstone {
            "tombstone"
        } else {
            "record"
        };
        write!(
            f,
            "a {kind} at offset {offset} in epoch {epoch} (checksum {crc:08x})"
        )
    }
}
