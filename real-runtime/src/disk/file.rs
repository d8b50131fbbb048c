//! An open file that grows at its end.
//!
//! Its length is published after the bytes are in the page cache, so a reader that sees the
//! length sees the bytes. Space is reserved ahead of a file that grows fast; the reservation
//! never shows in its length.

use std::fs;
use std::future::Future;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use highwater_log::PAGE_CACHE_TRUST_FILE;
use highwater_runtime::{DiskError, DiskErrorKind, File};

use super::error::disk_error;
use super::files::{Inode, OpenFiles, Removed};
use super::map::Map;
use super::{RealDisk, lost_job};

/// A file earns reserved space when this much was appended to it since it was opened.
const RESERVE_AFTER_BYTES: u64 = 1024 * 1024;
/// One reservation is the bytes appended so far divided by this, within the bounds below. So many
/// files of middling size do not take a multiple of their bytes.
const RESERVE_SHARE: u64 = 8;
const RESERVE_STEP_BYTES_MIN: u64 = 1024 * 1024;
const RESERVE_STEP_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Nothing is reserved when the disk has less free space than this: others need it more.
const RESERVE_FREE_BYTES_MIN: u64 = 2 * 1024 * 1024 * 1024;
/// Nothing is reserved when more files than this are open: it would cost more than it gains.
const RESERVE_FILES_MAX: usize = 2_000;
/// Bytes behind a prefetched range that are brought into memory as well.
const AHEAD_BYTES: u64 = 1024 * 1024;
/// Bytes of one request to read ahead: no more than any kernel's default window.
const READ_AHEAD_STEP_BYTES: usize = 128 * 1024;
/// Parts of one vectored write. Source: `IOV_MAX`.
const PARTS_MAX: usize = 1024;

/// An open file. Clones share it, and so do two opens of one file.
#[derive(Clone)]
pub struct RealFile {
    inner: Arc<FileInner>,
    disk: RealDisk,
}

pub(super) struct FileInner {
    file: fs::File,
    path: String,
    inode: Inode,
    /// The visible length; stored with release after the bytes are in the page cache.
    len: AtomicU64,
    sealed: AtomicBool,
    /// A write failed half-way: what is behind `len` is unknown and must stay for recovery.
    failed: AtomicBool,
    read_only: bool,
    writer: Mutex<WriterState>,
    map: Mutex<Option<Map>>,
    files: Arc<OpenFiles>,
    /// The last field, so that it is dropped after `file` and `map`.
    removed: Mutex<Option<Removed>>,
}

struct WriterState {
    appended: u64,
    reserved_to: u64,
}

impl FileInner {
    pub(super) fn new(
        file: fs::File,
        path: &str,
        inode: Inode,
        (len, allocated): (u64, u64),
        read_only: bool,
        files: &Arc<OpenFiles>,
    ) -> Self {
        // A killed process did not give its reserved space back. A smaller surplus may come from
        // the file system itself.
        let is_reserved = !read_only && allocated > len + RESERVE_STEP_BYTES_MIN / 2;
        let writer = WriterState {
            appended: 0,
            reserved_to: if is_reserved { allocated } else { 0 },
        };
        Self {
            file,
            path: path.to_owned(),
            inode,
            len: AtomicU64::new(len),
            sealed: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            read_only,
            writer: Mutex::new(writer),
            map: Mutex::new(None),
            files: Arc::clone(files),
            removed: Mutex::default(),
        }
    }

    /// The file has lost its name. `removed` is kept until the file is closed.
    pub(super) fn is_removed(&self, removed: Removed) {
        let mut slot = self.removed.lock().unwrap_or_else(PoisonError::into_inner);
        *slot = Some(removed);
    }

    fn error(&self, op: &'static str, error: &io::Error) -> DiskError {
        disk_error(op, &self.path, error)
    }

