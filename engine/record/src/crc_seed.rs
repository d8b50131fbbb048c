//! Binds a frame's CRC to its location: topic id, partition, offset and leader epoch.
//!
//! ```text
//! stored frame_crc = CRC-32C(frame) XOR CRC-32C(topic_id [16] | partition u32 | offset u64
//!                                               | leader_epoch u32, except in a first frame)
//! ```
//!
//! A misdirected write can replace any part of a batch with frames that are valid elsewhere. Such
//! frames fail this check. The first frame of a batch omits the epoch because it holds the batch
//! facts: its own CRC covers the epoch, and a reader does not know the epoch before that frame.
//! Specified in `docs/format/record.md`.

use highwater_types::{LeaderEpoch, Offset, TopicId};

use crate::crc;

/// The CRC-32C of a topic id and a partition index, which seeds the frame CRCs of that partition.
///
/// Compute it once per log, from the cluster metadata or `partition.meta`. A seed taken from the
/// segment that is being checked would accept a whole segment of another partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrcSeed(pub u32);

impl CrcSeed {
    /// The seed of all segment headers. A header contains its topic id and partition, and must be
    /// readable in any directory so that an error can name the partition that it belongs to.
    pub(crate) const SEGMENT_HEADER: Self = Self(0);

    /// Returns the seed of `partition` of the topic in which the records were first written.
    #[must_use]
    pub fn new(origin: TopicId, partition: u32) -> Self {
        Self(crc::append(
            crc::crc32c(&origin.0),
            &partition.to_be_bytes(),
        ))
    }

    /// Returns the value that is XORed into the CRC of the frame at `offset`. `epoch` is `None` for
    /// the first frame of a batch, and the batch's leader epoch for the others.
    #[inline(always)]
    pub(crate) fn mask(self, offset: Offset, epoch: Option<LeaderEpoch>) -> u32 {
        match epoch {
            Some(epoch) => crc::append_word_and_half(self.0, offset.0, epoch.0),
            None => crc::append(self.0, &offset.0.to_be_bytes()),
        }
    }
}
