//! The positions of a reader between two requests. Its text is URL-safe base64 of:
//!
//! ```text
//! topic id [16] | partition + 1, or 0 for all | fallback | position*
//! fallback: offset + 2, or 1 | timestamp          position: offset + 2, or 0 for the fallback
//! ```
//! Numbers are LEB128. A cursor holds no rights: a forged one is only a request for its offsets.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use highwater_metadata::Topic;
use highwater_protocol_peer::SeekTarget;
use highwater_types::{Offset, TopicId};

use super::{BrowseError, RecordQuery, Seek};

const FALLBACK: u64 = 0;
const TIME: u64 = 1;
const FIRST_OFFSET: u64 = 2;

/// Where each selected partition of a topic continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) topic: TopicId,
    /// `None` selects all partitions, including those that are added later.
    partition: Option<u32>,
    /// Where a partition starts that has been unavailable since the first request.
    fallback: SeekTarget,
    /// For each selected partition, the first offset that was neither returned nor passed over.
    pub(super) positions: Vec<Option<Offset>>,
}

impl Cursor {
    /// The starting point of `query`, at the wall-clock time `now_ms`.
    ///
    /// # Errors
    /// The partition does not exist, or the cursor or the position is invalid.
    pub(super) fn of(query: &RecordQuery, topic: &Topic, now_ms: i64) -> Result<Self, BrowseError> {
        let invalid = |why: &str| Err(BrowseError::Invalid(why.to_owned()));
        let count = topic.partitions.len();
        let fallback = match &query.seek {
            Seek::Offset(offset) if i64::try_from(*offset).is_ok() => {
                SeekTarget::Offset(Offset(*offset))
            }
            Seek::Time(time @ 0..) => SeekTarget::Time(*time),
            Seek::Offset(_) | Seek::Time(_) => {
                return invalid("An offset or a time must be between 0 and 2^63 - 1.");
            }
            // The end at this time is not known when the partition returns.
            Seek::End | Seek::Latest => SeekTarget::Time(now_ms.max(0)),
            Seek::Cursor(text) | Seek::Before(text) => {
                return match Self::decode(text, count) {
                    Some(it) if it.topic != topic.id => invalid(
                        "The cursor belongs to another topic, or to a deleted one of this name. \
                         Start again without it.",
                    ),
                    Some(it) if query.partition.is_none_or(|at| it.partition == Some(at)) => Ok(it),
                    _ => invalid(
                        "The cursor is not from a response for these partitions. Start again \
                         without it.",
                    ),
                };
            }
        };
        query
            .partition
            .map(|it| super::records::check_partition(topic, it))
            .transpose()?;
        Ok(Self {
            topic: topic.id,
            partition: query.partition,
            fallback,
            positions: vec![None; query.partition.map_or(count, |_| 1)],
        })
    }

    /// The partition whose position is at `slot`.
    pub(super) fn partition_at(&self, slot: usize) -> u32 {
        self.partition.unwrap_or(slot as u32)
    }

    /// Where the partition at `slot` continues.
    pub(super) fn target_at(&self, slot: usize) -> SeekTarget {
        self.positions[slot].map_or(self.fallback, SeekTarget::Offset)
    }

    pub(super) fn encode(&self) -> String {
        let mut out = self.topic.0.to_vec();
        put(self.partition.map_or(0, |it| u64::from(it) + 1), &mut out);
        match self.fallback {
            SeekTarget::Offset(offset) => put(FIRST_OFFSET + offset.0, &mut out),
            SeekTarget::Time(time) => {
                put(TIME, &mut out);
                put(time.cast_unsigned(), &mut out);
            }
            SeekTarget::End | SeekTarget::LocalStart => {
                unreachable!("a fallback is an offset or a time")
            }
        }
        for position in &self.positions {
            put(
                position.map_or(FALLBACK, |it| FIRST_OFFSET + it.0),
                &mut out,
            );
        }
        URL_SAFE_NO_PAD.encode(out)
    }

    /// `count` is the number of partitions that the topic has now.
    pub(super) fn decode(text: &str, count: usize) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (topic, mut rest) = bytes.split_first_chunk()?;
        let offset = |number: u64| {
            let offset = number.checked_sub(FIRST_OFFSET)?;
            i64::try_from(offset).ok().map(|_| Offset(offset))
        };
        let partition = match take(&mut rest)?.checked_sub(1) {
            Some(index) if index >= count as u64 => return None,
            index => index.map(|it| it as u32),
        };
        let fallback = match take(&mut rest)? {
            TIME => SeekTarget::Time(take(&mut rest)?.try_into().ok()?),
            number => SeekTarget::Offset(offset(number)?),
        };
        let (count, mut positions) = (partition.map_or(count, |_| 1), Vec::new());
        while !rest.is_empty() && positions.len() < count {
            positions.push(match take(&mut rest)? {
                FALLBACK => None,
                number => Some(offset(number)?),
            });
        }
        if positions.is_empty() || !rest.is_empty() {
            return None;
        }
        // Partitions that were added since are read from their start.
        positions.resize(count, Some(Offset::ZERO));
        Some(Self {
            topic: TopicId(*topic),
            partition,
            fallback,
            positions,
        })
    }
}

fn put(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
