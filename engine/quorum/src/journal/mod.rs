//! The on-disk Raft log: a single, self-contained journal file that grows until it is replaced.
//!
//! ```text
//! quorum/{number}.journal    a snapshot, the entries after it, then appended frames
//! quorum/{number}-{n}.synced the sync marker: the first n bytes of that journal are durable
//! ```
//! A journal is created atomically under the next number, and then grows by appends with one fsync
//! each. Only the newest journal is read; a crash may leave older ones, which are not needed. After
//! a failed write or fsync the file is never touched again, because its on-disk content is unknown
//! and a later fsync proves nothing. The full state is written to a new journal instead. The same
//! happens at every startup, because the previous process may have died after a failed fsync.

pub(crate) mod frame;
pub(crate) mod marker;
mod recover;

use bytes::Bytes;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, File};

pub use recover::Truncation;
pub(crate) use recover::{RecoveredJournal, recover};

use self::frame::{Delta, FullState};
use self::marker::SyncMarker;

/// The subdirectory of the data directory that holds the journal.
pub const DIR_NAME: &str = "quorum";

const SUFFIX: &str = ".journal";

pub(crate) fn journal_path(number: u64) -> String {
    format!("{DIR_NAME}/{number:020}{SUFFIX}")
}

/// Parses the journal number from a file name; returns `None` for other files.
pub(crate) fn number_of(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    let is_ours = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_ours.then(|| digits.parse().ok())?
}

/// The single writer of the journal.
pub(crate) struct Journal {
    disk: Disk,
    /// The number of the newest complete journal; 0 if there is none.
    number: u64,
    /// The file to append to; `None` if the next write must create a new journal.
    open: Option<Open>,
    /// The content recovered at startup, kept until this process has created a journal.
    found: Option<Bytes>,
    /// Whether the journal directory's own directory entry is durable.
    is_dir_durable: bool,
    /// The number of bytes that a journal may grow by before it is replaced.
    growth_max: u64,
}

struct Open {
    file: File,
    /// The number of durable bytes.
    synced: u64,
    /// The file length at which a new journal is created.
    full_at: u64,
}

impl Journal {
    /// Creates the writer; `found` is the journal recovered at startup, if any.
    pub fn new(disk: Disk, found: Option<RecoveredJournal>, growth_max: u64) -> Self {
        Self {
            disk,
            number: found.as_ref().map_or(0, |found| found.number),
            open: None,
            found: found.map(|found| found.content),
            is_dir_durable: false,
            growth_max,
        }
    }

    /// Whether [`Journal::append`] can be called.
    pub fn can_append(&self) -> bool {
        self.open.is_some()
    }

    /// Whether the journal has reached its size limit, so that [`Journal::rotate`] is due.
    pub fn is_full(&self) -> bool {
        let open = self.open.as_ref();
        open.is_some_and(|open| open.synced >= open.full_at)
    }

    /// Appends a frame, fsyncs it, and advances the sync marker.
    ///
    /// # Errors
    /// [`DiskError`]. If the append failed for lack of space, it may be repeated, and further
    /// appends are allowed. After any other error the next write must be [`Journal::rotate`].
    pub async fn append(&mut self, step: &Delta) -> Result<(), DiskError> {
        let mut open = self
            .open
            .take()
            .expect("the caller checked that appends are allowed");
        let frame = frame::encode_delta(open.synced, step);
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

    /// Durably writes the full state as the next journal.
    ///
    /// # Errors
    /// [`DiskError`]. [`Journal::can_append`] returns whether the old journal is still usable.
    pub async fn rotate(&mut self, whole: &FullState) -> Result<(), DiskError> {
        let number = self.number + 1;
        let path = journal_path(number);
        let content = Bytes::from(frame::encode_start(number, whole));
        let synced = content.len() as u64;
        match self.publish(&path, content).await {
            Ok(file) => {
                self.number = number;
                self.open = Some(self.opened(file, synced));
                self.found = None;
                self.remove_obsolete();
                Ok(())
            }
            Err(error) => {
                self.keep_old(number, &error).await;
                Err(error)
            }
        }
    }

    fn opened(&self, file: File, synced: u64) -> Open {
        Open {
            file,
            synced,
            full_at: synced.saturating_add(self.growth_max),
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

    /// Falls back to the old journal, if that is safe, after creating journal `next` failed.
    async fn keep_old(&mut self, next: u64, error: &DiskError) {
        let names = self.disk.list(DIR_NAME);
        let is_free = names.is_ok_and(|names| {
            let mut numbers = names.iter().map(|entry| number_of(&entry.name));
            numbers.all(|number| number != Some(next))
        });
        if !is_free {
            // Journal `next` exists, so the next startup reads it and ignores the old one.
            (self.open, self.found) = (None, None);
            return;
        }
        if let Some(open) = &mut self.open {
            open.full_at = open.full_at.saturating_add(self.growth_max);
        }
        if error.kind == DiskErrorKind::Full
            && let Some(found) = self.found.take()
        {
            self.open = self.rewrite_in_place(&found).await.ok();
            if self.open.is_some() {
                self.remove_obsolete();
            }
        }
    }

    /// Makes the recovered journal durable in place, when there is no space for a new one. An fsync
    /// may have failed in the previous process, and the next fsync only flushes pages that were
    /// written again.
    async fn rewrite_in_place(&self, found: &Bytes) -> Result<Open, DiskError> {
        let file = self.disk.open(&journal_path(self.number))?;
        let len = found.len() as u64;
        if file.len() > len {
            file.truncate(len)?;
        }
        file.rewrite(0, found)?;
        file.sync().await?;
        self.disk.sync_dir(DIR_NAME).await?;
        self.disk.sync_dir("").await?;
        Ok(self.opened(file, len))
    }

    /// Removes older journals and temporary files. Failures are ignored; a later call retries.
    fn remove_obsolete(&self) {
        let newest = journal_path(self.number);
        for entry in self.disk.list(DIR_NAME).unwrap_or_default() {
            let path = format!("{DIR_NAME}/{}", entry.name);
            let is_old = number_of(&entry.name).is_some() || entry.name.ends_with(".tmp");
            if is_old && path != newest {
                let _ = self.disk.remove(&path);
            }
        }
    }
}
