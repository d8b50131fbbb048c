//! `highwater produce`: writes records from standard input to a topic.

mod encoding;
mod input;
mod rounds;
mod tally;

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use clap::{Args, ValueEnum};
use highwater_client::kafka::{Acks, Client, ClientError, Producer};
use highwater_protocol_kafka::batch::Codec;

use super::Bootstrap;
use super::aliases::TopicArg;
use super::failure::Failure;
use super::lines::{Content, Lines};
use super::output::{self, Output};
use super::topic::key_value;
use crate::units;
use encoding::{Encoders, SchemaArgs};
use input::Input;
use rounds::{Batch, Round};
use tally::{Resume, Tallies};

use crate::command::terminal;

const EXAMPLES: &str = r#"Examples:
  echo hello | highwater produce greetings
  echo 21.5 | highwater produce sensors -k kitchen -H unit=C
  highwater consume orders --offset start -o jsonl -e | highwater produce copy -i jsonl
  echo '{"id": 17}' | highwater produce orders --schema orders-value

A missing topic is created if auto.create.topics.enable is true.

jsonl input has the format of `consume -o jsonl`. Every field is optional. topic and offset are
ignored, and so is partition unless --same-partition is given. Bytes that are not UTF-8 go in
key_base64 and value_base64. A null value, a tombstone, deletes the key in a compacted topic:
  {"key":"k","value":"v","headers":[{"key":"h","value":"x"}],"timestamp":1796069847123}
  {"key":"k","value_base64":"/wA="}
  {"key":"k","value":null}

Records are acknowledged once they meet the topic's durability setting. During a broker restart,
batches are retried without creating duplicates. On failure, the error reports how many records
were acknowledged and the input line to resume from."#;

/// Arguments of `produce`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct ProduceArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    topic: TopicArg,
    /// The key of every record.
    #[arg(short, long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// The separator between key and value on each line.
    #[arg(short = 'K', long, value_name = "TEXT")]
    key_separator: Option<String>,
    /// A header to add to every record; may be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = key_value)]
    headers: Vec<(String, String)>,
    /// The partition of every record [default: by key, as Kafka's producer does].
    #[arg(short, long)]
    partition: Option<i32>,
    /// Send each record to the partition given in its jsonl line.
    #[arg(long, conflicts_with = "partition")]
    same_partition: bool,
    /// Input format.
    #[arg(short, long, value_enum, default_value = "lines")]
    input: Input,
    #[command(flatten)]
    schemas: SchemaArgs,
    /// Compression codec.
    #[arg(short = 'z', long, value_enum, default_value = "none")]
    compression: Compression,
    /// Required acknowledgements.
    #[arg(short, long, value_enum, default_value = "all")]
    acks: AcksArg,
    /// How long to retry a batch while its leader is unavailable. At least one broker must be
    /// reachable at startup.
    #[arg(long, value_name = "DURATION", value_parser = units::seconds::<u64>)]
    #[arg(default_value = "2m")]
    delivery_timeout: u64,
    /// Output format of the summary.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Compression {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Compression {
    pub(super) fn codec(self) -> Codec {
        match self {
            Self::None => Codec::None,
            Self::Gzip => Codec::Gzip,
            Self::Snappy => Codec::Snappy,
            Self::Lz4 => Codec::Lz4,
            Self::Zstd => Codec::Zstd,
        }
    }
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum AcksArg {
    /// Wait for all in-sync replicas.
    All,
    /// Wait for the leader only.
    #[value(name = "1")]
    Leader,
    /// Do not wait.
    #[value(name = "0")]
    None,
}

impl From<AcksArg> for Acks {
    fn from(acks: AcksArg) -> Self {
        match acks {
            AcksArg::All => Self::All,
            AcksArg::Leader => Self::Leader,
            AcksArg::None => Self::None,
        }
    }
}

/// Runs `produce`.
///
/// # Errors
/// See [`Failure`]. The message reports which records were acknowledged before the failure.
pub fn run(args: &ProduceArgs) -> Result<(), Failure> {
    let client = args.bootstrap.connect()?;
    let encoders = args.schemas.encoders(&client)?;
    let mut session = Session {
        args,
        client: Some(client),
        producer: None,
        checks_records: true,
        tallies: Tallies::default(),
    };
    let Err(stopped) = session.send_all(encoders) else {
        session
            .tallies
            .print(args.topic.name(), args.output, None)?;
        return Ok(());
    };
    let Stopped { failure, resume } = stopped;
    session
        .tallies
        .print(args.topic.name(), args.output, Some(resume))?;
    let written = match args.acks {
        AcksArg::None => "sent",
        AcksArg::All | AcksArg::Leader => "acknowledged",
    };
    let rest = session.tallies.after_failure(written, resume);
    Err(Failure {
        code: failure.code,
        message: format!("{}\n{rest}", failure.message),
    })
}

