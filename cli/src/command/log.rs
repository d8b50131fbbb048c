//! `highwater log`: dump and verify; the other subcommands are in `log/`. They need no broker, and
//! only `repair` modifies files.

mod diff;
mod mqtt;
mod repair;
mod scrub;

use std::fmt::Write as _;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use clap::{Args, Subcommand, ValueEnum};
use highwater_protocol_kafka::batch::{self, Codec, WireRecord};
use highwater_record::{
    BatchFacts, BatchKind, FrameView, Headers, SegmentHeader, StoredBatch, TransactionOutcome,
};
use highwater_runtime::DiskErrorKind;
use highwater_types::Offset;
use serde_json::{Value, json};

use super::failure::{Failure, exit};
use super::jsonl;
use super::output::{self, Output};
use crate::inspect::{self, Logs, LogsError, Part, SegmentFile};
use crate::sealed::LogStarts;
use highwater_real_runtime::disk::OpenError;
use highwater_real_runtime::time;

const EXAMPLES: &str = "\
Examples:
  highwater log verify highwater-data
  highwater log dump highwater-data/orders-0 --records

All commands except `repair` are safe to run while a broker is using the directory.";

const DUMP_EXAMPLES: &str = "\
Examples:
  highwater log dump highwater-data/orders-0
  highwater log dump highwater-data/orders-0 --records
  highwater log dump highwater-data -o jsonl | jq 'select(.producer_id != null)'";

const VERIFY_EXAMPLES: &str = "\
Examples:
  highwater log verify highwater-data
  highwater log verify highwater-data/orders-0
  highwater log verify highwater-data -o json | jq '.damage'

Exit code 6 if corruption is found. A torn tail in the last segment is not corruption: none of it
was acknowledged at durability=fsync, and the next startup truncates it.";

/// The `log` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum LogCommand {
    /// Print the segments, batches and records in a directory.
    #[command(after_help = DUMP_EXAMPLES)]
    Dump(DumpArgs),
    /// Verify all checksums and offsets in a directory.
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify(VerifyArgs),
    /// Compare the replicas in two directories.
    #[command(after_help = diff::EXAMPLES)]
    Diff(diff::DiffArgs),
    /// Check sealed segments against the checksums in the cluster metadata.
    #[command(after_help = scrub::EXAMPLES)]
    Scrub(scrub::ScrubArgs),
    /// Replace corrupt sealed segments with copies from another broker's directory.
    #[command(after_help = repair::EXAMPLES)]
    Repair(repair::RepairArgs),
}

