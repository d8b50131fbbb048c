//! The scrubber: periodically reads every sealed segment and compares it with the checksum that its
//! leader reported.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use highwater_log::{Corruption, CorruptionKind, SegmentDigest};
use highwater_partition::Partition;
use highwater_types::{Position, SealedSegment, SegmentNo, TopicIdPartition};

use crate::base::catalog::TopicEntry;
use crate::base::context::BrokerContext;
use crate::replicas::jobs::{Outcome, PartitionJob};

/// Delay between startup and the first round, unless the scrub interval is shorter.
const FIRST_AFTER: Duration = Duration::from_secs(60);

/// Pause after each MiB, which leaves disk bandwidth to clients.
const PACE: Duration = Duration::from_millis(50);

/// Reads all sealed segments once every `log.scrub.interval.seconds`. Corrupt ones are passed to the
/// [`super::Repairer`].
pub(crate) struct Scrubber {
    ctx: Arc<BrokerContext>,
    interval_max: Cell<Duration>,
}

impl Scrubber {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            interval_max: Cell::new(FIRST_AFTER),
        }
    }
}

impl PartitionJob for Scrubber {
    const TASK_NAME: &str = "scrub";

    fn interval(&self) -> Duration {
        match self.ctx.settings().scrub_interval_s {
            0 => Duration::MAX,
            seconds => Duration::from_secs(seconds).min(self.interval_max.get()),
        }
    }

    fn begin_check(&self) {
        self.interval_max.set(Duration::MAX);
        self.ctx.runtime.mark("scrub.round");
    }

    fn priority(&self, _: &TopicEntry, _: &Partition) -> Option<u32> {
        Some(0)
    }

    async fn run(&self, partition: &Arc<Partition>, _: bool) -> Outcome {
        let ctx = &self.ctx;
        for (no, ..) in partition.with_log(|log| Vec::from_iter(log.sealed_segments())) {
            if ctx.is_stopping() || ctx.settings().scrub_interval_s == 0 {
                break;
            }
            let is_good = match verify_segment(ctx, partition, no, PACE).await {
                Some(Ok(content)) => recorded_segment(ctx, partition, no)
                    .is_none_or(|record| checksum_mismatch(&content, &record).is_none()),
                Some(Err(_)) => false,
                None => true,
            };
            if !is_good {
                partition.suspect_segment(no);
            }
        }
        Outcome::Skipped
    }
}

/// Compares the size and checksum of a segment whose frames are all valid with its metadata entry,
/// and returns the mismatch, if any.
pub(crate) fn checksum_mismatch(
    content: &SegmentDigest,
    record: &SealedSegment,
) -> Option<Corruption> {
    let same = (content.bytes, content.crc) == (record.bytes, record.crc);
    (!same).then_some(Corruption {
        from: record.start,
        at: Position(0),
        reason: CorruptionKind::ChecksumMismatch {
            expected: record.crc,
            found: content.crc,
        },
    })
}

/// Reads a sealed segment from disk and verifies all its frames, sleeping for `pace` after each
/// MiB. Returns `None` if the segment was deleted or truncated meanwhile.
pub(super) async fn verify_segment(
    ctx: &BrokerContext,
    partition: &Partition,
    no: SegmentNo,
    pace: Duration,
) -> Option<Result<SegmentDigest, Corruption>> {
    let (from, end) = partition.sealed_range(no)?;
    let mut reading = match partition.with_log(|log| log.begin_scrub(&ctx.runtime, no)) {
        Ok(reading) => reading?,
        Err(error) => {
            return Some(Err(Corruption {
                from,
                at: Position(0),
                reason: CorruptionKind::Disk(error),
            }));
        }
    };
    let is_unchanged = || partition.sealed_range(no) == Some((from, end));
    // An open file keeps the disk space of a deleted segment, and a truncated one is not corrupt.
    while is_unchanged() {
        if let Some(result) = reading.step().await.transpose() {
            return is_unchanged().then_some(result);
        }
        ctx.runtime.sleep(pace).await;
    }
    None
}

/// The metadata entry for segment `no`. Returns `None` also if the local segment has a
/// different number or offset range, or the log is compacted;
/// only its frame checksums can then reveal corruption.
pub(super) fn recorded_segment(
    ctx: &BrokerContext,
    partition: &Partition,
    no: SegmentNo,
) -> Option<SealedSegment> {
    let (start, end) = partition.sealed_range(no)?;
    if partition.with_log(|log| log.is_compacted()) {
        return None;
    }
    let TopicIdPartition {
        topic,
        partition: number,
    } = partition.key();
    let state = ctx.metadata.state();
    let mut known = state.sealed(topic, number).iter();
    known.find(|known| known.is(no, start, end)).copied()
}
