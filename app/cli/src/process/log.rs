//! The broker's diagnostic log: lines on standard error, written by a dedicated thread.
//!
//! The reader may stall, for example a paused terminal or a log collector on a slow disk. Cores
//! never block on it: lines that do not fit in the queue are dropped and counted. Each category of the
//! audit log has its own part of the queue.

use std::io::Write;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use highwater_broker::audit::Category;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use crate::command::terminal;

/// The queue's capacity for ordinary lines.
const LINES_MAX: usize = 4_096;

/// The queue's capacity for each category of the audit log. One request can change 10,000 resources.
const AUDIT_BYTES_MAX: usize = 16 << 20;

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
    Line(String, Option<Category>),
    /// Acknowledged once all earlier entries are written.
    Flush(Sender<()>),
}

/// How much of each capacity is in use.
struct Queued {
    lines: AtomicUsize,
    audit_bytes: [AtomicUsize; Category::ALL.len()],
}

impl Queued {
    const fn new() -> Self {
        Self {
            lines: AtomicUsize::new(0),
            audit_bytes: [const { AtomicUsize::new(0) }; Category::ALL.len()],
        }
    }

    /// Counts `line` as queued, unless its part of the queue is full.
    fn try_add(&self, line: &str, category: Option<Category>) -> bool {
        let (used, amount, max) = self.part(line, category);
        let add = |used| (used + amount <= max).then_some(used + amount);
        used.try_update(Ordering::Relaxed, Ordering::Relaxed, add)
            .is_ok()
    }

    fn remove(&self, line: &str, category: Option<Category>) {
        let (used, amount, _) = self.part(line, category);
        used.fetch_sub(amount, Ordering::Relaxed);
    }

    /// The counter for `line`, what the line adds to it, and its limit.
    fn part(&self, line: &str, category: Option<Category>) -> (&AtomicUsize, usize, usize) {
        match category {
            Some(it) => (&self.audit_bytes[it as usize], line.len(), AUDIT_BYTES_MAX),
            None => (&self.lines, 1, LINES_MAX),
        }
    }
}

static QUEUED: Queued = Queued::new();
static WRITER: OnceLock<Option<Sender<Entry>>> = OnceLock::new();
static DROPPED: AtomicUsize = AtomicUsize::new(0);
static FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// Sets the format of the warning about dropped lines. Only the first call has an effect.
pub(crate) fn set_format(format: LogFormat) {
    let _ = FORMAT.set(format);
}

/// Logs `line`, which must end in a line break. It may still be in the queue afterwards: see
/// [`flush`].
pub fn write(line: String) {
    write_as(line, None);
}

/// Like [`write()`], for a line that may belong to the audit log.
pub(crate) fn write_as(line: String, category: Option<Category>) {
    let Some(writer) = WRITER.get_or_init(start) else {
        // The log thread could not be started.
        let _ = terminal::stderr().write_all(line.as_bytes());
        return;
    };
    if QUEUED.try_add(&line, category) {
        let _ = writer.send(Entry::Line(line, category));
    } else {
        DROPPED.fetch_add(1, Ordering::Relaxed);
    }
}

/// Waits up to one second for all queued lines to be written.
pub fn flush() {
    let Some(Some(writer)) = WRITER.get() else {
        return;
    };
    let (written, wait) = channel();
    if writer.send(Entry::Flush(written)).is_ok() {
        // A timeout means that the reader has stalled; the remaining lines may be lost.
        let _ = wait.recv_timeout(FLUSH_LIMIT);
    }
}

fn start() -> Option<Sender<Entry>> {
    let (sender, entries) = channel();
    let thread = thread::Builder::new().name("log".to_owned());
    let started = thread.spawn(move || run(&entries));
    started.is_ok().then_some(sender)
}

fn run(entries: &Receiver<Entry>) {
    while let Ok(entry) = entries.recv() {
        match entry {
            Entry::Line(line, category) => {
                QUEUED.remove(&line, category);
                // Standard error may be closed; the process continues without a log.
                let _ = terminal::stderr().write_all(line.as_bytes());
            }
            Entry::Flush(written) => drop(written.send(())),
        }
        let left_out = DROPPED.swap(0, Ordering::Relaxed);
        if left_out > 0 {
            let format = FORMAT.get().copied().unwrap_or(LogFormat::Text);
            let _ = terminal::stderr().write_all(dropped_warning(format, left_out).as_bytes());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_queued_when_all_other_lines_are_dropped() {
        let (queued, line) = (Queued::new(), "x".repeat(1 << 20));
        for category in [
            None,
            Some(Category::Denial),
            Some(Category::Login),
            Some(Category::Bulk),
        ] {
            assert!((0..=LINES_MAX).any(|_| !queued.try_add(&line, category)));
        }
        assert!(queued.try_add(&line, Some(Category::Change)));
    }
}
