//! The workloads: clients with their part of a plan, their history and their checkers.
//!
//! To add one, implement [`WorkloadPlan`] and [`Workload`] in a new module here, and list the type in [`ALL`].
//! A workload may use others, but not in a cycle, and no lower layer knows any of them.

mod availability;
mod disaster;
mod exposer;
mod groups;
mod inspector;
pub(crate) mod keyed;
mod limits;
mod links;
mod log;
mod maintenance;
pub(crate) mod mqtt;
mod operators;
mod quiet;
mod reconfigurer;
mod remote;
mod repeater;
mod resubscriber;
pub(crate) mod security;
mod share;
mod upgrade;
mod vanishing;

use highwater_sim_runtime::stream;

use crate::keys::Fields;
use crate::plan::{LINK_SEEDS, Plan, Profile, SITE_SEEDS, WorkloadPlans};
use crate::run::Workload;

/// In the order in which they are drawn, started and checked.
const ALL: &[Kind] = &[
    Kind::of::<log::LogPlan>(),
    Kind::of::<groups::GroupsPlan>(),
    Kind::of::<operators::OperatorsPlan>(),
    Kind::of::<inspector::InspectorPlan>(),
    Kind::of::<reconfigurer::ReconfigurerPlan>(),
    Kind::of::<repeater::RepeaterPlan>(),
    Kind::of::<exposer::ExposerPlan>(),
    Kind::of::<mqtt::MqttPlan>(),
    Kind::of::<keyed::KeyedPlan>(),
    Kind::of::<security::SecurePlan>(),
    Kind::of::<vanishing::VanishingPlan>(),
    Kind::of::<upgrade::RollingUpgrade>(),
    Kind::of::<remote::RemoteStorage>(),
    Kind::of::<share::ShareGroupPlan>(),
    Kind::of::<limits::LimitsPlan>(),
    Kind::of::<resubscriber::ResubscriberPlan>(),
    Kind::of::<disaster::Disaster>(),
    Kind::of::<availability::AvailabilityPlan>(),
    // Last, because it removes the faults that the others have drawn.
    Kind::of::<maintenance::Maintenance>(),
];

/// The only workload of a run with two clusters.
const LINKS: Kind = Kind::of::<links::LinksPlan>();

/// The only workload of a run with three clusters.
const SITES: Kind = Kind::of::<links::SitesPlan>();

/// The associated functions of one workload.
struct Kind {
    draw: fn(&mut Plan),
    parse: fn(&Fields<'_>, &mut Plan) -> Result<(), String>,
    get: fn(&Plan) -> Option<Box<dyn Workload>>,
    coverage: fn() -> &'static [&'static str],
}

impl Kind {
    const fn of<T: Workload + Clone>() -> Self {
        Self {
            draw: |plan| {
                let name = WorkloadPlans::name_of::<T>();
                let is_drawn = match Profile::of(plan.seed) {
                    Profile::Quiet => quiet::WORKLOADS.contains(&name),
                    Profile::Availability => ["log", "availability"].contains(&name),
                    Profile::Busy | Profile::Maintenance => true,
                };
                if !is_drawn {
                    return;
                }
                // A stream of its own, so that a new workload leaves the seeds without it as they were.
                let name = format!("plan.{name}");
                if let Some(drawn) = T::draw(plan, &mut stream(plan.seed, &name)) {
                    plan.workloads.insert(drawn);
                }
            },
            parse: |file, plan| {
                if let Some(parsed) = T::parse(file, plan)? {
                    plan.workloads.insert(parsed);
                }
                Ok(())
            },
            get: |plan| Some(Box::new(plan.get::<T>()?.clone())),
            coverage: T::coverage,
        }
    }
}

impl Plan {
    /// Generates the plan for `seed`.
    pub fn draw(seed: u64) -> Self {
        match seed {
            SITE_SEEDS.. => return Self::draw_linked(seed, 2, SITES.draw),
            LINK_SEEDS.. => return Self::draw_linked(seed, 1, LINKS.draw),
            _ => {}
        }
        let mut plan = Self::draw_with(seed, |plan| ALL.iter().for_each(|it| (it.draw)(plan)));
        if Profile::of(seed) == Profile::Quiet {
            quiet::lengthen(&mut plan);
        }
        plan
    }
}

/// Adds the workloads of a scenario `file` to `plan`.
pub(crate) fn parse(file: &Fields<'_>, plan: &mut Plan) -> Result<(), String> {
    match plan.others.len() {
        0 => ALL.iter().try_for_each(|it| (it.parse)(file, plan)),
        1 => (LINKS.parse)(file, plan),
        _ => (SITES.parse)(file, plan),
    }
}

/// The workloads that `plan` has.
pub(crate) fn of(plan: &Plan) -> Vec<Box<dyn Workload>> {
    ALL.iter()
        .chain([&LINKS, &SITES])
        .filter_map(|it| (it.get)(plan))
        .collect()
}

/// [`Workload::coverage`] of each workload.
pub(crate) fn coverage() -> impl Iterator<Item = &'static [&'static str]> {
    ALL.iter().map(|it| (it.coverage)())
}

/// [`Workload::coverage`] of the runs with two clusters.
pub(crate) fn coverage_of_links() -> &'static [&'static str] {
    (LINKS.coverage)()
}

/// [`Workload::coverage`] of the runs with three clusters.
pub(crate) fn coverage_of_sites() -> &'static [&'static str] {
    (SITES.coverage)()
}
