//! A partition's entry in the checkpoint file: the point up to which its log is durable.
//!
//! ```text
//! topic_id [16] | partition u32 | clean u8 | segment u64 | position u64 | synced u64
//!   | log_start u64 | next_segment u64 | max_timestamp i64 | first_timestamp i64
//!   | producers_empty u8 | epoch_newest i64 (-1: none)
//! ```
//!
//! Recovery scans from `position` of `segment` on; every byte before it was synced.

use bytes::{BufMut, BytesMut};
use highwater_codec::{BadReason, Input};
use highwater_types::{LeaderEpoch, Offset, SegmentNo};

/// A log's recovery point: everything before it is durable. Also holds the state that a scan from
/// the start of the segment would rebuild. Kafka: `recovery-point-offset-checkpoint`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogCheckpoint {
    /// The log was closed cleanly at this point, and no data follows it.
    pub clean: bool,
    /// The segment in which the synced part ends.
    pub segment: SegmentNo,
    /// The byte position in `segment` at which the synced part ends: a batch boundary, or 0 if not
    /// even the header is synced.
    pub position: u64,
    /// The offset at which the synced part ends.
    pub synced: Offset,
    /// The log start offset.
    pub log_start: Offset,
    /// The lowest segment number that was never used.
    pub next_segment: SegmentNo,
    /// The largest timestamp in the segment before `position`; -1 for none.
    pub max_timestamp: i64,
    /// The largest timestamp of the segment's first batch; -1 for none.
    pub first_timestamp: i64,
    /// The producer state was empty at `synced`, so its rebuild may start there without a snapshot.
    pub producers_empty: bool,
    /// The newest leader epoch at `synced`.
    pub epoch_newest: Option<LeaderEpoch>,
}

impl LogCheckpoint {
    /// Whether any part of `segment`, at least its header, was fsynced. If not, a power loss may
    /// have removed the file.
    pub(crate) fn has_durable_segment(&self) -> bool {
        self.position > 0
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(u8::from(self.clean));
        out.put_u64(self.segment.0);
        out.put_u64(self.position);
        out.put_u64(self.synced.0);
        out.put_u64(self.log_start.0);
        out.put_u64(self.next_segment.0);
        out.put_i64(self.max_timestamp);
        out.put_i64(self.first_timestamp);
        out.put_u8(u8::from(self.producers_empty));
        out.put_i64(self.epoch_newest.map_or(-1, |epoch| i64::from(epoch.0)));
    }

    pub(crate) fn decode(input: &mut Input<&[u8]>) -> Result<Self, BadReason> {
        Ok(Self {
            clean: input.u8()? == 1,
            segment: SegmentNo(input.u63()?),
            position: input.u64()?,
            synced: input.offset()?,
            log_start: input.offset()?,
            next_segment: SegmentNo(input.u63()?),
            max_timestamp: input.i64()?,
            first_timestamp: input.i64()?,
            producers_empty: input.u8()? == 1,
            epoch_newest: u32::try_from(input.i64()?).ok().map(LeaderEpoch),
        })
    }
}
