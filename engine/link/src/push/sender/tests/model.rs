//! Local logs, a network and a remote topic around a [`Sender`], in steps that a seed chooses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use highwater_metadata::mapping::MESSAGES_TOPIC;
use highwater_protocol_admin::links::LinkProblem;
use highwater_record::NewRecord;
use highwater_types::{
    Offset, PlacementRules, ProducerEpoch, ProducerId, ProducerIdAndEpoch, PushProgress,
    RoutingEpoch, TopicId, TopicIdPartition,
};
use uuid::Uuid;

use crate::push::arrival::{Arrival, Query};
use crate::push::chunk::ChunkBuilder;
use crate::push::destination::Attempt;
use crate::push::outcome::{Cause, Failure, Outcome};
use crate::push::placement::ParsedRules;
use crate::push::sender::{PartitionPair, ReadResult, RemotePartition, Sender, Window};
use crate::push::source::ReadPlan;

pub(super) const PARTITION_COUNT: usize = 3;
/// In each local partition.
pub(super) const RECORD_COUNT: u64 = 120;
const TOPIC: &str = "t";
const KEY_COUNT: u64 = 7;
const BROKER: i32 = 1;
const WINDOW: Window = Window {
    bytes_max: 1 << 20,
    bytes_useful: 1 << 20,
};

/// A local partition and offset.
type Record = (u32, Offset);

#[derive(Clone, Copy, Default)]
pub(super) struct Faults {
    /// Requests and responses are lost, and requests arrive after their connection has failed.
    pub(super) loses_messages: bool,
    pub(super) rejects_records: bool,
    pub(super) restarts_cleanly: bool,
    pub(super) adds_partitions: bool,
    /// The other cluster has mapping rules from some time on, and changes them.
    pub(super) changes_rules: bool,
    pub(super) forgets_producers: bool,
    pub(super) transfers_leaders: bool,
    /// The next leader continues from the last stored progress, however old that is.
    pub(super) changes_leaders: bool,
}

#[derive(Default)]
pub(super) struct Model {
    seed: u64,
    random: u64,
    faults: Faults,
    /// Whether records may have been appended out of order before they were repeated in order.
    allows_repeats: bool,
    pub(super) now: Duration,
    pub(super) sender: Sender,
    stored: [PushProgress; PARTITION_COUNT],
    reads: VecDeque<ReadPlan>,
    requests: VecDeque<(PartitionPair, Attempt)>,
    late_requests: Vec<(PartitionPair, Attempt)>,
    responses: Vec<(PartitionPair, u64, Outcome)>,
    pub(super) remote_count: usize,
    /// `None` while the other cluster has no mapping rules.
    routing_epoch: Option<RoutingEpoch>,
    /// By remote partition and producer: the first sequence number and size of its last five batches.
    producers: BTreeMap<(RemotePartition, ProducerId), VecDeque<(i32, usize)>>,
    /// By remote partition and producer: the first sequence number and size of all its batches.
    log: BTreeMap<(RemotePartition, ProducerId), Vec<(i32, usize)>>,
    lookups: VecDeque<(PartitionPair, Query)>,
    /// Of all remote partitions, in the order of their appends.
    appended: Vec<Record>,
    appended_set: BTreeSet<Record>,
    pub(super) rejected: BTreeSet<Record>,
    pub(super) is_read_only: bool,
    pub(super) first_sequence: i32,
    pub(super) in_flight_max: usize,
    pub(super) producer_count: i64,
}

pub(super) fn key(partition: u32) -> TopicIdPartition {
    TopicIdPartition::new(TopicId::NONE, partition)
}

fn partitions() -> std::ops::Range<u32> {
    0..PARTITION_COUNT as u32
}

fn failure() -> Failure {
    Failure {
        problem: LinkProblem::passing("a fault"),
        is_unreachable: false,
    }
}

impl Model {
    pub(super) fn new(seed: u64, faults: Faults) -> Self {
        let mut model = Self {
            seed,
            random: seed,
            faults,
            allows_repeats: faults.forgets_producers || faults.changes_leaders,
            remote_count: 2,
            ..Self::default()
        };
        for partition in partitions() {
            let progress = PushProgress::default();
            model.sender.add_source(key(partition), TOPIC, &progress);
            for _ in 0..3 * usize::from(faults.rejects_records) {
                let offset = Offset(model.below(RECORD_COUNT));
                model.rejected.insert((partition, offset));
            }
        }
        model
    }

