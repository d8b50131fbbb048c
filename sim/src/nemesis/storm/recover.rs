//! The loss of the quorum: an operator recovers the cluster from survivors on separate machines.
//!
//! A partition loses nothing if a survivor is in its ISR. With `stale`, the others may lose the records
//! that no survivor knows to be committed (`docs/operators/recovery.md`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::RECOVERY_PENDING_FILE;
use highwater_metadata::{MetadataState, PartitionState, read_state_prefix};
use highwater_recovery::{Inventory, Plan, RecoveryError, Survivor, plan_recovery, recover};
use highwater_runtime::{Lock, Runtime};
use highwater_sim_runtime::Tear;
use highwater_types::{Offset, TopicIdPartition};

use super::ClusterNemesis;
use crate::cluster::{Node, OFFSETS_TOPIC, Status, id_of};
use crate::exec;
use crate::exec::Machine;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::nemesis::{lose_power, restart};
use crate::plan::release::TOOL_LEVELS;
use crate::plan::{Step, Target};

const COMPLETES: &str = "cluster recovery: the command completes, and the survivors start";
const COMPLETE_LOGS: &str = "cluster recovery: the committed records of every survivor are kept";
const NEW_EPOCHS: &str = "cluster recovery: no epoch and no producer id is used twice";
const REJECTED: &str = "cluster recovery: a broker exits on an old or partly recovered directory";

/// How long the command, or a startup, may take.
const LIMIT: Duration = Duration::from_secs(15);

/// A crash comes within this many disk operations of the confirmation.
const CRASH_OPERATIONS_MAX: u64 = 30;

impl ClusterNemesis {
    pub(super) async fn recover(&self, step: &Step, group: &[Target], crashes: u32, stale: bool) {
        let world = &self.run.cluster;
        let recover = async {
            if group.is_empty() {
                exec::wait(LIMIT / 5, || {
                    world.sufficient_survivors().is_none().then_some(())
                })
                .await;
            }
            let group = match group {
                [] => world.sufficient_survivors().unwrap_or_default(),
                _ => Vec::from_iter(group.iter().filter_map(|it| world.resolve(*it))),
            };
            let (survivors, lost): (Vec<_>, Vec<_>) = world
                .nodes()
                .iter()
                .partition(|it| group.contains(&it.number()));
            if survivors.is_empty() || stale && !survivors.iter().all(|it| self.can_survive(it)) {
                return;
            }
            self.inject(step, &format!("brokers {group:?}"));
            let recovered = async {
                self.recover_directories(&survivors, crashes, stale).await?;
                self.restart_all(&survivors, &lost).await
            };
            if let Err(failure) = recovered.await {
                self.run.fail(failure);
            }
        };
        self.is_reserved.set(true);
        if group.is_empty() || stale {
            self.await_other_faults().await;
        }
        self.with_all(recover).await;
        self.is_reserved.set(false);
    }

    /// Whether `node` has an intact disk, and knows the topics that the clients use.
    fn can_survive(&self, node: &Node) -> bool {
        let topics = self.run.planned_topics();
        let state = node.broker().map(|it| it.metadata().state());
        state.is_some_and(|state| topics.iter().all(|it| state.topic(&it.0).is_some()))
            && !self.run.cluster.has_bad_disk(node.number())
    }

    /// Waits until no other fault is active. The operator would otherwise have to repeat the command.
    pub(super) async fn await_other_faults(&self) {
        exec::wait(LIMIT, || (self.active.get() > 1).then_some(())).await;
        crate::nemesis::end_pending_faults(&self.run);
    }

