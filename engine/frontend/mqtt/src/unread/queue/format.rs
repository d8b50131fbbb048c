//! The records of `__mqtt_queued`. Specified in `docs/format/queued.md`.
//!
//! ```text
//! copied   key = 0 u8 | partition                    value = first offset u64 | end u64
//! deleted  key = 1 u8 | partition                    value = end u64
//! block    key = 2 u8 | partition | last offset u64  value = summary | frames
//! ```
//! A null value removes its key. A later level adds a kind of key instead of changing a value.

use std::ops::Range;

use bytes::Bytes;
use highwater_codec::{Field, Input, Output, fields, tagged};
use highwater_record::{BatchBuilder, Flags, FrameView, NewRecord, StagedBatch};
use highwater_types::{Offset, TopicIdPartition};

/// A decoded record. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum QueuedRecord {
    /// Every unread message among these offsets was copied.
    Copied(TopicIdPartition, Option<Range<Offset>>),
    /// DeleteRecords has deleted the records below this offset, so their copies are void.
    Deleted(TopicIdPartition, Option<Offset>),
    /// The block whose last message has this offset.
    Block(TopicIdPartition, Offset, Option<Block>),
}

/// The copies from a range of offsets, which no other block overlaps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) summary: Summary,
    /// The frames as their partition stored them, in order.
    pub(super) frames: Bytes,
}

/// What the index keeps of a block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    /// The offset of the first message.
    pub(super) first: Offset,
    pub(super) message_count: u32,
    /// The size of the frames.
    pub(super) len: u32,
    /// The largest timestamp.
    pub(super) newest_ms: i64,
    /// When the last of the messages with an expiry interval expires.
    pub(super) expiry_ms: Option<i64>,
    /// How many of the messages a reader had by their offset.
    pub(super) referenced_count: u32,
    /// The hash of each topic filter for which messages were copied, with their size; sorted.
    pub(super) filters: Vec<(u32, u32)>,
}

enum Key {
    Copied {
        partition: TopicIdPartition,
    },
    Deleted {
        partition: TopicIdPartition,
    },
    Block {
        partition: TopicIdPartition,
        last: Offset,
    },
}

tagged!(Key {
    0 Copied { partition },
    1 Deleted { partition },
    2 Block { partition, last },
});

fields!(Block {
    summary: Summary,
    frames: Bytes,
});

fields!(Summary {
    first: Offset,
    message_count: u32,
    len: u32,
    newest_ms: i64,
    expiry_ms: Option<i64>,
    referenced_count: u32,
    filters: Vec<(u32, u32)>,
});

impl Summary {
    /// Whether messages were copied for the topic filter with this `hash`.
    pub(super) fn has_filter(&self, hash: u32) -> bool {
        let found = self.filters.binary_search_by_key(&hash, |(own, _)| *own);
        found.is_ok()
    }
}

impl QueuedRecord {
    /// Returns `None` for a record that [`batch_of`] did not write.
    pub(super) fn decode(frame: &FrameView<'_>) -> Option<Self> {
        fn take<T: Field>(bytes: &[u8]) -> Option<T> {
            Input::decode(Bytes::copy_from_slice(bytes), T::take).ok()
        }
        fn value<T: Field>(frame: &FrameView<'_>) -> Option<Option<T>> {
            frame
                .value
                .map_or(Some(None), |bytes| take(bytes).map(Some))
        }
        Some(match take(frame.key?)? {
            Key::Copied { partition } => {
                let offsets = value::<(Offset, Offset)>(frame)?;
                Self::Copied(partition, offsets.map(|(start, end)| start..end))
            }
            Key::Deleted { partition } => Self::Deleted(partition, value(frame)?),
            Key::Block { partition, last } => {
                let block = value::<Block>(frame)?;
                let is_valid = |block: &Block| {
                    block.summary.first <= last
                        && last < Offset::MAX
                        && block.summary.message_count > 0
                };
                block.as_ref().is_none_or(is_valid).then_some(())?;
                Self::Block(partition, last, block)
            }
        })
    }

    fn encode(&self) -> (Bytes, Option<Bytes>) {
        fn put(field: &impl Field) -> Bytes {
            let mut out = Output::new();
            field.put(&mut out);
            out.into_bytes()
        }
        match *self {
            Self::Copied(partition, ref offsets) => (
                put(&Key::Copied { partition }),
                offsets.as_ref().map(|it| put(&(it.start, it.end))),
            ),
            Self::Deleted(partition, end) => {
                (put(&Key::Deleted { partition }), end.as_ref().map(put))
            }
            Self::Block(partition, last, ref block) => (
                put(&Key::Block { partition, last }),
                block.as_ref().map(put),
            ),
        }
    }
}

/// One batch, so that a crash keeps all of `records` or none.
pub(super) fn batch_of(records: &[QueuedRecord], now_ms: i64) -> StagedBatch {
    let mut batch = BatchBuilder::new(Flags(0), 0, None, 0);
    for (key, value) in records.iter().map(QueuedRecord::encode) {
        batch.push(&NewRecord {
            timestamp: now_ms,
            key: Some(&key),
            value: value.as_deref(),
            headers: &[],
        });
    }
    batch.finish()
}

#[cfg(test)]
mod tests {
    use highwater_golden::{check, line, variant_name};
    use highwater_types::{ClusterLevel, TopicId};

    use super::*;
    use crate::filter::filter_hash;

    #[test]
    fn every_kind_of_record_round_trips_with_its_golden_bytes() {
        let partition = TopicIdPartition::new(TopicId([7; 16]), 3);
        let block = Block {
            summary: Summary {
                first: Offset(1),
                message_count: 2,
                len: 3,
                newest_ms: 4,
                expiry_ms: Some(5),
                referenced_count: 1,
                filters: vec![(filter_hash("lamps/+"), 3)],
            },
            frames: Bytes::from_static(b"abc"),
        };
        let records = [
            QueuedRecord::Copied(partition, Some(Offset(1)..Offset(9))),
            QueuedRecord::Copied(partition, None),
            QueuedRecord::Deleted(partition, Some(Offset(2))),
            QueuedRecord::Deleted(partition, None),
            QueuedRecord::Block(partition, Offset(8), Some(block)),
            QueuedRecord::Block(partition, Offset(8), None),
        ];
        let batch = batch_of(&records, 0);
        let decoded = batch.frames().map(|frame| QueuedRecord::decode(&frame));
        assert!(decoded.eq(records.iter().cloned().map(Some)));
        check("mqtt-queued", |level| {
            let frames = batch.frames().zip(&records);
            let lines = frames.map(|(frame, record)| {
                [frame.key, frame.value]
                    .into_iter()
                    .flatten()
                    .fold(variant_name(record), line)
            });
            lines
                .filter(|_| level >= ClusterLevel::KNOWN_READERS)
                .collect()
        });
    }
}
