//! The position index: maps an offset or a timestamp to a position in a segment file.
//!
//! An entry describes one batch: its base offset, its byte position, and the largest timestamp
//! before it in the segment. Entries are `index_bytes` apart in memory and [`KV_BYTES`] apart in
//! the persistent index store. The index is a cache: stored entries are validated on use, and a
//! segment without valid entries is scanned. Kafka: `OffsetIndex` and `TimeIndex`.

use bytes::{BufMut, Bytes, BytesMut};
use highwater_codec::Input;
use highwater_runtime::{Kv, KvError, KvOp};
use highwater_types::{Knob, Offset, SegmentNo, TopicId};

/// The number of log bytes between two entries in the index store.
pub(crate) const KV_BYTES: Knob<u64> = Knob::new("log.index.store.bytes", 128 << 10);
/// The maximum number of entries loaded from the index store for one segment; enough for 4 GiB.
const KV_ENTRIES_MAX: usize = 40_000;
/// The position in the key of a sealed segment's summary.
const SUMMARY: u64 = u64::MAX;
/// The position in the key of a segment's `StoredSize`.
const SIZE: u64 = u64::MAX - 1;
const KEY_BYTES: usize = 16 + 4 + 8 + 8;

/// An indexed batch, from which a search can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    /// The batch's base offset minus the segment's start.
    pub(crate) offset_delta: u32,
    /// The batch's byte position in the segment file.
    pub(crate) position: u32,
    /// The largest timestamp in the segment before this batch; `i64::MIN` when there is none.
    pub(crate) max_before: i64,
}

/// The positions of the index entries around a batch; `None` where there is no entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PositionBounds {
    /// The batch starts at or after this position.
    pub(crate) floor: Option<u64>,
    /// The batch ends at or before this position.
    pub(crate) next: Option<u64>,
}

/// The sparse index of one segment. It covers the segment as of the last build or append.
///
/// The entries ascend in every field. That is not asserted, because they are built from bytes on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PositionIndex {
    entries: Vec<IndexEntry>,
}

impl PositionIndex {
    /// Adds `entry` if it is at least `every_bytes` after the last entry.
    pub(crate) fn maybe_append(&mut self, entry: IndexEntry, every_bytes: u64) {
        let is_due = self
            .entries
            .last()
            .is_none_or(|last| u64::from(entry.position) >= u64::from(last.position) + every_bytes);
        if is_due {
            self.entries.push(entry);
        }
    }

    /// The last entry with an offset `<= offset_delta`.
    pub(crate) fn floor_offset(&self, offset_delta: u32) -> Option<IndexEntry> {
        let after = self
            .entries
            .partition_point(|entry| entry.offset_delta <= offset_delta);
        after.checked_sub(1).map(|at| self.entries[at])
    }

    /// Returns the positions that bound the batch containing `offset_delta`: those of the last
    /// entry with an offset `<= offset_delta` and of the next entry.
    pub(crate) fn position_bounds(&self, offset_delta: u32) -> PositionBounds {
        let after = self
            .entries
            .partition_point(|entry| entry.offset_delta <= offset_delta);
        let position = |at: usize| Some(u64::from(self.entries.get(at)?.position));
        PositionBounds {
            floor: after.checked_sub(1).and_then(position),
            next: position(after),
        }
    }

    /// The last entry with a position `<= position` and an offset `<= offset_delta`.
    pub(crate) fn floor_position(&self, position: u64, offset_delta: u32) -> Option<IndexEntry> {
        let after = self.entries.partition_point(|entry| {
            u64::from(entry.position) <= position && entry.offset_delta <= offset_delta
        });
        after.checked_sub(1).map(|at| self.entries[at])
    }

    /// The last entry before which every timestamp is `< timestamp`.
    pub(crate) fn floor_time(&self, timestamp: i64) -> Option<IndexEntry> {
        let after = self
            .entries
            .partition_point(|entry| entry.max_before < timestamp);
        after.checked_sub(1).map(|at| self.entries[at])
    }

    pub(crate) fn entries(&self) -> &[IndexEntry] {
        &self.entries
    }

    pub(crate) fn last(&self) -> Option<IndexEntry> {
        self.entries.last().copied()
    }

    /// Removes every entry at or after `position`.
    pub(crate) fn truncate(&mut self, position: u64) {
        self.entries
            .retain(|entry| u64::from(entry.position) < position);
    }

    /// The memory used by the entries, in bytes.
    #[cfg(test)]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<IndexEntry>()
    }

    pub(crate) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
    }
}

/// Access to one partition's entries in the index store.
///
/// Key: `topic_id [16] | partition u32 | segment u64 | position u64`, value:
/// `offset_delta u32 | max_before i64`.
/// Under position 2^64-1: `generation u32 | len u32 | max_timestamp i64`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KvIndex {
    pub(crate) topic_id: TopicId,
    pub(crate) partition: u32,
}

impl KvIndex {
    fn key(self, segment: SegmentNo, position: u64) -> Bytes {
        let mut key = BytesMut::with_capacity(KEY_BYTES);
        key.put_slice(&self.topic_id.0);
        key.put_u32(self.partition);
        key.put_u64(segment.0);
        key.put_u64(position);
        key.freeze()
    }

