//! Tracks what `partition.meta` holds on disk, and whether a sync job must write it.

use highwater_types::{Offset, SegmentNo};

use crate::meta::PartitionMeta;

/// The state of a log's `partition.meta`.
///
/// ```text
///          mark_dirty         begin_write           Published
///  clean -------------> dirty ------------> writing ----------> clean
///                         ^      retry         | NoSpace
///                         '------- stalled <---'
/// ```
/// If only the log start offset has changed, a commit of the journal may take the new content instead.
/// The file is then written by the next sync job.
#[derive(Debug, Default)]
pub(super) struct MetaFile {
    /// The file exists, or may exist.
    exists: bool,
    /// The log start offset, the epochs or the compaction state differ from the file.
    is_dirty: bool,
    /// The log start offset was advanced on request, and neither the file nor the journal has it.
    has_new_start: bool,
    /// Replay may replace the file. This is the log start offset of the last successful commit.
    in_journal: Option<Offset>,
    /// The last sync job had no space for the file. No job starts for the file alone until
    /// [`MetaFile::retry`].
    is_stalled: bool,
    /// The file lacks the newest epoch. The next sync job writes it, but none starts for this
    /// alone.
    is_epoch_deferred: bool,
    /// The last write failed on a full disk, so the file's epochs may be older than synced records.
    has_stale_epochs: bool,
    durable_start: Offset,
    /// Segments with lower numbers were durable before the file was published.
    synced_below: SegmentNo,
    /// The log start offset before the head of the log was lost. The file keeps this offset until
    /// the loss is accepted, so that the loss is detected again after a restart.
    start_before_loss: Option<Offset>,
}

/// What a sync job did with `partition.meta`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetaWrite {
    /// The file was not dirty.
    Skipped,
    /// The file is durable with this log start offset and next segment number.
    Published {
        start: Offset,
        next_segment: SegmentNo,
    },
    /// The disk was full, and the old file remains.
    NoSpace,
}

impl MetaFile {
    /// The state of a file that startup found. `content` is `None` if the file is corrupt.
    pub(super) fn found(content: Option<&PartitionMeta>) -> Self {
        Self {
            exists: true,
            is_dirty: content.is_none(),
            durable_start: content.map_or(Offset::ZERO, |meta| meta.log_start),
            synced_below: content.map_or(SegmentNo(0), |meta| meta.next_segment),
            ..Self::default()
        }
    }

    /// Whether the file exists, or may exist.
    pub(super) fn exists(&self) -> bool {
        self.exists
    }

    /// The log start offset that survives a power loss, with the help of the journal.
    pub(super) fn committed_start(&self) -> Offset {
        (self.durable_start).max(self.in_journal.unwrap_or(Offset::ZERO))
    }

    /// Whether replay may replace the file.
    pub(super) fn is_in_journal(&self) -> bool {
        self.in_journal.is_some()
    }

    /// The log start offset in the file, if the file is durable. Only this one allows segments to be
    /// removed.
    pub(super) fn durable_start(&self) -> Offset {
        self.durable_start
    }

    /// Whether segment `no` was durable before the file was published.
    pub(super) fn covers(&self, no: SegmentNo) -> bool {
        no < self.synced_below
    }

    /// Whether a sync job should start for this file alone.
    pub(super) fn needs_sync(&self) -> bool {
        (self.is_dirty || self.has_new_start) && !self.is_stalled
    }

    /// Whether new records need the file to be written, so that the journal cannot make them durable.
    pub(super) fn blocks_commits(&self) -> bool {
        self.is_dirty || self.is_epoch_deferred
    }

    /// Whether the log start offset is the only change that waits for a sync.
    pub(super) fn has_only_new_start(&self) -> bool {
        self.has_new_start && !self.is_dirty && self.start_before_loss.is_none()
    }

    /// Records a request to advance the log start offset.
    pub(super) fn mark_new_start(&mut self) {
        self.has_new_start = true;
    }

    /// Records that a commit has the new content, or that the journal had no room for it.
    pub(super) fn begin_commit(&mut self, is_added: bool) {
        (self.has_new_start, self.is_dirty) = (false, !is_added);
        if is_added {
            self.exists = true;
            self.in_journal.get_or_insert(Offset::ZERO);
        }
    }

    /// Records that the commit with the log start offset `start` has ended.
    pub(super) fn finish_commit(&mut self, start: Offset, is_durable: bool) {
        if is_durable {
            self.in_journal = Some(start);
        } else {
            self.is_dirty = true;
        }
        self.check();
    }

