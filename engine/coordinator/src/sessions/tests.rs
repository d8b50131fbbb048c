//! Scripts for the session coordinator, on a log in memory.

mod fleet;
mod moved;
mod usage;

use bytes::Bytes;
use highwater_types::{
    AcquireSession, BrokerId, ConnectionEnd, ConnectionId, SaveSession, SessionKey, SessionRequest,
    SessionResponse, SessionWill, TopicId,
};

use super::*;
use crate::machine::{Append, AppendFailure, Effect, Loader, Machine, Now, Record};

const FIRST: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 0);
const OLD_STATE: &[u8] = b"state";

/// Runs a coordinator as the runtime does.
#[derive(Default)]
struct Harness {
    account: highwater_runtime::MemoryAccount,
    machine: SessionCoordinator,
    key: &'static str,
    /// `None` until the first event, which sets limits that are never reached.
    usage: Option<SessionUsage>,
    /// The user and the resource of each report.
    limited: Vec<String>,
    now_ms: u64,
    /// The monotonic clock starts again at a restart.
    started_ms: u64,
    wall_step_ms: i64,
    log: Vec<Record>,
    fails_appends: bool,
    /// Whether `PublishWills` for [`FIRST`] gets no result.
    is_partition_down: bool,
    /// The batches of every `PublishWills`. Each is the number of its round and its wills.
    published: Vec<String>,
    rounds: u32,
    /// How many wills all `PrepareWills` had.
    prepared_count: usize,
    has_presence: bool,
    response: Option<SessionResponse>,
}

fn connection(number: u64) -> ConnectionId {
    ConnectionId {
        node: BrokerId(1),
        incarnation: 7,
        number,
    }
}

impl Harness {
    fn now(&self) -> Now {
        Now {
            mono_ms: self.now_ms - self.started_ms,
            wall_ms: self.now_ms.cast_signed() + self.wall_step_ms,
        }
    }

    fn usage(&mut self) -> &mut SessionUsage {
        self.usage
            .get_or_insert(SessionUsage::new(1 << 30, &Default::default()))
    }

    fn handle(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.machine.handle(self.now(), event, &mut effects);
        for change in self.machine.take_usage_changes() {
            self.usage().apply(&change);
        }
        // The runtime reports an append before the result of any call.
        effects.sort_by_key(|effect| !matches!(effect, Effect::Append(..)));
        for effect in effects {
            match effect {
                Effect::Limited(it) => self
                    .limited
                    .push(format!("{} {}", it.principal, it.resource.name)),
                Effect::Respond(_, response) => self.response = Some(response),
                Effect::Append(id, _) if self.fails_appends => {
                    self.handle(Signal::AppendFailed(id, AppendFailure::Unavailable).into())
                }
                Effect::Append(id, Append::Records(records)) => {
                    self.log.extend(records);
                    self.handle(Signal::Durable(id).into());
                }
                Effect::Append(..) => unreachable!("sessions are not transactional"),
                Effect::Call(Call::PrepareWills { wills, busy }) => {
                    self.prepared_count += wills.len();
                    let mut prepared = Vec::<PreparedWills>::new();
                    for will in wills {
                        let next = self.prepare(will, &busy);
                        match prepared.iter_mut().find(|it| it.target == next.target) {
                            Some(group) => group.keys.extend(next.keys),
                            None => prepared.push(next),
                        }
                    }
                    self.handle(Event::WillsPrepared(prepared));
                }
                Effect::Call(Call::PreparePresence(events)) => {
                    let reasons: Vec<_> = events.iter().map(|it| it.reason).collect();
                    self.handle(Event::PresencePrepared(
                        FIRST,
                        format!("{reasons:?}").into(),
                    ));
                }
                Effect::Call(Call::PublishPresence(_, batch)) => {
                    self.published.push(String::from_utf8_lossy(&batch).into());
                    if !self.is_partition_down {
                        self.handle(Event::PresencePublished);
                    }
                }
                Effect::Call(Call::PublishWills(target, batch)) => {
                    self.published.push(String::from_utf8_lossy(&batch).into());
                    if !(self.is_partition_down && target == FIRST) {
                        self.handle(Event::WillsPublished(target));
                    }
                }
            }
        }
    }

    /// The will of the client "other" has a partition of its own, and that of "unmapped" has none.
    fn prepare(
        &mut self,
        (key, will): (SessionKey, Will),
        busy: &[TopicIdPartition],
    ) -> PreparedWills {
        let target = match key.client_id() {
            "unmapped" => None,
            "other" => Some(TopicIdPartition::new(FIRST.topic, 1)),
            _ => Some(FIRST),
        };
        let batch = target.filter(|it| !busy.contains(it)).map(|_| {
            self.rounds += 1;
            format!("{} {}", self.rounds, String::from_utf8_lossy(&will.message)).into()
        });
        PreparedWills {
            keys: vec![key],
            target,
            batch,
        }
    }

