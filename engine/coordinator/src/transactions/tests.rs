//! Tests of the transaction coordinator: scripts against an in-memory log.

use std::collections::BTreeMap;

use highwater_types::{
    Principal, ProducerEpoch, ProducerId, ProducerIdAndEpoch, TopicId, TopicIdPartition,
};

use super::TransactionError::{Concurrent, Fenced, InvalidState, NeedsProducerId, NotWritten};
use super::TransactionState::*;
use super::*;
use crate::machine::{
    Append, AppendFailure, Loader, Machine, Now, Record, RecordError, Signal, Token,
};

const CONFIG: Config = Config {
    timeout_ms_max: 60_000,
    id_expiration_ms: 100_000,
    idle_ms_min: 1_000,
};
const A: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 0);
const B: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 1);

/// A coordinator whose appends are durable immediately, and whose markers wait for the test.
struct World {
    coordinator: TransactionCoordinator,
    now: Now,
    log: Vec<Record>,
    fails_appends: bool,
    markers: Vec<WriteMarker>,
    responses: BTreeMap<Token, Result<Granted, TransactionError>>,
    tokens: u64,
}

fn epoch(epoch: i16) -> ProducerIdAndEpoch {
    let (id, epoch) = (ProducerId(7), ProducerEpoch(epoch));
    ProducerIdAndEpoch { id, epoch }
}

fn init(current: Option<ProducerIdAndEpoch>) -> Request {
    Request::Init {
        owner: Principal::anonymous(),
        timeout_ms: 10_000,
        current,
        new_id: Some(ProducerId(7)),
    }
}

/// A loader with memory for 19 ids.
fn replay() -> Replay {
    let account = highwater_runtime::MemoryAccount::default();
    account.set_state_limit(20_000);
    Replay::new(Tables::new(&account))
}

fn end(producer: ProducerIdAndEpoch, commit: bool, bumps_epoch: bool) -> Request {
    Request::End {
        producer,
        commit,
        bumps_epoch,
        new_id: None,
    }
}

impl World {
    /// A producer of epoch 0 with an open transaction in the partitions `A` and `B`.
    fn ongoing() -> Self {
        let now = Now {
            mono_ms: 0,
            wall_ms: 1_000_000,
        };
        let mut world = Self {
            coordinator: replay().finish(CONFIG, now),
            now,
            log: Vec::new(),
            fails_appends: false,
            markers: Vec::new(),
            responses: BTreeMap::new(),
            tokens: 0,
        };
        assert_eq!(world.call(init(None)), Ok(epoch(0)));
        assert_eq!(world.call(Request::Add(epoch(0), vec![A, B])), Ok(epoch(0)));
        world
    }

    fn handle(&mut self, event: impl Into<Event>) {
        let mut effects = Vec::new();
        self.coordinator
            .handle(self.now, event.into(), &mut effects);
        let mut signals = Vec::new();
        for effect in effects {
            match effect {
                Effect::Limited(_) => {}
                Effect::Respond(token, response) => {
                    assert_eq!(self.responses.insert(token, response), None);
                }
                Effect::Append(id, _) if self.fails_appends => {
                    signals.push(Signal::AppendFailed(id, AppendFailure::Unavailable));
                }
                Effect::Append(id, Append::Records(records)) => {
                    self.log.extend(records);
                    signals.push(Signal::Durable(id));
                }
                Effect::Append(_, other) => panic!("unexpected {other:?}"),
                Effect::Call(marker) => self.markers.push(marker),
            }
        }
        signals.into_iter().for_each(|signal| self.handle(signal));
    }

    fn send(&mut self, request: Request) -> Token {
        self.tokens += 1;
        self.handle(Event::Request(Token(self.tokens), "t".into(), request));
        Token(self.tokens)
    }

    fn response(&self, token: Token) -> Option<Result<ProducerIdAndEpoch, TransactionError>> {
        Some(self.responses.get(&token)?.clone().map(|it| it.producer))
    }

    fn call(&mut self, request: Request) -> Result<ProducerIdAndEpoch, TransactionError> {
        let token = self.send(request);
        self.response(token).expect("the request does not wait")
    }

