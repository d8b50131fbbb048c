//! When faults were active, and how many of them changed something.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_sim_runtime::PendingFailures;

use super::SimCluster;
use super::node::{Node, Status};
use crate::exec;
use crate::history::RECOVERY_TIME;

/// The part of the cluster that a fault disturbs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// One machine or its links.
    Machine(u8),
    /// Only the messages between leaders and followers.
    Replication,
    /// Anything.
    Cluster,
}

/// Selects one of the counters of failures that a disk has yet to inject.
pub(crate) type PendingCount = fn(PendingFailures) -> u32;

/// The faults of one run.
#[derive(Default)]
pub struct FaultActivity(RefCell<State>);

#[derive(Default)]
struct State {
    /// The number of active faults.
    active: BTreeMap<Scope, u32>,
    /// When a fault was last seen to be active.
    last_active: BTreeMap<Scope, Duration>,
    /// The number of failed operations of each disk at the last look.
    failed_operations: BTreeMap<u8, u64>,
    /// When each broker was last seen to be fenced.
    last_fenced: BTreeMap<u8, Duration>,
    /// The controller at the last look.
    controller: Option<u8>,
    /// When the controller last changed or was missing.
    controller_changed_at: Option<Duration>,
    /// When each fault ended.
    ends: Vec<Duration>,
    injected_count: u64,
    effective: FaultCounts,
    /// The faults that wait for a disk operation, by machine and kind, each with the number of
    /// failures that it asked for.
    armed: BTreeMap<(u8, &'static str), (PendingCount, u32)>,
}

impl FaultActivity {
    /// Runs `fault`, which disturbs `scope` until it returns.
    pub(crate) async fn during<T>(&self, scope: Scope, fault: impl Future<Output = T>) -> T {
        *self.0.borrow_mut().active.entry(scope).or_default() += 1;
        let result = fault.await;
        let mut state = self.0.borrow_mut();
        *state.active.entry(scope).or_default() -= 1;
        state.last_active.insert(scope, exec::now());
        state.ends.push(exec::now());
        result
    }

    /// Records that `scope` is disturbed now.
    pub(crate) fn note(&self, scope: Scope) {
        self.0.borrow_mut().last_active.insert(scope, exec::now());
    }

    /// The last time at which a scope that `matters` was disturbed, or `None` if none ever was. It
    /// is in the future while a lost or delayed message may still have an effect. Processes that
    /// are not up count as disturbances too, and so does a change of the controller after a fault.
    pub fn last_active(
        &self,
        world: &SimCluster,
        matters: impl Fn(Scope) -> bool,
    ) -> Option<Duration> {
        self.observe(world);
        let state = self.0.borrow();
        let active = state.active.iter().filter(|(_, count)| **count > 0);
        let active = active.map(|(scope, _)| (*scope, exec::now()));
        let ended = state.last_active.iter().map(|(scope, at)| (*scope, *at));
        let all = active.chain(ended).chain(world.message_faults_until());
        let all: Vec<(Scope, Duration)> = all.collect();
        let is_caused = |at: &Duration| all.iter().any(|(_, fault)| *at <= *fault + RECOVERY_TIME);
        let election = state.controller_changed_at.filter(is_caused);
        let all = all
            .iter()
            .copied()
            .chain(election.map(|at| (Scope::Cluster, at)));
        all.filter(|(scope, _)| matters(*scope))
            .map(|(_, at)| at)
            .max()
    }

    /// The brokers whose process, disk, links or messages to peers a fault has disturbed since `time`,
    /// and those that a fault has left fenced.
    pub fn disturbed_since(&self, world: &SimCluster, time: Duration) -> BTreeSet<u8> {
        self.observe(world);
        let state = self.0.borrow();
        let peers = world.message_faults.peers_until();
        let is_hit = |node, time| {
            peers.get(&node) >= Some(&time)
                || [Scope::Machine(node), Scope::Cluster].iter().any(|scope| {
                    state.active.get(scope) > Some(&0)
                        || state.last_active.get(scope) >= Some(&time)
                })
        };
        let nodes = || world.nodes().iter().map(Node::number);
        let has_cause = nodes().any(|node| is_hit(node, time.saturating_sub(RECOVERY_TIME)));
        let is_fenced = |node| has_cause && state.last_fenced.get(&node) >= Some(&time);
        nodes()
            .filter(|node| is_hit(*node, time) || is_fenced(*node))
            .collect()
    }

