//! What the metadata stores for each partition of a link (ADR 57).

use std::collections::BTreeMap;

use crate::{LeaderEpoch, Offset, ProducerIdAndEpoch, RoutingEpoch};

/// The progress of one partition, with the version that orders the writes of its leaders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredProgress {
    /// The epoch of the local leader that stored it.
    pub leader_epoch: LeaderEpoch,
    /// Increases with each write of that leader.
    pub sequence: u64,
    /// The progress.
    pub progress: LinkProgress,
}

/// The progress of one partition. The variant is that of the link's direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkProgress {
    /// Of a partition that is pushed.
    Push(PushProgress),
    /// Of a mirrored partition.
    Pull(PullProgress),
}

/// Where the next leader of a pushed partition continues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushProgress {
    /// Every record below it was acknowledged by the other cluster, or is counted here.
    pub position: Offset,
    /// The leader epoch of the last record that this refers to, to detect that this log has lost it.
    pub last_epoch: Option<LeaderEpoch>,
    /// By remote partition: the local offset, above `position`, below which all records for that
    /// partition were acknowledged.
    pub acknowledged: BTreeMap<u32, Offset>,
    /// By remote partition: the batches with the next records, which that partition may have appended.
    pub unacknowledged: BTreeMap<u32, ProducerBatches>,
    /// The remote partition count to which `acknowledged` and `unacknowledged` refer.
    pub remote_partition_count: u32,
    /// The offsets that were deleted here before they were sent.
    pub missed_count: u64,
    /// The rejected records that the operator has skipped.
    pub skipped_count: u64,
    /// The rules to which `acknowledged` and `unacknowledged` refer; `None` if the whole key is hashed.
    /// From level 3 on.
    pub rules: Option<PlacementRules>,
    /// What was acknowledged above `position` before the placement changed. From level 3 on.
    pub earlier: Vec<EarlierPlacement>,
}

impl PushProgress {
    /// Whether it has fields that cluster level 2 lacks.
    #[must_use]
    pub fn needs_level_3(&self) -> bool {
        self.rules.is_some() || !self.earlier.is_empty()
    }

    /// Forgets all about the offsets from `end` on, which the log has lost.
    pub fn truncate_to(&mut self, end: Offset) {
        self.position = end.min(self.position);
        let earlier = self.earlier.iter_mut().map(|it| &mut it.acknowledged);
        for acknowledged in earlier.chain([&mut self.acknowledged]) {
            acknowledged.retain(|_, offset| {
                *offset = end.min(*offset);
                *offset > self.position
            });
        }
        self.earlier.retain(|it| !it.acknowledged.is_empty());
        self.unacknowledged
            .retain(|_, sent| sent.batches.iter().all(|batch| batch.end <= end));
    }
}

/// The mapping rules by which a push link chooses the remote partition of an MQTT message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementRules {
    /// In the syntax of `mqtt.mapping.rules`.
    pub text: String,
    /// Present if the rules are those of the other cluster, which then choose the topic too.
    pub routing_epoch: Option<RoutingEpoch>,
    /// With a routing epoch: the topics of the rules, with their partition counts. The remote partitions
    /// are numbered through these topics, in this order.
    pub topics: Vec<(String, u32)>,
}

/// The records that a push link has sent while it placed them in another way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlierPlacement {
    /// As in [`PushProgress`].
    pub rules: Option<PlacementRules>,
    /// As in [`PushProgress`].
    pub remote_partition_count: u32,
    /// As in [`PushProgress`].
    pub acknowledged: BTreeMap<u32, Offset>,
}

/// The last batches of an idempotent producer for one remote partition. It sends no later ones there,
/// so the other cluster detects these as duplicates when the next leader resends them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerBatches {
    /// The cluster that has assigned `producer`.
    pub remote_cluster_id: String,
    /// The producer.
    pub producer: ProducerIdAndEpoch,
    /// The sequence number of the first record. The other records have the following ones.
    pub sequence: i32,
    /// The batches, oldest first.
    pub batches: Vec<BatchDigest>,
}

/// Identifies the records of one batch of a push link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchDigest {
    /// The local offset after its last record.
    pub end: Offset,
    /// The number of its records.
    pub record_count: u32,
    /// The CRC-32C of the local offset, timestamp, key and value of each record.
    pub crc: u32,
}

/// What the leader of a mirrored partition needs besides its log, whose end is the position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PullProgress {
    /// The leader epochs of the latest copied batches, in the order in which they were stored.
    pub source_epochs: Vec<SourceEpoch>,
    /// The newest epoch of a source leader from which anything was copied. A leader with an older
    /// one is deposed, and may lack those records although the source has not lost them.
    pub source_leader_epoch: Option<LeaderEpoch>,
    /// The offsets that the source deleted before they were copied.
    pub missed_count: u64,
    /// Deleted offsets below this one were counted, or preceded the link.
    pub counted_end: Offset,
    /// Set once the partition no longer continues the source's log.
    pub stop: Option<PullStop>,
    /// The source's high watermark at the first contact. From level 3 on.
    pub backlog_end: Offset,
    /// For a compacted topic: a time of this cluster's clock, in ms since the Unix epoch, from which on
    /// the source keeps the tombstones that are not copied for `delete.retention.ms`. From level 3 on.
    pub complete_ms: Option<i64>,
}

impl PullProgress {
    /// Whether it has fields that cluster level 2 lacks.
    #[must_use]
    pub fn needs_level_3(&self) -> bool {
        self.backlog_end > Offset::ZERO || self.complete_ms.is_some()
    }
}

/// Says from which leader epoch of the source the offsets from `start` on were copied (KIP-320). It
/// is stored before they are appended, and overrides earlier entries for those offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceEpoch {
    /// The epoch in the source's batches; `None` if they have none.
    pub epoch: Option<LeaderEpoch>,
    /// The first offset. A gap belongs to the batch that follows it.
    pub start: Offset,
    /// The epoch of the local leader that stored it. It says nothing about the records that earlier
    /// leaders have appended, which a replica may still have at the same offsets.
    pub local_epoch: LeaderEpoch,
}

/// Why a mirrored partition has stopped for good. The operator deletes the topic here, or promotes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullStop {
    /// The source has lost records that were copied.
    Truncated {
        /// The offset from which the two logs may differ.
        offset: Offset,
    },
    /// The source's topic was deleted and created again.
    Recreated,
    /// The local partition has records that are not from the source.
    HasOwnRecords,
    /// The source's compaction may have removed tombstones before they were copied. From level 3 on.
    MissedTombstones,
}
