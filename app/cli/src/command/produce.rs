//! `highwater produce`: writes records from standard input to a topic.

mod input;
mod tally;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use clap::{Args, ValueEnum};
use highwater_client::kafka::{Acks, Client, ClientError, Producer};
use highwater_protocol_kafka::batch::{Codec, WireRecord};

use super::Bootstrap;
use super::aliases::TopicArg;
use super::failure::Failure;
use super::lines::{self, Lines};
use super::output::{self, Output};
use super::topic::key_value;
use crate::units;
use input::Input;
use tally::{Resume, Tallies};

use crate::command::terminal;

const EXAMPLES: &str = r#"Examples:
  echo hello | highwater produce greetings
  echo 21.5 | highwater produce sensors -k kitchen -H unit=C
  highwater consume orders --offset start -o jsonl -e | highwater produce copy -i jsonl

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

/// A batch is sent when it reaches either of these limits.
const BATCH_BYTES: usize = 256 * 1024;
const BATCH_RECORDS: usize = 10_000;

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
    let mut session = Session {
        args,
        client: Some(args.bootstrap.connect()?),
        producer: None,
        lines: lines::read_lines(),
        held: None,
        line_no: 0,
        checks_records: true,
        tallies: Tallies::default(),
    };
    let Err(stopped) = session.send_all() else {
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
    lines: Lines,
    /// A line that did not fit into the last round.
    held: Option<io::Result<Vec<u8>>>,
    /// Lines read so far.
    line_no: u64,
    /// False after the first warning, and once the topic is known not to be for MQTT messages.
    checks_records: bool,
    tallies: Tallies,
}

/// Lines that are sent together.
#[derive(Default)]
struct Round {
    batches: BTreeMap<i32, Batch>,
    /// The error for the line that follows this round, if it is invalid.
    bad: Option<Failure>,
}

/// The records of a round that go to one partition.
#[derive(Default)]
struct Batch {
    records: Vec<WireRecord>,
    /// The input line number of each record.
    lines: Vec<u64>,
    /// How many of the first records are acknowledged.
    written_count: usize,
    /// The most records that are sent together, once the broker has found more too large.
    part_count_max: Option<usize>,
    /// Whether the next records may have been written, although they have failed.
    is_outcome_unknown: bool,
}

impl Batch {
    fn next_part(&self) -> &[WireRecord] {
        let rest = &self.records[self.written_count..];
        &rest[..rest.len().min(self.part_count_max.unwrap_or(usize::MAX))]
    }
}

impl Round {
    /// Where the input continues after a batch has failed.
    fn resume(&self) -> Resume {
        let batches = self.batches.values();
        let firsts = (batches.clone()).filter_map(|batch| batch.lines.get(batch.written_count));
        let line = *firsts.min().expect("a failed batch has a record");
        let written = (batches.clone()).flat_map(|batch| &batch.lines[..batch.written_count]);
        let unknown = batches.filter(|batch| batch.is_outcome_unknown);
        Resume {
            line,
            ahead: written.filter(|other| **other > line).count() as u64,
            unknown: unknown.map(|batch| batch.next_part().len() as u64).sum(),
        }
    }
}

/// A run that failed before the end of the input.
struct Stopped {
    failure: Failure,
    resume: Resume,
}

impl Session<'_> {
    fn send_all(&mut self) -> Result<(), Stopped> {
        // Each round takes the lines that are already read, so a line typed at a terminal is sent
        // at once.
        let mut round_no = 0;
        while let Some(line) = self.held.take().or_else(|| self.lines.next()) {
            let round = self.collect(line, round_no)?;
            self.send(round)?;
            round_no += 1;
        }
        Ok(())
    }

    /// Collects `first` and the lines that are already read, up to a full batch or a bad line.
    fn collect(&mut self, first: io::Result<Vec<u8>>, round_no: usize) -> Result<Round, Stopped> {
        let partition_count = self.producer()?.partition_count();
        let mut round = Round::default();
        let (mut bytes, mut count, mut next) = (0, 0, Some(first));
        while let Some(line) = next.take() {
            if count > 0
                && line
                    .as_ref()
                    .is_ok_and(|line| bytes + line.len() > BATCH_BYTES)
            {
                self.held = Some(line);
                break;
            }
            self.line_no += 1;
            let line_no = self.line_no;
            let line = match line {
                Ok(line) => line,
                Err(error) => {
                    round.bad = Some(error.into());
                    break;
                }
            };
            bytes += line.len();
            count += 1;
            let (record, named) = match self.args.record(&line) {
                Ok(read) => read,
                Err(why) => {
                    let message = format!("line {line_no} of the input: {why}");
                    round.bad = Some(Failure::failed(message));
                    break;
                }
            };
            let partition = self
                .args
                .partition_of(&record, named, partition_count, round_no);
            let batch = round.batches.entry(partition).or_default();
            batch.records.push(record);
            batch.lines.push(line_no);
            if bytes < BATCH_BYTES && count < BATCH_RECORDS {
                next = self.lines.try_next();
            }
        }
        Ok(round)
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
            Some(failure) => Err(Stopped {
                failure,
                resume: Resume {
                    line: self.line_no,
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

impl ProduceArgs {
    /// The partition for `record`. Records without a key go to the next partition in each round.
    fn partition_of(
        &self,
        record: &WireRecord,
        named: Option<i32>,
        partitions: usize,
        round_no: usize,
    ) -> i32 {
        let named = named.filter(|_| self.same_partition);
        if let Some(partition) = self.partition.or(named) {
            return partition;
        }
        match &record.key {
            Some(key) => highwater_record::partition_for_key(key, partitions).cast_signed(),
            None => i32::try_from(round_no % partitions).expect("a partition number"),
        }
    }
}
