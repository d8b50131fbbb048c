//! One write to the journal, with entries of any number of files.

use std::time::Duration;

use bytes::BytesMut;
use highwater_runtime::{BLOCK_BYTES, DiskError, block_buffer};

use crate::Journal;
use crate::files::Active;
use crate::format::{Entry, FRAME_BYTES_MAX, HEADER_BYTES, WHOLE_FILE, dir_of};
use crate::runs::{RunId, Span};

/// A commit that collects entries. A journal has one at a time, until [`Commit::write`] returns.
#[must_use = "entries are durable only after the commit is written"]
pub struct Commit {
    journal: Journal,
    /// `None` if the journal has no file to write to.
    active: Option<Active>,
    frame: BytesMut,
    /// How many more bytes its entries restore than they have.
    saved_len: u64,
    began: Duration,
}

/// Bytes of a file, in the form in which the journal stores them.
#[derive(Clone, Copy, Debug)]
pub enum Content<'a> {
    /// The bytes themselves.
    Plain(&'a [u8]),
    /// Fewer bytes, from which the journal's [`crate::Decode`] restores them.
    Encoded {
        /// The input of `Decode`.
        bytes: &'a [u8],
        /// The length of its result.
        plain_len: usize,
    },
}

impl<'a> Content<'a> {
    fn stored(self) -> &'a [u8] {
        let (Self::Plain(bytes) | Self::Encoded { bytes, .. }) = self;
        bytes
    }

    fn plain_len(self) -> u64 {
        match self {
            Self::Plain(bytes) => bytes.len() as u64,
            Self::Encoded { plain_len, .. } => plain_len as u64,
        }
    }
}

impl Journal {
    /// Begins a commit, in a new file if the entries that wait for it may not fit in the active one.
    ///
    /// # Panics
    /// If the previous commit has not been written.
    pub async fn begin_commit(&self) -> Commit {
        let (runtime, began) = (self.runtime(), self.runtime().mono());
        // Entry headers and concurrent appends come on top.
        let len = (self.buffers().entries_len() * 3 / 2 + 1).min(FRAME_BYTES_MAX);
        let len = len.next_multiple_of(BLOCK_BYTES);
        let rolls = {
            let mut inner = self.lock();
            assert!(!inner.is_committing, "a commit is in progress");
            inner.is_committing = true;
            let rolls = inner.state.should_roll(len as u64);
            if rolls {
                inner.state.roll(runtime.draw("journal.salt"), began);
            }
            rolls
        };
        if rolls {
            runtime.mark("journal.rolled");
            // After an error there is no active file.
            let _ = self.write_manifest().await;
        }
        let mut inner = self.lock();
        let active = inner.state.files.active().cloned();
        if inner.state.request_spare(len as u64, began) {
            self.start_store(inner);
        }
        let mut frame = block_buffer(len);
        frame.resize(HEADER_BYTES, 0);
        Commit {
            journal: self.clone(),
            active,
            frame,
            saved_len: 0,
            began,
        }
    }
}

impl Commit {
    /// Adds the `parts` that were appended at `position` of the file `path`. All bytes before them
    /// must be fsynced or in the journal, and the file's directory entry must be durable.
    ///
    /// Returns false if the journal is absent or full: the caller fsyncs the file instead.
    pub fn add(&mut self, path: &str, mut position: u64, parts: &[Content<'_>]) -> bool {
        let stored_len: usize = parts.iter().map(|part| part.stored().len()).sum();
        let plain_len: u64 = parts.iter().map(|part| part.plain_len()).sum();
        let len = parts.len() * (Entry::FIXED_BYTES + path.len()) + stored_len;
        let span = Span::Appended {
            start: position,
            end: position + plain_len,
        };
        let Some(run) = self.admit(path, len, span) else {
            return false;
        };
        for part in parts {
            let entry = Entry {
                run,
                path,
                position,
                is_encoded: matches!(part, Content::Encoded { .. }),
                bytes: part.stored(),
            };
            entry.encode(&mut self.frame);
            position += part.plain_len();
        }
        self.saved_len += plain_len.saturating_sub(stored_len as u64);
        true
    }

    /// Adds `content` as the whole new content of the file `path`, whose directory must be durable.
    /// The file does not change unless the entry is replayed. After the owner has replaced the file,
    /// it awaits [`Journal::release_replacement`]. An owner has one such file.
    ///
    /// Returns false if the journal is absent or full: the caller replaces the file instead.
    pub fn replace(&mut self, path: &str, content: &[u8]) -> bool {
        let len = Entry::FIXED_BYTES + path.len() + content.len();
        let Some(run) = self.admit(path, len, Span::Whole) else {
            return false;
        };
        let entry = Entry {
            run,
            path,
            position: WHOLE_FILE,
            is_encoded: false,
            bytes: content,
        };
        entry.encode(&mut self.frame);
        true
    }

    /// Returns the run for `entries_len` bytes of entries, or `None` if they do not fit.
    fn admit(&self, path: &str, entries_len: usize, span: Span) -> Option<RunId> {
        let len = self.frame.len() + entries_len;
        let room = self.active.as_ref().map_or(0, Active::free_bytes);
        let mut inner = self.journal.lock();
        let run = (len as u64 <= room && len <= FRAME_BYTES_MAX)
            .then(|| inner.state.add_entry(dir_of(path), span, self.began))
            .flatten();
        inner.counts.rejected += u64::from(run.is_none());
        run
    }

    /// Makes the entries durable. The future must run to completion.
    ///
    /// # Errors
    /// The entries may or may not be replayed. Their owners must fsync their files instead.
    pub async fn write(self) -> Result<(), DiskError> {
        let (journal, mut written) = (self.journal, Ok(()));
        if let Some(active) = self.active.filter(|_| self.frame.len() > HEADER_BYTES) {
            let frame = active.address.finish(self.frame);
            let len = frame.len() as u64;
            written = active
                .file
                .handle
                .write(active.address.position, frame)
                .await;
            if let Err(error) = &written {
                journal.on_write_error(error);
            } else {
                let mut inner = journal.lock();
                inner.state.on_commit(len, self.saved_len, self.began);
                inner.counts.commits += 1;
                inner.last_commit_len = len;
            }
        }
        journal.lock().is_committing = false;
        written
    }
}
