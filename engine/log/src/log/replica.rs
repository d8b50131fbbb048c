//! Replication: followers append the leader's stored batches unchanged, into segments with the same
//! start offsets and headers.

use bytes::Bytes;
use highwater_record::{BatchHead, BatchKind, Corrupt, CorruptReason, CrcSeed, StoredBatch};
use highwater_runtime::{DiskError, DiskErrorKind, FileBackend};
use highwater_types::{LeaderEpoch, Offset, Position, SegmentBoundary, SegmentNo};

use super::Log;
use super::sync_progress::SyncPoint;
use super::uncommitted::NewBatches;
use crate::error::{ReadError, ReplicaError};
use crate::local_log::SEGMENT_OFFSETS_MAX;
use crate::scan::fingerprint;
use crate::segment::{FIRST_BATCH_AT, SEGMENT_BYTES_MAX};

/// Batches read for a follower fetch. They are a copy, so the file may be truncated at any time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSlice {
    /// The segment that holds `bytes`, or the segment in which the log continues if `bytes` is
    /// empty.
    pub segment: SegmentBoundary,
    /// Complete stored batches; empty at the log end.
    pub bytes: Bytes,
    /// The offset after the last batch, or the requested offset if there is none.
    pub end: Offset,
}

/// The result of a follower's append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaAppended {
    /// The new log end offset.
    pub end: Offset,
    /// Whether a new segment was created.
    pub rolled: bool,
    /// The number of batches appended.
    pub batches: usize,
}

/// Replication.
impl Log {
    /// Reads complete batches of one segment for a follower fetch: up to `max_bytes`, but at least
    /// one batch. `from` is a batch boundary or the log start offset. Followers read up to the log
    /// end offset, not the high watermark.
    ///
    /// If `from` is a segment boundary, the later segment is read. If that is empty, the result is
    /// empty and its `segment` informs the follower of the roll. At the log start, the first batch
    /// may start before `from`.
    ///
    /// # Errors
    /// See [`ReadError`]. Corruption is reported when `from` reaches it; earlier batches are
    /// served.
    pub fn replica_read(&self, from: Offset, max_bytes: usize) -> Result<ReplicaSlice, ReadError> {
        let mut found = self.find(from, self.end(), max_bytes, true)?.copied();
        let segment = self.local.segments.containing(from);
        if !self.local.segments.is_active(segment) {
            // A lagging follower reads bytes that were evicted from the page cache since they were
            // written or verified.
            found = found.force_verification(segment);
        }
        let slice = found.verify()?;
        Ok(ReplicaSlice {
            segment: segment.boundary(),
            bytes: slice.bytes,
            end: slice.end,
        })
    }

