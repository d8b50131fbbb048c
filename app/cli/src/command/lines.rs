//! The lines of standard input, read ahead by a thread.

use std::io::{self, BufRead, BufReader};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use bytes::Bytes;

/// The size of one read, and how many of them are made ahead.
const READ_BYTES: usize = 256 << 10;
const READS_AHEAD_MAX: usize = 8;

/// What standard input has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    /// A byte order mark selects the encoding, and a line may end with CRLF.
    Text,
    /// Every byte except LF is data.
    Binary,
}

/// The lines of standard input, without line terminators.
pub(super) struct Lines {
    content: Content,
    /// Each has whole lines.
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    /// The rest of the last chunk.
    chunk: Bytes,
}

impl Lines {
    /// Starts a thread that reads standard input.
    pub(super) fn of_stdin(content: Content) -> Self {
        let (sender, chunks) = mpsc::sync_channel(READS_AHEAD_MAX);
        thread::spawn(move || {
            if let Err(error) = send_chunks(content, &sender) {
                // The command may have ended.
                let _ = sender.send(Err(error));
            }
        });
        Self {
            content,
            chunks,
            chunk: Bytes::new(),
        }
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
        // No text has a control character below the tab.
        let is_text = |line: &[u8]| line.iter().all(|byte| *byte >= b'\t');
        if self.content == Content::Text && end.is_some() && line.ends_with(b"\r") && is_text(&line)
        {
            line.truncate(line.len() - 1);
        }
        Ok(Ok(line))
    }
}

/// Reads standard input until it ends, or nobody takes its chunks.
fn send_chunks(content: Content, sender: &mpsc::SyncSender<io::Result<Bytes>>) -> io::Result<()> {
    let (input, is_utf_16): (Box<dyn io::Read>, bool) = match content {
        Content::Text => highwater_text::stream(io::stdin().lock())?,
        Content::Binary => (Box::new(io::stdin().lock()), false),
    };
    let mut input = BufReader::with_capacity(READ_BYTES, input);
    while let Some(chunk) = read_chunk(&mut input)? {
        if is_utf_16
            && String::from_utf8_lossy(&chunk).contains(['\0', char::REPLACEMENT_CHARACTER])
        {
            return Err(io::Error::other(
                "the input starts with the byte order mark of UTF-16, but is not UTF-16 text. For \
                 binary data, use `produce -i binary` or `pub --file`",
            ));
        }
        if sender.send(Ok(chunk)).is_err() {
            break;
        }
    }
    Ok(())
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
            let mut input =
                BufReader::with_capacity(read_bytes, &b"a\n\nlong line\r\n\0\r\nlast\r"[..]);
            let (sender, chunks) = mpsc::channel();
            while let Some(chunk) = read_chunk(&mut input).transpose() {
                sender.send(chunk).unwrap();
            }
            let mut lines = Lines {
                content: Content::Text,
                chunks,
                chunk: Bytes::new(),
            };
            let lines = Vec::from_iter(std::iter::from_fn(|| lines.try_next()?.ok()));
            assert_eq!(lines, ["a", "", "long line", "\0\r", "last\r"]);
        }
    }
}
