//! Invariant checkers that periodically inspect the brokers during the run.
//!
//! Each invariant has its own file, draws no random numbers and does not modify the brokers. A
//! violation ends the run shortly afterwards.

mod canon;
mod commits;
mod counted;
mod epochs;
mod health;
mod isr;
mod journal;
mod keys;
mod lag;
mod leaders;
mod log;
mod losses;
mod offsets;
mod resources;
mod retention;
mod unclean;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::{MetadataState, PartitionState};
use highwater_partition::{Partition, Status};
use highwater_timeline::Subject;
use highwater_timeline::text::joined;
use highwater_types::{BrokerId, LeaderEpoch, TopicIdPartition};

use crate::exec;
use crate::history::{Failure, TopicPartition};
use crate::node::Node;
use crate::plan::{Expiring, Plan};
use crate::workload::{Phase, Workload};
use crate::world::SimCluster;

pub use keys::{KeyIndex, RecordSummary};
pub use lag::lag_limit;
pub use log::{Batch, Cursor, read_batches};
pub use losses::LossTracker;
pub use retention::Retention;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_millis(40);

/// Resource usage is checked only once in this many rounds: it is the slowest check, and leaks grow
/// slowly.
const RESOURCE_CHECK_EVERY: u64 = 10;

/// The lag of followers is checked only once in this many rounds: its limit is above a second.
const LAG_CHECK_EVERY: u64 = 4;

/// A snapshot of one replica.
pub struct Replica<'a> {
    /// The replica's machine.
    pub node: &'a Node,
    /// The incarnation of its broker.
    pub incarnation: u64,
    /// The partition in the broker's memory.
    pub partition: &'a Partition,
    /// The topic id and partition index.
    pub key: TopicIdPartition,
    /// The partition in the plan, or `None` for other topics.
    pub topic_partition: Option<TopicPartition>,
    /// The newest leader epoch that the replica knows.
    pub epoch: LeaderEpoch,
    /// The leader state, if the replica is the leader in that epoch.
    pub leader: Option<LeaderView>,
    /// Whether the partition is online.
    pub is_online: bool,
    /// The log start offset, log end offset and watermarks.
    pub offsets: offsets::OffsetSnapshot,
    /// The offset up to which the replica reports its log as fsynced.
    pub synced: u64,
}

/// A snapshot of a leader's state.
pub struct LeaderView {
    /// The start offset of the leader epoch.
    pub epoch_start: u64,
    /// The maximal ISR: the replicas that must have a record before the leader commits it
    /// (KIP-497).
    pub maximal_isr: Vec<BrokerId>,
}

impl std::fmt::Display for Replica<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (name, node) = (self.partition.name(), self.node.number());
        write!(f, "{name} on broker {node} in epoch {}", self.epoch)
    }
}