    async fn recover_directories(
        &self,
        survivors: &[&Node],
        crashes: u32,
        stale: bool,
    ) -> Result<(), Failure> {
        let (run, world) = (&self.run, &self.run.cluster);
        let (old, committed) = (
            world.latest_metadata().unwrap_or_default(),
            committed_on(survivors),
        );
        let is_in_sync = |state: &PartitionState| {
            let mut ids = survivors.iter().map(|it| id_of(it.number()));
            ids.any(|id| state.in_sync.contains(&id) && state.is_verified(id))
        };
        let may_lose = |key| !old.partition_by_id(key).is_some_and(is_in_sync);
        let offsets = old.topic(OFFSETS_TOPIC).map(|it| &it.partitions[..]);
        let has_all_offsets = offsets.unwrap_or_default().iter().all(is_in_sync);
        run.coordinator_losses
            .update(|it| it + u32::from(!has_all_offsets));
        for node in world.nodes() {
            lose_power(run, node, Tear::default());
        }
        run.recovered_at.set(Some(exec::now()));
        run.remote.borrow_mut().on_recovery(&old);
        let mut inventories = Vec::new();
        for node in survivors {
            inventories.extend(run_command(node, None, false).await?.inventories);
        }
        for node in survivors {
            for crash in 0..crashes {
                let _ = run_command(node, Some(inventories.clone()), true).await;
                if crash % 2 == 0 {
                    lose_power(run, node, Tear::default());
                }
                if node.disk().peek(RECOVERY_PENDING_FILE, |_| ()).is_some() {
                    run.marks.add("workload.recovery-interrupted");
                    self.expect_exit(&[node], "was interrupted").await?;
                }
            }
            let plan = run_command(node, Some(inventories.clone()), false).await?;
            lose_power(run, node, Tear::default());
            check_plan(&plan, &old, &committed)?;
            for (key, election) in &plan.elections {
                let topic = plan.metadata.topic_by_id(key.topic);
                let planned = topic.and_then(|it| run.plan.partition(&it.name, key.partition));
                let kept = committed.get(key).copied().unwrap_or(Offset::ZERO);
                match planned {
                    _ if !may_lose(*key) => {}
                    Some(_) if !stale => {}
                    Some(partition) => run.cut(partition, Exemption::StaleSurvivors, kept.wire()),
                    None => run.unplanned_cuts.borrow_mut().push((*key, kept.0)),
                }
                if let Some(partition) = planned {
                    let complete_until = exec::now() * u32::from(has_all_offsets);
                    for workload in &run.workloads {
                        workload.on_recovery(run, partition, election.end().wire(), complete_until);
                    }
                }
            }
            // The operator has confirmed these elections.
            for partition in run.partitions() {
                let topic = plan.metadata.topic(&partition.topic_name());
                if let Some(state) =
                    topic.and_then(|it| it.partitions.get(partition.partition as usize))
                {
                    run.history
                        .borrow_mut()
                        .declared_unclean
                        .insert(partition, state.unclean_epoch.0);
                }
            }
        }
        Ok(())
    }

    async fn restart_all(&self, survivors: &[&Node], lost: &[&Node]) -> Result<(), Failure> {
        survivors.iter().for_each(|node| restart(&self.run, node));
        let late = || survivors.iter().find(|node| node.status() != Status::Up);
        if let Some(node) = exec::wait(LIMIT, late).await {
            return Err(Failure::liveness(COMPLETES, status_of(node)));
        }
        // The clients use the survivors alone for a while.
        exec::sleep(Duration::from_secs(2)).await;
        // A node whose disk was replaced, and that has not joined since, is a new node.
        let mut members = lost.to_vec();
        members.retain(|it| {
            // The disk handle of the process that lost power reads nothing.
            let state = read_state_prefix(it.new_process().disk(), TOOL_LEVELS);
            it.disk().kill();
            state.has_cluster_id()
        });
        self.expect_exit(&members, "recovered without this node")
            .await?;
        if !members.is_empty() {
            self.run.marks.add("workload.old-voter-rejected");
        }
        for node in lost {
            node.replace_disk();
            restart(&self.run, node);
        }
        Ok(())
    }

    /// Starts `nodes`, whose startup must fail with `reason`.
    async fn expect_exit(&self, nodes: &[&Node], reason: &str) -> Result<(), Failure> {
        nodes.iter().for_each(|node| restart(&self.run, node));
        for node in nodes {
            exec::wait(LIMIT, || (node.status() == Status::Starting).then_some(())).await;
            // A broker with a bad disk may fail before it can tell which cluster it belongs to.
            let has_bad_disk = self.run.cluster.has_bad_disk(node.number());
            let is_expected = |why: &str| {
                let has_failed = has_bad_disk && why.contains("cannot start");
                why.contains(reason)
                    || (self.run.exemptions).excuses(Exemption::BadDiskAtStartup, has_failed)
            };
            if !matches!(node.status(), Status::Ended(why) if is_expected(&why)) {
                return Err(Failure::safety(REJECTED, status_of(node)));
            }
            node.kill();
        }
        Ok(())
    }
}

