//! Full-cluster outages: all brokers are down at once, so none keeps in-memory state about the
//! others.

use std::time::Duration;

use highwater_sim_runtime::Tear;

use super::ClusterNemesis;
use crate::cluster::{Damage, Node, Scope};
use crate::exec;
use crate::nemesis::{lose_power, restart, stop};
use crate::plan::{DiskChange, Step};

/// How long an outage waits for the faults of single machines to end.
const CLAIM_LIMIT: Duration = Duration::from_secs(3);

impl ClusterNemesis {
    /// Holds `permille` of the fsyncs for `stall`, and powers off all machines. After `down`, starts them
    /// at intervals of `stagger`.
    pub(super) async fn outage(
        &self,
        step: &Step,
        (stall, permille): (Duration, u32),
        down: Duration,
        stagger: Duration,
        tear: Tear,
    ) {
        let world = &self.run.cluster;
        self.with_all(async {
            self.inject(step, "all brokers");
            if !stall.is_zero() {
                let salt = exec::now().as_nanos() as u64;
                for node in world.nodes() {
                    node.disk().hold_syncs(permille, salt);
                }
                self.run.marks.add("workload.fsyncs-held");
                exec::sleep(stall).await;
            }
            for node in world.nodes() {
                lose_power(&self.run, node, tear);
            }
            exec::sleep(down).await;
            let first = exec::now().as_micros() as usize % world.nodes().len();
            self.start_from(&world.nodes()[first], stagger).await;
        })
        .await;
    }

    /// Traces and counts the fault of `step`, which always has an effect.
    pub(super) fn inject(&self, step: &Step, whom: &str) {
        self.trace(step, whom);
        self.run.faults.count_injected();
        self.run.faults.count_effective(step.action.kind());
    }

    /// Shuts down all brokers cleanly, changes the `disk` of `first`, and starts the brokers at
    /// intervals of `ahead`.
    pub(super) async fn cold_start(
        &self,
        step: &Step,
        first: &Node,
        disk: &DiskChange,
        ahead: Duration,
    ) {
        let nodes = self.run.cluster.nodes();
        self.with_all(async {
            if let DiskChange::OldCopy(age) = disk {
                stop(first).await;
                first.copy_disk();
                restart(&self.run, first);
                first.wait_until_up(Duration::from_secs(5)).await;
                self.sleep(*age).await;
            }
            self.inject_at(step, first);
            nodes.iter().for_each(Node::stop);
            for node in nodes {
                stop(node).await;
                // A broker that cannot hand over leadership takes long to shut down.
                node.kill();
            }
            self.change_disk(first, disk);
            self.start_from(first, ahead).await;
        })
        .await;
    }

    /// Like [`ClusterNemesis::cold_start`], but all machines lose power.
    pub(super) async fn blackout(
        &self,
        step: &Step,
        first: &Node,
        disk: &DiskChange,
        ahead: Duration,
    ) {
        self.with_all(async {
            if let DiskChange::OldCopy(age) = disk {
                first.copy_disk();
                self.sleep(*age).await;
            }
            self.inject_at(step, first);
            for node in self.run.cluster.nodes() {
                lose_power(&self.run, node, Tear::default());
            }
            self.change_disk(first, disk);
            self.start_from(first, ahead).await;
        })
        .await;
    }

    /// Claims all machines and runs `fault`. Does nothing if another fault keeps its claim on one.
    pub(super) async fn with_all(&self, fault: impl Future<Output = ()>) {
        let world = &self.run.cluster;
        let claimed = || (world.nodes().iter()).find(|node| !world.is_free(node.number()));
        exec::wait(CLAIM_LIMIT, claimed).await;
        let nodes = world.nodes().iter().map(Node::number);
        let claimed: Vec<u8> = nodes.filter(|node| world.claim(*node)).collect();
        if claimed.len() == world.nodes().len() {
            self.run.faults.during(Scope::Cluster, fault).await;
        }
        claimed.into_iter().for_each(|node| world.release(node));
    }

    pub(super) fn inject_at(&self, step: &Step, node: &Node) {
        let target = step.action.target().expect("the fault has a target");
        self.inject(step, &target.describe(node.number()));
    }

    /// Applies as much of `change` to the disk of `node` as the budget of bad disks allows.
    fn change_disk(&self, node: &Node, change: &DiskChange) {
        let (world, number) = (&self.run.cluster, node.number());
        match change {
            DiskChange::Intact => {}
            DiskChange::Tails => world.corrupt_tails(number),
            DiskChange::File(what) => {
                world.corrupt_file(number, what);
            }
            DiskChange::OldCopy(_) => {
                if world.try_charge(number, Damage::Disk) {
                    node.restore_disk_copy();
                }
            }
        }
    }

    /// Starts `first`, then the other brokers at intervals of `ahead`.
    async fn start_from(&self, first: &Node, ahead: Duration) {
        restart(&self.run, first);
        let nodes = self.run.cluster.nodes().iter();
        for node in nodes.filter(|node| node.number() != first.number()) {
            exec::sleep(ahead).await;
            restart(&self.run, node);
        }
    }
}