    /// Reads complete batches from `from` for another replica's repair, verifying every frame.
    /// Batches below the log start are included if their segment is still in the log, because that
    /// replica's segments may start earlier.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn repair_read(&self, from: Offset, max_bytes: usize) -> Result<Bytes, ReadError> {
        let first = self.local.segments[0].start;
        let found = self.find_from(first, from, self.end(), max_bytes, true)?;
        let segment = self.local.segments.containing(from);
        let found = found.copied().force_verification(segment);
        Ok(found.verify()?.bytes)
    }

    /// Appends the leader's stored batches `bytes` unchanged; `bytes` may be empty. Kafka:
    /// `appendAsFollower`.
    ///
    /// `segment` is the leader's segment that holds them. If it starts at this log's end, a local
    /// segment with the same number and creation time is created, so that the files are
    /// byte-identical. If that number is taken, the next free one is used. Otherwise the log rolls
    /// only at the format's limits, regardless of its settings.
    ///
    /// An empty log may continue at an offset after its end, and accepts a batch that contains its
    /// log start offset.
    ///
    /// Every frame is verified before anything is written. No batch may have an epoch newer than
    /// `epoch_max`, the followed leader's epoch. `now_ms` is the wall-clock time.
    ///
    /// # Errors
    /// See [`ReplicaError`]; no record was appended, except possibly after `Failed`.
    pub fn append_replicated(
        &mut self,
        bytes: &[u8],
        segment: SegmentBoundary,
        epoch_max: LeaderEpoch,
        now_ms: i64,
    ) -> Result<ReplicaAppended, ReplicaError> {
        if let Some(error) = &self.local.failed {
            return Err(ReplicaError::Failed(error.clone()));
        }
        if self.sync.is_tail_unverified() {
            return Err(ReplicaError::Full(self.local.no_space("append")));
        }
        if self.sync.blocks_appends() {
            return Err(ReplicaError::Unsynced);
        }
        let trimmed = self.trim_leading_placeholder(bytes);
        let bytes = trimmed.as_deref().unwrap_or(bytes);
        let heads = check_batches(bytes, epoch_max, self.local.dir.crc_seed)?;
        let start = self.local.start;
        let rolled = self.prepare_segment(segment, &heads, bytes.len(), now_ms)?;
        if let Some(last) = heads.last() {
            let new = NewBatches {
                frames: bytes,
                largest_len: heads.iter().map(BatchHead::len).max().unwrap_or(0),
                original: None,
            };
            let written = self.journaled.append(self.local.segments.active_mut(), new);
            let mut position = written.map_err(|error| self.on_replica_append_error(error))?;
            for head in &heads {
                self.on_appended(head, position, now_ms);
                position += head.len() as u64;
            }
            self.local.active.last_fingerprint =
                Some(fingerprint(&bytes[bytes.len() - last.len()..]));
            // If the first batch starts before the log start offset, keep serving from that offset.
            self.advance_start(start.min(self.end()));
        }
        self.check();
        Ok(ReplicaAppended {
            end: self.end(),
            rolled,
            batches: heads.len(),
        })
    }

    /// Creates a new segment for the fetched batches if they need one. Returns whether it did.
    fn prepare_segment(
        &mut self,
        boundary: SegmentBoundary,
        heads: &[BatchHead],
        len: usize,
        now_ms: i64,
    ) -> Result<bool, ReplicaError> {
        let end = self.end();
        let at = heads
            .first()
            .map_or(boundary.start.max(end), BatchHead::base_offset);
        let last = heads.last().map_or(at, BatchHead::base_offset);
        if len as u64 > SEGMENT_BYTES_MAX - FIRST_BATCH_AT || last.since(at) > SEGMENT_OFFSETS_MAX {
            return Err(ReplicaError::TooLarge { bytes: len });
        }
        let unexpected = |expected, found| Err(ReplicaError::UnexpectedOffset { expected, found });
        if boundary.start > at {
            return unexpected(at, boundary.start);
        }
        let opened = if at == end {
            if let (Some(known), Some(first)) = (self.epochs.newest(), heads.first())
                && first.facts.leader_epoch < known
            {
                let found = first.facts.leader_epoch;
                return Err(ReplicaError::OldEpoch { known, found });
            }
            let rolls = self.local.rolls_for(boundary, last, len as u64);
            if rolls && !self.may_roll() {
                return Err(ReplicaError::Unsynced);
            }
            self.follow_roll(boundary, rolls, now_ms)
        } else {
            let holds_start = heads.first().is_some_and(|first| first.end_offset() > end);
            if self.local.start < end || !holds_start && at < end {
                return unexpected(end, at);
            }
            // If the log were reset to the batch's offset and then had no space for the batch, it
            // could end before committed records.
            let needed = len as u64 + FIRST_BATCH_AT;
            if self.local.dir.disk.volume().free_bytes < needed {
                return Err(ReplicaError::Full(self.local.no_space("append")));
            }
            self.start_at(boundary, at)
        };
        opened.map_err(|error| self.on_replica_append_error(error))
    }

    /// Resets the empty log to `at`, in a segment with the leader's creation time and, unless it is
    /// taken, the leader's segment number.
    fn start_at(&mut self, boundary: SegmentBoundary, at: Offset) -> Result<bool, DiskError> {
        let is_behind = at > self.end();
        let no = boundary.no.max(self.local.segments.next_no());
        self.reset_segments(no, at, boundary.created_ms)?;
        if is_behind {
            self.clear_derived_state();
        } else {
            // The old log end is inside the next batch, so a snapshot there would not match.
            self.replace_snapshots(|_| true);
        }
        Ok(true)
    }

    fn follow_roll(
        &mut self,
        boundary: SegmentBoundary,
        rolls: bool,
        now_ms: i64,
    ) -> Result<bool, DiskError> {
        let (own, next) = (
            self.local.segments.active().boundary(),
            self.local.segments.next_no(),
        );
        let is_leaders = boundary.start == self.end();
        if rolls && is_leaders {
            self.roll_to(boundary.no.max(next), boundary.created_ms)?;
        } else if rolls {
            self.roll_to(next, now_ms)?;
        } else if is_leaders && own.no == boundary.no && own.no == SegmentNo(0) && own != boundary {
            self.rewrite_first_header(boundary.created_ms)?;
        }
        Ok(rolls)
    }

    /// Rewrites the header of segment 0 with the leader's creation time. The log has never had a
    /// record.
    fn rewrite_first_header(&mut self, created_ms: i64) -> Result<(), DiskError> {
        let SegmentBoundary { no, start, .. } = self.local.segments.active().boundary();
        let header = self.local.dir.header(no, start, created_ms).encode();
        let file = self.local.segments.active().file()?;
        file.truncate(0)?;
        if let Err(error) = file.append(&[&header]) {
            self.fail(error.clone());
            return Err(error);
        }
        self.local.segments.active_mut().created_ms = created_ms;
        self.dirty.mark_truncated(no);
        let needs_meta = false; // The log start offset is unchanged.
        self.sync
            .on_reset(SyncPoint::start_of(&self.local.segments[0]), needs_meta);
        Ok(())
    }

    /// Converts a disk error: `Full` appended nothing, any other error takes the log offline.
    fn on_replica_append_error(&mut self, error: DiskError) -> ReplicaError {
        if error.kind == DiskErrorKind::Full {
            return ReplicaError::Full(error);
        }
        self.fail(error.clone());
        ReplicaError::Failed(error)
    }
}

/// Verifies every frame of the batches in `bytes`, and returns their headers.
fn check_batches(
    bytes: &[u8],
    epoch_max: LeaderEpoch,
    seed: CrcSeed,
) -> Result<Vec<BatchHead>, ReplicaError> {
    let mut heads: Vec<BatchHead> = Vec::new();
    let mut rest = bytes;
    while !rest.is_empty() {
        let at = Position((bytes.len() - rest.len()) as u64);
        let Some(batch) = StoredBatch::parse(rest, at, seed)? else {
            return Err(ReplicaError::Torn { at });
        };
        batch.verify()?;
        let head = batch.head;
        if head.facts.kind == BatchKind::SegmentHeader {
            let reason = CorruptReason::BatchStart;
            return Err(Corrupt { at, reason }.into());
        }
        let found = head.facts.leader_epoch;
        if found > epoch_max {
            return Err(ReplicaError::NewEpoch { epoch_max, found });
        }
        if let Some(before) = heads.last() {
            let (expected, known) = (before.end_offset(), before.facts.leader_epoch);
            if head.base_offset() != expected {
                let found = head.base_offset();
                return Err(ReplicaError::UnexpectedOffset { expected, found });
            }
            if found < known {
                return Err(ReplicaError::OldEpoch { known, found });
            }
        }
        rest = &rest[head.len()..];
        heads.push(head);
    }
    Ok(heads)
}
