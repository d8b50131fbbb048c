//! The `mutants` command: checks that each planted bug is detected by its scenario.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::mutant::Mutant;
use crate::output::line;
use crate::plan::Plan;
use crate::run::{self, Options, Outcome};
use crate::scenario::Scenario;

/// The detection of a planted bug.
pub struct Detection {
    /// Number of schedules that were run, including the failing one.
    pub runs: usize,
    /// The run that detected the bug.
    pub outcome: Outcome,
}

/// Tests every planted bug, `jobs` in parallel, and returns the exit code. `quick` skips the check
/// that the failing schedule passes without the bug.
pub fn mutants(quick: bool, jobs: u64) -> u8 {
    let all: Vec<Mutant> = Mutant::all().collect();
    let next = AtomicU64::new(0);
    let missed = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(mutant) = all.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let found = detect(*mutant, quick);
                    missed.fetch_add(u64::from(found.is_err()), Ordering::Relaxed);
                    line(&report_line(*mutant, found));
                }
            });
        }
    });
    let missed = missed.into_inner();
    line(&format!("{} planted, {missed} not found", all.len()));
    u8::from(missed > 0)
}

/// Formats one report line: the number of runs until detection, the scenario and the violated
/// property.
fn report_line(mutant: Mutant, found: Result<Detection, String>) -> String {
    let (name, story) = (mutant.name(), mutant.scenario().name);
    let budget = plans(mutant).len();
    match found {
        Ok(Detection { runs, outcome }) => {
            let property = outcome.failure.map(|failure| failure.property);
            let property = property.unwrap_or_default();
            format!("{name:<32} run {runs:>2} of at most {budget}, {story}.toml: {property}")
        }
        Err(why) => format!("{name:<32} NOT FOUND by {story}.toml: {why}"),
    }
}

/// Runs the schedules of the scenario for `mutant` until one detects the bug.
///
/// # Errors
/// No schedule detects it, or (unless `quick`) the failing schedule also fails without the bug.
pub fn detect(mutant: Mutant, quick: bool) -> Result<Detection, String> {
    let fails = |plan: &Plan, mutant| {
        let print = false;
        let outcome = run::run_plan(plan.clone(), Options { print, mutant });
        outcome.failure.is_some().then_some(outcome)
    };
    let plans = plans(mutant);
    for (plan, runs) in plans.iter().zip(1..) {
        let Some(outcome) = fails(plan, Some(mutant)) else {
            continue;
        };
        if !quick && fails(plan, None).is_some() {
            return Err(format!("schedule {} also fails without the bug", plan.seed));
        }
        return Ok(Detection { runs, outcome });
    }
    Err(format!("all {} schedules pass", plans.len()))
}

/// The plans of all schedules of the scenario for `mutant`.
fn plans(mutant: Mutant) -> Vec<Plan> {
    let scenario = Scenario::parse(mutant.scenario().text).expect("a test parses every scenario");
    let schedules = 1..=scenario.schedules;
    schedules.map(|seed| scenario.plan(seed)).collect()
}
