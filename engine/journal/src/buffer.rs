//! A copy of the bytes that were appended to a file since its last sync.
//!
//! Entries are not read back from the page cache, which may lose unsynced bytes when a write-back
//! or a concurrent fsync fails.

use std::sync::atomic::Ordering;

use highwater_types::Knob;

use crate::Journal;

/// For more bytes of one file, an fsync costs less than writing them twice.
const FILE_BYTES_MAX: Knob<usize> = Knob::new("journal.buffer.file.bytes", 256 << 10);
/// The same for one append. A producer of larger batches amortizes the fsync by itself (ADR 33).
const APPEND_BYTES_MAX: Knob<usize> = Knob::new("journal.buffer.append.bytes", 32 << 10);

/// The bytes of the next entry of one file. An empty buffer holds no memory.
pub struct AppendBuffer {
    journal: Journal,
    bytes: Vec<u8>,
    /// The length of the previous entry, which the next is likely to have too.
    last_len: usize,
    /// Whether an append was not copied since the last [`AppendBuffer::clear`].
    is_incomplete: bool,
}

impl AppendBuffer {
    /// Creates an empty buffer.
    #[must_use]
    pub fn new(journal: Journal) -> Self {
        Self {
            journal,
            bytes: Vec::new(),
            last_len: 0,
            is_incomplete: false,
        }
    }

    /// The journal for which the bytes are kept.
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Copies appended bytes, unless they are too many or the journal is off.
    pub fn push(&mut self, bytes: &[u8]) {
        let total = self.journal.buffered();
        if !self.is_incomplete
            && self.journal.is_enabled()
            && bytes.len() <= APPEND_BYTES_MAX.get()
            && self.bytes.len() + bytes.len() <= FILE_BYTES_MAX.get()
            && self.journal.has_buffer_room()
        {
            total.fetch_add(bytes.len(), Ordering::Relaxed);
            if self.bytes.is_empty() {
                // Only the length is counted, so the capacity must not be far larger.
                self.bytes.reserve(self.last_len.min(4 * bytes.len()));
            }
            self.bytes.extend_from_slice(bytes);
        } else {
            self.clear();
            self.is_incomplete = true;
        }
    }

    /// All bytes that were pushed since the last [`AppendBuffer::clear`], or none.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Empties the buffer, when a sync begins.
    pub fn clear(&mut self) {
        self.last_len = std::mem::take(&mut self.bytes).len();
        self.journal
            .buffered()
            .fetch_sub(self.last_len, Ordering::Relaxed);
        self.is_incomplete = false;
    }
}

impl Drop for AppendBuffer {
    fn drop(&mut self) {
        self.clear();
    }
}
