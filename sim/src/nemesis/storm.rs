//! Injects each fault at its scheduled time. In a cluster, faults may overlap.

mod election;
mod links;
mod outage;
mod recover;
mod restore;
mod second_cluster;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::{inject, inject_and_count, labels, marks, may_begin_fault, restart, trace_fault};
use crate::cluster::{Node, Scope, Status};
use crate::exec;
use crate::plan::{Action, Fault, Step, Target};
use crate::run::Run;
use crate::watch::converge;

/// Polling interval for processes that have exited on their own.
const TICK: Duration = Duration::from_millis(50);

/// Timeout for active faults to end after the safety phase.
const END_LIMIT: Duration = Duration::from_secs(40);

/// State shared by all faults of a cluster run.
struct ClusterNemesis {
    run: Rc<Run>,
    until: Duration,
    /// Number of active faults.
    active: Cell<usize>,
    /// Whether an operator is recovering or restoring the cluster. The next fault waits for that.
    is_reserved: Cell<bool>,
}

/// Injects the plan's faults until the safety phase is over and every fault has ended.
pub(super) async fn run(run: &Rc<Run>) {
    let began = exec::now();
    let storm = Rc::new(ClusterNemesis {
        run: Rc::clone(run),
        until: began + run.plan.safety,
        active: Cell::new(0),
        is_reserved: Cell::new(false),
    });
    for (index, step) in run.plan.steps.iter().enumerate() {
        let at = began + step.at;
        storm.supervise_until(at.min(storm.until), || false).await;
        storm
            .supervise_until(storm.until, || !storm.is_reserved.get())
            .await;
        if run.cluster.is_single_node() {
            // Most faults would otherwise find the only machine claimed, and be skipped.
            let is_free = || storm.active.get() == 0 && run.cluster.is_free(1);
            storm.supervise_until(storm.until, is_free).await;
        }
        if run.setup.is_maintenance {
            // As `highwater cluster status --wait` does between two restarts.
            let is_healthy = || {
                storm.active.get() == 0
                    && run
                        .cluster
                        .nodes()
                        .iter()
                        .all(|it| it.status() == Status::Up)
                    && converge::missing(run).is_none()
            };
            storm.supervise_until(storm.until, is_healthy).await;
        }
        if at.max(exec::now()) >= storm.until || !may_begin_fault(run) {
            break;
        }
        if let Action::AtMark(fault)
        | Action::Machine {
            fault: Fault::AtMark(fault),
            ..
        } = &step.action
        {
            let (world, target) = (&run.cluster, step.action.target());
            let mut nodes = world.nodes().to_vec();
            nodes.retain(|node| target.is_none_or(|it| world.resolve(it) == Some(node.number())));
            marks::arm(run, index, fault, &nodes);
            continue;
        }
        if run.workloads.iter().any(|it| it.begin_step(run, index)) {
            let node = step.action.target().and_then(|it| run.cluster.resolve(it));
            node.inspect(|node| storm.trace_at(step, *node));
            continue;
        }
        let (storm, step) = (Rc::clone(&storm), step.clone());
        storm.active.set(storm.active.get() + 1);
        exec::spawn(async move {
            storm.run_step(&step).await;
            storm.active.set(storm.active.get() - 1);
        });
    }
    storm.supervise_until(storm.until, || false).await;
    let end = storm.until + END_LIMIT;
    storm.supervise_until(end, || storm.active.get() == 0).await;
}

impl ClusterNemesis {
    /// Sleeps until `until`, or until `is_enough` returns true. Restarts processes that exit on
    /// their own meanwhile.
    async fn supervise_until(&self, until: Duration, is_enough: impl Fn() -> bool) {
        let world = &self.run.cluster;
        while exec::now() < until && !is_enough() && self.run.first_violation().is_none() {
            for node in world.nodes() {
                if matches!(node.status(), Status::Ended(_)) && world.is_free(node.number()) {
                    restart(&self.run, node);
                }
            }
            let left = until.saturating_sub(exec::now());
            exec::sleep(left.min(TICK)).await;
        }
    }

    /// Sleeps for `time`, but not beyond the end of the safety phase.
    async fn sleep(&self, time: Duration) {
        let left = self.until.saturating_sub(exec::now());
        exec::sleep(time.min(left)).await;
    }

