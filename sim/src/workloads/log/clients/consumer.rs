//! A consumer that reads all partitions from the beginning and validates every Fetch response.

mod divergence;
mod log_start;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;
use highwater_timeline::Actor;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use kafka_protocol::protocol::StrBytes;
use rand_chacha::rand_core::Rng;

use super::delete_records::acknowledged_end;
use super::fence;
use crate::client::fetch_session::FetchSession;
use crate::client::is_retriable;
use crate::client::records::{decode, has_zstd, last_leader_epoch};
use crate::client::request::{FetchPosition, fetch_request};
use crate::client::route::{Leader, Router};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::plan::Target;
use crate::run::{Phase, Run};

/// How long a consumer uses a preferred read replica before it returns to the leader.
const READ_REPLICA_TTL: Duration = Duration::from_secs(3);

/// A consumer's position in one partition.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    next: i64,
    /// When the request was sent that advanced or reset `next`. A later cut may invalidate it.
    positioned_at: Duration,
    /// When the last fetch was sent that returned a high watermark and a log start offset.
    fetched_at: Duration,
    /// The leader epoch of the record before `next`, if the consumer has read it.
    last_fetched_epoch: Option<i32>,
    /// The preferred read replica, and when the leader returned it (KIP-392).
    read_replica: Option<(u8, Duration)>,
    /// The broker that the last fetch was sent to.
    source: u8,
    /// The leader epoch in which the fields below were observed. A new leader may report lower
    /// values at first.
    epoch: i32,
    high_watermark: i64,
    /// The last log start offset that this consumer received, and when it had requested it.
    log_start: (i64, Duration),
}

/// One consumer.
pub(crate) struct Consumer {
    run: Rc<Run>,
    route: Router,
    name: String,
    rng: SimRng,
    cursors: BTreeMap<TopicPartition, Cursor>,
    bytes_max: i32,
    /// The fetch session with each broker; `None` if the consumer does not use sessions.
    sessions: Option<BTreeMap<u8, FetchSession>>,
    /// Partitions whose leader returned OFFSET_OUT_OF_RANGE, and when that fetch was sent.
    out_of_range: Vec<(TopicPartition, Duration)>,
    /// The consumer's rack. Each broker is in a rack of its own.
    rack: Option<String>,
}

impl Consumer {
    pub fn new(run: Rc<Run>, number: u16) -> Self {
        let name = format!("cons{number}");
        let mut rng = stream(run.plan.seed, &name);
        let cursors = run
            .plain_partitions()
            .into_iter()
            .map(|partition| (partition, Cursor::default()))
            .collect();
        let bytes_max = [1, 1_000, 20_000, 1_000_000][(rng.next_u64() % 4) as usize];
        let sessions = run.plan.sessions && run.plan.fetch_version >= 7;
        let rack = stream(run.plan.seed, &format!("{name}.rack")).next_u64();
        let rack = 1 + rack % u64::from(run.plan.brokers);
        let rack = run.plan.racks.then(|| format!("rack{rack}"));
        Self {
            route: Router::new(&run, &name),
            run,
            name,
            rng,
            cursors,
            bytes_max,
            sessions: sessions.then(BTreeMap::new),
            out_of_range: Vec::new(),
            rack,
        }
    }

    /// Consumes until the faults have ended and all acknowledged records are read.
    pub async fn run(mut self) {
        while !self.is_done() {
            let pause = match self.round().await {
                true if self.has_long_drain() => 0,
                true => self.rng.next_u64() % 30,
                false => 20 + self.rng.next_u64() % 200,
            };
            exec::sleep(Duration::from_millis(pause)).await;
        }
        for (partition, cursor) in &self.cursors {
            if cursor.next < acknowledged_end(&self.run, *partition) {
                self.run
                    .excuses_cut(*partition, cursor.next, Duration::ZERO);
            }
        }
    }

    /// Whether so much is left after the faults that pauses would use up the time to finish. A
    /// response covers at most one segment, which may hold only a few records.
    fn has_long_drain(&self) -> bool {
        let is_far_behind = |it: &Cursor| it.high_watermark - it.next > 1_000;
        self.run.phase.get() == Phase::Drain && self.cursors.values().any(is_far_behind)
    }

