//! Virtual file descriptors: any number of files share a bounded number of descriptors and maps.
//!
//! When too many files are open, one that was not used recently is closed and unmapped, and its
//! next access reopens it. A file is never closed with unsynced writes, because the kernel may
//! forget a writeback error once no descriptor refers to the file.
//!
//! Source: PostgreSQL's `fd.c`, with the clock algorithm in place of LRU.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak};

use super::files::Inode;
use super::map::Map;
use crate::budget::BUDGET;
use crate::os;

/// Shared by all data directories, because the limits apply to the process.
pub(super) static PROCESS_CACHE: LazyLock<Arc<DescriptorCache>> =
    LazyLock::new(|| DescriptorCache::new(usize::try_from(BUDGET.files).unwrap_or(usize::MAX)));

/// A file that may be closed between two uses. Holding the `Arc<File>` keeps it open.
pub(super) struct Descriptor {
    id: u64,
    inode: Inode,
    /// The data directory's marker that the page cache can be trusted; `None` if the directory is
    /// read-only.
    trust_file: Option<PathBuf>,
    cache: Arc<DescriptorCache>,
    /// Locked before the cache's lock, never after it.
    state: Mutex<State>,
}

struct State {
    /// The path for reopening the file; `None` once the file is unlinked.
    path: Option<PathBuf>,
    file: Option<Arc<File>>,
    /// Present only while `file` is.
    map: Option<Map>,
    /// Whether the file was used since the clock hand last passed it.
    used: bool,
    /// The number of completed writes, and how many of them an fsync has covered.
    writes: u64,
    writes_synced: u64,
    /// The error of a writeback or of an fsync before closing, which the next
    /// [`Descriptor::sync`] returns.
    sync_error: Option<io::Error>,
}

impl Descriptor {
    /// Wraps `file`, which was opened at the absolute `path`.
    pub(super) fn new(
        cache: &Arc<DescriptorCache>,
        (file, inode): (File, Inode),
        path: PathBuf,
        trust_file: Option<PathBuf>,
    ) -> Arc<Self> {
        let descriptor = Arc::new(Self {
            id: cache.next_id.fetch_add(1, Ordering::Relaxed),
            inode,
            trust_file,
            cache: Arc::clone(cache),
            state: Mutex::new(State {
                path: Some(path),
                file: Some(Arc::new(file)),
                map: None,
                used: true,
                writes: 0,
                writes_synced: 0,
                sync_error: None,
            }),
        });
        cache.insert(&descriptor);
        descriptor
    }

