//! The lowest and highest timestamp of each span of offsets, as entries of a key index file.
//!
//! ```text
//! key       0xff | "time" | first u64 | end u64 | lowest i64 | highest i64       its only offset is `first`
//! ```
//! Timestamps need not ascend: a site pushes old messages after an outage. The spans tell a reader of a
//! range of time which offsets it can leave out. Those that no span covers must be read.

use std::ops::Range;

use highwater_partition::Partition;
use highwater_types::{Knob, Offset, plant};

use super::cursor::{Cursor, Source};
use super::format::{FileError, FileName};
use super::{KeyIndex, is_current};

/// No record key with this first byte is indexed. It is not UTF-8, so it matches no filter.
pub(super) const RESERVED: u8 = 0xff;

const PREFIX: &[u8] = b"\xfftime";

/// The number of records in a span.
const SPAN_RECORDS: Knob<usize> = Knob::new("key.index.span.records", 1_024);

/// A search returns after this many spans that it has not left out.
const RUN_SPANS_MAX: usize = 256;

/// How many files one search passes.
const FILES_MAX: usize = 64;

/// Offsets, and the bounds of the timestamps of their records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) offsets: Range<Offset>,
    lowest_ms: i64,
    highest_ms: i64,
}

impl Span {
    pub(super) fn key(&self) -> Vec<u8> {
        let offsets = [self.offsets.start.0, self.offsets.end.0].map(u64::to_be_bytes);
        let times = [self.lowest_ms, self.highest_ms].map(i64::to_be_bytes);
        [PREFIX, offsets.as_flattened(), times.as_flattened()].concat()
    }

    fn of_key(key: &[u8]) -> Option<Self> {
        let (&[first, end, lowest, highest], []) = key.strip_prefix(PREFIX)?.as_chunks() else {
            return None;
        };
        Some(Self {
            offsets: Offset(u64::from_be_bytes(first))..Offset(u64::from_be_bytes(end)),
            lowest_ms: i64::from_be_bytes(lowest),
            highest_ms: i64::from_be_bytes(highest),
        })
    }
}

/// Builds consecutive spans from the records of a range, in their order.
pub(super) struct SpanBuilder {
    spans: Vec<Span>,
    start: Offset,
    /// The number of records in the last span.
    count: usize,
}

impl SpanBuilder {
    pub(super) fn new(start: Offset) -> Self {
        Self {
            spans: Vec::new(),
            start,
            count: 0,
        }
    }

    #[inline]
    pub(super) fn add(&mut self, offset: Offset, timestamp: i64) {
        match self.spans.last_mut() {
            Some(span) if self.count < SPAN_RECORDS.get() => {
                span.offsets.end = offset.plus(1);
                span.lowest_ms = span.lowest_ms.min(timestamp);
                span.highest_ms = span.highest_ms.max(timestamp);
                self.count += 1;
            }
            last => {
                let start = last.map_or(self.start, |span| span.offsets.end);
                self.count = 1;
                self.spans.push(Span {
                    offsets: start..offset.plus(1),
                    lowest_ms: timestamp,
                    highest_ms: timestamp,
                });
            }
        }
    }

    /// The spans, in the order of their keys. No record is between the last one and `end`.
    pub(super) fn finish(mut self, end: Offset) -> Vec<Span> {
        if let Some(last) = self.spans.last_mut() {
            last.offsets.end = end;
        }
        self.spans
    }
}

impl KeyIndex {
    /// The next offsets from `from` on that may have a timestamp in `times`. None before them has. The
    /// result is empty only if it begins after `from`.
    pub(crate) async fn next_in_time(
        &self,
        partition: &Partition,
        from: Offset,
        times: Range<i64>,
    ) -> Range<Offset> {
        let files = self.files_of(partition.key());
        let mut files: Vec<_> = files.lock().after(from).take(FILES_MAX).collect();
        partition.with_log(|log| files.retain(|file| is_current(log, file)));
        let disk = self.ctx.runtime.disk().clone();
        let search = move || {
            let mut run = from..from;
            for file in files {
                if file.start > run.start {
                    return run.start..file.start;
                }
                // The next search by key reports a file that is unusable.
                let found = Cursor::open(&disk, file)
                    .and_then(|cursor| find(cursor, file, run.start, &times));
                run = found.unwrap_or(run.start..file.end);
                if !run.is_empty() {
                    break;
                }
            }
            if run.end == from {
                from..Offset::MAX
            } else {
                run
            }
        };
        self.ctx.runtime.compute(search).await
    }

    /// Like [`KeyIndex::next_in_time`], with the `index` of a chunk, which covers `from`.
    pub(crate) async fn next_in_time_in_chunk(
        &self,
        (file, index): (FileName, bytes::Bytes),
        from: Offset,
        times: Range<i64>,
    ) -> Range<Offset> {
        let search = move || {
            find(
                Cursor::new(Source::Memory(index), file)?,
                file,
                from,
                &times,
            )
        };
        self.ctx
            .runtime
            .compute(search)
            .await
            .unwrap_or(from..file.end)
    }
}

/// The first run of such offsets in `file`, which covers `from`; empty at its end if there is none.
pub(super) fn find(
    mut cursor: Cursor,
    file: FileName,
    from: Offset,
    times: &Range<i64>,
) -> Result<Range<Offset>, FileError> {
    // A span that begins before `from` is not found, so its rest counts as not covered.
    let mut key = [PREFIX, &from.0.to_be_bytes()].concat();
    let (mut start, mut count) = (from, 0);
    while let Some(found) = cursor
        .key_from(&key)?
        .filter(|found| found.starts_with(PREFIX))
    {
        key = [found, &[0]].concat();
        let Some(span) = Span::of_key(found)
            .filter(|span| start <= span.offsets.start && span.offsets.end <= file.end)
        else {
            continue;
        };
        let is_outside = span.highest_ms < times.start || span.lowest_ms >= times.end;
        plant!("history-skips-overlapping-span" => let is_outside = span.highest_ms >= times.end);
        if is_outside && span.offsets.start <= start {
            start = span.offsets.end.max(start);
        } else if is_outside || count == RUN_SPANS_MAX {
            return Ok(start..span.offsets.start);
        } else {
            count += 1;
        }
    }
    Ok(start..file.end)
}
