//! Producer state snapshots, which let recovery avoid replaying the whole log.
//!
//! A snapshot is taken at a segment roll, at a clean shutdown, and in a sync job or flush once enough
//! bytes were appended since the last one. A failed snapshot write is not an error; it only lengthens the
//! replay.

use highwater_runtime::{DiskErrorKind, File};
use highwater_types::{Knob, Offset};

use super::Log;
use crate::producer_state;

pub(crate) const SUFFIX: &str = ".producers";
/// A sync job takes a snapshot after this many appended bytes, which bounds the replay.
const EVERY_BYTES: Knob<u64> = Knob::new("log.producer.snapshot.bytes", 4 << 20);
/// The approximate snapshot size per producer. Large snapshots are written less often.
const PRODUCER_BYTES: u64 = 200;
/// This many of the newest snapshots are kept even if they are not at a segment start.
const KEPT: usize = 2;

/// The snapshot files of a log.
#[derive(Default)]
pub(crate) struct Snapshots {
    /// The offsets of durable snapshots, in ascending order.
    pub(crate) durable: Vec<Offset>,
    /// Files that a sync job must make durable.
    pub(crate) pending: Vec<(Offset, File)>,
    /// Bytes appended since the last snapshot.
    pub(crate) since_bytes: u64,
    /// The pending snapshot that a background flush makes durable, so that it needs no sync job.
    pub(crate) flushing: Option<Offset>,
}

impl Snapshots {
    pub(super) fn needs_sync(&self) -> bool {
        self.pending
            .iter()
            .any(|(offset, _)| Some(*offset) != self.flushing)
    }
}

impl Log {
    /// Whether enough was appended since the last snapshot that the next sync job must write one.
    /// An empty producer state is unchanged by appends, so its snapshot can wait until the roll.
    pub(super) fn snapshot_is_due(&self) -> bool {
        let aborts = self.producers.transactions.index.aborted.as_slice();
        let table_bytes = self.producers.len() as u64 * PRODUCER_BYTES + size_of_val(aborts) as u64;
        !self.producers.is_empty()
            && self.snapshots.since_bytes >= EVERY_BYTES.get().max(table_bytes * 8)
    }

    /// Writes a snapshot of the producer state at the log end offset, if that state is complete. An
    /// empty state is written too: after a deletion, recovery could not tell it from a lost one.
    pub(super) fn take_snapshot(&mut self) {
        self.snapshots.since_bytes = 0;
        let offset = self.end();
        let known = |file: &(Offset, File)| file.0 == offset;
        if self.producers.missing_from.is_some()
            || (offset == Offset::ZERO && self.producers.never_wrote())
            || self.snapshots.durable.contains(&offset)
            || self.snapshots.pending.iter().any(known)
        {
            return;
        }
        let known = self.active.last_fingerprint;
        let fingerprint = known.unwrap_or_else(|| self.fingerprint_at_end());
        let content = producer_state::encode(&self.producers, offset, fingerprint);
        let path = self.snapshot_path(offset);
        let created = match self.disk.create(&path) {
            Err(error) if error.kind == DiskErrorKind::Exists => {
                // The file is from an earlier process, or from before a truncation.
                self.disk
                    .remove(&path)
                    .and_then(|()| self.disk.create(&path))
            }
            created => created,
        };
        self.dirty.mark_dir();
        match created.and_then(|file| file.append(&[&content]).map(|_| file)) {
            Ok(file) => self.snapshots.pending.push((offset, file)),
            Err(_) => {
                let _ = self.disk.remove(&path);
            }
        }
    }

    /// Registers a snapshot file that recovery found. Returns false if it is corrupt. If its fsync
    /// may have failed, the file is rewritten in place (see `rewrite`), so that the next sync job
    /// makes it durable. If the rewrite fails, the log does not rely on the snapshot.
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
            self.dirty.mark_dir();
        }
        is_whole
    }

    /// Whether a snapshot covers the producer state before `start`, so that earlier segments may be
    /// deleted. It must be at or below `limit`, the high watermark, where truncation cannot remove
    /// it. Takes a snapshot if there is none; a sync job makes it durable.
    pub(super) fn ensure_snapshot_covers(&mut self, start: Offset, limit: Offset) -> bool {
        let has_snapshot = |log: &Self, most: Offset| {
            let pending = log.snapshots.pending.iter().map(|(offset, _)| offset);
            let mut offsets = log.snapshots.durable.iter().chain(pending);
            offsets.any(|offset| *offset >= start && *offset <= most)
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

    /// Marks the snapshots at `offsets` as durable, and removes older ones that are no longer
    /// needed.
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

    /// Removes old snapshots. Keeps those at segment starts, the newest ones, and the oldest one
    /// that covers all deleted segments, because a truncation may remove the newer ones.
    pub(super) fn drop_old_snapshots(&mut self) {
        let durable = std::mem::take(&mut self.snapshots.durable);
        let newest_from = durable.len().saturating_sub(KEPT);
        // A power loss may undo a new log start offset and restore deleted segments.
        let published = self.meta.durable_start();
        let doomed = self.removals.restorable_starts(published);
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
            // The removal need not be durable: the snapshot stays valid until a truncation, which
            // fsyncs the directory.
            let _ = self.disk.remove(&self.snapshot_path(offset));
        }
        self.snapshots.durable = kept;
    }

    /// Removes the snapshots whose offset satisfies `is_past`. Durable after the next sync job.
    pub(super) fn drop_snapshots(&mut self, is_past: impl Fn(&Offset) -> bool) {
        self.snapshots.flushing = None;
        let durable = std::mem::take(&mut self.snapshots.durable);
        let pending = std::mem::take(&mut self.snapshots.pending);
        let pending_offsets = pending.iter().map(|(offset, _)| offset);
        let all = durable.iter().chain(pending_offsets);
        for offset in all.filter(|offset| is_past(offset)) {
            let _ = self.disk.remove(&self.snapshot_path(*offset));
            self.dirty.mark_dir();
        }
        self.snapshots.durable = durable.into_iter().filter(|o| !is_past(o)).collect();
        self.snapshots.pending = pending.into_iter().filter(|(o, _)| !is_past(o)).collect();
    }

    pub(super) fn snapshot_path(&self, offset: Offset) -> String {
        format!("{}/{offset}{SUFFIX}", self.dir)
    }
}
