//! Rolling upgrades (ADR 45): the releases on the machines, the operator, and the checks.
//!
//! Both releases are this binary. The new one also supports a level for tests, so a run
//! tests the level checks, not old code. A run without an upgrade has the old release.

mod check;
mod operator;
pub(crate) mod plan;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use highwater_types::ClusterLevel;

use crate::cluster::Status;
use crate::history::Failure;
use crate::plan::{Action, Fault};
use crate::run::{Checked, Phase, Run, Workload};
use crate::{exec, nemesis};

pub(crate) use self::check::LevelChecker;

/// The group setting that the new level adds. It has no effect.
const LABEL_KEY: &str = "testing.next.level.label";

const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for all brokers to reach the finalized level after the faults end.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);

/// The workload. The machines need its settings, so they are in [`Plan::upgrade`](crate::plan::Plan::upgrade).
#[derive(Clone, Debug)]
pub(super) struct RollingUpgrade;

impl Workload for RollingUpgrade {
    fn coverage() -> &'static [&'static str] {
        &[
            "rollback",
            "upgrade",
            "workload.finalize-blocked",
            "workload.finalized",
            "workload.new-setting-accepted",
            "workload.new-setting-rejected",
            "workload.old-release-rejected-by-directory",
        ]
    }

    fn start(&self, run: &Rc<Run>) {
        run.state::<RefCell<LevelChecker>>()
            .borrow_mut()
            .start(&run.plan);
        exec::spawn(observe(Rc::clone(run)));
        if let Some(pause_max) = run.plan.upgrade.label_pause_max {
            run.spawn(
                operator::LABELS.to_owned(),
                operator::set_labels(Rc::clone(run), pause_max),
            );
        }
    }

    fn begin_step(&self, run: &Rc<Run>, index: usize) -> bool {
        let Action::Machine {
            target,
            fault: Fault::Finalize { lasts },
        } = run.plan.steps[index].action
        else {
            return false;
        };
        if let Some(node) = run.cluster.resolve(target) {
            operator::finalize(run, index, node, lasts);
        }
        true
    }

    fn finish<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(await_settled(run))
    }
}

/// The level that the cluster is known to have reached.
pub(super) fn known_level(run: &Run) -> ClusterLevel {
    let finalized = run
        .state::<RefCell<LevelChecker>>()
        .borrow()
        .level_at(exec::now());
    finalized.max(run.plan.initial_level())
}

/// Waits until every broker writes at the finalized level.
///
/// # Errors
/// A liveness failure.
pub(crate) async fn await_settled(run: &Run) -> Result<(), Failure> {
    let lagging = || {
        let level = known_level(run);
        let (node, broker) = run.cluster.brokers().find(|(_, it)| it.level() < level)?;
        Some(format!(
            "broker {} is at level {}, not {level}",
            node.number(),
            broker.level()
        ))
    };
    let property =
        "upgrade progress: every broker reaches the finalized level after the faults end";
    exec::wait(SETTLE_LIMIT, lagging)
        .await
        .map_or(Ok(()), |what| Err(Failure::liveness(property, what)))
}

async fn observe(run: Rc<Run>) {
    let world = &run.cluster;
    while run.phase.get() != Phase::Done && run.first_violation().is_none() {
        let checked = run
            .state::<RefCell<LevelChecker>>()
            .borrow_mut()
            .check(&run);
        checked.unwrap_or_else(|failure| run.fail(failure));
        // The nemesis restarts processes only until the faults end, but a decommissioned machine may
        // rejoin with the old release later.
        for node in world.nodes().iter().filter(|_| run.setup.decommissions) {
            if node.installation().was_rejected()
                && matches!(node.status(), Status::Ended(_))
                && world.is_free(node.number())
            {
                nemesis::restart(&run, node);
            }
        }
        exec::sleep(CHECK_INTERVAL).await;
    }
}
