//! A model of one share partition: the responses that ShareFetch and ShareAcknowledge may have. Pure.
//!
//! | the sender of an acknowledgement | success | INVALID_RECORD_STATE |
//! |---|---|---|
//! | certainly holds all its locks | allowed | only if the leader has discarded its locks |
//! | may hold the lock | allowed | allowed |
//! | certainly does not hold it | only below the start offset, as in Kafka | allowed |

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::plan::BACKOFF_FACTOR_MAX;
use crate::exemption::Exemption;

const BACKOFF: &str = "share backoff: a released record waits, twice as long after each delivery";
const COMPLETION: &str =
    "share acknowledgements: no record is acquired after its acceptance or rejection has succeeded";
const COUNT: &str = "share delivery count: it counts the deliveries, up to the limit";
pub(super) const LOCKS: &str =
    "share locks: one load of a share partition never locks a record for two members";
const START: &str =
    "share start offset: only a reset lowers it, and no record below it is acquired";

/// Covers the rounding of the brokers' clocks.
const CLOCK_ERROR: Duration = Duration::from_micros(10);

/// An acknowledgement, with its value on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AckType {
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// Whether a session holds a lock, when it sends an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ownership {
    /// It does until this time on the broker's clock, if the load lasts.
    Until(Duration, Load),
    Possible,
    /// It has never acquired the record, or its lock has ended.
    Impossible,
    /// The record was acquired again during its lock, so the broker must have closed the session.
    Revoked,
}

/// The acknowledgement of one record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ack {
    pub offset: i64,
    pub kind: AckType,
    pub ownership: Ownership,
}

/// While this stays the same, a leader keeps the locks of a share partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub broker: u8,
    pub incarnation: u64,
    pub leader_epoch: u32,
    /// How often any share partition was loaded or discarded.
    pub change_count: u64,
}

/// A request of a session. Both ranges start when it is sent, and are empty until its response.
#[derive(Clone, Debug, Default)]
pub(super) struct Call {
    pub session: u64,
    pub time: Range<Duration>,
    /// On the broker's monotonic clock.
    pub clock: Range<Duration>,
    /// `None` if it has changed during the request.
    pub load: Option<Load>,
    /// Until then on the broker's clock, the member's earlier sessions may have acquired any record.
    pub inherits_until: Option<Duration>,
}

/// A change that no response has reported: a truncation of the log, or a late reset or deletion.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rewind {
    pub cause: Exemption,
    /// The state of the records from here on is lost; -1 if the start offset is deleted too.
    pub from_offset: i64,
    /// The records below are skipped. `None` for `latest`, until the start offset is described.
    pub skips_below: Option<i64>,
    /// When it had certainly happened.
    pub done_by: Option<Duration>,
}

/// Why a response is not allowed.
#[derive(Debug)]
pub(super) struct Conflict {
    pub property: &'static str,
    pub fact: String,
    /// When the request was sent from which `fact` is known.
    pub since: Duration,
    /// Whether `fact` is about stored state, which a [`Rewind`] can undo.
    pub is_stored: bool,
}

/// What is known since the last reset that succeeded.
#[derive(Default)]
pub(super) struct Model {
    lock_duration: Duration,
    backoff: Duration,
    pub delivery_limit: i16,
    /// An upper bound of the first start offset: all records from here on must be processed.
    pub first: Option<i64>,
    /// The offsets below were checked for skipped records.
    pub checked_end: i64,
    /// The ShareFetch requests of the whole run that have no response. Each may have acquired any record.
    pub unanswered_fetches: i64,
    /// The permitted losses of the log.
    pub cuts: Vec<Rewind>,
    /// The resets and deletions without a response. Each can take effect once, which sets `done_by`.
    pub late_resets: Vec<Rewind>,
    records: BTreeMap<i64, Record>,
    /// Lower bounds of the start offset, with their requests. The first may not be stored yet.
    starts: Vec<(i64, Range<Duration>)>,
    /// The requests that the leader has stored, which it cannot do with stale state.
    writes: Vec<Range<Duration>>,
}

#[derive(Default)]
struct Record {
    /// One for each delivery.
    locks: Vec<Lock>,
    /// The session, send time and type of each acceptance or rejection that may have taken effect.
    completions: Vec<(u64, Duration, AckType)>,
    /// The last of those that succeeded.
    completed: Option<Range<Duration>>,
    /// The last release that succeeded, and the delivery count then.
    released: Option<(Range<Duration>, i16)>,
}

struct Lock {
    call: Call,
    count: i16,
    /// The earliest and the latest end, on the broker's clock.
    end: Range<Duration>,
    is_revoked: bool,
}

impl Model {
    pub fn new(lock_duration: Duration, delivery_limit: i16, backoff: Duration) -> Self {
        Self {
            lock_duration,
            backoff,
            delivery_limit,
            ..Self::default()
        }
    }

    /// Starts over: the new start offset is at least `start_min`, and at most `first`.
    pub fn reset(&mut self, start_min: i64, first: Option<i64>, now: Duration) {
        self.records.clear();
        self.late_resets.retain(|it| it.done_by.is_none());
        self.starts = vec![(start_min, now..now)];
        (self.first, self.checked_end) = (first, 0);
    }

