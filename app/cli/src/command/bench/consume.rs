//! The consumers of `bench`: one counts batches without decoding them, one reads stamps.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use highwater_client::kafka::{Client, ClientError, Cluster, Isolation, Topic};
use highwater_client::load::{
    Amount, Consumer, Fetcher, Histogram, Offsets, Phase, Records, Tally, batch, read_due,
    run_blocking,
};

use super::senders::RunId;
use crate::command::failure::Failure;

/// How long a consumer waits for records that should exist, before they count as missing.
pub const MISSING_AFTER: Duration = Duration::from_secs(10);

/// The `max_wait_ms` of a fetch.
const WAIT_MS: i32 = 100;

/// Reads some partitions of one leader.
pub struct Reader<'a> {
    pub connection: LeaderConnection<'a>,
    /// The leader's address.
    pub leader: String,
    pub positions: Offsets,
}

/// Fetches on a connection that blocks its thread.
pub struct LeaderConnection<'a> {
    pub client: Client,
    pub cluster: &'a Cluster,
    pub topic: &'a Topic,
}

/// What the threads of `bench latency` share.
pub struct Stamps {
    pub run_id: RunId,
    /// Producer connections that have not finished.
    pub sender_count: AtomicUsize,
    /// Counts the records that have arrived, apart from those that were written.
    pub received: Phase,
}

impl Reader<'_> {
    /// Counts the records before `ends`, until `is_enough`. A record counts as `record_bytes`, or
    /// else as its share of the encoded batch.
    pub fn count(
        mut self,
        ends: &Offsets,
        record_bytes: Option<u64>,
        is_enough: &dyn Fn(&Phase) -> bool,
        phase: &Phase,
    ) -> Result<Tally, Failure> {
        let consumer = Consumer {
            positions: self.positions,
            ends: Some(ends),
            restarts: None,
        };
        let is_enough = |tally: &Tally| {
            is_enough(phase) || phase.start.elapsed() > tally.elapsed + MISSING_AFTER
        };
        let measure = |records: Records<'_>| {
            let mut amount = skim(&records);
            amount.bytes = record_bytes.map_or(amount.bytes, |len| len * amount.record_count);
            Ok(amount)
        };
        let counted = consumer.run(&mut self.connection, phase, is_enough, measure);
        Ok(run_blocking(counted)?)
    }

    /// Measures the time from when each stamped record was due to its arrival, until the producers
    /// of `phase` have finished and all their records have arrived.
    pub fn follow(mut self, stamps: &Stamps, phase: &Phase) -> Result<Tally, Failure> {
        let consumer = Consumer {
            positions: self.positions,
            ends: None,
            restarts: None,
        };
        let mut last_sending = Duration::ZERO;
        let is_enough = |tally: &Tally| {
            let now = stamps.received.start.elapsed();
            if stamps.sender_count.load(Ordering::Acquire) > 0 {
                last_sending = now;
                return phase.is_stopped();
            }
            phase.is_stopped()
                || stamps.received.counts().records >= phase.counts().records
                || now > last_sending.max(tally.elapsed) + MISSING_AFTER
        };
        let topic = self.connection.topic;
        let mut latency = Histogram::default();
        let measure = |records: Records<'_>| {
            let now = phase.start.elapsed();
            let mut amount = Amount::default();
            for value in records.values(&self.leader, &topic.name)? {
                if let Some(due) = value.strip_prefix(&stamps.run_id).and_then(read_due) {
                    latency.record(now.saturating_sub(due));
                    amount.record_count += 1;
                    amount.bytes += value.len() as u64;
                }
            }
            Ok(amount)
        };
        let followed = consumer.run(&mut self.connection, &stamps.received, is_enough, measure);
        let tally = run_blocking(followed)?;
        Ok(Tally { latency, ..tally })
    }
}

impl Fetcher for LeaderConnection<'_> {
    type Error = ClientError;

    async fn fetch(
        &mut self,
        positions: &Offsets,
        mut see: impl FnMut(i32, &[u8]) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let Self {
            client,
            cluster,
            topic,
        } = self;
        let isolation = Isolation::ReadUncommitted;
        for (_, found) in client.fetch_raw(cluster, topic, positions, isolation, WAIT_MS)? {
            client.check_fetch(&topic.name, found.partition_index, found.error_code)?;
            see(found.partition_index, &found.records.unwrap_or_default())?;
        }
        Ok(())
    }
}

/// Counts the records at `records.offsets` and the bytes of their batches, without transaction
/// markers.
fn skim(records: &Records<'_>) -> Amount {
    let Records { wire, offsets, .. } = records;
    let mut amount = Amount::default();
    let batches = batch::batches(wire).take_while(|it| it.base_offset() < offsets.end);
    for batch in batches.filter(|it| !it.is_control()) {
        let unread = batch.next_offset().min(offsets.end) - batch.base_offset().max(offsets.start);
        amount.record_count += batch.count().min(unread.max(0).unsigned_abs());
        amount.bytes += batch.wire_len() as u64;
    }
    amount
}
