//! The history of the source's leader epochs, against which a new source leader is checked (KIP-320).

use highwater_types::{LeaderEpoch, Offset, PullProgress, SourceEpoch};

/// The length of the history. Only the log's last offset is looked up, and it moves back only by what
/// a local failover loses.
pub(super) const ENTRIES_MAX: usize = 16;

/// The source's leader epoch of the offset before `end`, which a local leader of `local_epoch` has
/// appended. `None` if the source had deleted that offset, or if the epoch is unknown.
pub(crate) fn copied_epoch(
    progress: &PullProgress,
    end: Offset,
    local_epoch: LeaderEpoch,
) -> Option<LeaderEpoch> {
    let mut entries = progress.source_epochs.iter();
    let entry = entries.rfind(|entry| entry.start < end && entry.local_epoch <= local_epoch)?;
    entry.epoch.filter(|_| end > progress.counted_end)
}

/// The lowest known offset that was copied from an epoch after `epoch`.
pub(super) fn start_after(progress: &PullProgress, epoch: LeaderEpoch) -> Option<Offset> {
    let entries = progress.source_epochs.iter();
    let later = entries.filter(|entry| entry.epoch > Some(epoch));
    later.map(|entry| entry.start).min()
}

/// Whether the history already says what `new` does, for all offsets from its start on.
pub(super) fn contains(progress: &PullProgress, new: &SourceEpoch) -> bool {
    let last = progress.source_epochs.last();
    last.is_some_and(|last| last.epoch == new.epoch && last.start <= new.start)
}

/// Adds `new`, and drops the oldest entry if the history is full.
pub(super) fn push(progress: &mut PullProgress, new: SourceEpoch) {
    let entries = &mut progress.source_epochs;
    entries.push(new);
    entries.drain(..entries.len().saturating_sub(ENTRIES_MAX));
}
