//! Finds where crash recovery starts to verify batches, from the checkpoint and the segments.

use highwater_types::Offset;

use super::recover::Recovery;
use crate::checkpoint::LogCheckpoint;
use crate::local_log::LocalLog;
use crate::segment::{FIRST_BATCH_AT, Segment};

/// The point at which the recovery scan starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecoveryPoint {
    pub(super) segment_index: usize,
    pub(super) position: u64,
    pub(super) offset: Offset,
    pub(super) max_timestamp: i64,
    pub(super) first_timestamp: i64,
    /// The checkpoint shows that all bytes before `position`, at least the header, are durable.
    pub(super) durable: bool,
}

impl RecoveryPoint {
    /// The point after which a crash may have left torn batches.
    pub(super) fn find(local: &LocalLog, recovery: &Recovery) -> Self {
        let point = Self::checkpointed(local, recovery);
        // A segment that was replaced by a new generation is durable, and so is everything before it.
        // The checkpoint's position may be one in the file that it replaced.
        match local
            .segments
            .iter()
            .rposition(|segment| segment.generation > 0)
        {
            Some(at) if at >= point.segment_index => {
                Self::start_of(local, (at + 1).min(local.segments.len() - 1))
            }
            _ => point,
        }
    }

    /// The recovery point just after the header of segment `at`.
    pub(super) fn start_of(local: &LocalLog, at: usize) -> Self {
        Self {
            segment_index: at,
            position: FIRST_BATCH_AT,
            offset: local.segments[at].start,
            max_timestamp: -1,
            first_timestamp: -1,
            durable: false,
        }
    }

    fn checkpointed(local: &LocalLog, recovery: &Recovery) -> Self {
        let start_of = |at| Self::start_of(local, at);
        if let Some(at) = recovery.first_after_truncation {
            return start_of(at);
        }
        let Some(checkpoint) = recovery.checkpoint else {
            return start_of(0);
        };
        // Segment numbers increase with offsets. But if the checkpoint's segment is missing, an
        // older one may have reappeared and received new records.
        let may_be_unsynced = |segment: &Segment| {
            segment.no >= checkpoint.segment
                || (segment.start >= checkpoint.synced && segment.broken.is_none())
        };
        let at = local.segments.iter().position(may_be_unsynced);
        let at = at.unwrap_or(local.segments.len());
        let Some(segment) = local.segments.get(at) else {
            // The checkpoint's segment was lost with synced records: scan the last remaining one.
            return start_of(local.segments.len() - 1);
        };
        if at > 0 && is_unsynced_segment_lost(local, &checkpoint, at) {
            return start_of(at - 1);
        }
        let has_position = segment.no == checkpoint.segment
            && segment.len >= checkpoint.position
            && checkpoint.position >= FIRST_BATCH_AT;
        if !has_position {
            return start_of(at);
        }
        Self {
            segment_index: at,
            position: checkpoint.position,
            offset: checkpoint.synced,
            max_timestamp: checkpoint.max_timestamp,
            first_timestamp: checkpoint.first_timestamp,
            durable: true,
        }
    }
}

/// Whether the checkpoint's segment is missing, nothing was synced in it, and records are
/// missing before segment `at`.
pub(super) fn is_unsynced_segment_lost(
    local: &LocalLog,
    checkpoint: &LogCheckpoint,
    at: usize,
) -> bool {
    let known = checkpoint.synced.max(local.start);
    let next = local.segments.get(at);
    checkpoint.position == 0
        && next.is_some_and(|next| next.no > checkpoint.segment && next.start > known)
}

/// The index of the first segment after a later truncation below `checkpoint`, if there was
/// one. Such a segment is newer than the checkpoint's segment, and starts before its synced
/// offset.
pub(super) fn truncation_since(local: &LocalLog, checkpoint: &LogCheckpoint) -> Option<usize> {
    let follows_truncation = |segment: &Segment| {
        segment.no > checkpoint.segment
            && segment.start < checkpoint.synced
            && segment.broken.is_none()
    };
    (checkpoint.position > 0)
        .then(|| local.segments.iter().position(follows_truncation))
        .flatten()
}
