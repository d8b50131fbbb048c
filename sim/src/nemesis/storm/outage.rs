//! Full-cluster outages: all brokers are down at once, so none keeps in-memory state about the
//! others.

use std::time::Duration;

use highwater_sim_disk::Tear;

use super::ClusterNemesis;
use crate::exec;
use crate::nemesis::{Scope, await_metadata_commit, lose_power, restart, stop};
use crate::node::Node;
use crate::plan::Step;

/// How long an outage waits for the faults of single machines to end.
const CLAIM_LIMIT: Duration = Duration::from_secs(3);

impl ClusterNemesis {
    /// Powers off all machines. After `down`, starts them at intervals of `stagger`.
    pub(super) async fn outage(&self, step: &Step, down: Duration, stagger: Duration, tear: Tear) {
        let world = &self.workload.cluster;
        let claimed = || (world.nodes().iter()).find(|node| !world.is_free(node.number()));
        exec::wait(CLAIM_LIMIT, claimed).await;
        self.with_all(async {
            self.inject(step, "all brokers");
            for node in world.nodes() {
                lose_power(&self.workload, node, tear);
            }
            exec::sleep(down).await;
            let first = exec::now().as_micros() as usize % world.nodes().len();
            self.start_from(&world.nodes()[first], stagger).await;
        })
        .await;
    }

    /// Traces and counts the fault of `step`, which always has an effect.
    fn inject(&self, step: &Step, whom: &str) {
        self.trace(step, whom);
        self.workload.faults.count_injected();
        self.workload.faults.count_effective(step.action.kind());
    }

    /// Copies the disk of `old` during a clean shutdown. After `age`, shuts down all brokers
    /// cleanly, restores the copy, and starts `old` first and the others at intervals of `ahead`.
    pub(super) async fn cold_start(&self, step: &Step, old: &Node, age: Duration, ahead: Duration) {
        let nodes = self.workload.cluster.nodes();
        self.with_all(async {
            stop(old).await;
            old.copy_disk();
            restart(&self.workload, old);
            old.wait_until_up(Duration::from_secs(5)).await;
            self.sleep(age).await;
            if self.may_inject(step, old).await {
                nodes.iter().for_each(Node::stop);
                for node in nodes {
                    stop(node).await;
                    // A broker that cannot hand over leadership takes long to shut down.
                    node.kill();
                }
                old.restore_disk_copy();
                self.start_from(old, ahead).await;
            }
        })
        .await;
    }

    /// Powers off all machines and removes fsynced records from the disk of `hit`. See
    /// [`Action::Blackout`](crate::plan::Action::Blackout).
    pub(super) async fn blackout(
        &self,
        step: &Step,
        hit: &Node,
        snapshot: Option<Duration>,
        ahead: Duration,
    ) {
        let world = &self.workload.cluster;
        self.with_all(async {
            if let Some(age) = snapshot {
                hit.copy_disk();
                self.sleep(age).await;
            }
            if self.may_inject(step, hit).await {
                for node in world.nodes() {
                    lose_power(&self.workload, node, Tear::default());
                }
                match snapshot {
                    Some(_) => hit.restore_disk_copy(),
                    None => world.corrupt_tails(hit.number()),
                }
                hit.note_disk_loss();
                self.start_from(hit, ahead).await;
            }
        })
        .await;
    }

    /// Claims all machines and runs `fault`. Does nothing if another fault has claimed one.
    async fn with_all(&self, fault: impl Future<Output = ()>) {
        let world = &self.workload.cluster;
        let nodes = world.nodes().iter().map(Node::number);
        let claimed: Vec<u8> = nodes.filter(|node| world.claim(*node)).collect();
        if claimed.len() == world.nodes().len() {
            self.workload.faults.during(Scope::Cluster, fault).await;
        }
        claimed.into_iter().for_each(|node| world.release(node));
    }

    /// Whether the other brokers hold everything that the disk of `hit` may lose. If so, counts
    /// `step` as injected.
    async fn may_inject(&self, step: &Step, hit: &Node) -> bool {
        await_metadata_commit(&self.workload).await;
        let may = self.workload.cluster.may_lose_disk(hit.number());
        if may {
            let target = step.action.target().expect("the fault has a target");
            self.inject(step, &target.describe(hit.number()));
        }
        may
    }

    /// Starts `first`, then the other brokers at intervals of `ahead`.
    async fn start_from(&self, first: &Node, ahead: Duration) {
        restart(&self.workload, first);
        let nodes = self.workload.cluster.nodes().iter();
        for node in nodes.filter(|node| node.number() != first.number()) {
            exec::sleep(ahead).await;
            restart(&self.workload, node);
        }
    }
}
