//! Rebuilds a corrupt segment batch by batch from a replica with different segment boundaries.
//!
//! All replicas have the same batches below the high watermark, although their segments may have
//! different start offsets and numbers. Only below the log start offset may the other replica lack
//! some: it may have been created after they were deleted. In that range the intact batches of the
//! corrupt segment are preferred. If neither replica has them, one placeholder batch covers their
//! offsets.
//!
//! ```text
//!  segment:   [98 ........ 110 ........ 116)    log start 110, the batch at 98 is corrupt
//!  rebuilt:   [placeholder | the other replica's]
//! ```

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use highwater_log::{SegmentDigest, SegmentVerifier, SyncedReplacement};
use highwater_partition::Partition;
use highwater_protocol_peer::FetchRecords;
use highwater_record::{BatchFacts, BatchHead, BatchKind, CrcSeed, StagedBatch};
use highwater_types::{Offset, Position, SealedSegment, SegmentNo};

use crate::background::repair::{CopyError, request_chunk};
use crate::base::peer::Link;

/// How a rebuild treats records below the log start offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeletedPrefix {
    /// One of the two replicas must have them.
    Required,
    /// If neither replica has them, a placeholder batch covers their offsets.
    Optional,
}

impl fmt::Display for DeletedPrefix {
    /// The suffix of the log line for a segment that was repaired in this mode.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Required => "",
            Self::Optional => ", omitting deleted records that no replica has",
        })
    }
}

/// Another replica, and the local partition that is repaired from it.
pub(crate) struct Source<'a> {
    pub(crate) link: &'a Link,
    pub(crate) partition: &'a Arc<Partition>,
    pub(crate) prefix: DeletedPrefix,
}

impl Source<'_> {
    /// Computes the size and checksum that segment `no` will have when rebuilt from this source. A
    /// replacement file needs both before its first byte is written.
    pub(crate) async fn compute_checksum(&self, no: SegmentNo) -> Result<SealedSegment, CopyError> {
        let range = self.partition.segment(no).sealed_range();
        let Range { start, end } = range.ok_or(CopyError::Absent)?;
        let mut check = SegmentVerifier::new(start, end, self.crc_seed());
        check.add(&self.header(no, end)?)?;
        while !check.is_done() {
            check.add(&self.records(check.next()).await?)?;
        }
        let SegmentDigest { bytes, crc, .. } = check.finish()?;
        Ok(SealedSegment {
            no,
            start,
            end,
            bytes,
            crc,
        })
    }

    /// Builds a replacement file for the segment `wanted`.
    pub(crate) async fn rebuild(
        &self,
        wanted: SealedSegment,
    ) -> Result<SyncedReplacement, CopyError> {
        let header = self.header(wanted.no, wanted.end)?;
        let mut new = self
            .partition
            .segment(wanted.no)
            .begin_replacement(wanted)?;
        new.add(&header)?;
        while !new.is_complete() {
            new.add(&self.records(new.next()).await?)?;
        }
        Ok(new.finish().await?)
    }

    fn crc_seed(&self) -> CrcSeed {
        self.partition.with_log(|log| log.crc_seed())
    }

    /// The header of this replica's segment `no`, which holds committed records up to `end`.
    fn header(&self, no: SegmentNo, end: Offset) -> Result<Vec<u8>, CopyError> {
        if end > self.partition.offsets().high_watermark {
            return Err(CopyError::Uncommitted);
        }
        let header = self.partition.with_log(|log| log.local().header_of(no));
        header.ok_or(CopyError::Absent)
    }

    /// Returns at least one whole batch, starting at `from`.
    async fn records(&self, from: Offset) -> Result<Bytes, CopyError> {
        let records = self.read_batches(from).await?;
        // A log that was truncated inside the batch at `from` does not have that batch.
        (!records.is_empty())
            .then_some(records)
            .ok_or(CopyError::Absent)
    }

    /// Reads batches starting at `from`. At or above the log start offset the other replica is
    /// tried first; below it, the intact local batches are.
    async fn read_batches(&self, from: Offset) -> Result<Bytes, CopyError> {
        let start = self.partition.offsets().start;
        let own = || {
            let own = self.partition.with_log(|log| log.repair_read(from, 1));
            own.ok().filter(|own| !own.is_empty())
        };
        if from >= start {
            return match self.read_remote(from).await {
                // The other replica cannot read its batch either; the local one may be intact.
                Err(CopyError::Rejected(why)) => own().ok_or(CopyError::Rejected(why)),
                found => found,
            };
        }
        if let Some(own) = own() {
            return Ok(own);
        }
        match self.read_remote(from).await {
            Err(CopyError::Rejected(_)) if self.prefix == DeletedPrefix::Optional => {
                let next = self.read_remote(start).await?;
                placeholder(from, &next, self.crc_seed()).ok_or(CopyError::Absent)
            }
            found => found,
        }
    }

    /// Fetches the other replica's batches starting at `from`.
    async fn read_remote(&self, from: Offset) -> Result<Bytes, CopyError> {
        let partition = self.partition.key();
        request_chunk(self.link, FetchRecords { partition, from }).await
    }
}

/// Builds an empty batch that covers the offsets from `from` up to the first batch in `next`.
fn placeholder(from: Offset, next: &[u8], seed: CrcSeed) -> Option<Bytes> {
    let next = BatchHead::parse(next, Position(0), seed).ok().flatten()?;
    let offsets = next.base_offset().0.checked_sub(from.0)?;
    let mut batch = StagedBatch::placeholder(&BatchFacts {
        kind: BatchKind::Placeholder,
        base_delta: 0,
        last_delta: u32::try_from(offsets.checked_sub(1)?).ok()?,
        record_count: 1,
        frames_len: 0,
        wire_len: 0,
        leader_epoch: next.facts.leader_epoch,
        attributes: 0,
        max_timestamp: next.facts.max_timestamp,
        producer: None,
        delete_horizon: None,
        marker: None,
        compressed_len: None,
        records_crc: None,
    });
    batch.assign(seed, from, next.facts.leader_epoch);
    Some(batch.into_bytes().freeze())
}

#[cfg(test)]
mod tests {
    use highwater_record::StoredBatch;
    use highwater_types::{LeaderEpoch, TopicId};

    use super::*;

    #[test]
    fn a_placeholder_covers_exactly_the_offsets_up_to_the_next_batch() {
        let seed = CrcSeed::new(TopicId([7; 16]), 0);
        let mut next = StagedBatch::marker(BatchKind::Placeholder, 7);
        next.assign(seed, Offset(110), LeaderEpoch(3));
        let bytes = placeholder(Offset(98), next.bytes(), seed).expect("twelve offsets");
        let batch = StoredBatch::parse(&bytes, Position(0), seed).expect("valid");
        let batch = batch.expect("whole");
        batch.verify().expect("the batch passes verification");
        let (base, end) = (batch.head.base_offset(), batch.head.end_offset());
        assert_eq!((base, end), (Offset(98), Offset(110)));
        assert_eq!(batch.head.facts.leader_epoch, LeaderEpoch(3));
        for from in [110, 111] {
            assert_eq!(placeholder(Offset(from), next.bytes(), seed), None);
        }
        assert_eq!(placeholder(Offset(98), &[], seed), None);
    }
}
