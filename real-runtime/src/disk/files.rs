//! A registry of a data directory's open files, so that two opens of one file share its length.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs;
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use highwater_log::PAGE_CACHE_TRUST_FILE;
use highwater_runtime::{Volume, WriteClass};

use super::file::FileInner;
use crate::blocking::Blocking;
use crate::budget::BUDGET;

/// A file's device and inode number, which identify it under any name while it is open.
pub(super) type Inode = (u64, u64);

/// Every open file of a data directory.
#[derive(Default)]
pub(super) struct OpenFiles {
    files: Mutex<BTreeMap<Inode, Weak<FileInner>>>,
}

impl OpenFiles {
    /// Returns the open file `inode`. Calls `open` if the file is not open yet, or if a write to it
    /// failed partway: the caller must then see the torn bytes. An entry for which `is_same` is
    /// false belongs to a removed file whose inode number was reused, and is replaced too.
    pub(super) fn get_or_insert(
        &self,
        inode: Inode,
        is_same: impl FnOnce(&FileInner) -> bool,
        open: impl FnOnce() -> FileInner,
    ) -> Arc<FileInner> {
        let mut files = self.lock();
        let known = files.get(&inode).and_then(Weak::upgrade);
        match &known {
            Some(file) if !is_same(file) => file.descriptor.set_path(None),
            Some(file) if !file.has_failed() => return Arc::clone(file),
            Some(_) | None => {}
        }
        let file = Arc::new(open());
        files.insert(inode, Arc::downgrade(&file));
        // Dropping the last reference to a file calls `forget`, which takes this lock.
        drop(files);
        drop(known);
        file
    }

    /// Unregisters `file`, unless a newer entry has replaced it under the same inode number.
    pub(super) fn forget(&self, inode: Inode, file: *const FileInner) {
        let mut files = self.lock();
        if files
            .get(&inode)
            .is_some_and(|known| std::ptr::eq(known.as_ptr(), file))
        {
            files.remove(&inode);
        }
    }

    /// The file `inode`, if it is open.
    pub(super) fn get(&self, inode: Inode) -> Option<Arc<FileInner>> {
        self.lock().get(&inode).and_then(Weak::upgrade)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Inode, Weak<FileInner>>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The number of removed files that wait for a closer thread, each holding a descriptor.
static CLOSING: AtomicU64 = AtomicU64::new(0);

/// An unlinked file that may still be open. The last close frees its blocks, which may wait for the
/// device, so it runs on a dedicated thread.
pub(super) struct Removed {
    file: Option<Arc<fs::File>>,
    closer: Blocking,
}

impl Removed {
    pub(super) fn new(file: Arc<fs::File>, closer: &Blocking) -> Self {
        Self {
            file: Some(file),
            closer: closer.clone(),
        }
    }
}

impl Drop for Removed {
    fn drop(&mut self) {
        let file = self.file.take();
        if CLOSING.load(Ordering::Relaxed) >= BUDGET.closing {
            // Closes the file on this thread: deleting a large topic must not use up descriptors.
            return;
        }
        CLOSING.fetch_add(1, Ordering::Relaxed);
        drop(self.closer.run(move || {
            drop(file);
            CLOSING.fetch_sub(1, Ordering::Relaxed);
        }));
    }
}

/// Fsyncs the directory `dir` of the data directory `root`.
pub(super) fn sync_dir(root: &Path, dir: io::Result<fs::File>) -> io::Result<()> {
    let synced = dir.and_then(|dir| dir.sync_all());
    // As in `File::sync`: the process may be killed before the caller sees the failure.
    synced.inspect_err(|_| drop(fs::remove_file(root.join(PAGE_CACHE_TRUST_FILE))))
}

/// Measures the file system that contains `path`.
pub(super) fn volume(path: &Path) -> io::Result<Volume> {
    let facts = statvfs(path)?;
    let bytes = |blocks| widen(blocks) * facts.f_frsize;
    Ok(Volume {
        free_bytes: bytes(facts.f_bavail),
        // A file system without a limit may report 0 for either total.
        total_bytes: Some(bytes(facts.f_blocks)).filter(|total| *total > 0),
        free_inodes: if facts.f_files == 0 {
            u64::MAX
        } else {
            widen(facts.f_favail)
        },
        ..Volume::UNLIMITED
    })
}

/// Fails with ENOSPC if `path` is a partition's first `partition.meta` and few inodes are free.
///
/// After a restart every partition writes that file for its new leader epoch. A log can do without
/// it, but checkpoints, offset commits and the next startup cannot do without inodes.
pub(super) fn check_inode_reserve(path: &Path) -> io::Result<()> {
    let lacks_inodes = |it: Volume| it.free_inodes <= it.reserved_inodes(WriteClass::Sessions);
    let is_new = path.ends_with("partition.meta") && !path.exists();
    match path.parent() {
        Some(dir) if is_new && lacks_inodes(volume(dir)?) => {
            Err(io::Error::from_raw_os_error(libc::ENOSPC))
        }
        Some(_) | None => Ok(()),
    }
}

fn statvfs(path: &Path) -> io::Result<libc::statvfs> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut facts = MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: `path` is NUL-terminated, and `facts` is large enough for the result.
    if unsafe { libc::statvfs(path.as_ptr(), facts.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call succeeded, so it filled the whole struct.
    Ok(unsafe { facts.assume_init() })
}

/// Fails with `NotFound` if `path` leads to a directory whose name differs in case. The default file
/// system of macOS ignores case, also where a Linux container mounts it.
pub(super) fn check_directory_case(path: &Path) -> io::Result<()> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else {
        return Ok(());
    };
    // Other file systems are spared the listing, which can have thousands of entries.
    let spellings = [name.to_ascii_uppercase(), name.to_ascii_lowercase()];
    if !spellings.iter().all(|it| parent.join(it).is_dir()) {
        return Ok(());
    }
    for entry in parent.read_dir()? {
        if entry?.file_name() == name {
            return Ok(());
        }
    }
    Err(io::Error::from_raw_os_error(libc::ENOENT))
}

/// The counts of `statvfs` have 32 bits on macOS.
fn widen(count: impl Into<u64>) -> u64 {
    count.into()
}
