//! The text form of `log dump`.

use std::fmt::Write as _;
use std::io::{self, Write};

use highwater_kafka_log::{Batch, Record, Summary, TimestampType};
use highwater_log::{Part, Tail};
use highwater_protocol_kafka::batch::Codec;
use highwater_real_runtime::time;
use highwater_record::{
    BatchFacts, BatchKind, FrameView, Headers, StoredBatch, TransactionOutcome,
};
use highwater_tools::verify::record_count;

use super::super::output;
use super::mqtt;

/// How much of a key or value is shown. The JSON form has all of it.
const SHOWN_BYTES_MAX: usize = 1 << 20;

/// Writes the lines about a partition as a whole.
pub(super) fn summary(out: &mut dyn Write, name: &str, summary: &Summary) -> io::Result<()> {
    let (start, end, stable) = (summary.log_start, summary.log_end, summary.last_stable);
    write!(
        out,
        "{name}  offsets [{start}, {end})  last stable {stable}"
    )?;
    for (index, entry) in summary.epochs.iter().enumerate() {
        let label = if index == 0 { "  epochs" } else { "" };
        write!(out, "{label} {}@{}", entry.epoch, entry.start)?;
    }
    let aborted = summary.aborted.len() as u64 + summary.aborted_omitted_count;
    for (count, noun) in [
        (aborted, "aborted transaction"),
        (summary.open.len() as u64, "open transaction"),
    ] {
        if count > 0 {
            write!(out, "  {}", output::count(count, noun))?;
        }
    }
    writeln!(out)
}

/// The line of a batch of a Kafka segment.
pub(super) fn kafka_batch(batch: &Batch<'_>) -> String {
    let (header, at, len) = (&batch.header, batch.position.0, batch.raw.len());
    let kind = if batch.is_control() {
        "control"
    } else {
        "batch"
    };
    let (base, end) = (batch.base_offset(), batch.last_offset().0 + 1);
    let count = output::count(header.record_count as u64, "record");
    let mut text = format!("  {at:>10}  {kind}  [{base}, {end})  {count}  {len} bytes");
    let _ = write!(text, "  v{}", batch.magic);
    if batch.codec != Codec::None {
        let _ = write!(text, " {}", batch.codec);
    }
    if header.leader_epoch >= 0 {
        let _ = write!(text, "  epoch {}", header.leader_epoch);
    }
    if header.max_timestamp >= 0 {
        let _ = write!(text, "  {}", time::rfc3339(header.max_timestamp));
    }
    if batch.timestamp_type() == TimestampType::Append {
        text.push_str(" (append time)");
    }
    if let Some(horizon) = batch.delete_horizon() {
        let _ = write!(text, "  delete horizon {}", time::rfc3339(horizon));
    }
    if header.producer_id >= 0 {
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        let _ = write!(
            text,
            "  producer {id}/{epoch} sequence {}",
            header.base_sequence
        );
    }
    text + match batch.marker().map(|marker| marker.outcome) {
        Some(TransactionOutcome::Commit) => "  COMMIT\n",
        Some(TransactionOutcome::Abort) => "  ABORT\n",
        None if batch.is_transactional() => "  transactional\n",
        None => "\n",
    }
}

/// The line of a record; `frame` is its stored form in a Highwater segment.
pub(super) fn record(record: &Record<'_>, frame: Option<&FrameView<'_>>) -> String {
    let show = |bytes: Option<&[u8]>| match bytes {
        None => "null".to_owned(),
        Some(bytes) => {
            let (shown, rest) = bytes.split_at(bytes.len().min(SHOWN_BYTES_MAX));
            let more = if rest.is_empty() { "" } else { "..." };
            format!("{:?}{more}", String::from_utf8_lossy(shown))
        }
    };
    let (key, value) = (show(record.key), show(record.value));
    let time = match record.timestamp {
        -1 => "-".to_owned(),
        timestamp => time::rfc3339(timestamp),
    };
    let mut text = format!("{:>12}  {}  {time}  {key}  {value}", "", record.offset);
    // The stored headers, without those that the MQTT fields add for consumers.
    let headers = frame.map_or(record.headers.len(), |frame| {
        Headers::new(frame.headers).count()
    });
    if headers > 0 {
        let _ = write!(text, "  {}", output::count(headers as u64, "header"));
    }
    if let Some(fields) = frame.and_then(FrameView::mqtt) {
        let _ = write!(text, "  {}", mqtt::to_text(&fields));
    }
    text + "\n"
}

/// The line of one part of a Highwater segment.
pub(super) fn part(part: &Part<'_>) -> String {
    match part {
        Part::Header(header) => format!(
            "  {:>10}  header  starts at offset {}, created {}\n",
            0,
            header.start_offset,
            time::rfc3339(header.created_ms)
        ),
        Part::Tail(Tail { at, len, .. }) => {
            format!("  {:>10}  tail  {len} bytes (incomplete batch)\n", at.0)
        }
        Part::Corruption(corrupt) => {
            format!("  {:>10}  CORRUPT  {}\n", corrupt.at.0, corrupt.reason)
        }
        Part::Batch(batch) => stored_batch(batch),
    }
}

/// The line of a batch of a Highwater segment.
pub(super) fn stored_batch(batch: &StoredBatch<'_>) -> String {
    let facts = &batch.head.facts;
    let (base, end) = (batch.head.base_offset(), batch.head.end_offset());
    let count = output::count(record_count(batch), "record");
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
        let (id, epoch, sequence) = (producer.id.0, producer.epoch.0, producer.base_sequence);
        let _ = write!(text, "  producer {id}/{epoch} sequence {sequence}");
    }
    if let Some(role) = transaction_role(facts) {
        let _ = write!(text, "  {role}");
    }
    if let Some(codec) = codec_name(facts.attributes) {
        let _ = write!(text, "  sent with {codec}");
    }
    text.push('\n');
    text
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
