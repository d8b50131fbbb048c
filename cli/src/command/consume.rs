//! `highwater consume`: writes the records of a topic to standard output.

mod sink;

use std::collections::BTreeMap;
use std::io;
use std::thread;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};

use super::Bootstrap;
use super::failure::Failure;
use super::format::Format;
use super::place::{self, StartPosition};
use crate::client::{Client, ClientError, Cluster, Fetched, OffsetSpec, TIMEOUT, Topic};
use sink::Sink;

const EXAMPLES: &str = "\
Examples:
  highwater consume greetings -o start             everything, then wait for more
  highwater consume greetings -o -10 -e            the last 10 of each partition, then stop
  highwater consume orders -o @2026-11-30T10:00 -f '%D %p/%o %k: %v\\n'
  highwater consume orders -o @-1h                 the last hour, then wait for more
  highwater consume orders -o start --output jsonl -e    one JSON object per line

-o sets the start position: start, end, OFFSET, -COUNT (before the end) or @TIME. TIME is RFC 3339
in UTC, a relative time such as -1h (units s, m, h, d), or milliseconds since 1970. As in other
commands, -o also accepts an output format (lines, table, jsonl or json), so it may be given
twice.";

/// The `max_wait_ms` of each Fetch request.
const WAIT_MS: i32 = 500;
/// Kafka's OFFSET_OUT_OF_RANGE error code.
const OUT_OF_RANGE: i16 = 1;
const CORRUPT: i16 = 2;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Arguments of `consume`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct ConsumeArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic.
    topic: String,
    /// Start position [default: end].
    #[arg(short, long = "offset", value_name = "WHERE")]
    #[arg(allow_hyphen_values = true, value_parser = parse_o)]
    o: Vec<OffsetOrStyle>,
    /// Output format [default: lines].
    #[arg(long, value_enum)]
    output: Option<Style>,
    /// Consume only these partitions; may be repeated.
    #[arg(short, long = "partition", value_name = "PARTITION")]
    partitions: Vec<i32>,
    /// Stop after this many records.
    #[arg(short = 'n', long)]
    count: Option<u64>,
    /// Exit on reaching the end offsets as of the start of the command.
    #[arg(short, long)]
    exit: bool,
    /// Record format: %t topic, %p partition, %o offset, %k key, %v value, %h headers, %T timestamp
    /// in milliseconds, %D date, %K key length, %V value length.
    #[arg(short, long)]
    format: Option<String>,
    /// Same as `-o start`, for users of Kafka's console consumer.
    #[arg(long, hide = true)]
    from_beginning: bool,
    /// Accepted only to explain that `consume` does not join a group.
    #[arg(long, hide = true)]
    group: Option<String>,
}

/// One value of `-o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OffsetOrStyle {
    Place(StartPosition),
    Style(Style),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Style {
    /// One record value per line.
    Lines,
    /// A human-readable table.
    Table,
    /// One JSON object per line; `produce -i jsonl` reads it back.
    Jsonl,
    /// One JSON array.
    Json,
}

fn parse_o(text: &str) -> Result<OffsetOrStyle, String> {
    match Style::from_str(text, false) {
        Ok(style) => Ok(OffsetOrStyle::Style(style)),
        Err(_) => place::parse(text).map(OffsetOrStyle::Place),
    }
}

