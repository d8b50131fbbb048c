//! Rolling upgrades (ADR 45): the releases on the machines, the operator, and the checks.
//!
//! Both releases are this binary. The old one is limited to the previous cluster level, so a run
//! tests the level checks, not old code. A run without an upgrade has the new release.

mod check;
mod installation;
mod operator;
pub(crate) mod plan;

use std::rc::Rc;
use std::time::Duration;

use highwater_types::ClusterLevel;

pub(crate) use self::check::LevelChecker;
pub(crate) use self::installation::Installation;
pub(crate) use self::operator::finalize;
use crate::history::Failure;
use crate::node::Status;
use crate::workload::{Phase, Workload};
use crate::{exec, nemesis};

/// The highest level of the old release.
pub(crate) const OLD: ClusterLevel = ClusterLevel::FIRST;
/// The highest level of the new release.
pub(crate) const NEW: ClusterLevel = ClusterLevel::LATEST;
/// The broker setting that selects the release.
pub(crate) const LEVEL_MAX_KEY: &str = "testing.cluster.level.max";
/// A group setting that needs [`NEW`]. It is set only on unused groups, so it is a mere label.
const LABEL_KEY: &str = "share.assignment.interval.ms";

const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for all brokers to reach the finalized level after the faults end.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);

/// Starts the checks and the operator, if the plan has an upgrade.
pub(crate) fn start(workload: &Rc<Workload>) {
    workload.upgrade.borrow_mut().start(&workload.plan);
    if !workload.plan.upgrades() {
        return;
    }
    exec::spawn(observe(Rc::clone(workload)));
    if let Some(pause_max) = workload.plan.upgrade.label_pause_max {
        workload.spawn(
            operator::LABELS.to_owned(),
            operator::set_labels(Rc::clone(workload), pause_max),
        );
    }
}

/// Waits until every broker writes at the finalized level.
///
/// # Errors
/// A liveness failure.
pub(crate) async fn await_settled(workload: &Workload) -> Result<(), Failure> {
    let lagging = || {
        let level = workload.upgrade.borrow().level_at(exec::now());
        let (node, broker) = workload
            .cluster
            .brokers()
            .find(|(_, it)| it.level() < level)?;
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

async fn observe(workload: Rc<Workload>) {
    let world = &workload.cluster;
    while workload.phase.get() != Phase::Done && workload.first_violation().is_none() {
        let checked = workload.upgrade.borrow_mut().check(&workload);
        checked.unwrap_or_else(|failure| workload.fail(failure));
        // The nemesis restarts processes only until the faults end, but a decommissioned machine may
        // rejoin with the old release later.
        for node in world
            .nodes()
            .iter()
            .filter(|_| workload.plan.decommissions())
        {
            if node.installation().was_rejected()
                && matches!(node.status(), Status::Ended(_))
                && world.is_free(node.number())
            {
                nemesis::restart(&workload, node);
            }
        }
        exec::sleep(CHECK_INTERVAL).await;
    }
}
