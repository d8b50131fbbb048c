//! Finds the deliverable records in the v2 batches of a read.
//!
//! A share consumer gets no list of aborted transactions, and acknowledges each acquired offset
//! without a record as a gap. So only offsets with a deliverable record are acquired.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use highwater_log::AbortedTransaction;
use highwater_protocol_kafka::batch::{
    BatchHeader, Codec, Compressor, HEADER_BYTES, Scratch, attribute, varint,
};
use highwater_types::Offset;

use crate::share::{Acquired, LogRead, RecordRun};

/// A batch that decompresses to more than this is sent whole, because trimming it would stall the core.
const INFLATED_BYTES_MAX: usize = 4 << 20;

/// The batches of one read.
pub(super) struct Batches {
    pub(super) read: LogRead,
    /// The number of deliverable records.
    pub(super) record_count: u64,
    /// The average size of all records, in bytes.
    pub(super) record_len: usize,
    /// Each part with its position in the concatenation of all.
    parts: Vec<(usize, Bytes)>,
    positions: Vec<BatchPosition>,
}

struct BatchPosition {
    /// In the concatenation of the parts.
    bytes: Range<usize>,
    record_count: u64,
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
                        && let Some(records) =
                            decompress(&header, records, i32::MAX as usize, &mut scratch)
                    {
                        split_records(records)
                            .for_each(|(delta, _)| push(base.plus(delta)..base.plus(delta + 1)));
                    } else {
                        push(base..base.plus(offset_count));
                    }
                }
                positions.push(BatchPosition {
                    bytes: at..at + header.wire_len(),
                    record_count: header.record_count as u64,
                });
                at += header.wire_len();
                end = end.max(base.plus(offset_count));
                total_count += header.record_count as usize;
            }
            part_at += part.len();
        }
        let parts = parts.into_iter().scan(0, |end, part| {
            Some((mem::replace(end, *end + part.len()), part))
        });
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
            parts: parts.collect(),
            positions,
        }
    }

    /// The size of all batches, in bytes.
    pub(super) fn len(&self) -> usize {
        self.positions.last().map_or(0, |last| last.bytes.end)
    }

    /// Returns the batches that have an `acquired` record. One that mostly has other records is sent
    /// without them, because it would otherwise be sent again for every few records.
    pub(super) fn select(&self, acquired: &[Acquired]) -> Vec<Bytes> {
        let mut counts = BTreeMap::<usize, u64>::new();
        for run in &self.read.runs {
            if let count @ 1.. = acquired_count(acquired, run.offsets.clone()) {
                *counts.entry(run.batch).or_default() += count;
            }
        }
        let (mut selected, mut whole) = (Vec::new(), 0..0);
        for (batch, count) in counts {
            let BatchPosition {
                bytes,
                record_count,
            } = &self.positions[batch];
            let is_wasteful = count <= record_count / 2;
            let trimmed = is_wasteful.then(|| trim(&self.slices(bytes.clone()), acquired));
            match trimmed.flatten() {
                Some(trimmed) => {
                    selected.extend(self.slices(mem::take(&mut whole)));
                    selected.push(trimmed);
                }
                None if whole.end == bytes.start => whole.end = bytes.end,
                None => selected.extend(self.slices(mem::replace(&mut whole, bytes.clone()))),
            }
        }
        selected.extend(self.slices(whole));
        // Only the length of an unread response is counted, so it must not pin a much larger buffer.
        if selected.iter().map(Bytes::len).sum::<usize>() < self.len() / 4 {
            return vec![selected.concat().into()];
        }
        selected
    }

    /// The `range` of the concatenation of the parts.
    fn slices(&self, range: Range<usize>) -> Vec<Bytes> {
        let first = (self.parts).partition_point(|(at, part)| at + part.len() <= range.start);
        let overlapping = self.parts[first..]
            .iter()
            .take_while(|(at, _)| *at < range.end);
        let slice = |(at, part): &(usize, Bytes)| {
            part.slice(range.start.saturating_sub(*at)..part.len().min(range.end - at))
        };
        overlapping.map(slice).collect()
    }
}