fn status_of(node: &Node) -> String {
    format!("broker {}: {:?}", node.number(), node.status())
}

/// Runs the command with the inventories `with`, or else to export one.
async fn run_command(
    node: &Node,
    with: Option<Vec<Inventory>>,
    crashes: bool,
) -> Result<Plan, Failure> {
    let tool = move |node: Node| async move {
        command(node.new_process(), with, crashes.then_some(&node)).await
    };
    run_tool(node, tool)
        .await
        .map_err(|why| Failure::liveness(COMPLETES, why))
}

/// Runs an offline tool on the stopped `node`, in a process of its own.
pub(super) async fn run_tool<
    T: Send + 'static,
    E: ToString,
    F: Future<Output = Result<T, E>> + 'static,
>(
    node: &Node,
    tool: impl FnOnce(Node) -> F + Clone + Send + Sync + 'static,
) -> Result<T, String> {
    let result = Arc::new(Lock::new(None));
    let input = (node.clone(), tool, Arc::clone(&result));
    let process = Machine::start("tool", move || {
        let (node, tool, result) = input.clone();
        async move {
            let ended = tool(node).await.map_err(|error| error.to_string());
            *result.lock() = Some(ended);
        }
    });
    exec::wait(2 * LIMIT, || result.lock().is_none().then_some(())).await;
    process.kill();
    node.disk().kill();
    let result = result
        .lock()
        .take()
        .unwrap_or_else(|| Err("timed out".to_owned()));
    result.map_err(|why| format!("broker {}: {why}", node.number()))
}

async fn command(
    runtime: Runtime,
    with: Option<Vec<Inventory>>,
    crashing: Option<&Node>,
) -> Result<Plan, RecoveryError> {
    let local = vec![Survivor::open(runtime.clone(), TOOL_LEVELS).await?];
    let plan = plan_recovery(&local, with.clone().unwrap_or_default())?;
    if let Some(node) = crashing {
        node.disk()
            .crash_after_operations(1 + runtime.draw("recover.crash") % CRASH_OPERATIONS_MAX);
    }
    if with.is_some() {
        recover(local, &plan).await?;
    }
    Ok(plan)
}

/// For each partition, the highest offset that one of `nodes` knows to be committed and fsynced.
fn committed_on(nodes: &[&Node]) -> BTreeMap<TopicIdPartition, Offset> {
    let mut committed = BTreeMap::new();
    for broker in nodes.iter().filter_map(|node| node.broker()) {
        for partition in broker.catalog().partitions() {
            let offsets = partition.offsets();
            let end = (offsets.high_watermark).min(partition.with_log(|log| log.synced()));
            // A follower that has just restarted its log at the leader's start has no records to lose.
            if end > offsets.start {
                let known = committed.entry(partition.key()).or_insert(Offset::ZERO);
                *known = end.max(*known);
            }
        }
    }
    committed
}

/// Compares `plan` with the newest metadata of any broker, including the lost ones.
fn check_plan(
    plan: &Plan,
    old: &MetadataState,
    committed: &BTreeMap<TopicIdPartition, Offset>,
) -> Result<(), Failure> {
    let counters = |it: &MetadataState| (it.next_producer_id(), it.routing().epoch());
    let (before, after) = (counters(old), counters(&plan.metadata));
    if after.0 < before.0 || after.1 <= before.1 {
        return Err(Failure::safety(
            NEW_EPOCHS,
            format!("{after:?} follows {before:?}"),
        ));
    }
    for (key, election) in &plan.elections {
        let Some((topic, before)) = old.topic_by_id(key.topic).zip(old.partition_by_id(*key))
        else {
            continue;
        };
        let (name, end) = (format!("{}-{}", topic.name, key.partition), election.end());
        let (before, after) = (before.leader_epoch, election.state.leader_epoch);
        if after <= before {
            return Err(Failure::safety(
                NEW_EPOCHS,
                format!("{name}: epoch {after} follows {before}"),
            ));
        }
        if let Some(committed) = committed.get(key).filter(|it| **it > end) {
            let what = format!("{name} continues at offset {end}, but a survivor had {committed}");
            return Err(Failure::safety(COMPLETE_LOGS, what));
        }
    }
    Ok(())
}