    fn request(&mut self, request: SessionRequest) -> Option<SessionResponse> {
        let (token, key) = (Token(0), SessionKey::from_encoded(self.key));
        let room = Box::new(self.usage().room(&key, &request));
        self.handle(Event::Request {
            token,
            key,
            request,
            room,
            retained: Default::default(),
        });
        self.response.take()
    }

    /// Connects as a broker does. Returns whether the session is present, or `None` on failure.
    fn connect(
        &mut self,
        number: u64,
        clean_start: bool,
        expiry_s: u32,
        delay_s: Option<u32>,
    ) -> Option<bool> {
        let will = delay_s.map(|delay_s| SessionWill {
            delay_s,
            message: format!("will{number}").into(),
        });
        let mut acquire = AcquireSession {
            connection: connection(number),
            previous: None,
            presence_address: self.has_presence.then(|| "10.0.0.1:7".into()),
            clean_start,
            expiry_s,
            will,
        };
        loop {
            match self.request(SessionRequest::Acquire(acquire.clone()))? {
                SessionResponse::Acquired { resumed, .. }
                | SessionResponse::AcquiredWithoutPresence { resumed, .. } => {
                    return Some(resumed.is_some());
                }
                SessionResponse::OwnedBy(owner) => acquire.previous = Some(owner),
                SessionResponse::WillPending => {}
                _ => return None,
            }
        }
    }

    fn save(
        &mut self,
        owner: u64,
        number: u64,
        expiry_s: u32,
        end: Option<ConnectionEnd>,
    ) -> Option<SessionResponse> {
        self.request(SessionRequest::Save(SaveSession {
            connection: connection(owner),
            number,
            expiry_s,
            subscriptions: vec![("a/#".into(), Some(OLD_STATE.into()))],
            progress: Some(number.to_string().into()),
            end,
            close_reason: None,
        }))
    }

    fn progress(&mut self) -> Option<Bytes> {
        match self.request(SessionRequest::Describe) {
            Some(SessionResponse::Described(session)) => session.map(|it| it.progress),
            other => panic!("{other:?}"),
        }
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        while self
            .machine
            .next_deadline()
            .is_some_and(|at| at <= self.now().mono_ms)
        {
            self.handle(Signal::Tick.into());
        }
    }

    fn restart(&mut self) {
        self.handle(Signal::Unload.into());
        assert_eq!(self.usage().used(), (0, 0));
        let mut loader = SessionLoader::default();
        self.log
            .iter()
            .for_each(|it| loader.record(it, None).expect("it was written"));
        self.started_ms = self.now_ms;
        self.machine = loader.finish(self.account.clone(), self.now());
        self.handle(Signal::Tick.into());
    }
}

#[test]
fn a_connection_without_expiry_and_will_writes_nothing() {
    let mut harness = Harness::default();
    assert_eq!(harness.connect(1, true, 0, None), Some(false));
    assert_eq!(harness.log, []);
}

#[test]
fn a_session_survives_restarts_until_it_expires() {
    let mut harness = Harness::default();
    harness.connect(1, false, 99, None);
    harness.save(1, 1, 10, Some(ConnectionEnd::WithoutWill));
    harness.pass(6_000);
    harness.restart();
    harness.pass(3_999);
    assert_eq!(harness.progress(), Some("1".into()));
    harness.pass(1);
    harness.restart();
    assert_eq!(
        (harness.machine.stored_count(), harness.progress()),
        (0, None)
    );
    assert!(
        harness
            .log
            .iter()
            .rev()
            .take(2)
            .all(|it| it.value.is_none())
    );
}

#[test]
fn restarts_with_clock_steps_never_shorten_an_interval_and_at_most_double_it() {
    for (uptime_ms, step_ms) in [(490, 3_600_000), (3_990, -3_600_000), (25_990, 3_600_000)] {
        let mut harness = Harness::default();
        harness.connect(1, false, 60, Some(30));
        harness.save(1, 1, 60, Some(ConnectionEnd::WithWill));
        while harness.machine.stored_count() == 1 {
            assert!(harness.now_ms < 120_000, "uptime {uptime_ms}");
            assert!(harness.published.is_empty() || harness.now_ms >= 30_000);
            harness.pass(10);
            if harness.now().mono_ms == uptime_ms {
                harness.wall_step_ms += step_ms;
                harness.restart();
            }
        }
        assert!(harness.now_ms >= 60_000, "ended at {}", harness.now_ms);
        assert_eq!(harness.published, ["1 will1"]);
    }
}

