//! Replays a partition of Kafka's `__share_group_state` for the start offsets of share groups.
//!
//! ```text
//! key:       type i16 (0 snapshot, 1 update) | group string | topic_id uuid | partition i32
//! snapshot:  version i16 | snapshot_epoch i32 | state_epoch i32 | leader_epoch i32 | start_offset i64
//!            | create_ms i64 | write_ms i64 | batch*, all flexible
//! update:    version i16 | snapshot_epoch i32 | leader_epoch i32 | start_offset i64 | batch*
//! batch:     first_offset i64 | last_offset i64 | delivery_state i8 | delivery_count i16
//! ```
//! Source: KIP-932; Kafka's `ShareSnapshotValue` and `ShareUpdateValue`.

use std::collections::BTreeMap;

use highwater_types::{Offset, TopicId};

use crate::fields::{Fields, Malformed};

/// The name of the topic.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
/// The delivery states of records that are not delivered again: acknowledged and archived.
const FINAL_STATES: [i8; 2] = [2, 4];

/// A group, a topic and a partition.
pub type ShareKey = (Box<str>, TopicId, u32);

/// The share partitions in one partition of the topic, as far as its records were applied.
#[derive(Debug, Default)]
pub struct ShareStarts {
    partitions: BTreeMap<ShareKey, SharePartition>,
}

#[derive(Debug, Default)]
struct SharePartition {
    start: Option<Offset>,
    /// The ends of the ranges above `start` that are not delivered again, by their first offset.
    done: BTreeMap<Offset, Offset>,
}

impl ShareStarts {
    /// Applies the next record.
    ///
    /// # Errors
    /// [`Malformed`]: the record was not applied, so a group may have an older start offset.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Malformed> {
        let mut key = Fields::new(key, false);
        let kind = key.i16()?;
        if ![SNAPSHOT, UPDATE].contains(&kind) {
            return Ok(());
        }
        let key = (key.string()?.into(), key.topic_id()?, key.partition()?);
        let Some(value) = value else {
            self.partitions.remove(&key);
            return Ok(());
        };
        let new = decode(kind, value)?;
        let partition = self.partitions.entry(key).or_default();
        if kind == SNAPSHOT {
            *partition = SharePartition::default();
        }
        partition.merge(new);
        Ok(())
    }

    /// The first offset of each share partition that may still be delivered.
    pub fn into_starts(self) -> impl Iterator<Item = (ShareKey, Offset)> {
        let all = self.partitions.into_iter();
        all.filter_map(|(key, partition)| Some((key, partition.start?)))
    }
}

impl SharePartition {
    /// Kafka stores the start offset that it had before the acknowledgements of the same record.
    fn merge(&mut self, new: Self) {
        self.start = self.start.max(new.start);
        for (first, end) in new.done {
            let known = self.done.entry(first).or_default();
            *known = end.max(*known);
        }
        while let Some(start) = self.start
            && let Some(range) = self.done.first_entry().filter(|it| *it.key() <= start)
        {
            self.start = Some(start.max(range.remove()));
        }
    }
}

fn decode(kind: i16, value: &[u8]) -> Result<SharePartition, Malformed> {
    let mut fields = Fields::new(value, true);
    let (_version, _snapshot_epoch) = (fields.i16()?, fields.i32()?);
    if kind == SNAPSHOT {
        let _state_epoch = fields.i32()?;
    }
    let (_leader_epoch, start) = (fields.i32()?, Offset::from_wire(fields.i64()?));
    if kind == SNAPSHOT {
        let (_create_ms, _write_ms) = (fields.i64()?, fields.i64()?);
    }
    let mut done = BTreeMap::new();
    for _ in 0..fields.count()? {
        let (first, last) = (
            Offset::from_wire(fields.i64()?),
            Offset::from_wire(fields.i64()?),
        );
        let (state, _count, _tags) = (fields.i8()?, fields.i16()?, fields.tagged()?);
        let (first, last) = first.zip(last).ok_or(Malformed)?;
        done.extend(FINAL_STATES.contains(&state).then(|| (first, last.plus(1))));
    }
    Ok(SharePartition { start, done })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(kind: i16) -> Vec<u8> {
        [&kind.to_be_bytes()[..], b"\0\x01g", &[7; 16], &[0; 4]].concat()
    }

    fn value(kind: i16, start: i64, batches: &[(i64, i64, u8)]) -> Vec<u8> {
        let is_snapshot = usize::from(kind == SNAPSHOT);
        let mut out = vec![0; 10 + 4 * is_snapshot];
        out.extend(start.to_be_bytes());
        out.extend(vec![0; 16 * is_snapshot]);
        out.push(batches.len() as u8 + 1);
        for (first, last, state) in batches {
            out.extend(
                [
                    &first.to_be_bytes()[..],
                    &last.to_be_bytes(),
                    &[*state, 0, 1, 0],
                ]
                .concat(),
            );
        }
        out
    }

    #[test]
    fn the_start_passes_the_records_that_are_done_until_a_snapshot_resets_it() {
        let steps = [
            (SNAPSHOT, Some(value(SNAPSHOT, -1, &[])), None),
            (
                UPDATE,
                Some(value(UPDATE, 3, &[(5, 6, 2), (3, 4, 0)])),
                Some(3),
            ),
            (
                UPDATE,
                Some(value(UPDATE, -1, &[(3, 4, 4), (8, 9, 2)])),
                Some(7),
            ),
            (SNAPSHOT, Some(value(SNAPSHOT, 1, &[])), Some(1)),
            (SNAPSHOT, None, None),
        ];
        for count in 1..=steps.len() {
            let mut starts = ShareStarts::default();
            for (kind, value, _) in &steps[..count] {
                assert_eq!(starts.apply(&key(*kind), value.as_deref()), Ok(()));
            }
            let start = starts.into_starts().next().map(|(_, start)| start.0);
            assert_eq!(start, steps[count - 1].2, "after {count} records");
        }
    }

    #[test]
    fn every_strict_prefix_of_a_value_is_malformed() {
        let value = value(SNAPSHOT, 1, &[(1, 2, 2)]);
        assert!((0..value.len()).all(|cut| decode(SNAPSHOT, &value[..cut]).is_err()));
    }
}
