//! Finds the deliverable records in the v2 batches of a read.
//!
//! A share consumer gets no list of aborted transactions, and acknowledges each acquired offset
//! without a record as a gap. So only offsets with a deliverable record are acquired.

use std::ops::Range;

use bytes::Bytes;
use highwater_log::AbortedTransaction;
use highwater_protocol_kafka::batch::{
    BatchHeader, Codec, HEADER_BYTES, Scratch, attribute, varint,
};
use highwater_types::Offset;

use crate::share::{Acquired, LogRead, RecordRun};

/// The batches of one read.
pub(super) struct Batches {
    pub(super) read: LogRead,
    /// The number of deliverable records.
    pub(super) record_count: u64,
    /// The average size of all records, in bytes.
    pub(super) record_len: usize,
    parts: Vec<Bytes>,
    /// The position of each batch in the concatenation of `parts`.
    positions: Vec<Range<usize>>,
}

impl Batches {
    /// Indexes what this broker has encoded for a read at `from`. No header spans two `parts`, and the
    /// records of a batch are either in the part of its header or are the next part.
    pub(super) fn new(
        parts: Vec<Bytes>,
        from: Offset,
        mut aborted: Vec<AbortedTransaction>,
    ) -> Self {
        aborted.sort_unstable_by_key(|it| (it.producer.0, it.marker_offset));
        let (mut runs, mut positions) = (Vec::<RecordRun>::new(), Vec::new());
        let (mut end, mut at, mut part_at, mut total_count) = (from, 0, 0, 0);
        let mut scratch = Scratch::new();
        for (index, part) in parts.iter().enumerate() {
            while let Some(mut rest) = part.get(at - part_at..)
                && let Some(header) = BatchHeader::fields(&mut rest)
            {
                let (base, batch) = (Offset(header.base_offset.cast_unsigned()), positions.len());
                let offset_count = u64::from(header.last_offset_delta.cast_unsigned()) + 1;
                let mut push = |offsets: Range<Offset>| match runs.last_mut() {
                    _ if offsets.end <= from => {}
                    Some(last) if (last.batch, last.offsets.end) == (batch, offsets.start) => {
                        last.offsets.end = offsets.end
                    }
                    Some(_) | None => runs.push(RecordRun {
                        offsets: offsets.start.max(from)..offsets.end,
                        batch,
                    }),
                };
                if header.attributes & attribute::CONTROL == 0 && !is_aborted(&header, &aborted) {
                    // Compaction has removed the records of the other offsets. A batch that cannot be
                    // decompressed is delivered whole, so that the consumer reports it.
                    if header.record_count as u64 != offset_count
                        && let records = (rest.get(..header.wire_len() - HEADER_BYTES))
                            .unwrap_or_else(|| &parts[index + 1])
                        && let Some(records) = decompress(&header, records, &mut scratch)
                    {
                        offset_deltas(records)
                            .for_each(|delta| push(base.plus(delta)..base.plus(delta + 1)));
                    } else {
                        push(base..base.plus(offset_count));
                    }
                }
                positions.push(at..at + header.wire_len());
                at += header.wire_len();
                end = end.max(base.plus(offset_count));
                total_count += header.record_count as usize;
            }
            part_at += part.len();
        }
        Self {
            record_count: runs
                .iter()
                .map(|it| it.offsets.end.since(it.offsets.start))
                .sum(),
            record_len: at / total_count.max(1),
            read: LogRead {
                offsets: from..end,
                runs,
            },
            parts,
            positions,
        }
    }

    /// The size of all batches, in bytes.
    pub(super) fn len(&self) -> usize {
        self.positions.last().map_or(0, |it| it.end)
    }

