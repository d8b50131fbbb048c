//! A log's use of the write-ahead journal, which replaces the fsync of a small append (ADR 33).
//!
//! Only the active segment has entries, and they continue without a gap from its last fsync. The
//! first sync job after a roll, a truncation or a reset releases them, so no sealed segment is
//! shortened, replaced or removed while replay could still write to it.

use highwater_journal::{BufferRoom, Commit, Journal};
use highwater_runtime::DiskError;
use highwater_types::{SegmentNo, plant};

use super::sync_progress::SyncPoint;
use super::uncommitted::{NewBatches, Uncommitted};
use crate::checkpoint::LogCheckpoint;
use crate::packed::SegmentFile;
use crate::segment::Segment;

/// What the journal holds of one log.
#[derive(Default)]
pub(super) struct Journaled {
    /// `None` if the log has never used a journal.
    uncommitted: Option<Uncommitted>,
    is_enabled: bool,
    /// The segment whose entries replay may apply.
    unreleased: Option<Unreleased>,
    /// Its file, if it has entries that no fsync covers, not even one in progress.
    dirty_file: Option<SegmentFile>,
    /// Whether the next sync must be a sync job.
    needs_fsync: bool,
    /// Whether the write buffer has found the disk full, so that an fsync could end no entries.
    pub(super) lacks_space: bool,
    /// The checkpoint as of the last fsync, while the journal holds later bytes. Recovery thus
    /// verifies all that was replayed, and never relies on a commit that was lost.
    checkpoint: Option<LogCheckpoint>,
}

struct Unreleased {
    segment: SegmentNo,
    path: String,
    /// The position after the last entry.
    end: u64,
}

/// The journal's part of a sync job.
pub(super) struct Reclaim {
    journal: Journal,
    releases: bool,
}

impl Journaled {
    /// Starts to use `journal`, or with `None` stops and has the next sync job fsync the entries.
    pub(super) fn set_journal(&mut self, journal: Option<&Journal>) {
        self.is_enabled = journal.is_some();
        match journal {
            Some(journal) => {
                self.uncommitted
                    .get_or_insert_with(|| Uncommitted::new(journal));
            }
            None => self.request_fsync(),
        }
    }

    /// Appends `new` to the active `segment`, and returns its position.
    ///
    /// # Errors
    /// As [`Segment::append`].
    #[inline]
    pub(super) fn append(
        &mut self,
        segment: &mut Segment,
        new: NewBatches<'_>,
    ) -> Result<u64, DiskError> {
        match &mut self.uncommitted {
            Some(uncommitted) if self.is_enabled => uncommitted.append(segment, new),
            Some(uncommitted) => uncommitted.append_unbuffered(segment, new.frames),
            None => segment.append(new.frames, None),
        }
    }

    /// Whether a commit can take all bytes of the active `segment` from `position` on.
    pub(super) fn has_buffered(&self, segment: &Segment, position: u64) -> bool {
        self.is_enabled
            && (self.uncommitted.as_ref()).is_some_and(|appends| appends.covers(segment, position))
    }

    /// Whether a commit can take `partition.meta`. Replay needs free space to write it.
    pub(super) fn takes_meta(&self) -> bool {
        self.is_enabled
            && self.journal().is_some_and(|journal| {
                journal.allows_encoded() && journal.buffer_room() == BufferRoom::UntilWrite
            })
    }

    /// The journal that the log has used, if any.
    pub(super) fn journal(&self) -> Option<&Journal> {
        self.uncommitted.as_ref().map(Uncommitted::journal)
    }

    /// Whether the next commit needs the write buffer.
    pub(super) fn needs_buffer(&self) -> bool {
        self.uncommitted
            .as_ref()
            .is_some_and(|appends| appends.len() > 0)
    }

    pub(super) fn is_dirty(&self) -> bool {
        self.dirty_file.is_some()
    }

    pub(super) fn needs_fsync(&self) -> bool {
        self.needs_fsync && !self.lacks_space
    }

