//! The scrubber: periodically reads every sealed segment and compares it with the checksum that its
//! leader reported.

use std::sync::Arc;
use std::time::Duration;

use highwater_log::{Corruption, CorruptionKind, SegmentDigest};
use highwater_partition::Partition;
use highwater_types::{Position, SealedSegment, SegmentNo, TopicIdPartition};

use crate::context::BrokerContext;

/// How often the task checks whether the next round is due.
const TICK: Duration = Duration::from_secs(1);

/// Delay between startup and the first round, unless the scrub interval is shorter.
const FIRST_AFTER: Duration = Duration::from_secs(60);

/// Pause after each MiB, which leaves disk bandwidth to clients.
const PACE: Duration = Duration::from_millis(50);

/// The task that scrubs the local replicas.
pub(crate) struct Scrubber {
    ctx: Arc<BrokerContext>,
}

impl Scrubber {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Self {
        Self {
            ctx: Arc::clone(ctx),
        }
    }

    /// Reads all sealed segments once every `log.scrub.interval.seconds`, until the broker stops.
    /// Corrupt ones are passed to the [`super::Repairer`].
    pub(crate) async fn run(self) {
        let ctx = &self.ctx;
        let started = ctx.runtime.mono();
        let mut begun = None;
        while !ctx.is_stopping() {
            ctx.runtime.sleep(TICK).await;
            let interval = Duration::from_secs(ctx.settings().scrub_interval_s);
            let first = started + FIRST_AFTER.min(interval);
            let due = begun.map_or(first, |begun| begun + interval);
            if interval.is_zero() || ctx.runtime.mono() < due {
                continue;
            }
            begun = Some(ctx.runtime.mono());
            self.scrub_all().await;
            ctx.runtime.mark("scrub.round");
        }
    }

    async fn scrub_all(&self) {
        let ctx = &self.ctx;
        let catalog = ctx.catalog();
        let keys: Vec<_> = catalog.partitions().map(|one| one.key()).collect();
        drop(catalog);
        for key in keys {
            // The partition may have been deleted meanwhile.
            let Some(partition) = ctx.catalog().with_key(key).cloned() else {
                continue;
            };
            let sealed = partition.with_log(|log| log.sealed_segments().collect::<Vec<_>>());
            for (no, ..) in sealed {
                if ctx.is_stopping() || ctx.settings().scrub_interval_s == 0 {
                    return;
                }
                let is_good = match verify_segment(ctx, &partition, no, PACE).await {
                    Some(Ok(content)) => {
                        let record = recorded_segment(ctx, &partition, no);
                        record.is_none_or(|record| checksum_mismatch(&content, &record).is_none())
                    }
                    Some(Err(_)) => false,
                    None => true,
                };
                if !is_good {
                    partition.suspect_segment(no);
                }
            }
        }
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
/// MiB. Returns `None` if the segment no longer exists.
pub(super) async fn verify_segment(
    ctx: &BrokerContext,
    partition: &Partition,
    no: SegmentNo,
    pace: Duration,
) -> Option<Result<SegmentDigest, Corruption>> {
    let (from, _) = partition.sealed_range(no)?;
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
    loop {
        match reading.step().await {
            Ok(None) => {
                ctx.runtime.sleep(pace).await;
                // Stop if the segment was deleted: an open file keeps its disk space.
                partition.sealed_range(no)?;
            }
            Ok(Some(content)) => return Some(Ok(content)),
            // A segment that was deleted in the meantime needs no repair.
            Err(corruption) => return partition.sealed_range(no).map(|_| Err(corruption)),
        }
    }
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