    /// A number that counts the files that this process has opened.
    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// Returns the file, reopening it if necessary. Fails with `NotFound` if it was closed and its
    /// path no longer leads to it.
    pub(super) fn get(self: &Arc<Self>) -> io::Result<Arc<File>> {
        let mut state = self.lock();
        state.used = true;
        if let Some(file) = &state.file {
            return Ok(Arc::clone(file));
        }
        let path = state.path.as_ref().ok_or(io::ErrorKind::NotFound)?;
        let file = Arc::new(open_existing(path, self.trust_file.is_none())?);
        let metadata = file.metadata()?;
        if (metadata.dev(), metadata.ino()) != self.inode {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.file = Some(Arc::clone(&file));
        self.cache.insert(self);
        drop(state);
        self.cache.evict();
        Ok(file)
    }

    /// Returns the file if it is open.
    pub(super) fn get_if_open(&self) -> Option<Arc<File>> {
        self.lock().file.clone()
    }

    /// Runs `write`. The file then stays open until it has been synced.
    pub(super) fn write<T>(
        self: &Arc<Self>,
        write: impl FnOnce(&File) -> io::Result<T>,
    ) -> io::Result<T> {
        let file = self.get()?;
        let result = write(&file);
        // Counted afterwards: an fsync that began during the write may not cover it.
        self.lock().writes += 1;
        result
    }

    /// Fsyncs the file's data. Blocks on the device.
    pub(super) fn sync(self: &Arc<Self>) -> io::Result<()> {
        let file = self.get()?;
        let writes = {
            let mut state = self.lock();
            state.sync_error.take().map_or(Ok(state.writes), Err)?
        };
        self.sync_data(&file)?;
        let mut state = self.lock();
        state.sync_error.take().map_or(Ok(()), Err)?;
        state.writes_synced = state.writes_synced.max(writes);
        Ok(())
    }

    /// Submits the dirty pages of `range` to the device. Makes nothing durable.
    pub(super) fn start_writeback(&self, range: Range<u64>) {
        // A closed file has no unsynced writes.
        if let Some(file) = self.get_if_open()
            && let Err(error) = os::start_writeback(&file, range)
        {
            self.writeback_failed(error);
        }
    }

    /// Waits until the device has completed the submitted writes of `range`. Makes nothing durable.
    pub(super) fn await_writeback(&self, range: Range<u64>) {
        if let Some(file) = self.get_if_open()
            && let Err(error) = os::await_writeback(&file, range)
        {
            self.writeback_failed(error);
        }
    }

    /// Keeps `error` for the next fsync, unless it only says that the call is not available.
    fn writeback_failed(&self, error: io::Error) {
        if matches!(
            error.raw_os_error(),
            Some(libc::EIO | libc::ENOSPC | libc::EDQUOT)
        ) {
            self.invalidate_page_cache();
            self.lock().sync_error.get_or_insert(error);
        }
    }

    /// Returns a map of at least `end` bytes, calling `create` if there is none.
    pub(super) fn map(
        self: &Arc<Self>,
        end: u64,
        create: impl FnOnce(&File) -> io::Result<Map>,
    ) -> io::Result<Map> {
        let file = self.get()?;
        let mut state = self.lock();
        match &state.map {
            Some(map) if map.capacity() >= end => Ok(map.clone()),
            Some(_) | None => Ok(state.map.insert(create(&file)?).clone()),
        }
    }

    /// Records that the file was renamed to `path`, or unlinked if that is `None`.
    pub(super) fn set_path(&self, path: Option<PathBuf>) {
        self.lock().path = path;
    }

    /// Whether the file at `path`, which has the same inode number, is this file. The number of a
    /// closed file is reused if the file is removed.
    pub(super) fn is_at(&self, path: &Path) -> bool {
        let state = self.lock();
        state.file.is_some() || state.path.as_deref() == Some(path)
    }

    /// Closes the file unless it is in use or was used recently. A file with unsynced writes is
    /// closed only if `may_sync`, after an fsync on this thread.
    fn try_close(&self, may_sync: bool) {
        let state = &mut *self.lock();
        let was_used = std::mem::take(&mut state.used);
        let Some(file) = &state.file else { return };
        if was_used || Arc::strong_count(file) > 1 || state.sync_error.is_some() {
            return;
        }
        if state.writes_synced < state.writes {
            if !may_sync {
                return;
            }
            if let Err(error) = self.sync_data(file) {
                state.sync_error = Some(error);
                return;
            }
            state.writes_synced = state.writes;
        }
        (state.file, state.map) = (None, None);
        self.cache.lock().open.remove(&self.id);
    }

    fn sync_data(&self, file: &File) -> io::Result<()> {
        file.sync_data()
            .inspect_err(|_| self.invalidate_page_cache())
    }

    /// Done here, because the process may be killed before the engine sees the failure.
    fn invalidate_page_cache(&self) {
        let _ = self.trust_file.as_ref().map(std::fs::remove_file);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        self.cache.lock().open.remove(&self.id);
    }
}

/// The descriptors whose file is open.
pub(super) struct DescriptorCache {
    open_max: usize,
    next_id: AtomicU64,
    clock: Mutex<Clock>,
}

#[derive(Default)]
struct Clock {
    open: BTreeMap<u64, Weak<Descriptor>>,
    /// The id at which the search for a file to close continues.
    hand: u64,
}

impl DescriptorCache {
    pub(super) fn new(open_max: usize) -> Arc<Self> {
        Arc::new(Self {
            open_max,
            next_id: AtomicU64::new(0),
            clock: Mutex::default(),
        })
    }

    /// Closes files until at most `open_max` are open, or all of them are in use. The first round
    /// clears the `used` flags. Only the third one fsyncs, which throttles a writer that creates
    /// files faster than they are synced.
    pub(super) fn evict(&self) {
        let count = self.lock().open.len();
        for step in 0..3 * count {
            let Some(next) = self.next_candidate() else {
                return;
            };
            if let Some(descriptor) = next.upgrade() {
                descriptor.try_close(step >= 2 * count);
            }
        }
    }

    /// Drops the large maps that were hardly read since the last call. Views keep theirs.
    pub(super) fn release_idle_maps(&self) {
        let open = Vec::from_iter(self.lock().open.values().cloned());
        for descriptor in open.iter().filter_map(Weak::upgrade) {
            descriptor.lock().map.take_if(|map| map.is_idle());
        }
    }

    /// Advances the clock hand; `None` if no file needs to be closed.
    fn next_candidate(&self) -> Option<Weak<Descriptor>> {
        let Clock { open, hand } = &mut *self.lock();
        if open.len() <= self.open_max {
            return None;
        }
        let (id, next) = open.range(*hand..).next().or(open.first_key_value())?;
        *hand = id + 1;
        Some(Weak::clone(next))
    }

    fn insert(&self, descriptor: &Arc<Descriptor>) {
        let entry = Arc::downgrade(descriptor);
        self.lock().open.insert(descriptor.id, entry);
    }

    fn lock(&self) -> MutexGuard<'_, Clock> {
        self.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Opens the file at `path`. A file without write permission is opened for reading; writes to it
/// then fail with `ReadOnly`.
pub(super) fn open_existing(path: &Path, read_only: bool) -> io::Result<File> {
    match OpenOptions::new().read(true).write(!read_only).open(path) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EACCES | libc::EROFS)) => {
            File::open(path)
        }
        opened => opened,
    }
}

#[cfg(test)]
mod tests;
