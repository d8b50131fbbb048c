//! Drives one connection, as fast as it acknowledges or on a fixed schedule.

use std::collections::VecDeque;
use std::ops::Range;
use std::thread;
use std::time::Duration;

use highwater_client::load::{Phase, Schedule};

use super::Plan;
use super::phase::Tally;
use crate::command::failure::Failure;

/// How long after the duration a paced connection may still send records that were due within it.
const GRACE: Duration = Duration::from_secs(1);

/// The longest sleep, so that a signal is noticed.
const SLEEP_MAX: Duration = Duration::from_millis(50);

/// A connection that writes records, which it numbers from 0.
pub trait Sender: Send {
    /// The most records in one request.
    fn batch_records_max(&self) -> u64;
    /// The most requests in flight at this time.
    fn window(&self) -> usize;
    /// Whether the broker acknowledges each request, so that it has a latency.
    fn is_acknowledged(&self) -> bool;
    /// Sends `records` as one request.
    fn send(&mut self, records: Range<u64>, schedule: Schedule) -> Result<(), Failure>;
    /// Waits for the oldest request, which ends before record `end`.
    fn wait(&mut self, end: u64) -> Result<(), Failure>;
    /// Completes the exchange, and returns whether a quota has throttled the connection.
    fn finish(self: Box<Self>) -> Result<bool, Failure>;
}

/// Sends the records of `schedule`, and waits for their acknowledgements.
pub fn drive(
    mut sender: Box<dyn Sender + '_>,
    schedule: Schedule,
    plan: &Plan,
    phase: &Phase,
) -> Result<Tally, Failure> {
    let total = plan
        .record_count()
        .map_or(u64::MAX, |total| schedule.share_of(total));
    let grace = plan.rate.map_or(Duration::ZERO, |_| GRACE);
    let deadline = plan.duration.map_or(Duration::MAX, |it| it + grace);
    let (mut tally, mut next) = (Tally::default(), 0);
    let mut in_flight: VecDeque<(Range<u64>, Duration)> = VecDeque::new();
    loop {
        let now = phase.start.elapsed();
        let is_done = next == total || now >= deadline || phase.is_stopped();
        let end = schedule.due_count(now).min(total);
        let end = end.min(next + sender.batch_records_max());
        if !is_done && end > next && in_flight.len() < sender.window() {
            sender.send(next..end, schedule)?;
            in_flight.push_back((next..end, now));
            next = end;
        } else if let Some((records, sent)) = in_flight.pop_front() {
            sender.wait(records.end)?;
            let count = records.end - records.start;
            tally.count(phase, count, count * plan.record_bytes);
            match plan.rate {
                _ if !sender.is_acknowledged() => {}
                None => tally.latency.record_many(tally.elapsed - sent, count),
                Some(_) => records.map(|it| schedule.due(it)).for_each(|due| {
                    tally.latency.record(tally.elapsed.saturating_sub(due));
                }),
            }
        } else if is_done {
            break;
        } else {
            let due = schedule.due(next);
            thread::sleep(due.saturating_sub(now).min(SLEEP_MAX));
        }
    }
    tally.is_throttled = sender.finish()?;
    tally.elapsed = phase.start.elapsed();
    Ok(tally)
}
