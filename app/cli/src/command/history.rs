//! `highwater history`: writes the stored messages of a range of time to standard output.

use std::io;
use std::time::Instant;

use clap::{Args, ValueEnum};
use highwater_client::kafka::OffsetSpec;
use highwater_history::{
    Export, HistoryError, HistoryQuery, HistorySource, Phase, Reader, Refusal, RowFormat,
};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use super::failure::{Failure, exit};
use super::progress::PRINT_INTERVAL;
use super::start_position::{self, StartPosition};
use super::{Bootstrap, mqtt_args, output, terminal};

const EXAMPLES: &str = "\
Examples:
  highwater history 'plant/+/temp' --since 1h
  highwater history 'plant/+/temp' --since 2027-01-05T14:00 --until 2027-01-05T15:00 -o csv --field value
  highwater history --topic orders --key o-17 --field status --field customer.name

The rows are in time order. Avro, Protobuf, JSON Schema and Sparkplug B are decoded. A field is a path
into JSON, with dots between its steps; `value` also stands for a payload that is not an object.

The exit code is 0 only if the result is complete. If rows were written before a failure, a last line
follows that is neither valid CSV nor JSON.";

/// The memory in which records are sorted.
const SORT_BYTES: usize = 64 << 20;

/// Arguments of `history`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct HistoryArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// MQTT topic filters: + matches one level, and # all remaining levels.
    #[arg(value_name = "FILTER", required_unless_present = "topic", value_parser = mqtt_args::topic_filter)]
    filters: Vec<String>,
    /// Read this Kafka topic instead.
    #[arg(short, long, conflicts_with = "filters")]
    topic: Option<String>,
    /// Only the records of --topic with this key; may be repeated.
    #[arg(
        short,
        long = "key",
        value_name = "KEY",
        requires = "topic",
        conflicts_with = "filters"
    )]
    keys: Vec<String>,
    /// The start: earliest, an age such as 15m, a time such as 2026-11-30T10:00 (UTC unless it has an
    /// offset), or milliseconds since 1970.
    #[arg(long, value_name = "TIME", default_value = "earliest", value_parser = start_position::since)]
    since: StartPosition,
    /// The end, exclusive, in the same forms [default: the last stored message].
    #[arg(long, value_name = "TIME", value_parser = start_position::until)]
    until: Option<i64>,
    /// A column in place of the whole payload; may be repeated.
    #[arg(short, long = "field", value_name = "PATH")]
    fields: Vec<String>,
    /// Only the messages whose name or payload, stored or decoded, contains this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "jsonl")]
    output: Style,
}

#[derive(Clone, Copy, ValueEnum)]
enum Style {
    /// One JSON object per line.
    Jsonl,
    /// Comma-separated values with a header.
    Csv,
}

pub(super) fn run(args: HistoryArgs) -> Result<(), Failure> {
    super::consume::check_writable()?;
    let query = HistoryQuery {
        source: match args.topic {
            Some(topic) => HistorySource::Kafka {
                topic,
                keys: args.keys.into_iter().map(Into::into).collect(),
            },
            None => HistorySource::Mqtt(args.filters),
        },
        since_ms: match args.since {
            StartPosition::Named(OffsetSpec::AtTime(ms)) => ms,
            _ => i64::MIN,
        },
        until_ms: args.until.unwrap_or(i64::MAX),
    };
    let format = match args.output {
        Style::Jsonl => RowFormat::Jsonl,
        Style::Csv => RowFormat::Csv,
    };
    let export = Export::new(format, &query.source, &args.fields)?;
    let mut meter = Meter::new();
    let reader = Reader {
        client: args.bootstrap.connect()?,
        query,
        search: args.search.unwrap_or_default(),
        bytes_max: SORT_BYTES,
        progress: Box::new(move |phase, done, total| {
            meter.show(phase, done, total);
            Ok(())
        }),
    };
    let summary = export.run(reader, &mut terminal::raw_stdout().lock())?;
    if summary.count == 0 {
        output::note(
            "No stored message matches in this range of time. Times are in UTC unless they have an offset.",
        );
    }
    if let Some(why) = summary.first_failure {
        let messages = output::count(summary.undecoded_count, "message");
        output::note(&format!("{messages} had an error. The first: {why}"));
    }
    Ok(())
}

/// Shows the progress on standard error: as a bar on a terminal, and else as a line now and then.
struct Meter {
    bar: ProgressBar,
    printed_at: Instant,
}

impl Meter {
    fn new() -> Self {
        let style = ProgressStyle::with_template("{msg} [{bar:24}] {percent:>3}%")
            .expect("the template is valid");
        Self {
            bar: ProgressBar::new(1)
                .with_style(style.progress_chars("=> "))
                .with_finish(ProgressFinish::AndClear),
            printed_at: Instant::now(),
        }
    }

    fn show(&mut self, phase: Phase, done: u64, total: u64) {
        let verb = match phase {
            Phase::Searching => "searching",
            Phase::Reading => "writing",
        };
        if phase == Phase::Reading && io::IsTerminal::is_terminal(&terminal::raw_stdout()) {
            self.bar.finish_and_clear();
        } else if !self.bar.is_hidden() {
            self.bar.update(|state| {
                state.set_len(total);
                state.set_pos(done);
            });
            self.bar.set_message(verb);
        } else if self.printed_at.elapsed() >= PRINT_INTERVAL {
            let percent = 100 * u128::from(done) / u128::from(total.max(1));
            output::note(&format!("{verb}: {percent} %"));
            self.printed_at = Instant::now();
        }
    }
}

impl From<HistoryError> for Failure {
    fn from(error: HistoryError) -> Self {
        let code = match error {
            HistoryError::Client(error) => return error.into(),
            HistoryError::Output(error) => return error.into(),
            HistoryError::Refused(Refusal::Invalid(_)) => exit::USAGE,
            HistoryError::Refused(Refusal::Denied(_)) => exit::NOT_AUTHORISED,
            HistoryError::Refused(Refusal::NotFound(_)) | HistoryError::Lookup(_) => exit::FAILED,
        };
        let message = error.to_string();
        Self { code, message }
    }
}
