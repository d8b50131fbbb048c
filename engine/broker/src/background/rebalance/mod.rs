//! The controller's work on the placement of replicas and leaders (ADR 41).
//!
//! One task does it all, so that the parts do not compete: it executes the stored rebalance, raises
//! replication factors as brokers join, and elects preferred leaders.

mod execution;
mod removal;
mod requests;
mod sizes;
mod targets;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::rebalance::{Amount, DiskUsage, Plan, RebalanceGoal};
use highwater_metadata::state::{BrokerStatus, Election};
use highwater_protocol_peer::{Discover, PeerRejection};
use highwater_runtime::task::Semaphore;
use highwater_runtime::{Lock, interval};
use highwater_types::{BrokerId, Knob, TopicIdPartition};

use self::execution::Execution;
use crate::base::context::BrokerContext;
use crate::control::controller_client::ControllerClient;

/// How often replication factors are checked.
const GROWTH_INTERVAL: Duration = Duration::from_secs(2);

/// The largest number of elections in one commit.
const ELECTIONS_MAX: Knob<usize> = Knob::new("rebalance.elections", 1_000);

/// Exists on every node, and is active on the controller.
pub(crate) struct Rebalancer {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    /// Admits one plan for a client at a time.
    planning: Semaphore,
    /// Why the last step of the rebalance made no progress.
    obstacle: Lock<Option<String>>,
}

impl Rebalancer {
    pub(crate) fn new(ctx: &Arc<BrokerContext>, client: &Arc<ControllerClient>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            planning: Semaphore::new(1),
            obstacle: Lock::default(),
        })
    }

    /// Runs until the broker stops.
    pub(crate) async fn run(self: Arc<Self>) {
        while !self.ctx.is_stopping() {
            self.ctx.runtime.sleep(interval::TICK).await;
            self.run_as_controller().await;
        }
    }

    async fn run_as_controller(&self) {
        let ctx = &self.ctx;
        let (mut grown_at, mut checked_at) = (ctx.runtime.mono(), ctx.runtime.mono());
        let (mut execution, mut growing) = (None, BTreeSet::new());
        while ctx.metadata.is_controller() && !ctx.is_stopping() {
            let (now, settings) = (ctx.runtime.mono(), ctx.settings());
            let running = ctx.metadata.state().running_rebalance().cloned();
            // The first plan of a rebalance must count the replicas that are about to be added.
            if now >= grown_at + GROWTH_INTERVAL || running.is_some() && execution.is_none() {
                grown_at = now;
                self.grow_replication(&mut growing).await;
                // The next check retries this.
                let _ = removal::remove_learners(ctx).await;
                contact_lost_brokers(ctx);
            }
            if now - checked_at >= Duration::from_secs(settings.leader_check_interval_s) {
                checked_at = now;
                if settings.leader_rebalance {
                    elect_preferred_leaders(ctx, |_| true).await;
                }
                if settings.auto_rebalance && running.is_none() {
                    self.start_if_unbalanced(settings.auto_rebalance_rate).await;
                }
            }
            execution.take_if(|execution: &mut Execution| {
                running.as_ref().is_none_or(|now| !execution.is_for(now))
            });
            let mut obstacle = None;
            if let Some(running) = &running {
                let execution = execution.get_or_insert_with(|| Execution::new(ctx, running));
                obstacle = execution.step(running).await.err();
            }
            let pause = match (running, &obstacle) {
                (Some(_), None) => interval::POLL,
                (_, Some(PeerRejection::Impossible(_))) => GROWTH_INTERVAL,
                _ => interval::TICK,
            };
            *self.obstacle.lock() = obstacle.map(|obstacle| obstacle.to_string());
            ctx.runtime.sleep(pause).await;
        }
    }

    /// Adds replicas to the broker's own topics and to restored ones. `growing` has the partitions
    /// whose preferred leader is still to be elected; after a failover, the periodic election does that.
    async fn grow_replication(&self, growing: &mut BTreeSet<TopicIdPartition>) {
        let (ctx, settings) = (&self.ctx, self.ctx.settings());
        let has_grown = |key: &TopicIdPartition| {
            ctx.metadata
                .state()
                .partition_by_id(*key)
                .is_none_or(|partition| !partition.is_reassigning())
        };
        let grown = BTreeSet::from_iter(growing.extract_if(.., has_grown));
        if !grown.is_empty() && settings.leader_rebalance {
            elect_preferred_leaders(ctx, |key| grown.contains(&key)).await;
        }
        if let Ok(started) = ctx.metadata.grow_replication(&settings).await
            && !started.is_empty()
        {
            ctx.runtime.mark("internal-topic.replicas-added");
            growing.extend(started);
        }
        growing.extend(targets::step(ctx).await.unwrap_or_default());
    }

    /// Implements `auto.rebalance.enable`. Sizes change all the time, so only the counts decide.
    async fn start_if_unbalanced(&self, rate: u64) {
        let ctx = &self.ctx;
        let is_stable = {
            let state = ctx.metadata.state();
            state.check_remaining_brokers(&[]).is_ok()
                && !state
                    .all_partitions()
                    .any(|(_, partition)| partition.is_reassigning())
        };
        if is_stable
            && let Ok(plan) = plan(ctx, &[], DiskUsage::default()).await
            && plan.is_significant()
        {
            ctx.runtime.mark("rebalance.automatic");
            let goal = RebalanceGoal {
                decommission: Vec::new(),
                throttle: Some(rate),
                is_automatic: true,
            };
            // The next check retries this.
            let _ = ctx
                .metadata
                .start_rebalance(&goal, Amount::default().plus(&plan.moves))
                .await;
        }
    }
}

