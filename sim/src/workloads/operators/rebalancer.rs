//! An operator who rebalances, decommissions, throttles and cancels while faults are injected.
//!
//! A decommissioned machine gets an empty disk and joins as a new broker. That unbalances the cluster
//! again, and leaves the final checks a whole one.

mod check;

use std::fmt::Debug;
use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_admin::{CancelRebalance, DescribeRebalance, StartRebalance};
use highwater_protocol_peer::Request;
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_types::BrokerId;

use self::check::RebalanceChecker;
use crate::client::configurer::raise_replication_limits;
use crate::client::private_api;
use crate::cluster::{Damage, Scope, id_of};
use crate::history::Failure;
use crate::plan::{pick, pick_ms};
use crate::run::{Phase, Run};
use crate::{exec, nemesis};

const NAME: &str = "rebalancer";
const DECOMMISSIONED: &str = "workload.decommissioned";
const OBSERVE_INTERVAL: Duration = Duration::from_millis(20);

/// The time after the faults for the running rebalance and a last one.
const FINISH_LIMIT: Duration = Duration::from_secs(90);

/// How often that time starts again while moves complete. They may run one at a time, and the logs keep
/// growing.
const FINISH_RESTARTS_MAX: u32 = 2;

/// How long the operator waits before it looks for settings that keep a new replica from catching up.
const SLOW_AFTER: Duration = Duration::from_secs(5);
/// About 20 rolls a second in that time.
const MANY_SEGMENTS: usize = 100;

struct Operator {
    run: Rc<Run>,
    rng: SimRng,
    /// The only brokers that are ever decommissioned, so that three remain even if requests are late.
    candidates: Vec<BrokerId>,
}

pub(crate) async fn run(run: Rc<Run>) {
    exec::spawn(observe(Rc::clone(&run)));
    let (mut rng, plan) = (stream(run.plan.seed, NAME), &run.plan);
    let any = pick(&mut rng, 1, plan.brokers.into()) as u8;
    let first = run
        .cluster
        .controller()
        .filter(|_| chance(&mut rng, 500))
        .unwrap_or(any);
    let spare = if run.setup.decommissions {
        plan.brokers.saturating_sub(3)
    } else {
        0
    };
    let candidates = (0..spare)
        .map(|nth| id_of((first - 1 + nth) % plan.brokers + 1))
        .collect();
    let mut operator = Operator {
        run,
        rng,
        candidates,
    };
    while operator.run.phase.get() == Phase::Faults && !operator.run.reassignments_stopped.get() {
        exec::sleep(pick_ms(&mut operator.rng, 200, 3_000)).await;
        operator.act().await;
    }
    operator.finish().await;
}

/// Waits until the operator, if the plan has one, has left a balanced cluster with all brokers.
///
/// # Errors
/// A violation, or a rebalance that does not finish.
pub(crate) async fn await_end(run: &Run) -> Result<(), Failure> {
    let kinds = [super::REBALANCER, super::DECOMMISSIONER];
    let is_busy = || kinds.iter().any(|it| run.busy.borrow().contains(*it));
    let progress = || {
        let state = run.cluster.latest_metadata()?;
        state.rebalance().map(|it| (it.id, it.done.moves))
    };
    let began = exec::now();
    for _ in 0..=FINISH_RESTARTS_MAX {
        let before = progress();
        let is_running = || (is_busy() && run.first_violation().is_none()).then_some(());
        if exec::wait(FINISH_LIMIT, is_running).await.is_none() || progress() == before {
            break;
        }
    }
    if !is_busy() {
        return Ok(());
    }
    let waited = exec::now() - began;
    let what = format!("the rebalance is still running {waited:.0?} after the last fault");
    let stuck = Failure::liveness("rebalance: it finishes after the faults end", what);
    Err(run.first_violation().unwrap_or(stuck))
}

impl Operator {
    async fn act(&mut self) {
        let state = self.run.cluster.latest_metadata();
        let is_running = state.is_some_and(|it| it.running_rebalance().is_some());
        match pick(&mut self.rng, 0, 5) {
            0 | 1 if is_running => _ = self.call(CancelRebalance {}).await,
            2 if is_running => _ = self.call(DescribeRebalance {}).await,
            _ => {
                let mut decommission = self.candidates.clone();
                decommission.retain(|_| chance(&mut self.rng, 700));
                let throttle = Some([0, 0, 2_000, 500_000][pick(&mut self.rng, 0, 3) as usize]);
                self.call(StartRebalance {
                    decommission,
                    throttle,
                })
                .await;
            }
        }
    }