/// Arguments of `log dump`.
#[derive(Args)]
pub struct DumpArgs {
    /// A data directory or a partition directory.
    directory: PathBuf,
    /// Also print the records of each batch, with the MQTT fields of those from MQTT clients.
    #[arg(long)]
    records: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: DumpOutput,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DumpOutput {
    /// A human-readable table.
    Table,
    /// One JSON object per batch.
    #[value(alias = "json")]
    Jsonl,
}

/// Arguments of `log verify`.
#[derive(Args)]
pub struct VerifyArgs {
    /// A data directory or a partition directory.
    directory: PathBuf,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Runs a log command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: LogCommand) -> Result<(), Failure> {
    match command {
        LogCommand::Dump(args) => dump(&args),
        LogCommand::Verify(args) => verify(&args),
        LogCommand::Diff(args) => diff::run(&args),
        LogCommand::Scrub(args) => scrub::run(&args),
        LogCommand::Repair(args) => repair::run(&args),
    }
}

/// Rejects a parent directory of several data directories, and suggests one of them.
fn reject_cluster_directory(dir: &Path) -> Result<(), Failure> {
    let Some(one) = inspect::data_directory_in(dir) else {
        return Ok(());
    };
    Err(Failure::failed(format!(
        "{} is not a data directory, but contains some. Specify one of them, such as {}.",
        dir.display(),
        one.display()
    )))
}

fn open(dir: &Path) -> Result<Logs, Failure> {
    reject_cluster_directory(dir)?;
    Logs::open(dir).map_err(|error| {
        let text = match &error {
            // The error's own message mentions a flag that only `start` has.
            LogsError::Open(
                OpenError::Failed { why, .. } | OpenError::PermissionDenied { why, .. },
            ) => {
                let dir = dir.display();
                format!(
                    "cannot read {dir}: {why}. Specify a data directory, or a partition \
                     directory such as highwater-data/orders-0."
                )
            }
            other => other.to_string(),
        };
        Failure::failed(text)
    })
}

fn dump(args: &DumpArgs) -> Result<(), Failure> {
    let logs = open(&args.directory)?;
    let mut out = BufWriter::new(io::stdout().lock());
    for segment in logs.segments() {
        let bytes = match logs.read(segment) {
            Err(error) if error.kind == DiskErrorKind::NotFound => continue,
            read => read.map_err(|error| Failure::failed(error.to_string()))?,
        };
        if args.output == DumpOutput::Table {
            let state = if segment.is_sealed {
                "sealed"
            } else {
                "active"
            };
            let (partition, number, len) = (&segment.partition, segment.number, bytes.len());
            writeln!(out, "{partition}  segment {number}  {state}  {len} bytes")?;
        }
        for part in inspect::parts(&bytes, segment.seed) {
            match args.output {
                DumpOutput::Table => out.write_all(to_text(&part, args.records).as_bytes())?,
                DumpOutput::Jsonl => writeln!(out, "{}", to_json(segment, &part, args.records))?,
            }
        }
    }
    out.flush()?;
    Ok(())
}

fn to_text(part: &Part<'_>, with_records: bool) -> String {
    match part {
        Part::Header(header) => format!(
            "  {:>10}  header  starts at offset {}, created {}\n",
            0,
            header.start_offset,
            time::rfc3339(header.created_ms)
        ),
        Part::Tail { at, len } => format!("  {:>10}  tail  {len} bytes (incomplete batch)\n", at.0),
        Part::Corruption(corrupt) => {
            format!("  {:>10}  CORRUPT  {}\n", corrupt.at.0, corrupt.reason)
        }
        Part::Batch(batch) => {
            let facts = &batch.head.facts;
            let (base, end) = (batch.head.base_offset(), batch.head.end_offset());
            let count = output::count(inspect::record_count(batch), "record");
            let len = batch.head.len();
            let (kind, at) = (kind_name(facts.kind), batch.at.0);
            let mut text = format!("  {at:>10}  {kind}  [{base}, {end})  {count}  {len} bytes");
            let _ = write!(text, "  epoch {}", facts.leader_epoch);
            if facts.kind != BatchKind::Placeholder {
                let _ = write!(text, "  {}", time::rfc3339(facts.max_timestamp));
            }
            if let Some(horizon) = facts.delete_horizon {
                let _ = write!(text, "  delete horizon {}", time::rfc3339(horizon));
            }
            if let Some(producer) = facts.producer {
                let (id, epoch, sequence) =
                    (producer.id.0, producer.epoch.0, producer.base_sequence);
                let _ = write!(text, "  producer {id}/{epoch} sequence {sequence}");
            }
            if let Some(role) = transaction_role(facts) {
                let _ = write!(text, "  {role}");
            }
            if let Some(codec) = codec_name(facts.attributes) {
                let _ = write!(text, "  sent with {codec}");
            }
            text.push('\n');
            if let Err(corrupt) = batch.verify() {
                let _ = writeln!(text, "  {:>10}  CORRUPT  {}", corrupt.at.0, corrupt.reason);
            } else if with_records && facts.marker.is_none() {
                for (record, frame) in records(batch) {
                    text.push_str(&record_to_text(&record, &frame));
                }
            }
            text
        }
    }
}

fn record_to_text(record: &WireRecord, frame: &FrameView<'_>) -> String {
    let show = |bytes: &Option<bytes::Bytes>| match bytes {
        None => "null".to_owned(),
        Some(bytes) => format!("{:?}", String::from_utf8_lossy(bytes)),
    };
    let (key, value) = (show(&record.key), show(&record.value));
    let time = time::rfc3339(record.timestamp);
    let mut text = format!("{:>12}  {}  {time}  {key}  {value}", "", record.offset);
    // The stored headers, without those that the MQTT fields add for consumers.
    let headers = Headers::new(frame.headers).count() as u64;
    if headers > 0 {
        let _ = write!(text, "  {}", output::count(headers, "header"));
    }
    if let Some(fields) = frame.mqtt() {
        let _ = write!(text, "  {}", mqtt::to_text(&fields));
    }
    text + "\n"
}

fn to_json(segment: &SegmentFile, part: &Part<'_>, with_records: bool) -> Value {
    let place = |what: &str, at: u64| json!({"partition": segment.partition, "segment": segment.number, "what": what, "position": at});
    let with = |mut value: Value, more: Value| {
        if let (Value::Object(fields), Value::Object(more)) = (&mut value, more) {
            fields.extend(more);
        }
        value
    };
    match part {
        Part::Header(header) => with(
            place("header", 0),
            json!({
                "topic_id": header.topic_id.uuid().to_string(),
                "start_offset": header.start_offset.0,
                "created_ms": header.created_ms,
            }),
        ),
        Part::Tail { at, len } => with(place("tail", at.0), json!({"bytes": len})),
        Part::Corruption(corrupt) => with(
            place("damage", corrupt.at.0),
            json!({"why": corrupt.reason.to_string()}),
        ),
        Part::Batch(batch) => {
            let facts = &batch.head.facts;
            let value = with(
                place(kind_name(facts.kind), batch.at.0),
                json!({
                    "base_offset": batch.head.base_offset().0,
                    "end_offset": batch.head.end_offset().0,
                    "records": inspect::record_count(batch),
                    "bytes": batch.head.len(),
                    "leader_epoch": facts.leader_epoch.0,
                    "max_timestamp": facts.max_timestamp,
                    "attributes": facts.attributes,
                    "producer_id": facts.producer.map(|producer| producer.id.0),
                    "producer_epoch": facts.producer.map(|producer| producer.epoch.0),
                    "base_sequence": facts.producer.map(|producer| producer.base_sequence),
                    "transaction": transaction_role(facts),
                    "damage": batch.verify().err().map(|corrupt| corrupt.to_string()),
                }),
            );
            if !with_records || batch.verify().is_err() {
                return value;
            }
            let (topic, partition) = segment.partition.rsplit_once('-').unwrap_or_default();
            let partition = partition.parse().unwrap_or(-1);
            let one = |(record, frame): (WireRecord, FrameView<'_>)| {
                let mut json = jsonl::write(topic, partition, &record);
                if let Some(fields) = frame.mqtt() {
                    json["mqtt"] = mqtt::to_json(&fields);
                }
                json
            };
            let list: Vec<Value> = records(batch).into_iter().map(one).collect();
            with(value, json!({"content": list}))
        }
    }
}

/// The records of a batch as a consumer receives them, each with its frame. A placeholder batch has
/// none.
fn records<'a>(stored: &StoredBatch<'a>) -> Vec<(WireRecord, FrameView<'a>)> {
    let mut wire = BytesMut::new();
    let from = stored.head.base_offset();
    // The caller has verified the batch, so it can be encoded and read back.
    if batch::encode(stored, from, usize::MAX, &mut wire).is_err() {
        return Vec::new();
    }
    let batches = batch::read(&wire).unwrap_or_default();
    batches
        .into_iter()
        .flat_map(|batch| batch.records)
        .zip(stored.frames().flatten())
        .collect()
}

