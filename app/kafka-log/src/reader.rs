//! One pass over the segments of a partition: batches in offset order, faults, and the summary.

use highwater_types::Offset;

use crate::checkpoint::{self, Content};
use crate::continuity::Continuity;
use crate::decoder::Decoded;
use crate::index::IndexKind;
use crate::index_check::IndexCheck;
use crate::segment_reader::{Entry, SegmentReader};
use crate::{
    Batch, Compaction, Fault, FaultClass, FaultKind, Faults, Partition, ReadError, Segment,
    Summary, SummaryBuilder, file_name, lookup,
};

/// Where a [`Reader`] starts to return batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the first batch on disk, even if it is below the log start offset.
    FirstBatch,
    /// At the log start offset.
    LogStart,
    /// At this offset, or at the log start offset if that is greater.
    Offset(Offset),
    /// At the first record from the log start offset on, in offset order, whose timestamp is at
    /// least this one (ms since the Unix epoch).
    Timestamp(i64),
}

impl Start {
    /// The lowest offset to return from a log that starts at `log_start`, and the timestamp that
    /// the first record must reach.
    #[must_use]
    pub fn bounds(self, log_start: Offset) -> (Offset, Option<i64>) {
        match self {
            Self::FirstBatch => (Offset(0), None),
            Self::LogStart => (log_start, None),
            Self::Offset(offset) => (offset.max(log_start), None),
            Self::Timestamp(timestamp) => (log_start, Some(timestamp)),
        }
    }
}

/// Reads a partition: see [`Partition::read`] and [`Partition::seek`].
pub struct Reader<'a> {
    partition: &'a Partition,
    /// Whether the indexes are used to skip batches, instead of being verified.
    is_seek: bool,
    /// Batches wholly below this offset are not returned.
    from: Offset,
    /// The timestamp to start at, until a record has reached it.
    timestamp: Option<i64>,
    /// The segments that have not been opened.
    unread: &'a [Segment],
    current: Option<OpenSegment<'a>>,
    /// The offset after the last valid batch.
    end: i64,
    /// The base offset of the last segment opened, unless its name proved to be wrong.
    end_min: Offset,
    /// The size of the segments that have been read to their end, in bytes.
    closed_len: u64,
    /// The least number of offsets in the corrupt batches after the last valid one.
    lost_count: u64,
    /// `None` before the first segment, and if the reader does not verify the whole log.
    continuity: Option<Continuity<'a>>,
    summary: SummaryBuilder,
    faults: Faults,
}

