//! The test interface of [`SimDisk`]: crashes, fault injection, corruption and statistics.
//!
//! These calls act on the machine rather than the process, so they also work on the handle of a
//! dead incarnation.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_runtime::Lock;

use crate::disk::SimDisk;
use crate::faults::{
    CrashPoint, DiskCounts, DiskUsage, Faults, Latency, Observer, PendingFailures, Tear,
};
use crate::inode::Inode;
use crate::namespace::{Ino, Namespace};
use crate::state::State;

/// A point-in-time copy of a disk; see [`SimDisk::image`].
pub struct Image {
    files: BTreeMap<Ino, Inode>,
    names: Namespace,
    next_ino: Ino,
}

impl State {
    fn end_process(&mut self) {
        self.alive = false;
        self.held_syncs = None;
        if let Some(image) = self.frozen.take() {
            (self.files, self.names) = (image.files, image.names);
        }
        self.collect();
    }
}

impl SimDisk {
    /// Creates an empty disk whose I/O completes immediately.
    pub fn new(seed: u64) -> Self {
        Self {
            state: Arc::new(Lock::new(State::new(seed))),
            latency: None,
            incarnation: 1,
        }
    }

    /// Creates an empty disk whose I/O is delayed by `latency`.
    pub fn with_latency(seed: u64, latency: Latency) -> Self {
        Self {
            latency: Some(latency),
            ..Self::new(seed)
        }
    }

    /// Kills the process. Its handles fail from now on; the page cache survives.
    pub fn kill(&self) {
        let mut guard = self.lock();
        let state = &mut *guard;
        state.end_process();
        for file in state.files.values_mut() {
            file.open = 0;
            file.views.clear();
            file.evict_lost(&mut state.loss_rng);
        }
        state.report("kill", "", 0, 0, true);
        state.collect();
    }

    /// Simulates a power loss: the process dies and the page cache is lost. Unsynced data survives
    /// in part, according to [`Faults::tear`].
    pub fn power_loss(&self) {
        let tear = self.lock().faults.tear;
        self.power_loss_with(tear);
    }

    /// Simulates a power loss with `tear` instead of [`Faults::tear`].
    pub fn power_loss_with(&self, tear: Tear) {
        assert!(tear.unit > 0, "the tear unit must not be 0");
        let mut guard = self.lock();
        let state = &mut *guard;
        state.end_process();
        let mut lost = false;
        for file in state.files.values_mut() {
            lost |= file.lose_power(tear, &mut state.loss_rng);
        }
        let keep = tear.keep_percent * 10;
        let (names_lost, doubled) = state.names.lose_power(keep, &mut state.loss_rng);
        for (dir, name) in doubled {
            let ino = state.fresh_ino();
            let old = state.names.dirs[&dir].cache[&name];
            let copy = state.files[&old].clone();
            state.files.insert(ino, copy);
            state.names.redirect(dir, &name, ino);
        }
        state.recount_links();
        state.collect();
        state.counts.power_losses += 1;
        state.boots += 1;
        state.counts.lossy_power_losses += u64::from(lost || names_lost);
        state.report(
            "power_loss",
            "",
            tear.unit,
            u64::from(tear.keep_percent),
            true,
        );
    }

    /// Makes the next kill or power loss take effect as of now. Calls until then succeed, but their
    /// changes are discarded.
    pub fn freeze(&self) {
        let image = self.image();
        self.lock().frozen = Some(image);
    }

    /// Whether [`SimDisk::freeze`] was called and the process is not dead yet.
    pub fn is_frozen(&self) -> bool {
        self.lock().frozen.is_some()
    }

    /// Sets a crash point. After the matching operation, every call fails without effect until
    /// [`SimDisk::reboot`]. `None` clears the crash point.
    pub fn set_crash_point(&self, trap: Option<CrashPoint>) {
        self.lock().crash_point = trap;
    }

    /// Sets a crash point after the next `count` writes, fsyncs and changes of directories.
    pub fn crash_after_operations(&self, count: u64) {
        self.lock().operations_left.set(count);
    }

    /// Whether the crash point has been reached.
    pub fn is_crash_point_reached(&self) -> bool {
        self.lock().crash_point_reached.get()
    }

    /// Returns the disk handle of the next incarnation. Kills the process first if it is still
    /// alive.
    pub fn reboot(&self) -> Self {
        if self.lock().alive {
            self.kill();
        }
        let mut state = self.lock();
        state.incarnation += 1;
        state.alive = true;
        state.crash_point = None;
        state.operations_left.set(0);
        state.crash_point_reached.set(false);
        Self {
            state: self.state.clone(),
            latency: self.latency.clone(),
            incarnation: state.incarnation,
        }
    }