#[test]
fn the_time_is_recorded_every_ten_seconds_but_only_while_a_timer_runs() {
    for (expiry_s, expected) in [(u32::MAX, 0), (5, 0), (9_999, 10)] {
        let mut harness = Harness::default();
        harness.connect(1, false, expiry_s, None);
        harness.save(1, 1, expiry_s, Some(ConnectionEnd::WithoutWill));
        harness.pass(60_000);
        harness.log.clear();
        (0..100).for_each(|_| harness.pass(1_000));
        assert_eq!(harness.log.len(), expected, "expiry {expiry_s}");
    }
}

#[test]
fn a_failed_checkpoint_does_not_fail_reads() {
    let mut harness = Harness::default();
    harness.connect(1, false, 99, None);
    harness.save(1, 1, 99, Some(ConnectionEnd::WithoutWill));
    harness.fails_appends = true;
    harness.pass(20_000);
    assert_eq!(harness.progress(), Some("1".into()));
}

#[test]
fn neither_an_earlier_owner_nor_a_delayed_request_changes_a_session() {
    let mut harness = Harness::default();
    harness.connect(1, false, 9, None);
    assert_eq!(harness.connect(2, false, 9, None), Some(true));
    harness.save(2, 2, 9, None);
    harness.restart();
    assert_eq!(harness.save(1, 3, 9, None), Some(SessionResponse::Fenced));
    assert_eq!(harness.save(2, 1, 9, None), Some(SessionResponse::Saved));
    let late = AcquireSession {
        connection: connection(0),
        previous: Some(connection(1)),
        presence_address: None,
        clean_start: true,
        expiry_s: 0,
        will: None,
    };
    assert_eq!(
        harness.request(SessionRequest::Acquire(late)),
        Some(SessionResponse::OwnedBy(connection(2)))
    );
    assert_eq!(harness.progress(), Some("2".into()));
}

#[test]
fn a_takeover_cancels_the_will_only_if_it_is_delayed_and_the_session_continues() {
    for (delay_s, expiry_s, clean_start) in
        [(0, 9, false), (5, 0, false), (5, 9, true), (5, 9, false)]
    {
        let mut harness = Harness::default();
        harness.connect(1, true, expiry_s, Some(delay_s));
        let is_present = harness.connect(2, clean_start, 9, None);
        let before_connack = harness.published.len();
        harness.pass(60_000);
        let continues = expiry_s > 0 && !clean_start;
        let expected = usize::from(!continues || delay_s == 0);
        assert_eq!(
            (is_present, before_connack, harness.published.len()),
            (Some(continues), expected, expected)
        );
    }
}

#[test]
fn the_will_of_a_lost_broker_is_due_after_its_delay_or_the_expiry_whichever_is_first() {
    for (delay_s, expiry_s) in [(3, 9), (9, 3), (3, u32::MAX)] {
        let mut harness = Harness::default();
        harness.connect(1, true, expiry_s, Some(delay_s));
        harness.restart();
        harness.handle(Event::BrokerLost(BrokerId(1), 7, Default::default()));
        assert_eq!(
            harness.save(1, 1, expiry_s, None),
            Some(SessionResponse::Fenced)
        );
        harness.pass(2_999);
        harness.restart();
        assert_eq!(harness.published, [""; 0]);
        harness.pass(1);
        harness.restart();
        harness.pass(60_000);
        assert_eq!(harness.published, ["1 will1"]);
    }
}

#[test]
fn a_new_coordinator_repeats_the_same_round_before_the_client_may_connect() {
    let mut harness = Harness {
        is_partition_down: true,
        ..Harness::default()
    };
    harness.connect(1, true, 0, Some(0));
    assert_eq!(harness.save(1, 1, 0, Some(ConnectionEnd::WithWill)), None);
    harness.restart();
    assert_eq!(harness.connect(2, true, 0, None), None);
    assert_eq!(harness.published, ["1 will1", "1 will1"]);
    harness.handle(Event::WillsPublished(FIRST));
    assert_eq!(harness.connect(2, true, 0, None), Some(false));
}

#[test]
fn the_wills_of_a_fenced_round_are_prepared_again_also_by_a_new_coordinator() {
    let mut harness = Harness {
        is_partition_down: true,
        ..Harness::default()
    };
    harness.connect(1, true, 0, Some(0));
    harness.save(1, 1, 0, Some(ConnectionEnd::WithWill));
    harness.restart();
    harness.is_partition_down = false;
    harness.handle(Event::WillsFenced(FIRST));
    harness.restart();
    assert_eq!(harness.published, ["1 will1", "1 will1", "2 will1"]);
}

