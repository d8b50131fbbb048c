//! `partition.meta`: a partition's topic id and index, log start offset, leader epochs and
//! compaction state.
//!
//! ```text
//! "HWPM" | version u8 (1) | topic_id [16] | partition u32 | log_start u64 | next_segment u64
//!   | epoch_count u32 | (epoch u32 | start u64)*
//!   | clean u64 | purged u64 | basis_end u64 (0: none) | basis_epoch u32 | restart_epoch u32
//!   | tombstone_offset i64 (-1: none) | tombstone_horizon i64 | crc u32
//! ```
//!
//! The file is first written no later than the second segment. A sync job replaces it atomically
//! when the log start offset, the epochs or the compaction state change.
//! Specified in `docs/format/log.md`.

use bytes::{BufMut, Bytes};
use highwater_codec::{BadReason, Input};
use highwater_types::{CompactionState, EpochEnd, LeaderEpoch, Offset, SegmentNo, TopicId};

use crate::cleaner::FirstTombstone;
use crate::coding::{self, Opened};
use crate::epochs::{EpochEntry, LeaderEpochCache};

pub(crate) const FILE: &str = "partition.meta";
const MAGIC: [u8; 4] = *b"HWPM";
const VERSION: u8 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionMeta {
    pub(crate) topic_id: TopicId,
    pub(crate) partition: u32,
    pub(crate) log_start: Offset,
    /// The lowest segment number that was unused when the file was written.
    pub(crate) next_segment: SegmentNo,
    pub(crate) epochs: LeaderEpochCache,
    pub(crate) compaction: CompactionState,
    /// The first tombstone or marker below `compaction.clean`.
    pub(crate) first_tombstone: Option<FirstTombstone>,
}

/// The result of decoding the file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MetaRead {
    Good(PartitionMeta),
    OtherVersion(u8),
    Corrupt,
}

/// Decodes the log start offset from the content of `partition.meta`, for tools that read a log
/// without opening it. Returns `None` if the content is corrupt, has another version, or does not
/// belong to `topic`.
#[must_use]
pub fn stored_start(content: &[u8], topic: TopicId) -> Option<Offset> {
    match PartitionMeta::decode(content) {
        MetaRead::Good(meta) if meta.topic_id == topic => Some(meta.log_start),
        _ => None,
    }
}

/// Decodes the leader epochs and their start offsets from the content of `partition.meta`. Returns
/// `None` if the content is corrupt or has another version.
#[must_use]
pub fn stored_epochs(content: &[u8]) -> Option<Vec<EpochEntry>> {
    match PartitionMeta::decode(content) {
        MetaRead::Good(meta) => Some(meta.epochs.entries().to_vec()),
        _ => None,
    }
}

/// Whether the content of a `partition.meta` says that its log holds compacted batches. Its segments
/// then match no checksum in the cluster metadata.
#[must_use]
pub fn stored_is_compacted(content: &[u8]) -> bool {
    matches!(PartitionMeta::decode(content), MetaRead::Good(meta) if meta.compaction.basis.is_some())
}

impl PartitionMeta {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = coding::begin(MAGIC, VERSION);
        out.put_slice(&self.topic_id.0);
        out.put_u32(self.partition);
        out.put_u64(self.log_start.0);
        out.put_u64(self.next_segment.0);
        self.epochs.encode(&mut out);
        let compaction = &self.compaction;
        out.put_u64(compaction.clean.0);
        out.put_u64(compaction.purged.0);
        out.put_u64(compaction.end().0);
        out.put_u32(compaction.basis.map_or(0, |basis| basis.epoch.0));
        out.put_u32(compaction.restart_epoch.0);
        out.put_i64(self.first_tombstone.map_or(-1, |first| first.offset.wire()));
        out.put_i64(self.first_tombstone.map_or(0, |first| first.delete_horizon));
        coding::finish(out)
    }

    pub(crate) fn decode(content: &[u8]) -> MetaRead {
        match coding::open(MAGIC, VERSION, content) {
            Opened::Body(body) => Self::body(body).map_or(MetaRead::Corrupt, MetaRead::Good),
            Opened::OtherVersion(version) => MetaRead::OtherVersion(version),
            Opened::Corrupt => MetaRead::Corrupt,
        }
    }

    fn body(body: &[u8]) -> Result<Self, BadReason> {
        let mut input = Input::new(body);
        let topic_id = TopicId(input.array()?);
        let partition = input.u32()?;
        let log_start = input.offset()?;
        let next_segment = SegmentNo(input.u63()?);
        let epochs = LeaderEpochCache::decode(&mut input)?;
        let (clean, purged) = (input.offset()?, input.offset()?);
        let (end_offset, epoch) = (input.offset()?, LeaderEpoch(input.u32()?));
        let compaction = CompactionState {
            clean,
            purged,
            basis: match (end_offset, epoch) {
                (Offset::ZERO, LeaderEpoch(0)) => None,
                (Offset::ZERO, _) => return Err(BadReason::Invalid("compaction basis")),
                _ => Some(EpochEnd { epoch, end_offset }),
            },
            restart_epoch: LeaderEpoch(input.u32()?),
        };
        let first_tombstone = match (input.i64()?, input.i64()?) {
            (-1, 0) => None,
            (offset, delete_horizon) => Some(FirstTombstone {
                offset: Offset::from_wire(offset).ok_or(BadReason::Invalid("offset"))?,
                delete_horizon,
            }),
        };
        input.end()?;
        if !compaction.is_valid() {
            return Err(BadReason::Invalid("compaction state"));
        }
        Ok(Self {
            topic_id,
            partition,
            log_start,
            next_segment,
            epochs,
            compaction,
            first_tombstone,
        })
    }
}
