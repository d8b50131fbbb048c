//! Reads every sealed segment from time to time and compares it with what its leader reported.

use std::sync::Arc;
use std::time::Duration;

use highwater_log::{Content, Damage, DamageReason};
use highwater_partition::Partition;
use highwater_runtime::Runtime;
use highwater_types::{Position, SealedSegment, SegmentNo};

use crate::Broker;

/// How often the task checks whether the next round is due.
const TICK: Duration = Duration::from_secs(1);

/// When the first round begins after a start, if the interval is not shorter.
const FIRST_AFTER: Duration = Duration::from_secs(60);

/// The pause after each MiB: clients need the disk more.
const PACE: Duration = Duration::from_millis(50);

impl<R: Runtime> Broker<R> {
    /// Reads all sealed segments once in `log.scrub.interval.seconds`, until the broker stops.
    /// Damaged ones are left to [`Broker::repair`].
    pub(crate) async fn scrub(self: Arc<Self>) {
        let started = self.runtime.mono();
        let mut begun = None;
        while !self.is_stopping() {
            self.runtime.sleep(TICK).await;
            let interval = Duration::from_secs(self.settings().scrub_interval_s);
            let first = started + FIRST_AFTER.min(interval);
            let due = begun.map_or(first, |begun| begun + interval);
            if interval.is_zero() || self.runtime.mono() < due {
                continue;
            }
            begun = Some(self.runtime.mono());
            self.scrub_all().await;
            self.runtime.mark("scrub.round");
        }
    }

    async fn scrub_all(&self) {
        let catalog = self.catalog();
        let keys: Vec<_> = catalog.partitions().map(|one| one.key()).collect();
        drop(catalog);
        for key in keys {
            // The partition may have been deleted meanwhile.
            let Some(partition) = self.catalog().with_key(key).cloned() else {
                continue;
            };
            let sealed = partition.with_log(|log| log.sealed_segments().collect::<Vec<_>>());
            for (no, ..) in sealed {
                if self.is_stopping() || self.settings().scrub_interval_s == 0 {
                    return;
                }
                let is_good = match self.examine(&partition, no, PACE).await {
                    Some(Ok(content)) => {
                        let record = self.on_record(&partition, no);
                        record.is_none_or(|record| differs(&content, &record).is_none())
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

    /// Reads a sealed segment from the disk and checks all its frames, with a pause after each MiB.
    /// `None`: it is gone.
    pub(crate) async fn examine(
        &self,
        partition: &Partition<R>,
        no: SegmentNo,
        pace: Duration,
    ) -> Option<Result<Content, Damage>> {
        let (from, _) = partition.sealed_range(no)?;
        let mut reading = match partition.with_log(|log| log.reading(no)) {
            Ok(reading) => reading?,
            Err(error) => {
                return Some(Err(Damage {
                    from,
                    at: Position(0),
                    reason: DamageReason::Disk(error),
                }));
            }
        };
        loop {
            match reading.step().await {
                Ok(None) => {
                    self.runtime.sleep(pace).await;
                    // A deleted file keeps its space taken while it is read, so stop.
                    partition.sealed_range(no)?;
                }
                Ok(Some(content)) => return Some(Ok(content)),
                // When it was deleted meanwhile there is nothing to repair.
                Err(damage) => return partition.sealed_range(no).map(|_| Err(damage)),
            }
        }
    }

    /// What the cluster has on record of segment `no`. `None` also if this replica's segment has
    /// another number or other offsets: then only the checksums of its frames show damage.
    pub(crate) fn on_record(
        &self,
        partition: &Partition<R>,
        no: SegmentNo,
    ) -> Option<SealedSegment> {
        let (start, end) = partition.sealed_range(no)?;
        let (topic, number) = partition.key();
        let state = self.metadata.state();
        let mut known = state.sealed(topic, number).iter();
        known.find(|known| known.is(no, start, end)).copied()
    }
}

/// How a segment whose frames are all good differs from what is on record, if it does.
pub(crate) fn differs(content: &Content, record: &SealedSegment) -> Option<Damage> {
    let same = (content.bytes, content.crc) == (record.bytes, record.crc);
    (!same).then_some(Damage {
        from: record.start,
        at: Position(0),
        reason: DamageReason::Differs {
            expected: record.crc,
            found: content.crc,
        },
    })
}
