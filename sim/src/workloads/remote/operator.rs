//! An operator who creates, cancels and deletes backups through random brokers.

use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_peer::{CreateBackup, DeleteBackup};
use highwater_sim_runtime::{chance, stream};

use crate::client::private_api;
use crate::exec;
use crate::plan::pick;
use crate::run::Run;

pub(super) const NAME: &str = "backups";

/// Runs until the faults end.
pub(super) async fn run(run: Rc<Run>, pause_max: Duration) {
    let (rng, until) = (
        &mut stream(run.plan.seed, NAME),
        exec::now() + run.plan.safety,
    );
    loop {
        let pause = Duration::from_millis(pick(rng, 0, pause_max.as_millis() as u64));
        if exec::now() + pause >= until {
            return;
        }
        exec::sleep(pause).await;
        let (node, is_full) = (
            pick(rng, 1, run.plan.brokers.into()) as u8,
            chance(rng, 150),
        );
        let created = private_api::call(&run, node, &CreateBackup { is_full }).await;
        run.log(
            NAME,
            format!("create on broker {node}, full {is_full}: {created:?}"),
        );
        if let Some(Ok(Some(new @ 2..))) = created
            && chance(rng, 400)
        {
            // Often the new backup itself, or the one whose chunks it is about to refer to.
            let id = pick(rng, new - 2, new);
            exec::sleep(Duration::from_millis(pick(rng, 0, 800))).await;
            let deleted = private_api::call(&run, node, &DeleteBackup { id }).await;
            run.log(NAME, format!("delete {id} on broker {node}: {deleted:?}"));
            if matches!(deleted, Some(Ok(true))) {
                run.marks.add("workload.backup-deleted");
            }
        }
    }
}
