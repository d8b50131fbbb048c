//! The index store: an ordered key-value store in RocksDB. Only this file and `kv/` call RocksDB's
//! C API.
//!
//! RocksDB's write-ahead log is disabled, because the store can be rebuilt from the partition logs.
//! A flush writes the whole store to fsynced files. A crash keeps all writes up to some flush and
//! none after it, since a single column family flushes its memtables in order.

mod objects;
mod write_queue;

use std::ffi::{CString, c_char};
use std::os::unix::ffi::OsStrExt;
use std::ptr::{self, NonNull};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{DiskBackend, DiskError, DiskErrorKind, KvBackend, KvError, KvOp};
use librocksdb_sys as ffi;

use crate::blocking::Blocking;
use crate::disk::RealDisk;
use crate::rlimit::limit_of;
use objects::{Batch, Options, Settings, non_null, take_error};
use write_queue::WriteQueue;

/// Free space required before RocksDB may write: two full write buffers, their compaction, and
/// headroom for other writers. Debian builds RocksDB with assertions enabled, and one of them
/// aborts the process when RocksDB reuses a file after a failed write. An index is not worth a
/// crash, so RocksDB is never asked to write to a nearly full disk.
const FREE_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// The minimum file size limit (`RLIMIT_FSIZE`), for the same reason: RocksDB's tables grow to a
/// little over 64 MiB.
const FILE_BYTES_MIN: u64 = 256 * 1024 * 1024;

/// An open RocksDB. Clones share it; the last one closes it.
#[derive(Clone)]
pub struct RealKv {
    store: Arc<Store>,
    writes: Arc<WriteQueue>,
    pool: Blocking,
}

/// Opens the store in `dir` of `disk`. A missing store reads as empty, and the first write
/// creates it: that costs nine syncs, and a broker needs no store before a segment is full.
///
/// # Errors
/// [`KvError::Corrupt`] when its files are not what this RocksDB wrote; [`KvError::Disk`] when
/// a disk operation fails or another process has the store open.
pub fn open(disk: &RealDisk, dir: &str) -> Result<RealKv, KvError> {
    let store = Store {
        location: Location {
            directory: dir.to_owned(),
            disk: disk.clone(),
        },
        db: OnceLock::new(),
    };
    if !matches!(disk.list(dir), Err(error) if error.kind == DiskErrorKind::NotFound) {
        store.get_or_create("open_kv")?;
    }
    let store = Arc::new(store);
    Ok(RealKv {
        writes: Arc::new(WriteQueue::new(&store)),
        store,
        pool: disk.pool().clone(),
    })
}

/// A store that may not exist on disk yet.
struct Store {
    location: Location,
    db: OnceLock<Db>,
}

impl Store {
    /// Returns the open store, creating it if it is missing. Calls must not overlap.
    fn get_or_create(&self, op: &'static str) -> Result<&Db, KvError> {
        self.location.check_writable(op)?;
        if let Some(db) = self.db.get() {
            return Ok(db);
        }
        let db = Db::open(self.location.clone())?;
        Ok(self.db.get_or_init(|| db))
    }

    /// Applies `batch` atomically. May block on the device.
    fn write(&self, batch: &[KvOp]) -> Result<(), KvError> {
        let db = self.get_or_create("write")?;
        let changes = Batch::new(batch);
        let mut error = ptr::null_mut();
        // SAFETY: all three are live objects of RocksDB.
        unsafe {
            let (raw, options) = (db.raw.as_ptr(), db.options.write.as_ptr());
            ffi::rocksdb_write(raw, options, changes.raw.as_ptr(), &mut error);
        }
        take_error(error).map_err(|why| db.location.error("write", why))
    }
}

/// Removes the store in `dir` of `disk`, if there is one.
///
/// # Errors
/// [`KvError::Disk`] when the directory cannot be removed.
pub fn destroy(disk: &RealDisk, dir: &str) -> Result<(), KvError> {
    match disk.remove_dir(dir) {
        Ok(()) => Ok(()),
        Err(error) if error.kind == DiskErrorKind::NotFound => Ok(()),
        Err(error) => Err(KvError::Disk(error)),
    }
}

/// The open store; RocksDB is safe to call from many threads at once.
struct Db {
    raw: NonNull<ffi::rocksdb_t>,
    options: Options,
    /// The block cache and table settings, which the store refers to.
    #[expect(dead_code, reason = "must be dropped after the store")]
    settings: Settings,
    location: Location,
}

// SAFETY: `rocksdb_t` may be used from any thread, several at once; the options are never changed
// after they were created, and RocksDB only reads them. Source: RocksDB wiki, "Basic Operations",
// section Concurrency.
unsafe impl Send for Db {}
// SAFETY: as above.
unsafe impl Sync for Db {}

