//! Chooses how much the copier reads from a source partition at once.
//!
//! New subscriptions wait for the copy, so it must not fall behind the publishers. They may append
//! megabytes between two of its reads.

use std::collections::BTreeSet;

use highwater_types::TopicIdPartition;

use super::READ_BYTES;

/// The largest read of one partition.
const BUSY_BYTES_MAX: usize = 8 << 20;

/// The partitions whose last read was large.
#[derive(Default)]
pub(super) struct ReadSizes(BTreeSet<TopicIdPartition>);

impl ReadSizes {
    /// The size of the next read of `source` in bytes; at least [`READ_BYTES`]. The busy partitions
    /// divide `memory_len` bytes.
    pub(super) fn next(&self, source: TopicIdPartition, memory_len: usize) -> u32 {
        if !self.0.contains(&source) {
            return READ_BYTES.get();
        }
        READ_BYTES
            .get()
            .max(BUSY_BYTES_MAX.min(memory_len / self.0.len()) as u32)
    }

    /// Records that the copy of `source` has advanced by `len` bytes; 0 if it has failed or ended.
    pub(super) fn record(&mut self, source: TopicIdPartition, len: usize) {
        if len >= READ_BYTES.get() as usize / 2 {
            self.0.insert(source);
        } else {
            self.0.remove(&source);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    #[test]
    fn busy_partitions_share_the_bytes_for_large_reads() {
        let source = |index| TopicIdPartition::new(TopicId([1; 16]), index);
        let mut sizes = ReadSizes::default();
        for (busy_count, kib) in [(0, 512), (1, 8_192), (16, 2_048)] {
            (0..busy_count).for_each(|it| sizes.record(source(it), 300_000));
            assert_eq!(sizes.next(source(0), 32 << 20), kib << 10);
        }
        sizes.record(source(0), 100);
        assert_eq!(sizes.next(source(0), 32 << 20), READ_BYTES.get());
    }
}