    /// Whether the controller has changed or was missing since `time`.
    pub fn had_election_since(&self, time: Duration) -> bool {
        self.0.borrow().controller_changed_at >= Some(time)
    }

    /// Whether exactly one fault was active since `time`, and none of the messages between brokers.
    pub fn is_single_since(&self, world: &SimCluster, time: Duration) -> bool {
        let state = self.0.borrow();
        let ended = state.ends.iter().filter(|at| **at >= time).count() as u32;
        let peers = world.message_faults.peers_until();
        ended + state.active.values().sum::<u32>() == 1 && peers.values().all(|at| *at < time)
    }

    /// Looks for the disturbances that the nemesis does not time itself.
    pub fn observe(&self, world: &SimCluster) {
        let (mut state, now) = (self.0.borrow_mut(), exec::now());
        for node in world.nodes() {
            let counts = node.disk().counts();
            let failed = counts.syncs_failed + counts.reads_failed + counts.appends_failed;
            let before = state.failed_operations.insert(node.number(), failed);
            let is_down = node.status() != Status::Up || node.disk().is_frozen();
            if before.unwrap_or(0) != failed || is_down || node.device().has_slow_operation() {
                (state.last_active).insert(Scope::Machine(node.number()), now);
            }
        }
        let metadata = world.latest_metadata();
        let brokers = metadata.iter().flat_map(|it| it.brokers());
        let fenced = brokers
            .filter(|it| it.fenced)
            .map(|it| (it.id.0 as u8, now));
        state.last_fenced.extend(fenced);
        let controller = world.controller();
        let before = std::mem::replace(&mut state.controller, controller);
        if before.is_some() && before != controller || controller.is_none() {
            state.controller_changed_at = Some(now);
        }
    }

    /// Whether the broker `node` was seen to be fenced after `time`.
    pub fn was_fenced_after(&self, node: u8, time: Duration) -> bool {
        self.0.borrow().last_fenced.get(&node) > Some(&time)
    }

    /// The number of faults that have been injected so far.
    pub fn injected_count(&self) -> u64 {
        self.0.borrow().injected_count
    }

    /// Counts an injected fault.
    pub(crate) fn count_injected(&self) {
        self.0.borrow_mut().injected_count += 1;
    }

    /// Records that an injected fault had the effect of a fault of `kind`.
    pub(crate) fn count_effective(&self, kind: &'static str) {
        *self.0.borrow_mut().effective.entry(kind).or_default() += 1;
    }

    /// Records that a fault of `kind` is about to set the counter `pending` of the disk of `node`
    /// to `count`. The fault has had an effect once that counter is lower.
    pub(crate) fn arm(&self, node: &Node, kind: &'static str, pending: PendingCount, count: u32) {
        let key = (node.number(), kind);
        let replaced = self.0.borrow_mut().armed.insert(key, (pending, count));
        if replaced.is_some_and(|(_, count)| pending(node.disk().pending_failures()) < count) {
            self.count_effective(kind);
        }
    }

    /// Counts the faults that waited for a disk operation. Call it before they are cancelled.
    pub(crate) fn disarm(&self, world: &SimCluster) {
        let armed = std::mem::take(&mut self.0.borrow_mut().armed);
        for ((node, kind), (pending, count)) in armed {
            if pending(world.node(node).disk().pending_failures()) < count {
                self.count_effective(kind);
            }
        }
    }

    /// The faults that changed something, by kind, and the number of those that did not.
    pub fn counts(&self, world: &SimCluster) -> (FaultCounts, u64) {
        self.disarm(world);
        let state = self.0.borrow();
        let mut effective = state.effective.clone();
        for (kind, count) in world.message_fault_counts() {
            *effective.entry(kind).or_default() += count;
        }
        let without_effect = state.injected_count - effective.values().sum::<u64>();
        (effective, without_effect)
    }
}

/// A number of faults for each kind.
pub type FaultCounts = BTreeMap<&'static str, u64>;
