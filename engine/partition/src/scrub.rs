//! Detects and replaces corrupt sealed segments, using the checksums recorded in the metadata.
//!
//! ```text
//!  a read or scrub finds corruption --> suspects --> the repair task verifies and replaces them
//! ```

use std::collections::BTreeSet;

use highwater_log::{ReadError, SegmentRange};
use highwater_runtime::DiskErrorKind;
use highwater_types::{LeaderEpoch, Offset, SealedSegment, SegmentNo};

use crate::replica_state::ReplicaState;
use crate::suspect_segments::FailedRead;
use crate::{OffsetError, Partition};

/// The changes to a leader's sealed segments that are not yet recorded in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreportedSegments {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The segments that end at or below this offset are removed from the metadata.
    pub start: Offset,
    /// Sealed segments, in order; empty when old segments were deleted and no new one is sealed.
    pub segments: Vec<SegmentNo>,
}

/// Corrupt segments.
impl Partition {
    /// Compares the log's sealed segments with `known`, the sorted list in the metadata, and
    /// returns what the leader must report. Returns `None` if nothing changed, this broker is not
    /// the leader, or there is no other replica. Uncommitted segments are omitted, because another
    /// leader may have different records there.
    pub fn unreported_segments(&self, known: &[SealedSegment]) -> Option<UnreportedSegments> {
        let state = self.lock();
        let leads = state.role.is_leader() && state.role.has_other_replicas();
        if !leads || !state.lifecycle.is_online() {
            return None;
        }
        if state.log.is_compacted() {
            // Each replica rewrites its segments alone, so the metadata keeps none of them.
            return (!known.is_empty()).then_some(UnreportedSegments {
                epoch: state.epoch,
                start: Offset::MAX,
                segments: Vec::new(),
            });
        }
        let (start, committed) = (state.log.start(), state.offsets.high_watermark);
        let is_known = |SegmentRange { no, start, end }: &SegmentRange| {
            let found = known.binary_search_by_key(start, |segment| segment.start);
            found.is_ok_and(|at| known[at].is(*no, *start, *end))
        };
        let segments: Vec<SegmentNo> = state
            .log
            .local()
            .sealed_segments()
            .filter(|sealed| sealed.start.max(start) < sealed.end && sealed.end <= committed)
            .filter(|sealed| !is_known(sealed))
            .map(|sealed| sealed.no)
            .collect();
        let was_deleted = known.first().is_some_and(|first| first.end <= start);
        (was_deleted || !segments.is_empty()).then_some(UnreportedSegments {
            epoch: state.epoch,
            start,
            segments,
        })
    }

    /// Queues the segment that contains offset `from` for verification. An active segment is sealed
    /// first if there are other replicas; see [`Partition::roll_by_time`].
    pub fn suspect_at(&self, from: Offset) {
        let mut state = self.lock();
        if (state.log.local().active_segment().start..state.log.end()).contains(&from) {
            state.suspects.mark_active_corrupt();
        }
        state.suspect_offset(from);
    }

    /// The offset of uncommitted records that this leader cannot send to its followers because they
    /// are corrupt. The high watermark cannot pass it while this broker leads.
    #[must_use]
    pub fn unreplicable_offset(&self) -> Option<Offset> {
        let state = self.lock();
        let leads = state.role.is_leader() && state.lifecycle.is_online();
        let FailedRead { offset, bytes_max } =
            state.suspects.last_failed_read().filter(|_| leads)?;
        let is_uncommitted = offset >= state.offsets.high_watermark && offset < state.log.end();
        // The device may have failed only once, and the segment may have been repaired since.
        // The whole read is repeated, because an unreadable sector in any of its batches fails it.
        (is_uncommitted && state.log.replica_read(offset, bytes_max).is_err()).then_some(offset)
    }

    /// Whether the log still has a segment in which a read failed, and that was not verified since.
    #[must_use]
    pub fn has_suspects(&self) -> bool {
        let state = self.lock();
        let mut segments = state.log.segments();
        state.suspects.has_queued()
            && segments.any(|segment| {
                state.suspects.is_queued(segment.no) && segment.end > state.log.start()
            })
    }

    /// Removes and returns the segments that may be corrupt. The caller must verify them.
    #[must_use]
    pub fn take_suspects(&self) -> BTreeSet<SegmentNo> {
        self.lock().suspects.take_queued()
    }
}

impl ReplicaState {
    pub(crate) fn suspect_offset(&mut self, at: Offset) {
        let mut sealed = self.log.local().sealed_segments();
        let found = sealed.find(|sealed| (sealed.start..sealed.end).contains(&at));
        drop(sealed);
        if let Some(SegmentRange { no, .. }) = found {
            self.suspect(no);
        }
    }

    pub(crate) fn suspect(&mut self, no: SegmentNo) {
        self.runtime.mark("segment.suspected");
        self.suspects.queue(no);
        self.config.corruption.notify(self.key);
    }

    /// Maps a failed read to the error for the client. If the read hit corruption or an unreadable
    /// sector, queues the segment for verification. An active segment is sealed first; see
    /// [`Partition::roll_by_time`].
    pub(crate) fn on_read_error(&mut self, error: ReadError) -> OffsetError {
        if let ReadError::Disk(cause) = &error
            && cause.kind == DiskErrorKind::UnknownFormat
        {
            self.on_unknown_format(cause);
            return error.into();
        }
        let is_disk = matches!(error, ReadError::Disk(_));
        // While the log is offline, a disk error does not implicate a segment: the log will be
        // reopened.
        let implicates_segment = !is_disk || self.lifecycle.is_online();
        let Some(segment) = self
            .log
            .local()
            .segment_of(&error)
            .filter(|_| implicates_segment)
        else {
            return error.into();
        };
        let is_sealed = self
            .log
            .local()
            .sealed_segments()
            .any(|sealed| sealed.no == segment);
        if is_sealed {
            self.suspect(segment);
        } else {
            self.suspects.mark_active_corrupt();
            if !is_disk && !self.role.has_other_replicas() {
                // Nothing can repair it, so it is not rolled. Health checks report it.
                self.suspects.queue(segment);
            }
        }
        if self.role.has_other_replicas() && !is_disk {
            OffsetError::Corrupt(error)
        } else {
            error.into()
        }
    }
}
