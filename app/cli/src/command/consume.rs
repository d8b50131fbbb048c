//! `highwater consume`: writes the records of a topic to standard output.

mod handoff;
mod membership;
mod printer;
mod reader;
mod share;
mod sink;
mod style;

use std::sync::Arc;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use highwater_client::kafka::{Isolation, OffsetSpec};

use super::aliases::TopicArg;
use super::decoding::Decoding;
use super::failure::Failure;
use super::format::Format;
use super::start_position::{self, StartPosition};
use super::{Bootstrap, output};
use handoff::Handoff;
use printer::Printer;
use reader::{Offsets, Range, Reader};
use sink::Sink;
pub(super) use sink::check_writable;
use style::{Style, StyleParser};

const EXAMPLES: &str = "\
Examples:
  highwater consume greetings --offset start            everything, then wait for more
  highwater consume greetings --offset -10 -e           the last 10 of each partition, then stop
  highwater consume orders --since 1h                   the last hour, then wait for more
  highwater consume orders --since 2h --until 1h -d     an hour, decoded by the registered schemas
  highwater consume orders --offset start -o jsonl -e   one JSON object per line
  highwater consume orders --uncommitted                also aborted and open transactions
  highwater consume orders -g audit --offset start -e   what group audit has not read yet
  highwater consume jobs --share workers -n 1           take one record from a queue
  highwater consume orders --offset @2026-11-30T10:00 -f '%D %p/%o %k: %v\\n'

--offset accepts start, end, OFFSET, -COUNT (records before the end) or @TIME. TIME is RFC 3339 in
UTC, a relative time such as -1h, or milliseconds since 1970.

With --group, a record is committed only after it has been flushed to standard output. A record in a
pipe counts as flushed, so use -n instead of `| head`. On SIGINT, SIGTERM or a closed pipe, the
command commits, leaves the group and exits with 0.

With --share, a record is likewise accepted only after it has been flushed. A new share group starts
at the end, unless `highwater group alter GROUP -c share.auto.offset.reset=earliest` was run before.
It also gets aborted records, unless the group has share.isolation.level=read_committed.";

/// Arguments of `consume`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct ConsumeArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    topic: TopicArg,
    /// Start position; with --group, of partitions without a committed offset [default: end; with
    /// --until, start].
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, value_parser = start_position::parse)]
    offset: Option<StartPosition>,
    /// Start at an age such as 15m, or at a time such as 2026-11-30T10:00 (UTC unless it has an
    /// offset); short for --offset @TIME.
    #[arg(long, value_name = "TIME", value_parser = start_position::since)]
    #[arg(conflicts_with_all = ["offset", "from_beginning", "share"])]
    since: Option<StartPosition>,
    /// Exit at the first record of each partition with at least this time, which must have passed.
    #[arg(long, value_name = "TIME", value_parser = start_position::until, conflicts_with = "share")]
    until: Option<i64>,
    /// Show Avro, Protobuf, JSON Schema and Sparkplug B keys and values as JSON.
    #[arg(short, long)]
    decode: bool,
    /// Join this consumer group: share the partitions with its members, and commit offsets.
    #[arg(short, long, conflicts_with = "partitions")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Join this share group: divide the records among its members, and accept each one.
    #[arg(long, value_name = "GROUP", value_parser = NonEmptyStringValueParser::new())]
    #[arg(conflicts_with_all = ["group", "partitions", "offset", "from_beginning", "committed", "uncommitted"])]
    share: Option<String>,
    /// Output format.
    #[arg(short, long, default_value = "lines", value_parser = StyleParser)]
    #[arg(allow_negative_numbers = true)]
    output: Style,
    /// Consume only these partitions; may be repeated.
    #[arg(short, long = "partition", value_name = "PARTITION")]
    partitions: Vec<i32>,
    /// Stop after this many records.
    #[arg(short = 'n', short_alias = 'c', long, alias = "max-messages")]
    count: Option<u64>,
    /// Exit on reaching the end offsets as of the start of the command.
    #[arg(short, long)]
    exit: bool,
    /// Read with isolation.level=read_committed, the default without --share: skip aborted records, and treat
    /// the start of the oldest open transaction (the last stable offset) as the end of a partition.
    #[arg(long, conflicts_with = "uncommitted")]
    committed: bool,
    /// Also print the records of aborted and open transactions.
    #[arg(long)]
    uncommitted: bool,
    /// Record format: %t topic, %p partition, %o offset, %k key, %v value, %h headers, %T timestamp
    /// in milliseconds, %D date, %K key length, %V value length.
    #[arg(short, long)]
    format: Option<String>,
    /// Same as `--offset start`, for users of Kafka's console consumer.
    #[arg(long, hide = true)]
    from_beginning: bool,
}

