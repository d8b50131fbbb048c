//! The nemesis for clusters: injects each fault at its scheduled time, so faults may overlap.

mod outage;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use super::{Strikes, settle, start_again, strike, tell};
use crate::exec;
use crate::node::{Node, Status};
use crate::plan::{Act, Fault, Side, Step, Way, Who};
use crate::workload::Workload;
use crate::world::CLIENTS;

/// Polling interval for processes that have exited on their own.
const TICK: Duration = Duration::from_millis(50);

/// Timeout for active faults to end after the safety phase.
const END_LIMIT: Duration = Duration::from_secs(40);

/// State shared by all faults of a cluster run.
struct Storm {
    workload: Rc<Workload>,
    until: Duration,
    strikes: RefCell<Strikes>,
    /// Number of active faults.
    open: Cell<usize>,
}

/// Injects the plan's faults until the safety phase is over and every fault has ended.
pub(super) async fn run(workload: &Rc<Workload>) -> Strikes {
    let began = exec::now();
    let storm = Rc::new(Storm {
        workload: Rc::clone(workload),
        until: began + workload.plan.safety,
        strikes: RefCell::default(),
        open: Cell::new(0),
    });
    for step in &workload.plan.steps {
        let at = began + step.at;
        storm.tend_until(at.min(storm.until), || false).await;
        if at >= storm.until || workload.broken().is_some() {
            break;
        }
        let (storm, step) = (Rc::clone(&storm), step.clone());
        storm.open.set(storm.open.get() + 1);
        exec::spawn(async move {
            storm.act(&step).await;
            storm.open.set(storm.open.get() - 1);
        });
    }
    storm.tend_until(storm.until, || false).await;
    let end = storm.until + END_LIMIT;
    storm.tend_until(end, || storm.open.get() == 0).await;
    storm.strikes.take()
}

impl Storm {
    /// Sleeps until `until`, or until `is_enough` returns true. Restarts processes that exit on
    /// their own meanwhile.
    async fn tend_until(&self, until: Duration, is_enough: impl Fn() -> bool) {
        let world = &self.workload.world;
        while exec::now() < until && !is_enough() && self.workload.broken().is_none() {
            for node in world.nodes() {
                if matches!(node.status(), Status::Ended(_)) && world.is_free(node.number()) {
                    start_again(&self.workload, node);
                }
            }
            let left = until.saturating_sub(exec::now());
            exec::sleep(left.min(TICK)).await;
        }
    }

    /// Sleeps for `time`, but not beyond the end of the safety phase.
    async fn rest(&self, time: Duration) {
        let left = self.until.saturating_sub(exec::now());
        exec::sleep(time.min(left)).await;
    }

    fn count(&self, step: &Step, whom: &str) {
        let mut strikes = self.strikes.borrow_mut();
        *strikes.entry(step.act.kind()).or_default() += 1;
        tell(&self.workload, format!("{:?} -> {whom}", step.act));
    }

