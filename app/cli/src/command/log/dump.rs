//! `highwater log dump`: the partitions, batches, records and faults of a directory.

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;

use bytes::BytesMut;
use clap::{Args, ValueEnum};
use highwater_kafka_log::json::JsonLines;
use highwater_kafka_log::{Batch, Fault, FaultClass, Faults, Start, Summary};
use highwater_log::Part;
use highwater_record::StoredBatch;
use highwater_runtime::{DiskError, DiskErrorKind};
use highwater_tools::directory::{Directory, PartitionLog};
use highwater_tools::logs::Logs;
use highwater_tools::verify::NamedSegment;
use highwater_tools::{ToolError, stored};
use highwater_types::Offset;

use super::super::failure::Failure;
use super::super::output;
use super::{mqtt, print_error, text};
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater log dump highwater-data/orders-0
  highwater log dump highwater-data/orders-0 --records
  highwater log dump /var/lib/kafka/data/orders-0 --offset 1000 --limit 10
  highwater log dump highwater-data -o json | jq 'select(.kind == \"fault\")'

Faults are printed and do not change the exit code; `highwater log verify` fails on corruption.";

/// A partition's summary takes a pass over all of it. When only some records are asked for, a
/// larger partition has none.
const SUMMARIZED_BYTES_MAX: u64 = 64 << 20;

/// Arguments of `log dump`.
#[derive(Args)]
pub struct DumpArgs {
    /// A data directory or a partition directory.
    directory: PathBuf,
    /// Also print the records of each batch, with the MQTT fields of those from MQTT clients.
    /// Implied by -o json, --offset, --timestamp and --limit.
    #[arg(long)]
    records: bool,
    /// Start each partition at its first record with at least this offset.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    offset: Option<i64>,
    /// Start each partition at its first record with at least this timestamp: milliseconds since
    /// the Unix epoch, or a UTC time such as 2026-11-30T20:17.
    #[arg(long, value_name = "TIME", value_parser = timestamp, allow_negative_numbers = true,
        conflicts_with = "offset")]
    timestamp: Option<i64>,
    /// Stop after this many records.
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: DumpOutput,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum DumpOutput {
    /// A human-readable table.
    Table,
    /// One JSON object per partition, batch, record and fault.
    #[value(alias = "jsonl")]
    Json,
}

fn timestamp(text: &str) -> Result<i64, &'static str> {
    let parsed = text
        .parse()
        .ok()
        .or_else(|| highwater_client::units::time::parse(text));
    parsed.ok_or("expected milliseconds since the Unix epoch, or a time such as 2026-11-30T20:17")
}

pub(super) fn run(args: &DumpArgs) -> Result<(), Failure> {
    super::note_tiered(&args.directory);
    let directory = Directory::open(&args.directory)?;
    let start = match (args.offset, args.timestamp) {
        (Some(offset), _) => Start::Offset(Offset::from_wire(offset).unwrap_or_default()),
        (None, Some(timestamp)) => Start::Timestamp(timestamp),
        (None, None) => Start::LogStart,
    };
    let is_partial = start != Start::LogStart || args.limit.is_some();
    let is_json = args.output == DumpOutput::Json;
    let mut dump = Dump {
        out: &mut BufWriter::with_capacity(64 << 10, terminal::stdout()),
        is_json,
        with_records: args.records || is_partial || is_json,
        remaining: args.limit.unwrap_or(u64::MAX),
        file: String::new(),
    };
    let result = match &directory {
        Directory::Highwater(logs, _) if !is_json && !is_partial => dump.segments(logs),
        _ => directory.for_each(&print_error, &mut |log| {
            dump.partition(log, start, is_partial)
        }),
    };
    dump.faults(&JsonLines::new(None), &directory.faults())?;
    dump.out.flush()?;
    Ok(result?)
}

/// Writes the `partition` line.
pub(super) fn write_summary(
    out: &mut dyn Write,
    log: &dyn PartitionLog,
    summary: &Summary,
) -> io::Result<()> {
    if summary.aborted_omitted_count > 0 {
        let ((topic, number), count) = (log.id(), summary.aborted_omitted_count);
        output::note(&format!(
            "{topic}-{number}: {count} more aborted transactions are not listed"
        ));
    }
    JsonLines::new(Some(log.id())).partition(out, log.topic_id(), summary)
}

/// Writes one line per fault: JSON with `lines`, else text.
pub(super) fn write_faults(
    out: &mut dyn Write,
    lines: Option<&JsonLines>,
    faults: &Faults,
) -> io::Result<()> {
    for fault in faults.listed() {
        match lines {
            Some(lines) => lines.fault(out, fault)?,
            None => writeln!(out, "{fault}")?,
        }
    }
    if faults.omitted_count() > 0 {
        output::note(&format!(
            "{} more faults are not listed",
            faults.omitted_count()
        ));
    }
    Ok(())
}

struct Dump<'a> {
    out: &'a mut dyn Write,
    is_json: bool,
    with_records: bool,
    /// How many more records to print.
    remaining: u64,
    /// The segment of the last batch.
    file: String,
}

