//! A plain segment file, whose newest bytes may be in a write buffer (ADR 33).
//!
//! A small append costs the kernel many times as much for each byte as a large, aligned one. The
//! journal makes small appends durable, so they are gathered here and written later.
//!
//! ```text
//!  file    |=====================|
//!  buffer               |========|==========|
//!                     start   written      end
//! ```
//! The buffer has all bytes that the file lacks, and all that the next commit of the journal needs.
//! Only the log writes, under its lock. A reader never does, because the log may have failed since.

use bytes::Bytes;
use highwater_journal::{Buffers, Charge};
use highwater_runtime::{DiskError, File, Lock};
use highwater_types::Knob;

/// Delayed writes end at multiples of this, so that the page cache takes them in large folios.
const WRITE_BYTES: Knob<u64> = Knob::new("log.write.buffer.bytes", 64 << 10);

/// A file and its write buffer.
pub(crate) struct PlainFile {
    pub(crate) file: File,
    /// `None` instead of an empty buffer.
    buffer: Lock<Option<WriteBuffer>>,
}

/// Invariant: `start <= written <= end()`.
struct WriteBuffer {
    bytes: Vec<u8>,
    /// The position of the first of `bytes`.
    start: u64,
    /// The length of the file.
    written: u64,
    charge: Charge,
}

/// How [`PlainFile::append_buffered`] treats an append.
#[derive(Clone, Copy)]
pub(crate) struct Buffering<'a> {
    pub(crate) account: &'a Buffers,
    /// The length before the append.
    pub(crate) position: u64,
    /// The number of bytes before the append that no commit has taken yet.
    pub(crate) uncommitted_len: usize,
    pub(crate) delays_write: bool,
}

impl PlainFile {
    pub(crate) fn new(file: File) -> Self {
        let buffer = Lock::new(None);
        Self { file, buffer }
    }

    pub(crate) fn len(&self) -> u64 {
        let buffer = self.buffer.lock();
        (buffer.as_ref()).map_or_else(|| self.file.len(), WriteBuffer::end)
    }

    /// Writes the buffer and then `parts`, and returns the position of those. The buffer is then empty.
    ///
    /// # Errors
    /// As [`highwater_runtime::FileBackend::append`].
    pub(crate) fn append(&self, parts: &[&[u8]]) -> Result<u64, DiskError> {
        let slot = &mut *self.buffer.lock();
        if let Some(buffer) = slot {
            buffer.write_to(&self.file, buffer.end())?;
        }
        let position = self.file.append(parts)?;
        *slot = None;
        Ok(position)
    }

    /// Appends `bytes`, which stay in the buffer at least until a commit has taken them.
    ///
    /// # Errors
    /// As [`highwater_runtime::FileBackend::append`].
    pub(crate) fn append_buffered(
        &self,
        bytes: &[u8],
        how: Buffering<'_>,
    ) -> Result<u64, DiskError> {
        let slot = &mut *self.buffer.lock();
        let buffer = slot.get_or_insert_with(|| WriteBuffer::new(how.position, how.account));
        let position = buffer.end();
        let committed = position - how.uncommitted_len as u64;
        if how.delays_write {
            // A write that ends inside a batch must leave the rest of it to the journal.
            buffer.write_to(&self.file, committed - committed % WRITE_BYTES.get())?;
        } else {
            buffer.write_to(&self.file, position)?;
            let written_at = self.file.append(&[bytes])?;
            assert_eq!(
                written_at, position,
                "the file was modified outside its log"
            );
            buffer.written += bytes.len() as u64;
        }
        buffer.drop_before(committed);
        buffer.push(bytes);
        Ok(position)
    }

    /// Passes the last `len` bytes to `commit`, and frees the buffer if the file has all of it.
    pub(crate) fn take_uncommitted<T>(&self, len: usize, commit: impl FnOnce(&[u8]) -> T) -> T {
        let slot = &mut *self.buffer.lock();
        let buffer = slot.as_ref().expect("uncommitted bytes are buffered");
        let result = commit(&buffer.bytes[buffer.bytes.len() - len..]);
        slot.take_if(|buffer| buffer.is_written());
        result
    }

    /// Writes what the file lacks.
    ///
    /// # Errors
    /// As [`highwater_runtime::FileBackend::append`].
    pub(crate) fn flush(&self) -> Result<(), DiskError> {
        let slot = &mut *self.buffer.lock();
        (slot.as_mut()).map_or(Ok(()), |buffer| buffer.write_to(&self.file, buffer.end()))
    }

    /// Frees the buffer after [`PlainFile::flush`], if no commit needs it.
    pub(crate) fn release(&self) {
        let buffer = self.buffer.lock().take();
        assert!(
            buffer.is_none_or(|buffer| buffer.is_written()),
            "the buffer was not flushed"
        );
    }

