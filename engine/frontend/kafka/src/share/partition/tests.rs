//! Scripts, and a comparison with a model that has one entry for each offset.

use highwater_metadata::settings::ShareOffsetReset;

use super::*;

const CONFIG: ShareGroupConfig = ShareGroupConfig {
    session_timeout_ms: 45_000,
    heartbeat_interval_ms: 5_000,
    assignment_interval_ms: 0,
    lock_duration_ms: 30_000,
    delivery_count_limit: 3,
    record_locks_max: 20,
    backoff_ms: 0,
    backoff_ms_max: 0,
    may_renew: true,
    is_read_committed: false,
    offset_reset: ShareOffsetReset::Earliest,
    has_dead_letter_topic: false,
};
const EPOCH: LeaderEpoch = LeaderEpoch(1);
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

fn empty() -> SharePartition {
    SharePartition::new(CONFIG, EPOCH, Offset(0))
}

/// Acquires from a log of 100 batches of `batch_len` records. Returns start, end and delivery count.
fn take(it: &mut SharePartition, batch_len: u64, records_max: u64) -> Vec<(u64, u64, u16)> {
    let run = |at| RecordRun {
        offsets: Offset(at * batch_len)..Offset((at + 1) * batch_len),
        batch: at as usize,
    };
    let read = LogRead {
        offsets: Offset(0)..Offset(100 * batch_len),
        runs: (0..100).map(run).collect(),
    };
    let limits = AcquireLimits {
        records_max,
        batch_size: 10,
        is_strict: false,
    };
    let acquired = it.acquire(Owner(0), &read, limits, Duration::ZERO);
    Vec::from_iter(
        acquired
            .iter()
            .map(|it| (it.offsets.start.0, it.offsets.end.0, it.delivery_count)),
    )
}

fn ack(it: &mut SharePartition, first: i64, last: i64, kind: i8) {
    let acks = Acknowledgements::parse(&[(first, last, &[kind])], true).unwrap();
    it.acknowledge(Owner(0), &acks, Duration::ZERO).unwrap();
}

fn write(it: &mut SharePartition) -> ShareState {
    let (_, state) = it.begin_write().unwrap();
    it.complete_write();
    state
}

#[test]
fn max_records_and_the_batch_size_are_rounded_up_to_whole_batches() {
    assert_eq!(take(&mut empty(), 4, 13), [(0, 12, 1), (12, 16, 1)]);
}

fn with_backoff() -> SharePartition {
    let config = ShareGroupConfig {
        backoff_ms: 1_000,
        backoff_ms_max: 3_000,
        delivery_count_limit: 9,
        ..CONFIG
    };
    SharePartition::new(config, EPOCH, Offset(0))
}

#[test]
fn a_released_record_waits_twice_as_long_each_time_up_to_the_maximum() {
    let mut it = with_backoff();
    for (count, seconds) in [(1, 1), (2, 2), (3, 3), (4, 3)] {
        assert_eq!(take(&mut it, 1, 1), [(0, 1, count)]);
        ack(&mut it, 0, 0, RELEASE);
        write(&mut it);
        let end = Duration::from_secs(seconds);
        it.end_backoffs(end - Duration::from_millis(1));
        assert_eq!(
            (it.next_read().unwrap().0, it.next_deadline()),
            (Offset(1), Some(end))
        );
        it.end_backoffs(end);
    }
}

#[test]
fn a_waiting_record_holds_up_no_others_and_waits_again_after_a_load() {
    let mut it = with_backoff();
    take(&mut it, 1, 1);
    ack(&mut it, 0, 0, RELEASE);
    for start in (1..91).step_by(10) {
        assert_eq!(take(&mut it, 1, 10), [(start, start + 10, 1)]);
        ack(&mut it, start as i64, start as i64 + 9, ACCEPT);
    }
    let mut loaded = SharePartition::load(it.config, EPOCH, &write(&mut it), Offset::MAX);
    loaded.restart_backoffs(Duration::from_secs(5));
    assert_eq!(take(&mut loaded, 1, 1), [(91, 92, 1)]);
    loaded.end_backoffs(Duration::from_secs(6));
    assert_eq!(take(&mut loaded, 1, 1), [(0, 1, 2)]);
}

#[test]
fn new_records_wait_once_the_stored_state_could_not_hold_more_failed_ones() {
    let mut it = with_backoff();
    while let [(start, end, _)] = take(&mut it, 100, 1)[..] {
        ack(&mut it, start as i64, end as i64 - 1, RELEASE);
    }
    assert_eq!(it.spans.end(), Offset(5_000));
}