    /// Completes all markers, and returns the epoch and the decision of each.
    fn write_markers(&mut self) -> Vec<(i16, bool)> {
        let markers = std::mem::take(&mut self.markers);
        markers
            .iter()
            .for_each(|it| self.handle(Event::MarkerWritten(it.clone())));
        markers
            .iter()
            .map(|it| (it.producer.epoch.0, it.commit))
            .collect()
    }

    fn pass(&mut self, ms: u64) {
        self.now.mono_ms += ms;
        self.now.wall_ms += ms.cast_signed();
        self.handle(Signal::Tick);
    }

    fn restart(&mut self) {
        let mut replay = replay();
        self.log
            .iter()
            .for_each(|it| replay.record(it, None).unwrap());
        self.coordinator = replay.finish(CONFIG, self.now);
        self.markers.clear();
        self.pass(0);
    }

    fn state(&self) -> Option<TransactionState> {
        self.coordinator.get("t").map(|it| it.state)
    }
}

#[test]
fn a_decision_survives_a_restart_and_its_markers_are_sent_again() {
    let mut world = World::ongoing();
    assert_eq!(world.call(end(epoch(0), true, false)), Ok(epoch(0)));
    world.restart();
    assert_eq!(world.call(end(epoch(0), false, false)), Err(InvalidState));
    assert_eq!(world.write_markers(), [(0, true); 2]);
    world.restart();
    assert_eq!(
        (world.state(), world.markers.len()),
        (Some(CompleteCommit), 0)
    );
}

#[test]
fn the_next_transaction_waits_for_all_markers() {
    let mut world = World::ongoing();
    assert_eq!(world.call(end(epoch(0), true, true)), Ok(epoch(1)));
    let add = world.send(Request::Add(epoch(1), vec![A]));
    let first = world.markers.remove(0);
    world.handle(Event::MarkerWritten(first));
    assert_eq!(world.response(add), None);
    assert_eq!(world.write_markers(), [(1, true)]);
    assert_eq!(world.responses[&add].as_ref().map(|it| it.number), Ok(2));
}

#[test]
fn a_request_that_waits_too_long_must_be_retried() {
    let mut world = World::ongoing();
    world.call(end(epoch(0), true, false)).unwrap();
    let add = world.send(Request::Add(epoch(0), vec![A]));
    world.pass(1_000);
    assert_eq!(world.response(add), Some(Err(Concurrent)));
}

#[test]
fn a_late_end_cannot_touch_a_later_transaction() {
    let mut world = World::ongoing();
    world.call(end(epoch(0), true, true)).unwrap();
    assert_eq!(world.call(end(epoch(0), true, true)), Ok(epoch(1)));
    world.write_markers();
    world.call(Request::Add(epoch(1), vec![A])).unwrap();
    assert_eq!(world.call(end(epoch(0), true, true)), Err(Fenced));
    assert_eq!(world.state(), Some(Ongoing));
}

#[test]
fn a_new_instance_aborts_the_open_transaction_and_fences_the_old_one() {
    let mut world = World::ongoing();
    let takeover = world.send(init(None));
    let old = [
        end(epoch(0), false, true),
        init(Some(epoch(0))),
        Request::Add(epoch(0), vec![A]),
    ];
    let old = old.map(|request| world.send(request));
    assert_eq!(world.write_markers(), [(1, false); 2]);
    assert_eq!(world.response(takeover), Some(Ok(epoch(2))));
    assert_eq!(
        old.map(|token| world.response(token)),
        [Some(Err(Fenced)); 3]
    );
}

#[test]
fn a_timeout_counts_from_the_first_partition_even_across_a_restart() {
    let mut world = World::ongoing();
    world.pass(6_000);
    world
        .call(Request::Add(
            epoch(0),
            vec![TopicIdPartition::new(A.topic, 2)],
        ))
        .unwrap();
    world.restart();
    world.pass(3_999);
    assert_eq!(world.state(), Some(Ongoing));
    world.pass(1);
    assert_eq!(world.write_markers(), [(1, false); 3]);
    assert_eq!(world.call(end(epoch(0), true, true)), Err(Fenced));
    assert_eq!(world.call(init(Some(epoch(0)))), Ok(epoch(1)));
}

