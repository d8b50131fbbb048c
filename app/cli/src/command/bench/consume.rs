//! The consumers of `bench`: one counts batches without decoding them, one reads stamps.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use highwater_client::kafka::{Client, ClientError, Cluster, Isolation, Topic};
use highwater_client::load::{Phase, batch, read_due};

use super::phase::Tally;
use super::senders::RunId;
use crate::command::failure::Failure;

/// How long a consumer waits for records that should exist, before they count as missing.
pub const MISSING_AFTER: Duration = Duration::from_secs(10);

/// The `max_wait_ms` of a fetch.
const WAIT_MS: i32 = 100;

/// An offset for each partition.
pub type Offsets = BTreeMap<i32, i64>;

/// Reads some partitions of one leader.
pub struct Consumer<'a> {
    pub client: Client,
    pub cluster: &'a Cluster,
    pub topic: &'a Topic,
    pub positions: Offsets,
}

/// What the threads of `bench latency` share.
pub struct Stamps {
    pub run_id: RunId,
    /// Producer connections that have not finished.
    pub sender_count: AtomicUsize,
    pub received_count: AtomicU64,
}

impl Consumer<'_> {
    /// Counts the records before `ends`, until `is_enough`. A record counts as `record_bytes`, or
    /// else as its share of the encoded batch.
    pub fn count(
        mut self,
        ends: &Offsets,
        record_bytes: Option<u64>,
        is_enough: &dyn Fn(&Phase) -> bool,
        phase: &Phase,
    ) -> Result<Tally, Failure> {
        let (mut tally, mut advanced) = (Tally::default(), Instant::now());
        loop {
            self.positions.retain(|partition, at| *at < ends[partition]);
            let is_done = self.positions.is_empty() || advanced.elapsed() > MISSING_AFTER;
            if is_done || is_enough(phase) || phase.is_stopped() {
                return Ok(tally);
            }
            let (cluster, topic, isolation) =
                (self.cluster, self.topic, Isolation::ReadUncommitted);
            let fetched =
                self.client
                    .fetch_raw(cluster, topic, &self.positions, isolation, WAIT_MS);
            for (_, found) in fetched? {
                self.check(found.partition_index, found.error_code)?;
                let Some(position) = self.positions.get_mut(&found.partition_index) else {
                    continue;
                };
                let (before, records) = (*position, found.records.unwrap_or_default());
                let (count, bytes) = skim(&records, position, ends[&found.partition_index]);
                if *position > before {
                    advanced = Instant::now();
                    tally.count(phase, count, record_bytes.map_or(bytes, |len| len * count));
                }
            }
        }
    }

    /// Measures the time from when each stamped record was due to its arrival, until the producers
    /// have finished and all their records have arrived.
    pub fn follow(mut self, stamps: &Stamps, phase: &Phase) -> Result<Tally, Failure> {
        let (mut tally, mut active) = (Tally::default(), Instant::now());
        while !phase.is_stopped() {
            if stamps.sender_count.load(Ordering::Acquire) > 0 {
                active = Instant::now();
            } else if stamps.received_count.load(Ordering::Relaxed) >= phase.counts().records
                || active.elapsed() > MISSING_AFTER
            {
                break;
            }
            let (cluster, topic, isolation) =
                (self.cluster, self.topic, Isolation::ReadUncommitted);
            let fetched = self
                .client
                .fetch(cluster, topic, &self.positions, isolation, WAIT_MS)?;
            let (now, before) = (phase.start.elapsed(), tally.record_count);
            for found in fetched {
                self.check(found.partition, found.error)?;
                self.positions.insert(found.partition, found.next_offset);
                for value in found.records.iter().filter_map(|it| it.value.as_ref()) {
                    if let Some(due) = value.strip_prefix(&stamps.run_id).and_then(read_due) {
                        tally.latency.record(now.saturating_sub(due));
                        tally.record_count += 1;
                        tally.bytes += value.len() as u64;
                        (tally.elapsed, active) = (now, Instant::now());
                    }
                }
            }
            let received = tally.record_count - before;
            stamps.received_count.fetch_add(received, Ordering::Relaxed);
        }
        Ok(tally)
    }

    fn check(&self, partition: i32, code: i16) -> Result<(), ClientError> {
        self.client.check_fetch(&self.topic.name, partition, code)
    }
}

/// Advances `position` over the whole batches in `wire` that start before `end`, and returns their
/// records and bytes. Transaction markers are not counted.
fn skim(wire: &[u8], position: &mut i64, end: i64) -> (u64, u64) {
    let (mut count, mut bytes) = (0, 0);
    for batch in batch::batches(wire).take_while(|it| it.base_offset() < end) {
        // The first batch may start before the position.
        let unread = (batch.next_offset().min(end) - *position).max(0);
        if !batch.is_control() {
            count += batch.count().min(unread.unsigned_abs());
            bytes += batch.wire_len() as u64;
        }
        *position = batch.next_offset().max(*position);
    }
    (count, bytes)
}