#[test]
fn a_huge_batch_is_acquired_in_bounded_parts() {
    let mut it = empty();
    assert_eq!(take(&mut it, 1_000_000, 1), [(0, 4_116, 1)]);
    assert_eq!(it.next_read(), None);
    ack(&mut it, 0, 4_115, ACCEPT);
    assert_eq!(take(&mut it, 1_000_000, 1), [(4_116, 8_232, 1)]);
}

#[test]
fn the_lock_limit_counts_from_the_start_offset() {
    let mut it = empty();
    take(&mut it, 1, 1);
    for offset in 1..20 {
        take(&mut it, 1, 1);
        ack(&mut it, offset, offset, ACCEPT);
    }
    let state = write(&mut it);
    assert_eq!((state.start, state.ranges.len()), (Offset(0), 1));
    assert_eq!((it.next_read(), take(&mut it, 1, 1)), (None, vec![]));
    ack(&mut it, 0, 0, ACCEPT);
    assert_eq!(it.next_read(), Some((Offset(20), 20)));
}

#[test]
fn a_release_during_a_write_takes_effect_after_the_next_write() {
    let mut it = empty();
    take(&mut it, 20, 1);
    it.begin_write().unwrap();
    ack(&mut it, 3, 3, RELEASE);
    assert_eq!((it.pending_sequence(), it.begin_write()), (Some(2), None));
    it.complete_write();
    assert_eq!(take(&mut it, 20, 1), []);
    write(&mut it);
    assert_eq!(take(&mut it, 20, 1), [(3, 4, 2)]);
}

#[test]
fn a_load_forgets_the_offsets_that_the_log_has_lost() {
    let mut it = empty();
    take(&mut it, 10, 1);
    ack(&mut it, 0, 1, ACCEPT);
    ack(&mut it, 4, 9, ACCEPT);
    let stored = write(&mut it);
    let after = |end| {
        take(
            &mut SharePartition::load(CONFIG, EPOCH, &stored, Offset(end)),
            10,
            1,
        )
    };
    assert_eq!(after(10), [(2, 4, 1)]);
    assert_eq!(after(6), [(2, 4, 1), (6, 10, 1)]);
    assert_eq!(after(1), [(1, 10, 1)]);
}

#[test]
fn a_rejected_record_is_stored_before_its_dead_letter_and_archived_only_by_that_letter() {
    let rejected = |start, end| (Offset(start)..Offset(end), DeliveryFailure::Rejected(1));
    let mut it = empty();
    it.config.has_dead_letter_topic = true;
    take(&mut it, 10, 1);
    ack(&mut it, 4, 7, REJECT);
    assert_eq!(it.dead_letters(), []);
    write(&mut it);
    let letters = it.dead_letters();
    ack(&mut it, 0, 0, REJECT);
    write(&mut it);
    it.archive(&letters, Offset(6));
    let loaded = SharePartition::load(CONFIG, EPOCH, &write(&mut it), Offset::MAX);
    assert_eq!(loaded.dead_letters(), [rejected(0, 1), rejected(6, 8)]);
}

const LOG_END: usize = 400;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Record {
    is_complete: bool,
    count: u16,
    lock: Option<(Owner, Duration)>,
    is_releasing: bool,
}

const DONE: Record = Record {
    is_complete: true,
    count: 0,
    lock: None,
    is_releasing: false,
};

impl Record {
    fn release(&mut self) {
        *self = match self.count {
            3 => DONE,
            count => Self {
                count,
                is_releasing: true,
                ..Self::default()
            },
        };
    }
}

/// A state machine and its model, which ends with the last record that is not new.
struct Pair {
    machine: SharePartition,
    model: Vec<Record>,
    stored: (ShareState, Vec<Record>),
    now: Duration,
    random: u64,
}

