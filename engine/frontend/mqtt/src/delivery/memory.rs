//! Counts the memory of messages that wait for subscribers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// The bytes that the subscribers of one core hold.
#[derive(Clone, Debug)]
pub(crate) struct DeliveryMemory {
    used: Arc<AtomicUsize>,
    /// Above this many bytes, only subscribers without a backlog get messages.
    bytes_max: usize,
}

/// Bytes that are counted until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    memory: DeliveryMemory,
    pub(crate) len: usize,
}

struct CountedBuffer {
    buffer: bytes::BytesMut,
    _reservation: Reservation,
}

impl DeliveryMemory {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            used: Arc::default(),
            bytes_max,
        }
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.used.load(Ordering::Relaxed) > self.bytes_max
    }

    pub(crate) fn reserve(&self, len: usize) -> Reservation {
        self.used.fetch_add(len, Ordering::Relaxed);
        Reservation {
            memory: self.clone(),
            len,
        }
    }

    /// Freezes `buffer`. It is counted until its last slice is dropped, also by a blocked write.
    pub(crate) fn freeze(&self, buffer: bytes::BytesMut) -> Bytes {
        Bytes::from_owner(CountedBuffer {
            _reservation: self.reserve(buffer.capacity()),
            buffer,
        })
    }
}

impl AsRef<[u8]> for CountedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.used.fetch_sub(self.len, Ordering::Relaxed);
    }
}