/// The outcome of a transaction marker, or `transactional` for a batch that needs one.
fn transaction_role(facts: &BatchFacts) -> Option<&'static str> {
    match facts.marker.map(|marker| marker.outcome) {
        Some(TransactionOutcome::Commit) => Some("COMMIT"),
        Some(TransactionOutcome::Abort) => Some("ABORT"),
        None => facts.transactional_producer().map(|_| "transactional"),
    }
}

fn kind_name(kind: BatchKind) -> &'static str {
    match kind {
        BatchKind::Records => "batch",
        BatchKind::Control => "control",
        BatchKind::Placeholder => "placeholder",
        BatchKind::SegmentHeader => "header",
    }
}

/// The codec that the producer used; the log stores the records uncompressed.
fn codec_name(attributes: u16) -> Option<&'static str> {
    let codec = Codec::from_wire(attributes)?;
    (codec != Codec::None).then(|| codec.name())
}

fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let logs = open(&args.directory)?;
    let log_starts = LogStarts::read(logs.disk());
    let (mut rows, mut json, mut damage) = (Vec::new(), Vec::new(), Vec::new());
    let mut end: Option<(&str, Option<Offset>)> = None;
    for segment in logs.segments() {
        let before = end.filter(|(partition, _)| *partition == segment.partition);
        let start = before.and_then(|(_, end)| end);
        let verdict = match logs.read(segment) {
            Ok(bytes) => {
                let next = logs.next_start(segment);
                let mut verdict = inspect::verify(segment, &bytes, start, next);
                verdict.corruption.extend(misplaced(segment, &bytes));
                if before.is_none() {
                    verdict
                        .corruption
                        .extend(missing_head(&log_starts, segment, &bytes));
                }
                verdict
            }
            // A running broker deleted or merged the segment after the directory was listed.
            Err(error) if error.kind == DiskErrorKind::NotFound => {
                end = before.map(|(partition, _)| (partition, None));
                continue;
            }
            Err(error) => inspect::Verdict {
                corruption: vec![error.to_string()],
                ..Default::default()
            },
        };
        end = Some((&segment.partition, verdict.end));
        damage.extend(
            verdict
                .corruption
                .iter()
                .map(|why| format!("{}: {why}", segment.path)),
        );
        rows.push(vec![
            segment.partition.clone(),
            segment.number.to_string(),
            verdict.batches.to_string(),
            verdict.records.to_string(),
            verdict.bytes.to_string(),
            verdict.torn_bytes.to_string(),
            if verdict.corruption.is_empty() {
                "good"
            } else {
                "CORRUPT"
            }
            .to_owned(),
        ]);
        json.push(json!({
            "partition": segment.partition,
            "segment": segment.number,
            "batches": verdict.batches,
            "records": verdict.records,
            "bytes": verdict.bytes,
            "torn_bytes": verdict.torn_bytes,
            "end_offset": verdict.end.map(|end| end.0),
            "damage": verdict.corruption,
        }));
    }
    let header = [
        "partition",
        "segment",
        "batches",
        "records",
        "bytes",
        "torn",
        "verdict",
    ];
    output::print(
        args.output,
        &json!({"segments": json, "damage": damage}),
        &header,
        &rows,
    )?;
    if damage.is_empty() {
        return Ok(());
    }
    let what = damage.join("\n  ");
    let message = format!(
        "the logs in {} are corrupt:\n  {what}\nThe broker serves all records before the \
         corruption. In a cluster, a running broker repairs corrupt data from another replica when \
         a client reads it; for a stopped broker, `highwater log repair` repairs sealed segments. \
         Otherwise restore the file from a backup, or delete and recreate the topic.",
        args.directory.display()
    );
    Err(Failure {
        code: exit::CORRUPT,
        message,
    })
}

/// Reports records missing between the log start offset and `first`, the log's first segment.
/// `bytes` is the segment's content.
fn missing_head(log_starts: &LogStarts, first: &SegmentFile, bytes: &[u8]) -> Option<String> {
    let header = SegmentHeader::decode(bytes).ok()??;
    let of = (header.topic_id, header.partition);
    let (start, found) = match log_starts.of(directory_of(&first.path), of) {
        Ok(start) => (start?, header.start_offset),
        Err(error) => return Some(error.to_string()),
    };
    (start < found).then(|| {
        format!("the log starts at offset {start}, and the records [{start}, {found}) are missing")
    })
}

/// Reports a segment that is in another partition's directory. A partition directory passed
/// directly is not checked: it may be a copy with any name.
fn misplaced(segment: &SegmentFile, bytes: &[u8]) -> Option<String> {
    let found = SegmentHeader::decode(bytes).ok()??.partition;
    let named: u32 = directory_of(&segment.path)
        .rsplit_once('-')?
        .1
        .parse()
        .ok()?;
    (found != named).then(|| format!("segment belongs to partition {found} and is not served here"))
}

/// The directory part of a segment's path; empty if the file is directly in the inspected
/// directory.
fn directory_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}
