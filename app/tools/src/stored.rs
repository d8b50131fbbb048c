//! One partition of a Highwater data directory, read as the batches that a consumer receives.

use bytes::BytesMut;
use highwater_kafka_log::{
    Batch, EpochStart, FaultKind, Faults, Start, Summary, SummaryBuilder, topic_partition,
};
use highwater_log::{EpochEntry, OfflineLog, OfflineSegment, Part, stored_epochs};
use highwater_protocol_kafka::batch;
use highwater_record::{BatchFacts, BatchKind, SegmentHeader, StoredBatch};
use highwater_runtime::{DiskError, DiskErrorKind};
use highwater_types::{LeaderEpoch, Offset, Position, TopicId, TopicIdPartition};

use crate::ToolError;
use crate::directory::{PartitionLog, Visitor};
use crate::logs::Logs;
use crate::sealed::LogStarts;
use crate::verify::{NamedSegment, Verdict};

/// The log of one partition directory.
pub struct StoredLog<'a> {
    /// The name of the directory, such as `orders-0`.
    pub name: &'a str,
    log: &'a OfflineLog,
    log_starts: &'a LogStarts,
}

impl<'a> StoredLog<'a> {
    /// The logs in `logs`, by topic and partition.
    pub fn all(logs: &'a Logs, log_starts: &'a LogStarts) -> Vec<Self> {
        let log = |(name, log): &'a (String, OfflineLog)| Self {
            name,
            log,
            log_starts,
        };
        let mut all: Vec<Self> = logs.partitions().iter().map(log).collect();
        all.sort_by(|a, b| a.id().cmp(&b.id()));
        all
    }

    /// Whether the directory is that of a deleted topic, or was set aside, and is not served.
    pub fn is_leftover(&self) -> bool {
        self.log.dir().starts_with(['~', '+'])
    }

    /// Verifies every byte of every segment.
    pub fn verdicts(&self) -> Vec<(NamedSegment<'a>, Verdict)> {
        let (mut all, mut end) = (Vec::new(), None);
        let segments = self.log.segments();
        for (index, segment) in segments.iter().enumerate() {
            let named = self.named(segment);
            // Only the adjacent segment counts: a misplaced file must not hide earlier corruption.
            let next = segments.get(index + 1).and_then(OfflineSegment::header);
            let verdict = match named.verify(end, next.map(|next| next.start_offset)) {
                Ok(verdict) if self.was_merged(segment, &verdict) => {
                    end = None;
                    continue;
                }
                Ok(mut verdict) => {
                    let missing = all.is_empty().then(|| self.missing_head(segment));
                    for (kind, detail) in [
                        (FaultKind::Name, self.misplaced(segment)),
                        (FaultKind::Order, missing.flatten()),
                    ] {
                        let fault = detail.map(|detail| named.fault(Position(0), kind, &detail));
                        verdict.corruption.extend(fault);
                    }
                    verdict.corruption.extend(named.layout_fault());
                    verdict
                }
                // A running broker deleted or merged the segment after the directory was listed.
                Err(error) if error.kind == DiskErrorKind::NotFound => {
                    end = None;
                    continue;
                }
                Err(error) => {
                    let fault = named.fault(Position(0), FaultKind::Records, &error.to_string());
                    Verdict {
                        corruption: vec![fault],
                        ..Verdict::default()
                    }
                }
            };
            end = verdict.end;
            all.push((named, verdict));
        }
        all
    }

    /// Whether `segment` overlaps its predecessor only because a running broker has merged it into that one
    /// after the directory was listed.
    fn was_merged(&self, segment: &OfflineSegment, verdict: &Verdict) -> bool {
        let is_absent = |now: OfflineLog| now.segments().iter().all(|one| one.no() != segment.no());
        (verdict.corruption.iter()).any(|fault| fault.kind == FaultKind::Order)
            && OfflineLog::open(self.log_starts.disk(), self.log.dir()).is_ok_and(is_absent)
    }

    fn named(&self, segment: &'a OfflineSegment) -> NamedSegment<'a> {
        let partition = self.name;
        NamedSegment { partition, segment }
    }

    /// Reports records missing between the log start offset and `first`, the log's first segment.
    fn missing_head(&self, first: &OfflineSegment) -> Option<String> {
        let header = first.header()?;
        let of = TopicIdPartition::new(header.topic_id, header.partition);
        let (start, found) = match self.log_starts.of(self.log.dir(), of) {
            Ok(start) => (start?, header.start_offset),
            Err(error) => return Some(error.to_string()),
        };
        (start < found).then(|| {
            format!(
                "the log starts at offset {start}, and the records [{start}, {found}) are missing"
            )
        })
    }

    /// Reports a segment that is in another partition's directory. A partition directory passed
    /// directly is not checked: it may be a copy with any name.
    fn misplaced(&self, segment: &OfflineSegment) -> Option<String> {
        let found = segment.header()?.partition;
        let named: u32 = self.log.dir().rsplit_once('-')?.1.parse().ok()?;
        (found != named)
            .then(|| format!("segment belongs to partition {found} and is not served here"))
    }

    fn first_header(&self) -> Option<SegmentHeader> {
        self.log.segments().iter().find_map(OfflineSegment::header)
    }

    fn log_start(&self) -> Result<Offset, ToolError> {
        let Some(first) = self.first_header() else {
            return Ok(Offset::ZERO);
        };
        let dir = self.log.dir();
        let stored = self
            .log_starts
            .of(dir, TopicIdPartition::new(first.topic_id, first.partition));
        let stored = stored.map_err(|error| ToolError::failed(error.to_string()))?;
        Ok(stored.unwrap_or_default().max(first.start_offset))
    }

    /// The epochs in `partition.meta`; a log without that file has only epoch 0.
    fn stored_epochs(&self) -> Vec<EpochStart> {
        let dir = self.log.dir();
        let path = format!("{dir}/partition.meta");
        let entries = match self.log_starts.disk().read(path.trim_start_matches('/')) {
            Ok(content) => stored_epochs(&content).unwrap_or_default(),
            Err(_) => vec![EpochEntry {
                epoch: LeaderEpoch(0),
                start: Offset::ZERO,
            }],
        };
        let entry = |EpochEntry { epoch, start }| EpochStart { epoch, start };
        entries.into_iter().map(entry).collect()
    }
}

