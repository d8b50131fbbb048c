//! The nemesis for clusters: injects each fault at its scheduled time, so faults may overlap.

mod outage;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use super::{FaultCounts, await_metadata_commit, inject, restart, trace_fault};
use crate::exec;
use crate::node::{Node, Status};
use crate::plan::{Action, Direction, Fault, Peers, Step, Target};
use crate::workload::Workload;
use crate::world::CLIENTS;

/// Polling interval for processes that have exited on their own.
const TICK: Duration = Duration::from_millis(50);

/// Timeout for active faults to end after the safety phase.
const END_LIMIT: Duration = Duration::from_secs(40);

/// State shared by all faults of a cluster run.
struct ClusterNemesis {
    workload: Rc<Workload>,
    until: Duration,
    fault_counts: RefCell<FaultCounts>,
    /// Number of active faults.
    active: Cell<usize>,
}

/// Injects the plan's faults until the safety phase is over and every fault has ended.
pub(super) async fn run(workload: &Rc<Workload>) -> FaultCounts {
    let began = exec::now();
    let storm = Rc::new(ClusterNemesis {
        workload: Rc::clone(workload),
        until: began + workload.plan.safety,
        fault_counts: RefCell::default(),
        active: Cell::new(0),
    });
    for step in &workload.plan.steps {
        let at = began + step.at;
        storm.supervise_until(at.min(storm.until), || false).await;
        if at >= storm.until || workload.first_violation().is_some() {
            break;
        }
        let (storm, step) = (Rc::clone(&storm), step.clone());
        storm.active.set(storm.active.get() + 1);
        exec::spawn(async move {
            let history = &storm.workload.history;
            let index = history.borrow_mut().begin_fault(exec::now());
            storm.run_step(&step).await;
            // A message fault stays active until its messages are sent.
            if !matches!(step.action, Action::Messages(_)) {
                history.borrow_mut().faults[index].end = exec::now();
            }
            storm.active.set(storm.active.get() - 1);
        });
    }
    storm.supervise_until(storm.until, || false).await;
    let end = storm.until + END_LIMIT;
    storm.supervise_until(end, || storm.active.get() == 0).await;
    storm.fault_counts.take()
}