    /// Returns the batches that have an `acquired` record.
    pub(super) fn select(&self, acquired: &[Acquired]) -> Vec<Bytes> {
        let mut wanted = Vec::<Range<usize>>::new();
        for run in &self.read.runs {
            let next = acquired.partition_point(|it| it.offsets.end <= run.offsets.start);
            if acquired
                .get(next)
                .is_some_and(|it| it.offsets.start < run.offsets.end)
            {
                let position = &self.positions[run.batch];
                match wanted.last_mut() {
                    Some(last) if last.end >= position.start => last.end = position.end,
                    Some(_) | None => wanted.push(position.clone()),
                }
            }
        }
        let (mut selected, mut start) = (Vec::new(), 0);
        for part in &self.parts {
            let (first, end) = (
                wanted.partition_point(|it| it.end <= start),
                start + part.len(),
            );
            let overlapping = wanted[first..].iter().take_while(|it| it.start < end);
            selected.extend(
                overlapping
                    .map(|it| part.slice(it.start.max(start) - start..it.end.min(end) - start)),
            );
            start = end;
        }
        // Only the length of an unread response is counted, so it must not pin a much larger buffer.
        if wanted.iter().map(Range::len).sum::<usize>() < self.len() / 4 {
            return vec![selected.concat().into()];
        }
        selected
    }
}

/// `aborted` is sorted by producer and offset.
fn is_aborted(header: &BatchHeader, aborted: &[AbortedTransaction]) -> bool {
    let (producer, base) = (header.producer_id, header.base_offset);
    let next =
        aborted.partition_point(|it| (it.producer.0, it.marker_offset.wire()) < (producer, base));
    let contains =
        |it: &AbortedTransaction| it.producer.0 == producer && it.first_offset.wire() <= base;
    header.attributes & attribute::TRANSACTIONAL != 0 && aborted.get(next).is_some_and(contains)
}

/// The uncompressed form of `records`, the bytes after `header`.
fn decompress<'a>(
    header: &BatchHeader,
    records: &'a [u8],
    scratch: &'a mut Scratch,
) -> Option<&'a [u8]> {
    let codec = header.codec().ok()?;
    if codec == Codec::None {
        return Some(records);
    }
    // The length of a batch is an `i32`.
    let inflated = scratch.inflate_all(codec, records, i32::MAX as usize);
    inflated.is_ok().then(|| scratch.inflated())
}

/// The offset delta of each of the uncompressed `records`.
fn offset_deltas(mut records: &[u8]) -> impl Iterator<Item = u64> {
    std::iter::from_fn(move || {
        let len = usize::try_from(varint::take_i32(&mut records).ok()?).ok()?;
        // The attributes and the timestamp delta come first.
        let mut fields = records.split_off(..len)?.get(1..)?;
        varint::take_i64(&mut fields).ok()?;
        u64::try_from(varint::take_i32(&mut fields).ok()?).ok()
    })
}

#[cfg(test)]
mod tests {
    use highwater_protocol_kafka::batch::{WireBatch, WireRecord, write};

    use super::*;

    #[test]
    fn only_the_offsets_that_compaction_has_left_are_deliverable() {
        let record = WireRecord::new(0, None, Some(Bytes::from_static(b"value")));
        let mut batch = WireBatch::of(vec![record; 8]);
        batch
            .records
            .retain(|one| [0, 2, 3, 6].contains(&one.offset));
        for codec in [
            Codec::None,
            Codec::Gzip,
            Codec::Snappy,
            Codec::Lz4,
            Codec::Zstd,
        ] {
            let wire = write(&batch, codec).freeze();
            let split = vec![wire.slice(..HEADER_BYTES), wire.slice(HEADER_BYTES..)];
            for parts in [vec![wire.clone()], split] {
                let read = Batches::new(parts, Offset(1), Vec::new()).read;
                let runs: Vec<_> = read.runs.into_iter().map(|run| run.offsets).collect();
                assert_eq!(
                    runs,
                    [Offset(2)..Offset(4), Offset(6)..Offset(7)],
                    "{codec:?}"
                );
                assert_eq!(read.offsets, Offset(1)..Offset(8));
            }
        }
    }
}
