//! The lines of standard input, read ahead by a thread.

use std::io::{self, BufRead};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// Read-ahead limits, in lines and bytes.
const LINES_AHEAD_MAX: usize = 10_000;
const BYTES_AHEAD_MAX: usize = 8 << 20;

/// How long the reader thread sleeps while the byte limit is exceeded.
const AHEAD_PAUSE: Duration = Duration::from_millis(1);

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

    /// Waits up to `limit` for the next line. `Disconnected` is the end of the input.
    pub(super) fn next_within(
        &self,
        limit: Duration,
    ) -> Result<io::Result<Vec<u8>>, RecvTimeoutError> {
        self.lines.recv_timeout(limit).map(|line| self.taken(line))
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
