//! Replays a partition of Kafka's `__consumer_offsets` for its committed offsets.
//!
//! ```text
//! key:    type i16 (0 or 1) | group string | topic string | partition i32
//! value:  version i16 | offset i64 | leader_epoch i32 (from 3) | metadata string | commit_ms i64
//!         | expire_ms i64 (only 1) | tagged fields (from 4): 0 topic_id
//! ```
//! Other types hold group membership, which consumers rebuild when they join again.
//! Source: Kafka's `OffsetCommitKey` and `OffsetCommitValue`.

use std::collections::BTreeMap;

use highwater_types::{Offset, ProducerId, TopicId};

use crate::fields::{Fields, Malformed};

const TAG_TOPIC_ID: u32 = 0;

/// A group, a topic and a partition.
pub type OffsetKey = (Box<str>, Box<str>, u32);

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    /// The next offset to be consumed.
    pub offset: i64,
    /// The leader epoch of the last consumed record; -1 when unknown.
    pub leader_epoch: i32,
    /// What the consumer stored with the offset.
    pub metadata: Box<str>,
    /// The topic's id at the time of the commit; [`TopicId::NONE`] when unknown.
    pub topic_id: TopicId,
    /// The offset of the record in `__consumer_offsets`.
    written_at: Offset,
}

impl GroupOffset {
    /// A commit of which only the offset is known.
    #[must_use]
    pub fn at(offset: i64) -> Self {
        Self {
            offset,
            leader_epoch: -1,
            metadata: Box::default(),
            topic_id: TopicId::NONE,
            written_at: Offset::ZERO,
        }
    }
}

/// The offsets in one partition of `__consumer_offsets`, as far as its records were applied.
#[derive(Debug, Default)]
pub struct GroupOffsets {
    /// The committed offsets.
    pub committed: BTreeMap<OffsetKey, GroupOffset>,
    /// The offsets in each producer's open transaction.
    pending: BTreeMap<ProducerId, BTreeMap<OffsetKey, GroupOffset>>,
}

impl GroupOffsets {
    /// Applies the record at `at`. `transaction` is its producer, if its batch is transactional.
    ///
    /// # Errors
    /// [`Malformed`]: the record was not applied, so a group may have an older offset.
    pub fn apply(
        &mut self,
        at: Offset,
        key: &[u8],
        value: Option<&[u8]>,
        transaction: Option<ProducerId>,
    ) -> Result<(), Malformed> {
        let mut key = Fields::new(key, false);
        if !matches!(key.i16()?, 0 | 1) {
            return Ok(());
        }
        let key = (key.string()?.into(), key.string()?.into(), key.partition()?);
        let Some(value) = value else {
            for offsets in self.pending.values_mut().chain([&mut self.committed]) {
                offsets.remove(&key);
            }
            return Ok(());
        };
        let new = decode(at, value)?;
        let offsets = match transaction {
            Some(producer) => self.pending.entry(producer).or_default(),
            None => &mut self.committed,
        };
        offsets.insert(key, new);
        Ok(())
    }

    /// Ends the transaction of `producer`. Of two commits for one key the later record wins,
    /// wherever the markers are.
    pub fn end_transaction(&mut self, producer: ProducerId, commit: bool) {
        for (key, new) in self.pending.remove(&producer).into_iter().flatten() {
            let old = self.committed.get(&key);
            if commit && old.is_none_or(|old| old.written_at < new.written_at) {
                self.committed.insert(key, new);
            }
        }
    }

    /// The producers that have offsets in an open transaction.
    #[must_use]
    pub fn open_transactions(&self) -> Vec<ProducerId> {
        self.pending.keys().copied().collect()
    }
}

fn decode(written_at: Offset, value: &[u8]) -> Result<GroupOffset, Malformed> {
    let mut fields = Fields::new(value, false);
    let version = fields.i16()?;
    // Later versions may only add tagged fields (KIP-915).
    fields.is_flexible = version >= 4;
    let mut offset = GroupOffset {
        offset: fields.i64()?,
        leader_epoch: if version >= 3 { fields.i32()? } else { -1 },
        metadata: fields.nullable_string()?.unwrap_or_default().into(),
        topic_id: TopicId::NONE,
        written_at,
    };
    let _commit_ms = fields.i64()?;
    for (tag, mut field) in fields.tagged()? {
        if tag == TAG_TOPIC_ID {
            offset.topic_id = field.topic_id()?;
        }
    }
    Ok(offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"\0\x01\0\x01g\0\x01t\0\0\0\x07";
    const PRODUCER: ProducerId = ProducerId(3);

    fn value(version: u8, offset: u8) -> Vec<u8> {
        let (epoch, time) = (&9i32.to_be_bytes(), &[0; 8]);
        let rest: &[&[u8]] = match version {
            0 | 2 => &[b"\0\x01m", time],
            1 => &[b"\0\x01m", time, time],
            3 => &[epoch, b"\0\x01m", time],
            _ => &[epoch, b"\x02m", time, &[1, 0, 16], &[5; 16]],
        };
        [
            &[0, version, 0, 0, 0, 0, 0, 0, 0, offset],
            &rest.concat()[..],
        ]
        .concat()
    }

    /// The committed offset after `records`, each an offset or a tombstone and whether it is in the
    /// transaction, and then a marker.
    fn after(records: &[(Option<u8>, bool)], commit: bool) -> Option<i64> {
        let mut offsets = GroupOffsets::default();
        for (at, (offset, is_transactional)) in (0..).zip(records) {
            let (value, producer) = (offset.map(|it| value(3, it)), Some(PRODUCER));
            let transaction = producer.filter(|_| *is_transactional);
            let applied = offsets.apply(Offset(at), KEY, value.as_deref(), transaction);
            assert_eq!(applied, Ok(()));
        }
        offsets.end_transaction(PRODUCER, commit);
        offsets.committed.values().next().map(|it| it.offset)
    }

    #[test]
    fn every_version_of_a_value_is_decoded() {
        for version in 0..=4 {
            let expected = GroupOffset {
                offset: 42,
                leader_epoch: if version >= 3 { 9 } else { -1 },
                metadata: "m".into(),
                topic_id: TopicId([if version == 4 { 5 } else { 0 }; 16]),
                written_at: Offset(1),
            };
            assert_eq!(decode(Offset(1), &value(version, 42)), Ok(expected));
        }
    }

    #[test]
    fn every_strict_prefix_of_a_value_is_malformed() {
        let value = value(4, 42);
        for cut in 0..value.len() {
            assert_eq!(decode(Offset(1), &value[..cut]), Err(Malformed), "{cut}");
        }
    }

    #[test]
    fn the_last_record_that_is_committed_wins() {
        let (plain, transactional, tombstone) = ((Some(1), false), (Some(2), true), (None, false));
        assert_eq!(after(&[plain, transactional], true), Some(2));
        assert_eq!(after(&[plain, transactional], false), Some(1));
        assert_eq!(after(&[transactional, plain], true), Some(1));
        assert_eq!(after(&[plain, transactional, tombstone], true), None);
    }
}
