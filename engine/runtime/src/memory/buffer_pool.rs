//! A pool of buffers for the records in Fetch responses.
//!
//! Allocating a 1 MiB buffer costs as much as the rest of a fetch: the operating system zeroes its
//! pages one by one, and reclaims them when the buffer is dropped.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::{Gauge, Lock};

/// Smaller buffers are not pooled: the allocator reuses their memory anyway.
const POOLED_BYTES_MIN: usize = 64 << 10;

/// Larger buffers are not pooled: responses rarely need them.
const POOLED_BYTES_MAX: usize = 4 << 20;

/// A broker's pool of response buffers. Clones share the pool, and only they are equal. The default
/// pool keeps no buffer.
#[derive(Clone, Debug, Default)]
pub struct BufferPool {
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
    /// The minimum length of `free` since the last [`BufferPool::release_idle`]: the number of buffers
    /// that stayed idle.
    unneeded: usize,
}

/// A response buffer. It returns to the pool when the last reference to its bytes is dropped.
#[derive(Debug)]
pub struct Buffer {
    bytes: BytesMut,
    pool: BufferPool,
}

impl BufferPool {
    /// A pool that keeps up to `bytes_max`, and shows them in `bytes`.
    #[must_use]
    pub fn new(bytes_max: usize, bytes: Gauge) -> Self {
        let free_list = Arc::new(Lock::new(FreeList {
            bytes,
            bytes_max,
            ..FreeList::default()
        }));
        Self { free_list }
    }

    /// Returns an empty buffer with a capacity of at least `bytes`.
    #[must_use]
    pub fn take(&self, bytes: usize) -> Buffer {
        let mut buffer = self.take_used(bytes);
        buffer.clear();
        buffer
    }

    /// Returns a buffer of length `bytes` to read into. It may contain another client's records, so
    /// the caller must expose only the ranges that it has overwritten.
    #[must_use]
    pub fn take_for_overwrite(&self, bytes: usize) -> Buffer {
        let mut buffer = self.take_used(bytes);
        buffer.resize(bytes, 0);
        buffer
    }

    fn take_used(&self, len: usize) -> Buffer {
        let bytes = if (POOLED_BYTES_MIN..=POOLED_BYTES_MAX).contains(&len) {
            let kept = self.free_list.lock().take(len);
            // Round up, so that the next response of a similar size can reuse the buffer.
            let capacity = len.next_multiple_of(len.next_power_of_two() / 4);
            kept.unwrap_or_else(|| BytesMut::with_capacity(capacity))
        } else {
            BytesMut::with_capacity(len)
        };
        Buffer {
            bytes,
            pool: self.clone(),
        }
    }

    /// Drops the buffers that were not needed since the last call.
    pub fn release_idle(&self) {
        let mut kept = self.free_list.lock();
        let unneeded = kept.unneeded;
        let dropped: Vec<_> = kept.free.drain(..unneeded).collect();
        kept.bytes
            .set(kept.bytes.get() - dropped.iter().map(BytesMut::capacity).sum::<usize>());
        kept.unneeded = kept.free.len();
    }
}

impl PartialEq for BufferPool {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.free_list, &other.free_list)
    }
}

impl Eq for BufferPool {}

impl FreeList {
    fn take(&mut self, bytes: usize) -> Option<BytesMut> {
        // Only the length of an unread response is counted, so it must not pin a much larger buffer.
        let fits = |buffer: &BytesMut| (bytes..=2 * bytes).contains(&buffer.capacity());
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
    #[must_use]
    pub fn freeze(self) -> Bytes {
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
        let bytes = std::mem::take(&mut self.bytes);
        if (POOLED_BYTES_MIN..=POOLED_BYTES_MAX).contains(&bytes.capacity()) {
            self.pool.free_list.lock().put(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(buffers: &BufferPool) -> usize {
        buffers.free_list.lock().free.len()
    }

    #[test]
    fn a_buffer_returns_to_the_pool_when_its_last_reference_is_dropped() {
        let buffers = BufferPool::new(16 << 20, Gauge::default());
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
        let buffers = BufferPool::new(16 << 20, Gauge::default());
        drop(buffers.take(POOLED_BYTES_MIN));
        let large = buffers.take(1 << 20);
        assert!(large.capacity() >= 1 << 20);
        drop(large);
        assert_eq!(kept(&buffers), 2);
        assert!(buffers.take(POOLED_BYTES_MIN).capacity() >= POOLED_BYTES_MIN);
    }

    #[test]
    fn the_pool_is_bounded_and_releases_idle_buffers() {
        let buffers = BufferPool::new(16 << 20, Gauge::default());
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