    /// Traces the fault of `step`, whose target is the broker `node`.
    fn trace_at(&self, step: &Step, node: u8) {
        let target = step.action.target().unwrap_or(Target::Node(node));
        self.trace(step, &target.describe(node));
    }

    fn trace(&self, step: &Step, whom: &str) {
        let trace = &self.run.trace;
        trace.record(|recording| labels::add_cluster_fault(recording, &step.action, whom));
        trace_fault(&self.run, format!("{whom}: {}", step.action));
    }

    /// Runs and counts the `fault` of `step`, which disturbs `scope` and returns whether it changed
    /// anything.
    async fn count(&self, step: &Step, scope: Scope, fault: impl Future<Output = bool>) {
        let faults = &self.run.faults;
        faults.count_injected();
        if faults.during(scope, fault).await {
            faults.count_effective(step.action.kind());
        }
    }

    async fn run_step(&self, step: &Step) {
        let world = &self.run.cluster;
        // A target may not resolve now, such as the leader of a leaderless partition.
        let node = match step.action.target().map(|who| world.resolve(who)) {
            Some(None) => return,
            node => node.flatten(),
        };
        let machine = || world.node(node.expect("the action has a target"));
        match &step.action {
            Action::Machine { fault, .. } => {
                self.inject_machine_fault(step, machine(), fault).await
            }
            Action::Isolate { .. }
            | Action::Split { .. }
            | Action::Bridge { .. }
            | Action::SlowLinks { .. }
            | Action::Hang { .. } => self.inject_link_fault(step, node).await,
            Action::Messages(message) => {
                match node {
                    Some(node) => self.trace_at(step, node),
                    None => self.trace(step, "any broker"),
                }
                self.run.faults.count_injected();
                world.add_message_fault(*message, node);
            }
            &Action::CrashVoters {
                skip,
                count,
                lasts,
                down,
                tear,
            } => {
                let crash = tear.map_or(Fault::Kill { down }, |tear| Fault::Power { down, tear });
                self.crash_voters(step, (skip, count), lasts, crash).await;
            }
            Action::Roll { down } => {
                self.trace(step, "all brokers");
                let roll = self.rolling_restart(*down);
                self.count(step, Scope::Cluster, roll).await;
            }
            Action::Outage {
                down,
                stagger,
                stall,
                stalled_permille,
                tear,
            } => {
                let stall = (*stall, *stalled_permille);
                self.outage(step, stall, *down, *stagger, *tear).await
            }
            Action::Recover {
                group,
                crashes,
                stale,
            } => self.recover(step, group, *crashes, *stale).await,
            Action::Restore { .. } => self.restore(step, machine()).await,
            Action::SecondCluster { from, lasts } => self.second_cluster(step, *from, *lasts).await,
            Action::ColdStart { disk, ahead, .. } => {
                self.cold_start(step, machine(), disk, *ahead).await
            }
            Action::Blackout { disk, ahead, .. } => {
                self.blackout(step, machine(), disk, *ahead).await
            }
            Action::AtMark(_) => unreachable!("a fault at a mark is armed instead"),
        }
    }

    /// Injects `fault` into `node`, unless another fault has claimed the machine.
    async fn inject_machine_fault(&self, step: &Step, node: &Node, fault: &Fault) {
        let world = &self.run.cluster;
        let number = node.number();
        if let Fault::OldDisk { age, .. } = fault {
            node.copy_disk();
            self.sleep(*age).await;
        }
        if let Fault::Upgrade(_) = fault {
            // A broker that was left out would block the rest of the upgrade.
            let left = self.until.saturating_sub(exec::now());
            exec::wait(left, || (!world.is_free(number)).then_some(())).await;
        }
        let ends_life = !fault.is_momentary();
        if ends_life && !world.claim(number) {
            return;
        }
        self.trace_at(step, number);
        inject_and_count(&self.run, node, fault).await;
        if ends_life {
            world.release(number);
        }
    }

    /// Performs a rolling restart, waiting for each broker to be up before stopping the next.
    /// Returns whether any broker was restarted.
    async fn rolling_restart(&self, down: Duration) -> bool {
        let (world, mut is_any) = (&self.run.cluster, false);
        for node in world.nodes() {
            if exec::now() >= self.until || !world.claim(node.number()) {
                continue;
            }
            is_any |= (inject(&self.run, node, &Fault::Stop { down }).await).is_some();
            node.wait_until_up(Duration::from_secs(5)).await;
            world.release(node.number());
        }
        is_any
    }
}