/// Runs `consume`.
///
/// # Errors
/// See [`Failure`].
pub fn run(args: &ConsumeArgs) -> Result<(), Failure> {
    sink::check_writable()?;
    if args
        .until
        .is_some_and(|until_ms| until_ms > start_position::now_ms())
    {
        return Err(Failure::usage(
            "--until is in the future. Times are in UTC unless they have an offset.",
        ));
    }
    let exits = args.exit || args.until.is_some();
    let default = if args.from_beginning || args.until.is_some() {
        OffsetSpec::Start
    } else {
        OffsetSpec::End
    };
    let start = args
        .offset
        .or(args.since)
        .unwrap_or(StartPosition::Named(default));
    let format = args.format.as_deref().map(Format::parse).transpose()?;
    // A share group has its own isolation level.
    let is_committed = !args.uncommitted && args.share.is_none();
    let (isolation, end) = if is_committed {
        (Isolation::ReadCommitted, OffsetSpec::LastStable)
    } else {
        (Isolation::ReadUncommitted, OffsetSpec::End)
    };
    let mut reader = Reader::new(args.bootstrap.connect()?, args.topic.name(), isolation)?;
    let wanted = if args.partitions.is_empty() {
        reader.partitions()
    } else {
        args.partitions.clone()
    };
    let mut ends = reader.offsets(&wanted, end)?;
    if let Some(until_ms) = args.until {
        for (partition, offset) in reader.offsets(&wanted, OffsetSpec::AtTime(until_ms))? {
            ends.entry(partition)
                .and_modify(|end| *end = offset.min(*end));
        }
    }
    if is_committed && exits {
        report_open_transactions(&mut reader, args.topic.name(), &wanted)?;
    }
    let client = reader.client.sibling();
    let decoding = args.decode.then(|| {
        Decoding::new(
            Some(args.topic.name()),
            Box::new(move || Ok(client.sibling())),
        )
    });
    let sink = Sink::new(args.output, format, args.topic.name(), decoding);
    let count = args.count.and_then(|count| usize::try_from(count).ok());
    let count = count.unwrap_or(usize::MAX);
    if let Some(group) = &args.share {
        return share::run(reader, group, sink, count, exits.then_some(ends));
    }
    if let Some(group) = &args.group {
        let member = reader.member_of(group);
        let printer = Printer {
            reader,
            handoff: Arc::new(Handoff::new(sink)),
            start,
            ends,
            exits_at_end: exits,
            left: count,
            written: Offsets::new(),
        };
        return membership::run(member, printer);
    }
    let positions = reader.start_positions(&wanted, start, &ends)?;
    let ends = exits.then_some(ends);
    if copy(&mut reader, Range { positions, ends }, count, sink)? == 0 && count > 0 {
        explain_nothing(start);
    }
    Ok(())
}

/// Reports the partitions in which an open transaction holds back records.
fn report_open_transactions(
    reader: &mut Reader,
    topic: &str,
    partitions: &[i32],
) -> Result<(), Failure> {
    let high = reader.offsets(partitions, OffsetSpec::End)?;
    // Read second, so that records written in between are not taken for held back.
    for (index, stable) in reader.offsets(partitions, OffsetSpec::LastStable)? {
        if high.get(&index).is_some_and(|high| stable < *high) {
            output::note(&format!(
                "{topic}-{index}: a transaction is open at offset {stable}; later records are not \
                 shown"
            ));
        }
    }
    Ok(())
}

/// Writes at most `count` records of `range` to `sink`, and returns their number.
fn copy(
    reader: &mut Reader,
    mut range: Range,
    count: usize,
    mut sink: Sink,
) -> Result<usize, Failure> {
    let mut left = count;
    while left > 0
        && let Some(fetched) = reader.poll(&mut range)?
    {
        for found in fetched {
            for record in found.records.iter().take(left) {
                sink.write(found.partition, record)?;
                left -= 1;
            }
        }
        sink.flush()?;
    }
    sink.end()?;
    Ok(count - left)
}

/// Says why `--exit` ended the command before any record.
fn explain_nothing(start: StartPosition) {
    let why = match start {
        StartPosition::Named(OffsetSpec::Start) => return,
        StartPosition::Named(OffsetSpec::End) => {
            "consume starts at the end of the topic by default, and -e stops there"
        }
        _ => "there is none between the position of --offset or --since and the end of the topic",
    };
    output::note(&format!(
        "No records: {why}. Use `--offset start` to read from the beginning."
    ));
}
