//! The JSON lines of `highwater log dump`, one object per line. Specified in `docs/cli.md`.
//!
//! Every function fails only if writing to `out` does. Keys and values are encoded in pieces, so
//! a line takes no memory of its size.

use std::fmt::{self, Write as _};
use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use highwater_types::TopicId;

use crate::{Batch, Fault, Record, Summary, TimestampType};

/// Writes the lines of one partition, or of the files beside the partitions.
pub struct JsonLines {
    /// The `topic` and `partition` members.
    members: String,
}

impl JsonLines {
    /// For a topic and partition; with `None`, both are null.
    #[must_use]
    pub fn new(partition: Option<(&str, u32)>) -> Self {
        let members = match partition {
            Some((topic, number)) => format!(r#""topic":{},"partition":{number}"#, Quoted(topic)),
            None => r#""topic":null,"partition":null"#.to_owned(),
        };
        Self { members }
    }

    /// Writes the `partition` line.
    pub fn partition(
        &self,
        out: &mut dyn Write,
        topic_id: Option<TopicId>,
        summary: &Summary,
    ) -> io::Result<()> {
        self.begin(out, "partition")?;
        match topic_id {
            Some(id) => write!(out, r#","topic_id":"{}""#, URL_SAFE_NO_PAD.encode(id.0))?,
            None => write!(out, r#","topic_id":null"#)?,
        }
        write!(
            out,
            r#","log_start":{},"log_end":{},"last_stable":{},"epochs":["#,
            summary.log_start.0, summary.log_end.0, summary.last_stable.0
        )?;
        for (index, entry) in summary.epochs.iter().enumerate() {
            write!(out, "{}[{},{}]", comma(index), entry.epoch.0, entry.start.0)?;
        }
        write!(out, r#"],"aborted":["#)?;
        for (index, aborted) in summary.aborted.iter().enumerate() {
            let (first, marker) = (aborted.first_offset.0, aborted.marker_offset.0);
            let id = aborted.producer_id.0;
            write!(out, "{}[{id},{first},{marker}]", comma(index))?;
        }
        writeln!(out, "]}}")
    }

    /// Writes a `batch` line. `magic` and `compression` are written only if `is_kafka_file`.
    pub fn batch(
        &self,
        out: &mut dyn Write,
        batch: &Batch<'_>,
        is_kafka_file: bool,
    ) -> io::Result<()> {
        let header = &batch.header;
        self.begin(out, "batch")?;
        let (file, position, size) = (Quoted(batch.file), batch.position.0, batch.raw.len());
        write!(out, r#","file":{file},"position":{position},"size":{size}"#)?;
        let (base, last) = (batch.base_offset().0, batch.last_offset().0);
        write!(out, r#","base_offset":{base},"last_offset":{last}"#)?;
        if is_kafka_file {
            let (magic, codec) = (batch.magic, batch.codec.name());
            write!(out, r#","magic":{magic},"compression":"{codec}""#)?;
        }
        let (timestamps, epoch) = (batch.timestamp_type().name(), header.leader_epoch);
        write!(
            out,
            r#","timestamp_type":"{timestamps}","leader_epoch":{epoch}"#
        )?;
        write!(
            out,
            r#","producer_id":{},"producer_epoch":{},"base_sequence":{}"#,
            header.producer_id, header.producer_epoch, header.base_sequence
        )?;
        let (transactional, control) = (batch.is_transactional(), batch.is_control());
        write!(
            out,
            r#","transactional":{transactional},"control":{control}"#
        )?;
        match batch.delete_horizon() {
            Some(horizon) => write!(out, r#","delete_horizon":{horizon}"#)?,
            None => write!(out, r#","delete_horizon":null"#)?,
        }
        writeln!(out, r#","count":{}}}"#, header.record_count)
    }

    /// Writes a `record` line. `more` is empty, or further members with a leading comma.
    pub fn record(
        &self,
        out: &mut dyn Write,
        record: &Record<'_>,
        timestamp_type: TimestampType,
        more: &str,
    ) -> io::Result<()> {
        self.begin(out, "record")?;
        write!(
            out,
            r#","offset":{},"timestamp":{},"timestamp_type":"{}","key":"#,
            record.offset.0,
            record.timestamp,
            timestamp_type.name()
        )?;
        write_base64(out, record.key)?;
        out.write_all(br#","value":"#)?;
        write_base64(out, record.value)?;
        out.write_all(br#","headers":["#)?;
        for (index, (key, value)) in record.headers.enumerate() {
            write!(out, "{}[", comma(index))?;
            write_base64(out, Some(key))?;
            out.write_all(b",")?;
            write_base64(out, value)?;
            out.write_all(b"]")?;
        }
        writeln!(out, "]{more}}}")
    }

    /// Writes a `fault` line.
    pub fn fault(&self, out: &mut dyn Write, fault: &Fault) -> io::Result<()> {
        self.begin(out, "fault")?;
        writeln!(
            out,
            r#","file":{},"position":{},"fault":"{}","class":"{}"}}"#,
            Quoted(&fault.file),
            fault.position.0,
            fault.kind.name(),
            fault.class.name()
        )
    }

    fn begin(&self, out: &mut dyn Write, kind: &str) -> io::Result<()> {
        write!(out, r#"{{"kind":"{kind}",{}"#, self.members)
    }
}

fn comma(index: usize) -> &'static str {
    if index == 0 { "" } else { "," }
}

fn write_base64(out: &mut dyn Write, bytes: Option<&[u8]>) -> io::Result<()> {
    let Some(bytes) = bytes else {
        return out.write_all(b"null");
    };
    out.write_all(b"\"")?;
    let mut text = [0; 1024];
    // A multiple of three bytes encodes without padding.
    for piece in bytes.chunks(text.len() / 4 * 3) {
        let len = STANDARD.encode_slice(piece, &mut text);
        out.write_all(&text[..len.expect("three bytes take four characters")])?;
    }
    out.write_all(b"\"")
}

/// A JSON string.
struct Quoted<'a>(&'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for character in self.0.chars() {
            match character {
                '"' | '\\' => write!(f, "\\{character}")?,
                ..' ' => write!(f, "\\u{:04x}", u32::from(character))?,
                _ => f.write_char(character)?,
            }
        }
        f.write_char('"')
    }
}