    fn is_done(&mut self) -> bool {
        match self.run.phase.get() {
            Phase::Faults => false,
            Phase::Drain => {
                // Use large fetches for the remaining records.
                self.bytes_max = 1_000_000;
                self.cursors
                    .keys()
                    .all(|partition| self.has_read(*partition))
            }
            Phase::Done => true,
        }
    }

    /// Whether all acknowledged records of `partition` were read, except those that a fault has lost.
    fn has_read(&self, partition: TopicPartition) -> bool {
        let (world, next) = (&self.run.cluster, self.cursors[&partition].next);
        let leader = world.resolve(Target::Leader(partition));
        let end = leader.and_then(|leader| world.high_watermark(leader, partition));
        next >= acknowledged_end(&self.run, partition)
            || end.is_some_and(|end| next >= end)
                && self.run.is_cut(partition, next, Duration::ZERO)
                && next >= self.run.durable_end(partition)
    }

    /// Fetches each partition from its leader or preferred read replica. Returns whether there was
    /// no error.
    async fn round(&mut self) -> bool {
        let version = self.run.plan.fetch_version;
        let (mut requested, mut went_well) = self.plan_fetches().await;
        // Send all requests before awaiting the first response.
        let mut open = Vec::new();
        while let Some((broker, parts)) = requested.pop_first() {
            let wait_ms = if self.run.cluster.is_single_node() {
                300
            } else {
                100
            };
            let request = match &mut self.sessions {
                Some(sessions) => {
                    let session = sessions.entry(broker).or_default();
                    session.request(&parts, self.bytes_max, wait_ms)
                }
                None => fetch_request(&parts, self.bytes_max, wait_ms),
            };
            let request =
                request.with_rack_id(StrBytes::from_string(self.rack.clone().unwrap_or_default()));
            let request = self.with_last_fetched_epochs(request);
            let request = self.run.with_topic_ids(version, request);
            let over = fence::stale_partitions(&self.run, broker, &parts);
            match self.route.send(broker, version, &request).await {
                Ok(correlation) => open.push((broker, correlation, parts, over)),
                Err(error) => went_well = self.on_disconnect(broker, &error),
            }
        }
        for (broker, correlation, parts, over) in open {
            let answer = self
                .route
                .receive::<FetchRequest>(broker, version, correlation);
            let taken = match answer.await {
                Ok(response) => {
                    let response = self.run.with_topic_names(version, response);
                    fence::check(&self.run, broker, &over, &response);
                    self.handle_response(broker, &parts, &response).await
                }
                Err(error) => Err(error),
            };
            match taken {
                Ok(good) => went_well &= good,
                Err(error) => went_well = self.on_disconnect(broker, &error),
            }
        }
        went_well &= self.reset_offsets().await;
        went_well
    }

    /// Returns the partitions to fetch, by broker, and whether every partition has a known leader.
    async fn plan_fetches(&mut self) -> (BTreeMap<u8, Vec<FetchPosition>>, bool) {
        let (mut requested, mut went_well) = (BTreeMap::<u8, Vec<FetchPosition>>::new(), true);
        let partitions: Vec<TopicPartition> = self.cursors.keys().copied().collect();
        for partition in partitions {
            let left_out = !chance(&mut self.rng, 800);
            let left_out = match self.run.phase.get() {
                Phase::Faults => left_out,
                // A response covers at most one segment, which may hold only a few records. A long
                // poll on a fully read partition would delay every round.
                Phase::Drain | Phase::Done => self.has_read(partition),
            };
            if left_out {
                continue;
            }
            match self.route.leader(partition).await {
                Ok(Leader { broker, epoch }) => {
                    let cursor = self
                        .cursors
                        .get_mut(&partition)
                        .expect("every partition has a cursor");
                    let is_faulty = matches!(self.run.phase.get(), Phase::Faults);
                    let stays = |at: Duration| is_faulty && exec::now() < at + READ_REPLICA_TTL;
                    cursor.read_replica = cursor.read_replica.filter(|(_, at)| stays(*at));
                    let broker = cursor.read_replica.map_or(broker, |(near, _)| near);
                    if (cursor.epoch, cursor.source) != (epoch, broker) {
                        (cursor.epoch, cursor.source) = (epoch, broker);
                        cursor.high_watermark = 0;
                        cursor.log_start = (0, exec::now());
                    }
                    let offset = cursor.next;
                    requested.entry(broker).or_default().push(FetchPosition {
                        topic_partition: partition,
                        offset,
                        epoch,
                    });
                }
                Err(error) => {
                    self.run.log_error(&self.name, &error);
                    went_well = false;
                }
            }
        }
        (requested, went_well)
    }

