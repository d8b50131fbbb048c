//! `highwater consume`: writes the records of a topic to standard output.

mod reader;
mod sink;
mod style;

use std::io::{self, Write};

use clap::Args;

use super::Bootstrap;
use super::failure::Failure;
use super::format::Format;
use super::place::{self, StartPosition};
use crate::client::{Isolation, OffsetSpec};
use reader::{Range, Reader};
use sink::Sink;
use style::{Style, StyleParser};

const EXAMPLES: &str = "\
Examples:
  highwater consume greetings --offset start            everything, then wait for more
  highwater consume greetings --offset -10 -e           the last 10 of each partition, then stop
  highwater consume orders --offset @-1h                the last hour, then wait for more
  highwater consume orders --offset start -o jsonl -e   one JSON object per line
  highwater consume orders --offset start --committed   skip aborted transactions
  highwater consume orders --offset @2026-11-30T10:00 -f '%D %p/%o %k: %v\\n'

--offset accepts start, end, OFFSET, -COUNT (records before the end) or @TIME. TIME is RFC 3339 in
UTC, a relative time such as -1h, or milliseconds since 1970.";

/// Arguments of `consume`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct ConsumeArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic.
    topic: String,
    /// Start position [default: end].
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, value_parser = place::parse)]
    offset: Option<StartPosition>,
    /// Output format.
    #[arg(short, long, default_value = "lines", value_parser = StyleParser)]
    #[arg(allow_negative_numbers = true)]
    output: Style,
    /// Consume only these partitions; may be repeated.
    #[arg(short, long = "partition", value_name = "PARTITION")]
    partitions: Vec<i32>,
    /// Stop after this many records.
    #[arg(short = 'n', long)]
    count: Option<u64>,
    /// Exit on reaching the end offsets as of the start of the command.
    #[arg(short, long)]
    exit: bool,
    /// Read with isolation.level=read_committed: skip aborted records, and treat the start of the
    /// oldest open transaction (the last stable offset) as the end of a partition.
    #[arg(long)]
    committed: bool,
    /// Record format: %t topic, %p partition, %o offset, %k key, %v value, %h headers, %T timestamp
    /// in milliseconds, %D date, %K key length, %V value length.
    #[arg(short, long)]
    format: Option<String>,
    /// Same as `--offset start`, for users of Kafka's console consumer.
    #[arg(long, hide = true)]
    from_beginning: bool,
    /// Accepted only to explain that `consume` does not join a group.
    #[arg(long, hide = true)]
    group: Option<String>,
}

/// Runs `consume`.
///
/// # Errors
/// See [`Failure`].
pub fn run(args: &ConsumeArgs) -> Result<(), Failure> {
    if let Some(group) = &args.group {
        return Err(Failure::usage(format!(
            "`consume` does not join a consumer group: it reads every partition from the position \
             given by --offset and commits no offsets. Use `highwater group describe {group}` to \
             see the group's offsets, and `highwater group reset` to change them."
        )));
    }
    let start = args
        .from_beginning
        .then_some(StartPosition::Named(OffsetSpec::Start));
    let place = args.offset.or(start);
    let format = args.format.as_deref().map(Format::parse).transpose()?;
    let (isolation, end) = if args.committed {
        (Isolation::ReadCommitted, OffsetSpec::LastStable)
    } else {
        (Isolation::ReadUncommitted, OffsetSpec::End)
    };
    let mut reader = Reader::new(args.bootstrap.connect()?, &args.topic, isolation)?;
    let wanted = if args.partitions.is_empty() {
        reader.partitions()
    } else {
        args.partitions.clone()
    };
    let ends = reader.offsets(&wanted, end)?;
    let positions = match place {
        None | Some(StartPosition::Named(OffsetSpec::End)) => ends.clone(),
        Some(StartPosition::Named(spec)) => reader.offsets(&wanted, spec)?,
        Some(StartPosition::BeforeEnd(count)) => reader.before_end(&ends, count)?,
        Some(StartPosition::At(offset)) => {
            // Fail before any output is written.
            reader.check_in_range(&wanted, offset)?;
            wanted.iter().map(|index| (*index, offset)).collect()
        }
    };
    if args.committed && args.exit {
        let high = reader.offsets(&wanted, OffsetSpec::End)?;
        // Read again, so that records written since the first request are not taken for held back.
        for (index, stable) in reader.offsets(&wanted, OffsetSpec::LastStable)? {
            if high.get(&index).is_some_and(|high| stable < *high) {
                let topic = &args.topic;
                let text = format!("{topic}-{index}: a transaction is open at offset {stable}");
                let _ = writeln!(io::stderr(), "{text}; later records are not shown");
            }
        }
    }
    let ends = args.exit.then_some(ends);
    let sink = Sink::new(args.output, format, &args.topic);
    let count = args.count.unwrap_or(u64::MAX);
    copy(&mut reader, Range { positions, ends }, count, sink)
}

/// Writes at most `count` records of `range` to `sink`.
fn copy(reader: &mut Reader, mut range: Range, count: u64, mut sink: Sink) -> Result<(), Failure> {
    let mut left = usize::try_from(count).unwrap_or(usize::MAX);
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
    Ok(sink.end()?)
}
