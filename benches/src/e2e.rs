//! Open-loop end-to-end latency: messages are sent on a fixed schedule, regardless of responses.
//!
//! Each message carries its scheduled send time, and latency is measured from that time. A broker
//! stall therefore counts against every delayed message, not only the one in flight (no coordinated
//! omission). The generator's own send delay is reported too; the results are valid only while it
//! stays small.
//!
//! Three threads and blocking sockets: on two cores an event loop would add its own hops.

pub mod kafka;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use highwater_client::histogram::Histogram;

use crate::LoadError;
use crate::usage::Usage;
use crate::window::Span;

/// A message that is this late is considered lost.
const LATE_LIMIT: Duration = Duration::from_secs(30);

/// Bytes of a value that hold its scheduled send time; the rest is padding.
const DUE_BYTES: usize = 8;

/// Parameters of the latency workload.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Messages a second.
    pub rate: f64,
    /// Bytes of a value, at least 8.
    pub record_bytes: usize,
    /// The duration and the brokers to measure.
    pub span: Span,
}

/// The sending client: a Kafka producer or an MQTT publisher. Any error ends the run.
pub trait Sender: Send {
    /// Encodes message `number` (from 0), before it is due.
    fn encode(&mut self, number: u64, value: &[u8]) -> Result<(), LoadError>;

    /// Sends the message that was encoded last.
    fn send(&mut self) -> Result<(), LoadError>;

    /// Returns the reading half of the connection, for another thread.
    fn acks(&self) -> Result<AwaitAck, LoadError>;
}

/// Waits for the acknowledgement of the message with the given number; called in send order.
pub type AwaitAck = Box<dyn FnMut(u64) -> Result<(), LoadError> + Send>;

/// The receiving clients: a Kafka consumer or MQTT subscribers. Any error ends the run.
pub trait Receiver: Send {
    /// Returns how many times each message arrives.
    fn copies(&self) -> u64;

    /// Waits a bounded time for messages and calls `see` with the arrival time and value of each.
    fn receive(&mut self, see: &mut dyn FnMut(Instant, &[u8])) -> Result<(), LoadError>;
}

/// Results of the measurement window.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Time from a message's scheduled send to its arrival at the consumer.
    pub arrivals: Histogram,
    /// Time from a message's scheduled send to its acknowledgement.
    pub acks: Histogram,
    /// Time from a message's scheduled send to its actual send.
    pub lateness: Histogram,
    /// Broker CPU seconds per message, including the warm-up.
    pub cpu_seconds_per_message: Option<f64>,
}

/// Runs the load to its end.
///
/// # Errors
/// The first failure of a connection; [`LoadError::TooLate`] when a message does not arrive.
pub fn run(
    plan: &Plan,
    sender: &mut dyn Sender,
    receiver: &mut dyn Receiver,
) -> Result<Outcome, LoadError> {
    if plan.record_bytes < DUE_BYTES {
        let what = "end to end needs values of 8 bytes or more";
        return Err(LoadError::Usage(what.to_owned()));
    }
    let total = (plan.rate * (plan.span.warmup + plan.span.measured).as_secs_f64()).round() as u64;
    let acks = sender.acks()?;
    let load = Load {
        plan,
        total,
        start: Instant::now() + Duration::from_millis(100),
    };
    let failed = AtomicBool::new(false);
    let before = Usage::of_all(&plan.span.brokers)?;
    let (lateness, acks, arrivals) = std::thread::scope(|threads| {
        let sending = threads.spawn(|| load.send(sender, &failed));
        let acking = threads.spawn(|| load.await_acks(acks, &failed));
        let consuming = threads.spawn(|| load.consume(receiver, &failed));
        let join = |thread: std::thread::ScopedJoinHandle<'_, _>| {
            thread.join().expect("a load's thread does not panic")
        };
        (join(sending), join(acking), join(consuming))
    });
    let outcome = Outcome {
        arrivals: arrivals?,
        acks: acks?,
        lateness: lateness?,
        cpu_seconds_per_message: None,
    };
    let after = Usage::of_all(&plan.span.brokers)?;
    let used = before
        .zip(after)
        .map(|(before, after)| after.cpu_seconds - before.cpu_seconds);
    Ok(Outcome {
        cpu_seconds_per_message: used.map(|used| used / total as f64),
        ..outcome
    })
}

struct Load<'a> {
    plan: &'a Plan,
    total: u64,
    start: Instant,
}

impl Load<'_> {
    /// Returns the scheduled send time of message `number`, relative to `start`.
    fn due(&self, number: u64) -> Duration {
        Duration::from_secs_f64(number as f64 / self.plan.rate)
    }

    fn since(&self, due: Duration) -> Duration {
        self.start.elapsed().saturating_sub(due)
    }

    fn counts(&self, due: Duration) -> bool {
        due >= self.plan.span.warmup
    }

    fn send(&self, sender: &mut dyn Sender, failed: &AtomicBool) -> Result<Histogram, LoadError> {
        no_timer_slack();
        let mut lateness = Histogram::default();
        let mut value = vec![b'.'; self.plan.record_bytes];
        for number in 0..self.total {
            let due = self.due(number);
            value[..DUE_BYTES].copy_from_slice(&(due.as_nanos() as u64).to_be_bytes());
            sender.encode(number, &value)?;
            let at = self.start + due;
            std::thread::sleep(at.saturating_duration_since(Instant::now()));
            if failed.load(Ordering::Relaxed) {
                break;
            }
            if self.counts(due) {
                lateness.record(self.since(due));
            }
            note(sender.send(), failed)?;
        }
        Ok(lateness)
    }

    fn await_acks(
        &self,
        mut await_ack: AwaitAck,
        failed: &AtomicBool,
    ) -> Result<Histogram, LoadError> {
        let mut acks = Histogram::default();
        for number in 0..self.total {
            note(await_ack(number), failed)?;
            let due = self.due(number);
            if self.counts(due) {
                acks.record(self.since(due));
            }
        }
        Ok(acks)
    }

    fn consume(
        &self,
        receiver: &mut dyn Receiver,
        failed: &AtomicBool,
    ) -> Result<Histogram, LoadError> {
        let (mut arrivals, mut seen) = (Histogram::default(), 0);
        let deadline = self.start + self.due(self.total) + LATE_LIMIT;
        while seen < self.total * receiver.copies() {
            if Instant::now() > deadline {
                failed.store(true, Ordering::Relaxed);
                let seconds = LATE_LIMIT.as_secs();
                return Err(LoadError::TooLate {
                    during: "the last messages",
                    seconds,
                });
            }
            let taken = receiver.receive(&mut |arrival, value| {
                seen += 1;
                let Some(due) = value.first_chunk::<DUE_BYTES>() else {
                    return;
                };
                let due = Duration::from_nanos(u64::from_be_bytes(*due));
                if self.counts(due) {
                    arrivals.record((arrival - self.start).saturating_sub(due));
                }
            });
            note(taken, failed)?;
        }
        Ok(arrivals)
    }
}

/// Sets `failed` if `result` is an error, to notify the other threads.
fn note<T>(result: Result<T, LoadError>, failed: &AtomicBool) -> Result<T, LoadError> {
    if result.is_err() {
        failed.store(true, Ordering::Relaxed);
    }
    result
}

/// Minimizes this thread's timer slack; by default Linux coalesces timers within 50 us.
fn no_timer_slack() {
    // SAFETY: PR_SET_TIMERSLACK takes a number and changes this thread's timers only.
    unsafe {
        libc::prctl(libc::PR_SET_TIMERSLACK, 1 as libc::c_ulong);
    }
}
