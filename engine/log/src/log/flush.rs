//! Writes the write buffer of the active segment to its file. That makes nothing durable.

use highwater_runtime::{DiskError, DiskErrorKind};

use super::Log;
use crate::error::AppendError;
use crate::plain_file::PlainFile;

/// What a sync job does with the log's entries in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entries {
    End,
    /// The job makes only the structure of the log durable.
    Stay,
}

/// The write buffer.
impl Log {
    /// Whether the file of the active segment lacks bytes of its write buffer.
    pub fn has_unwritten(&mut self) -> bool {
        (self.local.buffered_file()).is_some_and(PlainFile::has_unwritten)
    }

    /// The length of that file and a copy of those bytes, for the simulator's checkers.
    #[must_use]
    pub fn unwritten(&self) -> Option<(u64, Vec<u8>)> {
        let file = self.local.segments.active().cache().file.clone()?;
        file.writable("append").ok()?.unwritten()
    }

    /// Hints that the active segment will be packed before it is fsynced.
    pub fn skip_writeback(&mut self) {
        if let Some(plain) = self.local.buffered_file() {
            plain.file.skip_writeback();
        }
    }

    /// Writes those bytes.
    ///
    /// # Errors
    /// [`AppendError::Full`]: they stay in the buffer; retry later. After any other error the log is
    /// offline.
    pub fn flush(&mut self) -> Result<(), AppendError> {
        if let Some(error) = &self.local.failed {
            return Err(AppendError::Failed(error.clone()));
        }
        self.flush_buffer()
            .map_err(|error| self.on_append_error(error))
    }

    /// Prepares a sync job, which covers the buffered appends. Returns `None` if the log is offline now.
    ///
    /// On a full disk, a job may leave the buffer to the journal if that has all of it. Retention and
    /// DeleteRecords need such a job to free space.
    pub(super) fn flush_for_sync(&mut self) -> Option<Entries> {
        self.journaled.clear_uncommitted();
        let Err(error) = self.flush_buffer() else {
            return Some(Entries::End);
        };
        let is_durable = self.sync.is_settled()
            && !self.sync.is_behind(self.local.segments.active())
            && !self.snapshots.needs_sync()
            && !self.removals.has_leftovers();
        if error.kind == DiskErrorKind::Full && is_durable {
            return Some(Entries::Stay);
        }
        self.fail(error);
        None
    }

    fn flush_buffer(&mut self) -> Result<(), DiskError> {
        let Some(file) = self.local.buffered_file() else {
            return Ok(());
        };
        let flushed = file.flush();
        self.journaled.lacks_space = flushed.is_err();
        if flushed.is_ok() && !self.journaled.needs_buffer() {
            file.release();
        }
        flushed
    }
}