    /// Whether the file lacks bytes of the buffer.
    pub(crate) fn has_unwritten(&self) -> bool {
        (self.buffer.lock().as_ref()).is_some_and(|buffer| !buffer.is_written())
    }

    /// The length of the file, and those bytes.
    pub(crate) fn unwritten(&self) -> Option<(u64, Vec<u8>)> {
        let slot = self.buffer.lock();
        let buffer = slot.as_ref().filter(|buffer| !buffer.is_written())?;
        let at = (buffer.written - buffer.start) as usize;
        Some((buffer.written, buffer.bytes[at..].to_vec()))
    }

    /// Shortens the file to `len` bytes. It needs no free space.
    pub(crate) fn truncate(&self, len: u64) -> Result<(), DiskError> {
        let slot = &mut *self.buffer.lock();
        match slot {
            Some(buffer) if len > buffer.written => {
                buffer.bytes.truncate((len - buffer.start) as usize);
                buffer.check();
                Ok(())
            }
            _ => {
                *slot = None;
                self.file.truncate(len)
            }
        }
    }

    pub(crate) fn read_at(&self, position: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let Some((file_len, buffered_len)) = self.copy_buffered(position, into) else {
            return self.file.read_at(position, into);
        };
        let read_len = self.file.read_at(position, &mut into[..file_len])?;
        Ok(if read_len < file_len {
            read_len
        } else {
            file_len + buffered_len
        })
    }

    /// The range is copied if the file lacks a part of it.
    pub(crate) fn view(&self, position: u64, len: usize) -> Result<Bytes, DiskError> {
        if position + len as u64 <= self.file.len() {
            return self.file.view(position, len);
        }
        let mut bytes = vec![0; len];
        let read_len = self.read_at(position, &mut bytes)?;
        if read_len < len {
            // The file reports a range past its end.
            return self.file.view(position, len);
        }
        Ok(bytes.into())
    }

    /// Fills the part of `into` that the buffer has, if the range reaches past the file. Returns the
    /// lengths of the part before it and of that part.
    fn copy_buffered(&self, position: u64, into: &mut [u8]) -> Option<(usize, usize)> {
        let end = position + into.len() as u64;
        if end <= self.file.len() {
            return None;
        }
        let slot = self.buffer.lock();
        let buffer = slot.as_ref()?;
        let (from, to) = (position.max(buffer.start), end.min(buffer.end()));
        let bytes = (buffer.bytes)
            .get((from - buffer.start) as usize..to.checked_sub(buffer.start)? as usize)?;
        let file_len = (from - position) as usize;
        into[file_len..][..bytes.len()].copy_from_slice(bytes);
        Some((file_len, bytes.len()))
    }
}

impl WriteBuffer {
    fn new(file_len: u64, account: &Buffers) -> Self {
        Self {
            bytes: Vec::new(),
            start: file_len,
            written: file_len,
            charge: account.charge_writes(),
        }
    }

    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    fn is_written(&self) -> bool {
        self.written == self.end()
    }

    fn push(&mut self, bytes: &[u8]) {
        if self.bytes.capacity() - self.bytes.len() < bytes.len() {
            // Few steps up to the usual size, because each copies the buffer, and small ones beyond it.
            let len = self.bytes.len() + bytes.len();
            let capacity = (4 * len).min(len.max(WRITE_BYTES.get() as usize) * 5 / 4);
            self.bytes.reserve_exact(capacity - self.bytes.len());
            self.charge.set(self.bytes.capacity());
        }
        self.bytes.extend_from_slice(bytes);
        self.check();
    }

    /// Extends `file` to at least `len` bytes.
    fn write_to(&mut self, file: &File, len: u64) -> Result<(), DiskError> {
        if len > self.written {
            let range = (self.written - self.start) as usize..(len - self.start) as usize;
            let position = file.append(&[&self.bytes[range]])?;
            assert_eq!(
                position, self.written,
                "the file was modified outside its log"
            );
            self.written = len;
        }
        Ok(())
    }

    /// Drops the bytes before `position` that the file has.
    fn drop_before(&mut self, position: u64) {
        let len = position.min(self.written).saturating_sub(self.start);
        if len > 0 {
            self.bytes.drain(..len as usize);
            self.start += len;
        }
    }

    #[track_caller]
    fn check(&self) {
        let (start, written, end) = (self.start, self.written, self.end());
        assert!(
            start <= written,
            "the buffer starts at {start}, after the file's end {written}"
        );
        assert!(
            written <= end,
            "the buffer ends at {end}, before the file's end {written}"
        );
    }
}