/// Runs `consume`.
///
/// # Errors
/// See [`Failure`].
pub fn run(args: &ConsumeArgs) -> Result<(), Failure> {
    if let Some(group) = &args.group {
        return Err(Failure::usage(format!(
            "`consume` does not join a consumer group: it reads every partition from the position \
             given by -o and commits no offsets. Use `highwater group describe {group}` to see the \
             group's offsets, and `highwater group reset` to change them."
        )));
    }
    let style = args.output.or_else(|| args.style());
    let place = args.o.iter().rev().find_map(|o| match o {
        OffsetOrStyle::Place(place) => Some(*place),
        OffsetOrStyle::Style(_) => None,
    });
    let start = args
        .from_beginning
        .then_some(StartPosition::Named(OffsetSpec::Start));
    let place = place.or(start);
    let format = args.format.as_deref().map(Format::parse).transpose()?;
    let mut client = args.bootstrap.connect()?;
    let (cluster, topic) = client.topic(&args.topic, false)?;
    let all = topic.partitions.iter().map(|partition| partition.index);
    let wanted: Vec<i32> = if args.partitions.is_empty() {
        all.collect()
    } else {
        args.partitions.clone()
    };
    let ends = client.offsets(&cluster, &topic, &wanted, OffsetSpec::End)?;
    let place = place.unwrap_or(StartPosition::Named(OffsetSpec::End));
    if let StartPosition::At(offset) = place {
        check_offset_in_range(&mut client, &cluster, &topic, &ends, offset)?;
    }
    let positions = positions(&mut client, &cluster, &topic, &ends, place)?;
    let mut sink = Sink::new(style.unwrap_or(Style::Lines), format, &args.topic);
    let reader = Reader {
        args,
        client,
        cluster,
        topic,
        positions,
        ends,
    };
    reader.read(&mut sink)?;
    sink.end()?;
    Ok(())
}

impl ConsumeArgs {
    /// The last output style given with `-o`.
    fn style(&self) -> Option<Style> {
        self.o.iter().rev().find_map(|o| match o {
            OffsetOrStyle::Style(style) => Some(*style),
            OffsetOrStyle::Place(_) => None,
        })
    }
}

/// Rejects an offset that is out of range for any partition, before any output is written.
fn check_offset_in_range(
    client: &mut Client,
    cluster: &Cluster,
    topic: &Topic,
    ends: &BTreeMap<i32, i64>,
    offset: i64,
) -> Result<(), Failure> {
    let wanted: Vec<i32> = ends.keys().copied().collect();
    let starts = client.offsets(cluster, topic, &wanted, OffsetSpec::Start)?;
    for (partition, end) in ends {
        let start = starts.get(partition).copied().unwrap_or(0);
        if offset < start || offset > *end {
            return Err(ClientError::Rejected {
                what: format!("read {}-{partition} at offset {offset}", topic.name),
                code: OUT_OF_RANGE,
                message: Some(offset_range_text(start, *end)),
            }
            .into());
        }
    }
    Ok(())
}

fn offset_range_text(start: i64, end: i64) -> String {
    format!("the partition's offset range is [{start}, {end})")
}

fn positions(
    client: &mut Client,
    cluster: &Cluster,
    topic: &Topic,
    ends: &BTreeMap<i32, i64>,
    place: StartPosition,
) -> Result<BTreeMap<i32, i64>, Failure> {
    let wanted: Vec<i32> = ends.keys().copied().collect();
    Ok(match place {
        StartPosition::Named(OffsetSpec::End) => ends.clone(),
        StartPosition::Named(spec) => client.offsets(cluster, topic, &wanted, spec)?,
        StartPosition::At(offset) => wanted.into_iter().map(|index| (index, offset)).collect(),
        StartPosition::BeforeEnd(count) => {
            let starts = client.offsets(cluster, topic, &wanted, OffsetSpec::Start)?;
            let before = |(index, end): (&i32, &i64)| {
                let start = starts.get(index).copied().unwrap_or(0);
                (*index, end.saturating_sub(count).max(start))
            };
            ends.iter().map(before).collect()
        }
    })
}

struct Reader<'a> {
    args: &'a ConsumeArgs,
    client: Client,
    cluster: Cluster,
    topic: Topic,
    positions: BTreeMap<i32, i64>,
    ends: BTreeMap<i32, i64>,
}

