//! The on-disk Raft log: a single, self-contained file that grows until it is replaced.
//!
//! ```text
//! quorum/{number}.raft       a snapshot, the entries after it, then appended frames
//! quorum/{number}-{n}.synced the sync marker: the first n bytes of that Raft log file are durable
//! ```
//! A Raft log file is created atomically under the next number, and then grows by appends with one
//! fsync each. Only the newest Raft log file is read; a crash may leave older ones, which are not
//! needed. After a failed write or fsync the file is never touched again, because its on-disk
//! content is unknown and a later fsync proves nothing. The full state is written to a new Raft log
//! file instead. The same happens at every startup, because the previous process may have died
//! after a failed fsync.

pub(crate) mod frame;
pub(crate) mod marker;
pub(crate) mod recover;

use bytes::Bytes;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, File};
use highwater_types::Knob;

pub use recover::Truncation;
pub(crate) use recover::{RecoveredRaftLog, recover};

use self::frame::{Delta, FullState};
use self::marker::SyncMarker;

/// The subdirectory of the data directory that holds the Raft log.
pub const DIR_NAME: &str = "quorum";

/// A file grows by the size of its snapshot, but at least by this, and at most by `growth_max`. Its
/// entries stay in memory at several times their size, and a small snapshot is cheap to write.
const GROWTH_OF_SMALL_STATE: Knob<u64> = Knob::new("quorum.log.growth.bytes", 512 << 10);

const SUFFIX: &str = ".raft";

pub(crate) fn raft_log_path(number: u64) -> String {
    format!("{DIR_NAME}/{number:020}{SUFFIX}")
}

/// Parses the file number from a file name; returns `None` for other files.
pub(crate) fn number_of(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    let is_valid = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_valid.then(|| digits.parse().ok())?
}

/// The single writer of the Raft log.
pub(crate) struct RaftLogWriter {
    disk: Disk,
    /// The number of the newest complete Raft log file; 0 if there is none.
    number: u64,
    /// The file to append to; `None` if the next write must create a new Raft log file.
    open: Option<OpenFile>,
    /// The content recovered at startup, kept until this process has created a Raft log file.
    recovered: Option<Bytes>,
    /// Whether the Raft log directory's own directory entry is durable.
    is_dir_durable: bool,
    /// The number of bytes that a Raft log file may grow by before it is replaced.
    growth_max: u64,
}

struct OpenFile {
    file: File,
    /// The number of durable bytes.
    synced: u64,
    /// The file length at which a new Raft log file is created.
    full_at: u64,
}

impl RaftLogWriter {
    /// Creates the writer; `recovered` is the Raft log recovered at startup, if any.
    pub fn new(disk: Disk, recovered: Option<RecoveredRaftLog>, growth_max: u64) -> Self {
        Self {
            disk,
            number: recovered.as_ref().map_or(0, |recovered| recovered.number),
            open: None,
            recovered: recovered.map(|recovered| recovered.content),
            is_dir_durable: false,
            growth_max,
        }
    }

    /// Whether [`RaftLogWriter::append`] can be called.
    pub fn can_append(&self) -> bool {
        self.open.is_some()
    }

    /// Whether the Raft log has reached its size limit, so that [`RaftLogWriter::rotate`] is due.
    pub fn is_full(&self) -> bool {
        let open = self.open.as_ref();
        open.is_some_and(|open| open.synced >= open.full_at)
    }

    /// Appends a frame, fsyncs it, and advances the sync marker.
    ///
    /// # Errors
    /// [`DiskError`]. If the append failed for lack of space, it may be repeated, and further
    /// appends are allowed. After any other error the next write must be [`RaftLogWriter::rotate`].
    pub async fn append(&mut self, delta: &Delta) -> Result<(), DiskError> {
        let mut open = self
            .open
            .take()
            .expect("the caller checked that appends are allowed");
        let frame = frame::encode_delta(open.synced, delta);
        let at = match open.file.append(&[&frame]) {
            Ok(at) => at,
            Err(error) => {
                self.open = (error.kind == DiskErrorKind::Full).then_some(open);
                return Err(error);
            }
        };
        open.file.sync().await?;
        open.synced = at + frame.len() as u64;
        let (number, len) = (self.number, open.synced);
        let marked = SyncMarker { number, len }.write(&self.disk).await;
        let error = marked.as_ref().err();
        let is_usable = error.is_none_or(|error| error.kind == DiskErrorKind::Full);
        self.open = is_usable.then_some(open);
        marked
    }

