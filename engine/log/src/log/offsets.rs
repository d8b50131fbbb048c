//! Offset lookups by timestamp, for ListOffsets.

use highwater_types::Offset;

use super::Log;
use crate::error::ReadError;
use crate::local_log::{TimestampAndOffset, TimestampSearch};

/// Lookups by timestamp.
impl Log {
    /// Returns the offset, timestamp and epoch of the first record between the log start and
    /// `limit` whose timestamp is `>= timestamp`.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn offset_for_time(
        &self,
        timestamp: i64,
        limit: Offset,
    ) -> Result<Option<TimestampAndOffset>, ReadError> {
        let found = TimestampSearch::new(&self.local, limit).first_since(timestamp);
        found.map_err(|error| self.map_unsynced_error(error))
    }

    /// Replaces a corruption error in unsynced data with the error that took the log offline. After
    /// a failed fsync the page cache may hold arbitrary bytes after the synced offset. That is not
    /// on-disk corruption, and reopening the log resolves it.
    fn map_unsynced_error(&self, error: ReadError) -> ReadError {
        match (&error, &self.local.failed) {
            (
                ReadError::Corrupt { segment, .. } | ReadError::Missing { segment, .. },
                Some(failure),
            ) if *segment >= self.sync.point().segment => ReadError::Disk(failure.clone()),
            _ => error,
        }
    }

    /// Returns the offset, timestamp and epoch of the first record with the largest timestamp below
    /// `limit`, or `None` if no record has a timestamp.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn max_timestamp(&self, limit: Offset) -> Result<Option<TimestampAndOffset>, ReadError> {
        let found = TimestampSearch::new(&self.local, limit).newest_record();
        found.map_err(|error| self.map_unsynced_error(error))
    }
}