    pub(super) fn request_fsync(&mut self) {
        self.needs_fsync = self.is_dirty();
    }

    pub(super) fn checkpoint(&self) -> Option<LogCheckpoint> {
        self.checkpoint
    }

    /// Whether replay could write to `segment` at or after `position`.
    pub(super) fn has_entries_after(&self, segment: SegmentNo, position: u64) -> bool {
        (self.unreleased.as_ref())
            .is_some_and(|entries| entries.segment == segment && entries.end > position)
    }

    /// Adds the buffered appends to `commit`, as the bytes after `synced` in `file`. `checkpoint` is the log's
    /// current one. Returns false if the journal is full.
    pub(super) fn add_to(
        &mut self,
        commit: &mut Commit,
        dir: &str,
        file: &SegmentFile,
        synced: &SyncPoint,
        checkpoint: LogCheckpoint,
    ) -> bool {
        let uncommitted = self.uncommitted.as_mut().expect("bytes are buffered");
        let unreleased = self.unreleased.get_or_insert_with(|| Unreleased {
            segment: synced.segment,
            path: crate::segment::path(dir, synced.segment),
            end: 0,
        });
        assert_eq!(
            unreleased.segment, synced.segment,
            "a sealed segment of {dir} has entries"
        );
        let plain = file.writable("append").expect("it was appended to");
        let is_added = plain.take_uncommitted(uncommitted.len(), |bytes| {
            uncommitted.with_entries(bytes, |parts| {
                commit.add(&unreleased.path, synced.position, parts)
            })
        });
        if is_added {
            unreleased.end = synced.position + uncommitted.len() as u64;
            self.dirty_file.get_or_insert_with(|| file.clone());
            self.checkpoint = Some(checkpoint);
        }
        uncommitted.clear();
        is_added
    }

    /// Forgets the buffered appends, which a sync job covers.
    pub(super) fn clear_uncommitted(&mut self) {
        self.uncommitted.iter_mut().for_each(Uncommitted::clear);
    }

    /// Takes the segment that a new job must fsync even if it has no bytes after the sync point.
    pub(super) fn take_dirty(&mut self) -> Option<(SegmentNo, SegmentFile)> {
        self.needs_fsync = false;
        Some((self.unreleased.as_ref()?.segment, self.dirty_file.take()?))
    }

    /// Begins a job that fsyncs all entries, and releases them unless their segment is `active`.
    pub(super) fn begin_fsync(&mut self, dir: &str, active: SegmentNo) -> Option<Reclaim> {
        self.unreleased.as_ref()?;
        let journal = self.journal()?.clone();
        journal.begin_fsync(dir);
        let releases = self
            .unreleased
            .take_if(|entries| entries.segment != active)
            .is_some();
        plant!("sealed-segment-not-released" => let releases = false);
        Some(Reclaim { journal, releases })
    }

    /// Records that the log is fsynced up to `checkpoint`, or up to its sync point if there are no
    /// newer entries.
    pub(super) fn finish_fsync(&mut self, checkpoint: Option<LogCheckpoint>) {
        self.checkpoint = checkpoint.filter(|_| self.is_dirty());
    }

    /// Packing, compaction and repair replace only segments before that of the sync point.
    #[track_caller]
    pub(super) fn check(&self, synced: &SyncPoint) {
        if let Some(Unreleased { segment, path, .. }) = &self.unreleased {
            let is_reset = synced.position == 0;
            assert!(
                *segment >= synced.segment || is_reset,
                "{path} has entries at {synced:?}"
            );
        }
        assert!(
            !self.is_dirty() || self.checkpoint.is_some(),
            "the checkpoint covers entries"
        );
    }
}

impl Reclaim {
    /// Called after the fsync has succeeded.
    pub(super) async fn finish(self, dir: &str) -> Result<(), DiskError> {
        self.journal.finish_fsync(dir);
        if self.releases {
            self.journal.release(dir).await
        } else {
            Ok(())
        }
    }
}
