//! Writes consumed records to standard output in the requested format.

use std::io::{self, BufWriter, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_protocol_kafka::batch::WireRecord;
use highwater_real_runtime::time;
use highwater_schema::{Decoded, Decoder, Message};

use super::super::decoding::{self, Decoding};
use super::super::failure::Failure;
use super::super::format::{self, Format};
use super::super::jsonl;
use super::Style;
use crate::command::terminal;

static IS_UNWRITABLE: AtomicBool = AtomicBool::new(false);

/// Runs before `main`, by which time Rust has replaced a closed standard output with `/dev/null`.
#[used]
#[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func"))]
#[cfg_attr(not(target_os = "macos"), unsafe(link_section = ".init_array"))]
static INSPECT_AT_START: extern "C" fn() = inspect_stdout;

extern "C" fn inspect_stdout() {
    // SAFETY: F_GETFL takes no pointer, and fails if the descriptor is closed.
    let flags = unsafe { libc::fcntl(libc::STDOUT_FILENO, libc::F_GETFL) };
    let is_unwritable = flags < 0 || flags & libc::O_ACCMODE == libc::O_RDONLY;
    IS_UNWRITABLE.store(is_unwritable, Ordering::Relaxed);
}

/// Fails if standard output is closed or read-only. [`io::Stdout`] reports writes to either as
/// successful, and their records would be committed.
pub(crate) fn check_writable() -> Result<(), Failure> {
    if IS_UNWRITABLE.load(Ordering::Relaxed) {
        Err(Failure::failed(
            "standard output is closed or not writable. To discard the records, redirect it to \
             /dev/null.",
        ))
    } else {
        Ok(())
    }
}

/// A buffered, formatting writer of records.
pub(super) struct Sink {
    style: Style,
    format: Option<Format>,
    topic: String,
    out: BufWriter<io::Stdout>,
    count: u64,
    decoding: Option<Decoding>,
}

impl Sink {
    pub(super) fn new(
        style: Style,
        format: Option<Format>,
        topic: &str,
        decoding: Option<Decoding>,
    ) -> Self {
        let out = BufWriter::with_capacity(1 << 16, terminal::raw_stdout());
        Self {
            style,
            format,
            topic: topic.to_owned(),
            out,
            count: 0,
            decoding,
        }
    }

    pub(super) fn write(&mut self, partition: i32, record: &WireRecord) -> io::Result<()> {
        let Some(decoding) = &mut self.decoding else {
            return self.put(partition, record, &[]);
        };
        let name = record.key.as_deref().unwrap_or_default();
        let key = decoding.key(name)?;
        let value = decoding.value(Message {
            name,
            time_ms: record.timestamp,
            has_guid: record
                .headers
                .iter()
                .any(|header| Decoder::is_guid_header(&header.key)),
            value: record.value.as_deref().unwrap_or_default(),
        })?;
        let mut shown = record.clone();
        for (bytes, decoded) in [(&mut shown.key, &key), (&mut shown.value, &value)] {
            if let Decoded::Json { text, .. } = decoded {
                *bytes = Some(text.clone().into());
            }
        }
        self.put(partition, &shown, &[("key", &key), ("value", &value)])
    }

    /// `decoded` is empty without `--decode`.
    fn put(
        &mut self,
        partition: i32,
        record: &WireRecord,
        decoded: &[(&str, &Decoded)],
    ) -> io::Result<()> {
        let first = self.count == 0;
        self.count += 1;
        let json = || decoding::json_with(jsonl::write(&self.topic, partition, record), decoded);
        if let Some(format) = &self.format {
            return format.write(&mut self.out, &self.topic, partition, record);
        }
        match self.style {
            Style::Lines => {
                self.out.write_all(record.value.as_deref().unwrap_or(b""))?;
                self.out.write_all(b"\n")
            }
            Style::Jsonl => writeln!(self.out, "{}", json()),
            Style::Json => {
                let before = if first { "[\n" } else { ",\n" };
                write!(self.out, "{before}  {}", json())
            }
            Style::Table => {
                if first {
                    let head = ["PARTITION", "OFFSET", "TIME", "KEY", "HEADERS", "VALUE"];
                    let [a, b, c, d, e, f] = head;
                    writeln!(self.out, "{a:>9}  {b:>10}  {c:24}  {d:16}  {e:16}  {f}")?;
                }
                let text = |bytes: &Option<bytes::Bytes>| {
                    bytes.as_ref().map_or("-".to_owned(), |bytes| {
                        String::from_utf8_lossy(bytes).escape_debug().to_string()
                    })
                };
                let (key, value) = (text(&record.key), text(&record.value));
                let (offset, time) = (record.offset, time::rfc3339(record.timestamp));
                let headers = format::headers(record);
                writeln!(
                    self.out,
                    "{partition:>9}  {offset:>10}  {time:24}  {key:16}  {headers:16}  {value}"
                )
            }
        }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    pub(super) fn end(mut self) -> io::Result<()> {
        if self.style == Style::Json && self.format.is_none() {
            self.out
                .write_all(if self.count == 0 { b"[]\n" } else { b"\n]\n" })?;
        }
        self.out.flush()
    }
}
