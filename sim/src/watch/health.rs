//! Truthful health checks: a broker does not report `ok` while it is isolated or another broker is
//! down or has a full disk. `converge.rs` checks the reverse, that every broker reports `ok`
//! after the faults end.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_server::health::POLL_INTERVAL;

use crate::cluster::{Node, Scope, SimBroker, Status, id_of};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::run::Run;

/// Covers the drift of clocks and the controller's periodic check of sessions.
const MARGIN: Duration = Duration::from_millis(500);

/// How long an earlier fault may keep the controller from fencing a broker, or other brokers from
/// learning of it.
const RECOVERY_TIME: Duration = Duration::from_millis(3_500);

/// A problem that the simulator knows of.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    /// The broker receives nothing from any other broker.
    Isolated,
    /// The process of this other broker does not run.
    Down(u8),
    /// This other broker rejects writes for lack of space.
    DiskFull(u8),
}

/// The time during which a broker has reported `ok` despite a problem.
#[derive(Clone, Copy)]
struct Delay {
    since: Duration,
    /// Whether its exemption has been counted.
    is_excused: bool,
}

/// The problems that each broker has yet to report.
#[derive(Default)]
pub struct Unreported(BTreeMap<(u8, Problem), Delay>);

impl Unreported {
    /// Checks every broker that is up.
    ///
    /// # Errors
    /// A broker has reported `ok` for longer than it needs to detect the problem.
    pub fn check(&mut self, run: &Run) -> Result<(), Failure> {
        let (now, before) = (exec::now(), std::mem::take(&mut self.0));
        for (node, broker) in run.cluster.brokers() {
            let problems = problems(run, node, &broker);
            if problems.is_empty() || !node.health().is_some_and(|it| it.is_healthy()) {
                continue;
            }
            for problem in problems {
                let key = (node.number(), problem);
                let delay = before.get(&key).copied().unwrap_or(Delay {
                    since: now,
                    is_excused: false,
                });
                judge(run, node, problem, self.0.entry(key).or_insert(delay))?;
            }
        }
        Ok(())
    }
}

fn problems(run: &Run, node: &Node, broker: &SimBroker) -> Vec<Problem> {
    let (me, nodes) = (node.number(), run.cluster.nodes());
    let others = || nodes.iter().filter(|other| other.number() != me);
    let down = others().filter(|other| matches!(other.status(), Status::Down | Status::Ended(_)));
    // A decommissioned broker is no longer part of the cluster, nor is its successor until it registers.
    let down = down.filter(|other| {
        !run.setup.decommissions
            || broker
                .metadata()
                .state()
                .broker(id_of(other.number()))
                .is_some()
    });
    let mut problems: Vec<_> = down.map(|other| Problem::Down(other.number())).collect();
    let full = others().filter(|other| other.broker().is_some_and(|it| it.disk_is_full()));
    problems.extend(full.map(|other| Problem::DiskFull(other.number())));
    // The only voter is a majority by itself, and keeps its lease.
    let needs_others = || {
        let members = broker.metadata().quorum().status().members;
        members.iter().any(|it| it.is_voter && it.id != id_of(me))
    };
    if others().all(|other| node.net().is_blocked(other.number(), me)) && needs_others() {
        problems.push(Problem::Isolated);
    }
    problems
}

fn judge(run: &Run, node: &Node, problem: Problem, delay: &mut Delay) -> Result<(), Failure> {
    let (now, plan) = (exec::now(), &run.plan);
    // A suspended machine cannot know that time has passed.
    let lasted = node.machine_state().awake_during(delay.since..now);
    let (property, cause) = match problem {
        Problem::Isolated if lasted > plan.timeouts.session + MARGIN => (
            "health: an isolated broker does not report ok",
            "it is isolated".to_owned(),
        ),
        Problem::Down(other) | Problem::DiskFull(other) => {
            let (property, state, poll_time) = match problem {
                Problem::Down(_) => (
                    "health: no broker reports ok while another one is down",
                    "is down",
                    Duration::ZERO,
                ),
                _ => (
                    "health: no broker reports ok while another one's disk is full",
                    "has a full disk",
                    POLL_INTERVAL,
                ),
            };
            // A new controller first gives every broker a whole session.
            let limit = 2 * plan.timeouts.session + plan.commit_time_max() + MARGIN + poll_time;
            let is_disturbed = || {
                let matters = |scope| ![Scope::Machine(other), Scope::Replication].contains(&scope);
                let last = run.faults.last_active(&run.cluster, matters);
                last.is_some_and(|last| now < last + RECOVERY_TIME + limit)
            };
            if lasted <= limit {
                return Ok(());
            }
            if is_disturbed() {
                delay.is_excused |= run
                    .exemptions
                    .excuses(Exemption::DelayedByFault, !delay.is_excused);
                return Ok(());
            }
            (property, format!("broker {other} {state}"))
        }
        Problem::Isolated => return Ok(()),
    };
    let what = format!(
        "broker {} has reported ok for {} ms although {cause}, with broker.session.timeout.ms={}",
        node.number(),
        lasted.as_millis(),
        plan.timeouts.session.as_millis(),
    );
    Err(Failure::liveness(property, what).since(delay.since))
}