    /// Whether a write failed half-way.
    pub(super) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    /// Writers hold this for a system call or two, never longer.
    fn writer(&self) -> MutexGuard<'_, WriterState> {
        self.writer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Refuses to change a file of a folder that is open for reading only.
    fn may_change(&self, op: &'static str) -> Result<(), DiskError> {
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

    /// A map that shows `[position, position + len)`, which must lie below the file's length.
    fn map(&self, position: u64, len: usize) -> Result<Map, DiskError> {
        let committed = self.len.load(Ordering::Acquire);
        let end = position
            .checked_add(len as u64)
            .expect("a range below the file's end");
        assert!(
            end <= committed,
            "range end {end} is past the file's {committed} bytes"
        );
        let mut map = self.map.lock().unwrap_or_else(PoisonError::into_inner);
        match &*map {
            Some(map) if map.capacity() >= end => Ok(map.clone()),
            Some(_) | None => {
                let sealed = self.sealed.load(Ordering::Relaxed) || self.read_only;
                let new = Map::new(&self.file, committed, sealed);
                let new = new.map_err(|error| self.error("view", &error))?;
                Ok(map.insert(new).clone())
            }
        }
    }

    /// Asks the device for `range` without waiting for it. Only a hint: nothing fails.
    fn read_ahead(&self, range: Range<u64>) {
        // The kernel shortens a request to what the device takes at once, so ask in small steps.
        for at in range.clone().step_by(READ_AHEAD_STEP_BYTES) {
            let len = (range.end - at).min(READ_AHEAD_STEP_BYTES as u64) as usize;
            let Ok(at) = i64::try_from(at) else { return };
            // SAFETY: a plain system call on a descriptor that `self.file` keeps open.
            unsafe { libc::readahead(self.file.as_raw_fd(), at, len) };
        }
    }

    /// Reserves space behind `end` for a file that grows fast. Only a hint: nothing fails.
    fn reserve(&self, writer: &mut WriterState, end: u64, root: &std::path::Path) {
        if writer.appended < RESERVE_AFTER_BYTES || end < writer.reserved_to {
            return;
        }
        let free = super::files::free_bytes(root).unwrap_or(0);
        let step = writer.appended / RESERVE_SHARE;
        let step = step.clamp(RESERVE_STEP_BYTES_MIN, RESERVE_STEP_BYTES_MAX);
        // Set before the checks below: after a refusal, too, the next try waits for a step's worth
        // of appends.
        writer.reserved_to = end + step;
        if free < RESERVE_FREE_BYTES_MIN || self.files.count() > RESERVE_FILES_MAX {
            return;
        }
        let (Ok(start), Ok(len)) = (i64::try_from(end), i64::try_from(step)) else {
            return;
        };
        // SAFETY: a plain system call on a descriptor that `self.file` keeps open.
        let _ = unsafe {
            libc::fallocate(self.file.as_raw_fd(), libc::FALLOC_FL_KEEP_SIZE, start, len)
        };
    }
}

impl Drop for FileInner {
    fn drop(&mut self) {
        let (len, path) = (self.len.load(Ordering::Acquire), &self.path);
        let writer = self
            .writer
            .get_mut()
            .unwrap_or_else(PoisonError::into_inner);
        if writer.reserved_to > len && !self.failed.load(Ordering::Acquire) {
            // Gives reserved space back. A removed file gives it back by itself.
            if let Err(error) = self.file.set_len(len) {
                debug_assert!(
                    false,
                    "cannot give the reserved space of {path:?} back: {error}"
                );
            }
        }
        self.files.forget(self.inode, self);
    }
}

impl RealFile {
    pub(super) fn new(inner: Arc<FileInner>, disk: RealDisk) -> Self {
        Self { inner, disk }
    }
}

impl File for RealFile {
    fn len(&self) -> u64 {
        self.inner.len.load(Ordering::Acquire)
    }

    fn append(&self, parts: &[&[u8]]) -> Result<u64, DiskError> {
        let inner = &*self.inner;
        inner.may_change("append")?;
        let mut writer = inner.writer();
        let start = inner.len.load(Ordering::Acquire);
        let added = match write_all_at(&inner.file, parts, start) {
            Ok(added) => added,
            Err(error) => {
                let error = inner.error("append", &error);
                // A full disk may have taken a part. Once that is cut off, the file is as it was.
                let cut = || inner.file.set_len(start).is_ok();
                if error.kind == DiskErrorKind::Full && !cut() {
                    inner.failed.store(true, Ordering::Release);
                    let kind = DiskErrorKind::Failed("full, and cannot be cut back".to_owned());
                    return Err(DiskError { kind, ..error });
                }
                if error.kind != DiskErrorKind::Full {
                    inner.failed.store(true, Ordering::Release);
                }
                writer.reserved_to = start;
                return Err(error);
            }
        };
        let end = start + added;
        writer.appended += added;
        inner.len.store(end, Ordering::Release);
        inner.reserve(&mut writer, end, &self.disk.inner.root);
        Ok(start)
    }

    fn rewrite(&self, position: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let inner = &*self.inner;
        inner.may_change("rewrite")?;
        let _writer = inner.writer();
        let (end, len) = (position + bytes.len() as u64, self.len());
        assert!(
            end <= len,
            "rewrite end {end} is past the file's {len} bytes"
        );
        let written = inner.file.write_all_at(bytes, position);
        written.map_err(|error| inner.error("rewrite", &error))
    }

