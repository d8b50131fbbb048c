//! One partition of a Highwater data directory, read as the batches that a consumer receives.

use bytes::BytesMut;
use highwater_kafka_log::{
    Batch, EpochStart, FaultKind, Faults, Start, Summary, SummaryBuilder, topic_partition,
};
use highwater_log::stored_epochs;
use highwater_protocol_kafka::batch;
use highwater_record::{BatchFacts, BatchKind, SegmentHeader, StoredBatch};
use highwater_runtime::{DiskErrorKind, FileBackend};
use highwater_types::{LeaderEpoch, Offset, Position, TopicId};

use super::super::failure::Failure;
use super::directory::{PartitionLog, Visitor};
use super::directory_of;
use crate::inspect::{self, Logs, Part, SegmentFile, Verdict};
use crate::sealed::LogStarts;

/// The log of one partition directory.
pub(super) struct StoredLog<'a> {
    logs: &'a Logs,
    log_starts: &'a LogStarts,
    /// At least one segment, by number.
    pub(super) segments: &'a [SegmentFile],
}

impl<'a> StoredLog<'a> {
    /// The logs in `logs`, by topic and partition.
    pub(super) fn all(logs: &'a Logs, log_starts: &'a LogStarts) -> Vec<Self> {
        let same =
            |a: &SegmentFile, b: &SegmentFile| directory_of(&a.path) == directory_of(&b.path);
        let log = |segments| Self {
            logs,
            log_starts,
            segments,
        };
        let mut all: Vec<Self> = logs.segments().chunk_by(same).map(log).collect();
        all.sort_by(|a, b| a.id().cmp(&b.id()));
        all
    }

    /// Whether the directory is that of a deleted topic, or was set aside, and is not served.
    pub(super) fn is_leftover(&self) -> bool {
        self.segments[0].path.starts_with(['~', '+'])
    }

    /// Verifies every byte of every segment.
    pub(super) fn verdicts(&self) -> Vec<(&'a SegmentFile, Verdict)> {
        let (mut all, mut end) = (Vec::new(), None);
        for segment in self.segments {
            let verdict = match self.logs.read(segment) {
                Ok(bytes) => {
                    let next = self.logs.next_start(segment);
                    let mut verdict = inspect::verify(segment, &bytes, end, next);
                    let is_first = all.is_empty();
                    let missing = is_first.then(|| missing_head(self.log_starts, segment, &bytes));
                    for (kind, detail) in [
                        (FaultKind::Name, misplaced(segment, &bytes)),
                        (FaultKind::Order, missing.flatten()),
                    ] {
                        let fault = detail.map(|detail| segment.fault(Position(0), kind, &detail));
                        verdict.corruption.extend(fault);
                    }
                    verdict.corruption.extend(self.logs.layout_fault(segment));
                    verdict
                }
                // A running broker deleted or merged the segment after the directory was listed.
                Err(error) if error.kind == DiskErrorKind::NotFound => {
                    end = None;
                    continue;
                }
                Err(error) => {
                    let fault = segment.fault(Position(0), FaultKind::Records, &error.to_string());
                    Verdict {
                        corruption: vec![fault],
                        ..Verdict::default()
                    }
                }
            };
            end = verdict.end;
            all.push((segment, verdict));
        }
        all
    }

    fn first_header(&self) -> Option<SegmentHeader> {
        self.segments
            .iter()
            .find_map(|segment| self.logs.header(segment))
    }

    fn log_start(&self) -> Result<Offset, Failure> {
        let Some(first) = self.first_header() else {
            return Ok(Offset::ZERO);
        };
        let dir = directory_of(&self.segments[0].path);
        let stored = self.log_starts.of(dir, (first.topic_id, first.partition));
        let stored = stored.map_err(|error| Failure::failed(error.to_string()))?;
        Ok(stored.unwrap_or_default().max(first.start_offset))
    }

    /// The epochs in `partition.meta`; a log without that file has only epoch 0.
    fn stored_epochs(&self) -> Vec<EpochStart> {
        let dir = directory_of(&self.segments[0].path);
        let path = format!("{dir}/partition.meta");
        let entries = match self.logs.disk().read(path.trim_start_matches('/')) {
            Ok(content) => stored_epochs(&content).unwrap_or_default(),
            Err(_) => vec![(LeaderEpoch(0), Offset::ZERO)],
        };
        let entry = |(epoch, start)| EpochStart { epoch, start };
        entries.into_iter().map(entry).collect()
    }
}

