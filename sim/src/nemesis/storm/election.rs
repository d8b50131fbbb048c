//! Crashes during an election of the metadata quorum, where a vote that is not durable matters.

use std::time::Duration;

use highwater_runtime::task::{Either, select_biased};

use super::ClusterNemesis;
use crate::exec;
use crate::plan::{Fault, Step};

impl ClusterNemesis {
    /// Lets `skip` votes pass, and then injects `crash` into each of the next `count` nodes that
    /// request or grant a vote. Waits for votes for at most `lasts`.
    pub(super) async fn crash_voters(
        &self,
        step: &Step,
        (skip, count): (u32, u32),
        lasts: Duration,
        crash: Fault,
    ) {
        let cluster = &self.run.cluster;
        let until = exec::now() + lasts;
        for nth in 0..skip.saturating_add(count) {
            let timeout = self.sleep(until.saturating_sub(exec::now()));
            let vote = select_biased(cluster.quorum().next_vote(), timeout).await;
            let Either::First(Ok(node)) = vote else {
                return;
            };
            if nth >= skip && cluster.is_free(node) {
                self.run.marks.add("workload.voter-crashed");
                self.inject_machine_fault(step, cluster.node(node), &crash)
                    .await;
            }
        }
    }
}
