//! The loss of most or all disks, after which an operator recovers the cluster or restores a backup.
//!
//! The nemesis runs the commands. The other workloads continue on the new cluster, under their usual checks.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};

use crate::keys::{Fields, Table};
use crate::plan::{Action, Direction, Peers, Plan, Profile, Target, WorkloadPlan, pick, pick_ms};
use crate::run::{Run, Workload};
use crate::workloads::groups::GroupsPlan;
use crate::workloads::log::LogPlan;
use crate::workloads::operators::OperatorsPlan;

#[derive(Clone, Debug)]
pub(super) struct Disaster;

impl WorkloadPlan for Disaster {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        // The lost replicas return through reassignments, which no operator may cancel or replace.
        if plan.brokers < 3
            || plan.minority_fails
            || plan.upgrades()
            || plan.get::<OperatorsPlan>().is_some()
            || Profile::of(plan.seed) != Profile::Busy
        {
            return None;
        }
        let has_backups = plan.remote.is_some_and(|it| it.backup_pause_max.is_some());
        let at = pick_ms(rng, 3_000, plan.safety.as_millis() as u64);
        let action = if has_backups && chance(rng, 500) {
            keep_restorable_clients(plan, &[]);
            Action::Restore {
                target: Target::Node(pick(rng, 1, plan.brokers.into()) as u8),
            }
        } else if chance(rng, 300) {
            Action::Recover {
                group: Vec::new(),
                crashes: pick(rng, 0, 2) as u32,
                stale: false,
            }
        } else if chance(rng, if has_backups { 600 } else { 150 }) {
            keep_restorable_clients(plan, &["share"]);
            let target = Target::Node(pick(rng, 1, plan.brokers.into()) as u8);
            let lasts = pick_ms(rng, 200, 3_000);
            let isolation = Action::Isolate {
                target,
                from: Peers::Others,
                direction: Direction::Both,
                lasts,
            };
            plan.add_step(at.saturating_sub(lasts), isolation);
            Action::Recover {
                group: vec![target],
                crashes: pick(rng, 0, 2) as u32,
                stale: true,
            }
        } else {
            return None;
        };
        plan.add_step(at, action);
        plan.safety += Duration::from_secs(8);
        Some(Self)
    }

    fn parse(_: &Fields<'_>, plan: &mut Plan) -> Result<Option<Self>, String> {
        Ok(plan
            .steps
            .iter()
            .any(|it| is_disaster(&it.action))
            .then_some(Self))
    }

    fn write(&self) -> Vec<Table> {
        Vec::new()
    }

    fn on_removed(&self, plan: &mut Plan) {
        plan.steps.retain(|it| !is_disaster(&it.action));
    }
}

impl Workload for Disaster {
    fn start(&self, _: &Rc<Run>) {}
}

fn is_disaster(action: &Action) -> bool {
    matches!(action, Action::Recover { .. } | Action::Restore { .. })
}

/// Keeps the producers, the consumers, the classic group and `others`. The checks of the rest do not allow
/// for metadata, sessions and transactions that return to an earlier state.
fn keep_restorable_clients(plan: &mut Plan, others: &[&str]) {
    let names = Vec::from_iter(plan.workloads.iter().map(|it| it.0));
    for name in names
        .into_iter()
        .filter(|it| !["limits", "log", "remote"].contains(it) && !others.contains(it))
    {
        *plan = plan.without_workload(name).expect("the plan has it");
    }
    // Vanishing clients may have shortened these.
    plan.settings.retain(|key, _| {
        ![
            "offsets.retention.minutes",
            "connections.max.idle.ms",
            "producer.eviction.min.idle.ms",
        ]
        .contains(key)
    });
    let mut log: LogPlan = plan.workloads.take().expect("every run has it");
    log.optional.0.clear();
    plan.workloads.insert(log);
    plan.workloads.insert(GroupsPlan {
        members: 2,
        consumer_group: None,
        optional: Default::default(),
    });
    let mut steps = std::mem::take(&mut plan.steps);
    steps.retain(|it| {
        it.action
            .target()
            .is_none_or(|target| plan.check_target(target).is_ok())
    });
    plan.steps = steps;
}