impl<'a> Replica<'a> {
    /// Calls `visit` with the replica of `place` on each broker that is up and has one.
    fn for_each(world: &SimCluster, place: TopicPartition, mut visit: impl FnMut(&Replica<'_>)) {
        let name = place.topic_name();
        for (node, broker) in world.brokers() {
            let catalog = broker.catalog();
            let key = (catalog.named(&name))
                .map(|topic| TopicIdPartition::new(topic.id, place.partition as u32));
            if let Some(partition) = key.and_then(|key| catalog.with_key(key)) {
                visit(&Replica::of(node, partition));
            }
        }
    }

    fn of(node: &'a Node, partition: &'a Partition) -> Self {
        let (name, offsets) = (partition.name(), partition.offsets());
        let epoch = partition.epoch();
        let (log, began_at) = partition.with_log(|log| {
            // Use the log's own epoch cache for the end of the previous epoch, because the leader
            // state under test may be wrong.
            let before = epoch.0.checked_sub(1).map(LeaderEpoch);
            let began_at = before.and_then(|before| log.end_offset_for(before));
            let stand = (log.start().0, log.end().0, log.synced().0);
            (stand, began_at.map_or(0, |end| end.end_offset.0))
        });
        let led = partition.with_leader_state(|leadership| LeaderView {
            epoch_start: began_at,
            maximal_isr: leadership.maximal_isr().collect(),
        });
        Self {
            node,
            incarnation: node.incarnation(),
            partition,
            key: partition.key(),
            topic_partition: node.plan().place(&name.topic, name.partition),
            epoch,
            leader: led,
            is_online: partition.status() == Status::Online,
            offsets: offsets::OffsetSnapshot {
                log_start: log.0,
                start: offsets.start.0,
                last_stable: offsets.last_stable.0,
                high_watermark: offsets.high_watermark.0,
                end: log.1,
            },
            synced: log.2,
        }
    }
}

/// The state that the checkers keep between rounds.
struct Checkers {
    rounds: u64,
    limits: resources::Limits,
    commits: commits::Commits,
    leaders: leaders::Leaders,
    in_sync: isr::InSync,
    lags: lag::Lags,
    unreported: health::Unreported,
    epochs: epochs::Epochs,
    metadata_history: canon::MetadataHistory,
    /// The number of loss windows of each partition in the last round.
    loss_counts: BTreeMap<TopicPartition, usize>,
}

/// Checks the invariants periodically until the run ends or one is violated.
pub async fn run(workload: Rc<Workload>) {
    let mut memory = Checkers {
        rounds: 0,
        limits: resources::Limits::of(&workload.plan),
        commits: commits::Commits::default(),
        leaders: leaders::Leaders::default(),
        in_sync: isr::InSync::default(),
        lags: lag::Lags::default(),
        unreported: health::Unreported::default(),
        epochs: epochs::Epochs::default(),
        metadata_history: canon::MetadataHistory::default(),
        loss_counts: BTreeMap::new(),
    };
    let has_bad_disks = !workload.plan.preserves_durable_data();
    while workload.phase.get() != Phase::Done {
        workload.faults.observe(&workload.cluster);
        workload.observe_logs();
        if has_bad_disks {
            workload.cluster.observe_repairs();
        } else if let Err(failure) = journal::check(&workload) {
            workload.fail(failure);
            return;
        }
        if !workload.cluster.is_single_node()
            && let Err(failure) = memory.check(&workload)
        {
            workload.fail(failure);
            return;
        }
        exec::sleep(INTERVAL).await;
    }
}

impl Checkers {
    fn check(&mut self, workload: &Workload) -> Result<(), Failure> {
        self.rounds += 1;
        let Some(truth) = workload.cluster.latest_metadata() else {
            return Ok(());
        };
        self.epochs.check_metadata(&truth)?;
        unclean::check(workload, &truth)?;
        self.forget_lost(workload, &truth);
        for (node, broker) in workload.cluster.brokers() {
            let now = canon::Applied {
                node: node.number(),
                incarnation: node.incarnation(),
                index: broker.metadata().applied(),
            };
            self.metadata_history
                .check(now, || broker.metadata().state())?;
            if self.rounds % RESOURCE_CHECK_EVERY == 0 {
                self.limits.check(node, &broker)?;
            }
            let catalog = broker.catalog();
            for partition in catalog.partitions() {
                let replica = Replica::of(node, partition);
                offsets::check(&replica)?;
                counted::check(&truth, &replica)?;
                self.epochs.check_replica(&replica)?;
                self.leaders.check(workload, &replica)?;
                // A replica that is being deleted never truncates what an unclean election has lost.
                let is_deleted = |place| {
                    !replica.is_online && !workload.cluster.replicas(place).contains(&node.number())
                };
                if replica
                    .topic_partition
                    .is_some_and(|place| !must_be_durable(workload, place) || is_deleted(place))
                {
                    continue;
                }
                let batches = self.commits.check(
                    &replica,
                    is_compacted(&workload.plan, &replica.partition.name().topic),
                )?;
                self.epochs.check_batches(&replica, &batches)?;
                self.in_sync.observe(&replica);
            }
        }
        if self.rounds % LAG_CHECK_EVERY == 0 {
            self.lags.check(workload, &truth)?;
        }
        self.unreported.check(workload)?;
        self.in_sync.check(workload, &truth, &self.commits)
    }

    /// Discards what is known about the partitions that may have lost records since the last round.
    /// Their checks start over when they have recovered.
    fn forget_lost(&mut self, workload: &Workload, truth: &MetadataState) {
        for place in workload.plan.partitions() {
            let count = workload.history.borrow().losses.count(place);
            if self.loss_counts.insert(place, count).unwrap_or(0) != count
                && let Some(topic) = truth.topic(&place.topic_name())
            {
                let key = TopicIdPartition::new(topic.id, place.partition as u32);
                self.commits.forget(key);
                self.epochs.forget(key);
                self.leaders.forget_high_watermarks(key);
            }
        }
    }
}

/// Whether the log cleaner rewrites `topic`, so that its replicas may hold different batches.
pub fn is_compacted(plan: &Plan, topic: &str) -> bool {
    let place = plan.place(topic, 0);
    topic.starts_with("__")
        || Expiring::COMPACTED.iter().any(|it| it.topic() == topic)
        || place.is_some_and(|place| plan.topic(place).compaction.is_some())
}

/// Whether `place` must retain the records that it commits now.
fn must_be_durable(workload: &Workload, place: TopicPartition) -> bool {
    workload
        .plan
        .all_topics()
        .any(|(topic, _)| topic == place.topic)
        && (workload.history.borrow().losses.open_window(place)).is_none()
}

impl From<&Replica<'_>> for Subject {
    fn from(replica: &Replica<'_>) -> Self {
        Self::default().partition(replica.partition.name())
    }
}

/// Describes the leader, the ISR and the ELR of a partition.
pub fn describe_partition(state: &PartitionState) -> String {
    let [replicas, isr, elr] = [&state.replicas, &state.in_sync, &state.eligible].map(joined);
    let leader = state
        .leader
        .map_or("no leader".to_owned(), |id| format!("leader {id}"));
    format!(
        "{leader} in epoch {}, the replicas [{replicas}], the ISR [{isr}] and the ELR [{elr}]",
        state.leader_epoch
    )
}