impl Pair {
    fn draw(&mut self, end: usize) -> usize {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.random >> 33) as usize % end
    }

    fn start(&self) -> usize {
        self.model.iter().take_while(|it| it.is_complete).count()
    }

    /// Returns whether both have acquired the same records. Every seventh offset has no record.
    fn acquire(&mut self, owner: Owner) -> bool {
        let (wanted, mut expected) = (1 + self.draw(8), Vec::new());
        for at in 0..LOG_END {
            let mut record = self.model.get(at).copied().unwrap_or_default();
            if record.is_complete || record.is_releasing || record.lock.is_some() {
                continue;
            }
            let is_full = at == self.model.len() && at - self.start() >= 20;
            if at % 7 == 0 {
                record = DONE;
            } else if is_full
                || expected.len() == wanted
                || record.count == 2 && !expected.is_empty()
            {
                break;
            } else {
                record.count += 1;
                record.lock = Some((owner, self.now + Duration::from_secs(30)));
                expected.push((at as u64, record.count));
            }
            self.model.resize(self.model.len().max(at + 1), record);
            self.model[at] = record;
            if record.count == 3 {
                break;
            }
        }
        let run = |batch| RecordRun {
            offsets: Offset(batch as u64 * 7 + 1)..Offset(batch as u64 * 7 + 7),
            batch,
        };
        let read = LogRead {
            offsets: Offset(0)..Offset(LOG_END as u64),
            runs: (0..LOG_END / 7).map(run).collect(),
        };
        let limits = AcquireLimits {
            records_max: wanted as u64,
            batch_size: 3,
            is_strict: true,
        };
        let acquired = self.machine.acquire(owner, &read, limits, self.now);
        let each = |it: Acquired| {
            (it.offsets.start.0..it.offsets.end.0).map(move |at| (at, it.delivery_count))
        };
        acquired.into_iter().flat_map(each).eq(expected)
    }

    /// Returns whether both have accepted the request, or both have rejected it.
    fn acknowledge(&mut self, owner: Owner) -> bool {
        let start = self.start();
        let first = start.saturating_sub(1) + self.draw(self.model.len() - start + 2);
        let types = Vec::from_iter((0..=self.draw(3)).map(|_| self.draw(5) as i8));
        let offsets = first.max(start)..first + types.len();
        let holder = |at| {
            self.model
                .get(at)
                .and_then(|it: &Record| it.lock)
                .filter(|it| self.now < it.1)
                .map(|it| it.0)
        };
        let is_valid = offsets.clone().all(|at| holder(at) == Some(owner));
        for at in offsets.clone().filter(|_| is_valid) {
            match types[at - first] {
                RELEASE => self.model[at].release(),
                RENEW => self.model[at].lock = Some((owner, self.now + Duration::from_secs(30))),
                _ => self.model[at] = DONE,
            }
        }
        let acks = Acknowledgements::parse(&[(first as i64, offsets.end as i64 - 1, &types)], true);
        self.machine
            .acknowledge(owner, &acks.unwrap(), self.now)
            .is_ok()
            == is_valid
    }

    fn write(&mut self) {
        if self.machine.pending_sequence().is_some() {
            self.stored.0 = write(&mut self.machine);
        }
        self.model.iter_mut().for_each(|it| it.is_releasing = false);
        let unlocked = |it: &Record| Record {
            count: it.count - u16::from(it.lock.is_some()),
            lock: None,
            ..*it
        };
        self.stored.1 = self.model.iter().map(unlocked).collect();
        while self
            .stored
            .1
            .pop_if(|it| *it == Record::default())
            .is_some()
        {}
    }

    fn release_if(&mut self, matches: impl Fn((Owner, Duration)) -> bool) {
        self.model
            .iter_mut()
            .filter(|it| it.lock.is_some_and(&matches))
            .for_each(Record::release);
    }

    fn step(&mut self) -> bool {
        self.now += Duration::from_secs(1);
        let (owner, now) = (Owner(self.draw(2) as u64), self.now);
        match self.draw(40) {
            0..10 => return self.acquire(owner),
            10..30 => return self.acknowledge(owner),
            30..35 => self.write(),
            35..37 => {
                self.machine.expire_locks(now);
                self.release_if(|lock| lock.1 <= now);
            }
            37 => {
                self.machine.release_all(owner);
                self.release_if(|lock| lock.0 == owner);
            }
            38 => {
                let start = self.start() + self.draw(4);
                self.machine.advance_start(Offset(start as u64));
                self.model.resize(self.model.len().max(start), DONE);
                self.model[..start].fill(DONE);
            }
            _ => {
                self.machine = SharePartition::load(CONFIG, EPOCH, &self.stored.0, Offset::MAX);
                self.model.clone_from(&self.stored.1);
            }
        }
        self.stored.0.is_valid()
    }
}

#[test]
fn random_operations_have_the_results_of_the_model() {
    for seed in 0..100 {
        let mut machine = empty();
        let stored = (write(&mut machine), Vec::new());
        let mut pair = Pair {
            machine,
            model: Vec::new(),
            stored,
            now: Duration::ZERO,
            random: seed,
        };
        for step in 0..1_000 {
            assert!(pair.step(), "seed {seed}, step {step}: {:?}", pair.machine);
            assert_eq!(
                pair.machine.spans.start().0,
                pair.start() as u64,
                "seed {seed}, step {step}"
            );
        }
    }
}