struct OpenSegment<'a> {
    segment: &'a Segment,
    /// The path relative to the data directory.
    file: String,
    log: SegmentReader,
    index_checks: Vec<IndexCheck>,
    has_batch: bool,
    /// The position of a valid batch that was found by searching ahead of a fault; else 0.
    found_ahead: u64,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(partition: &'a Partition, start: Start, is_seek: bool) -> Self {
        let (from, timestamp) = start.bounds(partition.log_start);
        let mut unread = &partition.segments[..];
        if is_seek {
            let after = unread.partition_point(|segment| segment.base_offset <= from);
            unread = &unread[after.saturating_sub(1)..];
        }
        Self {
            partition,
            is_seek,
            from,
            timestamp,
            unread,
            current: None,
            end: 0,
            end_min: Offset(0),
            closed_len: 0,
            lost_count: 0,
            continuity: None,
            summary: SummaryBuilder::default(),
            faults: partition.faults.clone(),
        }
    }

    /// Returns the next valid batch, or `None` at the end of the log. Its offsets are above those
    /// of the previous one. Whatever is skipped as invalid is added to [`Reader::faults`].
    ///
    /// # Errors
    /// See [`ReadError`]. The reader must not be used afterwards.
    pub fn next_batch(&mut self) -> Result<Option<Batch<'_>>, ReadError> {
        let found = self.advance()?.zip(self.current.as_ref());
        Ok(found.map(|(decoded, current)| Batch {
            file: &current.file,
            from: self.from,
            ..current.log.batch(&decoded)
        }))
    }

    /// The faults found so far. The class of each is final. [`Reader::finish`] adds most gaps.
    #[must_use]
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// How many bytes of [`Partition::log_len`] have been read.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        let current = self.current.as_ref().map_or(0, |open| open.log.position);
        self.closed_len.saturating_add(current)
    }

    /// Reads the rest of the log, the leader epoch checkpoint and the producer snapshots.
    ///
    /// # Errors
    /// See [`ReadError`].
    ///
    /// # Panics
    /// If the reader is from [`Partition::seek`].
    pub fn finish(mut self) -> Result<Summary, ReadError> {
        assert!(!self.is_seek, "a summary needs every batch");
        while self.advance()?.is_some() {}
        let partition = self.partition;
        let mut report = |name: &str, kind, detail| {
            let fault = Fault::new(partition.relative(name), 0, kind, detail);
            self.faults.push(fault);
        };
        let mut epochs = None;
        if partition.has_auxiliary_files {
            let name = file_name::EPOCHS;
            match checkpoint::read(&partition.path.join(name), &mut checkpoint::parse_epochs)? {
                Content::Valid(valid) => epochs = Some(valid),
                // Formats v0 and v1 have no leader epochs.
                Content::Missing if !self.summary.has_epochs() => {}
                Content::Missing => report(name, FaultKind::Epochs, "the file is missing"),
                Content::Invalid => report(name, FaultKind::Epochs, "the file is unreadable"),
            }
        }
        for snapshot in &partition.producer_snapshots {
            let name = snapshot.name();
            if !checkpoint::is_valid_snapshot(&partition.path.join(&name))? {
                report(&name, FaultKind::Snapshot, "the checksum does not match");
            }
        }
        let bounds = (partition.log_start, self.end_min);
        let mut summary = self.summary.finish(bounds, epochs, self.faults);
        summary.expected_end = partition.expected_end(summary.log_end, self.lost_count);
        if let Some(continuity) = self.continuity {
            continuity.finish(summary.log_end, &mut summary.faults);
        }
        Ok(summary)
    }

    /// Moves to the next batch to return.
    fn advance(&mut self) -> Result<Option<Decoded>, ReadError> {
        loop {
            let Some(current) = &mut self.current else {
                let partition = self.partition;
                if self.continuity.is_none() && !self.is_seek && partition.has_auxiliary_files {
                    let epochs = partition.checkpointed_epochs()?.unwrap_or_default();
                    self.continuity = Some(Continuity::new(partition, epochs));
                }
                let Some(segment) = self.unread.split_off_first() else {
                    return Ok(None);
                };
                if let Some(continuity) = &mut self.continuity {
                    continuity.on_segment(segment, &mut self.faults);
                }
                self.lost_count = 0;
                self.current = Some(self.open_segment(segment)?);
                self.end_min = segment.base_offset;
                continue;
            };
            let position = current.log.position;
            match current.log.next_entry()? {
                Entry::Batch(batch) if batch.header.base_offset < self.end => {
                    let (base, end) = (batch.header.base_offset, self.end);
                    let detail = format!("the batch starts at offset {base}, below {end}");
                    self.on_fault(position, FaultKind::Order, &detail)?;
                }
                Entry::Batch(batch) => {
                    if let Some(detail) = self.contradiction(position, &batch)? {
                        self.on_fault(position, FaultKind::Order, &detail)?;
                        self.lost_count += (batch.last_offset() - batch.header.base_offset) as u64;
                    } else if self.on_batch(position, &batch)? {
                        return Ok(Some(batch));
                    }
                }
                Entry::Invalid(kind, detail) => self.on_fault(position, kind, &detail)?,
                Entry::End => {
                    self.closed_len = self.closed_len.saturating_add(current.segment.len);
                    for check in current.index_checks.drain(..) {
                        let beyond = check.pending_offset().and_then(Offset::from_wire);
                        if let Some((continuity, offset)) = self.continuity.as_mut().zip(beyond) {
                            continuity.on_index_beyond(offset);
                        }
                        if let Some(fault) = check.finish() {
                            self.faults.push(fault);
                        }
                    }
                    self.current = None;
                }
            }
        }
    }

    fn open_segment(&self, segment: &'a Segment) -> Result<OpenSegment<'a>, ReadError> {
        let partition = self.partition;
        let mut log = SegmentReader::open(&partition.path.join(&segment.name))?;
        let mut index_checks = Vec::new();
        if self.is_seek {
            let mut position = 0;
            if self.from > segment.base_offset {
                position = lookup::position_of_offset(partition, segment, &mut log, self.from)?;
            }
            if let Some(timestamp) = self.timestamp {
                let found = lookup::position_of_timestamp(partition, segment, &mut log, timestamp);
                position = position.max(found?);
            }
            log.position = position;
        } else if partition.has_auxiliary_files {
            for kind in [IndexKind::Offset, IndexKind::Time] {
                index_checks.push(IndexCheck::open(partition, segment, kind)?);
            }
        }
        Ok(OpenSegment {
            segment,
            file: partition.relative(&segment.name),
            log,
            index_checks,
            has_batch: false,
            found_ahead: 0,
        })
    }

    /// Why the base offset of a batch after a gap must be too high. No checksum covers it, and if
    /// it were believed, the intact batches after it would be dropped as out of order.
    fn contradiction(
        &mut self,
        position: u64,
        batch: &Decoded,
    ) -> Result<Option<String>, ReadError> {
        let current = self.current.as_mut().expect("the batch is from it");
        let (base, last) = (batch.header.base_offset, batch.last_offset());
        let from = self.end.max(current.segment.base_offset.0 as i64);
        if base <= from {
            return Ok(None);
        }
        // Where the batch would end without the gap.
        let end_min = from + (last - base) + 1;
        let overlaps = |next: i64| (end_min..=last).contains(&next);
        let (next, next_segment) = (current.log.next_offset(batch)?, self.unread.first());
        let is_last = next.is_none() && next_segment.is_none();
        let is_cleaned = matches!(self.partition.compaction, Compaction::Below(_));
        let indexed = current
            .index_checks
            .first()
            .and_then(|it| it.offset_at(position));
        let witness = if next.is_some_and(overlaps) {
            "the next batch"
        } else if next_segment.is_some_and(|next| overlaps(next.base_offset.0 as i64)) {
            "the next segment"
        } else if is_last && self.partition.flushed_end().0 == end_min as u64 {
            "the checkpoints"
        } else if !is_cleaned && indexed == Some(end_min - 1) && end_min <= base {
            "the index"
        } else {
            return Ok(None);
        };
        Ok(Some(format!(
            "the batch starts at offset {base}, which contradicts {witness}"
        )))
    }

    /// Accounts for a valid batch. Returns whether it is at or after the start.
    fn on_batch(&mut self, position: u64, decoded: &Decoded) -> Result<bool, ReadError> {
        let current = self.current.as_mut().expect("the batch is from it");
        let batch = current.log.batch(decoded);
        if !current.has_batch && batch.base_offset() < current.segment.base_offset {
            let detail = format!("the first offset is {}", batch.base_offset());
            let fault = Fault::new(current.file.clone(), 0, FaultKind::Name, &detail);
            self.faults.push(fault);
            self.end_min = Offset(0);
            current
                .index_checks
                .iter_mut()
                .for_each(IndexCheck::on_fault);
        }
        current.has_batch = true;
        (self.end, self.lost_count) = (decoded.last_offset() + 1, 0);
        if let Some(continuity) = &mut self.continuity {
            continuity.on_batch(&batch, &current.file, &mut self.faults);
        }
        for check in &mut current.index_checks {
            check.on_batch(position, decoded)?;
        }
        if !self.is_seek {
            self.summary.add(&batch, &self.partition.path)?;
        }
        if let Some(timestamp) = self.timestamp {
            let from = self.from;
            let Some(first) = (Batch { from, ..batch }).find_timestamp(timestamp) else {
                return Ok(false);
            };
            (self.from, self.timestamp) = (first, None);
        }
        Ok(batch.last_offset() >= self.from)
    }

    /// Reports an invalid batch, and decides whether a crash explains it.
    fn on_fault(&mut self, position: u64, kind: FaultKind, detail: &str) -> Result<(), ReadError> {
        let current = self.current.as_mut().expect("the fault is in it");
        current
            .index_checks
            .iter_mut()
            .for_each(IndexCheck::on_fault);
        let mut fault = Fault::new(current.file.clone(), position, kind, detail);
        let next_segment = self.unread.first();
        let may_be_torn = next_segment.is_none() && !self.partition.is_clean_shutdown;
        let end = self.end.max(current.segment.base_offset.0 as i64);
        let mut is_followed = || {
            if current.found_ahead <= position {
                current.found_ahead = current.log.find_batch_after(position, end)?.unwrap_or(0);
            }
            Ok::<_, ReadError>(current.found_ahead > position)
        };
        let is_tail = match kind {
            // Zeros in a sealed segment may have replaced records, unless no offset is missing.
            FaultKind::Zeros => next_segment.is_none_or(|next| next.base_offset.0 == end as u64),
            FaultKind::Torn if is_followed()? => {
                fault.kind = FaultKind::Length;
                fault.detail = "the length reaches past later batches, which are lost".to_owned();
                false
            }
            FaultKind::Torn => may_be_torn,
            FaultKind::Crc | FaultKind::Length => may_be_torn && !is_followed()?,
            // These batches were written completely.
            _ => false,
        };
        if is_tail {
            fault.class = FaultClass::Tail;
            current.log.skip_rest();
        } else {
            self.lost_count += 1;
            self.continuity
                .iter_mut()
                .for_each(Continuity::on_corruption);
        }
        self.faults.push(fault);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