impl Db {
    fn open(keep: Location) -> Result<Self, KvError> {
        let absolute = keep.disk.absolute(&keep.directory);
        let path = CString::new(absolute.as_os_str().as_bytes()).expect("a path has no zero byte");
        let settings = Settings::new();
        let mut error = ptr::null_mut();
        // SAFETY: the settings and the path live through the call; RocksDB copies both.
        let raw = unsafe { ffi::rocksdb_open(settings.raw.as_ptr(), path.as_ptr(), &mut error) };
        take_error(error).map_err(|why| keep.open_error(why))?;
        Ok(Self {
            raw: NonNull::new(raw).expect("an open without an error gives a store"),
            options: Options::new(),
            settings,
            location: keep,
        })
    }
}

impl Drop for Db {
    fn drop(&mut self) {
        if self.location.check_writable("close_kv").is_err() {
            // Closing would flush the memtables to the full disk. Leak the store instead, which is
            // harmless: the process is about to exit, or continues without an index.
            return;
        }
        // SAFETY: this is the last reference, so no call is running and no iterator is alive.
        unsafe { ffi::rocksdb_close(self.raw.as_ptr()) };
    }
}

/// The store's location. `disk` keeps the data directory locked.
#[derive(Clone)]
struct Location {
    directory: String,
    disk: RealDisk,
}

impl Location {
    /// Rejects calls that might write while a write could fail: see [`FREE_BYTES_MIN`] and
    /// [`FILE_BYTES_MIN`].
    fn check_writable(&self, op: &'static str) -> Result<(), KvError> {
        let limit = limit_of(libc::RLIMIT_FSIZE);
        let kind = if self.disk.free_bytes().map_err(KvError::Disk)? < FREE_BYTES_MIN {
            DiskErrorKind::Full
        } else if limit.is_some_and(|limit| limit.rlim_cur < FILE_BYTES_MIN) {
            DiskErrorKind::SizeLimit
        } else {
            return Ok(());
        };
        let path = self.directory.clone();
        Err(KvError::Disk(DiskError { op, path, kind }))
    }

    /// Classifies an open error. An I/O error is a disk error, unless a file is missing. Anything
    /// else means that the files are not a valid store for this RocksDB version; their content can
    /// be rebuilt.
    fn open_error(&self, why: String) -> KvError {
        let missing_file = why.contains("No such file or directory");
        if why.starts_with("IO error") && !missing_file {
            self.disk_error("open_kv", why)
        } else {
            self.corrupt(why)
        }
    }

    fn error(&self, op: &'static str, why: String) -> KvError {
        if why.starts_with("Corruption") {
            self.corrupt(why)
        } else {
            self.disk_error(op, why)
        }
    }

    fn corrupt(&self, why: String) -> KvError {
        KvError::Corrupt {
            dir: self.directory.clone(),
            why,
        }
    }

    fn disk_error(&self, op: &'static str, why: String) -> KvError {
        let kind = if why.contains("No space left") || why.contains("quota exceeded") {
            DiskErrorKind::Full
        } else if why.contains("Permission denied") || why.contains("Read-only file system") {
            DiskErrorKind::ReadOnly
        } else {
            DiskErrorKind::Failed(why)
        };
        KvError::Disk(DiskError {
            op,
            path: self.directory.clone(),
            kind,
        })
    }
}

impl RealKv {
    /// The store with all earlier writes applied; `None` if it does not exist yet.
    fn db(&self) -> Option<&Db> {
        self.writes.drain();
        self.store.db.get()
    }
}

impl KvBackend for RealKv {
    fn write(&self, batch: &[KvOp]) -> Result<(), KvError> {
        self.store.location.check_writable("write")?;
        self.writes.take_error()?;
        self.writes.push(batch);
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        let Some(db) = self.db() else {
            return Ok(None);
        };
        let (mut error, mut len) = (ptr::null_mut(), 0);
        // SAFETY: the key outlives the call; the caller must free the returned value.
        let value = unsafe {
            let (raw, options) = (db.raw.as_ptr(), db.options.read.as_ptr());
            ffi::rocksdb_get(
                raw,
                options,
                key.as_ptr().cast(),
                key.len(),
                &mut len,
                &mut error,
            )
        };
        take_error(error).map_err(|why| db.location.error("get", why))?;
        let Some(value) = NonNull::new(value) else {
            return Ok(None);
        };
        // SAFETY: RocksDB returned `len` bytes at `value`; they are freed once, after the copy.
        let copy = unsafe {
            let copy = Bytes::copy_from_slice(slice(value.as_ptr(), len));
            ffi::rocksdb_free(value.as_ptr().cast());
            copy
        };
        Ok(Some(copy))
    }

