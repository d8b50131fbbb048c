//! Replays a partition of Kafka's `__transaction_state` for commits whose markers may be missing.
//!
//! ```text
//! key:    type i16 (0) | transactional_id string
//! value:  version i16 | producer_id i64 | epoch i16 | timeout_ms i32 | status i8
//!         | (topic string | partitions i32*)* | ...          flexible from version 1
//! ```
//! Source: Kafka's `TransactionLogKey` and `TransactionLogValue`.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::{ProducerId, TopicPartition};

use crate::fields::{Fields, Malformed};

const PREPARE_COMMIT: i8 = 2;

/// The transactions in the state PrepareCommit. Kafka has told their producers that they are
/// committed, so they must not be aborted although they are open in some partitions.
#[derive(Debug, Default)]
pub struct PreparedCommits {
    by_id: BTreeMap<Box<str>, (ProducerId, BTreeSet<TopicPartition>)>,
}

impl PreparedCommits {
    /// Applies the next record.
    ///
    /// # Errors
    /// [`Malformed`]: the outcome of a transaction may be unknown.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Malformed> {
        let mut key = Fields::new(key, false);
        if key.i16()? != 0 {
            return Ok(());
        }
        let id = key.string()?;
        self.by_id.remove(id);
        let Some(value) = value else { return Ok(()) };
        let mut fields = Fields::new(value, false);
        fields.is_flexible = fields.i16()? >= 1;
        let producer = ProducerId(fields.i64()?);
        let (_epoch, _timeout_ms) = (fields.i16()?, fields.i32()?);
        if fields.i8()? != PREPARE_COMMIT {
            return Ok(());
        }
        let mut partitions = BTreeSet::new();
        for _ in 0..fields.count()? {
            let topic: std::sync::Arc<str> = fields.string()?.into();
            for _ in 0..fields.count()? {
                let (topic, partition) = (topic.clone(), fields.partition()?);
                partitions.insert(TopicPartition { topic, partition });
            }
            fields.tagged()?;
        }
        self.by_id.insert(id.into(), (producer, partitions));
        Ok(())
    }

    /// Adds the transactions of another partition of `__transaction_state`.
    pub fn merge(&mut self, mut other: Self) {
        self.by_id.append(&mut other.by_id);
    }

    /// Whether the transaction of `producer` that is open in `partition` is committed.
    #[must_use]
    pub fn contains(&self, producer: ProducerId, partition: &TopicPartition) -> bool {
        let mut commits = self.by_id.values();
        commits.any(|(id, partitions)| *id == producer && partitions.contains(partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_counts_until_the_next_state_of_its_id() {
        let in_t7: [&[u8]; 2] = [
            b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x07",
            b"\x02\x02t\x02\0\0\0\x07\0",
        ];
        for (version, partitions) in (0..).zip(in_t7) {
            let mut commits = PreparedCommits::default();
            for status in [1, PREPARE_COMMIT as u8, 4] {
                let producer = [0, version, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, status];
                let value = [&producer, partitions].concat();
                assert_eq!(commits.apply(b"\0\0\0\x01x", Some(&value)), Ok(()));
                let found = [7, 8].map(|partition| {
                    let topic = "t".into();
                    commits.contains(ProducerId(9), &TopicPartition { topic, partition })
                });
                assert_eq!(
                    found,
                    [status == 2, false],
                    "version {version}, status {status}"
                );
            }
        }
    }
}
