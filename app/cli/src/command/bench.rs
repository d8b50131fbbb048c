//! `highwater bench`: measures throughput and latency, by default on a temporary topic.

mod consume;
mod phase;
mod report;
mod senders;
mod workloads;

use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use highwater_client::admin::loss;
use highwater_client::kafka::{Acks, ConfigResource};
use highwater_client::login::Login;
use highwater_protocol_mqtt::QoS;

use super::confirm::accept_losses;
use super::failure::Failure;
use super::mqtt_args::{self, MqttListener};
use super::output::Output;
use super::produce::AcksArg;
use super::scratch::Scratch;
use super::topic::setting;
use super::{Bootstrap, interrupt};
use crate::units::{self, Unit, UnitError};
use report::Report;
use senders::STAMP_BYTES;
use workloads::Run;

const EXAMPLES: &str = "\
Examples:
  highwater bench                                  produce 256 MiB, then consume it
  highwater bench --record-size 100B --duration 30s -c durability=replicated
  highwater bench latency --rate 5000              from the producer to the consumer
  highwater bench mqtt --qos 1 --producers 16
  highwater bench consume --topic orders -o json   read an existing topic

Without --topic it creates a temporary topic and deletes it, also after an error or Ctrl-C. Without
--size and --duration it stops after 256 MiB or 10 s. With --duration alone, only the disk limits
the size. With --rate, latency counts from the time a record was due, so a stall is not hidden.";

const SIZE_DEFAULT: u64 = 256 << 20;
const DURATION_DEFAULT: Duration = Duration::from_secs(10);
const LATENCY_RATE_DEFAULT: u64 = 1_000;

/// The limit of `--record-size` and `--batch-size`.
const BATCH_BYTES_MAX: u64 = 64 << 20;

/// Arguments of `bench`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct BenchArgs {
    /// What to measure.
    #[arg(value_enum, default_value = "throughput")]
    workload: Workload,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    mqtt: MqttListener,
    /// Use this existing topic; the records that are written stay in it.
    #[arg(long, required_if_eq("workload", "consume"))]
    #[arg(conflicts_with_all = ["partitions", "replicas", "configs"])]
    topic: Option<String>,
    /// Do not ask for confirmation if writing to --topic can displace older records.
    #[arg(short, long, requires = "topic")]
    yes: bool,
    /// The partitions of the temporary topic.
    #[arg(long, value_name = "COUNT", default_value_t = 6)]
    #[arg(value_parser = value_parser!(i32).range(1..))]
    partitions: i32,
    /// The replication factor of the temporary topic [default: the broker's].
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// A setting of the temporary topic; may be repeated.
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = setting)]
    configs: Vec<(String, String)>,
    /// The size of each record's value.
    #[arg(long, value_name = "SIZE", default_value = "1KiB", value_parser = batch_bytes)]
    record_size: u64,
    /// The largest batch of a Kafka producer.
    #[arg(long, value_name = "SIZE", default_value = "256KiB", value_parser = batch_bytes)]
    batch_size: u64,
    /// Stop after this much data.
    #[arg(long, value_parser = total_bytes)]
    size: Option<u64>,
    /// Stop after this time.
    #[arg(long, value_parser = seconds)]
    duration: Option<u64>,
    /// Records per second, of all producers together [default: unlimited; 1000 for latency].
    #[arg(long, value_name = "RECORDS", value_parser = value_parser!(u64).range(1..=1_000_000_000))]
    rate: Option<u64>,
    /// Producers, each with its own connections [default: 4; 1 for latency].
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..=256))]
    producers: Option<u16>,
    /// The acknowledgement that Kafka producers wait for [default: all].
    #[arg(long, value_enum, hide_possible_values = true, value_name = "all|1|0")]
    acks: Option<AcksArg>,
    /// The QoS of MQTT publishers [default: 1].
    #[arg(long, value_name = "0|1|2", value_parser = mqtt_args::qos)]
    qos: Option<QoS>,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Produce, then consume.
    Throughput,
    /// Only produce.
    Produce,
    /// Only consume --topic, from its start.
    Consume,
    /// Produce and consume at once, and measure the time from one to the other.
    Latency,
    /// Publish with MQTT, then consume with Kafka.
    Mqtt,
}

/// The options, with the defaults of the workload.
struct Plan {
    workload: Workload,
    record_bytes: u64,
    batch_bytes: u64,
    /// The limit in bytes; `None` if only `duration` limits the run.
    size: Option<u64>,
    duration: Option<Duration>,
    /// Records per second.
    rate: Option<u64>,
    producer_count: usize,
    acks: Acks,
    qos: QoS,
}

