//! The index store: an ordered key-value store in RocksDB.
//!
//! RocksDB's write-ahead log is disabled, because the store can be rebuilt from the partition logs.
//! A flush writes the whole store to fsynced files. A crash keeps all writes up to some flush and
//! none after it, since a single column family flushes its memtables in order.

mod write_queue;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{
    DiskBackend, DiskError, DiskErrorKind, KvBackend, KvError, KvOp, WriteClass,
};
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, DBRawIterator, FlushOptions, Options,
    ReadOptions, WriteBatch, WriteOptions,
};

use crate::blocking::Blocking;
use crate::disk::RealDisk;
use crate::resources::limit_of;
use write_queue::WriteQueue;

const WRITE_BUFFER_BYTES: usize = 8 * 1024 * 1024;
/// Small, because the tables are uncompressed and in the page cache, and because the tombstone
/// blocks of deleted tables stay here until they are evicted.
const BLOCK_CACHE_BYTES: usize = 1024 * 1024;
/// RocksDB's default is 4 MiB, far more than the manifest of a small index needs.
const MANIFEST_PREALLOCATION_BYTES: usize = 64 * 1024;
const OPEN_FILES_MAX: i32 = 64;
const LOG_FILE_BYTES_MAX: usize = 1024 * 1024;

/// A memtable is flushed after this many range tombstones, of which each deleted partition or
/// segment can add one. Reads and flushes build an index of them that is several times their size.
const RANGE_TOMBSTONES_MAX: usize = 1_024;

/// What RocksDB may write before the next call: two full write buffers, and their compaction.
/// Debian builds RocksDB with assertions enabled, and one of them
/// aborts the process when RocksDB reuses a file after a failed write. An index is not worth a
/// crash, so RocksDB is never asked to write to a nearly full disk.
const BURST_BYTES: u64 = 4 * WRITE_BUFFER_BYTES as u64;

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

/// Opens the store in `dir` of `disk`. A missing store reads as empty, and the first put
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
        range_tombstones: AtomicUsize::new(0),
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
    db: OnceLock<DB>,
    /// Since the last flush that they caused.
    range_tombstones: AtomicUsize,
}

impl Store {
    /// Returns the open store, creating it if it is missing. Calls must not overlap.
    fn get_or_create(&self, op: &'static str) -> Result<&DB, KvError> {
        self.location.check_writable(op)?;
        if let Some(db) = self.db.get() {
            return Ok(db);
        }
        let Location { directory, disk } = &self.location;
        let db = DB::open(&options(), disk.absolute(directory));
        let db = db.map_err(|error| self.location.open_error(error.into_string()))?;
        Ok(self.db.get_or_init(|| db))
    }

    /// Applies `batch` atomically. May block on the device.
    fn write(&self, batch: &[KvOp]) -> Result<(), KvError> {
        let put_keys = batch.iter().filter_map(|it| match it {
            KvOp::Put { key, .. } => Some(key),
            _ => None,
        });
        let put_keys: Vec<_> = put_keys.collect();
        if put_keys.is_empty() && self.db.get().is_none() {
            return Ok(());
        }
        let db = self.get_or_create("write")?;
        let mut changes = WriteBatch::default();
        for operation in batch {
            match operation {
                KvOp::Put { key, value } => changes.put(key, value),
                KvOp::Delete { key } => changes.delete(key),
                // RocksDB rejects an inverted range; here it is treated as empty.
                KvOp::DeleteRange { from, to } if from >= to => {}
                // A small partition has no entries. Its tombstone would stay in
                // the block cache long after compaction has dropped it.
                KvOp::DeleteRange { from, to }
                    if is_empty(db, from, to)
                        && !put_keys.iter().any(|key| (from..to).contains(key)) => {}
                KvOp::DeleteRange { from, to } => {
                    self.range_tombstones.fetch_add(1, Ordering::Relaxed);
                    changes.delete_range(from, to);
                }
            }
        }
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        let mut written = db.write_opt(changes, &options);
        if written.is_ok() && self.range_tombstones.load(Ordering::Relaxed) >= RANGE_TOMBSTONES_MAX
        {
            self.range_tombstones.store(0, Ordering::Relaxed);
            let mut options = FlushOptions::default();
            options.set_wait(false);
            written = db.flush_opt(&options);
        }
        written.map_err(|error| self.location.error("write", error))
    }

