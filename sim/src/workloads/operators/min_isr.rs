//! A client that keeps changing `min.insync.replicas`, which affects the replicas that can be
//! elected leader.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::stream;
use rand_chacha::rand_core::RngCore;

use crate::client::admin::alter;
use crate::client::is_retriable;
use crate::client::route::Router;
use crate::exec;
use crate::history::{Failure, topic_name};
use crate::plan::Durability;
use crate::run::{Phase, Run};

/// Changes `min.insync.replicas` until the faults end, then restores it.
///
/// Skips topics with `durability=replicated`, because the checkers derive their tolerated data loss
/// from the value in the plan.
pub(crate) async fn run(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, "rules");
    let mut route = Router::new(&run, "rules");
    let topics = run.plan.all_topics();
    let topics: Vec<_> = topics
        .filter(|(_, plan)| plan.durability == Durability::Fsync)
        .collect();
    while run.phase.get() == Phase::Faults && !topics.is_empty() {
        exec::sleep(Duration::from_millis(rng.next_u64() % 2_000)).await;
        let (number, plan) = topics[(rng.next_u64() % topics.len() as u64) as usize];
        // The budget of bad disks relies on the planned value.
        let least = if run.plan.preserves_durable_data() {
            1
        } else {
            plan.min_in_sync
        };
        let wanted = least + (rng.next_u64() % u64::from(plan.replicas - least + 1)) as u8;
        set(&run, &mut route, number, wanted).await;
    }
    for (number, plan) in topics {
        while !set(&run, &mut route, number, plan.min_in_sync).await {}
    }
}

/// Sets `min.insync.replicas` of `topic` and returns whether the change was accepted.
async fn set(run: &Run, route: &mut Router, topic: u16, wanted: u8) -> bool {
    let name = topic_name(topic);
    match alter(route, &name, "min.insync.replicas", wanted.to_string()).await {
        Ok(code) => {
            run.log(
                "rules",
                format!("{name} min.insync.replicas={wanted}: error {code}"),
            );
            if code == 0 {
                run.marks.add("workload.min-isr-changed");
            } else if !is_retriable(code) {
                let what = format!("{name} min.insync.replicas={wanted}, error {code}");
                let property = "error codes: IncrementalAlterConfigs returns only expected errors";
                run.fail(Failure::safety(property, what));
            }
            if code != 0 {
                exec::sleep(Duration::from_millis(100)).await;
            }
            code == 0
        }
        Err(error) => {
            run.log_error("rules", &error);
            exec::sleep(Duration::from_millis(100)).await;
            false
        }
    }
}
