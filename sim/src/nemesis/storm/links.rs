//! Faults of the links between machines.

use std::collections::BTreeSet;

use super::ClusterNemesis;
use crate::cluster::{CLIENTS, Node, Scope};
use crate::plan::{Action, Direction, Peers, Step};

impl ClusterNemesis {
    /// Injects the link fault of `step`, whose target is the broker `node` if it has one.
    pub(super) async fn inject_link_fault(&self, step: &Step, node: Option<u8>) {
        let net = self.run.cluster.net();
        let (Action::Isolate { lasts, .. }
        | Action::Split { lasts, .. }
        | Action::Bridge { lasts, .. }
        | Action::SlowLinks { lasts, .. }
        | Action::Hang { lasts, .. }) = step.action
        else {
            unreachable!("{step:?} is not a link fault");
        };
        let (scope, links) = self.select_links(step, node);
        let set = |is_on: bool| {
            for (from, to) in links.iter().copied() {
                match step.action {
                    Action::SlowLinks { times, .. } if is_on => net.slow(from, to, times),
                    Action::SlowLinks { .. } => net.slow(from, to, 1),
                    Action::Hang { .. } => net.hang(from, to, is_on),
                    _ if is_on => net.block(from, to),
                    _ => net.unblock(from, to),
                }
            }
        };
        let unanswered = || -> u64 {
            let counts = links.iter().map(|(a, b)| net.unanswered_connects(*a, *b));
            counts.sum()
        };
        let is_in_use = || {
            !matches!(step.action, Action::Hang { .. })
                && links.iter().any(|(from, to)| net.is_connected(*from, *to))
        };
        let fault = async {
            let (before, was_in_use) = (unanswered(), is_in_use());
            set(true);
            self.sleep(lasts).await;
            set(false);
            was_in_use || is_in_use() || unanswered() > before
        };
        self.count(step, scope, fault).await;
    }

    /// Traces the fault of `step`, and returns what it disturbs and its directed links.
    fn select_links(&self, step: &Step, node: Option<u8>) -> (Scope, Vec<(u8, u8)>) {
        let world = &self.run.cluster;
        if let Action::Split { group, .. } = &step.action {
            let group: BTreeSet<u8> = group.iter().filter_map(|who| world.resolve(*who)).collect();
            let others = world.nodes().iter().map(Node::number);
            let others: BTreeSet<u8> = others.filter(|node| !group.contains(node)).collect();
            self.trace(step, &format!("brokers {group:?} and {others:?}"));
            return (Scope::Cluster, between(&group, &others));
        }
        let node = node.expect("the other link faults have a target");
        self.trace_at(step, node);
        let (peers, direction) = match step.action {
            Action::Isolate {
                from, direction, ..
            }
            | Action::SlowLinks {
                from, direction, ..
            } => (from, direction),
            Action::Hang { .. } => (Peers::All, Direction::In),
            _ => {
                let others = self.side(node, Peers::Others);
                let (one, other) = others.split_at(others.len() / 2);
                let [one, other] = [one, other].map(|half| half.iter().copied().collect());
                return (Scope::Cluster, between(&one, &other));
            }
        };
        let links = links(node, &self.side(node, peers), direction);
        (Scope::Machine(node), links)
    }

    /// The machines on `side`, as seen from the broker `node`.
    fn side(&self, node: u8, side: Peers) -> Vec<u8> {
        let nodes = self.run.cluster.nodes().iter().map(Node::number);
        let others = nodes.filter(|other| *other != node);
        match side {
            Peers::Others => others.collect(),
            Peers::Clients => vec![CLIENTS],
            Peers::All => others.chain([CLIENTS]).collect(),
            Peers::One(who) => {
                let found = self.run.cluster.resolve(who);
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
