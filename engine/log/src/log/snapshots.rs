//! Producer snapshots: files that spare recovery the replay of the whole log.
//!
//! Taken when a segment is rolled, at a clean stop, and when enough was appended since the last
//! one, as part of a sync. A snapshot that cannot be written is no failure: the replay is longer.

use highwater_runtime::{Disk, DiskErrorKind, File, Runtime};
use highwater_types::Offset;

use super::{FileOf, Log};
use crate::producer_state;

pub(crate) const SUFFIX: &str = ".producers";
/// A sync takes a snapshot after this many appended bytes: the bound of a later replay.
const EVERY_BYTES: u64 = 4 << 20;
/// About how many bytes one producer takes in a snapshot. A large table is written less often.
const PRODUCER_BYTES: u64 = 200;
/// This many of the newest snapshots are kept even if they are not at a segment start.
const KEPT: usize = 2;

/// The snapshot files of a log.
pub(crate) struct Snapshots<F> {
    /// Offsets of files that survive a crash, rising.
    pub(crate) durable: Vec<Offset>,
    /// Files that a sync job must make durable.
    pub(crate) pending: Vec<(Offset, F)>,
    /// Bytes appended since the last snapshot.
    pub(crate) since_bytes: u64,
}

impl<F> Default for Snapshots<F> {
    fn default() -> Self {
        Self {
            durable: Vec::new(),
            pending: Vec::new(),
            since_bytes: 0,
        }
    }
}

impl<R: Runtime> Log<R> {
    /// Whether the next sync job must write a snapshot: enough was appended since the last one.
    /// Appends do not change an empty table: it can wait for the end of the segment.
    pub(super) fn snapshot_is_due(&self) -> bool {
        let table_bytes = self.producers.len() as u64 * PRODUCER_BYTES;
        !self.producers.is_empty() && self.snapshots.since_bytes >= EVERY_BYTES.max(table_bytes * 8)
    }

    /// Writes the producer table as of the log end.
    pub(super) fn take_snapshot(&mut self) {
        self.snapshots.since_bytes = 0;
        let offset = self.end();
        let known = |file: &(Offset, FileOf<R>)| file.0 == offset;
        if self.producers.never_wrote()
            || self.snapshots.durable.contains(&offset)
            || self.snapshots.pending.iter().any(known)
        {
            return;
        }
        let content = producer_state::encode(&self.producers, offset, self.active.last_print);
        let path = self.snapshot_path(offset);
        let made = match self.disk.create(&path) {
            Err(error) if error.kind == DiskErrorKind::Exists => {
                // Left by an earlier process, or by records that were cut.
                self.disk
                    .remove(&path)
                    .and_then(|()| self.disk.create(&path))
            }
            made => made,
        };
        self.folder_dirty = true;
        match made.and_then(|file| file.append(&[&content]).map(|_| file)) {
            Ok(file) => self.snapshots.pending.push((offset, file)),
            Err(_) => {
                let _ = self.disk.remove(&path);
            }
        }
    }

    /// Takes over a snapshot file that recovery found; answers false if it is damaged. If its sync
    /// may have failed, the file is written again in place (see `rewrite`), so that the next sync
    /// makes it durable. If that fails, the log does not rely on the snapshot.
    pub(super) fn adopt_snapshot(&mut self, offset: Offset, is_synced: bool) -> bool {
        if is_synced {
            self.snapshots.durable.push(offset);
            return true;
        }
        let path = self.snapshot_path(offset);
        let Ok(content) = self.disk.read(&path) else {
            return true;
        };
        let written = self
            .disk
            .open(&path)
            .and_then(|file| file.rewrite(0, &content).map(|()| file));
        let is_whole = producer_state::decode(&content).is_some();
        if let (Ok(file), true) = (written, is_whole) {
            self.snapshots.pending.push((offset, file));
        }
        is_whole
    }

    /// Whether a snapshot covers what producers wrote before `start`, so that the segments there
    /// may go. It must be at or below `limit`, the high watermark, where no truncation removes it.
    /// Takes a snapshot if there is none; a sync job makes it durable.
    pub(super) fn producers_are_known_from(&mut self, start: Offset, limit: Offset) -> bool {
        let has_snapshot = |log: &Self, most: Offset| {
            let pending = log.snapshots.pending.iter().map(|(offset, _)| offset);
            let mut offsets = log.snapshots.durable.iter().chain(pending);
            offsets.any(|offset| *offset >= start && *offset <= most)
        };
        if self.producers.is_empty() {
            return true;
        }
        // An existing snapshot is enough as soon as the high watermark has reached it.
        if !has_snapshot(self, Offset::MAX) {
            self.take_snapshot();
        }
        has_snapshot(self, limit)
    }

    /// The snapshots at `offsets` are durable now: removes older ones that are not needed any more.
    pub(super) fn snapshots_synced(&mut self, offsets: &[Offset]) {
        let snapshots = &mut self.snapshots;
        snapshots
            .pending
            .retain(|(offset, _)| !offsets.contains(offset));
        for offset in offsets {
            if *offset <= self.segments.last().expect("a log has a segment").end {
                snapshots.durable.push(*offset);
            }
        }
        snapshots.durable.sort_unstable();
        snapshots.durable.dedup();
        self.drop_old_snapshots();
    }

    /// Removes snapshots, but keeps those at segment starts, the newest ones, and the oldest one
    /// that covers all deleted segments: a truncation may take the newer ones.
    pub(super) fn drop_old_snapshots(&mut self) {
        let durable = std::mem::take(&mut self.snapshots.durable);
        let newest_from = durable.len().saturating_sub(KEPT);
        // A power loss may undo a new log start, and bring deleted segments back.
        let published = self.start_published;
        let doomed = self.doomed.iter().filter(|doomed| doomed.end > published);
        let doomed: Vec<Offset> = doomed.map(|doomed| doomed.start).collect();
        let holder = |offset| self.segments[self.segment_at(offset)].start;
        let firsts = [
            doomed.first().copied(),
            Some(holder(published)),
            Some(holder(self.start)),
        ];
        let oldest = firsts.map(|first| durable.iter().find(|offset| Some(**offset) >= first));
        let is_border = |offset| holder(offset) == offset || doomed.contains(&offset);
        let newest = durable.get(newest_from).copied();
        let (kept, old): (Vec<Offset>, Vec<Offset>) = durable.iter().partition(|offset| {
            Some(**offset) >= newest || is_border(**offset) || oldest.contains(&Some(offset))
        });
        for offset in old {
            let _ = self.disk.remove(&self.snapshot_path(offset));
            self.folder_dirty = true;
        }
        self.snapshots.durable = kept;
    }

    /// Removes the snapshots whose offset `is_past` selects. The removal is durable with the next
    /// sync.
    pub(super) fn drop_snapshots(&mut self, is_past: impl Fn(&Offset) -> bool) {
        let durable = std::mem::take(&mut self.snapshots.durable);
        let pending = std::mem::take(&mut self.snapshots.pending);
        let pending_offsets = pending.iter().map(|(offset, _)| offset);
        let all = durable.iter().chain(pending_offsets);
        for offset in all.filter(|offset| is_past(offset)) {
            let _ = self.disk.remove(&self.snapshot_path(*offset));
            self.folder_dirty = true;
        }
        self.snapshots.durable = durable.into_iter().filter(|o| !is_past(o)).collect();
        self.snapshots.pending = pending.into_iter().filter(|(o, _)| !is_past(o)).collect();
    }

    pub(super) fn snapshot_path(&self, offset: Offset) -> String {
        format!("{}/{offset}{SUFFIX}", self.folder)
    }
}