    /// The incarnation number of the process, starting at 1.
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Changes the fault configuration.
    pub fn set_faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.lock().faults);
    }

    /// Fails the next `count` file syncs.
    pub fn fail_syncs(&self, count: u32) {
        self.lock().sync_fails_next = count;
    }

    /// Fails the next `count` file syncs with a disk-full error. Like any failed sync, they lose
    /// the dirty bytes.
    pub fn fail_syncs_disk_full(&self, count: u32) {
        self.lock().sync_fulls_next = count;
    }

    /// Fails the next `count` directory syncs.
    pub fn fail_dir_syncs(&self, count: u32) {
        self.lock().sync_dir_fails_next = count;
    }

    /// Cancels all failures that were requested by count.
    pub fn end_failures(&self) {
        let mut state = self.lock();
        (state.sync_fails_next, state.sync_fulls_next) = (0, 0);
        (state.sync_dir_fails_next, state.append_fails_next) = (0, 0);
        state.read_fails_next = 0;
    }

    /// The failures that were requested by count and have not happened yet.
    pub fn pending_failures(&self) -> PendingFailures {
        let state = self.lock();
        PendingFailures {
            syncs: state.sync_fails_next,
            full_syncs: state.sync_fulls_next,
            dir_syncs: state.sync_dir_fails_next,
            appends: state.append_fails_next,
            reads: state.read_fails_next,
        }
    }

    /// Fails the next `count` reads and views.
    pub fn fail_reads(&self, count: u32) {
        self.lock().read_fails_next = count;
    }

    /// Fails the next `count` appends after a partial write.
    pub fn fail_appends(&self, count: u32) {
        self.lock().append_fails_next = count;
    }

    /// Sets the capacity so that `bytes` are free.
    pub fn set_free(&self, bytes: u64) {
        let mut state = self.lock();
        state.faults.capacity = state.used().saturating_add(bytes);
    }

    /// Replaces this disk with an empty one. The process must be dead. The incarnation counter is
    /// kept.
    pub fn wipe(&self) {
        let mut state = self.lock();
        assert!(!state.alive, "cannot replace the disk of a live process");
        state.files.clear();
        state.names = Namespace::new();
        state.corrupt_kv.clear();
        state.shrank();
        state.report("wipe", "", 0, 0, true);
    }

    /// Copies the whole disk, both page cache and durable state, like a backup of the data
    /// directory.
    pub fn image(&self) -> Image {
        let state = self.lock();
        Image {
            files: state.files.clone(),
            names: state.names.clone(),
            next_ino: state.next_ino,
        }
    }

    /// Returns a new disk with only what would survive any power loss now. Changes nothing here.
    pub fn durable_copy(&self) -> Self {
        let copy = Self::new(0);
        {
            let (state, mut to) = (self.lock(), copy.lock());
            let files = state.files.iter();
            to.files = files
                .map(|(ino, file)| (*ino, file.durable_copy()))
                .collect();
            (to.names, to.next_ino) = (state.names.clone(), state.next_ino);
            to.faults.write_back_permille = 0;
        }
        copy.power_loss_with(Tear {
            keep_percent: 0,
            ..Tear::default()
        });
        copy.reboot()
    }

    /// Until the process dies, no sync completes in `permille` of the top-level directories and
    /// files. The same `salt` selects the same names on every disk.
    pub fn hold_syncs(&self, permille: u32, salt: u64) {
        self.lock().held_syncs = Some((permille, salt));
    }

    /// Sets what [`highwater_runtime::DiskBackend::location`] returns.
    pub fn set_location(&self, location: u64) {
        self.lock().location = location;
    }

    /// Restores a [`SimDisk::image`] of this or another disk. The process must be dead. The
    /// incarnation counter is kept.
    pub fn restore(&self, image: Image) {
        let mut state = self.lock();
        assert!(!state.alive, "cannot replace the disk of a live process");
        (state.files, state.names) = (image.files, image.names);
        state.next_ino = state.next_ino.max(image.next_ino);
        state.boots += 1;
        for file in state.files.values_mut() {
            (file.open, file.views) = (0, BTreeMap::default());
        }
        state.corrupt_kv.clear();
        state.collect();
        state.report("restore", "", 0, 0, true);
    }

    /// Passes the page cache content of the file at `path` to `look`. Bypasses fault injection and
    /// the observer.
    pub fn peek<T>(&self, path: &str, look: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let state = self.lock();
        let file = state.files.get(&state.names.find(path)?)?;
        Some(look(&file.cache))
    }

    /// Passes to `look` what survives any power loss of the file in `dir` whose durable name ends
    /// with `suffix` and sorts last. Bypasses fault injection and the observer.
    pub fn peek_last_durable<T>(
        &self,
        dir: &str,
        suffix: &str,
        look: impl FnOnce(&[u8]) -> T,
    ) -> Option<T> {
        let state = self.lock();
        let mut entries = state.names.durable_entries(dir)?.iter();
        let (_, ino) = entries.rfind(|(name, _)| name.ends_with(suffix))?;
        Some(look(state.files.get(ino)?.durable()))
    }

    /// Flips bit `bit` of the byte at `position` in the file at `path`, both in the page cache and
    /// on disk. Returns whether the byte exists.
    pub fn corrupt(&self, path: &str, position: u64, bit: u8) -> bool {
        let mut state = self.lock();
        let Some(ino) = state.names.find(path) else {
            return false;
        };
        let Some(file) = state.files.get_mut(&ino) else {
            return false;
        };
        file.flip(position, bit);
        position < file.len()
    }

    /// Makes the `len` bytes at `position` of the file at `path` unreadable until they are written
    /// again. Returns whether the file exists.
    pub fn make_unreadable(&self, path: &str, position: u64, len: u64) -> bool {
        self.with_file(path, |file| file.unreadable.add(position, position + len))
    }

    /// Injects a stale read: the next read of the `len` bytes at `position` in the file at `path`
    /// returns their previous content. Returns whether the file exists.
    pub fn inject_stale_read(&self, path: &str, position: u64, len: u64) -> bool {
        self.with_file(path, |file| file.stale.add(position, position + len))
    }

    fn with_file(&self, path: &str, change: impl FnOnce(&mut Inode)) -> bool {
        let mut state = self.lock();
        let ino = state.names.find(path);
        let file = ino.and_then(|ino| state.files.get_mut(&ino));
        file.map(change).is_some()
    }

    /// Whether the file at `path` exists and is fully readable.
    pub fn is_readable(&self, path: &str) -> bool {
        let state = self.lock();
        let file = state.names.find(path).and_then(|ino| state.files.get(&ino));
        file.is_some_and(|file| file.unreadable.is_empty())
    }

    /// Simulates a misdirected write: overwrites the bytes at `position` in the file at `path`,
    /// both in the page cache and on disk. Returns whether `bytes` fit in the file.
    pub fn misdirect_write(&self, path: &str, position: u64, bytes: &[u8]) -> bool {
        let mut state = self.lock();
        let ino = state.names.find(path);
        let file = ino.and_then(|ino| state.files.get_mut(&ino));
        file.is_some_and(|file| file.overwrite(position, bytes))
    }

    /// Durably removes the file at `path`, as an operator or fsck might. Returns whether it
    /// existed.
    pub fn lose_file(&self, path: &str) -> bool {
        let mut state = self.lock();
        let Some((dir, name)) = state.names.parent(path) else {
            return false;
        };
        let was_there = state.names.unlink(dir, name).is_some();
        if let Some(ticket) = state.names.ticket(dir) {
            state.names.synced(ticket);
        }
        state.collect();
        was_there
    }

    /// Makes the index store in the given directory return `Corrupt` until it is destroyed.
    pub fn corrupt_kv(&self, dir: &str) {
        self.lock().corrupt_kv.insert(dir.to_owned());
    }

    /// Whether the file at `path` has no unsynced changes.
    pub fn is_clean(&self, path: &str) -> bool {
        let state = self.lock();
        let file = state.names.find(path).and_then(|ino| state.files.get(&ino));
        file.is_some_and(crate::inode::Inode::is_clean)
    }

    /// Takes the violations of the disk contract since the last call, such as a truncation under a
    /// live view.
    pub fn take_violations(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().violations)
    }

    /// Returns the current number of files, open handles and views.
    pub fn usage(&self) -> DiskUsage {
        let state = self.lock();
        let files = || state.files.values();
        DiskUsage {
            files: files().filter(|file| file.links > 0).count(),
            open: files().map(|file| file.open as usize).sum(),
            views: files().map(|file| file.views.len()).sum(),
        }
    }

    /// Returns the event counters.
    pub fn counts(&self) -> DiskCounts {
        self.lock().counts
    }

    /// Reports every later operation to `observer`.
    pub fn observe(&self, observer: Observer) {
        self.lock().observer = Some(observer);
    }
}