    /// Lifts the throttles, decommissions a broker if the faults have prevented that, and then
    /// rebalances once more with all brokers.
    async fn finish(&mut self) {
        let run = Rc::clone(&self.run);
        let unthrottled = StartRebalance {
            decommission: Vec::new(),
            throttle: Some(0),
        };
        let mut last = None;
        let mut slow_at = exec::now() + SLOW_AFTER;
        while run.phase.get() == Phase::Faults {
            exec::sleep(Duration::from_millis(200)).await;
            if exec::now() >= slow_at {
                raise_replication_limits(&run, MANY_SEGMENTS).await;
                self.cancel_if_too_few_brokers_remain().await;
                slow_at = exec::now() + SLOW_AFTER;
            }
            let Some(state) = run.cluster.latest_metadata() else {
                continue;
            };
            let is_whole = (1..=run.plan.brokers).all(|it| state.is_unfenced(id_of(it)));
            match state.running_rebalance() {
                Some(running) if running.goal.throttle.is_some() => {
                    self.call(unthrottled.clone()).await;
                }
                None if is_whole
                    && !self.candidates.is_empty()
                    && run.marks.count(DECOMMISSIONED) == 0 =>
                {
                    // Only once: it is rejected if a topic has a replica on every broker.
                    let decommission = vec![self.candidates[0]];
                    self.candidates.clear();
                    self.call(StartRebalance {
                        decommission,
                        throttle: Some(0),
                    })
                    .await;
                }
                None if is_whole && last.is_none() => last = self.call(unthrottled.clone()).await,
                None if is_whole && state.rebalance().map(|it| it.id) >= last => return,
                _ => {}
            }
        }
    }

    /// A cancelled reassignment can restore a replication factor that the remaining brokers cannot
    /// hold. The status must then say so, because only the operator can resolve it.
    async fn cancel_if_too_few_brokers_remain(&mut self) {
        let Some(state) = self.run.cluster.latest_metadata() else {
            return;
        };
        let remaining = state
            .brokers()
            .count()
            .saturating_sub(state.decommissioning().len());
        let mut partitions = state.all_partitions();
        if partitions.any(|(_, it)| it.target_replicas().count() > remaining)
            && let Some(Some(status)) = self.call(DescribeRebalance {}).await
            && (status.blocked_by).is_some_and(|why| why.contains("has a replication factor of"))
        {
            self.call(CancelRebalance {}).await;
        }
    }

    async fn call<R: Request<Response: Debug> + Debug>(
        &mut self,
        request: R,
    ) -> Option<R::Response> {
        let node = pick(&mut self.rng, 1, self.run.plan.brokers.into()) as u8;
        let response = private_api::call(&self.run, node, &request).await;
        self.run
            .log(NAME, format!("{request:?} on broker {node}: {response:?}"));
        response?.ok()
    }
}

/// Runs the checker, and replaces the machines that are decommissioned.
async fn observe(run: Rc<Run>) {
    let (world, mut checker) = (&run.cluster, RebalanceChecker::default());
    let mut replaced = Vec::new();
    while run.phase.get() == Phase::Faults {
        exec::sleep(OBSERVE_INTERVAL).await;
        let Some(state) = world.latest_metadata() else {
            continue;
        };
        if let Err(failure) = checker.check(&run, &state) {
            return run.fail(failure);
        }
        replaced.retain(|id| state.is_decommissioned(*id));
        for node in world.nodes() {
            let (number, id) = (node.number(), id_of(node.number()));
            let is_due = state.is_decommissioned(id)
                && !state.decommissioning().contains(&id)
                && !replaced.contains(&id);
            if is_due
                && world.is_free(number)
                && world.allows(number, Damage::Disk)
                && world.try_charge(number, Damage::Disk)
            {
                run.marks.add(DECOMMISSIONED);
                replaced.push(id);
                // A shutdown can take seconds, in which another broker may rejoin and leave again.
                exec::spawn(replace(Rc::clone(&run), number));
            }
        }
    }
}

async fn replace(run: Rc<Run>, number: u8) {
    let (world, node) = (&run.cluster, run.cluster.node(number));
    let restart = async {
        if run.setup.is_maintenance && world.claim(number) {
            nemesis::stop(node).await;
            world.release(number);
        }
        node.kill();
        node.replace_disk();
        nemesis::restart(&run, node);
    };
    run.faults.during(Scope::Machine(number), restart).await;
}