/// How many of `offsets` are `acquired`.
fn acquired_count(acquired: &[Acquired], offsets: Range<Offset>) -> u64 {
    let first = acquired.partition_point(|range| range.offsets.end <= offsets.start);
    let ranges = acquired[first..].iter().map(|range| &range.offsets);
    ranges
        .take_while(|range| range.start < offsets.end)
        .map(|range| (range.end.min(offsets.end)).since(range.start.max(offsets.start)))
        .sum()
}

/// The batch in `slices` with only the `acquired` records, uncompressed. It has gaps, as after
/// compaction. Returns `None` unless that is shorter.
fn trim(slices: &[Bytes], acquired: &[Acquired]) -> Option<Bytes> {
    let mut rest = &slices.first()?[..];
    let mut header = BatchHeader::fields(&mut rest)?;
    let records = slices.get(1).map_or(rest, |next| next);
    let mut scratch = Scratch::new();
    let records = decompress(&header, records, INFLATED_BYTES_MAX, &mut scratch)?;
    let (base, mut kept) = (Offset::from_wire(header.base_offset)?, Vec::new());
    header.record_count = 0;
    for (delta, record) in split_records(records) {
        if acquired_count(acquired, base.plus(delta)..base.plus(delta + 1)) > 0 {
            kept.extend_from_slice(record);
            header.record_count += 1;
        }
    }
    (HEADER_BYTES + kept.len() < header.wire_len()).then(|| {
        let mut trimmed = BytesMut::new();
        Compressor::new(Codec::None, None).put_batch(&header, &kept, &mut trimmed);
        trimmed.freeze()
    })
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

/// The uncompressed form of `records`, the bytes after `header`, if that has at most `len_max` bytes.
fn decompress<'a>(
    header: &BatchHeader,
    records: &'a [u8],
    len_max: usize,
    scratch: &'a mut Scratch,
) -> Option<&'a [u8]> {
    let codec = header.codec().ok()?;
    if codec == Codec::None {
        return Some(records);
    }
    let inflated = scratch.inflate_all(codec, records, len_max);
    inflated.is_ok().then(|| scratch.inflated())
}

/// The offset delta and the bytes of each of the uncompressed `records`.
fn split_records(mut records: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    std::iter::from_fn(move || {
        let all = records;
        let len = usize::try_from(varint::take_i32(&mut records).ok()?).ok()?;
        // The attributes and the timestamp delta come first.
        let mut fields = records.split_off(..len)?.get(1..)?;
        varint::take_i64(&mut fields).ok()?;
        let delta = u64::try_from(varint::take_i32(&mut fields).ok()?).ok()?;
        Some((delta, &all[..all.len() - records.len()]))
    })
}

#[cfg(test)]
mod tests {
    use highwater_protocol_kafka::batch::{WireBatch, WireRecord, read, write};

    use super::*;

    #[test]
    fn a_batch_is_sent_without_the_other_records_if_few_are_acquired() {
        let value = |index: u64| index.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        let record = |index| WireRecord::new(7, None, Some(value(index).to_vec().into()));
        for codec in Codec::ALL {
            let batch_at = |base: u64| {
                let mut batch = WireBatch::of((base..base + 1_000).map(record).collect());
                batch.header.base_offset = base.cast_signed();
                (batch.records.iter_mut()).for_each(|one| one.offset += base.cast_signed());
                write(&batch, codec).freeze()
            };
            let wires = [0, 1_000, 2_000].map(batch_at);
            let split = (wires.iter())
                .flat_map(|wire| [wire.slice(..HEADER_BYTES), wire.slice(HEADER_BYTES..)]);
            for parts in [vec![wires.concat().into()], split.collect()] {
                let acquired = [990..992, 995..2_003].map(|range| Acquired {
                    offsets: Offset(range.start)..Offset(range.end),
                    delivery_count: 1,
                });
                let sent = Batches::new(parts, Offset(990), Vec::new()).select(&acquired);
                let sent = read(&sent.concat()).expect("the batches are valid");
                let sent = sent.iter().flat_map(|batch| &batch.records);
                let expected = (990..992).chain(995..2_003);
                assert!(
                    sent.map(|one| (one.offset.cast_unsigned(), one.value.clone()))
                        .eq(expected.map(|offset| (offset, record(offset).value))),
                    "{codec:?}"
                );
            }
        }
    }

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
