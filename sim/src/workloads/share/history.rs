//! What the clients know about one share partition since its last reset, and what follows from it.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use crate::history::{Failure, TopicPartition};

const COMPLETION: &str =
    "share acknowledgements: no record is acquired after its acceptance or rejection has succeeded";
const COUNT: &str = "share delivery count: it rises after each release, up to the limit";
const LOCKS: &str =
    "share locks: one load of a share partition never locks a record for two members";
const START: &str =
    "share start offset: only a reset lowers it, and no record below it is acquired";

/// An acknowledgement, with its value on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Acknowledgement {
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
}

/// A record that a member has acquired.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    pub place: TopicPartition,
    pub offset: i64,
    /// Tells apart the records that had this offset, in a partition that has lost some.
    pub timestamp: i64,
    pub count: i16,
    pub member: usize,
    pub broker: u8,
    /// When the ShareFetch request was sent.
    pub sent: Duration,
    /// From the response until the earliest time at which the lock may time out.
    pub locked: Range<Duration>,
    /// The number of loads of share partitions in the run, if there was none during the request.
    pub load_count: Option<u64>,
}

#[derive(Default)]
pub(super) struct PartitionHistory {
    /// By offset and timestamp.
    records: BTreeMap<(i64, i64), RecordHistory>,
    /// Lower bounds of the stored start offset, each with the time since which it is known. Ascending.
    starts: Vec<(i64, Duration)>,
    /// An upper bound of the first start offset: all records from here on must be processed.
    pub first: Option<i64>,
    /// The offsets that were checked for skipped records.
    pub checked: Range<i64>,
    /// The ShareFetch requests of the whole run that have no response. Each may have acquired any record.
    pub unanswered_fetches: i64,
}

#[derive(Default)]
struct RecordHistory {
    count_max: i16,
    /// Whether an acceptance or a rejection was sent.
    may_be_complete: bool,
    /// When the first of those succeeded, and on which broker.
    completed: Option<(Duration, u8)>,
    /// When the last release succeeded, and the delivery count then.
    released: Option<(Duration, i16)>,
    /// The deliveries, each with the time in which its lock was certainly held.
    locks: Vec<Delivery>,
}

impl PartitionHistory {
    /// Starts over: the new start offset is at least `start_min`, and at most `first`.
    pub fn reset(&mut self, start_min: i64, first: Option<i64>, now: Duration) {
        *self = Self {
            starts: vec![(start_min, now)],
            first,
            unanswered_fetches: self.unanswered_fetches,
            ..Self::default()
        };
    }

    /// Records that the start offset was at most `offset` at some time.
    pub fn on_started_by(&mut self, offset: i64) {
        self.first = Some(self.first.map_or(offset, |it| it.min(offset)));
    }

    /// Checks the `start` offset that the coordinator has described; -1 for none.
    pub fn on_described(
        &mut self,
        place: TopicPartition,
        start: i64,
        now: Duration,
    ) -> Result<(), Failure> {
        // The first entry is a bound for a start offset that may not be stored yet.
        let known = self
            .starts
            .last()
            .filter(|_| start >= 0 || self.starts.len() > 1);
        if let Some(&(known, since)) = known.filter(|it| start < it.0) {
            let what = format!(
                "the start offset of {place} is {start}, but it was at least {known} at {}",
                seconds(since)
            );
            return Err(Failure::safety(START, what).since(since));
        }
        if start >= 0 {
            self.starts.push((start, now));
            self.on_started_by(start);
        }
        Ok(())
    }

