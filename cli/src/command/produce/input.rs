//! Input of `produce`: each line of standard input is one record.

use std::io::{self, BufRead};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use clap::ValueEnum;
use highwater_protocol_kafka::batch::{WireHeader, WireRecord};

use super::super::jsonl;
use super::ProduceArgs;

/// Read-ahead limits, in lines and bytes.
const LINES_AHEAD_MAX: usize = 10_000;
const BYTES_AHEAD_MAX: usize = 8 << 20;

/// How long the reader thread sleeps while the byte limit is exceeded.
const AHEAD_PAUSE: Duration = Duration::from_millis(1);

/// The input format.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Input {
    /// One value per line.
    Lines,
    /// One JSON object per line.
    Jsonl,
}

/// The lines of standard input, without line terminators.
pub(super) struct Lines {
    lines: mpsc::Receiver<io::Result<Vec<u8>>>,
    /// Bytes read ahead and not yet consumed.
    ahead: Arc<AtomicUsize>,
}

impl Lines {
    /// Blocks until the next line is available. Returns `None` at the end of the input.
    pub(super) fn next(&self) -> Option<io::Result<Vec<u8>>> {
        self.lines.recv().ok().map(|line| self.taken(line))
    }

    /// Returns the next line if it has already been read, without blocking.
    pub(super) fn try_next(&self) -> Option<io::Result<Vec<u8>>> {
        self.lines.try_recv().ok().map(|line| self.taken(line))
    }

    fn taken(&self, line: io::Result<Vec<u8>>) -> io::Result<Vec<u8>> {
        let len = line.as_ref().map_or(0, Vec::len);
        self.ahead.fetch_sub(len, Ordering::Relaxed);
        line
    }
}

/// Starts a thread that reads standard input.
pub(super) fn read_lines() -> Lines {
    let (sender, lines) = mpsc::sync_channel(LINES_AHEAD_MAX);
    let ahead = Arc::new(AtomicUsize::new(0));
    let read = Arc::clone(&ahead);
    thread::spawn(move || {
        for line in io::stdin().lock().split(b'\n') {
            while read.load(Ordering::Relaxed) > BYTES_AHEAD_MAX {
                thread::sleep(AHEAD_PAUSE);
            }
            read.fetch_add(line.as_ref().map_or(0, Vec::len), Ordering::Relaxed);
            let ended = line.is_err();
            if sender.send(line).is_err() || ended {
                return;
            }
        }
    });
    Lines { lines, ahead }
}

impl ProduceArgs {
    /// Parses `line` into a record and, if the line has one, a partition.
    ///
    /// # Errors
    /// A message that describes why the line is invalid.
    pub(super) fn record(&self, line: &[u8]) -> Result<(WireRecord, Option<i32>), String> {
        let (mut record, partition) = match self.input {
            Input::Jsonl => jsonl::read(line, now_ms())
                .map_err(|why| format!("{why}\n{}", jsonl::EXAMPLE_LINE))?,
            Input::Lines => (self.plain(line)?, None),
        };
        if let Some(key) = &self.key {
            record.key = Some(Bytes::from(key.clone()));
        }
        for (name, value) in &self.headers {
            let (key, value) = (Bytes::from(name.clone()), Some(Bytes::from(value.clone())));
            record.headers.push(WireHeader { key, value });
        }
        Ok((record, partition))
    }

    fn plain(&self, line: &[u8]) -> Result<WireRecord, String> {
        let Some(separator) = self.key_separator.as_ref().filter(|text| !text.is_empty()) else {
            return Ok(WireRecord::new(
                now_ms(),
                None,
                Some(Bytes::copy_from_slice(line)),
            ));
        };
        let at = line
            .windows(separator.len())
            .position(|part| part == separator.as_bytes());
        let at =
            at.ok_or_else(|| format!("missing separator {separator:?} between key and value"))?;
        let (key, value) = (&line[..at], &line[at + separator.len()..]);
        let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        Ok(WireRecord::new(now_ms(), Some(key), Some(value)))
    }
}

fn now_ms() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}
