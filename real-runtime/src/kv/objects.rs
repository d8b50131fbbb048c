//! RAII wrappers for RocksDB's C objects: store settings, per-call options and write batches.

use std::ffi::{CStr, c_char};
use std::ptr::NonNull;

use highwater_runtime::KvOp;
use librocksdb_sys as ffi;

const WRITE_BUFFER_BYTES: usize = 8 * 1024 * 1024;
const BLOCK_CACHE_BYTES: usize = 16 * 1024 * 1024;
/// RocksDB's default is 4 MiB, far more than the manifest of a small index needs.
const MANIFEST_PREALLOCATION_BYTES: usize = 64 * 1024;
const OPEN_FILES_MAX: i32 = 64;
const LOG_FILE_BYTES_MAX: usize = 1024 * 1024;

pub(super) fn non_null<T>(raw: *mut T) -> NonNull<T> {
    NonNull::new(raw).expect("RocksDB constructors abort instead of returning null")
}

/// Converts RocksDB's error string, if there is one, into an `Err` and frees it.
pub(super) fn take_error(error: *mut c_char) -> Result<(), String> {
    let Some(error) = NonNull::new(error) else {
        return Ok(());
    };
    // SAFETY: RocksDB returned a NUL-terminated string; it is freed once, after the copy.
    let why = unsafe {
        let why = CStr::from_ptr(error.as_ptr())
            .to_string_lossy()
            .into_owned();
        ffi::rocksdb_free(error.as_ptr().cast());
        why
    };
    Err(why)
}

/// The options used to open a store.
pub(super) struct Settings {
    pub(super) raw: NonNull<ffi::rocksdb_options_t>,
    table: NonNull<ffi::rocksdb_block_based_table_options_t>,
    cache: NonNull<ffi::rocksdb_cache_t>,
}

impl Settings {
    pub(super) fn new() -> Self {
        // SAFETY: plain constructors and setters on objects created here.
        unsafe {
            let raw = non_null(ffi::rocksdb_options_create());
            let table = non_null(ffi::rocksdb_block_based_options_create());
            let cache = non_null(ffi::rocksdb_cache_create_lru(BLOCK_CACHE_BYTES));
            ffi::rocksdb_block_based_options_set_block_cache(table.as_ptr(), cache.as_ptr());
            let options = raw.as_ptr();
            ffi::rocksdb_options_set_block_based_table_factory(options, table.as_ptr());
            ffi::rocksdb_options_set_create_if_missing(options, 1);
            ffi::rocksdb_options_set_write_buffer_size(options, WRITE_BUFFER_BYTES);
            ffi::rocksdb_options_set_max_write_buffer_number(options, 2);
            ffi::rocksdb_options_set_max_background_jobs(options, 1);
            ffi::rocksdb_options_set_max_open_files(options, OPEN_FILES_MAX);
            // No compression: the system's library may lack any given codec, and the entries are
            // small numbers.
            ffi::rocksdb_options_set_compression(options, 0);
            ffi::rocksdb_options_set_skip_stats_update_on_db_open(options, 1);
            // The default starts 16 threads at every open, for a handful of files.
            ffi::rocksdb_options_set_max_file_opening_threads(options, 1);
            ffi::rocksdb_options_set_stats_dump_period_sec(options, 0);
            ffi::rocksdb_options_set_stats_persist_period_sec(options, 0);
            ffi::rocksdb_options_set_keep_log_file_num(options, 2);
            ffi::rocksdb_options_set_max_log_file_size(options, LOG_FILE_BYTES_MAX);
            ffi::rocksdb_options_set_manifest_preallocation_size(
                options,
                MANIFEST_PREALLOCATION_BYTES,
            );
            Self { raw, table, cache }
        }
    }
}

impl Drop for Settings {
    fn drop(&mut self) {
        // SAFETY: each was created here and is freed once; a store keeps copies and reference
        // counts of its own.
        unsafe {
            ffi::rocksdb_options_destroy(self.raw.as_ptr());
            ffi::rocksdb_block_based_options_destroy(self.table.as_ptr());
            ffi::rocksdb_cache_destroy(self.cache.as_ptr());
        }
    }
}

/// The options of reads, writes and flushes; created once for each store.
pub(super) struct Options {
    pub(super) read: NonNull<ffi::rocksdb_readoptions_t>,
    pub(super) write: NonNull<ffi::rocksdb_writeoptions_t>,
    pub(super) flush: NonNull<ffi::rocksdb_flushoptions_t>,
}

impl Options {
    pub(super) fn new() -> Self {
        // SAFETY: plain constructors and setters on objects created here.
        unsafe {
            let read = non_null(ffi::rocksdb_readoptions_create());
            let write = non_null(ffi::rocksdb_writeoptions_create());
            ffi::rocksdb_writeoptions_disable_WAL(write.as_ptr(), 1);
            let flush = non_null(ffi::rocksdb_flushoptions_create());
            ffi::rocksdb_flushoptions_set_wait(flush.as_ptr(), 1);
            Self { read, write, flush }
        }
    }
}

impl Drop for Options {
    fn drop(&mut self) {
        // SAFETY: each was created here and is freed once.
        unsafe {
            ffi::rocksdb_readoptions_destroy(self.read.as_ptr());
            ffi::rocksdb_writeoptions_destroy(self.write.as_ptr());
            ffi::rocksdb_flushoptions_destroy(self.flush.as_ptr());
        }
    }
}

/// A write batch, applied atomically.
pub(super) struct Batch {
    pub(super) raw: NonNull<ffi::rocksdb_writebatch_t>,
}

impl Batch {
    pub(super) fn new(operations: &[KvOp]) -> Self {
        // SAFETY: RocksDB copies keys and values; the batch is live.
        let raw = unsafe { non_null(ffi::rocksdb_writebatch_create()) };
        let batch = raw.as_ptr();
        for operation in operations {
            // SAFETY: as above.
            unsafe {
                match operation {
                    KvOp::Put { key, value } => ffi::rocksdb_writebatch_put(
                        batch,
                        key.as_ptr().cast(),
                        key.len(),
                        value.as_ptr().cast(),
                        value.len(),
                    ),
                    KvOp::Delete { key } => {
                        ffi::rocksdb_writebatch_delete(batch, key.as_ptr().cast(), key.len());
                    }
                    // RocksDB rejects an inverted range; here it is treated as empty.
                    KvOp::DeleteRange { from, to } if from >= to => {}
                    KvOp::DeleteRange { from, to } => ffi::rocksdb_writebatch_delete_range(
                        batch,
                        from.as_ptr().cast(),
                        from.len(),
                        to.as_ptr().cast(),
                        to.len(),
                    ),
                }
            }
        }
        Self { raw }
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        // SAFETY: created in `new`, freed once.
        unsafe { ffi::rocksdb_writebatch_destroy(self.raw.as_ptr()) };
    }
}