    /// Handles a lost connection to `broker`. Always returns false, the result of the round.
    fn on_disconnect(&mut self, broker: u8, error: &ClientError) -> bool {
        self.run.log_error(&self.name, error);
        if let Some(sessions) = &mut self.sessions {
            sessions.remove(&broker);
        }
        for cursor in self.cursors.values_mut() {
            cursor.read_replica = cursor.read_replica.filter(|(near, _)| *near != broker);
        }
        false
    }

    /// Handles a Fetch response. Returns whether no partition had an error.
    async fn handle_response(
        &mut self,
        broker: u8,
        asked: &[FetchPosition],
        response: &FetchResponse,
    ) -> Result<bool, ClientError> {
        if let Some(session) = self.sessions.as_mut().and_then(|all| all.get_mut(&broker)) {
            match response.error_code {
                0 => session.on_response(response.session_id),
                code => {
                    session.reset();
                    let what = format!("fetch session rejected: error {code}");
                    self.run.log(&self.name, what.clone());
                    let is_expected = matches!(
                        ResponseError::try_from_code(code),
                        Some(
                            ResponseError::FetchSessionIdNotFound
                                | ResponseError::InvalidFetchSessionEpoch
                        )
                    );
                    if !is_expected && !is_retriable(code) {
                        let property = "error codes: Fetch returns only expected errors";
                        self.run.fail(Failure::safety(property, what));
                    }
                    return Ok(true);
                }
            }
        }
        let (_, sent) = self.route.last_answered();
        let mut went_well = true;
        for topic in &response.responses {
            for part in &topic.partitions {
                let partition = asked
                    .iter()
                    .map(|part| part.topic_partition)
                    .find(|partition| {
                        topic.topic.as_str() == partition.topic_name()
                            && part.partition_index == partition.partition
                    });
                let Some(partition) = partition else {
                    let why = format!(
                        "Fetch returned unrequested {}-{}",
                        *topic.topic, part.partition_index
                    );
                    return Err(ClientError::Malformed(why));
                };
                let cursor = self
                    .cursors
                    .get_mut(&partition)
                    .expect("every partition has a cursor");
                if part.error_code == ResponseError::OffsetOutOfRange.code() {
                    // OFFSET_OUT_OF_RANGE is authoritative only if it comes from the leader.
                    if cursor.read_replica.take().is_none() {
                        self.out_of_range.push((partition, sent));
                    }
                    continue;
                }
                if let Ok(near) = u8::try_from(part.preferred_read_replica.0) {
                    self.run.marks.add("workload.preferred-replica");
                    cursor.read_replica = Some((near, exec::now()));
                }
                if part.error_code != 0 {
                    self.on_partition_error(partition, part.error_code);
                    went_well = false;
                    continue;
                }
                if self.handle_divergence(broker, partition, &part.diverging_epoch) {
                    continue;
                }
                let records = part.records.clone().unwrap_or_default();
                if part.high_watermark < self.cursors[&partition].high_watermark {
                    let what = format!(
                        "broker {broker}: {partition} high watermark fell to {}",
                        part.high_watermark
                    );
                    self.run.log(&self.name, what);
                }
                self.handle_records(partition, part.high_watermark, records)?;
                // Versions before 5 have no log start offset.
                if part.log_start_offset >= 0 {
                    self.check_log_start(partition, part.log_start_offset);
                }
                self.cursors.entry(partition).or_default().fetched_at = sent;
            }
        }
        Ok(went_well)
    }

