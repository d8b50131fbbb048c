//! The `no-failed-sync` file: while it exists, no fsync has failed and a new process may trust the
//! page cache.
//!
//! A failed fsync leaves pages that are marked clean but are not on disk, so the first failure
//! removes the file. The removal need not be durable: a process that starts after a kill shares the
//! page cache and sees the removal. A power loss clears the page cache, and then the file is
//! irrelevant.
//!
//! A process that is killed during an fsync never learns that it failed, for example when a device
//! hangs and an operator kills the broker. The file is therefore also removed during a slow fsync.
//! A kill just as a fast fsync fails still leaves the file. After a later power loss the records of
//! that fsync are corrupt, and only another replica can repair them.
//!
//! The file holds the machine's boot id. If it matches at startup, all earlier writes are visible.
//! A kill may leave a partial, unacknowledged batch at the end of a log; any other corruption means
//! that records were lost.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use highwater_runtime::{Disk, DiskErrorKind};

/// The file's name.
pub const FILE: &str = "no-failed-sync";

/// Tracks failed and slow fsyncs in this run, and maintains the `no-failed-sync` file.
#[derive(Debug, Default)]
pub struct PageCacheTrust {
    failed: AtomicBool,
    /// Whether the file should exist while no fsync is slow and none has failed.
    trusted: AtomicBool,
    /// The number of slow fsyncs in progress.
    slow: AtomicUsize,
}

impl PageCacheTrust {
    /// Records a failed fsync of a log. The page cache is untrusted until a later startup has
    /// rewritten all unsynced data.
    pub fn sync_failed(&self, disk: &Disk) {
        // Set the flag first: `create_file` rechecks it after creating the file.
        self.failed.store(true, Ordering::SeqCst);
        // The file may not exist.
        let _ = disk.remove(FILE);
    }

    /// Whether no fsync has failed in this run.
    #[must_use]
    pub fn no_sync_failed(&self) -> bool {
        !self.failed.load(Ordering::SeqCst)
    }

    /// Records a slow fsync and removes the file, because the fsync may fail after this process is
    /// killed.
    pub fn slow_sync_started(&self, disk: &Disk) {
        self.slow.fetch_add(1, Ordering::SeqCst);
        let _ = disk.remove(FILE);
    }

    /// Records that a slow fsync succeeded.
    pub fn slow_sync_finished(&self, disk: &Disk) {
        let is_last = self.slow.fetch_sub(1, Ordering::SeqCst) == 1;
        if is_last && self.trusted.load(Ordering::SeqCst) {
            self.create_file(disk);
        }
    }

    /// Lets the next run trust the page cache. Call it once all data that earlier runs left
    /// unsynced has been rewritten.
    pub fn mark_trusted(&self, disk: &Disk) {
        self.trusted.store(true, Ordering::SeqCst);
        self.create_file(disk);
    }

    fn create_file(&self, disk: &Disk) {
        let is_trustworthy = || self.no_sync_failed() && self.slow.load(Ordering::SeqCst) == 0;
        if is_trustworthy() {
            let boot = boot_id(disk);
            if boot.is_none_or(|boot| stored_boot_id(disk) != Some(boot)) {
                let _ = disk.remove(FILE);
            }
            match disk.create(FILE) {
                Ok(file) => drop(boot.map(|boot| file.append(&[&boot]))),
                // Without the file, the next run rewrites the log tails, which is harmless.
                Err(error) if error.kind != DiskErrorKind::Exists => return,
                Err(_) => {}
            }
            if !is_trustworthy() {
                let _ = disk.remove(FILE);
            }
        }
    }
}

fn boot_id(disk: &Disk) -> Option<[u8; 8]> {
    disk.boot().map(u64::to_be_bytes)
}

fn stored_boot_id(disk: &Disk) -> Option<[u8; 8]> {
    let content = disk.read(FILE).ok()?;
    content[..].try_into().ok()
}

/// Whether the previous run used the same page cache and had no failed fsync.
pub(super) fn same_boot(disk: &Disk) -> bool {
    boot_id(disk).is_some_and(|boot| stored_boot_id(disk) == Some(boot))
}
