//! Lookups by timestamp, for ListOffsets and for retention.

use highwater_record::{BatchHead, BatchKind, StoredBatch};
use highwater_runtime::FileBackend;
use highwater_types::{LeaderEpoch, Offset, Position};

use super::LocalLog;
use crate::error::ReadError;
use crate::index::delta;
use crate::packed::SegmentFile;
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

/// A search among the records from the log start offset up to `limit`.
pub(crate) struct TimestampSearch<'a> {
    local: &'a LocalLog,
    limit: Offset,
}

impl LocalLog {
    /// The end of the leading segments that are expired; 0 if there are none. `is_expired` gets the
    /// end offset and the largest timestamp of a segment. One without timestamps ages from when it
    /// was sealed.
    #[must_use]
    pub fn end_of_expired_segments(&self, is_expired: impl Fn(Offset, i64) -> bool) -> Offset {
        let is_old = |segment: &&Segment| {
            let newest = match self.max_timestamp_of(segment) {
                Ok(max) if max >= 0 => max,
                _ if self.segments.is_active(segment) => {
                    self.active.first_append_ms.unwrap_or(i64::MAX)
                }
                Ok(_) => self.segments.sealed_ms(segment),
                Err(_) => self.newest_possible_ms(segment),
            };
            is_expired(segment.end, newest)
        };
        let live = self
            .segments
            .iter()
            .filter(|segment| segment.end > self.start);
        live.take_while(is_old)
            .last()
            .map_or(Offset::ZERO, |segment| segment.end)
    }
}

impl<'a> TimestampSearch<'a> {
    pub(crate) fn new(local: &'a LocalLog, limit: Offset) -> Self {
        let limit = limit.min(local.end());
        Self { local, limit }
    }

    /// The first record whose timestamp is `>= timestamp`.
    pub(crate) fn first_since(
        &self,
        timestamp: i64,
    ) -> Result<Option<TimestampAndOffset>, ReadError> {
        for segment in self.local.segments.iter() {
            if segment.start >= self.limit {
                break;
            }
            if segment.end <= self.local.start || segment.is_empty() {
                continue;
            }
            if self.local.max_timestamp_of(segment)? < timestamp {
                continue;
            }
            if let Some(found) = self.local.search_block(segment, timestamp) {
                return Ok((found.offset < self.limit).then_some(found));
            }
            let (mut scanner, _) = self
                .local
                .scanner_from(segment, |index| index.floor_time(timestamp))?;
            while let Some((at, head)) = scanner
                .next()
                .map_err(|error| segment.to_read_error(error))?
            {
                if head.base_offset() >= self.limit {
                    return Ok(None);
                }
                if head.facts.max_timestamp < timestamp || head.end_offset() <= self.local.start {
                    continue;
                }
                let found = self.record_for_time(segment, scanner.file(), at, &head, timestamp)?;
                if let Some(found) = found {
                    return Ok((found.offset < self.limit).then_some(found));
                }
            }
            if !scanner.reached_end() {
                return Err(segment.missing(scanner.at(), segment.end));
            }
        }
        Ok(None)
    }

    /// The first record with the largest timestamp, if any record has one.
    pub(crate) fn newest_record(&self) -> Result<Option<TimestampAndOffset>, ReadError> {
        let bound = self.newest(|segment| self.local.max_timestamp_of(segment))?;
        if bound < 0 {
            return Ok(None);
        }
        if let Some(found) = self.first_since(bound)? {
            return Ok(Some(found));
        }
        // The cached maximum of a truncated segment may include truncated records, so scan instead.
        let newest = self.newest(|segment| self.max_timestamp_in(segment, segment.end))?;
        match newest {
            ..0 => Ok(None),
            newest => self.first_since(newest),
        }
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
    ) -> Result<Option<TimestampAndOffset>, ReadError> {
        if matches!(
            head.facts.kind,
            BatchKind::Placeholder | BatchKind::SegmentHeader
        ) {
            return Ok(None);
        }
        let bytes = file.view(at, head.len())?;
        let parsed = StoredBatch::parse(&bytes, Position(at), self.local.dir.crc_seed);
        let Some(batch) = parsed.map_err(|corrupt| segment.corrupt(corrupt))? else {
            return Err(segment.missing(at, head.base_offset()));
        };
        for frame in batch.frames() {
            let frame = frame.map_err(|corrupt| segment.corrupt(corrupt))?;
            if frame.offset >= self.local.start && frame.timestamp >= timestamp {
                return Ok(Some(TimestampAndOffset {
                    offset: frame.offset,
                    timestamp: frame.timestamp,
                    epoch: head.facts.leader_epoch,
                }));
            }
        }
        Ok(None)
    }

    /// The largest timestamp below the limit, or -1 if there is none. `max_timestamp_of` returns it
    /// for a segment that lies entirely between the log start and `limit`.
    fn newest(
        &self,
        max_timestamp_of: impl Fn(&Segment) -> Result<i64, ReadError>,
    ) -> Result<i64, ReadError> {
        let mut newest = -1;
        for segment in self.local.segments.iter() {
            if segment.start >= self.limit || segment.end <= self.local.start || segment.is_empty()
            {
                continue;
            }
            let is_whole = segment.start >= self.local.start && segment.end <= self.limit;
            let segment_max = if is_whole {
                max_timestamp_of(segment)?
            } else {
                self.max_timestamp_in(segment, self.limit)?
            };
            newest = newest.max(segment_max);
        }
        Ok(newest)
    }

    /// The largest timestamp of the batches of `segment` between the log start and `limit`.
    fn max_timestamp_in(&self, segment: &Segment, limit: Offset) -> Result<i64, ReadError> {
        let from = if segment.start >= self.local.start {
            limit
        } else {
            self.local.start
        };
        let (mut scanner, entry) = self.local.scanner_from(segment, |index| {
            index.floor_offset(delta(from, segment.start))
        })?;
        let mut max = match entry {
            Some(entry) if segment.start >= self.local.start => entry.max_before.max(-1),
            _ => -1,
        };
        while let Some((at, head)) = scanner
            .next()
            .map_err(|error| segment.to_read_error(error))?
        {
            if head.base_offset() >= limit {
                return Ok(max);
            }
            if head.base_offset() >= self.local.start {
                max = max.max(head.facts.max_timestamp);
            } else if head.end_offset() > self.local.start {
                max = max.max(self.max_from_start(segment, scanner.file(), at, &head)?);
            }
        }
        if !scanner.reached_end() {
            return Err(segment.missing(scanner.at(), segment.end));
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
        let parsed = StoredBatch::parse(&bytes, Position(at), self.local.dir.crc_seed);
        let batch = parsed.map_err(|corrupt| segment.corrupt(corrupt))?;
        let mut max = -1;
        for frame in batch.iter().flat_map(StoredBatch::frames) {
            let frame = frame.map_err(|corrupt| segment.corrupt(corrupt))?;
            if frame.offset >= self.local.start {
                max = max.max(frame.timestamp);
            }
        }
        Ok(max)
    }
}