/// Connects to the brokers that a recovery has removed from the quorum. Their empty replacements then
/// do not bootstrap a second cluster, even if their `cluster.nodes` lists no survivor.
fn contact_lost_brokers(ctx: &BrokerContext) {
    let state = ctx.metadata.state();
    let Some(peers) = ctx.peers.as_ref().filter(|_| state.recovery_id().count > 0) else {
        return;
    };
    let members = ctx.metadata.quorum().status().members;
    for lost in state
        .brokers()
        .filter(|broker| members.iter().all(|member| member.id != broker.id))
    {
        let response = peers.call(lost.id, Discover {}, GROWTH_INTERVAL);
        ctx.runtime
            .spawn("contact-lost-broker", async { drop(response.await) });
    }
}

/// Runs the planner on the compute pool, because this thread may also run the quorum.
async fn plan(
    ctx: &BrokerContext,
    removed: &[BrokerId],
    usage: DiskUsage,
) -> Result<Plan, PeerRejection> {
    let (state, removed) = (ctx.metadata.state(), removed.to_vec());
    let plan = ctx
        .runtime
        .compute(move || state.plan_rebalance(&removed, &usage));
    plan.await.map_err(PeerRejection::impossible)
}

/// Elects the preferred replica of the selected partitions where it is live and in the ISR.
async fn elect_preferred_leaders(
    ctx: &BrokerContext,
    is_selected: impl Fn(TopicIdPartition) -> bool,
) {
    let elections = {
        let state = ctx.metadata.state();
        let live = live_brokers(ctx);
        let due = state.all_partitions().filter(|(key, partition)| {
            let preferred = partition.replicas[0];
            partition.leader != Some(preferred)
                && partition.in_sync.contains(&preferred)
                && live.contains(&preferred)
                && is_selected(*key)
        });
        Vec::from_iter(due.map(|(key, _)| Election::Preferred.of(key.topic, key.partition)))
    };
    for batch in elections.chunks(ELECTIONS_MAX.get()) {
        ctx.runtime.mark("leader.preferred-election");
        if ctx.metadata.elect(batch).await.is_err() {
            break;
        }
    }
}

fn live_brokers(ctx: &BrokerContext) -> Vec<BrokerId> {
    let mut live = ctx.metadata.state().broker_ids();
    live.retain(|id| ctx.metadata.broker_status(*id) == BrokerStatus::Live);
    live
}