impl Reader<'_> {
    fn read(mut self, sink: &mut Sink) -> Result<(), Failure> {
        let mut left = self.args.count.unwrap_or(u64::MAX);
        let mut trouble: Option<Instant> = None;
        while left > 0 && !self.is_done() {
            let wanted = self.wanted();
            let step = self
                .client
                .fetch(&self.cluster, &self.topic, &wanted, WAIT_MS);
            let step = step.and_then(|fetched| self.take(fetched, &mut left, sink));
            match step {
                Ok(written) => {
                    written?;
                    trouble = None;
                }
                // The broker may be restarting or the leader may have changed: retry for a while.
                Err(error) if is_transient(&error) => {
                    if trouble.get_or_insert_with(Instant::now).elapsed() > TIMEOUT {
                        return Err(error.into());
                    }
                    thread::sleep(RETRY_PAUSE);
                    if let Ok((cluster, topic)) = self.client.topic(&self.args.topic, false) {
                        (self.cluster, self.topic) = (cluster, topic);
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.args.exit && self.wanted().is_empty()
    }

    /// The next fetch offset of each partition. With `--exit`, omits partitions that have reached
    /// their end.
    fn wanted(&self) -> BTreeMap<i32, i64> {
        let open = |(index, at): &(&i32, &i64)| {
            !self.args.exit || self.ends.get(index).is_some_and(|end| *at < end)
        };
        self.positions
            .iter()
            .filter(open)
            .map(|(index, at)| (*index, *at))
            .collect()
    }

    fn take(
        &mut self,
        fetched: Vec<Fetched>,
        left: &mut u64,
        sink: &mut Sink,
    ) -> Result<io::Result<()>, ClientError> {
        for found in fetched {
            let partition = found.partition;
            if found.error != 0 {
                return Err(self.fetch_error(&found));
            }
            let position = self
                .positions
                .get_mut(&partition)
                .expect("only requested partitions are returned");
            for batch in &found.batches {
                let plain = if batch.is_control() {
                    &[][..]
                } else {
                    &batch.records[..]
                };
                for record in plain.iter().filter(|record| record.offset >= *position) {
                    if *left == 0 || self.args.exit && record.offset >= self.ends[&partition] {
                        break;
                    }
                    *left -= 1;
                    if let Err(gone) = sink.write(partition, record) {
                        return Ok(Err(gone));
                    }
                }
                *position = (*position).max(batch.end_offset());
            }
        }
        Ok(sink.flush())
    }

    fn fetch_error(&mut self, found: &Fetched) -> ClientError {
        let (name, partition) = (&self.topic.name, found.partition);
        let at = self.positions.get(&partition).copied().unwrap_or(-1);
        let what = format!("read {name}-{partition} at offset {at}");
        let mut message = None;
        if found.error == OUT_OF_RANGE {
            let mut edge = |spec| {
                let found = self
                    .client
                    .offsets(&self.cluster, &self.topic, &[partition], spec);
                found.ok()?.get(&partition).copied()
            };
            if let (Some(start), Some(end)) = (edge(OffsetSpec::Start), edge(OffsetSpec::End)) {
                message = Some(offset_range_text(start, end));
            }
        }
        ClientError::Rejected {
            what,
            code: found.error,
            message,
        }
    }
}

fn is_transient(error: &ClientError) -> bool {
    // OFFSET_OUT_OF_RANGE is retriable only for a consumer with a reset policy. Here the user chose
    // the start position.
    let out_of_range = matches!(
        error,
        ClientError::Rejected {
            code: OUT_OF_RANGE,
            ..
        }
    );
    // A broker returns CORRUPT_MESSAGE only if no replica has an intact copy of the records.
    let corrupt = matches!(error, ClientError::Rejected { code: CORRUPT, .. });
    !out_of_range && !corrupt && (error.is_retriable() || error.is_unreachable())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_meanings_of_o_do_not_overlap() {
        let start = StartPosition::Named(OffsetSpec::Start);
        assert_eq!(parse_o("start"), Ok(OffsetOrStyle::Place(start)));
        assert_eq!(parse_o("jsonl"), Ok(OffsetOrStyle::Style(Style::Jsonl)));
        assert!(parse_o("yaml").is_err());
    }
}