/// One run of the command.
struct Session<'a> {
    args: &'a ProduceArgs,
    /// Moved into the producer at the first record, so that empty input creates no topic.
    client: Option<Client>,
    producer: Option<Producer>,
    /// False after the first warning, and once the topic is known not to be for MQTT messages.
    checks_records: bool,
    tallies: Tallies,
}

/// A run that failed before the end of the input.
struct Stopped {
    failure: Failure,
    resume: Resume,
}

impl Session<'_> {
    fn send_all(&mut self, encoders: Encoders) -> Result<(), Stopped> {
        let mut lines = Lines::of_stdin(match self.args.input {
            Input::Lines | Input::Jsonl => Content::Text,
            Input::Binary => Content::Binary,
        });
        let Some(first) = lines.next() else {
            return Ok(());
        };
        let format = self
            .args
            .format(self.producer()?.partition_count(), encoders);
        for round in rounds::collect_ahead(format, first, lines) {
            self.send(round)?;
        }
        Ok(())
    }

    /// Returns the producer, creating it on first use: creating it may auto-create the topic.
    fn producer(&mut self) -> Result<&mut Producer, Stopped> {
        if let Some(mut client) = self.client.take() {
            let args = self.args;
            let found = client.topic(args.topic.name(), false);
            let is_missing = found.is_err_and(|error| error.is_unknown_topic());
            let acks = args.acks.into();
            let codec = args.compression.codec();
            let limit = Duration::from_secs(args.delivery_timeout);
            let producer =
                Producer::new(client, args.topic.name(), acks, codec, limit).map_err(|error| {
                    Stopped {
                        failure: error.into(),
                        resume: Resume {
                            line: 1,
                            ahead: 0,
                            unknown: 0,
                        },
                    }
                })?;
            if is_missing {
                warn_created(args.topic.name(), producer.partition_count());
            }
            self.producer = Some(producer);
        }
        Ok(self
            .producer
            .as_mut()
            .expect("the producer was created above"))
    }

    /// Writes the batches of all partitions at the same time, and splits those that get
    /// MESSAGE_TOO_LARGE in half. Returns the first other error.
    fn write(
        &mut self,
        batches: &mut BTreeMap<i32, Batch>,
    ) -> Result<Option<ClientError>, Stopped> {
        let mut failure = None;
        while failure.is_none() {
            let parts = batches
                .iter()
                .filter(|(_, batch)| !batch.next_part().is_empty());
            let parts: BTreeMap<_, _> = parts
                .map(|(partition, batch)| (*partition, batch.next_part().to_vec()))
                .collect();
            if parts.is_empty() {
                break;
            }
            for (partition, result) in self.producer()?.write(parts) {
                let batch = batches.get_mut(&partition).expect("it was sent");
                let count = batch.next_part().len();
                match result {
                    Ok(at) => {
                        self.tallies.add(partition, count, at.base_offset);
                        batch.written_count += count;
                    }
                    Err(failed) if failed.error.is_too_large() && count > 1 => {
                        batch.part_count_max = Some(count / 2);
                    }
                    Err(failed) => {
                        batch.is_outcome_unknown = failed.is_outcome_unknown;
                        failure.get_or_insert(failed.error);
                    }
                }
            }
        }
        Ok(failure)
    }

    /// Warns once about records that MQTT subscribers do not get.
    fn check(&mut self, batches: &BTreeMap<i32, Batch>) -> Result<(), Stopped> {
        let Some(&partition) = batches.keys().next().filter(|_| self.checks_records) else {
            return Ok(());
        };
        let records = batches.values().flat_map(|batch| &batch.records);
        // Apache Kafka does not have this request.
        let check = (self.producer()?.check(partition, records)).unwrap_or_default();
        self.checks_records = check.is_mqtt_topic && check.problem.is_none();
        if let Some(warning) = check.warning() {
            output::note(&format!("warning: {warning}"));
        }
        Ok(())
    }

    /// Sends the records of `round`, then fails if an invalid line follows them.
    fn send(&mut self, mut round: Round) -> Result<(), Stopped> {
        if let Some(error) = self.write(&mut round.batches)? {
            return Err(Stopped {
                failure: error.into(),
                resume: round.resume(),
            });
        }
        self.check(&round.batches)?;
        match round.bad {
            None => Ok(()),
            Some((line, failure)) => Err(Stopped {
                failure,
                resume: Resume {
                    line,
                    ahead: 0,
                    unknown: 0,
                },
            }),
        }
    }
}

/// Warns that the broker auto-created `topic`, in case the name was mistyped.
fn warn_created(topic: &str, partitions: usize) {
    // Ignore write errors: there is nowhere else to report them.
    let _ = writeln!(
        terminal::stderr(),
        "Topic {topic:?} did not exist and was created with {}. If this was a mistake, run \
         `highwater topic delete {topic}`.",
        output::count(partitions as u64, "partition")
    );
}