    /// Has a sync job write the content that only the journal holds.
    pub(super) fn leave_journal(&mut self) {
        self.is_dirty |= self.is_in_journal();
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    pub(super) fn has_stale_epochs(&self) -> bool {
        self.has_stale_epochs
    }

    pub(super) fn mark_dirty(&mut self) {
        self.is_dirty = true;
    }

    pub(super) fn mark_dirty_if(&mut self, has_changed: bool) {
        self.is_dirty |= has_changed;
    }

    /// Has the next sync job write the file, without starting a job.
    pub(super) fn defer_epoch(&mut self) {
        self.is_epoch_deferred = true;
    }

    /// Lets a sync job start for the file again, because there may be space by now.
    pub(super) fn retry(&mut self) {
        self.is_stalled = false;
    }

    /// Records a segment roll; `second` is the log's second segment.
    ///
    /// Without a file that covers `second`, recovery could not distinguish a first segment deleted
    /// by retention from one that was never durable, and a full disk could not be freed: see
    /// `PendingRemovals::remove_oldest`.
    pub(super) fn on_roll(&mut self, second: SegmentNo) {
        self.is_dirty |= !self.covers(second);
    }

    /// Records that the log was reset to another offset, so that a lost head no longer matters.
    pub(super) fn on_reset(&mut self) {
        self.start_before_loss = None;
        self.is_dirty = true;
    }

    /// Records that recovery found the records from `start` up to `first` missing.
    pub(super) fn on_head_loss(&mut self, start: Offset, first: Offset) {
        self.start_before_loss = Some(start);
        self.is_dirty |= first > self.durable_start;
    }

    /// Lets the file have the current log start offset again.
    pub(super) fn accept_head_loss(&mut self) {
        self.is_dirty |= self.start_before_loss.take().is_some();
    }

    /// Lowers the durable log start offset to `proven` after a crash, which may have come before
    /// the file's rename was durable.
    pub(super) fn limit_durable_start(&mut self, proven: Offset) {
        self.durable_start = self.durable_start.min(proven);
    }

    /// Returns the log start offset that a new sync job must write, or `None` if the file is up to
    /// date. `start` is the current log start offset.
    pub(super) fn begin_write(&mut self, start: Offset) -> Option<Offset> {
        let is_due = self.blocks_commits() || self.has_new_start || self.is_in_journal();
        (self.is_dirty, self.is_epoch_deferred, self.has_new_start) = (false, false, false);
        self.exists |= is_due;
        is_due.then(|| self.start_before_loss.unwrap_or(start))
    }

    /// Applies the result of a sync job.
    pub(super) fn finish_write(&mut self, write: MetaWrite) {
        self.is_stalled = write == MetaWrite::NoSpace;
        match write {
            MetaWrite::Skipped => {}
            MetaWrite::Published {
                start,
                next_segment,
            } => {
                (self.durable_start, self.synced_below) = (start, next_segment);
                (self.has_stale_epochs, self.in_journal) = (false, None);
            }
            MetaWrite::NoSpace => (self.is_dirty, self.has_stale_epochs) = (true, true),
        }
        self.check();
    }

    #[track_caller]
    fn check(&self) {
        let is_blank = self.committed_start() == Offset::ZERO && self.synced_below == SegmentNo(0);
        assert!(self.exists || is_blank, "no file was written: {self:?}");
        assert!(
            self.has_stale_epochs || !self.is_stalled,
            "stalled without a failed write: {self:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deferred_epoch_starts_no_job_but_the_next_job_writes_it() {
        let mut file = MetaFile::default();
        file.defer_epoch();
        assert!(!file.needs_sync());
        assert_eq!(file.begin_write(Offset(3)), Some(Offset(3)));
        assert_eq!(file.begin_write(Offset(3)), None);
    }

    #[test]
    fn a_full_disk_stalls_the_file_and_leaves_the_epochs_stale_until_it_is_published() {
        let mut file = MetaFile::found(None);
        file.begin_write(Offset(3));
        file.finish_write(MetaWrite::NoSpace);
        assert!(!file.needs_sync());
        file.retry();
        assert!(file.needs_sync() && file.has_stale_epochs());
        assert_eq!(file.durable_start(), Offset::ZERO);
        file.begin_write(Offset(3));
        file.finish_write(MetaWrite::Published {
            start: Offset(3),
            next_segment: SegmentNo(2),
        });
        assert!(!file.needs_sync() && !file.has_stale_epochs());
        assert_eq!(file.durable_start(), Offset(3));
    }

    #[test]
    fn the_old_log_start_is_written_until_a_lost_head_is_accepted() {
        let mut file = MetaFile::default();
        file.on_head_loss(Offset(2), Offset(9));
        assert_eq!(file.begin_write(Offset(9)), Some(Offset(2)));
        file.accept_head_loss();
        assert_eq!(file.begin_write(Offset(9)), Some(Offset(9)));
    }

    #[test]
    fn a_roll_dirties_the_file_unless_it_covers_the_second_segment() {
        let mut file = MetaFile::default();
        file.on_roll(SegmentNo(1));
        assert!(file.begin_write(Offset::ZERO).is_some());
        file.finish_write(MetaWrite::Published {
            start: Offset::ZERO,
            next_segment: SegmentNo(2),
        });
        file.on_roll(SegmentNo(1));
        assert!(!file.needs_sync());
        file.on_roll(SegmentNo(2));
        assert!(file.needs_sync());
    }
}
