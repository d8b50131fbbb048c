//! Divides the input of `produce` into rounds, each with one batch for some partitions.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::{io, thread};

use bytes::Bytes;
use highwater_protocol_kafka::batch::WireRecord;

use super::super::failure::Failure;
use super::super::lines::Lines;
use super::input::Format;
use super::tally::Resume;

/// A round is sent when one of its batches reaches the first limit, or all of them another.
const BATCH_BYTES: usize = 768 << 10;
const ROUND_BYTES: usize = 1 << 20;
const ROUND_RECORDS: usize = 10_000;

/// Lines that are sent together.
#[derive(Default)]
pub(super) struct Round {
    pub(super) batches: BTreeMap<i32, Batch>,
    /// The number and the error of the line that follows this round, if it is invalid.
    pub(super) bad: Option<(u64, Failure)>,
}

/// The records of a round that go to one partition.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) records: Vec<WireRecord>,
    /// The input line number of each record.
    lines: Vec<u64>,
    /// The bytes of those lines.
    len: usize,
    /// How many of the first records are acknowledged.
    pub(super) written_count: usize,
    /// The most records that are sent together, once the broker has found more too large.
    pub(super) part_count_max: Option<usize>,
    /// Whether the next records may have been written, although they have failed.
    pub(super) is_outcome_unknown: bool,
}

impl Batch {
    pub(super) fn next_part(&self) -> &[WireRecord] {
        let rest = &self.records[self.written_count..];
        &rest[..rest.len().min(self.part_count_max.unwrap_or(usize::MAX))]
    }
}

impl Round {
    /// Where the input continues after a batch has failed.
    pub(super) fn resume(&self) -> Resume {
        let batches = self.batches.values();
        let firsts = (batches.clone()).filter_map(|batch| batch.lines.get(batch.written_count));
        let line = *firsts.min().expect("a failed batch has a record");
        let written = (batches.clone()).flat_map(|batch| &batch.lines[..batch.written_count]);
        let unknown = batches.filter(|batch| batch.is_outcome_unknown);
        Resume {
            line,
            ahead: written.filter(|other| **other > line).count() as u64,
            unknown: unknown.map(|batch| batch.next_part().len() as u64).sum(),
        }
    }
}

/// Parses `first` and the other `lines` on a thread, so that the next round is ready when one has been
/// written. The last round may have an invalid line.
pub(super) fn collect_ahead(
    format: Format,
    first: io::Result<Bytes>,
    lines: Lines,
) -> impl Iterator<Item = Round> {
    let (sender, rounds) = mpsc::sync_channel(0);
    let mut collector = Collector {
        format,
        lines,
        held: Some(first),
        line_no: 0,
    };
    let collecting = thread::spawn(move || {
        for round_no in 0.. {
            let Some(round) = collector.next_round(round_no) else {
                return;
            };
            let is_last = round.bad.is_some();
            if sender.send(round).is_err() || is_last {
                return;
            }
        }
    });
    // Otherwise a panic would look like the end of the input.
    let joined =
        std::iter::once_with(|| collecting.join().map(|()| None).expect("it has parsed all"));
    rounds.into_iter().chain(joined.flatten())
}

struct Collector {
    format: Format,
    lines: Lines,
    /// A line that did not fit into the last round.
    held: Option<io::Result<Bytes>>,
    /// The number of the last line that is in a round.
    line_no: u64,
}

impl Collector {
    /// Waits for one line, and adds those that are already read. So a line that is typed at a terminal is
    /// sent at once.
    fn next_round(&mut self, round_no: usize) -> Option<Round> {
        let mut next = Some(self.held.take().or_else(|| self.lines.next())?);
        let mut round = Round::default();
        let (mut len, mut batch_len, mut count) = (0, 0, 0);
        while let Some(line) = next {
            let line_len = line.as_ref().map_or(0, Bytes::len);
            let is_full = batch_len + line_len > BATCH_BYTES || len >= ROUND_BYTES;
            if count > 0 && is_full || count == ROUND_RECORDS {
                self.held = Some(line);
                break;
            }
            self.line_no += 1;
            if line.as_ref().is_ok_and(|line| self.format.skips(line)) {
                next = self.lines.try_next();
                continue;
            }
            let (record, partition) = match self.parse(line, round_no) {
                Ok(parsed) => parsed,
                Err(failure) => {
                    round.bad = Some((self.line_no, failure));
                    break;
                }
            };
            let batch = round.batches.entry(partition).or_default();
            batch.records.push(record);
            batch.lines.push(self.line_no);
            batch.len += line_len;
            (len, batch_len, count) = (len + line_len, batch_len.max(batch.len), count + 1);
            next = self.lines.try_next();
        }
        Some(round)
    }

    fn parse(
        &self,
        line: io::Result<Bytes>,
        round_no: usize,
    ) -> Result<(WireRecord, i32), Failure> {
        (self.format.record(line?, round_no))
            .map_err(|why| Failure::failed(format!("line {} of the input: {why}", self.line_no)))
    }
}