    fn read_at(&self, position: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let available = self.len().saturating_sub(position);
        let wanted = into
            .len()
            .min(usize::try_from(available).unwrap_or(usize::MAX));
        let mut filled = 0;
        while filled < wanted {
            let at = position + filled as u64;
            match self.inner.file.read_at(&mut into[filled..wanted], at) {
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
        let map = self.inner.map(position, len)?;
        // Reading a mapped byte that the device cannot give would end the process. `populate`
        // answers an error instead.
        if !map.is_resident(position, len) {
            let populated = map.populate(position, len);
            populated.map_err(|error| self.inner.error("view", &error))?;
        }
        Ok(map.view(position, len))
    }

    fn prefetch(
        &self,
        position: u64,
        len: usize,
    ) -> Option<impl Future<Output = Result<(), DiskError>> + 'static + use<>> {
        if len == 0 {
            return None;
        }
        // If the file cannot be mapped, a view of it fails, too, and says why.
        let map = self.inner.map(position, len).ok()?;
        let end = position + len as u64;
        // The file may have outgrown the map.
        let ahead = end..self.len().min(map.capacity()).min(end + AHEAD_BYTES);
        let inner = Arc::clone(&self.inner);
        if map.is_resident(position, len) {
            // A reader that goes on in order finds the next bytes on their way.
            if !ahead.is_empty() && !map.is_resident(ahead.end - 1, 1) {
                drop(self.disk.inner.readers.run(move || inner.read_ahead(ahead)));
            }
            return None;
        }
        let done = self.disk.inner.readers.run(move || {
            // Ask the device for the whole range before waiting for any of it.
            inner.read_ahead(position..ahead.end);
            map.populate(position, len)
                .map_err(|error| inner.error("prefetch", &error))
        });
        Some(async move {
            done.await
                .unwrap_or_else(|lost| Err(lost_job("prefetch", lost)))
        })
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        let inner = &*self.inner;
        inner.may_change("truncate")?;
        let mut writer = inner.writer();
        let before = inner.len.load(Ordering::Acquire);
        assert!(
            len <= before,
            "truncate to {len} would lengthen a file of {before} bytes"
        );
        // The length goes first: from now on no new view reaches into the part that is cut.
        inner.len.store(len, Ordering::Release);
        inner
            .file
            .set_len(len)
            .map_err(|error| inner.error("truncate", &error))?;
        writer.reserved_to = len;
        Ok(())
    }

    fn sync(&self) -> impl Future<Output = Result<(), DiskError>> + 'static {
        let (inner, disk) = (Arc::clone(&self.inner), self.disk.clone());
        let done = self.disk.syncs_of(&inner.path).run(move || {
            inner.file.sync_data().map_err(|error| {
                // This file says that the page cache can be trusted. It is removed here, because
                // the process may be killed before the waiting task learns of the failure.
                let _ = fs::remove_file(disk.absolute(PAGE_CACHE_TRUST_FILE));
                inner.error("sync", &error)
            })
        });
        async move {
            done.await
                .unwrap_or_else(|lost| Err(lost_job("sync", lost)))
        }
    }

    fn seal(&self) -> Result<(), DiskError> {
        let inner = &*self.inner;
        inner.may_change("seal")?;
        let mut writer = inner.writer();
        inner.sealed.store(true, Ordering::Relaxed);
        let len = inner.len.load(Ordering::Acquire);
        if writer.reserved_to > len {
            inner
                .file
                .set_len(len)
                .map_err(|error| inner.error("seal", &error))?;
            writer.reserved_to = len;
        }
        Ok(())
    }
}

/// Writes all of `parts` from `start` on; answers how many bytes that were.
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
    use highwater_runtime::Disk;

    use super::*;

    #[test]
    fn a_file_opened_again_after_a_torn_append_shows_the_torn_bytes() {
        let folder = tempfile::tempdir().expect("a folder");
        let disk = RealDisk::open(folder.path()).expect("nobody else has it");
        let file = disk.create("log").expect("an empty folder");
        file.append(&[b"whole"]).expect("space");
        // What a device leaves when it takes a part of a write and then fails.
        let torn = file.inner.file.write_all_at(b"to", 5);
        torn.expect("space");
        file.inner.failed.store(true, Ordering::Release);

        let again = disk.open("log").expect("it is there");
        assert_eq!((file.len(), again.len()), (5, 7));
        drop(file);
        assert_eq!(disk.open("log").map(|file| file.len()), Ok(7));
    }

    #[test]
    fn bytes_that_the_device_does_not_give_are_an_error_and_not_the_end() {
        let folder = tempfile::tempdir().expect("a folder");
        let disk = RealDisk::open(folder.path()).expect("nobody else has it");
        let file = disk.create("log").expect("an empty folder");
        file.append(&[&[1; 100_000]]).expect("space");
        // In a map, a page past the file's end fails as one on a bad sector does.
        file.inner.file.set_len(10).expect("it is open");
        assert_eq!(file.view(0, 10).map(|view| view.len()), Ok(10));
        let lost = file.view(90_000, 10);
        let lost = lost.expect_err("touching it would end this process");
        assert!(matches!(lost.kind, DiskErrorKind::Failed(_)), "{lost}");
    }
}
