//! An open, append-only file.
//!
//! The length is published after the bytes are in the page cache, so a reader that sees the length
//! also sees the bytes. Space is not preallocated: `fallocate` waits for the device while it
//! holds the lock that appends need.

use std::fs;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use highwater_runtime::{DiskError, DiskErrorKind, DiskFuture, FileBackend};

use super::descriptor::Descriptor;
use super::error::disk_error;
use super::files::{Inode, OpenFiles, Removed};
use super::map::Map;
use super::{RealDisk, lost_job};

/// Readahead after a prefetched range covers twice its length, within these bounds.
const AHEAD_BYTES_MIN: u64 = 1024 * 1024;
const AHEAD_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// A prefetch of at least this length is taken for part of a sequential scan.
const SEQUENTIAL_BYTES_MIN: usize = 512 * 1024;
/// The size of a huge page, where [`Map::prefer_huge_pages`] has an effect.
const HUGE_PAGE_BYTES: u64 = 2 * 1024 * 1024;
/// Maximum buffers in one vectored write. Source: `IOV_MAX`.
const PARTS_MAX: usize = 1024;

/// An open file. Clones share state, and so do separate opens of the same file.
#[derive(Clone)]
pub struct RealFile {
    inner: Arc<FileInner>,
    disk: RealDisk,
}

pub(super) struct FileInner {
    pub(super) descriptor: Arc<Descriptor>,
    path: String,
    inode: Inode,
    /// The visible length; stored with release after the bytes are in the page cache.
    len: AtomicU64,
    writeback: super::writeback::Progress,
    sealed: AtomicBool,
    /// Set after a partial write: the bytes after `len` are unknown and must be kept for recovery.
    failed: AtomicBool,
    /// Set while a job reads ahead of a reader whose own range was cached.
    is_reading_ahead: AtomicBool,
    read_only: bool,
    /// Held while the file is modified, for at most a system call or two.
    writer: Mutex<()>,
    files: Arc<OpenFiles>,
    /// The last field, so that it is dropped after `descriptor`.
    removed: Mutex<Option<Removed>>,
}

impl FileInner {
    pub(super) fn new(
        descriptor: Arc<Descriptor>,
        path: &str,
        inode: Inode,
        len: u64,
        read_only: bool,
        files: &Arc<OpenFiles>,
    ) -> Self {
        Self {
            descriptor,
            path: path.to_owned(),
            inode,
            len: AtomicU64::new(len),
            writeback: super::writeback::Progress::new(len),
            sealed: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            is_reading_ahead: AtomicBool::new(false),
            read_only,
            writer: Mutex::default(),
            files: Arc::clone(files),
            removed: Mutex::default(),
        }
    }

    /// Records that the file was unlinked. `removed` keeps it open until the last handle is
    /// dropped.
    pub(super) fn set_removed(&self, removed: Option<Removed>) {
        self.descriptor.set_path(None);
        let mut slot = self.removed.lock().unwrap_or_else(PoisonError::into_inner);
        *slot = removed;
    }

    fn error(&self, op: &'static str, error: &io::Error) -> DiskError {
        disk_error(op, &self.path, error)
    }

    /// Whether a write failed partway.
    pub(super) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    fn writer(&self) -> MutexGuard<'_, ()> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails with `ReadOnly` if the data directory was opened read-only.
    fn check_writable(&self, op: &'static str) -> Result<(), DiskError> {
        if self.read_only {
            let path = self.path.clone();
            return Err(DiskError {
                op,
                path,
                kind: DiskErrorKind::ReadOnly,
            });
        }
        Ok(())
    }

    /// Returns a map that covers `[position, position + len)`, within the file's `committed` bytes.
    fn map(&self, position: u64, len: usize, committed: u64) -> Result<Map, DiskError> {
        let end = position
            .checked_add(len as u64)
            .expect("a range below the file's end");
        assert!(
            end <= committed,
            "range end {end} is past the file's {committed} bytes"
        );
        let sealed = self.sealed.load(Ordering::Relaxed) || self.read_only;
        let create = |file: &fs::File| Map::new(file, committed, sealed);
        let map = self.descriptor.map(end, create);
        map.map_err(|error| self.error("view", &error))
    }

    /// Changes the length of the file on disk.
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.descriptor.write(|file| file.set_len(len))
    }

    /// Loads `range` for a sequential reader, in huge pages where the kernel and the file system
    /// support them. That takes a tenth of the CPU time of base pages. Errors are ignored.
    fn load_huge_pages(&self, map: &Map, range: Range<u64>) {
        map.prefer_huge_pages();
        let mut at = range.start;
        while at < range.end {
            let end = range.end.min((at + 1).next_multiple_of(HUGE_PAGE_BYTES));
            // A page fault reads this huge page and starts to read the next. Without huge pages it
            // reads little, and `read_ahead` requests the rest.
            if map.populate(&self.descriptor, at, 1).is_err() {
                return;
            }
            self.read_ahead(at..end);
            at = end;
        }
    }

    /// Starts asynchronous readahead of `range`. Best effort: errors are ignored.
    fn read_ahead(&self, range: Range<u64>) {
        if let Ok(file) = self.descriptor.get() {
            crate::os::read_ahead(&file, range);
        }
    }
}

