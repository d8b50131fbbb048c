//! Drives one connection, as fast as it acknowledges or on a fixed schedule.

use std::collections::VecDeque;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use super::{Amount, Phase, Schedule, Tally};

/// The longest sleep, so that a stop is noticed.
const SLEEP_MAX: Duration = Duration::from_millis(50);

/// A connection that writes messages, which it numbers from 0. A message is the unit of the
/// schedule and of the latencies: a record, or a request that was encoded beforehand.
pub trait Sender {
    /// Ends the load.
    type Error;

    /// Whether [`Sender::sleep`] wakes too late for its delay to count as the broker's latency.
    const HAS_COARSE_TIMER: bool = false;

    /// The most messages in one request.
    fn batch_messages_max(&self) -> u64;

    /// The most requests in flight at this time.
    fn window(&self) -> usize;

    /// Whether the broker acknowledges each request, so that it has a latency.
    fn is_acknowledged(&self) -> bool;

    /// Sends `messages` as one request, and returns its contents.
    fn send(
        &mut self,
        messages: Range<u64>,
        schedule: Schedule,
    ) -> impl Future<Output = Result<Amount, Self::Error>>;

    /// Waits for the oldest request, which ends before message `end`.
    fn wait(&mut self, end: u64) -> impl Future<Output = Result<(), Self::Error>>;

    /// Waits for `duration`. The default blocks the thread.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        async move { thread::sleep(duration) }
    }
}

/// One connection's part of a load.
#[derive(Clone, Copy)]
pub struct Producer {
    /// When its messages are due.
    pub schedule: Schedule,
    /// The time that the schedule counts from.
    pub origin: Instant,
    /// The most messages that it sends.
    pub message_count: u64,
}

struct InFlight {
    messages: Range<u64>,
    amount: Amount,
    sent: Duration,
}

impl Producer {
    /// Sends until `phase` is stopped or `is_enough` holds for the time since the origin, and waits
    /// for the acknowledgements. With a finite rate, latency counts from when a message was due.
    ///
    /// # Errors
    /// The first error of `sender`.
    pub async fn run<S: Sender>(
        self,
        sender: &mut S,
        phase: &Phase,
        is_enough: impl Fn(Duration) -> bool,
    ) -> Result<Tally, S::Error> {
        let schedule = self.schedule;
        let mut tally = Tally::default();
        let mut in_flight = VecDeque::new();
        let mut next = 0;
        let mut woken = Duration::ZERO;
        loop {
            let now = self.origin.elapsed();
            let is_done = next == self.message_count || is_enough(now) || phase.is_stopped();
            let end = schedule.due_count(now).min(self.message_count);
            let end = end.min(next + sender.batch_messages_max());
            if !is_done && end > next && in_flight.len() < sender.window() {
                in_flight.push_back(InFlight {
                    messages: next..end,
                    amount: sender.send(next..end, schedule).await?,
                    sent: now,
                });
                next = end;
            } else if let Some(oldest) = in_flight.pop_front() {
                sender.wait(oldest.messages.end).await?;
                let completed = Instant::now();
                tally.count(phase, oldest.amount, completed - phase.start);
                if sender.is_acknowledged() && completed >= phase.start {
                    self.record_latency(oldest, woken, completed - self.origin, &mut tally);
                }
            } else if is_done {
                return Ok(tally);
            } else {
                let pause = schedule.due(next).saturating_sub(now);
                sender.sleep(pause.min(SLEEP_MAX)).await;
                if S::HAS_COARSE_TIMER {
                    woken = self.origin.elapsed();
                }
            }
        }
    }

    /// A message that was due before `woken` counts from then.
    #[inline]
    fn record_latency(self, request: InFlight, woken: Duration, now: Duration, tally: &mut Tally) {
        if self.schedule.rate.is_infinite() {
            let count = request.messages.end - request.messages.start;
            tally.latency.record_many(now - request.sent, count);
            return;
        }
        for message in request.messages {
            let due = self.schedule.due(message).max(woken);
            tally.latency.record(now.saturating_sub(due));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::run_blocking;

    /// Records its calls.
    struct Script(Vec<String>);

    impl Sender for Script {
        type Error = ();

        fn batch_messages_max(&self) -> u64 {
            3
        }

        fn window(&self) -> usize {
            2
        }

        fn is_acknowledged(&self) -> bool {
            true
        }

        async fn send(&mut self, messages: Range<u64>, _: Schedule) -> Result<Amount, ()> {
            self.0.push(format!("send {messages:?}"));
            Ok(Amount {
                record_count: messages.end - messages.start,
                bytes: 10,
            })
        }

        async fn wait(&mut self, end: u64) -> Result<(), ()> {
            self.0.push(format!("wait {end}"));
            Ok(())
        }
    }

    #[test]
    fn a_producer_keeps_its_window_full_and_awaits_every_request() {
        let phase = Phase::after(Duration::ZERO);
        let producer = Producer {
            schedule: Schedule {
                index: 0,
                count: 1,
                rate: f64::INFINITY,
            },
            origin: phase.start,
            message_count: 7,
        };
        let mut script = Script(Vec::new());
        let tally = run_blocking(producer.run(&mut script, &phase, |_| false)).expect("no error");
        assert_eq!(
            script.0.join(", "),
            "send 0..3, send 3..6, wait 3, send 6..7, wait 6, wait 7"
        );
        let counts = (tally.record_count, tally.bytes, tally.latency.count());
        assert_eq!(counts, (7, 30, 7));
    }
}
