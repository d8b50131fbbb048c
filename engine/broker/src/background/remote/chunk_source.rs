//! Builds chunks from the committed records of a leader.

use std::ops::Range;

use bytes::BytesMut;
use highwater_log::{BLOCK_COPIES, BatchCodec, ReadError};
use highwater_partition::{OffsetError, Partition};
use highwater_record::{BatchHead, CrcSeed, Packing, write_placeholder};
use highwater_remote::ChunkBuilder;
use highwater_runtime::{BatchPermit, Runtime};
use highwater_types::{Knob, LeaderEpoch, Offset, Position};

use super::RemoteError;
use crate::replicas::key_index::{FileName, KeyIndexBuilder};

/// A block has about this many bytes of batches. A reader of one record downloads a whole block.
const BLOCK_BYTES: Knob<usize> = Knob::new("remote.block.bytes", 256 << 10);

/// A local replica, for as long as it leads in `epoch`.
pub(crate) struct ChunkSource<'a> {
    pub(crate) runtime: &'a Runtime,
    pub(crate) partition: &'a Partition,
    pub(crate) epoch: LeaderEpoch,
}

impl ChunkSource<'_> {
    /// Builds a chunk from the batch with `offsets.start` until it is full or reaches `offsets.end`.
    /// Returns `None` if that batch ends later.
    pub(crate) async fn build(
        &self,
        offsets: Range<Offset>,
        has_key_index: bool,
    ) -> Result<Option<ChunkBuilder>, RemoteError> {
        let (runtime, key, start) = (self.runtime, self.partition.key(), offsets.start);
        let seed = CrcSeed::new(key.topic, key.partition);
        let batch_codec = (self.partition).with_log(|log| log.config().packing.batch_codec);
        let mut chunk = ChunkBuilder::new(seed, start, batch_codec);
        let segment = self
            .partition
            .with_log(|log| log.segments().find(|segment| segment.end > start));
        if segment.is_some_and(|segment| segment.awaits_packing || segment.packed_bytes.is_some()) {
            chunk.packing = Packing::Packed;
        }
        let mut index = has_key_index
            .then(|| KeyIndexBuilder::new(offsets.clone(), runtime.draw("remote.key-index")));
        loop {
            let from = chunk.next_offset();
            let (batches, _permit) = self.read_block(seed, from..offsets.end).await?;
            if batches.is_empty() {
                break;
            }
            if batch_codec != BatchCodec::None {
                chunk.encoder.originals = self.partition.encoded_batches(from, batches.len());
            }
            let pushed = runtime.compute(move || {
                index
                    .iter_mut()
                    .for_each(|builder| builder.add_batches(&batches, seed));
                chunk.push_block(&batches).map(|()| (chunk, index))
            });
            (chunk, index) = pushed
                .await
                .inspect_err(|_| self.partition.suspect_at(from))?;
            if chunk.is_full()
                || index.as_ref().is_some_and(KeyIndexBuilder::is_done)
                || runtime.buggify("remote.small-chunks")
            {
                break;
            }
        }
        if let Some(index) = index.filter(|builder| builder.end() > start) {
            let name = FileName::in_chunk(key, start..index.end(), self.epoch);
            chunk.push_key_index(
                runtime.compute(move || index.finish(name)).await,
                start..name.end,
            );
        }
        Ok((chunk.next_offset() > start).then_some(chunk))
    }

    /// Copies unverified batches from one segment. The permit also covers their compression.
    async fn read_block(
        &self,
        seed: CrcSeed,
        Range { start: from, end }: Range<Offset>,
    ) -> Result<(BytesMut, BatchPermit), OffsetError> {
        let (partition, fence, mut block) = (self.partition, Some(self.epoch), BytesMut::new());
        if from >= end {
            return Ok((block, BatchPermit::default()));
        }
        let len = BLOCK_BYTES.get();
        if let Some(load) = partition.replica_reader(fence).prefetch(from, len) {
            // The read reports any error.
            let _ = load.await;
        }
        let find = || {
            partition.leader_reader(fence).check_epoch()?;
            let found = partition.with_log(|log| log.find(from, end, len, true));
            let found = found.inspect_err(|error| {
                if !matches!(error, ReadError::OutOfRange { .. }) {
                    partition.suspect_at(from);
                }
            });
            Ok::<_, OffsetError>(found?.into_unverified())
        };
        let memory = partition.with_log(|log| log.config().packing.blocks.account().clone());
        let mut batches = find()?;
        let found_len = batches.len();
        let permit = if let Some(permit) = memory.try_admit_batch(found_len, BLOCK_COPIES) {
            permit
        } else {
            // No view of a segment is held across an await.
            drop(batches);
            let permit = (memory.admit_batch(self.runtime, None, found_len, BLOCK_COPIES)).await;
            batches = find()?;
            permit
        };
        // Compaction may have joined a placeholder with one that the previous block has.
        if let Ok(Some(head)) = BatchHead::parse(&batches, Position(0), seed)
            && head.is_gap()
            && head.base_offset() < from
        {
            write_placeholder(
                seed,
                from..head.end_offset(),
                head.facts.leader_epoch,
                None,
                &mut block,
            );
            batches = batches.slice(head.len()..);
        }
        block.extend_from_slice(&batches);
        // In a later epoch, the log may have other records at these offsets.
        partition.leader_reader(fence).check_epoch()?;
        Ok((block, permit))
    }
}
