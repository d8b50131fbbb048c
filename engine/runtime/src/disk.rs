//! File system abstraction for the data directory, and its crash semantics.
//!
//! Reads, appends, truncations, creations, renames and removals operate on the page cache: they do
//! not block, and later calls see their effects. The page cache survives a process crash. A power
//! loss keeps everything that was synced, plus an arbitrary part of the rest. Two kinds of fsync
//! provide durability: [`FileBackend::sync`] for a file's content and length, and [`DiskBackend::sync_dir`] for
//! directory entries (a file created, renamed or removed).
//!
//! Data that has not been read recently may be evicted from the page cache. [`FileBackend::prefetch`]
//! waits for the device, so that other calls do not block on it.
//!
//! Paths are relative to the data directory and separated by `/`; `""` is the data directory
//! itself.

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};

use crate::Volume;
use crate::handle::handle;
use crate::task::LocalBoxFuture;

handle! {
    /// One data directory. Clones refer to the same directory.
    Disk: DiskBackend
}

handle! {
    /// An open, append-only file. Clones refer to the same file.
    File: FileBackend
}

handle! {
    /// An open file that is read and written in whole blocks, bypassing the page cache.
    DirectFile: DirectFileBackend
}

/// Positions and lengths in a [`DirectFile`] are multiples of this.
pub const BLOCK_BYTES: usize = 4096;

/// An empty buffer for `capacity` bytes that starts at a block boundary in memory. A [`DirectFile`]
/// must copy any other before it writes it.
#[must_use]
pub fn block_buffer(capacity: usize) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(capacity + BLOCK_BYTES);
    buffer.resize(buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES, 0);
    buffer.advance(buffer.len());
    buffer
}

/// A disk operation that waits for the device.
pub type DiskFuture = LocalBoxFuture<'static, Result<(), DiskError>>;

/// The operations of a [`Disk`].
pub trait DiskBackend: Send + Sync + 'static {
    /// Opens the file at `path` for reading and appending.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist; otherwise see [`DiskErrorKind`].
    fn open(&self, path: &str) -> Result<File, DiskError>;

    /// Opens the file at `path` for direct I/O. No [`File`] may be used for it at the same time.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist; otherwise see [`DiskErrorKind`].
    fn open_direct(&self, path: &str) -> Result<DirectFile, DiskError>;

    /// Creates and opens an empty file at `path`. The file is durable after [`DiskBackend::sync_dir`] on
    /// its parent directory.
    ///
    /// # Errors
    /// `Exists` if the path already exists; otherwise see [`DiskErrorKind`].
    fn create(&self, path: &str) -> Result<File, DiskError>;

    /// Creates the directory `path`, whose parent must exist. Succeeds if it already exists.
    ///
    /// # Errors
    /// See [`DiskErrorKind`].
    fn create_dir(&self, path: &str) -> Result<(), DiskError>;

    /// Lists the entries of the directory `path`, sorted by name.
    ///
    /// # Errors
    /// `NotFound` if the directory does not exist; otherwise see [`DiskErrorKind`].
    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError>;

    /// Reads the whole file at `path`. Intended for files of at most a few MiB.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist; otherwise see [`DiskErrorKind`].
    fn read(&self, path: &str) -> Result<Bytes, DiskError>;

    /// Removes the file at `path`. Open handles and views remain usable.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist; otherwise see [`DiskErrorKind`].
    fn remove(&self, path: &str) -> Result<(), DiskError>;

    /// Removes the directory `path` recursively. A crash may leave it partly removed. Views of its
    /// files remain usable, but open handles may fail with `NotFound`, as after renaming it.
    ///
    /// # Errors
    /// `NotFound` if the directory does not exist; otherwise see [`DiskErrorKind`].
    fn remove_dir(&self, path: &str) -> Result<(), DiskError>;

    /// A disk may free the space of removed files in the background. Repeats that where it has failed,
    /// and returns whether it has.
    fn retry_removals(&self) -> bool {
        false
    }

    /// Renames a file or directory, replacing any file at `to`. Until both parent directories are
    /// synced, either name may survive a power loss.
    ///
    /// # Errors
    /// `NotFound` if `from` does not exist; otherwise see [`DiskErrorKind`].
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;

    /// Fsyncs the directory `path`, making its entries durable.
    ///
    /// # Errors
    /// See [`DiskErrorKind`]. After a failure it is unknown which entries are durable.
    fn sync_dir(&self, path: &str) -> DiskFuture;

    /// Atomically and durably replaces the file at `path` with `content`: after a crash, the file
    /// has either the complete old or the complete new content. Writes a temporary file, fsyncs it,
    /// renames it and fsyncs the directory.
    ///
    /// # Errors
    /// See [`DiskErrorKind`]. The file has either the old or the new content.
    fn publish(&self, path: &str, content: Bytes) -> DiskFuture;

    /// Measures the file system. Costs a system call.
    ///
    /// # Errors
    /// See [`DiskErrorKind`].
    fn measure(&self) -> Result<Volume, DiskError>;

    /// Like [`DiskBackend::measure`], with [`Volume::UNLIMITED`] after an error.
    fn volume(&self) -> Volume {
        self.measure().unwrap_or(Volume::UNLIMITED)
    }

    /// Returns the machine's boot id, or `None` if it is unknown. Processes with the same boot id
    /// share one page cache, so they see each other's unsynced writes.
    fn boot(&self) -> Option<u64>;

    /// Returns a number that changes if the directory is copied or moved, as far as that is visible.
    fn location(&self) -> u64;
}

