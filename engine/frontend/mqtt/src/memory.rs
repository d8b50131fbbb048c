//! Counts the memory of messages that wait for subscribers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// Above this many bytes on one core, only subscribers without a backlog get messages.
const BYTES_MAX: usize = 64 << 20;

/// The bytes that the subscribers of one core hold.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeliveryMemory(Arc<AtomicUsize>);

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
    pub(crate) fn is_exhausted(&self) -> bool {
        self.0.load(Ordering::Relaxed) > BYTES_MAX
    }

    pub(crate) fn reserve(&self, len: usize) -> Reservation {
        self.0.fetch_add(len, Ordering::Relaxed);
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
        self.memory.0.fetch_sub(self.len, Ordering::Relaxed);
    }
}