    /// Durably writes the full state as the next Raft log file.
    ///
    /// # Errors
    /// [`DiskError`]. [`RaftLogWriter::can_append`] returns whether the old Raft log file is still
    /// usable.
    pub async fn rotate(&mut self, state: &FullState) -> Result<(), DiskError> {
        let number = self.number + 1;
        let path = raft_log_path(number);
        let content = Bytes::from(frame::encode_start(number, state));
        let synced = content.len() as u64;
        match self.publish(&path, content).await {
            Ok(file) => {
                self.number = number;
                self.open = Some(self.opened(file, synced));
                self.recovered = None;
                self.remove_obsolete();
                Ok(())
            }
            Err(error) => {
                self.fall_back_to_current_file(number, &error).await;
                Err(error)
            }
        }
    }

    fn opened(&self, file: File, synced: u64) -> OpenFile {
        OpenFile {
            file,
            synced,
            full_at: synced + synced.max(GROWTH_OF_SMALL_STATE.get()).min(self.growth_max),
        }
    }

    async fn publish(&mut self, path: &str, content: Bytes) -> Result<File, DiskError> {
        self.disk.publish(path, content).await?;
        if !self.is_dir_durable {
            self.disk.sync_dir("").await?;
            self.is_dir_durable = true;
        }
        self.disk.open(path)
    }

    /// Falls back to the old Raft log file, if that is safe, after creating Raft log file `next`
    /// failed.
    async fn fall_back_to_current_file(&mut self, next: u64, error: &DiskError) {
        let names = self.disk.list(DIR_NAME);
        let is_next_absent = names.is_ok_and(|names| {
            let mut numbers = names.iter().map(|entry| number_of(&entry.name));
            numbers.all(|number| number != Some(next))
        });
        if !is_next_absent {
            // Raft log file `next` exists, so the next startup reads it and ignores the old one.
            (self.open, self.recovered) = (None, None);
            return;
        }
        if let Some(open) = &mut self.open {
            open.full_at = open.full_at.saturating_add(self.growth_max);
        }
        if error.kind == DiskErrorKind::Full
            && let Some(recovered) = self.recovered.take()
        {
            self.open = self.rewrite_in_place(&recovered).await.ok();
            if self.open.is_some() {
                self.remove_obsolete();
            }
        }
    }

    /// Makes the recovered Raft log durable in place, when there is no space for a new one. An
    /// fsync may have failed in the previous process, and the next fsync only flushes pages that
    /// were written again.
    async fn rewrite_in_place(&self, recovered: &Bytes) -> Result<OpenFile, DiskError> {
        let file = self.disk.open(&raft_log_path(self.number))?;
        let len = recovered.len() as u64;
        if file.len() > len {
            file.truncate(len)?;
        }
        file.rewrite(0, recovered)?;
        file.sync().await?;
        self.disk.sync_dir(DIR_NAME).await?;
        self.disk.sync_dir("").await?;
        Ok(self.opened(file, len))
    }

    /// Removes older Raft log files and temporary files. Failures are ignored; a later call
    /// retries.
    fn remove_obsolete(&self) {
        let newest = raft_log_path(self.number);
        for entry in self.disk.list(DIR_NAME).unwrap_or_default() {
            let path = format!("{DIR_NAME}/{}", entry.name);
            let is_old = number_of(&entry.name).is_some() || entry.name.ends_with(".tmp");
            if is_old && path != newest {
                let _ = self.disk.remove(&path);
            }
        }
    }
}
