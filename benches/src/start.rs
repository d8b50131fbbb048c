//! Measures the time from broker startup to the first acknowledged record, and until every
//! partition responds.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::client::{FrameConnection, connect, resolve};
use crate::cluster::{LATEST, Led, leaders_now, offsets};
use crate::codec::Codec;
use crate::{LoadError, batch, wire};

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(1);

/// Parameters of the startup measurement.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Where the broker will listen.
    pub bootstrap: String,
    /// The topic that one record is written to; auto-created if missing.
    pub topic: String,
    /// Also wait until every partition of the topic returns its end offset.
    pub all_partitions: bool,
    /// Timeout.
    pub limit: Duration,
}

/// Startup milestones, measured from the start of the broker.
#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// The port was open.
    pub connected: Duration,
    /// The first record was acknowledged.
    pub acknowledged: Duration,
    /// Every partition of the topic had responded.
    pub answered: Duration,
    /// Partitions of the topic.
    pub partitions: usize,
    /// The end offset of the first partition before this load wrote to it.
    pub records: i64,
}

/// Starts `command` in the background, its output to this process's standard error.
///
/// # Errors
/// [`LoadError::Io`] when it cannot be run.
pub fn spawn(command: &[String]) -> Result<Child, LoadError> {
    let Some((program, arguments)) = command.split_first() else {
        return Err(LoadError::Usage("a command to start is missing".to_owned()));
    };
    let spawned = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::inherit())
        .spawn();
    spawned.map_err(LoadError::io("start the broker"))
}

/// Waits for the broker; time counts from `start`.
///
/// # Errors
/// [`LoadError::TooLate`] after the limit.
pub fn wait(plan: &Plan, start: Instant) -> Result<Outcome, LoadError> {
    let address = resolve(&plan.bootstrap)?;
    let deadline = start + plan.limit;
    let until = |during: &'static str, attempt: &mut dyn FnMut() -> bool| loop {
        if attempt() {
            return Ok(start.elapsed());
        }
        if Instant::now() > deadline {
            return Err(LoadError::TooLate {
                during,
                seconds: plan.limit.as_secs(),
            });
        }
        std::thread::sleep(PAUSE);
    };
    let connected = until("an open port", &mut || {
        FrameConnection::connect(address).is_ok()
    })?;
    let mut led = Vec::new();
    let mut records = 0;
    let acknowledged = until("a first acknowledged record", &mut || {
        let Ok(found) = write_one(address, &plan.topic, &mut records) else {
            return false;
        };
        led = found;
        true
    })?;
    let answered = if plan.all_partitions {
        until("a response from every partition", &mut || {
            offsets(&led, &plan.topic, LATEST).is_ok_and(|all| all.len() == led.len())
        })?
    } else {
        acknowledged
    };
    Ok(Outcome {
        connected,
        acknowledged,
        answered,
        partitions: led.len(),
        records,
    })
}

/// Sends one record to the topic's first partition and waits for its acknowledgement.
fn write_one(address: SocketAddr, topic: &str, records: &mut i64) -> Result<Vec<Led>, LoadError> {
    let mut client = connect(address)?;
    let led = leaders_now(&mut client, topic)?;
    let led = led.ok_or(LoadError::TooLate {
        during: "leaders",
        seconds: 0,
    })?;
    *records = offsets(&led[..1], topic, LATEST)?.values().sum();
    let batch = batch::encode(&[b"first"], Codec::None)?;
    let frame = wire::produce_frame(topic, led[0].partition, -1, &batch);
    let mut client = FrameConnection::connect(led[0].leader)?;
    client.send(&frame)?;
    let mut answer = Vec::new();
    client.receive(&mut answer)?;
    wire::read_produced(&answer)?;
    Ok(led)
}
