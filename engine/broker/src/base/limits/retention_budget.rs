//! The state of the retention budget that its task shares with the front ends (ADR 48).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_metadata::settings::{BUDGET_SETTING, BrokerSettings};
use highwater_partition::{Partition, ReadySet};
use highwater_protocol_peer::ReplicaBudget;
use highwater_runtime::task::Notify;
use highwater_runtime::{Lock, Runtime};
use highwater_types::{BrokerId, Offset, TopicId, TopicIdPartition, majority_limit, plant};

/// The default budget is the size of the volume divided by this. The rest is for Kafka's topics,
/// the internal topics, the journal, temporary files and the reserves.
const VOLUME_DIVISOR: u64 = 4;

/// One limit on the disk space of all topics with `retention.budget.enable`.
#[derive(Default)]
pub struct RetentionBudget {
    /// Wakes the retention task.
    pub(crate) changed: Arc<ReadySet>,
    /// Wakes the log cleaner.
    pub(crate) cleaning_due: Arc<ReadySet>,
    /// Notified while a deletion waits for [`crate::Frontend::retention_limit`].
    pub limit_awaited: Arc<ReadySet>,
    /// A front end notifies it after it has raised such a limit.
    pub limit_raised: Notify,
    /// Notified while a deletion will have to wait for [`RetentionBudget::set_inspected`].
    pub inspection_due: Arc<ReadySet>,
    pub(crate) exceeds_volume: AtomicBool,
    pub(crate) state: Lock<BudgetState>,
}

#[derive(Default)]
pub(crate) struct BudgetState {
    /// The latest report of each follower, and when it arrived.
    pub(crate) reports: BTreeMap<(TopicIdPartition, BrokerId), (ReplicaBudget, Duration)>,
    pub(crate) throttled: BTreeSet<TopicIdPartition>,
    pub(crate) warn_before: BTreeMap<TopicIdPartition, Offset>,
    pub(crate) inspected: BTreeMap<TopicIdPartition, Offset>,
    pub(crate) used_bytes: u64,
}

impl RetentionBudget {
    /// The budget of a broker in bytes; `None` for no limit. May cost a system call.
    pub fn bytes(runtime: &Runtime, settings: &BrokerSettings) -> Option<u64> {
        match settings.retention_budget_bytes {
            Some(bytes) => (bytes < u64::MAX).then_some(bytes),
            None => Self::default_bytes(runtime),
        }
    }

    /// The budget by which broker `me` plans, if its own is `own`; `u64::MAX` for no limit.
    ///
    /// Its plan deletes on all replicas. So it is no less than the budget of a majority of the
    /// replicas, for each of the partitions `keys`. Another broker counts with its last registration.
    pub(crate) fn among_replicas(
        state: &MetadataState,
        me: BrokerId,
        own: u64,
        keys: impl Iterator<Item = TopicIdPartition>,
    ) -> u64 {
        plant!("budget-ignores-majority" => return own);
        let budget_of = |id: &BrokerId| {
            let Some(inputs) = state.deletion_inputs(*id).filter(|_| *id != me) else {
                return own;
            };
            let default = inputs.volume_bytes.map(|bytes| bytes / VOLUME_DIVISOR);
            state
                .size_setting(*id, BUDGET_SETTING)
                .or(default)
                .unwrap_or(u64::MAX)
        };
        let partitions = keys.filter_map(|key| state.partition_by_id(key));
        let majorities = partitions
            .filter_map(|partition| majority_limit(partition.replicas.iter().map(budget_of)));
        majorities.fold(own, u64::max)
    }

    /// Whether the other replicas keep more than this broker's volume can take beside its other
    /// data. Its replicas in the budget then give up leadership, leave the ISR and stop fetching.
    pub fn exceeds_volume(&self) -> bool {
        self.exceeds_volume.load(Ordering::Relaxed)
    }

    /// The followers of `partition` that report [`RetentionBudget::exceeds_volume`].
    pub(crate) fn followers_without_room(&self, partition: TopicIdPartition) -> Vec<BrokerId> {
        let state = self.state.lock();
        let reports = state
            .reports
            .range((partition, BrokerId(0))..=(partition, BrokerId(u32::MAX)));
        let without_room = reports.filter(|(_, (report, _))| report.exceeds_volume);
        without_room.map(|((_, follower), _)| *follower).collect()
    }

    /// The budget that follows from the size of the volume. Costs a system call.
    pub(crate) fn default_bytes(runtime: &Runtime) -> Option<u64> {
        Some(volume_bytes(runtime)? / VOLUME_DIVISOR)
    }

    /// The bytes on this broker that count against the budget.
    pub fn used_bytes(&self) -> u64 {
        self.state.lock().used_bytes
    }

    /// The partitions in the budget that this broker leads, each with the offset below which its
    /// records are the next to be deleted.
    pub fn next_deletions(&self) -> BTreeMap<TopicIdPartition, Offset> {
        self.state.lock().warn_before.clone()
    }

    /// Reports that the front end has looked for unread messages below `offset`. A deletion waits a
    /// few seconds for that, unless a disk is short of space.
    pub fn set_inspected(&self, partition: TopicIdPartition, offset: Offset) {
        if self.state.lock().inspected.insert(partition, offset) != Some(offset) {
            self.wake();
        }
    }

    /// Whether publishes to `partition` must wait until one of its replicas has freed space.
    pub(crate) fn is_throttled(&self, partition: TopicIdPartition) -> bool {
        self.state.lock().throttled.contains(&partition)
    }

    pub(crate) fn on_report(
        &self,
        follower: BrokerId,
        replicas: Vec<ReplicaBudget>,
        now: Duration,
    ) {
        let reports = replicas
            .into_iter()
            .map(|report| ((report.partition, follower), (report, now)));
        self.state.lock().reports.extend(reports);
        self.wake();
    }

    /// Has all that the compacted `partition` stores now cleaned soon, whatever its dirty ratio.
    pub fn request_cleaning(&self, partition: &Partition) {
        partition.roll_at_size(0);
        partition.request_cleaning();
        self.cleaning_due.notify(partition.key());
    }

    /// Makes the retention task run a round.
    pub fn wake(&self) {
        self.changed.notify(TopicIdPartition::new(TopicId::NONE, 0));
    }
}

/// The size of the data directory's file system, if it is known. Costs a system call.
pub(crate) fn volume_bytes(runtime: &Runtime) -> Option<u64> {
    runtime.disk().volume().total_bytes
}
