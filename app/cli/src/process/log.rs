//! The broker's diagnostic log: lines on standard error, written by a dedicated thread.
//!
//! The reader may stall, for example a paused terminal or a log collector on a slow disk. Cores
//! never block on it: lines that do not fit in the queue are dropped and counted.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, channel, sync_channel};
use std::thread;
use std::time::Duration;

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

/// The queue's capacity, in lines.
const LINES_MAX: usize = 4_096;

/// How long process exit waits for queued lines to be written.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

/// The format of log events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Timestamp, level, target, message and `name=value` fields.
    Text,
    /// One JSON object per line.
    Json,
}

enum Entry {
    Line(String),
    /// Acknowledged once all earlier entries are written.
    Flush(std::sync::mpsc::Sender<()>),
}

static WRITER: OnceLock<Option<SyncSender<Entry>>> = OnceLock::new();
static DROPPED: AtomicUsize = AtomicUsize::new(0);
static FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// Sets the format of the warning about dropped lines. Only the first call has an effect.
pub(crate) fn set_format(format: LogFormat) {
    let _ = FORMAT.set(format);
}

/// Logs `line`, which must end in a line break. It may still be in the queue afterwards: see
/// [`flush`].
pub fn write(line: String) {
    let Some(writer) = WRITER.get_or_init(start) else {
        // The log thread could not be started.
        let _ = io::stderr().write_all(line.as_bytes());
        return;
    };
    if let Err(TrySendError::Full(_)) = writer.try_send(Entry::Line(line)) {
        DROPPED.fetch_add(1, Ordering::Relaxed);
    }
}

/// Waits up to one second for all queued lines to be written.
pub fn flush() {
    let Some(Some(writer)) = WRITER.get() else {
        return;
    };
    let (written, wait) = channel();
    if writer.try_send(Entry::Flush(written)).is_ok() {
        // A timeout means that the reader has stalled; the remaining lines may be lost.
        let _ = wait.recv_timeout(FLUSH_LIMIT);
    }
}

fn start() -> Option<SyncSender<Entry>> {
    let (sender, entries) = sync_channel(LINES_MAX);
    let thread = thread::Builder::new().name("log".to_owned());
    let started = thread.spawn(move || run(&entries));
    started.is_ok().then_some(sender)
}

fn run(entries: &Receiver<Entry>) {
    while let Ok(entry) = entries.recv() {
        match entry {
            Entry::Line(line) => {
                // Standard error may be closed; the process continues without a log.
                let _ = io::stderr().write_all(line.as_bytes());
            }
            Entry::Flush(written) => drop(written.send(())),
        }
        let left_out = DROPPED.swap(0, Ordering::Relaxed);
        if left_out > 0 {
            let format = FORMAT.get().copied().unwrap_or(LogFormat::Text);
            let _ = io::stderr().write_all(dropped_warning(format, left_out).as_bytes());
        }
    }
}

/// Formats the warning like an event. It cannot be one, because the queue may still be full.
fn dropped_warning(format: LogFormat, count: usize) -> String {
    let message = format!("dropped {count} log lines: standard error was not read fast enough");
    let (mut time, target) = (String::new(), module_path!());
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    match format {
        LogFormat::Text => format!("{time}  WARN {target}: {message}\n"),
        LogFormat::Json => {
            let event = serde_json::json!({
                "timestamp": time, "level": "WARN", "message": message, "target": target,
            });
            format!("{event}\n")
        }
    }
}
