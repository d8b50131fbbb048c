//! The account of the memory in which owners keep appended bytes, before and after their commit.
//!
//! Entries are not read back from the page cache, which may lose unsynced bytes when a write-back
//! or a concurrent fsync fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use highwater_runtime::{Volume, WriteClass};

/// Writes are delayed only while the volume has room for the buffers this many times. A delayed write
/// that finds the disk full cannot be rejected any more.
const VOLUME_FACTOR: u64 = 16;

/// What an owner may do with the bytes of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BufferRoom {
    /// Write them to the file, and fsync it.
    None,
    /// Write them to the file, and keep them for the next commit.
    UntilCommit,
    /// Keep them for the next commit, and write them to the file later, together with others.
    UntilWrite,
}

/// The buffers of all owners.
#[derive(Debug)]
pub struct Buffers {
    /// The size of the entries that wait for the next commit.
    entries: Arc<AtomicUsize>,
    /// The capacity of the write buffers.
    writes: Arc<AtomicUsize>,
    bytes_max: AtomicUsize,
    has_free_space: AtomicBool,
}

/// One owner's part of a total, which is returned when it is dropped.
#[derive(Debug)]
pub struct Charge {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl Buffers {
    pub(crate) fn new() -> Self {
        Self {
            entries: Arc::default(),
            writes: Arc::default(),
            bytes_max: AtomicUsize::new(32 << 20),
            has_free_space: AtomicBool::new(false),
        }
    }

    /// Limits all buffers together to `bytes`, which matters while the device stalls.
    pub fn set_limit(&self, bytes: usize) {
        self.bytes_max.store(bytes, Relaxed);
    }

    /// The memory of all buffers.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.entries_len() + self.writes.load(Relaxed)
    }

    /// An empty charge for entries that wait for the next commit.
    #[must_use]
    pub fn charge_entries(&self) -> Charge {
        Charge::new(&self.entries)
    }

    /// An empty charge for a write buffer.
    #[must_use]
    pub fn charge_writes(&self) -> Charge {
        Charge::new(&self.writes)
    }

    pub(crate) fn entries_len(&self) -> usize {
        self.entries.load(Relaxed)
    }

    pub(crate) fn on_measured(&self, volume: &Volume) {
        let needed = VOLUME_FACTOR.saturating_mul(self.bytes_max.load(Relaxed) as u64);
        (self.has_free_space).store(volume.admits(WriteClass::Optional, needed), Relaxed);
    }

    /// Delayed writes leave a quarter of the memory, so that they never cost an append its commit.
    pub(crate) fn room(&self) -> BufferRoom {
        let (bytes, max) = (self.bytes(), self.bytes_max.load(Relaxed));
        if bytes < max / 4 * 3 && self.has_free_space.load(Relaxed) {
            BufferRoom::UntilWrite
        } else if bytes < max {
            BufferRoom::UntilCommit
        } else {
            BufferRoom::None
        }
    }
}

impl Charge {
    fn new(total: &Arc<AtomicUsize>) -> Self {
        let total = Arc::clone(total);
        Self { total, bytes: 0 }
    }

    /// The charged bytes.
    #[must_use]
    pub fn get(&self) -> usize {
        self.bytes
    }

    /// Replaces the charged bytes.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            // The sum wraps, which subtracts.
            self.total
                .fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_delayed_only_with_memory_and_disk_space_to_spare() {
        let buffers = Buffers::new();
        buffers.set_limit(100);
        buffers.on_measured(&Volume::UNLIMITED);
        let mut charge = buffers.charge_writes();
        let rooms = [74, 75, 100, 0].map(|bytes| {
            charge.set(bytes);
            buffers.room()
        });
        let (write, commit) = (BufferRoom::UntilWrite, BufferRoom::UntilCommit);
        assert_eq!(rooms, [write, commit, BufferRoom::None, write]);
        buffers.on_measured(&Volume {
            free_bytes: 1 << 20,
            ..Volume::UNLIMITED
        });
        assert_eq!(buffers.room(), commit);
    }
}