    /// Takes the `start` offset that the coordinator has described; -1 for none.
    pub fn describe(&mut self, start: i64, time: Range<Duration>) -> Option<Conflict> {
        let conflict = self.below_start(start, time.start);
        if start < 0 {
            return conflict.filter(|_| self.starts.len() > 1);
        }
        for reset in &mut self.late_resets {
            if reset.done_by.is_some_and(|it| it < time.start) {
                reset.skips_below.get_or_insert(start);
            }
        }
        self.started_by(start);
        self.starts.push((start, time));
        conflict
    }

    /// Takes a record that `call` has acquired with the delivery count `count`.
    pub fn acquire(&mut self, call: &Call, offset: i64, count: i16) -> Vec<Conflict> {
        self.started_by(offset);
        let sent = call.time.start;
        let mut conflicts = Vec::from_iter(
            self.below_start(offset, sent)
                .into_iter()
                .chain(self.in_backoff(call, offset)),
        );
        let mut conflict = |property, fact, since, is_stored| {
            conflicts.push(Conflict {
                property,
                fact,
                since,
                is_stored,
            })
        };
        let mut lock = Lock {
            call: call.clone(),
            count,
            end: self.lock_end(call),
            is_revoked: false,
        };
        let record = self.records.entry(offset).or_default();
        if let Some(time) = record.completed.as_ref().filter(|it| it.end <= sent) {
            conflict(
                COMPLETION,
                "it was accepted or rejected".to_owned(),
                time.start,
                true,
            );
        }
        if let Some((time, released)) = &record.released
            && time.end <= sent
            && count <= *released
        {
            conflict(
                COUNT,
                format!("delivery {released} was released"),
                time.start,
                true,
            );
        }
        let count_max = (record.locks.len() as i64 + self.unanswered_fetches + 1)
            .min(self.delivery_limit.into());
        if !(1..=count_max).contains(&count.into()) {
            conflict(
                COUNT,
                format!("it could be at most {count_max}"),
                sent,
                false,
            );
        }
        // Within one load, the delivery counts order the locks.
        for other in record
            .locks
            .iter_mut()
            .filter(|it| call.load.is_some() && it.call.load == call.load)
        {
            if other.count == count || other.count > count && other.call.time.end <= sent {
                conflict(
                    LOCKS,
                    format!("the same load made delivery {}", other.count),
                    other.call.time.start,
                    false,
                );
            }
            let earlier = if other.count < count {
                other
            } else {
                &mut lock
            };
            earlier.is_revoked |= call.clock.end < earlier.end.start;
            earlier.end = Range::default();
        }
        record.locks.push(lock);
        conflicts
    }

    /// Takes an acknowledgement that `call` is about to send.
    pub fn send(&mut self, call: &Call, offset: i64, kind: AckType) -> Ack {
        let now = call.clock.start;
        let may_inherit = call
            .inherits_until
            .is_some_and(|it| now < it + self.lock_duration);
        let record = self.records.entry(offset).or_default();
        let lock = record.lock_of(call);
        let ownership = match &lock {
            Some(it) if it.is_revoked => Ownership::Revoked,
            Some(it) if now < it.end.end => it.call.load.map_or(Ownership::Possible, |load| {
                Ownership::Until(it.end.start, load)
            }),
            _ if may_inherit => Ownership::Possible,
            _ => Ownership::Impossible,
        };
        if let Some(lock) = lock.filter(|_| kind != AckType::Renew) {
            lock.end.start = Duration::ZERO;
        }
        if ownership != Ownership::Impossible && matches!(kind, AckType::Accept | AckType::Reject) {
            record
                .completions
                .push((call.session, call.time.start, kind));
        }
        Ack {
            offset,
            kind,
            ownership,
        }
    }

    /// Takes the success of `ack`. Without ownership, the start offset must have passed the record.
    pub fn succeed(&mut self, call: &Call, ack: Ack) {
        if ack.ownership == Ownership::Impossible {
            return self.starts.push((ack.offset + 1, call.time.clone()));
        }
        let is_owner = ack.is_in_time(call) && ack.has_same_load(call);
        if is_owner && ack.kind != AckType::Renew && self.writes.last() != Some(&call.time) {
            self.writes.push(call.time.clone());
        }
        let renewed = self.lock_end(call);
        let record = self.records.entry(ack.offset).or_default();
        let mut count = 0;
        if let Some(lock) = record.lock_of(call) {
            count = lock.count;
            lock.end = match ack.kind {
                AckType::Renew if is_owner => renewed,
                AckType::Renew => Duration::ZERO..renewed.end,
                _ => Range::default(),
            };
        }
        match ack.kind {
            AckType::Accept | AckType::Reject => record.completed = Some(call.time.clone()),
            AckType::Release => record.released = Some((call.time.clone(), count)),
            AckType::Renew => {}
        }
    }

    /// Takes an error that says that `ack` had no effect.
    pub fn reject(&mut self, call: &Call, ack: Ack) {
        let record = self.records.entry(ack.offset).or_default();
        record
            .completions
            .retain(|it| *it != (call.session, call.time.start, ack.kind));
    }

