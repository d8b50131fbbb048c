//! Faults that take all brokers down at once, so that none of them remembers what another one had.

use std::time::Duration;

use highwater_sim_disk::Tear;

use super::Storm;
use crate::exec;
use crate::nemesis::{lose_power, settle, start_again, stop};
use crate::node::Node;
use crate::plan::Step;

impl Storm {
    /// Copies the disk of `old` in a clean stop. After `age` stops all brokers cleanly, puts the
    /// copy back, and starts `old` first, the others `ahead` apart.
    pub(super) async fn cold_start(&self, step: &Step, old: &Node, age: Duration, ahead: Duration) {
        let nodes = self.workload.world.nodes();
        self.with_all(async {
            stop(old).await;
            old.copy_disk();
            start_again(&self.workload, old);
            old.comes_up(Duration::from_secs(5)).await;
            self.rest(age).await;
            if self.may_strike(step, old).await {
                nodes.iter().for_each(Node::stop);
                for node in nodes {
                    stop(node).await;
                    // One that cannot give its leaderships away takes long.
                    node.kill();
                }
                old.put_copy_back();
                self.start_from(old, ahead).await;
            }
        })
        .await;
    }

    /// Takes the power of all machines, and synced records from the disk of `hit`: see
    /// [`Act::Blackout`](crate::plan::Act::Blackout).
    pub(super) async fn blackout(
        &self,
        step: &Step,
        hit: &Node,
        snapshot: Option<Duration>,
        ahead: Duration,
    ) {
        let world = &self.workload.world;
        self.with_all(async {
            if let Some(age) = snapshot {
                hit.copy_disk();
                self.rest(age).await;
            }
            if self.may_strike(step, hit).await {
                for node in world.nodes() {
                    lose_power(&self.workload, node, Tear::default());
                }
                match snapshot {
                    Some(_) => hit.put_copy_back(),
                    None => world.rot_ends(hit.number()),
                }
                self.start_from(hit, ahead).await;
            }
        })
        .await;
    }

    /// Does `fault` if no other one has claimed any machine.
    async fn with_all(&self, fault: impl Future<Output = ()>) {
        let world = &self.workload.world;
        let nodes = world.nodes().iter().map(Node::number);
        let claimed: Vec<u8> = nodes.filter(|node| world.claim(*node)).collect();
        if claimed.len() == world.nodes().len() {
            fault.await;
        }
        claimed.into_iter().for_each(|node| world.release(node));
    }

    /// Whether the others have all that the disk of `hit` may lose. If so, `step` counts.
    async fn may_strike(&self, step: &Step, hit: &Node) -> bool {
        settle(&self.workload).await;
        let may = self.workload.world.may_lose_disk(hit.number());
        if may {
            self.count(step, &format!("broker {}", hit.number()));
        }
        may
    }

    /// Starts `first`, then the others, `ahead` apart.
    async fn start_from(&self, first: &Node, ahead: Duration) {
        start_again(&self.workload, first);
        let nodes = self.workload.world.nodes().iter();
        for node in nodes.filter(|node| node.number() != first.number()) {
            exec::sleep(ahead).await;
            start_again(&self.workload, node);
        }
    }
}
