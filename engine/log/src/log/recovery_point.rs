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
        // A segment whose file was replaced, for example by compaction, is durable, and so is
        // everything before it. The checkpoint's position may be one in the old file.
        match local
            .segments
            .iter()
            .rposition(|segment| segment.generation > 0)
        {
            Some(index) if index >= point.segment_index => {
                Self::start_of(local, (index + 1).min(local.segments.len() - 1))
            }
            _ => point,
        }
    }

    /// The recovery point just after the header of segment `index`.
    pub(super) fn start_of(local: &LocalLog, index: usize) -> Self {
        Self {
            segment_index: index,
            position: FIRST_BATCH_AT,
            offset: local.segments[index].start,
            max_timestamp: -1,
            first_timestamp: -1,
            durable: false,
        }
    }

    fn checkpointed(local: &LocalLog, recovery: &Recovery) -> Self {
        let start_of = |index| Self::start_of(local, index);
        if let Some(index) = recovery.first_after_truncation {
            return start_of(index);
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
        let index = local.segments.iter().position(may_be_unsynced);
        let index = index.unwrap_or(local.segments.len());
        let Some(segment) = local.segments.get(index) else {
            // The checkpoint's segment was lost with synced records: scan the last remaining one.
            return start_of(local.segments.len() - 1);
        };
        if index > 0 && is_unsynced_segment_lost(local, &checkpoint, index) {
            return start_of(index - 1);
        }
        let has_position = segment.no == checkpoint.segment
            && segment.len >= checkpoint.position
            && checkpoint.position >= FIRST_BATCH_AT;
        if !has_position {
            return start_of(index);
        }
        Self {
            segment_index: index,
            position: checkpoint.position,
            offset: checkpoint.synced,
            max_timestamp: checkpoint.max_timestamp,
            first_timestamp: checkpoint.first_timestamp,
            durable: true,
        }
    }
}

/// Whether the checkpoint's segment is missing, nothing was synced in it, and records are
/// missing before segment `index`.
pub(super) fn is_unsynced_segment_lost(
    local: &LocalLog,
    checkpoint: &LogCheckpoint,
    index: usize,
) -> bool {
    let known = checkpoint.synced.max(local.start);
    let next = local.segments.get(index);
    !checkpoint.has_durable_segment()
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
    checkpoint
        .has_durable_segment()
        .then(|| local.segments.iter().position(follows_truncation))
        .flatten()
}