impl Drop for FileInner {
    fn drop(&mut self) {
        self.files.forget(self.inode, self);
    }
}

impl RealFile {
    pub(super) fn new(inner: Arc<FileInner>, disk: RealDisk) -> Self {
        Self { inner, disk }
    }
}

impl FileBackend for RealFile {
    fn len(&self) -> u64 {
        self.inner.len.load(Ordering::Acquire)
    }

    fn append(&self, parts: &[&[u8]]) -> Result<u64, DiskError> {
        let inner = &*self.inner;
        inner.check_writable("append")?;
        let _writer = inner.writer();
        let start = inner.len.load(Ordering::Acquire);
        let written = inner
            .descriptor
            .write(|file| write_all_at(file, parts, start));
        let added = match written {
            Ok(added) => added,
            Err(error) => {
                let error = inner.error("append", &error);
                // A full disk may leave a partial write. Truncating it restores the file.
                let cut = || inner.set_len(start).is_ok();
                if error.kind == DiskErrorKind::Full && !cut() {
                    inner.failed.store(true, Ordering::Release);
                    let kind = DiskErrorKind::Failed("disk full; truncation failed".to_owned());
                    return Err(DiskError { kind, ..error });
                }
                if error.kind != DiskErrorKind::Full {
                    inner.failed.store(true, Ordering::Release);
                }
                return Err(error);
            }
        };
        let end = start + added;
        inner.len.store(end, Ordering::Release);
        let writeback = &self.disk.inner.writeback;
        writeback.on_append(&inner.descriptor, &inner.writeback, end);
        Ok(start)
    }

    fn skip_writeback(&self) {
        self.inner.writeback.skip_until_sync();
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let inner = &*self.inner;
        inner.check_writable("write")?;
        let _writer = inner.writer();
        let (end, len) = (position + bytes.len() as u64, self.len());
        assert!(
            position <= len,
            "position {position} is past the file's {len} bytes"
        );
        let written = inner
            .descriptor
            .write(|file| file.write_all_at(bytes, position));
        match written {
            Ok(()) => inner.len.store(len.max(end), Ordering::Release),
            Err(_) if end > len => inner.failed.store(true, Ordering::Release),
            Err(_) => {}
        }
        written.map_err(|error| inner.error("write", &error))
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let available = self.len().saturating_sub(position);
        let wanted = into
            .len()
            .min(usize::try_from(available).unwrap_or(usize::MAX));
        let file = self.inner.descriptor.get();
        let file = file.map_err(|error| self.inner.error("read_at", &error))?;
        let mut filled = 0;
        while filled < wanted {
            let at = position + filled as u64;
            match file.read_at(&mut into[filled..wanted], at) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(self.inner.error("read_at", &error)),
            }
        }
        Ok(filled)
    }

    fn view(&self, position: u64, len: usize) -> Result<Bytes, DiskError> {
        if len == 0 {
            return Ok(Bytes::new());
        }
        let map = self.inner.map(position, len, self.len())?;
        // Touching a mapped page that the device cannot read raises SIGBUS. `populate` returns an
        // error instead.
        if !map.is_resident(position, len) {
            let populated = map.populate(&self.inner.descriptor, position, len);
            populated.map_err(|error| self.inner.error("view", &error))?;
        }
        Ok(map.view(position, len))
    }

    fn prefetch(&self, position: u64, len: usize) -> Option<DiskFuture> {
        let committed = self.len();
        let len = committed.saturating_sub(position).min(len as u64) as usize;
        if len == 0 {
            return None;
        }
        // If the file cannot be mapped, the later `view` also fails and reports the error.
        let map = self.inner.map(position, len, committed).ok()?;
        let end = position + len as u64;
        let ahead_len = (2 * len as u64).clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX);
        // The file may have outgrown the map.
        let ahead = end..self.len().min(map.capacity()).min(end + ahead_len);
        let is_sequential = len >= SEQUENTIAL_BYTES_MIN;
        let inner = Arc::clone(&self.inner);
        if map.is_resident(position, len) {
            if !ahead.is_empty()
                && !map.is_resident(ahead.end - 1, 1)
                && !inner.is_reading_ahead.swap(true, Ordering::Relaxed)
            {
                drop(self.disk.inner.readers.run(move || {
                    if is_sequential || map.prefers_huge_pages() {
                        inner.load_huge_pages(&map, ahead)
                    } else {
                        inner.read_ahead(ahead)
                    }
                    inner.is_reading_ahead.store(false, Ordering::Relaxed);
                }));
            }
            return None;
        }
        let done = self.disk.inner.readers.run(move || {
            if is_sequential || map.prefers_huge_pages() {
                inner.load_huge_pages(&map, position..end)
            } else {
                // Issue reads for the whole range before waiting for any of it.
                inner.read_ahead(position..ahead.end)
            }
            map.populate(&inner.descriptor, position, len)
                .map_err(|error| inner.error("prefetch", &error))
        });
        Some(Box::pin(async move {
            done.await
                .unwrap_or_else(|lost| Err(lost_job("prefetch", lost)))
        }))
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        let inner = &*self.inner;
        inner.check_writable("truncate")?;
        let _writer = inner.writer();
        let before = inner.len.load(Ordering::Acquire);
        assert!(
            len <= before,
            "truncate to {len} would lengthen a file of {before} bytes"
        );
        // Update the length first, so that no new view reaches into the truncated range.
        inner.len.store(len, Ordering::Release);
        inner
            .set_len(len)
            .map_err(|error| inner.error("truncate", &error))
    }

    fn sync(&self) -> DiskFuture {
        self.inner.writeback.on_sync(self.len());
        // The clone of the disk keeps the data directory locked until the job has run.
        let file = self.clone();
        let done = self.disk.sync_pool_for(&self.inner.path).run(move || {
            let file = file;
            let synced = file.inner.descriptor.sync();
            synced.map_err(|error| file.inner.error("sync", &error))
        });
        Box::pin(async move {
            done.await
                .unwrap_or_else(|lost| Err(lost_job("sync", lost)))
        })
    }

    fn seal(&self) -> Result<(), DiskError> {
        let inner = &*self.inner;
        inner.check_writable("seal")?;
        inner.sealed.store(true, Ordering::Relaxed);
        Ok(())
    }
}

