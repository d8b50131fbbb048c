//! A read-only file with a buffer over the part that was read last.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::ReadError;

/// A buffer larger than this is released after the batch that needed it.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// A read-only file with a buffer. Bytes appended after the file was opened are not seen.
pub(crate) struct Window {
    pub(crate) path: PathBuf,
    file: File,
    len: u64,
    read_ahead: usize,
    buffer: Vec<u8>,
    /// The file position of `buffer[0]`.
    start: u64,
    /// How many bytes of `buffer` are valid.
    filled: usize,
}

impl Window {
    /// Opens a regular file, which is then read in pieces of at least `read_ahead` bytes.
    pub(crate) fn open(path: &Path, read_ahead: usize) -> Result<Self, ReadError> {
        let open = || {
            // Opening a FIFO would block.
            if !fs::metadata(path)?.is_file() {
                return Err(io::Error::other("not a regular file"));
            }
            let file = File::open(path)?;
            Ok((file.metadata()?.len(), file))
        };
        let (len, file) = open().map_err(|error| ReadError::io(path, error))?;
        Ok(Self {
            path: path.to_owned(),
            file,
            len,
            read_ahead,
            buffer: Vec::new(),
            start: 0,
            filled: 0,
        })
    }

    /// The length of the file, in bytes.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Returns `len` bytes from `position` on, or fewer if the file ends before.
    #[inline]
    pub(crate) fn read(&mut self, position: u64, len: usize) -> Result<&[u8], ReadError> {
        let position = position.min(self.len);
        let len = (self.len - position).min(len as u64) as usize;
        if position < self.start || position + len as u64 > self.start + self.filled as u64 {
            self.fill(position, len)?;
        }
        Ok(self.buffered(position, len))
    }

    /// Returns again what the last call of [`Window::read`] returned.
    #[inline]
    pub(crate) fn buffered(&self, position: u64, len: usize) -> &[u8] {
        &self.buffer[(position - self.start) as usize..][..len]
    }

    /// Passes the bytes in `[start, end)` to `visit` in pieces, while it returns `true`. Returns
    /// whether it always did.
    pub(crate) fn visit(
        &mut self,
        (mut start, end): (u64, u64),
        visit: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<bool, ReadError> {
        while start < end.min(self.len) {
            let len = (end - start).min(self.read_ahead as u64);
            if !visit(self.read(start, len as usize)?) {
                return Ok(false);
            }
            start += len;
        }
        Ok(true)
    }

    /// Whether the file has only zeros in `[start, end)`.
    pub(crate) fn is_zero(&mut self, start: u64, end: u64) -> Result<bool, ReadError> {
        self.visit((start, end), &mut |piece| {
            piece.iter().fold(0, |all, byte| all | byte) == 0
        })
    }

    fn fill(&mut self, position: u64, len: usize) -> Result<(), ReadError> {
        let wanted = (self.len - position).min(len.max(self.read_ahead) as u64) as usize;
        // The start of a batch is usually in the buffer already.
        let mut kept = 0;
        if (self.start..self.start + self.filled as u64).contains(&position) {
            let from = (position - self.start) as usize;
            self.buffer.copy_within(from..self.filled, 0);
            kept = self.filled - from;
        }
        (self.start, self.filled) = (position, 0);
        if self.buffer.len() < wanted {
            self.buffer.reserve_exact(wanted - self.buffer.len());
            self.buffer.resize(wanted, 0);
        } else if self.buffer.len() > wanted.max(KEPT_BYTES_MAX) {
            self.buffer.truncate(wanted);
            self.buffer.shrink_to_fit();
        }
        let room = &mut self.buffer[kept..wanted];
        let read = self.file.read_exact_at(room, position + kept as u64);
        read.map_err(|error| ReadError::io(&self.path, error))?;
        self.filled = wanted;
        Ok(())
    }
}

/// Consumes `N` bytes from `rest`.
#[inline]
pub(crate) fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (field, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*field)
}
