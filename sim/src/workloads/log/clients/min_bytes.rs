//! A consumer with a `min_bytes` above 1, which checks when the broker responds.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use highwater_log::SegmentInfo;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use highwater_types::{Offset, TopicIdPartition};
use kafka_protocol::ResponseError;
use kafka_protocol::records::Compression;
use rand_chacha::rand_core::Rng;

use crate::client::is_retriable;
use crate::client::offsets::log_start;
use crate::client::records::decode;
use crate::client::request::{FetchPosition, fetch_request, fetched_partition};
use crate::client::route::Router;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, ReadRecord, TopicPartition};
use crate::run::{Phase, Run};
use crate::workloads::log::LogPlan;
use crate::workloads::security::SecurePlan;
use crate::workloads::security::plan::Attack;

const NAME: &str = "minbytes";

/// How long a broker does not repeat a failed read from the object store.
const TIER_BACKOFF: Duration = Duration::from_millis(500);

/// The `max_wait_ms` of each request.
const WAIT: Duration = Duration::from_millis(400);

/// The shortest time in which a broker's drifting clock can measure [`WAIT`].
const WAIT_MIN: Duration = Duration::from_millis(390);

/// The longest time until the response without faults, allowing for a slow network.
const WAIT_MAX: Duration = Duration::from_millis(650);

/// The additional time for each returned record. `max_wait_ms` does not limit reading, and with
/// `fetch.small-windows` every batch can miss the page cache by itself.
const READ_TIME: Duration = Duration::from_millis(1);

/// An upper bound of the bytes that a record and its batch occupy beyond the record's content. A
/// broker compares `min_bytes` with stored bytes, which a client does not see.
const RECORD_OVERHEAD_BYTES: usize = 200;

/// How many fetches the consumer goes back when it rewinds, so that it also reads older segments.
const REWIND_FETCHES: usize = 10;

struct MinBytesConsumer {
    run: Rc<Run>,
    route: Router,
    rng: SimRng,
    partition: TopicPartition,
    /// The positions of the last fetches, oldest first, and then the next one. Each has the time of
    /// the request that led to it.
    positions: VecDeque<(i64, Duration)>,
    /// The position that the consumer was last reset to. It may be inside a batch.
    reset_to: i64,
    /// The previous fetch, if it succeeded: when it was sent, and its high watermark.
    previous: Option<(Duration, i64)>,
    /// The number of failed reads from the object store, and when it was last seen to rise.
    failed_tier_reads: (u64, Option<Duration>),
}

/// One fetch that had no error.
struct Fetched {
    broker: u8,
    offset: i64,
    positioned_at: Duration,
    min_bytes: usize,
    sent: Duration,
    /// Whether the offset was only in the tier when the fetch was sent.
    was_tiered: bool,
    /// Whether the segment of the offset was packed while the fetch waited. A read unpacks only part of it.
    was_packed_meanwhile: bool,
    records: Vec<ReadRecord>,
    high_watermark: i64,
}

impl Fetched {
    fn end(&self) -> i64 {
        let last = self.records.last();
        last.map_or(self.offset, |record| record.offset + 1)
    }

    /// An upper bound of the stored size of the records.
    fn bytes_max(&self) -> usize {
        let len = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, |bytes| bytes.len());
        let size = |record: &ReadRecord| {
            let headers = record.headers.iter();
            let headers: usize = headers.map(|(name, value)| name.len() + len(value)).sum();
            len(&record.key) + len(&record.value) + headers + RECORD_OVERHEAD_BYTES
        };
        self.records.iter().map(size).sum()
    }
}

/// Consumes one partition until the faults end.
pub(crate) async fn run(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, NAME);
    let partitions = run.plain_partitions();
    let mut consumer = MinBytesConsumer {
        partition: partitions[rng.next_u64() as usize % partitions.len()],
        route: Router::new(&run, NAME),
        run,
        rng,
        positions: VecDeque::from([(0, Duration::ZERO)]),
        reset_to: -1,
        previous: None,
        failed_tier_reads: (0, None),
    };
    while consumer.run.phase.get() == Phase::Faults {
        if let Err(error) = consumer.poll().await {
            consumer.run.log_error(NAME, &error);
        }
        exec::sleep(Duration::from_millis(20 + consumer.rng.next_u64() % 200)).await;
    }
}