impl Plan {
    fn new(args: &BenchArgs) -> Result<Self, Failure> {
        let is = |workload| args.workload == workload;
        let writes = args.rate.is_some() || args.producers.is_some() || args.acks.is_some();
        let conflict = if is(Workload::Consume) && writes {
            Some("--rate, --producers and --acks do not apply to `bench consume`.".to_owned())
        } else if is(Workload::Mqtt) && args.acks.is_some() {
            Some("--acks does not apply to `bench mqtt`. Use --qos.".to_owned())
        } else if !is(Workload::Mqtt) && args.qos.is_some() {
            Some("--qos applies only to `bench mqtt`. Use --acks.".to_owned())
        } else if is(Workload::Latency) && args.record_size < STAMP_BYTES as u64 {
            Some(format!(
                "`bench latency` needs a --record-size of at least {STAMP_BYTES}B."
            ))
        } else {
            None
        };
        if let Some(message) = conflict {
            return Err(Failure::usage(message));
        }
        let (size, duration) = match (args.size, args.duration) {
            (None, None) => (Some(SIZE_DEFAULT), Some(DURATION_DEFAULT)),
            (size, seconds) => (size, seconds.map(Duration::from_secs)),
        };
        let producers = if is(Workload::Latency) { 1 } else { 4 };
        Ok(Self {
            workload: args.workload,
            record_bytes: args.record_size,
            batch_bytes: args.batch_size,
            size,
            duration,
            rate: args
                .rate
                .or(is(Workload::Latency).then_some(LATENCY_RATE_DEFAULT)),
            producer_count: args.producers.unwrap_or(producers).into(),
            acks: args.acks.map_or(Acks::All, Acks::from),
            qos: args.qos.unwrap_or(QoS::AtLeastOnce),
        })
    }

    /// The most records to write; `None` if only the duration limits them.
    fn record_count(&self) -> Option<u64> {
        let by_size = self.size.map(|size| size.div_ceil(self.record_bytes));
        let by_rate = self.rate.zip(self.duration);
        let by_rate = by_rate.map(|(rate, duration)| rate * duration.as_secs());
        by_size.into_iter().chain(by_rate).min()
    }
}

fn batch_bytes(text: &str) -> Result<u64, UnitError> {
    units::positive(Unit::Bytes.parse(text, BATCH_BYTES_MAX)?)
}

fn total_bytes(text: &str) -> Result<u64, UnitError> {
    units::positive(Unit::Bytes.parse(text, i64::MAX.unsigned_abs())?)
}

fn seconds(text: &str) -> Result<u64, UnitError> {
    units::positive(units::seconds(text)?)
}

/// Runs `bench`.
///
/// # Errors
/// See [`Failure`]; also after the report, if the run was interrupted or records are missing.
pub fn run(args: &BenchArgs) -> Result<(), Failure> {
    let plan = Plan::new(args)?;
    let (addresses, login) = args.bootstrap.resolve()?;
    let mqtt = (plan.workload == Workload::Mqtt).then(|| args.mqtt.resolve(&addresses, &login));
    let mqtt = mqtt.transpose()?;
    let mut scratch = Scratch::new("highwater-bench", addresses.list(), &login);
    let outcome = measure(args, &plan, &login, mqtt.as_deref(), &mut scratch);
    scratch.remove(outcome)
}

fn measure(
    args: &BenchArgs,
    plan: &Plan,
    login: &Login,
    mqtt: Option<&str>,
    scratch: &mut Scratch,
) -> Result<(), Failure> {
    let mut client = scratch.connect()?;
    if let Some(name) = args
        .topic
        .as_ref()
        .filter(|_| plan.workload != Workload::Consume)
    {
        accept_losses(&loss::of_writing(&mut client, name), args.yes)?;
    }
    interrupt::catch()?;
    let (cluster, topic) = match &args.topic {
        Some(name) => client.topic(name, false)?,
        None => scratch.create_topic(&mut client, args.partitions, args.replicas, &args.configs)?,
    };
    // The ACLs may hide the settings, which only the report needs.
    let configs = match client.configs(ConfigResource::Topic(&topic.name)) {
        Err(error) if error.is_denied() => Vec::new(),
        configs => configs?,
    };
    let mut report = Report::new(plan, &topic, args.topic.is_none(), &configs);
    let mut run = Run {
        plan,
        login,
        client,
        cluster: &cluster,
        topic: &topic,
        report: &mut report,
    };
    match (mqtt, plan.workload) {
        (Some(addr), _) => run.publish(addr, scratch)?,
        (None, Workload::Consume) => run.consume()?,
        (None, Workload::Latency) => run.latency()?,
        (None, _) => run.produce()?,
    }
    report.print(args.output)
}