#[test]
fn a_will_whose_partition_is_unavailable_or_missing_delays_no_will_for_another_partition() {
    let mut harness = Harness {
        is_partition_down: true,
        ..Harness::default()
    };
    let clients = (1..).zip(["a", "b", "unmapped", "other"]);
    for (number, key) in clients.clone() {
        harness.key = key;
        harness.connect(number, true, 0, Some(0));
        harness.save(number, 1, 0, Some(ConnectionEnd::WithWill));
    }
    harness.pass(5_000);
    assert_eq!(harness.published, ["1 will1", "2 will4"]);
    harness.is_partition_down = false;
    harness.handle(Event::WillsPublished(FIRST));
    assert_eq!(harness.published[2..], ["3 will2"]);
    for (_, key) in clients {
        harness.key = key;
        assert_eq!(
            harness.connect(9, true, 0, None).is_some(),
            key != "unmapped"
        );
    }
}

#[test]
fn a_rejected_connect_leaves_a_will_only_if_it_has_cancelled_one() {
    for (end, expected) in [
        (ConnectionEnd::WithWill, 1),
        (ConnectionEnd::WithoutWill, 0),
    ] {
        let mut harness = Harness::default();
        harness.connect(1, true, 99, Some(5));
        harness.save(1, 1, 99, Some(end));
        harness.connect(2, false, 99, Some(5));
        harness.restart();
        harness.save(2, 1, 99, Some(ConnectionEnd::Rejected));
        harness.pass(5_000);
        assert_eq!(harness.published.len(), expected, "{end:?}");
    }
}

#[test]
fn internal_sessions_are_listed_when_they_are_idle_and_count_for_no_client() {
    let mut harness = Harness::default();
    for (key, is_ended) in [("\0a", true), ("\0b", false), ("c", true)] {
        harness.key = key;
        harness.connect(1, false, u32::MAX, None);
        harness.save(
            1,
            1,
            u32::MAX,
            is_ended.then_some(ConnectionEnd::WithoutWill),
        );
    }
    let idle = |idle_ms| {
        harness
            .machine
            .idle_internal_keys(0, idle_ms)
            .collect::<Vec<_>>()
    };
    assert_eq!((idle(0), idle(1)), (vec!["a"], vec![]));
    assert_eq!(harness.machine.stored_count(), 1);
}

#[test]
fn a_failed_append_is_written_again_and_its_will_waits_for_that() {
    let mut harness = Harness::default();
    harness.connect(1, true, 9, Some(0));
    harness.fails_appends = true;
    harness.save(1, 1, 9, Some(ConnectionEnd::WithWill));
    assert_eq!(harness.connect(2, false, 9, None), None);
    harness.pass(5_000);
    assert_eq!(harness.published, [""; 0]);
    harness.fails_appends = false;
    harness.pass(250);
    harness.restart();
    assert_eq!(
        (harness.progress(), &harness.published[..]),
        (Some("1".into()), &["1 will1".to_owned()][..])
    );
}

#[test]
fn every_strict_prefix_of_a_record_is_rejected() {
    let mut harness = Harness {
        has_presence: true,
        ..Harness::default()
    };
    harness.connect(1, true, 9, Some(0));
    harness.save(1, 1, 9, Some(ConnectionEnd::WithWill));
    harness.pass(1_000);
    for Record { key, value } in harness.log.into_iter().filter(|it| it.value.is_some()) {
        let value = value.expect("it was filtered");
        let keys = (0..key.len()).map(|cut| (key.slice(..cut), value.clone()));
        for (key, value) in
            keys.chain((0..value.len()).map(|cut| (key.clone(), value.slice(..cut))))
        {
            let record = Record {
                key,
                value: Some(value),
            };
            assert!(
                SessionLoader::default().record(&record, None).is_err(),
                "{record:?}"
            );
        }
    }
}

#[test]
fn a_snapshot_writes_only_the_subscriptions_that_have_changed() {
    let mut harness = Harness::default();
    harness.connect(1, false, 9, None);
    let written = [1, 2].map(|number| {
        let before = harness.log.len();
        harness.save(1, number, 9, None);
        harness.restart();
        harness.log.len() - before
    });
    assert_eq!(written, [2, 1]);
}

#[test]
fn a_deletion_that_a_crash_has_cut_short_is_completed() {
    let mut harness = Harness::default();
    harness.connect(1, false, 9, None);
    harness.save(1, 1, 9, None);
    harness.connect(2, true, 0, None);
    let tombstone = harness.log.pop();
    harness.restart();
    assert_eq!(harness.log.pop(), tombstone);
}
