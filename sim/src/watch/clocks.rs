//! The majority's clock wins: a broker that serves clients uses the time on which most clocks agree.

use std::time::Duration;

use highwater_types::CLOCK_TOLERANCE_MS;

use crate::exec;
use crate::history::{EPOCH_MS, Failure};
use crate::run::Run;

const PROPERTY: &str = "majority clock: a broker with a wrong clock uses the time of the majority";

/// The time in which brokers read each other's clocks again after a fault, and record a step.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Clocks that are this close agree. The offsets, drifts and small steps of a plan add up to less.
const NEAR_MS: u64 = 10_000;

/// Checks each broker that is up, unless a recent fault may have kept it from reading the others.
/// The first start of a cluster is no such fault.
///
/// # Errors
/// A broker's time is not that of the majority.
pub fn check(run: &Run) -> Result<(), Failure> {
    let (cluster, now) = (&run.cluster, exec::now());
    let is_settled = || {
        let last = run.faults.last_active(cluster, |_| true);
        run.faults.injected_count() == 0 || last.is_none_or(|at| at + SETTLE_TIME < now)
    };
    if !run.plan.steps_clocks() || !is_settled() {
        return Ok(());
    }
    let error_of = |node| cluster.wall_clock_errors_ms(node, now).0;
    let errors = Vec::from_iter(cluster.brokers().map(|(node, _)| error_of(node.number())));
    let near = |ms: i64| {
        errors
            .iter()
            .filter(move |other| other.abs_diff(ms) < NEAR_MS)
    };
    let has_majority = |ms: &&i64| near(**ms).count() > cluster.nodes().len() / 2;
    let Some(majority_ms) = errors.iter().find(has_majority) else {
        return Ok(());
    };
    for (node, broker) in cluster.brokers() {
        let ahead_ms = broker.runtime().wall_ms() - EPOCH_MS - now.as_millis() as i64 - majority_ms;
        if ahead_ms.unsigned_abs() > CLOCK_TOLERANCE_MS + NEAR_MS {
            let node = node.number();
            let what = format!("the time of broker {node} is {ahead_ms} ms from the majority's");
            return Err(Failure::safety(PROPERTY, what));
        }
        if error_of(node.number()).abs_diff(*majority_ms) > CLOCK_TOLERANCE_MS {
            run.marks.add("workload.wrong-clock-outvoted");
        }
    }
    Ok(())
}