    /// The highest delivery count of `offset` from `since` on, unless it may be accepted or rejected.
    pub fn unprocessed_count(&self, offset: i64, since: Duration) -> Option<i16> {
        let Some(record) = self.records.get(&offset) else {
            return Some(0);
        };
        let locks = record.locks.iter().filter(|it| it.call.time.end >= since);
        let is_unprocessed = record.completions.iter().all(|it| it.1 < since);
        is_unprocessed.then(|| locks.map(|it| it.count).max().unwrap_or(0))
    }

    /// Whether an acceptance of `offset` from `since` on may have taken effect.
    pub fn may_be_accepted(&self, offset: i64, since: Duration) -> bool {
        let mut completions = self
            .records
            .get(&offset)
            .into_iter()
            .flat_map(|it| &it.completions);
        completions.any(|it| it.1 >= since && it.2 == AckType::Accept)
    }

    /// The offsets from the last known start offset on that were delivered and are not complete.
    pub fn in_flight(&self) -> impl Iterator<Item = i64> {
        let records = self
            .records
            .range(self.starts.last().map_or(0, |it| it.0)..);
        records
            .filter(|it| it.1.completed.is_none())
            .map(|it| *it.0)
    }

    /// The rewinds that may have undone what a request that was `sent` then has shown. Responses
    /// can show the old state until the leader has written the new one.
    pub fn rewinds_after(&self, sent: Duration) -> impl Iterator<Item = &Rewind> {
        let resets = self.late_resets.iter().filter(|it| it.done_by.is_some());
        self.cuts.iter().chain(resets).filter(move |rewind| {
            let write = rewind
                .done_by
                .and_then(|at| self.writes.iter().find(|it| it.start > at));
            write.is_none_or(|it| sent < it.end)
        })
    }

    /// Why `conflict` about `offset` is allowed, if it is. This may use up a late reset.
    pub fn explain(
        &mut self,
        conflict: &Conflict,
        offset: i64,
        now: Duration,
    ) -> Option<Exemption> {
        let covers = |it: &Rewind| conflict.is_stored && offset >= it.from_offset;
        let known = self.rewinds_after(conflict.since).find(|it| covers(it));
        known
            .map(|it| it.cause)
            .or_else(|| self.apply_late_reset(|it| it.done_by.is_none() && covers(it), now))
    }

    /// Like [`Model::explain`], for a record that the group has skipped.
    pub fn explain_skip(&mut self, offset: i64, now: Duration) -> Option<Exemption> {
        self.apply_late_reset(|it| it.skips_below.is_none_or(|end| offset < end), now)
    }

    fn apply_late_reset(
        &mut self,
        matches: impl Fn(&Rewind) -> bool,
        now: Duration,
    ) -> Option<Exemption> {
        let matching = self.late_resets.iter_mut().filter(|it| matches(it));
        let reset = matching.max_by_key(|it| it.done_by)?;
        reset.done_by.get_or_insert(now);
        Some(reset.cause)
    }

    fn below_start(&self, offset: i64, sent: Duration) -> Option<Conflict> {
        let (start, time) = self
            .starts
            .iter()
            .rfind(|it| offset < it.0 && it.1.end <= sent)?;
        Some(Conflict {
            property: START,
            fact: format!("the start offset was at least {start}"),
            since: time.start,
            is_stored: true,
        })
    }

    fn in_backoff(&self, call: &Call, offset: i64) -> Option<Conflict> {
        let (time, count) = self.records.get(&offset)?.released.as_ref()?;
        let factor = 2_u32
            .saturating_pow(u32::try_from(count - 1).ok()?)
            .min(BACKOFF_FACTOR_MAX);
        let backoff = self.backoff * factor;
        // A broker's clock may be fast by 0.05 %.
        let is_early =
            time.end <= call.time.start && call.time.end < time.start + backoff - backoff / 1_000;
        is_early.then(|| Conflict {
            property: BACKOFF,
            fact: format!("delivery {count} was released for {backoff:?}"),
            since: time.start,
            is_stored: true,
        })
    }

    fn started_by(&mut self, offset: i64) {
        self.first = Some(self.first.map_or(offset, |it| it.min(offset)));
    }

    fn lock_end(&self, call: &Call) -> Range<Duration> {
        call.clock.start + self.lock_duration - CLOCK_ERROR
            ..call.clock.end + self.lock_duration + CLOCK_ERROR
    }
}

impl Record {
    fn lock_of(&mut self, call: &Call) -> Option<&mut Lock> {
        self.locks
            .iter_mut()
            .rfind(|it| it.call.session == call.session)
    }
}

impl Ack {
    /// Whether the lock cannot have expired before the response to `call`.
    pub fn is_in_time(self, call: &Call) -> bool {
        matches!(self.ownership, Ownership::Until(end, _) if call.clock.end < end)
    }

    /// Whether the leader has kept its locks from the acquisition until the response to `call`.
    pub fn has_same_load(self, call: &Call) -> bool {
        matches!(self.ownership, Ownership::Until(_, load) if call.load == Some(load))
    }
}
