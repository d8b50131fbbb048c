//! The state of a simulated disk, protected by one lock.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use highwater_runtime::{DiskError, DiskErrorKind};

use crate::control::Image;
use crate::faults::{CrashPoint, DiskCounts, DiskEvent, Faults, Observer};
use crate::inode::Inode;
use crate::namespace::{Ino, Namespace};
use crate::rng::{SimRng, chance, stream};

/// The device and the page cache above it.
pub(crate) struct State {
    /// Which incarnation may use the disk.
    pub incarnation: u64,
    /// False between a kill or power loss and the reboot.
    pub alive: bool,
    pub files: BTreeMap<Ino, Inode>,
    pub names: Namespace,
    pub next_ino: Ino,
    next_view: u64,
    next_temporary: u64,
    pub faults: Faults,
    /// How many of the next file syncs fail, regardless of the configured rates.
    pub sync_fails_next: u32,
    /// How many of the next file syncs fail with a disk-full error, as with delayed allocation.
    pub sync_fulls_next: u32,
    /// How many of the next directory syncs fail.
    pub sync_dir_fails_next: u32,
    /// How many of the next reads fail.
    pub read_fails_next: u32,
    /// How many of the next appends fail.
    pub append_fails_next: u32,
    pub loss_rng: SimRng,
    pub write_back_rng: SimRng,
    pub fault_rng: SimRng,
    pub kv_rng: SimRng,
    pub cold_rng: SimRng,
    pub violations: Vec<String>,
    pub counts: DiskCounts,
    /// How often the page cache was lost.
    pub boots: u64,
    /// Differs between the disks of different machines.
    pub location: u64,
    /// Index stores that return `Corrupt` until they are destroyed.
    pub corrupt_kv: BTreeSet<String>,
    pub observer: Option<Observer>,
    /// The crash point, if one is set.
    pub crash_point: Option<CrashPoint>,
    /// Whether the crash point was reached. From then on every call fails without effect.
    pub crash_point_reached: Cell<bool>,
    /// The number of operations until the crash point is reached; 0 for no limit.
    pub operations_left: Cell<u64>,
    /// The content to which the disk returns when the process dies.
    pub frozen: Option<Image>,
    /// See [`crate::SimDisk::hold_syncs`].
    pub held_syncs: Option<(u32, u64)>,
    used: Option<u64>,
    /// The number of directory syncs since [`State::collect`] last ran.
    dirs_synced: u32,
}

/// [`State::collect`] runs after this many directory syncs: unreachable files cost memory and slow
/// down a kill.
const DIRS_SYNCED_MAX: u32 = 64;

impl State {
    pub fn new(seed: u64) -> Self {
        Self {
            incarnation: 1,
            alive: true,
            files: BTreeMap::new(),
            names: Namespace::new(),
            next_ino: 1,
            next_view: 0,
            next_temporary: 0,
            faults: Faults::default(),
            sync_fails_next: 0,
            sync_fulls_next: 0,
            sync_dir_fails_next: 0,
            read_fails_next: 0,
            append_fails_next: 0,
            loss_rng: stream(seed, "disk.loss"),
            write_back_rng: stream(seed, "disk.write-back"),
            fault_rng: stream(seed, "disk.fault"),
            kv_rng: stream(seed, "disk.kv"),
            cold_rng: stream(seed, "disk.cold"),
            violations: Vec::new(),
            counts: DiskCounts::default(),
            boots: 0,
            location: seed,
            corrupt_kv: BTreeSet::new(),
            observer: None,
            crash_point: None,
            crash_point_reached: Cell::new(false),
            operations_left: 0.into(),
            frozen: None,
            held_syncs: None,
            used: None,
            dirs_synced: 0,
        }
    }

    /// Allocates an unused inode number.
    pub fn fresh_ino(&mut self) -> Ino {
        let ino = self.next_ino;
        self.next_ino += 1;
        ino
    }

    pub fn fresh_view(&mut self) -> u64 {
        self.next_view += 1;
        self.next_view
    }