/// Writes all of `parts` at position `start` and returns the number of bytes written.
fn write_all_at(file: &fs::File, parts: &[&[u8]], start: u64) -> io::Result<u64> {
    if let [one] = parts {
        file.write_all_at(one, start)?;
        return Ok(one.len() as u64);
    }
    let mut at = start;
    for group in parts.chunks(PARTS_MAX) {
        let mut slices: Vec<IoSlice<'_>> = group.iter().map(|part| IoSlice::new(part)).collect();
        let mut slices = &mut slices[..];
        IoSlice::advance_slices(&mut slices, 0);
        while !slices.is_empty() {
            match write_vectored_at(file, slices, at) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => {
                    at += count as u64;
                    IoSlice::advance_slices(&mut slices, count);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(at - start)
}

fn write_vectored_at(file: &fs::File, slices: &[IoSlice<'_>], at: u64) -> io::Result<usize> {
    let at = i64::try_from(at).map_err(|_| io::ErrorKind::FileTooLarge)?;
    let count = i32::try_from(slices.len()).expect("a group has at most PARTS_MAX parts");
    // SAFETY: `IoSlice` has the layout of `iovec`, and each slice lives through the call.
    let written = unsafe { libc::pwritev(file.as_raw_fd(), slices.as_ptr().cast(), count, at) };
    usize::try_from(written).map_err(|_| io::Error::last_os_error())
}

#[cfg(test)]
mod tests {
    use highwater_runtime::DiskBackend;

    use super::*;

    #[test]
    fn reopening_after_a_torn_append_exposes_the_torn_bytes() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::open(dir.path()).expect("the directory is not locked");
        let file = disk.create_file("log").expect("an empty directory");
        file.append(&[b"whole"]).expect("the disk has space");
        // Simulate a device that fails after a partial write.
        let torn = file
            .inner
            .descriptor
            .write(|file| file.write_all_at(b"to", 5));
        torn.expect("the disk has space");
        file.inner.failed.store(true, Ordering::Release);

        let again = disk.open("log").expect("the file exists");
        assert_eq!((file.len(), again.len()), (5, 7));
        drop(file);
        assert_eq!(disk.open("log").map(|file| file.len()), Ok(7));
    }

    #[test]
    fn an_unreadable_page_is_an_error_not_a_sigbus() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::open(dir.path()).expect("the directory is not locked");
        let file = disk.create_file("log").expect("an empty directory");
        file.append(&[&[1; 100_000]]).expect("the disk has space");
        // A mapped page past the end of the file fails like a page on a bad sector.
        file.inner.set_len(10).expect("it is open");
        assert_eq!(file.view(0, 10).map(|view| view.len()), Ok(10));
        let lost = file.view(90_000, 10);
        let lost = lost.expect_err("touching the page would raise SIGBUS");
        assert!(matches!(lost.kind, DiskErrorKind::Failed(_)), "{lost}");
    }
}