    /// Writes the memtables to fsynced files. Blocks on the device.
    fn flush(&self) -> Result<(), KvError> {
        let Some(db) = self.db.get() else {
            return Ok(());
        };
        self.location.check_writable("sync")?;
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let flushed = db.flush_opt(&options);
        flushed.map_err(|error| self.location.error("sync", error))
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        if let Some(db) = self.db.take()
            && self.location.check_writable("close_kv").is_err()
        {
            // Closing would flush the memtables to the full disk. Leak the store instead, which is
            // harmless: the process is about to exit, or continues without an index.
            std::mem::forget(db);
        }
    }
}

/// Whether `db` certainly has no key from `from` up to `to`.
fn is_empty(db: &DB, from: &[u8], to: &[u8]) -> bool {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound(to);
    let mut cursor = db.raw_iterator_opt(options);
    cursor.seek(from);
    !cursor.valid() && cursor.status().is_ok()
}

fn options() -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(BLOCK_CACHE_BYTES));
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.create_if_missing(true);
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_max_write_buffer_number(2);
    options.set_max_background_jobs(1);
    options.set_max_open_files(OPEN_FILES_MAX);
    // The system's library may lack any given codec, and the entries are small numbers.
    options.set_compression_type(DBCompressionType::None);
    options.set_skip_stats_update_on_db_open(true);
    // The default starts 16 threads at every open, for a handful of files.
    options.set_max_file_opening_threads(1);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(LOG_FILE_BYTES_MAX);
    options.set_manifest_preallocation_size(MANIFEST_PREALLOCATION_BYTES);
    options
}

/// The store's location. `disk` keeps the data directory locked.
struct Location {
    directory: String,
    disk: RealDisk,
}

impl Location {
    /// Rejects calls that might write while a write could fail: see [`BURST_BYTES`] and
    /// [`FILE_BYTES_MIN`].
    fn check_writable(&self, op: &'static str) -> Result<(), KvError> {
        let limit = limit_of(libc::RLIMIT_FSIZE);
        // The same writes delete the entries of deleted segments.
        let volume = self.disk.measure().map_err(KvError::Disk)?;
        let kind = if !volume.admits(WriteClass::Replication, BURST_BYTES) {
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
        // The second message comes from the `rocksdb` crate, which creates the directory itself.
        let is_io = why.starts_with("IO error") || why.starts_with("Failed to create RocksDB");
        if is_io && !missing_file {
            self.disk_error("open_kv", why)
        } else {
            self.corrupt(why)
        }
    }

    fn error(&self, op: &'static str, error: rocksdb::Error) -> KvError {
        let why = error.into_string();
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
    fn db(&self) -> Option<&DB> {
        self.writes.drain();
        self.store.db.get()
    }

    /// Returns the iterator's error, if any. After an error the iterator is invalid, just as at the
    /// end of the range.
    fn check(&self, cursor: &DBRawIterator<'_>) -> Result<(), KvError> {
        let status = cursor.status();
        status.map_err(|error| self.store.location.error("read", error))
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
        let value = db.get_pinned(key);
        let value = value.map_err(|error| self.store.location.error("get", error))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn floor(&self, low: &[u8], key: &[u8]) -> Result<Option<(Bytes, Bytes)>, KvError> {
        let Some(db) = self.db() else {
            return Ok(None);
        };
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(low);
        let mut cursor = db.raw_iterator_opt(options);
        cursor.seek_for_prev(key);
        let found = entry(&cursor);
        self.check(&cursor)?;
        // The bound is only a hint to RocksDB, so check the result here too.
        Ok(found.filter(|(found, _)| &found[..] >= low && &found[..] <= key))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, KvError> {
        let mut entries = Vec::new();
        let Some(db) = self.db().filter(|_| from < to) else {
            return Ok(entries);
        };
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to);
        let mut cursor = db.raw_iterator_opt(options);
        cursor.seek(from);
        while entries.len() < limit
            && let Some(entry) = entry(&cursor)
        {
            entries.push(entry);
            cursor.next();
        }
        self.check(&cursor)?;
        Ok(entries)
    }

    fn sync(&self) -> LocalBoxFuture<'static, Result<(), KvError>> {
        let (store, writes) = (Arc::clone(&self.store), Arc::clone(&self.writes));
        let dir = self.store.location.directory.clone();
        let done = self.pool.run(move || {
            writes.drain();
            writes.take_error()?;
            store.flush()
        });
        Box::pin(async move {
            done.await.unwrap_or_else(|_| {
                let kind = DiskErrorKind::ThreadLimit;
                Err(KvError::Disk(DiskError {
                    op: "sync",
                    path: dir,
                    kind,
                }))
            })
        })
    }
}

/// A copy of the current entry, if the iterator is valid.
fn entry(cursor: &DBRawIterator<'_>) -> Option<(Bytes, Bytes)> {
    let (key, value) = cursor.item()?;
    Some((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)))
}
