//! Measures the time from broker startup to the first acknowledged record, and until every
//! partition responds.

use std::process::{Child, Command, Stdio};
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
    /// Command that starts the broker; if omitted, wait for a broker started elsewhere
    #[arg(last = true)]
    command: Vec<String>,
}

pub fn run(load: &StartArguments) -> Result<Report, LoadError> {
    let bootstrap = &load.target.bootstrap;
    let start = Instant::now();
    let elapsed_ms = || start.elapsed().as_secs_f64() * 1e3;
    let child = match &load.command[..] {
        [program, arguments @ ..] => Some(spawn(program, arguments)?),
        [] => None,
    };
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
    // The broker outlives this program, so the report names its process id.
    if let Some(child) = child {
        report.count("pid", u64::from(child.id()));
    }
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

/// Starts `program` in the background, with this process's standard error.
fn spawn(program: &str, arguments: &[String]) -> Result<Child, LoadError> {
    let spawned = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::inherit())
        .spawn();
    spawned.map_err(LoadError::io("start the broker"))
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
