//! Full-cluster outages: all brokers are down at once, so none keeps in-memory state about the
//! others.

use std::time::Duration;

use highwater_sim_disk::Tear;

use super::ClusterNemesis;
use crate::exec;
use crate::nemesis::{await_metadata_commit, lose_power, restart, stop};
use crate::node::Node;
use crate::plan::Step;

impl ClusterNemesis {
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
    /// [`Action::Blackout`](crate::plan::Act::Blackout).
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
            fault.await;
        }
        claimed.into_iter().for_each(|node| world.release(node));
    }

    /// Whether the other brokers hold everything that the disk of `hit` may lose. If so, counts
    /// `step` as injected.
    async fn may_inject(&self, step: &Step, hit: &Node) -> bool {
        await_metadata_commit(&self.workload).await;
        let may = self.workload.cluster.may_lose_disk(hit.number());
        if may {
            self.count_at(step, hit.number());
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
