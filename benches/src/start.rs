//! Measures the time from broker startup to the first acknowledged record, and until every
//! partition responds.

use std::time::{Duration, Instant};

use highwater_client::kafka::{Acks, OffsetSpec, ProducePipeline};
use highwater_client::load::batch;
use highwater_client::login::Login;

use crate::client::{open, resolve};
use crate::topic::{Topic, admin};
use crate::{LoadError, Report, Target};

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(1);

#[derive(clap::Args, Debug)]
pub struct StartArguments {
    #[command(flatten)]
    target: Target,
    /// Wait until every partition of the topic returns its end offset
    #[arg(long)]
    all_partitions: bool,
    /// Timeout
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    limit_seconds: u64,
    /// Count from this time of CLOCK_MONOTONIC, at which the caller started the broker [default: now]
    #[arg(long, value_name = "NANOSECONDS")]
    since_ns: Option<u64>,
}

pub fn run(load: &StartArguments) -> Result<Report, LoadError> {
    let bootstrap = &load.target.bootstrap;
    let start = load.since_ns.map_or_else(Instant::now, instant_of);
    let elapsed_ms = || start.elapsed().as_secs_f64() * 1e3;
    let address = resolve(bootstrap)?;
    load.retry(start, "an open port", || open(address))?;
    let connected_ms = elapsed_ms();
    let topic = load.retry(start, "a first acknowledged record", || {
        write_one(&load.target)
    })?;
    let acknowledged_ms = elapsed_ms();
    if load.all_partitions {
        load.retry(start, "a response from every partition", || {
            Ok(topic.offsets(&mut admin(bootstrap)?, OffsetSpec::End)?)
        })?;
    }
    let mut report = Report::new("start");
    report
        .number("connected_ms", connected_ms, "ms")
        .number("acknowledged_ms", acknowledged_ms, "ms")
        .number("answered_ms", elapsed_ms(), "ms")
        .count("partitions", topic.metadata.partitions.len() as u64);
    Ok(report)
}

impl StartArguments {
    /// Repeats `attempt` until it succeeds, or the limit has passed since `start`.
    fn retry<T>(
        &self,
        start: Instant,
        during: &'static str,
        attempt: impl Fn() -> Result<T, LoadError>,
    ) -> Result<T, LoadError> {
        let seconds = self.limit_seconds;
        loop {
            match attempt() {
                Err(_) if start.elapsed().as_secs() < seconds => std::thread::sleep(PAUSE),
                result => return result.map_err(|_| LoadError::TooLate { during, seconds }),
            }
        }
    }
}

/// Converts a past time of `CLOCK_MONOTONIC`.
fn instant_of(monotonic_ns: u64) -> Instant {
    let mut now = libc::timespec::default();
    // SAFETY: the call only writes to `now`.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut now) };
    assert_eq!(result, 0, "the monotonic clock exists");
    let now = Duration::new(now.tv_sec as u64, now.tv_nsec as u32);
    Instant::now() - now.saturating_sub(Duration::from_nanos(monotonic_ns))
}

/// Sends one record to the topic's first partition and waits for its acknowledgement.
fn write_one(target: &Target) -> Result<Topic, LoadError> {
    let topic = Topic::find(&mut admin(&target.bootstrap)?, &target.topic)?;
    let leader = topic.leader(0).to_string();
    let mut pipeline = ProducePipeline::open(&leader, &Login::default(), &target.topic, Acks::All)?;
    pipeline.send(0, batch::encode([(None, "first".into())]).freeze())?;
    pipeline.receive()?;
    Ok(topic)
}