#[test]
fn a_failed_append_changes_nothing_and_a_timeout_is_retried() {
    let mut world = World::ongoing();
    world.fails_appends = true;
    assert_eq!(world.call(end(epoch(0), true, false)), Err(NotWritten));
    world.pass(10_000);
    assert_eq!((world.state(), world.markers.len()), (Some(Ongoing), 0));
    world.fails_appends = false;
    world.pass(1_000);
    assert_eq!(world.state(), Some(PrepareAbort));
}

#[test]
fn only_an_open_transaction_verifies_its_partitions() {
    let mut world = World::ongoing();
    let missing = |world: &mut World| {
        let token = world.send(Request::Verify(
            epoch(0),
            vec![A, TopicIdPartition::new(A.topic, 2)],
        ));
        world.responses[&token].clone().unwrap().missing
    };
    assert_eq!(missing(&mut world), [TopicIdPartition::new(A.topic, 2)]);
    world.call(end(epoch(0), true, false)).unwrap();
    assert_eq!(missing(&mut world), [A, TopicIdPartition::new(A.topic, 2)]);
}

#[test]
fn an_idle_id_expires() {
    let mut world = World::ongoing();
    world.call(end(epoch(0), true, false)).unwrap();
    world.write_markers();
    world.pass(99_999);
    assert_eq!(world.state(), Some(CompleteCommit));
    world.pass(1);
    world.restart();
    assert_eq!(
        (world.state(), world.coordinator.next_deadline()),
        (None, None)
    );
}

#[test]
fn the_last_epoch_goes_to_the_markers_and_the_producer_gets_a_new_id() {
    let (mut world, last) = (World::ongoing(), epoch(i16::MAX - 1));
    let mut state = world.coordinator.get("t").unwrap().clone();
    state.producer = last;
    world.log.push(metadata::record("t", Some(&state)));
    world.restart();
    let first = world.send(end(last, true, true));
    assert_eq!(world.write_markers(), [(i16::MAX, true); 2]);
    assert_eq!(world.response(first), Some(Err(NeedsProducerId)));
    assert_eq!(
        world.call(Request::Add(epoch(i16::MAX), vec![A])),
        Err(Fenced)
    );
    for new_id in [Some(ProducerId(8)), None] {
        let again = Request::End {
            producer: last,
            commit: true,
            bumps_epoch: true,
            new_id,
        };
        assert_eq!(
            world.call(again).map(|it| (it.id.0, it.epoch.0)),
            Ok((8, 0))
        );
    }
}

#[test]
fn every_state_has_its_golden_bytes_and_every_prefix_is_corrupt() {
    highwater_golden::assert_covers!(
        TransactionState::ALL,
        Empty,
        Ongoing,
        PrepareCommit,
        PrepareAbort,
        CompleteCommit,
        CompleteAbort
    );
    let producer = |id, epoch| ProducerIdAndEpoch {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
    };
    let lines = TransactionState::ALL.map(|state| {
        let sample = TransactionMetadata {
            producer: producer(1, 2),
            previous: (state != Empty).then(|| producer(3, 4)),
            timeout_ms: 5,
            state,
            number: 6,
            started_ms: 7,
            updated_ms: 8,
            owner: Principal::user("u"),
            partitions: [TopicIdPartition::new(TopicId([1; 16]), 9)].into(),
        };
        let record = sample.record("t");
        assert_eq!(metadata::decode(&record), Ok(("t".into(), Some(sample))));
        let value = record.value.unwrap();
        for len in 0..value.len() {
            let (key, value) = (record.key.clone(), Some(value.slice(..len)));
            assert_eq!(
                metadata::decode(&Record { key, value }),
                Err(RecordError::Corrupt),
                "{len}"
            );
        }
        highwater_golden::line(highwater_golden::line(state.name(), &record.key), &value)
    });
    highwater_golden::check("transactions", |_| lines.to_vec());
}

