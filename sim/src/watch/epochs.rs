//! Leader epoch monotonicity: epochs never decrease in the metadata, within a broker incarnation,
//! or along a log. Each log's epoch cache must match its batches.
//!
//! It follows that replicas agree on epoch start offsets: their batches are identical below the
//! high watermark, and each batch contains its epoch.

use std::collections::BTreeMap;

use highwater_metadata::MetadataState;
use highwater_timeline::Subject;
use highwater_types::{LeaderEpoch, Offset, TopicIdPartition};

use crate::cluster::Batch;
use crate::cluster::replica::Replica;
use crate::history::Failure;

/// The newest observed epochs.
#[derive(Default)]
pub struct Epochs {
    /// By replica: the broker's incarnation and the leader epoch that it knew.
    known: BTreeMap<(u8, TopicIdPartition), (u64, LeaderEpoch)>,
    /// By partition: its leader epoch and its partition epoch in metadata.
    in_metadata: BTreeMap<TopicIdPartition, (LeaderEpoch, u32)>,
    /// By replica: the last committed batch.
    written: BTreeMap<(u8, TopicIdPartition), Batch>,
}

impl Epochs {
    /// Checks and records the leader epoch that `replica` knows.
    ///
    /// # Errors
    /// The replica knew a newer epoch before, and its broker did not restart since.
    pub fn check_replica(&mut self, replica: &Replica<'_>) -> Result<(), Failure> {
        let (node, start) = (replica.node.number(), replica.incarnation);
        let (key, now) = (replica.key, replica.epoch);
        match self.known.insert((node, key), (start, now)) {
            Some((same, before)) if same == start && now < before => Err(Failure::safety(
                "leader epoch monotonicity: the epoch never decreases within an incarnation",
                format!("{replica} after {before}"),
            )
            .about(replica)),
            _ => Ok(()),
        }
    }

    /// Checks the batches that `replica` has committed since the last check, in order.
    ///
    /// # Errors
    /// A batch has an older epoch than its predecessor, or does not match the log's epoch cache.
    pub fn check_batches(
        &mut self,
        replica: &Replica<'_>,
        batches: &[Batch],
    ) -> Result<(), Failure> {
        for batch in batches {
            // Look up the last offset: the first records may be deleted, and the epoch cache begins
            // at the log start offset.
            let last = Offset(batch.end - 1);
            let listed = replica
                .partition
                .with_log(|log| log.epochs().epoch_at(last));
            let partition = (replica.node.number(), replica.key);
            let before = self.written.insert(partition, *batch);
            if let Some(why) = contradiction(before, *batch, listed) {
                let property =
                    "epoch cache consistency: batch epochs never decrease and match the cache";
                return Err(Failure::safety(property, format!("{replica}: {why}"))
                    .about(Subject::from(replica).offset(batch.base)));
            }
        }
        Ok(())
    }

    /// Checks and records the epochs in the newest metadata.
    ///
    /// # Errors
    /// A leader epoch or partition epoch decreased.
    pub fn check_metadata(&mut self, truth: &MetadataState) -> Result<(), Failure> {
        for topic in truth.topics() {
            for (state, partition) in topic.partitions.iter().zip(0..) {
                let now = (state.leader_epoch, state.partition_epoch);
                let before = self
                    .in_metadata
                    .insert(TopicIdPartition::new(topic.id, partition), now);
                if before.is_some_and(|before| now.0 < before.0 || now.1 < before.1) {
                    return Err(Failure::safety(
                        "epoch monotonicity: the epochs in the metadata never decrease",
                        format!(
                            "{}-{partition}: the leader and partition epochs went from {before:?} to {now:?}",
                            topic.name
                        ),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Discards the partition's last batches, because a fault may legitimately have lost them and
    /// others may replace them.
    pub fn forget(&mut self, key: TopicIdPartition) {
        self.written.retain(|(_, other), _| *other != key);
    }
}

/// Describes the inconsistency of `batch`, if any. `before` is the batch read before it, and
/// `listed` its epoch in the log's epoch cache.
fn contradiction(
    before: Option<Batch>,
    batch: Batch,
    listed: Option<LeaderEpoch>,
) -> Option<String> {
    // After a broker restart the log is reread from its start, so an older batch may follow.
    let before = before.filter(|before| before.end <= batch.base && batch.epoch < before.epoch);
    if let Some(before) = before {
        return Some(format!("{batch} follow {before}"));
    }
    let is_listed = listed == Some(LeaderEpoch(batch.epoch));
    (!is_listed).then(|| format!("{batch} have epoch {listed:?} in the epoch cache"))
}

#[cfg(test)]
mod tests {
    use highwater_metadata::{MetadataRecord, PartitionState, Topic};
    use highwater_types::{BrokerId, TopicId};

    use super::*;

    fn batch(base: u64, epoch: u32) -> Batch {
        Batch {
            base,
            end: base + 5,
            epoch,
            crc: 0,
        }
    }

    #[test]
    fn a_decreasing_batch_epoch_or_an_epoch_cache_mismatch_is_detected() {
        let listed = |epoch| Some(LeaderEpoch(epoch));
        let wrong = |before, batch, listed| contradiction(Some(before), batch, listed).is_some();
        assert!(!wrong(batch(0, 2), batch(5, 2), listed(2)));
        assert!(!wrong(batch(0, 2), batch(5, 4), listed(4)));
        assert!(!wrong(batch(20, 2), batch(0, 1), listed(1)), "reread");
        assert!(wrong(batch(0, 2), batch(5, 1), listed(1)));
        assert!(wrong(batch(0, 2), batch(5, 3), listed(2)));
        assert!(wrong(batch(0, 2), batch(5, 3), None));
    }

    #[test]
    fn a_decreasing_epoch_in_metadata_is_detected() {
        let said = |leader_epoch, partition_epoch| {
            let partition = PartitionState {
                leader_epoch: LeaderEpoch(leader_epoch),
                partition_epoch,
                ..PartitionState::new(vec![BrokerId(1)], &[BrokerId(1)])
            };
            let topic = Topic {
                name: "t0".into(),
                id: TopicId([7; 16]),
                internal: false,
                default_durability: Default::default(),
                configs: Default::default(),
                partitions: vec![partition],
                creators: Default::default(),
            };
            let mut truth = MetadataState::default();
            let created = MetadataRecord::TopicCreated {
                topic: topic.into(),
            };
            truth.apply(&created).expect("it is the first one");
            truth
        };
        let mut epochs = Epochs::default();
        assert_eq!(epochs.check_metadata(&said(1, 4)), Ok(()));
        assert_eq!(epochs.check_metadata(&said(2, 5)), Ok(()));
        assert!(
            epochs.check_metadata(&said(1, 6)).is_err(),
            "lower leader epoch"
        );
        assert!(
            epochs.check_metadata(&said(1, 5)).is_err(),
            "lower partition epoch"
        );
    }
}
