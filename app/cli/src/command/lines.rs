//! The lines of standard input, read ahead by a thread.

use std::io::{self, BufRead, BufReader};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use bytes::Bytes;

/// The size of one read, and how many of them are made ahead.
const READ_BYTES: usize = 256 << 10;
const READS_AHEAD_MAX: usize = 8;

/// The lines of standard input, without line terminators.
pub(super) struct Lines {
    /// Each has whole lines.
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    /// The rest of the last chunk.
    chunk: Bytes,
}

impl Lines {
    /// Starts a thread that reads standard input.
    pub(super) fn of_stdin() -> Self {
        let (sender, chunks) = mpsc::sync_channel(READS_AHEAD_MAX);
        thread::spawn(move || {
            let mut input = BufReader::with_capacity(READ_BYTES, io::stdin().lock());
            while let Some(chunk) = read_chunk(&mut input).transpose() {
                let has_failed = chunk.is_err();
                if sender.send(chunk).is_err() || has_failed {
                    return;
                }
            }
        });
        let chunk = Bytes::new();
        Self { chunks, chunk }
    }

    /// Blocks until the next line is available. Returns `None` at the end of the input.
    pub(super) fn next(&mut self) -> Option<io::Result<Bytes>> {
        self.next_with(mpsc::Receiver::recv).ok()
    }

    /// Returns the next line if it has already been read, without blocking.
    pub(super) fn try_next(&mut self) -> Option<io::Result<Bytes>> {
        self.next_with(mpsc::Receiver::try_recv).ok()
    }

    /// Waits up to `limit` for the next line. `Disconnected` is the end of the input.
    pub(super) fn next_within(
        &mut self,
        limit: Duration,
    ) -> Result<io::Result<Bytes>, RecvTimeoutError> {
        self.next_with(|chunks| chunks.recv_timeout(limit))
    }

    fn next_with<E>(
        &mut self,
        receive: impl FnOnce(&mpsc::Receiver<io::Result<Bytes>>) -> Result<io::Result<Bytes>, E>,
    ) -> Result<io::Result<Bytes>, E> {
        if self.chunk.is_empty() {
            match receive(&self.chunks)? {
                Ok(chunk) => self.chunk = chunk,
                Err(error) => return Ok(Err(error)),
            }
        }
        let end = memchr::memchr(b'\n', &self.chunk);
        let mut line = (self.chunk).split_to(end.map_or(self.chunk.len(), |end| end + 1));
        line.truncate(end.unwrap_or(usize::MAX));
        Ok(Ok(line))
    }
}

/// Returns the whole lines of one read, or else waits for the end of the first. `None` at the end.
fn read_chunk(input: &mut BufReader<impl io::Read>) -> io::Result<Option<Bytes>> {
    let mut chunk = Vec::new();
    input.read_until(b'\n', &mut chunk)?;
    let whole_len = memchr::memrchr(b'\n', input.buffer()).map_or(0, |end| end + 1);
    chunk.extend_from_slice(&input.buffer()[..whole_len]);
    input.consume(whole_len);
    Ok((!chunk.is_empty()).then(|| chunk.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_the_same_wherever_reads_end() {
        for read_bytes in 1..20 {
            let mut input = BufReader::with_capacity(read_bytes, &b"a\n\nlong line\r\nb\nlast"[..]);
            let (sender, chunks) = mpsc::channel();
            while let Some(chunk) = read_chunk(&mut input).transpose() {
                sender.send(chunk).unwrap();
            }
            let chunk = Bytes::new();
            let mut lines = Lines { chunks, chunk };
            let lines = Vec::from_iter(std::iter::from_fn(|| lines.try_next()?.ok()));
            assert_eq!(lines, ["a", "", "long line\r", "b", "last"]);
        }
    }
}