/// InitProducerId of `user` for the transactional id `id`, with the new producer id 8.
fn init_as(world: &mut World, user: &str, id: &str) -> Result<ProducerId, TransactionError> {
    let request = Request::Init {
        owner: Principal::user(user),
        timeout_ms: 10_000,
        current: None,
        new_id: Some(ProducerId(8)),
    };
    world.handle(Event::Request(Token(0), id.into(), request));
    world.write_markers();
    world
        .responses
        .remove(&Token(0))
        .unwrap()
        .map(|it| it.producer.id)
}

#[test]
fn only_new_ids_of_the_largest_holder_are_rejected_until_its_ids_expire() {
    let mut world = World::ongoing();
    let rejected = (0..100).find(|it| init_as(&mut world, "greedy", &it.to_string()).is_err());
    assert_eq!(rejected, Some(18));
    world.restart();
    assert_eq!(
        init_as(&mut world, "greedy", "new"),
        Err(TransactionError::LimitExceeded)
    );
    assert!(init_as(&mut world, "greedy", "0").is_ok());
    assert!(init_as(&mut world, "other", "own").is_ok());
    world.pass(100_000);
    assert!(init_as(&mut world, "greedy", "new").is_ok());
}

#[test]
fn the_partitions_of_open_transactions_are_limited() {
    let mut world = World::ongoing();
    let partitions = (0..400).map(|index| TopicIdPartition::new(A.topic, index));
    assert_eq!(
        world.call(Request::Add(epoch(0), partitions.collect())),
        Err(TransactionError::LimitExceeded)
    );
    assert_eq!(world.call(end(epoch(0), true, false)), Ok(epoch(0)));
}

#[test]
fn another_user_takes_over_a_transactional_id_with_a_new_producer_id() {
    let mut world = World::ongoing();
    assert_eq!(init_as(&mut world, "other", "t"), Ok(ProducerId(8)));
    assert_eq!(world.call(init(Some(epoch(0)))), Err(Fenced));
}

#[test]
fn only_an_id_without_a_transaction_is_evicted_and_only_after_the_minimum_time() {
    let mut world = World::ongoing();
    let survives = |world: &mut World, idle_ms| {
        world.pass(idle_ms);
        world.handle(Event::Evict("t".into()));
        world.coordinator.get("t").is_some()
    };
    assert!(survives(&mut world, 2_000), "open");
    world.call(end(epoch(0), true, false)).unwrap();
    assert!(survives(&mut world, 2_000), "without its markers");
    world.write_markers();
    assert!(survives(&mut world, 999), "too young");
    assert!(!survives(&mut world, 1));
    world.restart();
    assert_eq!(
        world.call(end(epoch(0), true, false)),
        Err(TransactionError::UnknownProducer)
    );
}

#[test]
fn a_hold_delays_a_commit_until_its_own_release_and_no_abort() {
    let mut world = World::ongoing();
    world.handle(Event::HoldCommits(1));
    let commit = world.send(end(epoch(0), true, false));
    world.handle(Event::ReleaseCommits(2));
    assert_eq!(world.response(commit), None);
    assert!(world.coordinator.is_hold_intact(1) && !world.coordinator.is_committing());
    world.handle(Event::ReleaseCommits(1));
    assert_eq!(world.response(commit), Some(Ok(epoch(0))));
    assert!(world.coordinator.is_committing());
    world.write_markers();
    assert!(!world.coordinator.is_committing());

    let mut world = World::ongoing();
    world.handle(Event::HoldCommits(1));
    assert_eq!(world.call(end(epoch(0), false, false)), Ok(epoch(0)));
    assert!(world.coordinator.is_hold_intact(1));
}

#[test]
fn a_hold_without_a_release_ends_and_a_commit_or_a_load_then_breaks_it() {
    let mut world = World::ongoing();
    world.handle(Event::HoldCommits(1));
    world.pass(4_500);
    let commit = world.send(end(epoch(0), true, false));
    world.pass(500);
    assert_eq!(world.response(commit), Some(Ok(epoch(0))));
    world.handle(Event::HoldCommits(1));
    assert!(!world.coordinator.is_hold_intact(1));
    world.handle(Event::HoldCommits(2));
    world.restart();
    assert!(!world.coordinator.is_hold_intact(2));
}