    /// Checks `delivery` against everything that was known when its request was sent.
    pub fn on_delivery(&mut self, delivery: &Delivery, limit: i16) -> Result<(), Failure> {
        self.on_started_by(delivery.offset);
        let start = self
            .starts
            .iter()
            .rfind(|it| it.1 <= delivery.sent)
            .copied();
        let record = self.record(delivery);
        record.count_max = record.count_max.max(delivery.count);
        let (property, fact, at) = match (record.completed, record.released, start) {
            (Some((at, broker)), ..) if at <= delivery.sent => (
                COMPLETION,
                format!("broker {broker} confirmed its acceptance or rejection"),
                at,
            ),
            (_, Some((at, count)), _) if at <= delivery.sent && delivery.count <= count => (
                COUNT,
                format!("the release of delivery {count} succeeded"),
                at,
            ),
            (.., Some((start, at))) if delivery.offset < start => {
                (START, format!("the start offset was at least {start}"), at)
            }
            _ if !(1..=limit).contains(&delivery.count) => {
                (COUNT, format!("the limit was {limit}"), delivery.sent)
            }
            _ => return Ok(()),
        };
        Err(Failure::safety(
            property,
            format!("{delivery}, but {fact} at {}", seconds(at)),
        )
        .since(at))
    }

    pub fn on_acknowledgement_sent(&mut self, delivery: &Delivery, kind: Acknowledgement) {
        self.record(delivery).may_be_complete |=
            matches!(kind, Acknowledgement::Accept | Acknowledgement::Reject);
    }

    pub fn on_acknowledged(&mut self, delivery: &Delivery, kind: Acknowledgement, now: Duration) {
        let record = self.record(delivery);
        match kind {
            Acknowledgement::Accept | Acknowledgement::Reject => {
                record.completed.get_or_insert((now, delivery.broker));
            }
            Acknowledgement::Release => record.released = Some((now, delivery.count)),
            Acknowledgement::Renew => {}
        }
    }

    /// Checks the lock of `delivery`, which its member kept `until` then in a session that stayed open.
    pub fn on_held(&mut self, mut delivery: Delivery, until: Duration) -> Result<(), Failure> {
        delivery.locked.end = delivery.locked.end.min(until);
        let locks = &mut self.record(&delivery).locks;
        for other in locks
            .iter()
            .filter(|it| (it.broker, it.load_count) == (delivery.broker, delivery.load_count))
        {
            let both = other.locked.start.max(delivery.locked.start)
                ..other.locked.end.min(delivery.locked.end);
            if !both.is_empty() {
                let what = format!(
                    "{other}, and {delivery}; both held the lock at {}",
                    seconds(both.start)
                );
                return Err(Failure::safety(LOCKS, what).since(other.sent.min(delivery.sent)));
            }
        }
        locks.extend(delivery.load_count.map(|_| delivery));
        Ok(())
    }

    /// The highest delivery count of the record at `offset`, unless a member has tried to accept or
    /// reject it. Without a `timestamp`, the offset must have had only one record.
    pub fn unprocessed_count(&self, offset: i64, timestamp: Option<i64>) -> Option<i16> {
        let keys =
            (offset, timestamp.unwrap_or(i64::MIN))..=(offset, timestamp.unwrap_or(i64::MAX));
        let record = self.records.range(keys).next();
        record.map_or(Some(0), |(_, it)| {
            (!it.may_be_complete).then_some(it.count_max)
        })
    }

    fn record(&mut self, delivery: &Delivery) -> &mut RecordHistory {
        self.records
            .entry((delivery.offset, delivery.timestamp))
            .or_default()
    }
}

impl fmt::Display for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            member,
            offset,
            place,
            broker,
            count,
            ..
        } = self;
        write!(
            f,
            "share{member} acquired offset {offset} of {place} from broker {broker} with delivery \
             count {count}, in a request sent at {}",
            seconds(self.sent)
        )
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.3} s", time.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_conflict_only_if_they_overlap_within_one_load() {
        let at = Duration::from_secs;
        let delivery = |from, load_count| Delivery {
            place: TopicPartition::mqtt(0),
            offset: 7,
            timestamp: 0,
            count: 1,
            member: from as usize,
            broker: 1,
            sent: at(from),
            locked: at(from)..at(from + 5),
            load_count: Some(load_count),
        };
        let conflicts = [(2, 1), (2, 2), (3, 1)].map(|(from, load_count)| {
            let mut history = PartitionHistory::default();
            history.on_held(delivery(0, 1), at(3)).unwrap();
            history.on_held(delivery(from, load_count), at(9)).is_err()
        });
        assert_eq!(conflicts, [true, false, false]);
    }
}
