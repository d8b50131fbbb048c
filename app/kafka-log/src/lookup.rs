//! Finds where to start scanning a segment, through its sparse indexes.
//!
//! An index entry is used only if the log confirms it. Otherwise the scan starts at the beginning
//! of the segment, so a missing, stale or garbled index costs time but no records.

use highwater_types::Offset;

use crate::index::IndexKind;
use crate::segment_reader::{Entry, SegmentReader};
use crate::{Partition, ReadError, Segment};

/// A position before which all batches of `segment` are below `offset`. Moves `log`, the reader of
/// that segment.
pub(crate) fn position_of_offset(
    partition: &Partition,
    segment: &Segment,
    log: &mut SegmentReader,
    offset: Offset,
) -> Result<u64, ReadError> {
    let base = segment.base_offset.0;
    let relative = offset.0.saturating_sub(base).min(u32::MAX.into());
    let Some(mut index) = partition.open_index(segment, IndexKind::Offset)? else {
        return Ok(0);
    };
    let Some(entry) = index.floor(relative as i64)? else {
        return Ok(0);
    };
    log.position = entry.value.into();
    let Entry::Batch(batch) = log.next_entry()? else {
        return Ok(0);
    };
    let first = u64::try_from(batch.header.base_offset);
    let is_confirmed = first.is_ok_and(|first| (base..=base + entry.key as u64).contains(&first));
    Ok(if is_confirmed { entry.value.into() } else { 0 })
}

/// A position before which all records of `segment` are older than `timestamp`. Moves `log`, the
/// reader of that segment.
///
/// The last entry of a time index is not taken for the segment's largest timestamp, because the
/// index may be incomplete: the batches after that entry are always scanned.
pub(crate) fn position_of_timestamp(
    partition: &Partition,
    segment: &Segment,
    log: &mut SegmentReader,
    timestamp: i64,
) -> Result<u64, ReadError> {
    let index = partition.open_index(segment, IndexKind::Time)?;
    let (Some(mut index), Some(older)) = (index, timestamp.checked_sub(1)) else {
        return Ok(0);
    };
    let Some(entry) = index.floor(older)? else {
        return Ok(0);
    };
    let offset = Offset(segment.base_offset.0 + u64::from(entry.value));
    log.position = position_of_offset(partition, segment, log, offset)?;
    loop {
        let position = log.position;
        match log.next_entry()? {
            Entry::Batch(batch) if batch.header.max_timestamp > entry.key => return Ok(0),
            Entry::Batch(batch) if (batch.last_offset() as u64) < offset.0 => {}
            Entry::Batch(batch) if batch.header.max_timestamp == entry.key => return Ok(position),
            _ => return Ok(0),
        }
    }
}