    fn on_partition_error(&mut self, partition: TopicPartition, code: i16) {
        self.route.on_partition_error(partition, code);
        let cursor = self
            .cursors
            .get_mut(&partition)
            .expect("every partition has a cursor");
        cursor.read_replica = None;
        let cursor = *cursor;
        self.run.log(
            &self.name,
            format!(
                "fetch of {partition} at {} rejected: error {code}",
                cursor.next
            ),
        );
        if is_retriable(code) {
            return;
        }
        let what = format!(
            "{}, {partition} at offset {}, error {code}",
            self.name, cursor.next
        );
        let property = "error codes: Fetch returns only expected errors";
        self.run
            .fail(Failure::safety(property, what).about(partition));
    }

    fn handle_records(
        &mut self,
        partition: TopicPartition,
        high_watermark: i64,
        records: bytes::Bytes,
    ) -> Result<(), ClientError> {
        let (_, sent) = self.route.last_answered();
        let cursor = self
            .cursors
            .get_mut(&partition)
            .expect("every partition has a cursor");
        let name = &self.name;
        // Before version 9 a Fetch has no leader epoch, so a newer leader may respond, whose high
        // watermark is lower at first.
        let is_fenced = self.run.cluster.is_single_node() || self.run.plan.fetch_version >= 9;
        // A restarted follower also has a lower high watermark until it hears from its leader.
        let world = &self.run.cluster;
        let leads = world.leads(cursor.source, &partition.topic_name(), partition.partition);
        let is_leader = leads || world.acts_as_leader(cursor.source, partition);
        let has_decreased = is_leader
            && high_watermark < cursor.high_watermark
            && !self
                .run
                .excuses_cut(partition, cursor.high_watermark - 1, cursor.fetched_at);
        let exemptions = &self.run.exemptions;
        if has_decreased && !exemptions.excuses(Exemption::FetchWithoutEpoch, !is_fenced) {
            let before = cursor.high_watermark;
            self.run.fail(
                Failure::safety(
                    "high watermark monotonicity: a consumer never sees it decrease",
                    format!(
                        "{name}, {partition} in epoch {}: {high_watermark} after {before}",
                        cursor.epoch
                    ),
                )
                .about(partition),
            );
        }
        cursor.high_watermark = high_watermark;
        // A follower may have a high watermark of an earlier epoch.
        if let (true, Ok(epoch)) = (is_fenced && is_leader, u32::try_from(cursor.epoch)) {
            let mut history = self.run.history.borrow_mut();
            history.record_committed(partition, epoch, high_watermark);
        }
        if self.run.plan.fetch_version < 10 && has_zstd(records.clone()) {
            let property = "codecs: a Fetch below version 10 returns no zstd";
            let what = format!("{name}, {partition} at offset {}", cursor.next);
            self.run
                .fail(Failure::safety(property, what).about(partition));
        }
        let last_epoch = last_leader_epoch(records.clone());
        let reads = decode(records).map_err(|why| {
            ClientError::Malformed(format!("{partition} at offset {}: {why}", cursor.next))
        })?;
        if reads.is_empty() {
            let next = self.run.skip_tier_gap(partition, cursor.next);
            cursor.last_fetched_epoch.take_if(|_| next != cursor.next);
            cursor.next = next;
        }
        let mut count = 0;
        for read in reads {
            // A fetch from the middle of a batch returns the whole batch.
            if read.offset < cursor.next {
                continue;
            }
            let is_uncommitted = read.offset >= high_watermark
                && !self.run.excuses_cut(partition, read.offset, sent);
            if read.offset != cursor.next || is_uncommitted {
                self.run.fail(
                    Failure::safety(
                        "consumer ordering: committed offsets are delivered once and in order",
                        format!(
                            "{name}, {partition}: got offset {}, expected {}, high watermark {}",
                            read.offset, cursor.next, high_watermark
                        ),
                    )
                    .about(partition.at(cursor.next))
                    .about(Actor::Client(self.name.clone())),
                );
            }
            cursor.next = read.offset + 1;
            count += 1;
            self.run.record_read(partition, sent, read);
        }
        if count > 0 {
            cursor.last_fetched_epoch = last_epoch;
            cursor.positioned_at = sent;
            let next = cursor.next;
            let what = format!(
                "{partition}: read {count} up to offset {next}, high watermark {high_watermark}"
            );
            self.run.log(&self.name, what);
        }
        Ok(())
    }
}