impl MinBytesConsumer {
    async fn poll(&mut self) -> Result<(), ClientError> {
        let previous = self.previous.take();
        let fetched = self.fetch().await;
        let failed = self.run.marks.count("tier.read-failed");
        if failed > self.failed_tier_reads.0 {
            self.failed_tier_reads = (failed, Some(exec::now()));
        }
        let Some(fetched) = fetched? else {
            return Ok(());
        };
        self.check_timing(&fetched, previous);
        self.previous = Some((fetched.sent, fetched.high_watermark));
        let at = if fetched.records.is_empty() {
            fetched.positioned_at
        } else {
            fetched.sent
        };
        self.positions.push_back((fetched.end(), at));
        if self.positions.len() > REWIND_FETCHES {
            self.positions.pop_front();
        }
        if fetched.end() >= fetched.high_watermark && chance(&mut self.rng, 200) {
            self.positions.truncate(1);
        }
        Ok(())
    }

    /// Sends one Fetch request. Returns `None` if the response has an error code.
    async fn fetch(&mut self) -> Result<Option<Fetched>, ClientError> {
        let (partition, version) = (self.partition, self.run.plan.fetch_version);
        let (offset, positioned_at) = *self.positions.back().expect("there is a next position");
        let min_bytes = [1_000, 4_000, 20_000][self.rng.next_u64() as usize % 3];
        let leader = self.route.leader(partition).await?;
        let position = FetchPosition {
            topic_partition: partition,
            offset,
            epoch: leader.epoch,
        };
        let request = fetch_request(&[position], 1 << 20, WAIT.as_millis() as i32);
        let request = request.with_min_bytes(min_bytes as i32);
        let request = self.run.with_topic_ids(version, request);
        let sent = exec::now();
        let was_tiered = self
            .run
            .cluster
            .is_only_tiered(leader.broker, partition, offset);
        let was_packed = self.is_packed(leader.broker, offset);
        let response = self.route.call(leader.broker, version, &request).await?;
        let omitted = || ClientError::Malformed(format!("Fetch response omits {partition}"));
        let part = fetched_partition(&response).ok_or_else(omitted)?;
        if part.error_code != 0 {
            self.on_error(offset, part.error_code).await?;
            return Ok(None);
        }
        let records = decode(part.records.clone().unwrap_or_default()).map_err(|why| {
            ClientError::Malformed(format!("{partition} at offset {offset}: {why}"))
        })?;
        Ok(Some(Fetched {
            broker: leader.broker,
            offset,
            positioned_at,
            min_bytes,
            sent,
            records,
            was_tiered,
            was_packed_meanwhile: !was_packed && self.is_packed(leader.broker, offset),
            high_watermark: part.high_watermark,
        }))
    }

    async fn on_error(&mut self, offset: i64, code: i16) -> Result<(), ClientError> {
        let what = format!(
            "fetch of {} at {offset} rejected: error {code}",
            self.partition
        );
        self.run.log(NAME, what.clone());
        self.route.on_partition_error(self.partition, code);
        if code == ResponseError::OffsetOutOfRange.code() {
            if let Some(start) = log_start(&mut self.route, self.partition).await? {
                self.positions = VecDeque::from([(start, self.route.last_answered().1)]);
                self.reset_to = start;
            }
        } else if !is_retriable(code) {
            let property = "error codes: Fetch returns only expected errors";
            self.run
                .fail(Failure::safety(property, what).about(self.partition));
        }
        Ok(())
    }