/// The operations of a [`File`].
///
/// Only one writer at a time may append or truncate; readers may run concurrently with it.
pub trait FileBackend: Send + Sync + 'static {
    /// Returns the file's length in bytes.
    fn len(&self) -> u64;

    /// Whether the file is empty.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends `parts` in order and returns the position of the first byte.
    ///
    /// # Errors
    /// `Full` leaves the file unchanged, and the caller may keep using it. After any other error
    /// the file's tail is undefined: the caller must stop using the file and recover it from disk.
    fn append(&self, parts: &[&[u8]]) -> Result<u64, DiskError>;

    /// Overwrites the range at `position` with the identical `bytes`, marking it dirty again. The
    /// next fsync then makes it durable, even if an earlier failed fsync, in this or a previous
    /// process, lost it.
    ///
    /// The range must be below [`FileBackend::len`] and contain exactly these bytes. Views of it therefore
    /// stay valid, and a crash leaves either these bytes or the previous on-disk content.
    ///
    /// # Errors
    /// `Full`, which only copy-on-write file systems return, changes nothing; otherwise see
    /// [`DiskErrorKind`].
    fn rewrite(&self, position: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.write_at(position, bytes)
    }

    /// Writes `bytes` at `position`, which is at most [`FileBackend::len`], and extends the file if
    /// necessary. Views of the range may show the old or the new bytes.
    ///
    /// # Errors
    /// See [`DiskErrorKind`]. Any part of `bytes` may have been written; the call may be repeated.
    fn write_at(&self, position: u64, bytes: &[u8]) -> Result<(), DiskError>;

    /// Reads into `into` from `position` and returns the number of bytes read, which is short only
    /// at the end of the file.
    ///
    /// # Errors
    /// See [`DiskErrorKind`].
    fn read_at(&self, position: u64, into: &mut [u8]) -> Result<usize, DiskError>;

    /// Returns the bytes in `[position, position + len)`, zero-copy where the implementation
    /// allows.
    ///
    /// The range must be below [`FileBackend::len`] and must not be truncated while the view is alive:
    /// production memory-maps the file, and reading a truncated range would kill the process.
    /// Removing the file is safe.
    ///
    /// # Errors
    /// See [`DiskErrorKind`].
    fn view(&self, position: u64, len: usize) -> Result<Bytes, DiskError>;

    /// Loads `[position, position + len)` into the page cache, so that a later read or view does
    /// not block on the device. Returns `None` if the range is already cached. The call itself
    /// takes about a microsecond and never blocks. It also starts readahead after the range, which
    /// the future does not wait for.
    ///
    /// A range beyond [`FileBackend::len`] is cut there, because a caller that holds no lock can
    /// race with a truncation. Pages may be evicted again at any time.
    ///
    /// # Errors
    /// See [`DiskErrorKind`]. The device cannot read the range, and accessing a view of it may kill
    /// the process.
    fn prefetch(&self, position: u64, len: usize) -> Option<DiskFuture>;

    /// Truncates the file to `len` bytes. No view may overlap the truncated range.
    ///
    /// # Errors
    /// See [`DiskErrorKind`]. The file's length is then unknown.
    fn truncate(&self, len: u64) -> Result<(), DiskError>;

    /// Fsyncs the content and length that the file had at the time of the call. Appends may
    /// continue concurrently.
    ///
    /// # Errors
    /// After a failure the page cache and the device may differ permanently, and a later successful
    /// fsync proves nothing: the caller must stop using the file and recover it from disk.
    fn sync(&self) -> DiskFuture;

    /// Hints that the file will probably be removed before it is fsynced, so that its bytes need not
    /// reach the device early.
    fn skip_writeback(&self) {}

    /// Declares that nothing more will be appended.
    ///
    /// # Errors
    /// See [`DiskErrorKind`].
    fn seal(&self) -> Result<(), DiskError>;
}