    fn floor(&self, low: &[u8], key: &[u8]) -> Result<Option<(Bytes, Bytes)>, KvError> {
        let Some(db) = self.db() else {
            return Ok(None);
        };
        let cursor = Cursor::new(db, Some(low), None);
        // SAFETY: the iterator is live and the key lives through the call.
        unsafe {
            ffi::rocksdb_iter_seek_for_prev(cursor.raw.as_ptr(), key.as_ptr().cast(), key.len());
        }
        let found = cursor.entry();
        cursor.check()?;
        // The bound is only a hint to RocksDB, so check the result here too.
        Ok(found.filter(|(found, _)| &found[..] >= low && &found[..] <= key))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, KvError> {
        let mut entries = Vec::new();
        let Some(db) = self.db().filter(|_| from < to) else {
            return Ok(entries);
        };
        let cursor = Cursor::new(db, None, Some(to));
        // SAFETY: the iterator is live and the key lives through the call.
        unsafe {
            ffi::rocksdb_iter_seek(cursor.raw.as_ptr(), from.as_ptr().cast(), from.len());
        }
        while entries.len() < limit
            && let Some(entry) = cursor.entry()
        {
            entries.push(entry);
            // SAFETY: the iterator is live and positioned on an entry.
            unsafe { ffi::rocksdb_iter_next(cursor.raw.as_ptr()) };
        }
        cursor.check()?;
        Ok(entries)
    }

    fn sync(&self) -> LocalBoxFuture<'static, Result<(), KvError>> {
        let (store, writes) = (Arc::clone(&self.store), Arc::clone(&self.writes));
        let dir = self.store.location.directory.clone();
        let done = self.pool.run(move || {
            writes.drain();
            writes.take_error()?;
            let Some(db) = store.db.get() else {
                return Ok(());
            };
            db.location.check_writable("sync")?;
            let mut error = ptr::null_mut();
            // SAFETY: both are live objects of RocksDB.
            unsafe { ffi::rocksdb_flush(db.raw.as_ptr(), db.options.flush.as_ptr(), &mut error) };
            take_error(error).map_err(|why| db.location.error("sync", why))
        });
        Box::pin(async move {
            done.await.unwrap_or_else(|lost| {
                let kind = DiskErrorKind::Failed(lost.to_string());
                Err(KvError::Disk(DiskError {
                    op: "sync",
                    path: dir,
                    kind,
                }))
            })
        })
    }
}

/// # Safety
/// `data` points to `len` bytes that outlive the returned slice, or `len` is 0.
unsafe fn slice<'a>(data: *const c_char, len: usize) -> &'a [u8] {
    if len == 0 {
        return &[];
    }
    // SAFETY: guaranteed by the caller.
    unsafe { std::slice::from_raw_parts(data.cast(), len) }
}

/// An iterator with bounds; it borrows the bounds and the store.
struct Cursor<'a> {
    raw: NonNull<ffi::rocksdb_iterator_t>,
    options: NonNull<ffi::rocksdb_readoptions_t>,
    db: &'a Db,
}

impl<'a> Cursor<'a> {
    fn new(db: &'a Db, low: Option<&'a [u8]>, end: Option<&'a [u8]>) -> Self {
        // SAFETY: RocksDB keeps pointers to the bounds, which live as long as the cursor.
        unsafe {
            let options = non_null(ffi::rocksdb_readoptions_create());
            if let Some(low) = low {
                let (data, len) = (low.as_ptr().cast(), low.len());
                ffi::rocksdb_readoptions_set_iterate_lower_bound(options.as_ptr(), data, len);
            }
            if let Some(end) = end {
                let (data, len) = (end.as_ptr().cast(), end.len());
                ffi::rocksdb_readoptions_set_iterate_upper_bound(options.as_ptr(), data, len);
            }
            let raw = non_null(ffi::rocksdb_create_iterator(
                db.raw.as_ptr(),
                options.as_ptr(),
            ));
            Self { raw, options, db }
        }
    }

    /// A copy of the current entry, if the iterator is valid.
    fn entry(&self) -> Option<(Bytes, Bytes)> {
        // SAFETY: the iterator is live; key and value are copied before it moves.
        unsafe {
            let raw = self.raw.as_ptr();
            if ffi::rocksdb_iter_valid(raw) == 0 {
                return None;
            }
            let mut len = 0;
            let key = ffi::rocksdb_iter_key(raw, &mut len);
            let key = Bytes::copy_from_slice(slice(key, len));
            let value = ffi::rocksdb_iter_value(raw, &mut len);
            Some((key, Bytes::copy_from_slice(slice(value, len))))
        }
    }

    /// Returns the iterator's error, if any. After an error the iterator is invalid, just as at the
    /// end of the range.
    fn check(&self) -> Result<(), KvError> {
        let mut error = ptr::null_mut();
        // SAFETY: the iterator is live.
        unsafe { ffi::rocksdb_iter_get_error(self.raw.as_ptr(), &mut error) };
        take_error(error).map_err(|why| self.db.location.error("read", why))
    }
}

impl Drop for Cursor<'_> {
    fn drop(&mut self) {
        // SAFETY: created in `new`, each freed once, the iterator before its options.
        unsafe {
            ffi::rocksdb_iter_destroy(self.raw.as_ptr());
            ffi::rocksdb_readoptions_destroy(self.options.as_ptr());
        }
    }
}
