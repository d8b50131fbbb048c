//! Finds tiered records by timestamp or by key.

use bytes::Bytes;
use highwater_partition::{FoundTime, OffsetError, Partition};
use highwater_record::BatchKind;
use highwater_remote::Block;
use highwater_types::{Extent, ObjectKind, ObjectWriter, Offset, Principal};

use super::{Miss, TierRead, Tiers};
use crate::replicas::key_index::FileName;

impl Tiers {
    /// Extends `local`, the result of `Reader::find_time` for `timestamp` or else of
    /// `Reader::find_max_time`, to the records that are only in the tier. The local lookup must
    /// come first, because records move from the disk to the tier.
    ///
    /// # Errors
    /// [`OffsetError::Offline`] if the store cannot be read. Retry.
    pub async fn find_time(
        &self,
        partition: &Partition,
        timestamp: Option<i64>,
        local: Option<FoundTime>,
        reader: Option<&Principal>,
    ) -> Result<Option<FoundTime>, OffsetError> {
        let Some(read) = self.begin_read(partition, reader) else {
            return Ok(local);
        };
        let find = |read: &TierRead<'_>| {
            let timestamp = match timestamp {
                Some(timestamp) => timestamp,
                None => read.max_timestamp(read.root, local.map_or(0, |found| found.timestamp))?,
            };
            read.first_since(read.root, timestamp)
        };
        Ok(Box::pin(read.wait_for(find)).await?.or(local))
    }
}

impl TierRead<'_> {
    /// The key index that covers `from`, or else the offset before which none does.
    pub(crate) fn key_index(
        &self,
        from: Offset,
    ) -> Result<Result<(FileName, Bytes), Offset>, Miss> {
        let (chunk, table) = self.chunk_at(from)?;
        let (Some(index), ObjectWriter::Tier { leader_epoch, .. }) = (
            table
                .key_index
                .filter(|index| (index.start..index.end).contains(&from)),
            chunk.object.writer,
        ) else {
            return Ok(Err(chunk.end));
        };
        let bytes = self.download(chunk, [index.section].into_iter())?.remove(0);
        Ok(Ok((
            FileName::in_chunk(self.key, index.start..index.end, leader_epoch),
            bytes,
        )))
    }

    /// The first record of `extent` with at least `timestamp`.
    fn first_since(&self, extent: Extent, timestamp: i64) -> Result<Option<FoundTime>, Miss> {
        if extent.max_timestamp < timestamp || !self.overlaps(&extent) {
            return Ok(None);
        }
        if extent.object.kind == ObjectKind::Manifest {
            return self
                .manifest(extent)?
                .extents
                .iter()
                .find_map(|child| self.first_since(*child, timestamp).transpose())
                .transpose();
        }
        for block in self
            .table(extent)?
            .blocks
            .iter()
            .filter(|block| block.max_timestamp >= timestamp && block.end > self.offsets.start)
        {
            let found = self
                .records(extent, *block)?
                .into_iter()
                .find(|record| record.timestamp >= timestamp);
            if found.is_some() || block.end >= self.local_start {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The largest timestamp in `extent` from the log start on, or `known` if that is larger.
    fn max_timestamp(&self, extent: Extent, known: i64) -> Result<i64, Miss> {
        if extent.max_timestamp <= known || !self.overlaps(&extent) {
            return Ok(known);
        }
        if extent.object.kind == ObjectKind::Manifest {
            // Newest first, which usually leaves nothing to read in the others.
            return self
                .manifest(extent)?
                .extents
                .iter()
                .try_rfold(known, |known, child| self.max_timestamp(*child, known));
        }
        let table = self.table(extent)?;
        let mut blocks = table
            .blocks
            .iter()
            .filter(|block| block.end > self.offsets.start);
        // The first block may have deleted records.
        let first = blocks.next();
        let known = blocks
            .map(|block| block.max_timestamp)
            .fold(known, i64::max);
        match first.filter(|block| block.max_timestamp > known) {
            Some(first) => Ok(self
                .records(extent, *first)?
                .iter()
                .map(|record| record.timestamp)
                .fold(known, i64::max)),
            None => Ok(known),
        }
    }

    fn overlaps(&self, extent: &Extent) -> bool {
        self.offsets.start < extent.end && extent.base < self.local_start
    }

    /// The records of `block` between the log start and the local start.
    fn records(&self, chunk: Extent, block: Block) -> Result<Vec<FoundTime>, Miss> {
        let (unpacked, mut records) = (self.unpacked(chunk, &[block])?, Vec::new());
        for batch in self
            .batches(&unpacked[0])
            .filter(|batch| batch.head.facts.kind != BatchKind::Placeholder)
        {
            let frames = batch
                .frames()
                .flatten()
                .filter(|frame| (self.offsets.start..self.local_start).contains(&frame.offset));
            records.extend(frames.map(|frame| FoundTime {
                offset: frame.offset,
                timestamp: frame.timestamp,
                epoch: batch.head.facts.leader_epoch,
            }));
        }
        Ok(records)
    }
}
