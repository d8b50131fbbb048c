//! The scrubber: periodically reads every sealed segment and compares it with the checksum that its
//! leader reported.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_log::{Corruption, CorruptionKind, SegmentDigest};
use highwater_partition::Partition;
use highwater_runtime::{error, info, interval};
use highwater_types::{Position, SealedSegment, SegmentNo, TopicIdPartition};

use super::scrub_position::ScrubPosition;
use crate::base::context::BrokerContext;

/// Delay between startup and the first round, unless the scrub interval is shorter.
const FIRST_AFTER: Duration = Duration::from_secs(60);

/// Pause after each MiB, which leaves disk bandwidth to clients.
const PACE: Duration = Duration::from_millis(50);

/// A smaller round ends within a second, and is not logged.
const LOGGED_BYTES_MIN: u64 = 20 << 20;

/// Reads all sealed segments once every `log.scrub.interval.seconds`. Corrupt ones are passed to the
/// [`super::Repairer`]; a single-node broker reports them.
pub(crate) struct Scrubber {
    ctx: Arc<BrokerContext>,
    position: ScrubPosition,
}

impl Scrubber {
    /// Scrubs until the broker stops.
    pub(crate) async fn run(ctx: Arc<BrokerContext>) {
        let position = ScrubPosition::load(ctx.kv.as_ref()).unwrap_or_default();
        let started_at = ctx.runtime.mono();
        // Known corruption is not stored, so it has to be found again.
        let mut is_overdue = position.has_found_corruption;
        let mut this = Self { ctx, position };
        this.publish_end();
        while !this.ctx.is_stopping() {
            this.ctx.runtime.sleep(interval::SLOW_TICK).await;
            let interval = Duration::from_secs(this.ctx.settings().scrub_interval_s);
            if interval.is_zero()
                || this.ctx.runtime.mono() < started_at + interval.min(FIRST_AFTER)
            {
                continue;
            }
            // A round that began in the future shows a step of the clock.
            let age_ms = this.ctx.runtime.wall_ms().abs_diff(this.position.began_ms);
            let is_due =
                this.position.ended_ms.is_none() || Duration::from_millis(age_ms) >= interval;
            if this.position.verified.is_some() {
                this.ctx.runtime.mark("scrub.resumed");
                this.finish_round().await;
            } else if std::mem::take(&mut is_overdue) || is_due {
                this.ctx.runtime.mark("scrub.round");
                this.position.began_ms = this.ctx.runtime.wall_ms();
                this.position.has_found_corruption = false;
                this.finish_round().await;
            }
        }
    }

    /// Verifies the segments after the position, unless the broker stops or scrubs are turned off.
    async fn finish_round(&mut self) {
        let ctx = Arc::clone(&self.ctx);
        let (counters, segments) = (&ctx.counters.scrub, self.remaining_segments());
        let (count, total_len) = (
            segments.len(),
            segments.iter().map(|(_, len)| len).sum::<u64>(),
        );
        counters.remaining_bytes.set(total_len);
        if total_len >= LOGGED_BYTES_MIN {
            info!(
                ctx.runtime,
                "scrub: verifying {count} sealed segments with {} MiB",
                total_len >> 20
            );
        }
        for (segment @ (key, no), len) in segments {
            if ctx.is_stopping() || ctx.settings().scrub_interval_s == 0 {
                return;
            }
            let partition = ctx.catalog().with_key(key).cloned();
            if let Some(partition) = partition {
                self.position.has_found_corruption |= !self.check_segment(&partition, no).await;
            }
            self.position.verified = Some(segment);
            self.position.store(ctx.kv.as_ref());
            counters.remaining_bytes.sub(len);
            // The pause for the last part of the segment, without which small ones would have none.
            ctx.runtime
                .sleep(PACE * (len % (1 << 20)) as u32 / (1 << 20))
                .await;
        }
        (self.position.verified, self.position.ended_ms) = (None, Some(ctx.runtime.wall_ms()));
        self.position.store(ctx.kv.as_ref());
        self.publish_end();
        if total_len >= LOGGED_BYTES_MIN {
            let result = if self.position.has_found_corruption {
                "found corruption"
            } else {
                "found no corruption"
            };
            info!(ctx.runtime, "scrub: the round is complete, and {result}");
        }
    }

    /// The sealed segments after the position in order, each with its length in bytes.
    fn remaining_segments(&self) -> Vec<((TopicIdPartition, SegmentNo), u64)> {
        let mut segments = Vec::new();
        for partition in self.ctx.catalog().partitions() {
            partition.with_log(|log| {
                let sealed = log
                    .segments()
                    .filter(|segment| segment.sealed && segment.end > log.start());
                segments
                    .extend(sealed.map(|segment| ((partition.key(), segment.no), segment.bytes)));
            });
        }
        segments.retain(|(segment, _)| Some(*segment) > self.position.verified);
        segments.sort_unstable();
        segments
    }

    /// Returns whether the segment is intact, or gone.
    async fn check_segment(&self, partition: &Partition, no: SegmentNo) -> bool {
        let ctx = &self.ctx;
        let mut found = verify_segment(ctx, partition, no, PACE).await;
        if ctx.is_single_node() && matches!(found, Some(Err(_))) {
            // An I/O error may be transient, and no repair will verify the segment again.
            found = verify_segment(ctx, partition, no, PACE).await;
        }
        let corruption = match found {
            Some(Ok(content)) if !ctx.is_single_node() => recorded_segment(ctx, partition, no)
                .and_then(|record| checksum_mismatch(&content, &record)),
            Some(Err(corruption)) => Some(corruption),
            Some(Ok(_)) => {
                partition.segment(no).clear_suspect();
                None
            }
            None => None,
        };
        let Some(corruption) = corruption else {
            return true;
        };
        partition.segment(no).suspect();
        if ctx.is_single_node() {
            let name = partition.name();
            let end = partition
                .segment(no)
                .sealed_range()
                .map_or(corruption.from, |range| range.end);
            error!(
                ctx.runtime,
                topic = %name.topic,
                partition = name.partition,
                "scrub: {name}/{no}.msg is {corruption}. The corrupt records are not served, and a \
                 single broker has no other replica: restore the file from a copy while the broker \
                 is stopped, or delete this segment and all earlier ones with `highwater topic \
                 delete-records {} -p {} --before {end}`", name.topic, name.partition
            );
        }
        false
    }

    fn publish_end(&self) {
        let ended_s = self.position.ended_ms.unwrap_or(0).max(0) / 1000;
        self.ctx.counters.scrub.ended_s.set(ended_s.cast_unsigned());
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
    let Range { start: from, end } = partition.segment(no).sealed_range()?;
    let mut reading = match partition.with_log(|log| log.local().begin_scrub(&ctx.runtime, no)) {
        Ok(reading) => reading?,
        Err(error) => {
            return Some(Err(Corruption {
                from,
                at: Position(0),
                reason: CorruptionKind::Disk(error),
            }));
        }
    };
    let is_unchanged = || partition.segment(no).sealed_range() == Some(from..end);
    // An open file keeps the disk space of a deleted segment, and a truncated one is not corrupt.
    while is_unchanged() {
        let before = reading.read_len();
        if let Some(result) = reading.step().await.transpose() {
            return is_unchanged().then_some(result);
        }
        let len = (reading.read_len() - before) as u32;
        ctx.runtime.sleep(pace * len / (1 << 20)).await;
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
    let Range { start, end } = partition.segment(no).sealed_range()?;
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
