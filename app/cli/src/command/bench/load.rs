//! Drives one connection, as fast as it acknowledges or on a fixed schedule.

use std::collections::VecDeque;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use super::Plan;
use super::phase::{Phase, Tally};
use crate::command::failure::Failure;

/// How long after the duration a paced connection may still send records that were due within it.
const GRACE: Duration = Duration::from_secs(1);

/// The longest sleep, so that a signal is noticed.
const SLEEP_MAX: Duration = Duration::from_millis(50);

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// A connection that writes records, which it numbers from 0.
pub trait Sender: Send {
    /// The most records in one request.
    fn batch_records_max(&self) -> u64;
    /// The most requests in flight at this time.
    fn window(&self) -> usize;
    /// Whether the broker acknowledges each request, so that it has a latency.
    fn is_acknowledged(&self) -> bool;
    /// Sends `records` as one request.
    fn send(&mut self, records: Range<u64>, share: Share) -> Result<(), Failure>;
    /// Waits for the oldest request, which ends before record `end`.
    fn wait(&mut self, end: u64) -> Result<(), Failure>;
    /// Completes the exchange, and returns whether a quota has throttled the connection.
    fn finish(self: Box<Self>) -> Result<bool, Failure>;
}

/// One connection's part of the load: of all records, number `index` and every `count`th after it.
#[derive(Clone, Copy)]
pub struct Share {
    pub index: u64,
    pub count: u64,
    /// The records per second of all connections together.
    pub rate: Option<u64>,
}

impl Share {
    /// How many of the first `total` records are this connection's.
    fn of(self, total: u64) -> u64 {
        total.saturating_sub(self.index).div_ceil(self.count)
    }

    /// When this connection's `record` is due, from the start; `None` without a rate.
    pub fn due(self, record: u64) -> Option<Duration> {
        let position = u128::from(record) * u128::from(self.count) + u128::from(self.index);
        let nanos = (position * NANOS_PER_SECOND).div_ceil(self.rate?.into());
        Some(Duration::from_nanos(nanos as u64))
    }

    /// How many of this connection's records are due at `now`.
    fn due_count(self, now: Duration) -> u64 {
        self.rate.map_or(u64::MAX, |rate| {
            self.of((now.as_nanos() * u128::from(rate) / NANOS_PER_SECOND) as u64 + 1)
        })
    }
}

/// Sends the records of `share`, and waits for their acknowledgements.
///
/// With a rate, a record's latency counts from when it was due, not from when it was sent.
/// Otherwise a stalled broker would delay the sending, and be missing from the percentiles
/// (coordinated omission).
pub fn drive(
    mut sender: Box<dyn Sender + '_>,
    share: Share,
    plan: &Plan,
    phase: &Phase,
) -> Result<Tally, Failure> {
    let total = plan
        .record_count()
        .map_or(u64::MAX, |total| share.of(total));
    let grace = share.rate.map_or(Duration::ZERO, |_| GRACE);
    let deadline = plan.duration.map_or(Duration::MAX, |it| it + grace);
    let (mut tally, mut next) = (Tally::default(), 0);
    let mut in_flight: VecDeque<(Range<u64>, Duration)> = VecDeque::new();
    loop {
        let now = phase.began.elapsed();
        let is_done = next == total || now >= deadline || phase.is_stopped();
        let end = share.due_count(now).min(total);
        let end = end.min(next + sender.batch_records_max());
        if !is_done && end > next && in_flight.len() < sender.window() {
            sender.send(next..end, share)?;
            in_flight.push_back((next..end, now));
            next = end;
        } else if let Some((records, sent)) = in_flight.pop_front() {
            sender.wait(records.end)?;
            let count = records.end - records.start;
            phase.count(&mut tally, count, count * plan.record_bytes);
            match share.rate {
                _ if !sender.is_acknowledged() => {}
                None => tally.latency.record_many(tally.elapsed - sent, count),
                Some(_) => records.filter_map(|it| share.due(it)).for_each(|due| {
                    tally.latency.record(tally.elapsed.saturating_sub(due));
                }),
            }
        } else if is_done {
            break;
        } else {
            let due = share.due(next).unwrap_or_default();
            thread::sleep(due.saturating_sub(now).min(SLEEP_MAX));
        }
    }
    tally.is_throttled = sender.finish()?;
    tally.elapsed = phase.began.elapsed();
    Ok(tally)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_a_record_is_counted_from_when_it_is_due() {
        let shares = [0, 1, 2].map(|index| Share {
            index,
            count: 3,
            rate: Some(7),
        });
        for total in 0..20 {
            assert_eq!(shares.iter().map(|it| it.of(total)).sum::<u64>(), total);
        }
        for (share, record) in shares.into_iter().zip([1, 5, 9]) {
            let due = share.due(record).expect("it has a rate");
            assert_eq!(share.due_count(due), record + 1);
            assert_eq!(share.due_count(due - Duration::from_nanos(1)), record);
        }
    }
}