/// The operations of a [`DirectFile`].
pub trait DirectFileBackend: Send + Sync + 'static {
    /// Durably writes `blocks` at `position`, and extends the file if necessary. The write does not
    /// queue behind fsyncs. A power loss may tear it, but changes no other block.
    ///
    /// # Errors
    /// See [`DiskErrorKind`]. The content of the blocks is unknown until they are written again.
    fn write(&self, position: u64, blocks: Bytes) -> DiskFuture;

    /// Returns `len` bytes from `position`, or fewer at the end of the file. Blocks on the device.
    ///
    /// # Errors
    /// See [`DiskErrorKind`].
    fn read(&self, position: u64, len: usize) -> Result<Bytes, DiskError>;
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// The entry's name, without its parent directory.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
    /// The file's length in bytes; 0 for a directory.
    pub len: u64,
}

/// A failed disk operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskError {
    /// The operation that failed, such as `append`.
    pub op: &'static str,
    /// The file or directory, relative to the data directory.
    pub path: String,
    /// The cause.
    pub kind: DiskErrorKind,
}

/// The cause of a [`DiskError`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskErrorKind {
    /// No such file or directory.
    NotFound,
    /// The path already exists.
    Exists,
    /// No space left. Nothing was changed; retry after space has been freed.
    Full,
    /// The process reached its open file limit. The disk is healthy; the operator must raise the
    /// limit.
    FileLimit,
    /// The file reached the size limit of the process or of the file system. The disk is healthy;
    /// the operator must raise the limit.
    SizeLimit,
    /// No thread was available for the operation. The disk is healthy; the operator must raise the
    /// limit, unless the process is exiting.
    ThreadLimit,
    /// The file or the file system is not writable. The operator must resolve this.
    ReadOnly,
    /// The file has a valid checksum, but a version or flag that this release does not know. It must
    /// not be truncated, repaired or removed; the operator must run the release that wrote it.
    UnknownFormat,
    /// A device failure or any other I/O error, described by the string.
    Failed(String),
}

impl DiskError {
    /// The error for a file that another release wrote: see [`DiskErrorKind::UnknownFormat`].
    #[must_use]
    pub fn unknown_format(path: &str) -> Self {
        Self {
            op: "read",
            path: path.to_owned(),
            kind: DiskErrorKind::UnknownFormat,
        }
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { op, path, kind } = self;
        write!(f, "cannot {op} {path:?}: {kind}")
    }
}

impl fmt::Display for DiskErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound => f.write_str("no such file or directory"),
            Self::Exists => f.write_str("it already exists"),
            Self::Full => f.write_str("no space is left on the disk"),
            Self::FileLimit => f.write_str(
                "too many open files; raise the process's limit (`ulimit -n`, LimitNOFILE)",
            ),
            Self::SizeLimit => {
                f.write_str("file too large; raise the process's limit (`ulimit -f`, LimitFSIZE)")
            }
            Self::ThreadLimit => f.write_str(
                "no thread is available for disk I/O; check this user's thread limit (`ulimit -u`, \
                 TasksMax)",
            ),
            Self::ReadOnly => f.write_str("it is not writable"),
            Self::UnknownFormat => {
                f.write_str("its format is unknown to this release; run the release that wrote it")
            }
            Self::Failed(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for DiskError {}
