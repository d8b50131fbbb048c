//! Invariant checkers that periodically inspect the brokers during the run.
//!
//! Each invariant has its own file, draws no random numbers and does not modify the brokers. A
//! violation ends the run shortly afterwards.

pub(crate) mod asked;
mod canon;
mod clocks;
mod commits;
pub(crate) mod converge;
mod counted;
mod durable;
mod epochs;
mod health;
mod isr;
mod journal;
mod lag;
mod leaders;
mod offsets;
pub(crate) mod quorum;
mod resources;
pub(crate) mod stored;
mod unclean;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_types::TopicIdPartition;

use crate::cluster::replica::Replica;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::losses::Cut;
use crate::history::{Failure, TopicPartition};
use crate::run::{Phase, Run};

/// The time between two checks.
const INTERVAL: Duration = Duration::from_millis(40);

/// Resource usage is checked only once in this many rounds: it is the slowest check, and leaks grow
/// slowly.
const RESOURCE_CHECK_EVERY: u64 = 10;

/// The lag of followers is checked only once in this many rounds: its limit is above a second.
const LAG_CHECK_EVERY: u64 = 4;

/// The state that the checkers keep between rounds.
struct Checkers {
    restores: u32,
    rounds: u64,
    limits: resources::Limits,
    commits: commits::Commits,
    leaders: leaders::Leaders,
    in_sync: isr::InSync,
    lags: lag::Lags,
    unreported: health::Unreported,
    epochs: epochs::Epochs,
    metadata_history: canon::MetadataHistory,
    /// The cuts of each partition in the last round.
    cuts: BTreeMap<TopicPartition, Vec<Cut>>,
}

/// Checks the invariants periodically until the run ends or one is violated.
pub async fn run(run: Rc<Run>) {
    let new = || Checkers {
        restores: run.cluster.restores(),
        rounds: 0,
        limits: resources::Limits::of(&run.plan),
        commits: commits::Commits::default(),
        leaders: leaders::Leaders::default(),
        in_sync: isr::InSync::default(),
        lags: lag::Lags::default(),
        unreported: health::Unreported::default(),
        epochs: epochs::Epochs::default(),
        metadata_history: canon::MetadataHistory::default(),
        cuts: BTreeMap::new(),
    };
    let (mut memory, mut claims) = (new(), durable::Claims::default());
    let has_bad_disks = !run.plan.preserves_durable_data();
    while run.phase.get() != Phase::Done {
        if memory.restores != run.cluster.restores() {
            memory = new();
        }
        run.faults.observe(&run.cluster);
        run.observe_logs();
        if has_bad_disks {
            run.cluster.observe_repairs();
        } else if let Err(failure) = journal::check(&run).and_then(|()| claims.check(&run)) {
            run.fail(failure);
            return;
        }
        if !run.cluster.is_single_node()
            && let Err(failure) = memory.check(&run)
        {
            run.fail(failure);
            return;
        }
        exec::sleep(INTERVAL).await;
    }
}

impl Checkers {
    fn check(&mut self, run: &Run) -> Result<(), Failure> {
        self.rounds += 1;
        let Some(truth) = run.cluster.latest_metadata() else {
            return Ok(());
        };
        self.epochs.check_metadata(&truth)?;
        unclean::check(run, &truth)?;
        self.forget_lost(run, &truth);
        for (node, broker) in run.cluster.brokers() {
            let now = canon::Applied {
                node: node.number(),
                incarnation: node.incarnation(),
                index: broker.metadata().applied(),
            };
            self.metadata_history
                .check(now, || broker.metadata().state())?;
            if self.rounds % RESOURCE_CHECK_EVERY == 0 {
                self.limits.check(node, &broker)?;
                self.limits.check_coordinators(run, node, &broker)?;
            }
            let catalog = broker.catalog();
            for partition in catalog.partitions() {
                let replica = Replica::of(node, partition);
                offsets::check(&replica)?;
                counted::check(&truth, &replica)?;
                self.epochs.check_replica(&replica)?;
                self.leaders.check(run, &replica)?;
                // A replica that is being deleted never truncates what an unclean election has lost.
                let is_deleted = |topic_partition| {
                    !replica.is_online
                        && !run
                            .cluster
                            .replicas(topic_partition)
                            .contains(&node.number())
                };
                if replica.topic_partition.is_some_and(is_deleted) {
                    continue;
                }
                let batches = self.commits.check(run, &replica)?;
                self.epochs.check_batches(&replica, &batches)?;
                self.in_sync.observe(&replica);
            }
        }
        if self.rounds % LAG_CHECK_EVERY == 0 {
            self.lags.check(run, &truth)?;
        }
        self.unreported.check(run)?;
        clocks::check(run)?;
        self.in_sync.check(run, &truth, &self.commits)
    }

    /// Discards what is known about the offsets that may have been lost since the last round. They are
    /// checked again when their partition has recovered.
    fn forget_lost(&mut self, run: &Run, truth: &MetadataState) {
        let mut lost = run.unplanned_cuts.take();
        for partition in run.plan.partitions() {
            let cuts = run.history.borrow().losses.of(partition);
            let before = self
                .cuts
                .insert(partition, cuts.clone())
                .unwrap_or_default();
            let changed = cuts.iter().filter(|it| !before.contains(it));
            if let Some(offset) = changed.map(|it| it.from_offset as u64).min()
                && let Some(topic) = truth.topic(&partition.topic_name())
            {
                let key = TopicIdPartition::new(topic.id, partition.partition as u32);
                lost.push((key, offset));
            }
        }
        for (key, offset) in lost {
            run.exemptions.excuses(
                Exemption::ReplicasNotCompared,
                offset < self.commits.end(key),
            );
            self.commits.truncate_to(key, offset);
            self.epochs.forget(key);
            self.leaders.allow_decrease(key);
        }
    }
}

/// Whether the log cleaner rewrites `topic`, so that its replicas may hold different batches.
pub fn is_compacted(run: &Run, topic: &str) -> bool {
    let plan = &run.plan;
    let partition = plan.partition(topic, 0);
    topic.starts_with("__")
        || run.setup.compacted_topics.contains(&topic)
        || run.setup.topic_setting(topic, "cleanup.policy") == Some("compact")
        || partition.is_some_and(|partition| plan.topic(partition).compaction.is_some())
}

/// The cut from which the partition of `replica` has yet to recover.
fn open_cut(run: &Run, replica: &Replica<'_>) -> Option<Cut> {
    run.history
        .borrow()
        .losses
        .open_cut(replica.topic_partition?)
}
