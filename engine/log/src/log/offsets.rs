//! Offset lookups: log start and end, by timestamp, and by leader epoch.

use highwater_record::{BatchHead, BatchKind, StoredBatch};
use highwater_runtime::FileBackend;
use highwater_types::{EpochEnd, LeaderEpoch, Offset, Position};

use super::Log;
use crate::SegmentFile;
use crate::error::ReadError;
use crate::index::delta;
use crate::segment::Segment;

/// The record that a lookup by timestamp has found. Kafka: `TimestampAndOffset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampAndOffset {
    /// The record's offset.
    pub offset: Offset,
    /// Its timestamp in ms.
    pub timestamp: i64,
    /// The leader epoch of the record's batch.
    pub epoch: LeaderEpoch,
}

impl Log {
    /// The log start offset: the first offset that is served.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.start
    }

    /// The log end offset: the offset of the next record to be appended.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.segments
            .last()
            .map_or(self.start, |segment| segment.end)
    }

    /// The offset below which all records are durable, including their directory entries.
    #[must_use]
    pub fn synced(&self) -> Offset {
        self.sync.point().offset
    }

    /// Returns the end offset of the largest epoch `<= asked`. A follower truncates its log there.
    ///
    /// If `requested` is older than all known epochs, returns `requested` with the start offset of
    /// the oldest one; once the log start has advanced, that is the offset just before it. Returns
    /// `None` if `requested` is newer than all known epochs.
    ///
    /// Source: KIP-101, KIP-279.
    #[must_use]
    pub fn end_offset_for(&self, requested: LeaderEpoch) -> Option<EpochEnd> {
        self.epochs.end_offset_for(requested, self.end())
    }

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
        let found = self.first_since(timestamp, limit.min(self.end()));
        found.map_err(|error| self.map_unsynced_error(error))
    }

    /// Replaces a corruption error in unsynced data with the error that took the log offline. After
    /// a failed fsync the page cache may hold arbitrary bytes after the synced offset. That is not
    /// on-disk corruption, and reopening the log resolves it.
    fn map_unsynced_error(&self, error: ReadError) -> ReadError {
        match (&error, &self.failed) {
            (
                ReadError::Corrupt { segment, .. } | ReadError::Missing { segment, .. },
                Some(failure),
            ) if *segment >= self.sync.point().segment => ReadError::Disk(failure.clone()),
            _ => error,
        }
    }

    fn first_since(
        &self,
        timestamp: i64,
        limit: Offset,
    ) -> Result<Option<TimestampAndOffset>, ReadError> {
        for segment in &self.segments {
            if segment.start >= limit {
                break;
            }
            if segment.end <= self.start || segment.is_empty() {
                continue;
            }
            if self.max_timestamp_of(segment)? < timestamp {
                continue;
            }
            let (mut hops, _) = self.scanner_from(segment, |index| index.floor_time(timestamp))?;
            while let Some((at, head)) = hops
                .next()
                .map_err(|error| self.read_error(segment, error))?
            {
                if head.base_offset() >= limit {
                    return Ok(None);
                }
                if head.facts.max_timestamp < timestamp || head.end_offset() <= self.start {
                    continue;
                }
                let found = self.record_for_time(segment, hops.file(), at, &head, timestamp)?;
                if let Some((offset, timestamp)) = found {
                    let epoch = head.facts.leader_epoch;
                    let response = TimestampAndOffset {
                        offset,
                        timestamp,
                        epoch,
                    };
                    return Ok((offset < limit).then_some(response));
                }
            }
            if !hops.reached_end() {
                return Err(self.missing(segment, hops.at(), segment.end));
            }
        }
        Ok(None)
    }

    /// The first record of the batch `head` at or after the log start with a timestamp
    /// `>= timestamp`.
    fn record_for_time(
        &self,
        segment: &Segment,
        file: &SegmentFile,
        at: u64,
        head: &BatchHead,
        timestamp: i64,
    ) -> Result<Option<(Offset, i64)>, ReadError> {
        if matches!(
            head.facts.kind,
            BatchKind::Placeholder | BatchKind::SegmentHeader
        ) {
            return Ok(None);
        }
        let bytes = file.view(at, head.len())?;
        let parsed = StoredBatch::parse(&bytes, Position(at), self.crc_seed);
        let Some(batch) = parsed.map_err(|corrupt| self.corrupt(segment, corrupt))? else {
            return Err(self.missing(segment, at, head.base_offset()));
        };
        for frame in batch.frames() {
            let frame = frame.map_err(|corrupt| self.corrupt(segment, corrupt))?;
            if frame.offset >= self.start && frame.timestamp >= timestamp {
                return Ok(Some((frame.offset, frame.timestamp)));
            }
        }
        Ok(None)
    }

    /// Returns the offset, timestamp and epoch of the first record with the largest timestamp below
    /// `limit`, or `None` if no record has a timestamp.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn max_timestamp(&self, limit: Offset) -> Result<Option<TimestampAndOffset>, ReadError> {
        let found = self.newest_record(limit.min(self.end()));
        found.map_err(|error| self.map_unsynced_error(error))
    }

    fn newest_record(&self, limit: Offset) -> Result<Option<TimestampAndOffset>, ReadError> {
        let bound = self.newest(limit, |segment| self.max_timestamp_of(segment))?;
        if bound < 0 {
            return Ok(None);
        }
        if let Some(found) = self.first_since(bound, limit)? {
            return Ok(Some(found));
        }
        // The cached maximum of a truncated segment may include truncated records, so scan instead.
        let newest = self.newest(limit, |segment| self.max_timestamp_in(segment, segment.end))?;
        match newest {
            ..0 => Ok(None),
            newest => self.first_since(newest, limit),
        }
    }

    /// The largest timestamp below `limit`, or -1 if there is none. `of` returns it for a segment
    /// that lies entirely between the log start and `limit`.
    fn newest(
        &self,
        limit: Offset,
        of: impl Fn(&Segment) -> Result<i64, ReadError>,
    ) -> Result<i64, ReadError> {
        let mut newest = -1;
        for segment in &self.segments {
            if segment.start >= limit || segment.end <= self.start || segment.is_empty() {
                continue;
            }
            let is_whole = segment.start >= self.start && segment.end <= limit;
            let here = if is_whole {
                of(segment)?
            } else {
                self.max_timestamp_in(segment, limit)?
            };
            newest = newest.max(here);
        }
        Ok(newest)
    }

    /// The largest timestamp of the batches of `segment` between the log start and `limit`.
    fn max_timestamp_in(&self, segment: &Segment, limit: Offset) -> Result<i64, ReadError> {
        let from = if segment.start >= self.start {
            limit
        } else {
            self.start
        };
        let (mut hops, entry) = self.scanner_from(segment, |index| {
            index.floor_offset(delta(from, segment.start))
        })?;
        let mut max = match entry {
            Some(entry) if segment.start >= self.start => entry.max_before.max(-1),
            _ => -1,
        };
        while let Some((at, head)) = hops
            .next()
            .map_err(|error| self.read_error(segment, error))?
        {
            if head.base_offset() >= limit {
                return Ok(max);
            }
            if head.base_offset() >= self.start {
                max = max.max(head.facts.max_timestamp);
            } else if head.end_offset() > self.start {
                max = max.max(self.max_from_start(segment, hops.file(), at, &head)?);
            }
        }
        if !hops.reached_end() {
            return Err(self.missing(segment, hops.at(), segment.end));
        }
        Ok(max)
    }

    /// The largest timestamp of the records of the batch `head` from the log start on.
    fn max_from_start(
        &self,
        segment: &Segment,
        file: &SegmentFile,
        at: u64,
        head: &BatchHead,
    ) -> Result<i64, ReadError> {
        let bytes = file.view(at, head.len())?;
        let parsed = StoredBatch::parse(&bytes, Position(at), self.crc_seed);
        let batch = parsed.map_err(|corrupt| self.corrupt(segment, corrupt))?;
        let mut max = -1;
        for frame in batch.iter().flat_map(StoredBatch::frames) {
            let frame = frame.map_err(|corrupt| self.corrupt(segment, corrupt))?;
            if frame.offset >= self.start {
                max = max.max(frame.timestamp);
            }
        }
        Ok(max)
    }
}