    fn check_timing(&self, fetched: &Fetched, previous: Option<(Duration, i64)>) {
        let (run, partition, end) = (&self.run, self.partition, fetched.end());
        let elapsed = exec::now() - fetched.sent;
        let what = format!(
            "{partition}: broker {} returned offsets {} to {end} after {elapsed:.3?}, with high \
             watermark {}, for min_bytes {} and max_wait_ms {}",
            fetched.broker,
            fetched.offset,
            fetched.high_watermark,
            fetched.min_bytes,
            WAIT.as_millis(),
        );
        run.log(NAME, what.clone());
        let property = if elapsed < WAIT_MIN {
            self.is_early(fetched)
                .then_some("min_bytes: a fetch waits for min_bytes or max_wait_ms")
        } else {
            run.marks.add("workload.min-bytes-awaited");
            // The previous response shows that the broker had recovered from earlier faults.
            let disturbed = run.faults.last_active(&run.cluster, |_| true);
            let undisturbed = previous.filter(|(since, _)| disturbed < Some(*since));
            let limit = WAIT_MAX + READ_TIME * fetched.records.len() as u32;
            let is_backing_off =
                (self.failed_tier_reads.1).is_some_and(|at| fetched.sent < at + TIER_BACKOFF);
            // A manifest, a table and a block may take as long to download as the fetch waits.
            // The records may also have left the disk while the fetch waited for more.
            let is_loading =
                run.plan.remote.is_some_and(|it| {
                    is_backing_off
                        || it.latency > WAIT / 10
                        || !fetched.was_tiered && fetched.records.is_empty()
                }) && run
                    .cluster
                    .is_only_tiered(fetched.broker, partition, fetched.offset);
            let may_leave_out = is_loading
                || fetched.was_packed_meanwhile && !fetched.records.is_empty()
                || self.may_be_cut_after_wait(fetched);
            match undisturbed {
                Some(_) if elapsed > limit => Some("max_wait_ms: a fetch returns in time"),
                Some((_, committed)) if end < committed && !may_leave_out => {
                    Some("min_bytes: a fetch does not wait while it leaves out committed records")
                }
                _ => None,
            }
        };
        if let Some(property) = property {
            run.fail(
                Failure::safety(property, what)
                    .about(self.partition)
                    .since(fetched.sent),
            );
        }
    }

    /// Whether all records may have been below `min_bytes` as compressed batches in the tail cache.
    /// If they leave it during the wait, the memory limit can cut the larger stored batches.
    fn may_be_cut_after_wait(&self, fetched: &Fetched) -> bool {
        let plan = &self.run.plan;
        plan.get::<SecurePlan>().and_then(|it| it.greedy) == Some(Attack::Responses)
            && !fetched.records.is_empty()
            && plan.tail_bytes > 0
            && plan
                .get::<LogPlan>()
                .iter()
                .flat_map(|it| &it.producers)
                .any(|it| it.codec != Compression::None)
    }

    /// Whether the broker had no reason to respond to `fetched` before `max_wait_ms`.
    fn is_early(&self, fetched: &Fetched) -> bool {
        // The broker counts the whole first batch, but may leave out the records before the
        // position. A position can be inside a batch after a reset or after data loss.
        let is_at_batch = fetched.offset != self.reset_to;
        let (run, exemptions) = (&self.run, &self.run.exemptions);
        let is_injected = run.plan.buggify_permille > 0;
        // A response that the memory limit has cut must not wait.
        let attack = run.plan.get::<SecurePlan>().and_then(|it| it.greedy);
        let is_cut = attack == Some(Attack::Responses) && fetched.end() < fetched.high_watermark;
        is_at_batch
            && !is_cut
            && fetched.bytes_max() < fetched.min_bytes
            && self.is_in_last_segment(fetched)
            && !exemptions.excuses(Exemption::EarlyFetchInjected, is_injected)
            && !run.excuses_cut(self.partition, fetched.offset, fetched.positioned_at)
    }

    /// Whether the broker still has the fetch offset in the segment of the last committed record.
    /// As in Kafka, a fetch from an older segment does not wait.
    fn is_in_last_segment(&self, fetched: &Fetched) -> bool {
        let segment = self.segment_at(fetched.broker, fetched.offset);
        segment.is_some_and(|segment| segment.end.wire() >= fetched.high_watermark)
    }

    fn is_packed(&self, broker: u8, offset: i64) -> bool {
        let segment = self.segment_at(broker, offset);
        segment.is_some_and(|segment| segment.packed_bytes.is_some())
    }

    /// The segment in which `broker` has `offset`, or the last one for the log end offset.
    fn segment_at(&self, broker: u8, offset: i64) -> Option<SegmentInfo> {
        let catalog = self.run.cluster.node(broker).broker()?.catalog();
        let topic = catalog.named(&self.partition.topic_name())?;
        let key = TopicIdPartition::new(topic.id, self.partition.partition as u32);
        let offset = Offset::from_wire(offset)?;
        catalog.with_key(key)?.with_log(|log| {
            let begun = log.segments().take_while(|segment| segment.start <= offset);
            begun.last().filter(|_| log.start() <= offset)
        })
    }
}
