//! The size of stored batches as their producers sent them, which `retention.bytes` counts (ADR 48).

use crate::{BatchFacts, BatchKind};

/// Sums over a sequence of stored batches, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BatchSizes {
    /// The frames of the batches that arrived uncompressed.
    pub uncompressed_frames: u64,
    /// The same batches as they were sent.
    pub uncompressed_sent: u64,
    /// The frames of the batches with a [`BatchFacts::compressed_len`].
    pub compressed_frames: u64,
    /// The same batches as they were sent.
    pub compressed_sent: u64,
    /// The frames of the batches that arrived compressed, in an unknown size.
    pub unknown_frames: u64,
}

/// Whether the broker compresses batches that arrived uncompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packing {
    /// They count as they were sent.
    Plain,
    /// They count compressed, as in Kafka with a codec in `compression.type`.
    Packed,
}

impl BatchSizes {
    /// Adds one batch. It never counts as more than its frames, and a placeholder counts as nothing.
    pub fn add(&mut self, facts: &BatchFacts) {
        let frames = u64::from(facts.frames_len);
        if let Some(sent) = facts.compressed_len {
            self.compressed_frames += frames;
            self.compressed_sent += frames.min(sent.into());
        } else if facts.kind == BatchKind::Placeholder {
            self.uncompressed_frames += frames;
        } else if facts.attributes & BatchFacts::CODEC == 0 {
            self.uncompressed_frames += frames;
            self.uncompressed_sent += frames.min(facts.wire_len.into());
        } else {
            self.unknown_frames += frames;
        }
    }

    /// Adds the batches of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.uncompressed_frames += other.uncompressed_frames;
        self.uncompressed_sent += other.uncompressed_sent;
        self.compressed_frames += other.compressed_frames;
        self.compressed_sent += other.compressed_sent;
        self.unknown_frames += other.unknown_frames;
    }

    /// The length of all frames.
    #[must_use]
    pub fn frames(&self) -> u64 {
        self.uncompressed_frames + self.compressed_frames + self.unknown_frames
    }

    /// Whether more than a quarter of the bytes arrived compressed.
    #[must_use]
    pub fn arrived_compressed(&self) -> bool {
        self.compressed_frames + self.unknown_frames > self.frames() / 4
    }

    /// Whether [`BatchSizes::retention_len`] depends on the packed length.
    #[must_use]
    pub fn needs_packed_len(&self, packing: Packing) -> bool {
        self.unknown_frames > 0 || packing == Packing::Packed && self.uncompressed_sent > 0
    }

    /// The size for `retention.bytes`, if all frames take `packed_len` bytes when they are packed. A
    /// lower `packed_len`, such as 0, gives a lower bound.
    #[must_use]
    pub fn retention_len(&self, packing: Packing, packed_len: u64) -> u64 {
        let all = self.frames().max(1);
        let packed = |frames| {
            (u128::from(frames) * u128::from(packed_len.min(all)) / u128::from(all)) as u64
        };
        let uncompressed = match packing {
            Packing::Plain => self.uncompressed_sent,
            Packing::Packed => self.uncompressed_sent.min(packed(self.uncompressed_frames)),
        };
        uncompressed + self.compressed_sent + packed(self.unknown_frames)
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::{LeaderEpoch, Offset, Position};

    use super::*;
    use crate::StoredBatch;
    use crate::builder::empty_facts;

    #[test]
    fn a_batch_that_compaction_has_changed_has_no_compressed_size() {
        let seed = crate::CrcSeed::new(highwater_types::TopicId([1; 16]), 0);
        let mut builder = crate::BatchBuilder::new(crate::Flags(0), 4, None, 0);
        builder.set_compressed_len(90);
        for timestamp in 0..2 {
            builder.push(&crate::NewRecord {
                timestamp,
                key: None,
                value: None,
                headers: &[],
            });
        }
        let mut batch = builder.finish();
        batch.assign(seed, Offset(0), LeaderEpoch(0));
        let stored = StoredBatch::parse(batch.bytes(), Position(0), seed)
            .unwrap()
            .unwrap();
        for (count, expected) in [(2, Some(90)), (1, None)] {
            let kept = stored.retain(None, |it| it.timestamp < count).unwrap();
            let kept = StoredBatch::parse(&kept, Position(0), seed)
                .unwrap()
                .unwrap();
            assert_eq!(kept.head.facts.compressed_len, expected);
        }
    }

    #[test]
    fn a_batch_counts_as_it_was_sent_or_else_as_it_is_packed() {
        for (attributes, compressed_len, packing, expected) in [
            (0, None, Packing::Plain, [800, 800]),
            (0, None, Packing::Packed, [0, 70]),
            (4, Some(90), Packing::Plain, [90, 90]),
            (4, Some(90), Packing::Packed, [90, 90]),
            (4, None, Packing::Plain, [0, 70]),
        ] {
            let mut sizes = BatchSizes::default();
            sizes.add(&BatchFacts {
                frames_len: 1_000,
                wire_len: 800,
                attributes,
                compressed_len,
                ..empty_facts(BatchKind::Records)
            });
            assert_eq!([0, 70].map(|it| sizes.retention_len(packing, it)), expected);
            assert_eq!(sizes.needs_packed_len(packing), expected[0] == 0);
        }
    }
}