impl ClusterNemesis {
    /// Sleeps until `until`, or until `is_enough` returns true. Restarts processes that exit on
    /// their own meanwhile.
    async fn supervise_until(&self, until: Duration, is_enough: impl Fn() -> bool) {
        let world = &self.workload.cluster;
        while exec::now() < until && !is_enough() && self.workload.first_violation().is_none() {
            for node in world.nodes() {
                if matches!(node.status(), Status::Ended(_)) && world.is_free(node.number()) {
                    restart(&self.workload, node);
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

    /// Counts and traces the fault of `step`, whose target is the broker `node`.
    fn count_at(&self, step: &Step, node: u8) {
        let target = step.action.target().unwrap_or(Target::Node(node));
        self.count(step, &target.describe(node));
    }

    fn count(&self, step: &Step, whom: &str) {
        let trace = &self.workload.trace;
        trace.record(|recording| recording.add_cluster_fault(&step.action, whom));
        let mut strikes = self.fault_counts.borrow_mut();
        *strikes.entry(step.action.kind()).or_default() += 1;
        trace_fault(&self.workload, format!("{whom}: {}", step.action));
    }

    async fn run_step(&self, step: &Step) {
        let world = &self.workload.cluster;
        let find = |who: Target| world.resolve(who);
        match &step.action {
            Action::Machine { target: who, fault } => {
                if let Some(node) = find(*who) {
                    self.inject_machine_fault(step, world.node(node), fault)
                        .await;
                }
            }
            Action::Isolate {
                target: who,
                from,
                direction: way,
                lasts,
            } => {
                let Some(node) = find(*who) else { return };
                let others = self.side(node, *from);
                let links = links(node, &others, *way);
                self.count_at(step, node);
                self.block_links(links, *lasts).await;
            }
            Action::Split { group, lasts } => {
                let group: BTreeSet<u8> = group.iter().copied().filter_map(find).collect();
                let others = world.nodes().iter().map(Node::number);
                let others: BTreeSet<u8> = others.filter(|node| !group.contains(node)).collect();
                self.count(step, &format!("brokers {group:?} and {others:?}"));
                self.block_links(between(&group, &others), *lasts).await;
            }
            Action::Bridge { target: who, lasts } => {
                let Some(node) = find(*who) else { return };
                let others = self.side(node, Peers::Others);
                let (one, other) = others.split_at(others.len() / 2);
                let (one, other) = (one.iter().copied(), other.iter().copied());
                self.count_at(step, node);
                let links = between(&one.collect(), &other.collect());
                self.block_links(links, *lasts).await;
            }
            Action::SlowLinks {
                target: who,
                from,
                direction: way,
                times,
                lasts,
            } => {
                let Some(node) = find(*who) else { return };
                let links = links(node, &self.side(node, *from), *way);
                self.count_at(step, node);
                let set = |times| {
                    let all = links.iter();
                    all.for_each(|(from, to)| world.net().slow(*from, *to, times));
                };
                set(*times);
                self.sleep(*lasts).await;
                set(1);
            }
            Action::Hang { target: who, lasts } => {
                let Some(node) = find(*who) else { return };
                self.count_at(step, node);
                let set = |hangs| {
                    let others = self.side(node, Peers::All);
                    others
                        .iter()
                        .for_each(|other| world.net().hang(*other, node, hangs));
                };
                set(true);
                self.sleep(*lasts).await;
                set(false);
            }
            Action::Messages(message) => {
                let from = message.from.map(find);
                // The target does not resolve now, such as the leader of a leaderless partition.
                let (None | Some(Some(_))) = from else { return };
                let from = from.flatten();
                match from {
                    Some(node) => self.count_at(step, node),
                    None => self.count(step, "any broker"),
                }
                world.add_message_fault(*message, from);
            }
            Action::Roll { down } => {
                self.count(step, "all brokers");
                self.rolling_restart(*down).await;
            }
            Action::ColdStart {
                target: who,
                age,
                ahead,
            } => {
                let Some(node) = find(*who) else { return };
                self.cold_start(step, world.node(node), *age, *ahead).await;
            }
            Action::Blackout {
                target: who,
                snapshot,
                ahead,
            } => {
                let Some(node) = find(*who) else { return };
                self.blackout(step, world.node(node), *snapshot, *ahead)
                    .await;
            }
        }
    }

    /// Injects `fault` into `node`, unless another fault has claimed the machine.
    async fn inject_machine_fault(&self, step: &Step, node: &Node, fault: &Fault) {
        let world = &self.workload.cluster;
        let number = node.number();
        if let Fault::OldDisk { age, .. } = fault {
            node.copy_disk();
            self.sleep(*age).await;
        }
        let ends_life = !fault.is_momentary();
        if ends_life && !world.claim(number) {
            return;
        }
        if fault.loses_disk() {
            await_metadata_commit(&self.workload).await;
        }
        // A clean shutdown hands over leadership to ISR members. One of them may have lost its disk
        // without the metadata reflecting it yet.
        let leaves = matches!(
            fault,
            Fault::Stop { .. } | Fault::LoseLogHead { .. } | Fault::SwapDirs { .. }
        );
        let is_too_much = fault.loses_disk() && !world.may_lose_disk(number)
            || leaves && world.has_replaced_disk();
        if !is_too_much {
            self.count_at(step, number);
            inject(&self.workload, node, fault).await;
        }
        if ends_life {
            world.release(number);
        }
    }

    /// Blocks the directed `links` for the duration `lasts`.
    async fn block_links(&self, links: Vec<(u8, u8)>, lasts: Duration) {
        let net = self.workload.cluster.net();
        links.iter().for_each(|(from, to)| net.block(*from, *to));
        self.sleep(lasts).await;
        links.iter().for_each(|(from, to)| net.unblock(*from, *to));
    }

    /// Performs a rolling restart, waiting for each broker to be up before stopping the next.
    async fn rolling_restart(&self, down: Duration) {
        let world = &self.workload.cluster;
        for node in world.nodes() {
            if exec::now() >= self.until || !world.claim(node.number()) {
                continue;
            }
            inject(&self.workload, node, &Fault::Stop { down }).await;
            node.wait_until_up(Duration::from_secs(5)).await;
            world.release(node.number());
        }
    }

    /// The machines on `side`, as seen from the broker `node`.
    fn side(&self, node: u8, side: Peers) -> Vec<u8> {
        let nodes = self.workload.cluster.nodes().iter().map(Node::number);
        let others = nodes.filter(|other| *other != node);
        match side {
            Peers::Others => others.collect(),
            Peers::Clients => vec![CLIENTS],
            Peers::All => others.chain([CLIENTS]).collect(),
            Peers::One(who) => {
                let found = self.workload.cluster.resolve(who);
                found.filter(|found| *found != node).into_iter().collect()
            }
        }
    }
}

/// The directed links between `node` and `others`, in the direction `way`.
fn links(node: u8, others: &[u8], way: Direction) -> Vec<(u8, u8)> {
    let with = |other: &u8| {
        let (out, back) = ((node, *other), (*other, node));
        match way {
            Direction::Both => vec![out, back],
            Direction::Out => vec![out],
            Direction::In => vec![back],
        }
    };
    others.iter().flat_map(with).collect()
}

/// All links between two groups, in both directions.
fn between(one: &BTreeSet<u8>, other: &BTreeSet<u8>) -> Vec<(u8, u8)> {
    let pairs = one.iter().flat_map(|a| other.iter().map(|b| (*a, *b)));
    pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}
