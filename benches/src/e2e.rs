//! Open-loop end-to-end latency: messages are sent on a fixed schedule, regardless of responses.
//!
//! The generator's own send delay is reported too; the results are valid only while it stays small.
//!
//! Three threads and blocking sockets: on two cores an event loop would add its own hops.

pub mod kafka;

use std::time::{Duration, Instant};

use highwater_client::load::{DUE_BYTES, Histogram, Phase, Schedule, read_due, write_due};

use crate::arguments::Span;
use crate::window::{Meter, Worker};
use crate::{LoadError, Report};

/// A message that is this late is considered lost.
const LATE_LIMIT: Duration = Duration::from_secs(30);

/// The sending client: a Kafka producer or an MQTT publisher. Any error ends the run.
pub trait Sender: Send {
    /// Encodes message `number` (from 0), before it is due.
    fn encode(&mut self, number: u64, value: &[u8]);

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

/// Parameters of the latency workload.
pub struct Plan<'a> {
    pub title: &'static str,
    /// Records a second.
    pub rate: f64,
    /// The records that the sender writes for each message.
    pub copies: u64,
    /// Bytes of a value, at least 8.
    pub record_bytes: usize,
    pub span: &'a Span,
}

/// Runs the load to its end. The broker's CPU time in the report includes the warm-up.
///
/// # Errors
/// The first failure of a connection; [`LoadError::TooLate`] when a message does not arrive.
pub fn run(
    plan: &Plan<'_>,
    sender: &mut dyn Sender,
    receiver: &mut dyn Receiver,
) -> Result<Report, LoadError> {
    if plan.record_bytes < DUE_BYTES {
        let what = "end to end needs values of 8 bytes or more";
        return Err(LoadError::Usage(what.to_owned()));
    }
    let seconds = (plan.span.warmup() + plan.span.measured()).as_secs_f64();
    let load = Load {
        schedule: Schedule {
            index: 0,
            count: plan.copies,
            rate: plan.rate,
        },
        total: (plan.rate / plan.copies as f64 * seconds).round() as u64,
        warmup: plan.span.warmup(),
    };
    let acks = sender.acks()?;
    let workers: [Worker<'_>; 3] = [
        Box::new(|phase| load.consume(receiver, phase)),
        Box::new(|phase| load.await_acks(acks, phase)),
        Box::new(|phase| load.send(sender, plan.record_bytes, phase)),
    ];
    let meter = Meter::start(&plan.span.broker_pids)?;
    // The schedule starts once the threads are running.
    let (results, ()) = Phase::after(Duration::from_millis(100)).run(workers, |_| ())?;
    let window = meter.stop()?;
    let [arrivals, acks, lateness] = results.as_array().expect("there are three workers");
    let mut report = Report::new(plan.title);
    report
        .count("messages", arrivals.count())
        .latencies("", [arrivals])
        .number("p90_ms", arrivals.percentile_ms(0.9), "ms")
        .number("late_p90_ms", lateness.percentile_ms(0.9), "ms")
        .latencies("ack_", [acks])
        .latencies("late_", [lateness]);
    if let Some(cpu) = window.broker_cpu_seconds {
        let records = (load.total * plan.copies) as f64;
        report.number("broker_cpu_s_mrec", cpu * 1e6 / records, "CPU s/M messages");
    }
    Ok(report)
}

struct Load {
    schedule: Schedule,
    total: u64,
    warmup: Duration,
}

impl Load {
    /// Records the time from `due` to `now`, unless the message was due during the warm-up.
    fn record(&self, due: Duration, now: Duration, histogram: &mut Histogram) {
        if due >= self.warmup {
            histogram.record(now.saturating_sub(due));
        }
    }

    fn send(
        &self,
        sender: &mut dyn Sender,
        record_bytes: usize,
        phase: &Phase,
    ) -> Result<Histogram, LoadError> {
        no_timer_slack();
        let mut lateness = Histogram::default();
        let mut value = vec![b'.'; record_bytes];
        for number in 0..self.total {
            let due = self.schedule.due(number);
            write_due(&mut value, due);
            sender.encode(number, &value);
            std::thread::sleep((phase.start + due).saturating_duration_since(Instant::now()));
            if phase.is_stopped() {
                break;
            }
            self.record(due, phase.start.elapsed(), &mut lateness);
            sender.send()?;
        }
        Ok(lateness)
    }

    fn await_acks(&self, mut await_ack: AwaitAck, phase: &Phase) -> Result<Histogram, LoadError> {
        let mut acks = Histogram::default();
        for number in 0..self.total {
            await_ack(number)?;
            self.record(self.schedule.due(number), phase.start.elapsed(), &mut acks);
        }
        Ok(acks)
    }

    fn consume(&self, receiver: &mut dyn Receiver, phase: &Phase) -> Result<Histogram, LoadError> {
        let (mut arrivals, mut seen) = (Histogram::default(), 0);
        let deadline = phase.start + self.schedule.due(self.total) + LATE_LIMIT;
        while seen < self.total * receiver.copies() && !phase.is_stopped() {
            if Instant::now() > deadline {
                return Err(LoadError::TooLate {
                    during: "the last messages",
                    seconds: LATE_LIMIT.as_secs(),
                });
            }
            receiver.receive(&mut |arrival, value| {
                seen += 1;
                if let Some(due) = read_due(value) {
                    self.record(due, arrival - phase.start, &mut arrivals);
                }
            })?;
        }
        Ok(arrivals)
    }
}

/// Minimizes this thread's timer slack; by default Linux coalesces timers within 50 us.
fn no_timer_slack() {
    // SAFETY: PR_SET_TIMERSLACK takes a number and changes this thread's timers only.
    unsafe {
        libc::prctl(libc::PR_SET_TIMERSLACK, 1 as libc::c_ulong);
    }
}
