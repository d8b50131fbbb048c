//! The value of a share partition's record. All integers are big-endian.
//!
//! ```text
//! value: version u16 = 1 | initial_partitions u32 | leader_epoch_min u32 | has_load u8 | [load u64]
//!        | sequence u64 | has_state u8 | [start u64 | leader_epoch u32 | range_count u32 x range]
//! range: gap varint | length varint | state varint
//! ```
//! Specified in `docs/format/groups.md`; a change here must update that page and the version.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_codec::{Field, Input};
use highwater_types::{
    DeliveryFailure, DeliveryState, LeaderEpoch, Offset, ShareLoadId, ShareRange, ShareState,
};

use crate::coding::{after, put_varint, varint, varlong};
use crate::groups::{Key, Record, RecordError};

/// The maximum number of ranges in the stored state of one share partition.
pub const SHARE_RANGES_MAX: usize = 32_768;

const VERSION: u16 = 1;

/// The upper 16 bits in the state of a range that waits for the dead-letter topic.
const REJECTED: u32 = 2;
const LIMIT_REACHED: u32 = 3;

/// What the coordinator stores for one partition of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharePartitionValue {
    /// The topic's partition count when the group first stored a value for it. Partitions that were
    /// added later start at offset 0, so that `latest` skips none of their records (KAFKA-20742).
    pub initial_partitions: u32,
    /// A load by a leader with a lower epoch is fenced.
    pub leader_epoch_min: LeaderEpoch,
    /// The only load that may write; `None` after a reset.
    pub load: Option<ShareLoadId>,
    /// The sequence number of that load's last write; 0 before the first. Without a load, 1 marks a start
    /// offset that a link has copied.
    pub sequence: u64,
    /// `None` until there is a start offset.
    pub state: Option<Arc<ShareState>>,
}

impl SharePartitionValue {
    /// Encodes this value as the record of `key`.
    #[must_use]
    pub fn record(&self, key: &Key) -> Record {
        let mut out = BytesMut::with_capacity(44 + 4 * self.range_count());
        out.put_u16(VERSION);
        out.put_u32(self.initial_partitions);
        out.put_u32(self.leader_epoch_min.0);
        out.put_u8(self.load.is_some().into());
        if let Some(load) = self.load {
            out.put_u64(load.0);
        }
        out.put_u64(self.sequence);
        out.put_u8(self.state.is_some().into());
        if let Some(state) = &self.state {
            put_state(&mut out, state);
        }
        Record {
            key: key.encode(),
            value: Some(out.freeze()),
        }
    }

    /// Decodes the value of a share partition's record.
    ///
    /// # Errors
    /// [`RecordError`]: the partition's groups must not be served.
    pub fn decode(value: &Bytes) -> Result<Self, RecordError> {
        let input = &mut after(VERSION, value)?;
        let value = Self {
            initial_partitions: input.u32()?,
            leader_epoch_min: LeaderEpoch(input.u32()?),
            load: <Option<u64> as Field>::take(input)?.map(ShareLoadId),
            sequence: input.u64()?,
            state: bool::take(input)?
                .then(|| decode_state(input))
                .transpose()?
                .map(Arc::new),
        };
        input.end()?;
        value
            .is_valid()
            .then_some(value)
            .ok_or(RecordError::Corrupt)
    }

    /// Returns this value for a recovered or restored partition, whose log ends at `end` and whose
    /// leader epoch is `leader_epoch`. New records reuse the offsets from `end` on.
    #[must_use]
    pub fn truncated(&self, end: Offset, leader_epoch: LeaderEpoch) -> Self {
        let state = self.state.as_ref().map(|state| {
            let ranges = state.ranges.iter().filter(|it| it.start < end);
            Arc::new(ShareState {
                start: state.start.min(end),
                leader_epoch: state.leader_epoch.min(leader_epoch),
                ranges: ranges
                    .map(|it| ShareRange {
                        end: it.end.min(end),
                        ..*it
                    })
                    .collect(),
            })
        });
        Self {
            leader_epoch_min: self.leader_epoch_min.min(leader_epoch),
            state,
            ..*self
        }
    }

    pub(super) fn range_count(&self) -> usize {
        self.state.as_ref().map_or(0, |it| it.ranges.len())
    }

    /// Checked before a value is written, and when it is read.
    pub(super) fn is_valid(&self) -> bool {
        self.leader_epoch_min <= LeaderEpoch::MAX
            && self.range_count() <= SHARE_RANGES_MAX
            && self.state.as_ref().is_none_or(|state| {
                let end = state.ranges.last().map_or(state.start, |it| it.end);
                state.is_valid() && end <= Offset::MAX && state.leader_epoch <= LeaderEpoch::MAX
            })
    }
}

fn put_state(out: &mut BytesMut, state: &ShareState) {
    out.put_u64(state.start.0);
    out.put_u32(state.leader_epoch.0);
    out.put_u32(u32::try_from(state.ranges.len()).expect("the state was validated"));
    let mut end = state.start;
    for range in &state.ranges {
        put_varint(out, range.start.since(end));
        put_varint(out, range.end.since(range.start));
        let code = match range.state {
            DeliveryState::Complete => 0,
            DeliveryState::Available { delivery_count } => u32::from(delivery_count) + 1,
            DeliveryState::Archiving(DeliveryFailure::Rejected(count)) => {
                (REJECTED << 16) | u32::from(count)
            }
            DeliveryState::Archiving(DeliveryFailure::LimitReached(count)) => {
                (LIMIT_REACHED << 16) | u32::from(count)
            }
        };
        put_varint(out, code);
        end = range.end;
    }
}

fn decode_state(input: &mut Input) -> Result<ShareState, RecordError> {
    let (start, leader_epoch) = (Offset(input.u64()?), LeaderEpoch(input.u32()?));
    let (mut ranges, mut end) = (Vec::new(), start);
    for _ in 0..input.u32()? {
        // A saturated offset is not valid.
        let start = Offset(end.0.saturating_add(varlong(input)?));
        end = Offset(start.0.saturating_add(varlong(input)?));
        let code = varint(input)?;
        let state = match code >> 16 {
            _ if code == 0 => DeliveryState::Complete,
            REJECTED => DeliveryState::Archiving(DeliveryFailure::Rejected(code as u16)),
            LIMIT_REACHED => DeliveryState::Archiving(DeliveryFailure::LimitReached(code as u16)),
            _ => DeliveryState::Available {
                delivery_count: u16::try_from(code - 1).map_err(|_| RecordError::Corrupt)?,
            },
        };
        ranges.push(ShareRange { start, end, state });
    }
    ranges.shrink_to_fit();
    Ok(ShareState {
        start,
        leader_epoch,
        ranges,
    })
}
