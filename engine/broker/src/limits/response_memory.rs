//! Bounds the memory of responses that clients have not read yet.
//!
//! No request is rejected. The more bytes are unsent, the less the next fetch may read. While
//! memory is scarce, a connection that has not read a response after a minute is closed.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Once unsent responses total this many bytes, a fetch may read only [`BYTES_MIN`].
const BYTES_MAX: usize = 256 << 20;

/// The bytes that a fetch may always read, however much is unsent.
const BYTES_MIN: usize = 64 << 10;

/// Once unsent responses total this many bytes, a fetch does not even return a first batch that
/// exceeds its limit. One batch can have tens of megabytes.
const OVERSIZE_BYTES_MAX: usize = 2 * BYTES_MAX;

/// Smaller responses are not counted: there is enough memory for one on every connection.
const COUNTED_BYTES_MIN: usize = 16 << 10;

/// Memory accounting for a broker's unsent responses.
#[derive(Debug, Default)]
pub struct ResponseMemory {
    bytes: AtomicUsize,
}

impl ResponseMemory {
    /// The size limit for the next response: a quarter of the remaining budget, so that several
    /// connections get a share.
    pub fn room(&self) -> usize {
        let left = BYTES_MAX.saturating_sub(self.bytes.load(Ordering::Relaxed));
        (left / 4).max(BYTES_MIN)
    }

    /// Whether a response may exceed [`ResponseMemory::room`] by its first batch (KIP-74).
    pub fn allows_oversize(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) < OVERSIZE_BYTES_MAX
    }

    /// Whether less than half of the budget is left.
    pub fn is_scarce(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > BYTES_MAX / 2
    }

    /// Counts a response of `bytes` bytes as unsent until the returned guard is dropped.
    pub fn hold(&self, bytes: usize) -> Option<Reservation<'_>> {
        (bytes >= COUNTED_BYTES_MIN).then(|| {
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
            Reservation {
                unsent: self,
                bytes,
            }
        })
    }
}

/// Guard for a response that counts as unsent.
#[derive(Debug)]
pub struct Reservation<'a> {
    unsent: &'a ResponseMemory,
    bytes: usize,
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.unsent.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_shrink_while_others_are_unsent_and_grow_again() {
        let unsent = ResponseMemory::default();
        assert_eq!(unsent.room(), 64 << 20);
        let held: Vec<_> = (0..100).map(|_| unsent.hold(unsent.room())).collect();
        assert_eq!(unsent.room(), BYTES_MIN);
        let bytes = unsent.bytes.load(Ordering::Relaxed);
        assert!(bytes <= BYTES_MAX + 100 * BYTES_MIN, "{bytes} bytes");
        assert!(unsent.is_scarce());
        drop(held);
        assert!(!unsent.is_scarce());
        assert_eq!(unsent.room(), 64 << 20);
        assert!(unsent.hold(100).is_none(), "small responses are uncounted");
    }
}