impl PartitionLog for StoredLog<'_> {
    fn id(&self) -> (&str, u32) {
        let name = self.name;
        // A copy of a partition directory may have any name.
        topic_partition(name)
            .unwrap_or_else(|| (name, self.first_header().map_or(0, |first| first.partition)))
    }

    fn topic_id(&self) -> Option<TopicId> {
        self.first_header().map(|first| first.topic_id)
    }

    fn log_len(&self) -> u64 {
        self.log
            .segments()
            .iter()
            .map(OfflineSegment::plain_len)
            .sum()
    }

    fn summary(&self) -> Result<Summary, ToolError> {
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
            builder.add(&batch, self.name.as_ref())?;
            Ok(true)
        })?;
        let last = self
            .log
            .segments()
            .iter()
            .rev()
            .find_map(OfflineSegment::header);
        let end_min = last.map_or(Offset::ZERO, |last| last.start_offset);
        // The batches have all epochs; `partition.meta` may lag behind them.
        let epochs = is_empty.then(|| self.stored_epochs());
        Ok(builder.finish((self.log_start()?, end_min), epochs, faults))
    }

    /// Skips segments by their headers and batches by theirs. The position index is in the index
    /// store, which a running broker has locked. Faults are left to the summary.
    fn visit(&self, start: Start, _: bool, visit: &mut Visitor<'_>) -> Result<Faults, ToolError> {
        let (mut from, mut timestamp) = start.bounds(self.log_start()?);
        let (mut wire, mut end) = (BytesMut::new(), Offset::ZERO);
        let failed = |error: DiskError| ToolError::failed(error.to_string());
        for segment in self.log.segments() {
            let next = segment.end();
            if next <= from {
                continue;
            }
            let mut parts = match segment.parts() {
                Err(error) if error.kind == DiskErrorKind::NotFound => continue,
                opened => opened.map_err(failed)?,
            };
            let file = self.named(segment).name();
            while let Some(part) = parts.next_part().map_err(failed)? {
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
pub fn pieces<'a>(stored: &StoredBatch<'a>, wire: &'a mut BytesMut) -> Vec<Batch<'a>> {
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
