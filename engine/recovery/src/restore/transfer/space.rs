//! Checks that the local logs of a restore fit on the disk, before anything is written.
//!
//! A chunk is always compressed, and its table has the plain length. On disk, its records take about
//! one of these two lengths, depending on whether their segment is packed (ADR 29).

use std::collections::BTreeMap;
use std::pin::pin;

use futures_util::{StreamExt, stream};
use highwater_log::SegmentCompression;
use highwater_partition::segment_compression;
use highwater_record::{BatchSizes, CrcSeed, StoredBatch};
use highwater_remote::{Block, ObjectId};
use highwater_runtime::{ObjectError, WriteClass};
use highwater_types::{Extent, ObjectKind, Position, TopicIdPartition};

use super::{CONCURRENT_REQUESTS, RETRY_LIMIT, RestoreError, Transfer};
use crate::bulk_load::PLAIN_TAIL_BYTES_MAX;

/// Each holds a table or a block.
const CONCURRENT_READS: usize = 32;
/// The table of an encrypted chunk costs its whole download, so one chunk stands for this many.
const ENCRYPTED_SAMPLE_CHUNKS: usize = 16;
/// One file system block each for the directory, `partition.meta` and the active segment.
const PARTITION_OVERHEAD_BYTES: u64 = 3 << 12;

#[derive(Clone, Copy)]
enum Accuracy {
    /// Reads only tables, and counts records as plain if their packing depends on the producer.
    UpperBound,
    /// Also reads one block of each such chunk.
    Sampled,
}

/// The bytes of some records.
#[derive(Clone, Copy, Default)]
struct Lengths {
    plain: u64,
    on_disk: u64,
}

impl Transfer<'_> {
    /// Fails unless the logs leave enough space for the broker to accept writes.
    pub(in crate::restore) async fn check_space(&self) -> Result<(), RestoreError> {
        // If the free space is unknown, a full disk fails the write instead.
        let Ok(free) = self.runtime.disk().measure().map(|it| it.free_bytes) else {
            return Ok(());
        };
        let mut chunks = self.extents(self.plan.local_roots()).await?;
        chunks.retain(|(key, it)| {
            it.object.kind == ObjectKind::Chunk && it.end > self.plan.logs[key].start
        });
        if self.needed_len(&chunks, Accuracy::UpperBound).await? <= free {
            return Ok(());
        }
        match self.needed_len(&chunks, Accuracy::Sampled).await? {
            needed if needed > free => Err(RestoreError::DiskSpace { needed, free }),
            _ => Ok(()),
        }
    }

    async fn needed_len(
        &self,
        chunks: &[(TopicIdPartition, Extent)],
        accuracy: Accuracy,
    ) -> Result<u64, RestoreError> {
        let (group_len, width) = if self.source.is_encrypted() {
            (ENCRYPTED_SAMPLE_CHUNKS, CONCURRENT_REQUESTS)
        } else {
            (1, CONCURRENT_READS)
        };
        let partitions = chunks.chunk_by(|one, next| one.0 == next.0);
        let reads =
            stream::iter(partitions.flat_map(|it| it.chunks(group_len))).map(async |group| {
                let largest = group.iter().max_by_key(|it| it.1.stored_len);
                let &(key, chunk) = largest.expect("a group is not empty");
                let read = async || self.measure(key, chunk, accuracy).await;
                let sample = self.source.retry(RETRY_LIMIT, read).await?;
                let stored_len: u64 = group.iter().map(|it| it.1.stored_len).sum();
                let [plain, on_disk] = [sample.plain, sample.on_disk]
                    .map(|it| it.saturating_mul(stored_len) / chunk.stored_len);
                Ok((key, Lengths { plain, on_disk }))
            });
        let mut reads = pin!(reads.buffered(width));
        let mut logs = BTreeMap::<TopicIdPartition, Lengths>::new();
        while let Some((key, chunk)) = self.next(&mut reads).await? {
            let log = logs.entry(key).or_default();
            log.plain += chunk.plain;
            log.on_disk += chunk.on_disk;
        }
        let mut len = self.plan.metadata.partition_count() * PARTITION_OVERHEAD_BYTES;
        let mut spare_len = self
            .runtime
            .disk()
            .volume()
            .reserved_bytes(WriteClass::Optional);
        for (key, log) in logs {
            let saved_len = log.plain.saturating_sub(log.on_disk);
            len += log.on_disk + saved_len.min(PLAIN_TAIL_BYTES_MAX);
            // One segment at a time is plain until it is packed.
            let segment_len = self.plan.logs[&key].settings.segment_bytes;
            spare_len = spare_len.max(segment_len.min(saved_len).min(log.on_disk));
        }
        Ok(len + spare_len)
    }

    async fn measure(
        &self,
        key: TopicIdPartition,
        chunk: Extent,
        accuracy: Accuracy,
    ) -> Result<Lengths, ObjectError> {
        let log = &self.plan.logs[&key];
        let mut blocks = self.source.table(key, chunk).await?.blocks;
        // The last block stays, because it ends where the chunk does.
        blocks.retain(|it| it.end > log.start);
        let is_packed = match (segment_compression(&log.settings), accuracy) {
            (SegmentCompression::Zstd, _) => true,
            (SegmentCompression::Producer, Accuracy::Sampled) => {
                self.arrived_compressed(ObjectId(key, chunk.object), blocks[blocks.len() / 2])
                    .await?
            }
            _ => false,
        };
        let plain = blocks.iter().map(|it| u64::from(it.plain_len)).sum();
        let packed = blocks.iter().map(|it| u64::from(it.section.len)).sum();
        let on_disk = if is_packed { packed } else { plain };
        Ok(Lengths { plain, on_disk })
    }

    async fn arrived_compressed(&self, id: ObjectId, block: Block) -> Result<bool, ObjectError> {
        let bytes = self.source.read_range(id, block.section.range()).await?;
        let batches = block
            .section
            .verified(&bytes, block.section.at)
            .and_then(|it| block.unpack(it))
            .ok_or_else(|| self.source.corrupt(id))?;
        let seed = CrcSeed::new(id.0.topic, id.0.partition);
        let mut rest = &batches[..];
        let mut sizes = BatchSizes::default();
        while let Ok(Some(StoredBatch { head, .. })) = StoredBatch::parse(rest, Position(0), seed) {
            sizes.add(&head.facts);
            rest = &rest[head.len()..];
        }
        Ok(sizes.arrived_compressed())
    }
}