impl PartitionLog for StoredLog<'_> {
    fn id(&self) -> (&str, u32) {
        let name = &self.segments[0].partition;
        // A copy of a partition directory may have any name.
        topic_partition(name)
            .unwrap_or_else(|| (name, self.first_header().map_or(0, |first| first.partition)))
    }

    fn topic_id(&self) -> Option<TopicId> {
        self.first_header().map(|first| first.topic_id)
    }

    fn log_len(&self) -> u64 {
        let len = |segment| self.logs.open_segment(segment).map_or(0, |file| file.len());
        self.segments.iter().map(len).sum()
    }

    fn summary(&self) -> Result<Summary, Failure> {
        let (mut builder, mut faults) = (SummaryBuilder::default(), Faults::default());
        for (_, verdict) in self.verdicts() {
            for fault in verdict.corruption.into_iter().chain(verdict.tail) {
                faults.push(fault);
            }
        }
        let mut is_empty = true;
        self.visit(Start::FirstBatch, false, &mut |batch, stored| {
            is_empty = false;
            let mut batch = *batch;
            // As in the broker, a placeholder does not open a transaction.
            if stored.is_some_and(|stored| stored.head.facts.kind == BatchKind::Placeholder) {
                batch.header.attributes &= !BatchFacts::TRANSACTIONAL;
            }
            builder.add(&batch, self.segments[0].partition.as_ref())?;
            Ok(true)
        })?;
        let last = self
            .segments
            .iter()
            .rev()
            .find_map(|last| self.logs.header(last));
        let end_min = last.map_or(Offset::ZERO, |last| last.start_offset);
        // The batches have all epochs; `partition.meta` may lag behind them.
        let epochs = is_empty.then(|| self.stored_epochs());
        Ok(builder.finish((self.log_start()?, end_min), epochs, faults))
    }

    /// Skips segments by their headers and batches by theirs. The position index is in the index
    /// store, which a running broker has locked. Faults are left to the summary.
    fn visit(&self, start: Start, _: bool, visit: &mut Visitor<'_>) -> Result<Faults, Failure> {
        let (mut from, mut timestamp) = start.bounds(self.log_start()?);
        let (mut wire, mut end) = (BytesMut::new(), Offset::ZERO);
        for (index, segment) in self.segments.iter().enumerate() {
            // A later segment supersedes the records from its start offset on.
            let next = self.segments[index + 1..]
                .iter()
                .find_map(|next| self.logs.header(next));
            let next = next.map_or(Offset::MAX, |next| next.start_offset);
            if next <= from {
                continue;
            }
            let bytes = match self.logs.read(segment) {
                Err(error) if error.kind == DiskErrorKind::NotFound => continue,
                read => read.map_err(|error| Failure::failed(error.to_string()))?,
            };
            let file = segment.name();
            for part in inspect::parts(&bytes, segment.seed) {
                let Part::Batch(stored) = part else { continue };
                let head = &stored.head;
                let is_wanted = (end..next).contains(&head.base_offset())
                    && head.end_offset() > from
                    && timestamp.is_none_or(|wanted| head.facts.max_timestamp >= wanted);
                if !is_wanted || stored.verify().is_err() {
                    continue;
                }
                end = head.end_offset();
                for mut piece in pieces(&stored, &mut wire) {
                    (piece.file, piece.from) = (&file, from);
                    if let Some(first) = timestamp.and_then(|wanted| piece.find_timestamp(wanted)) {
                        (piece.from, from, timestamp) = (first, first, None);
                    }
                    let is_started = timestamp.is_none() && piece.last_offset() >= from;
                    if is_started && !visit(&piece, Some(&stored))? {
                        return Ok(Faults::default());
                    }
                }
            }
        }
        Ok(Faults::default())
    }
}

/// Encodes a verified batch into `wire`, as for a Fetch response, which splits a large batch.
pub(super) fn pieces<'a>(stored: &StoredBatch<'a>, wire: &'a mut BytesMut) -> Vec<Batch<'a>> {
    wire.clear();
    // An error leaves `wire` empty.
    let _ = batch::encode(stored, stored.head.base_offset(), usize::MAX, wire);
    let (mut rest, mut pieces) = (&wire[..], Vec::new());
    let has = |bit| stored.head.facts.attributes & bit != 0;
    while let Some(mut piece) = Batch::of_encoded(rest) {
        rest = &rest[piece.raw.len()..];
        (piece.position, piece.raw) = (stored.at, stored.bytes);
        piece.has_timestamps = !has(BatchFacts::NO_TIMESTAMP_TYPE);
        if has(BatchFacts::NO_LEADER_EPOCH) {
            piece.header.leader_epoch = -1;
        }
        pieces.push(piece);
    }
    pieces
}

/// Reports records missing between the log start offset and `first`, the log's first segment.
/// `bytes` is the segment's content.
fn missing_head(log_starts: &LogStarts, first: &SegmentFile, bytes: &[u8]) -> Option<String> {
    let header = SegmentHeader::decode(bytes).ok()??;
    let of = (header.topic_id, header.partition);
    let (start, found) = match log_starts.of(directory_of(&first.path), of) {
        Ok(start) => (start?, header.start_offset),
        Err(error) => return Some(error.to_string()),
    };
    (start < found).then(|| {
        format!("the log starts at offset {start}, and the records [{start}, {found}) are missing")
    })
}

/// Reports a segment that is in another partition's directory. A partition directory passed
/// directly is not checked: it may be a copy with any name.
fn misplaced(segment: &SegmentFile, bytes: &[u8]) -> Option<String> {
    let found = SegmentHeader::decode(bytes).ok()??.partition;
    let named: u32 = directory_of(&segment.path)
        .rsplit_once('-')?
        .1
        .parse()
        .ok()?;
    (found != named).then(|| format!("segment belongs to partition {found} and is not served here"))
}
