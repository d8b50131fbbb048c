//! A client that keeps changing `min.insync.replicas` and `durability`, which affect the replicas that
//! can be elected leader.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::stream;
use rand_chacha::rand_core::Rng;

use crate::client::admin::alter;
use crate::client::is_retriable;
use crate::client::route::Router;
use crate::exec;
use crate::history::{Failure, topic_name};
use crate::plan::{Durability, one_of};
use crate::run::{Phase, Run};

const MIN_ISR: &str = "min.insync.replicas";

/// Changes one setting of each topic until the faults end, then restores it.
///
/// With `durability=replicated`, the checkers derive the tolerated loss from the planned
/// `min.insync.replicas`. So those topics switch to `durability=fsync` and back instead.
pub(crate) async fn run(run: Rc<Run>) {
    let mut rng = stream(run.plan.seed, "rules");
    let mut route = Router::new(&run, "rules");
    let topics = Vec::from_iter(run.plan.all_topics());
    while run.phase.get() == Phase::Faults {
        exec::sleep(Duration::from_millis(rng.next_u64() % 2_000)).await;
        let (number, plan) = topics[(rng.next_u64() % topics.len() as u64) as usize];
        if plan.durability == Durability::Replicated {
            let wanted = one_of(&mut rng, &["fsync", "replicated"]);
            set(&run, &mut route, number, ("durability", wanted)).await;
            continue;
        }
        // The budget of bad disks relies on the planned value.
        let least = if run.plan.preserves_durable_data() {
            1
        } else {
            plan.min_in_sync
        };
        let wanted = least + (rng.next_u64() % u64::from(plan.replicas - least + 1)) as u8;
        set(&run, &mut route, number, (MIN_ISR, &wanted.to_string())).await;
    }
    for (number, plan) in topics {
        let min_isr = plan.min_in_sync.to_string();
        let setting = match plan.durability {
            Durability::Fsync => (MIN_ISR, &*min_isr),
            Durability::Replicated => ("durability", "replicated"),
        };
        while !set(&run, &mut route, number, setting).await {}
    }
}

/// Changes a setting of `topic` and returns whether the change was accepted.
async fn set(
    run: &Run,
    route: &mut Router,
    topic: u16,
    (key, wanted): (&'static str, &str),
) -> bool {
    let name = topic_name(topic);
    match alter(route, &name, key, wanted.to_owned()).await {
        Ok(code) => {
            run.log("rules", format!("{name} {key}={wanted}: error {code}"));
            if code == 0 {
                run.marks.add("workload.min-isr-changed");
            } else if !is_retriable(code) {
                let what = format!("{name} {key}={wanted}, error {code}");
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
