//! Producer state snapshots, which let recovery avoid replaying the whole log.
//!
//! A snapshot is taken at a segment roll, at a clean shutdown, and in a sync job or background fsync once
//! enough bytes were appended since the last one. A failed snapshot write is not an error; it only
//! lengthens the replay.

use std::sync::Arc;

use highwater_runtime::{DiskErrorKind, File};
use highwater_types::{Knob, Offset};

use super::Log;
use super::dirty_files::DirtyFiles;
use super::meta_file::MetaFile;
use super::pending_removals::PendingRemovals;
use crate::local_log::LocalLog;
use crate::partition_dir::PartitionDir;
use crate::producer_state::{self, ProducerState};

/// A sync job takes a snapshot after this many appended bytes, which bounds the replay.
const EVERY_BYTES: Knob<u64> = Knob::new("log.producer.snapshot.bytes", 4 << 20);
/// The approximate snapshot size per producer. Large snapshots are written less often.
const PRODUCER_BYTES: u64 = 200;
/// This many of the newest snapshots are kept even if they are not at a segment start.
const NEWEST_KEPT_COUNT: usize = 2;

/// A snapshot that is written, but not durable yet.
#[derive(Clone)]
pub(super) struct PendingSnapshot {
    pub(super) offset: Offset,
    pub(super) file: File,
}

/// The snapshot files of a log.
///
/// `durable` is strictly ascending, no two pending files have the same offset, and no snapshot is
/// past the log end offset.
pub(super) struct Snapshots {
    dir: Arc<PartitionDir>,
    /// The offsets of durable snapshots, in ascending order.
    pub(super) durable: Vec<Offset>,
    /// Files that a sync job must make durable.
    pub(super) pending: Vec<PendingSnapshot>,
    /// Bytes appended since the last snapshot.
    pub(super) since_bytes: u64,
    /// The pending snapshot that a background fsync makes durable, so that it needs no sync job.
    pub(super) in_background_fsync: Option<Offset>,
}

impl Snapshots {
    pub(super) fn new(dir: &Arc<PartitionDir>) -> Self {
        Self {
            dir: Arc::clone(dir),
            durable: Vec::new(),
            pending: Vec::new(),
            since_bytes: 0,
            in_background_fsync: None,
        }
    }

    /// The offsets of all snapshots, durable or not, in no particular order.
    pub(super) fn offsets(&self) -> impl Iterator<Item = Offset> {
        let pending = self.pending.iter().map(|snapshot| &snapshot.offset);
        self.durable.iter().chain(pending).copied()
    }

    pub(super) fn needs_sync(&self) -> bool {
        self.pending
            .iter()
            .any(|snapshot| Some(snapshot.offset) != self.in_background_fsync)
    }

    /// Whether enough was appended since the last snapshot that the next sync job must write one.
    /// An empty producer state is unchanged by appends, so its snapshot can wait until the roll.
    pub(super) fn is_due(&self, producers: &ProducerState) -> bool {
        let aborts = producers.transactions.index.aborted.as_slice();
        let table_bytes = producers.len() as u64 * PRODUCER_BYTES + size_of_val(aborts) as u64;
        !producers.is_empty() && self.since_bytes >= EVERY_BYTES.get().max(table_bytes * 8)
    }

    /// Writes the snapshot at `offset`, for the next sync job to fsync. An error is ignored.
    fn write(&mut self, offset: Offset, content: &[u8], dirty: &mut DirtyFiles) {
        let path = self.dir.snapshot_path(offset);
        let created = match self.dir.disk.create(&path) {
            Err(error) if error.kind == DiskErrorKind::Exists => {
                // The file is from an earlier process, or from before a truncation.
                self.dir
                    .disk
                    .remove(&path)
                    .and_then(|()| self.dir.disk.create(&path))
            }
            created => created,
        };
        dirty.mark_dir();
        match created.and_then(|file| file.append(&[content]).map(|_| file)) {
            Ok(file) => self.pending.push(PendingSnapshot { offset, file }),
            Err(_) => {
                let _ = self.dir.disk.remove(&path);
            }
        }
    }

    /// Registers a snapshot file that recovery found. Returns false if it is corrupt. If its fsync
    /// may have failed, the file is rewritten in place (see `rewrite`), so that the next sync job
    /// makes it durable. If the rewrite fails, the log does not rely on the snapshot.
    pub(super) fn adopt(
        &mut self,
        offset: Offset,
        is_synced: bool,
        dirty: &mut DirtyFiles,
    ) -> bool {
        if is_synced {
            self.durable.push(offset);
            return true;
        }
        let path = self.dir.snapshot_path(offset);
        let Ok(content) = self.dir.disk.read(&path) else {
            return true;
        };
        let written = self
            .dir
            .disk
            .open(&path)
            .and_then(|file| file.rewrite(0, &content).map(|()| file));
        let is_intact = producer_state::decode(&content).is_some();
        if let (Ok(file), true) = (written, is_intact) {
            self.pending.push(PendingSnapshot { offset, file });
            dirty.mark_dir();
        }
        is_intact
    }

