//! Permanent failure of a minority of the brokers. The rest must stay available and keep all
//! acknowledged records.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_sim_runtime::{Tear, stream};
use rand_chacha::rand_core::Rng;

use super::{await_metadata_commit, lose_power, trace_fault};
use crate::cluster::id_of;
use crate::exec;
use crate::run::Run;

/// Timeout for the remaining brokers to detect the failure and take over every partition.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(15);

/// Powers off a random minority permanently, if the remaining brokers can operate without it.
pub(super) async fn fail_permanently(run: &Run) {
    await_metadata_commit(run).await;
    let world = &run.cluster;
    let brokers = world.nodes().len() as u64;
    let mut rng = stream(run.plan.seed, "heal.minority");
    let count = 1 + rng.next_u64() % ((brokers - 1) / 2).max(1);
    let first = rng.next_u64() % brokers;
    let group = |turn| -> BTreeSet<u8> {
        let members = (0..count).map(|nth| (first + turn + nth) % brokers + 1);
        members.map(|member| member as u8).collect()
    };
    let Some(group) = (0..brokers)
        .map(group)
        .find(|group| world.tolerates_loss_of(group))
    else {
        return;
    };
    trace_fault(run, format!("brokers {group:?} fail permanently"));
    run.marks.add("workload.minority-gone");
    for node in &group {
        let tear = Tear::default();
        lose_power(run, world.node(*node), tear);
    }
    world.mark_permanently_down(group.clone());
    // Later checks detect a partition that still has no leader after the timeout.
    let is_led = || {
        let truth = world.latest_metadata()?;
        let mut partitions = truth.topics().flat_map(|topic| &topic.partitions);
        let is_gone = |leader| group.iter().any(|gone| id_of(*gone) == leader);
        partitions
            .all(|state| state.leader.is_some_and(|leader| !is_gone(leader)))
            .then_some(())
    };
    exec::wait(FAILOVER_TIMEOUT, || is_led().is_none().then_some(())).await;
}