impl Dump<'_> {
    /// Prints one partition. Returns whether to continue with the next.
    fn partition(
        &mut self,
        log: &dyn PartitionLog,
        start: Start,
        is_partial: bool,
    ) -> Result<bool, ToolError> {
        let lines = JsonLines::new(Some(log.id()));
        let mut known = None;
        if !is_partial || log.log_len() <= SUMMARIZED_BYTES_MAX {
            let (summary, (topic, number)) = (log.summary()?, log.id());
            if self.is_json {
                write_summary(self.out, log, &summary)?
            } else {
                text::summary(self.out, &format!("{topic}-{number}"), &summary)?
            }
            known = Some(summary.faults);
        }
        // Indexes that are known to be wrong are not used. Neither are those of a corrupt log,
        // which may lead past the position at which a scan stops.
        let is_wrong =
            |fault: &Fault| matches!(fault.class, FaultClass::Corrupt | FaultClass::Index);
        let may_seek = !known.iter().flat_map(Faults::listed).any(is_wrong);
        let met = log.visit(start, may_seek, &mut |batch, stored| {
            if self.remaining > 0 {
                self.batch(&lines, batch, stored)?;
            }
            Ok(self.remaining > 0)
        })?;
        self.faults(&lines, &known.unwrap_or(met))?;
        Ok(self.remaining > 0)
    }

    fn batch(
        &mut self,
        lines: &JsonLines,
        batch: &Batch<'_>,
        stored: Option<&StoredBatch<'_>>,
    ) -> io::Result<()> {
        if self.is_json {
            lines.batch(self.out, batch, stored.is_none())?;
        } else {
            if self.file != batch.file {
                batch.file.clone_into(&mut self.file);
                writeln!(self.out, "{}", batch.file.escape_debug())?;
            }
            let line = stored.map_or_else(|| text::kafka_batch(batch), text::stored_batch);
            self.out.write_all(line.as_bytes())?;
        }
        if self.with_records {
            self.records(lines, batch, stored)
        } else {
            Ok(())
        }
    }

    fn records(
        &mut self,
        lines: &JsonLines,
        batch: &Batch<'_>,
        stored: Option<&StoredBatch<'_>>,
    ) -> io::Result<()> {
        let mut frames = stored.map(|stored| stored.frames().flatten());
        let is_marker = batch.marker().is_some();
        for record in batch.records().take(self.remaining as usize) {
            self.remaining -= 1;
            let frames = frames.as_mut();
            let frame = frames.and_then(|frames| frames.find(|it| it.offset == record.offset));
            if self.is_json {
                let fields = frame.as_ref().and_then(|frame| frame.mqtt());
                let more = fields.map(|fields| format!(",\"mqtt\":{}", mqtt::to_json(&fields)));
                let more = more.unwrap_or_default();
                lines.record(self.out, &record, batch.timestamp_type(), &more)?;
            } else if !is_marker {
                let line = text::record(&record, frame.as_ref());
                self.out.write_all(line.as_bytes())?;
            }
        }
        Ok(())
    }

    fn faults(&mut self, lines: &JsonLines, faults: &Faults) -> io::Result<()> {
        if self.remaining > 0 {
            return write_faults(self.out, self.is_json.then_some(lines), faults);
        }
        if faults.is_corrupt() {
            output::note("warning: the log is corrupt. `highwater log verify` shows where.");
        }
        Ok(())
    }

    /// Prints everything in Highwater's segments as text, also what is not served.
    fn segments(&mut self, logs: &Logs) -> Result<(), ToolError> {
        for (partition, log) in logs.partitions() {
            for segment in log.segments() {
                self.segment(NamedSegment { partition, segment })?;
            }
        }
        Ok(())
    }

    fn segment(&mut self, named: NamedSegment<'_>) -> Result<(), ToolError> {
        let (lines, mut wire) = (JsonLines::new(None), BytesMut::new());
        let NamedSegment { partition, segment } = named;
        let failed = |error: DiskError| ToolError::failed(error.to_string());
        let mut parts = match segment.parts() {
            Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(failed)?,
        };
        let state = if segment.is_sealed() {
            "sealed"
        } else {
            "active"
        };
        let (number, len, packed) = (segment.no(), parts.plain_len(), parts.file().packed_len());
        let packed = packed.map_or(String::new(), |len| format!("  packed into {len} bytes"));
        writeln!(
            self.out,
            "{partition}  segment {number}  {state}  {len} bytes{packed}"
        )?;
        if let Some(fault) = named.layout_fault() {
            writeln!(self.out, "{fault}")?;
        }
        while let Some(part) = parts.next_part().map_err(failed)? {
            self.out.write_all(text::part(&part).as_bytes())?;
            let Part::Batch(batch) = part else { continue };
            if let Err(corrupt) = batch.verify() {
                let line = text::part(&Part::Corruption(corrupt));
                self.out.write_all(line.as_bytes())?;
            } else if self.with_records {
                for piece in stored::pieces(&batch, &mut wire) {
                    self.records(&lines, &piece, Some(&batch))?;
                }
            }
        }
        Ok(())
    }
}
