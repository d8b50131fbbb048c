//! Accessors for a log's size, segments and producers.

use highwater_record::CrcSeed;
use highwater_runtime::DiskError;
use highwater_types::{Offset, SegmentNo, TopicId, TopicPartition};

use super::Log;
use crate::config::LogConfig;
use crate::epochs::LeaderEpochCache;
use crate::error::ReadError;
use crate::producer_state::ProducerState;

/// A description of one segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The segment number.
    pub no: SegmentNo,
    /// The segment's start offset; no record in it has a lower offset.
    pub start: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// The length in bytes. After a restart it may include truncated records still in the file.
    pub bytes: u64,
    /// The length of the file in bytes, if it is packed. `bytes` is then the length unpacked.
    pub packed_bytes: Option<u64>,
    /// The size that `retention.bytes` counts: that of the batches as their producers sent them. A
    /// lower bound until the segment is measured or packed (ADR 48).
    pub retention_bytes: u64,
    /// Whether the file is plain, and expected to be packed.
    pub awaits_packing: bool,
    /// Whether the file is plain, and would be packed at the latest when space is short.
    pub may_shrink: bool,
    /// The creation time, in wall-clock ms.
    pub created_ms: i64,
    /// Whether the segment is sealed, that is, no longer appended to.
    pub sealed: bool,
    /// Whether the header is corrupt, so that the segment is not served.
    pub broken: bool,
}

/// A sealed segment's number and offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentRange {
    /// The segment number.
    pub no: SegmentNo,
    /// The segment's start offset.
    pub start: Offset,
    /// The offset after its last record.
    pub end: Offset,
}

impl Log {
    /// The topic name and partition index.
    #[must_use]
    pub fn name(&self) -> &TopicPartition {
        &self.name
    }

    /// The topic's id.
    #[must_use]
    pub fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// The seed with which this log's batches are parsed and verified.
    #[must_use]
    pub fn crc_seed(&self) -> CrcSeed {
        self.crc_seed
    }

    /// The log's settings.
    #[must_use]
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// The total size of all segments on disk, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.segments
            .iter()
            .map(|segment| segment.stored_len())
            .sum()
    }

    /// The end offset of the segment that holds `offset`, beyond which one read does not go.
    #[must_use]
    pub fn segment_end(&self, offset: Offset) -> Offset {
        self.segments[self.segment_at(offset)].end
    }

    /// The segments, oldest first; the last one is active.
    pub fn segments(&self) -> impl Iterator<Item = SegmentInfo> {
        let active = self.last().no;
        self.segments.iter().map(move |segment| SegmentInfo {
            no: segment.no,
            start: segment.start,
            end: segment.end,
            bytes: segment.len,
            packed_bytes: segment.packed.as_ref().map(|_| segment.stored_len()),
            retention_bytes: self.retention_len(segment),
            awaits_packing: self.awaits_packing(segment),
            may_shrink: self.may_shrink(segment),
            created_ms: segment.created_ms,
            sealed: segment.no != active,
            broken: segment.broken.is_some(),
        })
    }

    /// The sealed segments, oldest first.
    pub fn sealed_segments(&self) -> impl Iterator<Item = SegmentRange> {
        let sealed = &self.segments[..self.segments.len() - 1];
        sealed.iter().map(|segment| SegmentRange {
            no: segment.no,
            start: segment.start,
            end: segment.end,
        })
    }

    /// The segment in which a read hit the corruption or I/O error `error`.
    #[must_use]
    pub fn segment_of(&self, error: &ReadError) -> Option<SegmentNo> {
        match error {
            ReadError::Corrupt { segment, .. }
            | ReadError::Missing { segment, .. }
            | ReadError::TransactionsUnknown { segment, .. } => Some(*segment),
            ReadError::Disk(error) => {
                let mut segments = self.segments.iter();
                let found = segments.find(|segment| segment.path(&self.dir) == error.path);
                found.map(|segment| segment.no)
            }
            _ => None,
        }
    }

    /// The state of the idempotent and transactional producers at the log end offset.
    #[must_use]
    pub fn producers(&self) -> &ProducerState {
        &self.producers
    }

    /// The producer state, for expiry and other changes that do not depend on the log's files.
    pub fn producers_mut(&mut self) -> &mut ProducerState {
        &mut self.producers
    }

    /// The leader epochs in the log.
    #[must_use]
    pub fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    /// The error that took the log offline, if any.
    #[must_use]
    pub fn failure(&self) -> Option<&DiskError> {
        self.failed.as_ref()
    }

    /// An estimate of the log's memory use in bytes, for usage reports.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let indexes: usize = self
            .segments
            .iter()
            .map(|segment| segment.memory_bytes())
            .sum();
        let segments = self.segments.capacity() * size_of_val(self.last());
        size_of_val(self) + indexes + segments + self.producers.len() * 256
    }

    /// Makes readers verify the current content of the active segment again. Called by the
    /// scheduler.
    pub fn reset_verified(&self) {
        self.last().reset_verified();
    }

    /// Closes the files and drops the indexes of sealed segments that were unused since the last
    /// call. Returns their number. Called at each retention check.
    pub fn release_idle(&mut self) -> usize {
        let Some((_, sealed)) = self.segments.split_last_mut() else {
            return 0;
        };
        sealed
            .iter_mut()
            .map(|segment| usize::from(segment.release_idle()))
            .sum()
    }
}
