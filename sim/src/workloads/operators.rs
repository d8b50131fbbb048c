//! Operators who move replicas, remove brokers and change `min.insync.replicas`.

mod min_isr;
mod reassignment;
mod rebalancer;

use std::rc::Rc;

use highwater_sim_runtime::{SimRng, chance};

use crate::keys::{Fields, Table};
use crate::plan::{Plan, Setup, WorkloadPlan};
use crate::run::{Checked, OptionalClient, OptionalClients, Run, Workload};

pub(super) const REASSIGN: &str = "reassign";
pub(super) const ALTER_MIN_ISR: &str = "alter-min-isr";
const REBALANCER: &str = "rebalancer";
const DECOMMISSIONER: &str = "decommissioner";

const OPTIONAL: [OptionalClient; 4] = [
    (REASSIGN, 280, |run, name| {
        run.spawn(name, reassignment::run(Rc::clone(run)))
    }),
    (ALTER_MIN_ISR, 280, |run, name| {
        run.spawn(name, min_isr::run(Rc::clone(run)))
    }),
    (REBALANCER, 100, |run, name| {
        run.spawn(name, rebalancer::run(Rc::clone(run)))
    }),
    (DECOMMISSIONER, 750, |run, name| {
        run.spawn(name, rebalancer::run(Rc::clone(run)))
    }),
];

#[derive(Clone, Debug)]
pub(super) struct OperatorsPlan(OptionalClients);

impl OperatorsPlan {
    /// Whether `plan` has the operator `kind`.
    pub fn has(plan: &Plan, kind: &str) -> bool {
        plan.get::<Self>().is_some_and(|it| it.0.has(kind))
    }
}

impl WorkloadPlan for OperatorsPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        let mut kinds = OptionalClients::draw(&OPTIONAL, rng);
        kinds.0.retain(|kind| match *kind {
            // Each of them may need all brokers.
            _ if plan.minority_fails => false,
            REASSIGN => plan.brokers > 2,
            REBALANCER => plan.brokers == 3,
            DECOMMISSIONER => plan.brokers > 3,
            _ => plan.brokers > 1,
        });
        if (kinds.has(REBALANCER) || kinds.has(DECOMMISSIONER)) && chance(rng, 300) {
            plan.settings.extend([
                ("auto.rebalance.enable", "true".to_owned()),
                ("leader.imbalance.check.interval.seconds", "2".to_owned()),
            ]);
        }
        (!kinds.0.is_empty()).then_some(Self(kinds))
    }

    fn parse(file: &Fields<'_>, _: &mut Plan) -> Result<Option<Self>, String> {
        let kinds = OptionalClients::parse(&OPTIONAL, file)?;
        Ok((!kinds.0.is_empty()).then_some(Self(kinds)))
    }

    fn write(&self) -> Vec<Table> {
        self.0.write().collect()
    }

    fn configure(&self, _: &Plan, setup: &mut Setup) {
        setup.decommissions = self.0.has(DECOMMISSIONER);
        setup.changes_replication = self.0.has(REASSIGN) || self.0.has(ALTER_MIN_ISR);
    }
}

impl Workload for OperatorsPlan {
    fn start(&self, run: &Rc<Run>) {
        self.0.start(&OPTIONAL, run);
    }

    fn settle<'a>(&'a self, run: &'a Rc<Run>) -> Checked<'a> {
        Box::pin(rebalancer::await_end(run))
    }
}
