//! A pool of buffers for the records in Fetch responses.
//!
//! Allocating a 1 MiB buffer costs as much as the rest of a fetch: the operating system zeroes its
//! pages one by one, and reclaims them when the buffer is dropped.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use highwater_runtime::{Gauge, Lock};

/// Smaller buffers are not pooled: the allocator reuses their memory anyway.
const POOLED_BYTES_MIN: usize = 64 << 10;

/// Larger buffers are not pooled: responses rarely need them.
const POOLED_BYTES_MAX: usize = 4 << 20;

/// A broker's pool of response buffers. Clones share the pool.
#[derive(Clone, Debug)]
pub(crate) struct Buffers {
    free_list: Arc<Lock<FreeList>>,
}

/// The free buffers. The most recently returned is reused first, as it may still be in the CPU
/// cache.
#[derive(Debug, Default)]
struct FreeList {
    free: Vec<BytesMut>,
    /// Total capacity of `free`.
    bytes: Gauge,
    bytes_max: usize,
    /// The minimum length of `free` since the last [`Buffers::release_idle`]: the number of buffers
    /// that stayed idle.
    unneeded: usize,
}

/// A response buffer. It returns to the pool when the last reference to its bytes is dropped.
#[derive(Debug)]
pub(crate) struct Buffer {
    bytes: BytesMut,
    pool: Buffers,
}

impl Buffers {
    /// A pool that keeps up to `bytes_max`, and shows them in `bytes`.
    pub(crate) fn new(bytes_max: usize, bytes: Gauge) -> Self {
        let free_list = Arc::new(Lock::new(FreeList {
            bytes,
            bytes_max,
            ..FreeList::default()
        }));
        Self { free_list }
    }

    /// Returns an empty buffer with a capacity of at least `bytes`.
    pub(crate) fn take(&self, bytes: usize) -> Buffer {
        let kept = match bytes {
            POOLED_BYTES_MIN..=POOLED_BYTES_MAX => self.free_list.lock().take(bytes),
            _ => None,
        };
        // Round up, so that the next response of a similar size can reuse the buffer.
        let make = || match bytes {
            POOLED_BYTES_MIN..=POOLED_BYTES_MAX => bytes.next_power_of_two(),
            _ => bytes,
        };
        Buffer {
            bytes: kept.unwrap_or_else(|| BytesMut::with_capacity(make())),
            pool: self.clone(),
        }
    }

    /// Drops the buffers that were not needed since the last call.
    pub(crate) fn release_idle(&self) {
        let mut kept = self.free_list.lock();
        let unneeded = kept.unneeded;
        let dropped: Vec<_> = kept.free.drain(..unneeded).collect();
        kept.bytes
            .set(kept.bytes.get() - dropped.iter().map(BytesMut::capacity).sum::<usize>());
        kept.unneeded = kept.free.len();
    }
}

impl FreeList {
    fn take(&mut self, bytes: usize) -> Option<BytesMut> {
        // Only the length of an unread response is counted, so it must not pin a much larger buffer.
        let fits = |buffer: &BytesMut| (bytes..=4 * bytes).contains(&buffer.capacity());
        let buffer = self.free.remove(self.free.iter().rposition(fits)?);
        self.bytes.set(self.bytes.get() - buffer.capacity());
        self.unneeded = self.unneeded.min(self.free.len());
        Some(buffer)
    }

    fn put(&mut self, buffer: BytesMut) {
        if self.bytes.get() + buffer.capacity() <= self.bytes.cache_size(self.bytes_max) {
            self.bytes.set(self.bytes.get() + buffer.capacity());
            self.free.push(buffer);
        }
    }
}

impl Buffer {
    /// Converts the buffer to [`Bytes`] for the connection's writer.
    pub(crate) fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl Deref for Buffer {
    type Target = BytesMut;

    fn deref(&self) -> &BytesMut {
        &self.bytes
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut BytesMut {
        &mut self.bytes
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut bytes = std::mem::take(&mut self.bytes);
        if (POOLED_BYTES_MIN..=POOLED_BYTES_MAX).contains(&bytes.capacity()) {
            bytes.clear();
            self.pool.free_list.lock().put(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(buffers: &Buffers) -> usize {
        buffers.free_list.lock().free.len()
    }

    #[test]
    fn a_buffer_returns_to_the_pool_when_its_last_reference_is_dropped() {
        let buffers = Buffers::new(16 << 20, Gauge::default());
        let mut buffer = buffers.take(100_000);
        buffer.extend_from_slice(b"records");
        let place = buffer.as_ptr();
        let whole = buffer.freeze();
        let part = whole.slice(2..);
        drop(whole);
        assert_eq!((kept(&buffers), &part[..]), (0, &b"cords"[..]));
        drop(part);
        let again = buffers.take(120_000);
        assert!(again.is_empty() && again.capacity() >= 120_000);
        assert_eq!(again.as_ptr(), place);
        assert_eq!(kept(&buffers), 0);
    }

    #[test]
    fn a_buffer_that_is_too_small_stays_in_the_pool() {
        let buffers = Buffers::new(16 << 20, Gauge::default());
        drop(buffers.take(POOLED_BYTES_MIN));
        let large = buffers.take(1 << 20);
        assert!(large.capacity() >= 1 << 20);
        drop(large);
        assert_eq!(kept(&buffers), 2);
        assert!(buffers.take(POOLED_BYTES_MIN).capacity() >= POOLED_BYTES_MIN);
    }

    #[test]
    fn the_pool_is_bounded_and_releases_idle_buffers() {
        let buffers = Buffers::new(16 << 20, Gauge::default());
        let all: Vec<_> = (0..40).map(|_| buffers.take(1 << 20)).collect();
        drop(all);
        drop(buffers.take(POOLED_BYTES_MAX + 1));
        drop(buffers.take(10));
        assert_eq!(
            (kept(&buffers), buffers.free_list.lock().bytes.get()),
            (16, 16 << 20)
        );
        buffers.release_idle();
        assert_eq!(kept(&buffers), 16, "none was idle the whole time");
        drop([buffers.take(1 << 20), buffers.take(1 << 20)]);
        buffers.release_idle();
        assert_eq!(
            (kept(&buffers), buffers.free_list.lock().bytes.get()),
            (2, 2 << 20)
        );
        buffers.release_idle();
        assert_eq!(
            (kept(&buffers), buffers.free_list.lock().bytes.get()),
            (0, 0)
        );
    }
}