    /// Removes the snapshots whose offset satisfies `is_stale`. Durable after the next sync job.
    pub(super) fn remove_if(&mut self, is_stale: impl Fn(&Offset) -> bool, dirty: &mut DirtyFiles) {
        self.in_background_fsync = None;
        let durable = std::mem::take(&mut self.durable);
        let pending = std::mem::take(&mut self.pending);
        let pending_offsets = pending.iter().map(|snapshot| &snapshot.offset);
        let all = durable.iter().chain(pending_offsets);
        for offset in all.filter(|offset| is_stale(offset)) {
            let _ = self.dir.disk.remove(&self.dir.snapshot_path(*offset));
            dirty.mark_dir();
        }
        self.durable = durable
            .into_iter()
            .filter(|offset| !is_stale(offset))
            .collect();
        self.pending = pending
            .into_iter()
            .filter(|snapshot| !is_stale(&snapshot.offset))
            .collect();
    }

    /// Removes old snapshots. Keeps those at segment starts, the newest ones, and the oldest one
    /// that covers all deleted segments, because a truncation may remove the newer ones.
    pub(super) fn remove_old(
        &mut self,
        local: &LocalLog,
        meta: &MetaFile,
        removals: &PendingRemovals,
    ) {
        let durable = std::mem::take(&mut self.durable);
        let newest_from = durable.len().saturating_sub(NEWEST_KEPT_COUNT);
        // A power loss may undo a new log start offset and restore deleted segments.
        let published = meta.durable_start();
        let restorable = removals.restorable_starts(published);
        let segment_start = |offset| local.segments.containing(offset).start;
        let possible_starts = [
            restorable.first().copied(),
            Some(segment_start(published)),
            Some(segment_start(local.start)),
        ];
        let oldest =
            possible_starts.map(|first| durable.iter().find(|offset| Some(**offset) >= first));
        let is_segment_start =
            |offset| segment_start(offset) == offset || restorable.contains(&offset);
        let newest = durable.get(newest_from).copied();
        let (kept, old): (Vec<Offset>, Vec<Offset>) = durable.iter().partition(|offset| {
            Some(**offset) >= newest || is_segment_start(**offset) || oldest.contains(&Some(offset))
        });
        for offset in old {
            // The removal need not be durable: the snapshot stays valid until a truncation, which
            // fsyncs the directory.
            let _ = self.dir.disk.remove(&self.dir.snapshot_path(offset));
        }
        self.durable = kept;
    }

    /// Marks the snapshots at `offsets` as durable, except for those past the log end offset `end`.
    pub(super) fn mark_synced(&mut self, offsets: &[Offset], end: Offset) {
        self.pending
            .retain(|snapshot| !offsets.contains(&snapshot.offset));
        self.durable
            .extend(offsets.iter().filter(|offset| **offset <= end));
        self.durable.sort_unstable();
        self.durable.dedup();
    }

    /// Takes time linear in the number of snapshots, so it is a strict check.
    #[track_caller]
    pub(super) fn check(&self, end: Offset) {
        let durable = &self.durable;
        assert!(
            durable.is_sorted_by(|older, newer| older < newer),
            "the durable snapshots {durable:?} are out of order"
        );
        for (at, PendingSnapshot { offset, .. }) in self.pending.iter().enumerate() {
            let is_repeated = self.pending[..at]
                .iter()
                .any(|earlier| earlier.offset == *offset);
            assert!(!is_repeated, "the snapshot at {offset} is pending twice");
        }
        for offset in self.offsets() {
            assert!(
                offset <= end,
                "the snapshot at {offset} is past log end {end}"
            );
        }
    }
}

impl Log {
    /// Writes a snapshot of the producer state at the log end offset, if that state is complete. An
    /// empty state is written too: after a deletion, recovery could not tell it from a lost one.
    pub(super) fn take_snapshot(&mut self) {
        self.snapshots.since_bytes = 0;
        let offset = self.end();
        if self.producers.missing_from.is_some()
            || (offset == Offset::ZERO && self.producers.never_wrote())
            || self.snapshots.offsets().any(|known| known == offset)
        {
            return;
        }
        let known = self.local.active.last_fingerprint;
        let fingerprint = known.unwrap_or_else(|| self.local.fingerprint_at_end());
        let content = producer_state::encode(&self.producers, offset, fingerprint);
        self.snapshots.write(offset, &content, &mut self.dirty);
    }

    /// Whether a snapshot covers the producer state before `start`, so that earlier segments may be
    /// deleted. It must be at or below `limit`, the high watermark, where truncation cannot remove
    /// it. Takes a snapshot if there is none; a sync job makes it durable.
    pub(super) fn ensure_snapshot_covers(&mut self, start: Offset, limit: Offset) -> bool {
        let has_snapshot = |log: &Self, offset_max: Offset| {
            log.snapshots
                .offsets()
                .any(|offset| offset >= start && offset <= offset_max)
        };
        if self.producers.missing_from.is_some() {
            return true;
        }
        // An existing snapshot is enough as soon as the high watermark has reached it.
        if !has_snapshot(self, Offset::MAX) {
            self.take_snapshot();
        }
        // On a full disk, an empty state must not keep retention from freeing space.
        has_snapshot(self, limit) || (self.producers.is_empty() && !has_snapshot(self, Offset::MAX))
    }
}