    pub fn fresh_temporary(&mut self) -> u64 {
        self.next_temporary += 1;
        self.next_temporary
    }

    /// Rejects calls from a dead incarnation.
    pub fn check_operation(
        &self,
        incarnation: u64,
        op: &'static str,
        path: &str,
    ) -> Result<(), DiskError> {
        if self.alive && !self.crash_point_reached.get() && self.incarnation == incarnation {
            return Ok(());
        }
        Err(failed(op, path, "the process that opened this is dead"))
    }

    /// Whether a sync of `path` never completes.
    pub fn holds_sync(&self, path: &str) -> bool {
        let top = path.split('/').next().unwrap_or_default();
        self.held_syncs
            .is_some_and(|(permille, salt)| chance(&mut stream(salt, top), permille))
    }

    /// Rejects writes to a read-only disk.
    pub fn writable(&self, op: &'static str, path: &str) -> Result<(), DiskError> {
        if self.faults.read_only || self.faults.fails_removals && op.starts_with("remove") {
            return Err(error(op, path, DiskErrorKind::ReadOnly));
        }
        Ok(())
    }

    /// Bytes of all files that have a name or an open handle.
    pub fn used(&mut self) -> u64 {
        if let Some(used) = self.used {
            return used;
        }
        let held = self
            .files
            .values()
            .filter(|file| file.links > 0 || file.open > 0);
        let used = held.map(Inode::len).sum();
        self.used = Some(used);
        used
    }

    /// Returns the free space in bytes.
    pub fn free(&mut self) -> u64 {
        self.faults.capacity.saturating_sub(self.used())
    }

    /// Records that a file grew by `bytes`.
    pub fn grew(&mut self, bytes: u64) {
        self.used = self.used.map(|used| used + bytes);
    }

    /// Invalidates the cached usage after a file shrank or may have been removed.
    pub fn shrank(&mut self) {
        self.used = None;
    }

    /// Records a directory sync, after which files may have become unreachable.
    pub fn dir_synced(&mut self) {
        self.dirs_synced += 1;
        if self.dirs_synced >= DIRS_SYNCED_MAX {
            self.collect();
        }
    }

    /// Frees the files that are neither reachable nor open.
    pub fn collect(&mut self) {
        self.dirs_synced = 0;
        let reachable = self.names.reachable();
        self.files
            .retain(|ino, file| reachable.contains(ino) || file.open > 0);
        self.names.dirs.retain(|ino, _| reachable.contains(ino));
        self.shrank();
    }

    /// Recomputes each file's link count.
    pub fn recount_links(&mut self) {
        for file in self.files.values_mut() {
            file.links = 0;
        }
        for dir in self.names.dirs.values() {
            for ino in dir.cache.values() {
                if let Some(file) = self.files.get_mut(ino) {
                    file.links += 1;
                }
            }
        }
        self.shrank();
    }

    /// Reports an operation to the observer, and triggers the crash point if it matches.
    pub fn report(&self, op: &'static str, path: &str, at: u64, len: u64, ok: bool) {
        let is_meant = |trap: &CrashPoint| trap.op == op && path.contains(&trap.file) && at == 0;
        let left = self.operations_left.get();
        self.operations_left.set(left.saturating_sub(1));
        if left == 1 || ok && self.crash_point.as_ref().is_some_and(is_meant) {
            self.crash_point_reached.set(true);
        }
        if let Some(observer) = &self.observer {
            observer(&DiskEvent {
                op,
                path,
                at,
                len,
                ok,
            });
        }
    }
}

/// Creates an error of the given `kind`.
pub(crate) fn error(op: &'static str, path: &str, kind: DiskErrorKind) -> DiskError {
    DiskError {
        op,
        path: path.to_owned(),
        kind,
    }
}

/// A failure that has no [`DiskErrorKind`] of its own.
pub(crate) fn failed(op: &'static str, path: &str, why: &str) -> DiskError {
    error(op, path, DiskErrorKind::Failed(why.to_owned()))
}