    pub(super) fn run(&mut self, step_count: usize) {
        (0..step_count).for_each(|_| self.step());
    }

    pub(super) fn run_until(&mut self, is_done: impl Fn(&mut Self) -> bool) {
        for _ in 0..100_000 {
            if is_done(self) {
                return;
            }
            self.step();
        }
        panic!("seed {}: stuck in {:#?}", self.seed, self.sender);
    }

    pub(super) fn run_to_end(&mut self) {
        self.run_until(|model| model.positions() == [Offset(RECORD_COUNT); PARTITION_COUNT]);
    }

    /// A clean restart that waits for no response.
    pub(super) fn restart(&mut self) {
        self.sender.drain();
        let stored = Vec::from_iter(partitions().map(|index| self.progress(index)));
        self.late_requests.extend(self.requests.drain(..));
        self.responses.clear();
        self.lookups.clear();
        self.sender = Sender::default();
        self.reads.clear();
        for (partition, progress) in (0..).zip(&stored) {
            self.sender.add_source(key(partition), TOPIC, progress);
        }
    }

    pub(super) fn end_faults(&mut self) {
        self.faults = Faults {
            rejects_records: self.faults.rejects_records,
            ..Faults::default()
        };
    }

    pub(super) fn positions(&mut self) -> [Offset; PARTITION_COUNT] {
        std::array::from_fn(|index| self.progress(index as u32).position)
    }

    pub(super) fn repeat_count(&self) -> usize {
        self.appended.len() - self.appended_set.len()
    }

    /// The records of each key were appended in order, apart from repeats.
    pub(super) fn assert_complete_and_ordered(&self) {
        let mut next = BTreeMap::new();
        let accepted_from = |partition, from: u64| {
            let mut offsets = (from..).step_by(KEY_COUNT as usize);
            offsets.find(|offset| !self.rejected.contains(&(partition, Offset(*offset))))
        };
        for (partition, Offset(offset)) in self.appended.iter().copied() {
            let next = next
                .entry((partition, offset % KEY_COUNT))
                .or_insert_with(|| accepted_from(partition, offset % KEY_COUNT));
            if *next == Some(offset) {
                *next = accepted_from(partition, offset + KEY_COUNT);
            } else {
                assert!(
                    self.allows_repeats,
                    "seed {}: {offset} is out of order",
                    self.seed
                );
            }
        }
        assert_eq!(next.len(), PARTITION_COUNT * KEY_COUNT as usize);
        let is_complete = next.values().all(|next| *next >= Some(RECORD_COUNT));
        assert!(is_complete, "seed {}: {next:?}", self.seed);
    }