    pub(crate) fn put(self, segment: SegmentNo, entry: IndexEntry) -> KvOp {
        let mut value = BytesMut::with_capacity(12);
        value.put_u32(entry.offset_delta);
        value.put_i64(entry.max_before);
        KvOp::Put {
            key: self.key(segment, u64::from(entry.position)),
            value: value.freeze(),
        }
    }

    /// Returns the operation that stores the largest timestamp of a sealed segment. `tag` is its
    /// `Segment::summary_tag`, which is its length unless it was rewritten.
    pub(crate) fn put_summary(self, segment: SegmentNo, tag: u64, max_timestamp: i64) -> KvOp {
        let mut value = BytesMut::with_capacity(16);
        value.put_u64(tag);
        value.put_i64(max_timestamp);
        KvOp::Put {
            key: self.key(segment, SUMMARY),
            value: value.freeze(),
        }
    }

    /// The key of the `StoredSize` of `segment`, which [`KvIndex::delete_from`] covers.
    pub(crate) fn size_key(self, segment: SegmentNo) -> Bytes {
        self.key(segment, SIZE)
    }

    /// Returns the operation that deletes the entries of `segment` from `position` on, and its
    /// summary.
    pub(crate) fn delete_from(self, segment: SegmentNo, position: u64) -> KvOp {
        KvOp::DeleteRange {
            from: self.key(segment, position),
            to: self.key(SegmentNo(segment.0 + 1), 0),
        }
    }

    /// The stored largest timestamp of a sealed segment, if it was stored with this `tag`.
    pub(crate) fn summary(self, kv: &Kv, segment: SegmentNo, tag: u64) -> Option<i64> {
        let value = kv.get(&self.key(segment, SUMMARY)).ok()??;
        let mut input = Input::new(&value[..]);
        (input.u64().ok()? == tag).then_some(())?;
        input.i64().ok()
    }

    /// Loads the stored entries of `segment` that are plausible for a file of `len` bytes. Returns
    /// an empty index if the index store fails.
    pub(crate) fn load(self, kv: &Kv, segment: SegmentNo, len: u64) -> PositionIndex {
        let mut index = PositionIndex::default();
        let (from, to) = (self.key(segment, 0), self.key(segment, len));
        for (key, value) in kv.scan(&from, &to, KV_ENTRIES_MAX).unwrap_or_default() {
            let Some(entry) = decode(&key, &value) else {
                break;
            };
            let is_ascending = index.last().is_none_or(|last| {
                entry.offset_delta > last.offset_delta && entry.max_before >= last.max_before
            });
            if !is_ascending {
                break;
            }
            index.entries.push(entry);
        }
        index
    }
}

pub(crate) fn decode(key: &[u8], value: &[u8]) -> Option<IndexEntry> {
    let position = Input::new(key.get(KEY_BYTES - 8..)?).u64().ok()?;
    let mut input = Input::new(value);
    Some(IndexEntry {
        offset_delta: input.u32().ok()?,
        position: u32::try_from(position).ok()?,
        max_before: input.i64().ok()?,
    })
}

/// Returns `offset` relative to the segment start `start`. The roll conditions keep it within 32
/// bits.
pub(crate) fn delta(offset: Offset, start: Offset) -> u32 {
    u32::try_from(offset.since(start)).unwrap_or(u32::MAX)
}

/// Removes all entries of deleted partitions from the index store, in one write.
///
/// # Errors
/// [`KvError`]: stale keys remain. They contain a topic id that is never reused.
pub fn delete_partition_indexes(
    kv: &Kv,
    partitions: impl IntoIterator<Item = (TopicId, u32)>,
) -> Result<(), KvError> {
    let ranges = partitions.into_iter().map(|(topic_id, partition)| {
        let index = KvIndex {
            topic_id,
            partition,
        };
        let from = index.key(SegmentNo(0), 0);
        let to = index.key(SegmentNo(u64::MAX), SUMMARY);
        KvOp::DeleteRange { from, to }
    });
    kv.write(&Vec::from_iter(ranges))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(offset_delta: u32, position: u32, max_before: i64) -> IndexEntry {
        IndexEntry {
            offset_delta,
            position,
            max_before,
        }
    }

    #[test]
    fn the_index_is_sparse_and_floor_lookups_return_the_last_match() {
        let mut index = PositionIndex::default();
        for at in 0..10 {
            index.maybe_append(entry(at * 2, at * 50, i64::from(at) * 10), 100);
        }
        let bounds = |floor, next| PositionBounds { floor, next };
        assert_eq!(index.entries.len(), 5);
        assert_eq!(index.floor_offset(7), Some(entry(4, 100, 20)));
        assert_eq!(index.position_bounds(7), bounds(Some(100), Some(200)));
        assert_eq!(index.position_bounds(40), bounds(Some(400), None));
        assert_eq!(
            PositionIndex::default().position_bounds(7),
            bounds(None, None)
        );
        assert_eq!(index.floor_position(399, 100), Some(entry(12, 300, 60)));
        assert_eq!(index.floor_position(399, 9), Some(entry(8, 200, 40)));
        assert_eq!(
            index.floor_time(40),
            Some(entry(4, 100, 20)),
            "timestamp 40 may occur after this entry"
        );
        index.truncate(200);
        assert_eq!(index.last(), Some(entry(4, 100, 20)));
    }
}