    async fn act(&self, step: &Step) {
        let world = &self.workload.world;
        let find = |who: Who| world.find(who);
        match &step.act {
            Act::Machine { who, fault } => {
                if let Some(node) = find(*who) {
                    self.hit(step, world.node(node), fault).await;
                }
            }
            Act::Cut {
                who,
                from,
                way,
                lasts,
            } => {
                let Some(node) = find(*who) else { return };
                let others = self.side(node, *from);
                let links = links(node, &others, *way);
                self.count(step, &format!("broker {node}, {others:?}"));
                self.cut(links, *lasts).await;
            }
            Act::Split { group, lasts } => {
                let group: BTreeSet<u8> = group.iter().copied().filter_map(find).collect();
                let others = world.nodes().iter().map(Node::number);
                let others: BTreeSet<u8> = others.filter(|node| !group.contains(node)).collect();
                self.count(step, &format!("{group:?} and {others:?}"));
                self.cut(between(&group, &others), *lasts).await;
            }
            Act::Bridge { who, lasts } => {
                let Some(node) = find(*who) else { return };
                let others = self.side(node, Side::Others);
                let (one, other) = others.split_at(others.len() / 2);
                let (one, other) = (one.iter().copied(), other.iter().copied());
                self.count(step, &format!("broker {node}"));
                let links = between(&one.collect(), &other.collect());
                self.cut(links, *lasts).await;
            }
            Act::SlowLinks {
                who,
                from,
                way,
                times,
                lasts,
            } => {
                let Some(node) = find(*who) else { return };
                let links = links(node, &self.side(node, *from), *way);
                self.count(step, &format!("broker {node}"));
                let set = |times| {
                    let all = links.iter();
                    all.for_each(|(from, to)| world.net().slow(*from, *to, times));
                };
                set(*times);
                self.rest(*lasts).await;
                set(1);
            }
            Act::Hang { who, lasts } => {
                let Some(node) = find(*who) else { return };
                self.count(step, &format!("broker {node}"));
                let set = |hangs| {
                    let others = self.side(node, Side::Everybody);
                    others
                        .iter()
                        .for_each(|other| world.net().hang(*other, node, hangs));
                };
                set(true);
                self.rest(*lasts).await;
                set(false);
            }
            Act::Messages(message) => {
                let from = message.from.map(find);
                // The target does not resolve now, such as the leader of a leaderless partition.
                let (None | Some(Some(_))) = from else { return };
                let from = from.flatten();
                self.count(step, &format!("from {from:?}"));
                world.lead_astray(*message, from);
            }
            Act::Roll { down } => {
                self.count(step, "all brokers");
                self.roll(*down).await;
            }
            Act::ColdStart { who, age, ahead } => {
                let Some(node) = find(*who) else { return };
                self.cold_start(step, world.node(node), *age, *ahead).await;
            }
            Act::Blackout {
                who,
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
    async fn hit(&self, step: &Step, node: &Node, fault: &Fault) {
        let world = &self.workload.world;
        let number = node.number();
        if let Fault::OldDisk { age, .. } = fault {
            node.copy_disk();
            self.rest(*age).await;
        }
        let ends_life = !fault.is_momentary();
        if ends_life && !world.claim(number) {
            return;
        }
        if fault.takes_disk() {
            settle(&self.workload).await;
        }
        // A clean shutdown hands over leadership to ISR members. One of them may have lost its disk
        // without the metadata reflecting it yet.
        let leaves = matches!(
            fault,
            Fault::Stop { .. } | Fault::LoseFront { .. } | Fault::SwapFolders { .. }
        );
        let is_too_much =
            fault.takes_disk() && !world.may_lose_disk(number) || leaves && world.awaits_disk();
        if !is_too_much {
            self.count(step, &format!("broker {number}"));
            strike(&self.workload, node, fault).await;
        }
        if ends_life {
            world.release(number);
        }
    }

    /// Blocks the directed `links` for the duration `lasts`.
    async fn cut(&self, links: Vec<(u8, u8)>, lasts: Duration) {
        let net = self.workload.world.net();
        links.iter().for_each(|(from, to)| net.cut(*from, *to));
        self.rest(lasts).await;
        links.iter().for_each(|(from, to)| net.mend(*from, *to));
    }

    /// Performs a rolling restart, waiting for each broker to be up before stopping the next.
    async fn roll(&self, down: Duration) {
        let world = &self.workload.world;
        for node in world.nodes() {
            if exec::now() >= self.until || !world.claim(node.number()) {
                continue;
            }
            strike(&self.workload, node, &Fault::Stop { down }).await;
            node.comes_up(Duration::from_secs(5)).await;
            world.release(node.number());
        }
    }

    /// The machines on `side`, as seen from the broker `node`.
    fn side(&self, node: u8, side: Side) -> Vec<u8> {
        let nodes = self.workload.world.nodes().iter().map(Node::number);
        let others = nodes.filter(|other| *other != node);
        match side {
            Side::Others => others.collect(),
            Side::Clients => vec![CLIENTS],
            Side::Everybody => others.chain([CLIENTS]).collect(),
            Side::One(who) => {
                let found = self.workload.world.find(who);
                found.filter(|found| *found != node).into_iter().collect()
            }
        }
    }
}

/// The directed links between `node` and `others`, in the direction `way`.
fn links(node: u8, others: &[u8], way: Way) -> Vec<(u8, u8)> {
    let with = |other: &u8| {
        let (out, back) = ((node, *other), (*other, node));
        match way {
            Way::Both => vec![out, back],
            Way::Out => vec![out],
            Way::In => vec![back],
        }
    };
    others.iter().flat_map(with).collect()
}

/// All links between two groups, in both directions.
fn between(one: &BTreeSet<u8>, other: &BTreeSet<u8>) -> Vec<(u8, u8)> {
    let pairs = one.iter().flat_map(|a| other.iter().map(|b| (*a, *b)));
    pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}