    /// SplitMix64.
    fn below(&mut self, end: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.random ^ self.random >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ mixed >> 31) % end
    }

    fn step(&mut self) {
        self.now += Duration::from_millis(50);
        match self.below(20) {
            0..3 => self.read(),
            3..9 => self.send(),
            9..13 => self.deliver(),
            13..17 if !self.responses.is_empty() => {
                let index = self.below(2) as usize % self.responses.len();
                let (pair, id, outcome) = self.responses.remove(index);
                self.sender.complete(pair, id, outcome, self.now);
            }
            17 => self.tick(),
            18 | 19 => self.inject_fault(),
            _ => {}
        }
        self.sender.check();
    }

    /// The progress of `partition`, which must claim no record that the remote topic lacks.
    fn progress(&mut self, partition: u32) -> PushProgress {
        let progress = self.sender.progress(key(partition));
        let checked = self.stored[partition as usize].position.0;
        for record in (checked..progress.position.0).map(|offset| (partition, Offset(offset))) {
            let is_done = self.appended_set.contains(&record) || self.rejected.contains(&record);
            assert!(is_done, "seed {}: {record:?} is lost", self.seed);
        }
        progress
    }

    fn tick(&mut self) {
        for partition in partitions() {
            self.sender.wake(key(partition));
            self.stored[partition as usize] = self.progress(partition);
            let stop = self.sender.sources[&key(partition)].stop.as_ref();
            if let Some(offset) = stop.map(|stop| stop.offset)
                && self.faults.rejects_records
            {
                assert!(self.rejected.contains(&(partition, offset)));
                if self.below(8) == 0 {
                    _ = self.sender.skip(key(partition), offset);
                }
            }
        }
    }

    fn read(&mut self) {
        if let Some(plan) = self.reads.pop_front() {
            let mut end = plan.end;
            if plan.inherited.is_empty() {
                end = end.min(plan.from.plus(1 + self.below(30)));
            }
            let result = Some(read(&plan, end));
            let key = key(plan.source.partition);
            self.sender.finish_read(key, &plan, result, self.now);
        }
        while let Some(key) = self.sender.next_ready(WINDOW) {
            let plan = self
                .sender
                .begin_read(key, Offset(RECORD_COUNT), WINDOW, self.now);
            self.reads.extend(plan);
        }
    }

    fn send(&mut self) {
        if self.sender.metadata_at().is_some_and(|at| at <= self.now) {
            self.send_metadata(self.remote_count);
        }
        if self.sender.needs_producer() {
            self.producer_count += 1;
            let producer = ProducerIdAndEpoch {
                id: ProducerId(self.producer_count),
                epoch: ProducerEpoch(0),
            };
            let destinations = self.sender.destinations.values_mut();
            for destination in destinations.filter(|unused| unused.producer.is_none()) {
                destination.sequence = self.first_sequence;
            }
            self.sender.set_producer(producer, self.now);
        }
        for broker in self.sender.poll(self.now) {
            let len_max = 1 + self.below(300) as usize;
            // In every other run, the records are old.
            self.sender.wall_ms = (self.seed % 2) as i64 * i64::MAX;
            self.requests
                .extend(self.sender.next_request(broker, len_max, self.now).0);
            self.lookups.extend(self.sender.lookups.drain(..));
        }
        let destinations = self.sender.destinations.values();
        let counts = destinations.map(|destination| destination.in_flight().count());
        self.in_flight_max = counts.fold(self.in_flight_max, usize::max);
    }

    /// In each routing epoch, another key has a topic of its own.
    pub(super) fn send_metadata(&mut self, partition_count: usize) {
        let (sender, count) = (&mut self.sender, partition_count as u32);
        sender.want_placement(key(0), self.now);
        sender.begin_metadata();
        let rules = self.routing_epoch.and_then(|epoch| {
            ParsedRules::parse(PlacementRules {
                text: format!("{} -> {TOPIC}", u64::from(epoch.0) % KEY_COUNT),
                routing_epoch: Some(epoch),
                topics: vec![
                    (MESSAGES_TOPIC.to_owned(), count),
                    (TOPIC.to_owned(), count),
                ],
            })
        });
        sender.set_rules(TopicId::NONE, rules);
        for name in [TOPIC, MESSAGES_TOPIC] {
            let topic = sender.remote_names.number(name);
            sender.set_topic(topic, Uuid::nil(), vec![BROKER; partition_count], self.now);
        }
    }

    fn look_up(&mut self, pair: PartitionPair, query: Query) {
        let batches = self.log.get(&(pair.remote, query.producer.id));
        let count = batches
            .into_iter()
            .flatten()
            .fold(0, |count, (first, len)| {
                query.count_after(count, *first, *len)
            });
        let arrival = match self.below(8) {
            0 if self.faults.loses_messages => Arrival::Retry(failure()),
            1 if self.faults.loses_messages => Arrival::Lost(failure()),
            2 => Arrival::Unknown(String::new()),
            _ => Arrival::Known(count),
        };
        self.sender
            .complete_lookup(pair, query.id, &arrival, self.now);
    }

    fn deliver(&mut self) {
        if let Some((pair, query)) = self.lookups.pop_front() {
            self.look_up(pair, query);
        }
        let Some((pair, attempt)) = self.requests.pop_front() else {
            return;
        };
        let outcome = match self.below(30) {
            0 if self.faults.loses_messages => Outcome::NotAppended(failure()),
            1 if self.faults.loses_messages => {
                self.append(pair, &attempt);
                Outcome::Unknown(failure())
            }
            _ => self.append(pair, &attempt),
        };
        self.responses.push((pair, attempt.id, outcome));
    }

    /// Like Kafka, validates the records before the sequence number.
    fn append(&mut self, pair: PartitionPair, attempt: &Attempt) -> Outcome {
        let partition = pair.remote;
        let records = Vec::from_iter(attempt.chunks.iter().flat_map(|chunk| {
            let records = chunk.records();
            records.map(|(offset, _)| (chunk.source.partition, offset))
        }));
        let rejected = records
            .iter()
            .position(|record| self.rejected.contains(record));
        if self.is_read_only {
            return Outcome::NotAppended(failure());
        }
        if rejected.is_some() {
            let causes = [Cause::Size, Cause::Record(None), Cause::Record(rejected)];
            return Outcome::Rejected {
                reason: String::new(),
                cause: causes[self.below(3) as usize],
            };
        }
        let batch = (attempt.sequence, records.len());
        let known = self
            .producers
            .entry((partition, attempt.producer.id))
            .or_default();
        if known.contains(&batch) {
            return Outcome::Acknowledged;
        }
        if pair.routing_epoch.is_some() && pair.routing_epoch != self.routing_epoch {
            return Outcome::Misplaced(failure());
        }
        if let Some((first, count)) = known.back()
            && (i64::from(*first) + *count as i64) % (1 << 31) != i64::from(attempt.sequence)
        {
            return Outcome::OutOfSequence(failure());
        }
        known.push_back(batch);
        known.drain(..known.len().saturating_sub(5));
        let logged = self.log.entry((partition, attempt.producer.id));
        logged.or_default().push(batch);
        self.appended.extend(&records);
        self.appended_set.extend(records);
        Outcome::Acknowledged
    }

    fn inject_fault(&mut self) {
        let faults = self.faults;
        match self.below(24) {
            0..3 if faults.loses_messages => {
                self.late_requests.extend(self.requests.drain(..));
                self.responses.clear();
                self.lookups.clear();
                self.sender.disconnect(&failure(), self.now);
            }
            3..10 if !self.late_requests.is_empty() => {
                let index = self.below(self.late_requests.len() as u64) as usize;
                let (pair, attempt) = self.late_requests.remove(index);
                self.append(pair, &attempt);
            }
            10 if faults.loses_messages => self.sender.fail_broker(BROKER, &failure(), self.now),
            11 if faults.forgets_producers => self.producers.clear(),
            12 if faults.adds_partitions && self.remote_count < 5 => self.remote_count += 1,
            13 if faults.changes_leaders => {
                let partition = self.below(PARTITION_COUNT as u64) as u32;
                self.sender.remove_source(key(partition), self.now);
                self.sender
                    .add_source(key(partition), TOPIC, &self.stored[partition as usize]);
            }
            14 | 15 if faults.restarts_cleanly => self.restart(),
            16..19 if faults.transfers_leaders => {
                let partition = self.below(PARTITION_COUNT as u64) as u32;
                self.sender.set_paused(key(partition), true, self.now);
                let progress = self.progress(partition);
                if self.below(3) == 0 {
                    self.sender.set_paused(key(partition), false, self.now);
                } else {
                    self.sender.remove_source(key(partition), self.now);
                    self.sender.add_source(key(partition), TOPIC, &progress);
                }
                self.stored[partition as usize] = progress;
            }
            19..22 if faults.changes_rules => {
                self.routing_epoch.get_or_insert_default().0 += 1;
                self.sender
                    .request_metadata(self.now + Duration::from_secs(self.seed % 3));
            }
            _ => {}
        }
    }
}

/// Reads up to `end` from a log in which the key of a record follows from its offset.
fn read(plan: &ReadPlan, end: Offset) -> ReadResult {
    if plan.placement.slot_count == 0 {
        return ReadResult {
            end: plan.from,
            needs_topic: true,
            ..ReadResult::default()
        };
    }
    let mut builders = BTreeMap::<u32, ChunkBuilder>::new();
    for offset in plan.from.0..end.0 {
        let key = (offset % KEY_COUNT).to_string();
        if let Some(index) = plan.place(Offset(offset), Some(key.as_bytes()), &mut Vec::new()) {
            let record = NewRecord {
                timestamp: 0,
                key: None,
                value: Some(b"v"),
                headers: &[],
            };
            builders
                .entry(index)
                .or_default()
                .push(Offset(offset), &record);
        }
    }
    let builders = builders.into_iter();
    ReadResult {
        chunks: Vec::from_iter(builders.map(|(index, all)| (index, all.finish(plan.source)))),
        end,
        ..ReadResult::default()
    }
}
