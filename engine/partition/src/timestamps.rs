//! Offset lookups by timestamp, which serve ListOffsets.

use highwater_log::{Log, ReadError, TimestampAndOffset};
use highwater_types::{LeaderEpoch, Offset};

use crate::{Isolation, OffsetError, Reader};

/// The result of an offset lookup by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundTime {
    /// The record's offset.
    pub offset: Offset,
    /// Its timestamp in ms.
    pub timestamp: i64,
    /// The leader epoch of the record's batch.
    pub epoch: LeaderEpoch,
}

impl Reader<'_> {
    /// Loads what [`Reader::find_time`] reads for `timestamp`, or [`Reader::find_max_time`]
    /// without one. These block their core on whatever is not in memory, and report any error.
    pub async fn prefetch_time(self, timestamp: Option<i64>) {
        let runtime = &self.partition.runtime;
        if let Some(summaries) =
            self.with_readable_log(|log| log.local().load_max_timestamps(runtime))
        {
            let summaries = summaries.await;
            self.partition
                .lock()
                .log
                .local()
                .set_max_timestamps(summaries);
        }
        // First the index, then the batches.
        for _ in 0..2 {
            let load = self.with_readable_log(|log| log.local().prefetch_time(runtime, timestamp));
            let Some(load) = load else { return };
            let _ = load.await;
        }
    }

    /// The first record below `isolation`'s limit with a timestamp of `timestamp` ms or more.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub fn find_time(
        self,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Option<FoundTime>, OffsetError> {
        let find = |log: &Log, limit| log.offset_for_time(timestamp, limit);
        let found = self.find_below(isolation, find)?;
        self.partition.runtime.mark("offsets.by-time");
        Ok(found)
    }

    /// The first record with the largest timestamp below `isolation`'s limit.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub fn find_max_time(self, isolation: Isolation) -> Result<Option<FoundTime>, OffsetError> {
        self.find_below(isolation, Log::max_timestamp)
    }

    fn with_readable_log<T>(self, read: impl FnOnce(&Log) -> Option<T>) -> Option<T> {
        let state = self.partition.lock();
        self.checked_offsets(&state).ok()?;
        read(&state.log)
    }

    fn find_below(
        self,
        isolation: Isolation,
        find: impl FnOnce(&Log, Offset) -> Result<Option<TimestampAndOffset>, ReadError>,
    ) -> Result<Option<FoundTime>, OffsetError> {
        let state = self.partition.lock();
        let limit = isolation.limit(&self.checked_offsets(&state)?);
        let found = find(&state.log, limit);
        drop(state);
        let found = found.map_err(|error| self.partition.lock().on_read_error(error))?;
        Ok(found.map(|found| FoundTime {
            offset: found.offset,
            timestamp: found.timestamp,
            epoch: found.epoch,
        }))
    }
}
