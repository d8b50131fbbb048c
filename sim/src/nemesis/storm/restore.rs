//! The loss of all disks: an operator restores a backup, and the clients continue on the new cluster.

use std::time::Duration;

use highwater_recovery::{RestoreOptions, restore};
use highwater_remote::FIRST_SALVAGE_ID;
use highwater_sim_runtime::Tear;

use super::ClusterNemesis;
use super::recover::run_tool;
use crate::cluster::{Node, Status, id_of};
use crate::exec;
use crate::history::Failure;
use crate::nemesis::{lose_power, restart};
use crate::plan::Step;

const COMPLETES: &str = "restore progress: the command completes, and the broker starts";

/// How long the step waits for a backup, and for the startup.
const LIMIT: Duration = Duration::from_secs(15);

impl ClusterNemesis {
    pub(super) async fn restore(&self, step: &Step, node: &Node) {
        self.is_reserved.set(true);
        self.await_other_faults().await;
        exec::wait(LIMIT / 3, || self.newest_backup().is_none().then_some(())).await;
        self.with_all(async {
            self.inject_at(step, node);
            if let Err(why) = self.replace_cluster(node).await {
                self.run.fail(Failure::liveness(COMPLETES, why));
            }
        })
        .await;
        self.is_reserved.set(false);
    }

    /// The id of the newest backup that has the topics.
    fn newest_backup(&self) -> Option<u64> {
        self.run.observe_logs();
        let store = self.run.remote.borrow();
        store
            .listed
            .iter()
            .copied()
            .rfind(|id| *id < FIRST_SALVAGE_ID && !store.backups[id].before.at.is_zero())
    }

    async fn replace_cluster(&self, first: &Node) -> Result<(), String> {
        let run = &self.run;
        let nodes = run.cluster.nodes();
        nodes
            .iter()
            .for_each(|it| lose_power(run, it, Tear::default()));
        // A deletion of the backup may outlive its broker, and the sessions of group members must end.
        exec::sleep(Duration::from_secs(5)).await;
        if let Some(id) = self.newest_backup() {
            let old = run.cluster.latest_metadata().unwrap_or_default();
            let options = RestoreOptions {
                backup: Some(id),
                cluster_id: Some(old.cluster_id().to_string()),
                node_id: id_of(first.number()),
                ..run.plan.restore_options()
            };
            nodes.iter().for_each(Node::replace_disk);
            run.on_restore(id);
            let tool = move |node: Node| async move {
                restore(&node.new_process(), &options, &|_, _| true)
                    .await
                    .map(drop)
            };
            run_tool(first, tool).await?;
            // No broker deletes the objects of the old cluster, and none may need them.
            let objects = run.cluster.objects();
            for url in objects.urls(old.cluster_id()) {
                objects.remove(&url);
            }
            lose_power(run, first, Tear::default());
            restart(run, first);
            let status = || Some(first.status()).filter(|it| *it != Status::Up);
            if let Some(status) = exec::wait(LIMIT, status).await {
                return Err(format!("broker {}: {status:?}", first.number()));
            }
            run.marks.add("workload.cluster-restored");
        }
        nodes
            .iter()
            .filter(|it| it.status() == Status::Down)
            .for_each(|it| restart(run, it));
        Ok(())
    }
}
