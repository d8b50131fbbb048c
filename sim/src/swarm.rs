//! Runs batches of seeds, and the schedules of a scenario, on several threads.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::doctor::replay_in_subprocess;
use crate::mutant::Mutant;
use crate::output::{Format, Output};
use crate::plan::{Plan, counted};
use crate::report::{Origin, RunReport, Totals};
use crate::scenario::Scenario;
use crate::simulation::{Options, Outcome};
use crate::{doctor, simulation};

/// Number of failures after which a batch stops.
const FAILURES_MAX: u64 = 8;

/// One seed in this many is rerun in a subprocess to check determinism.
const DETERMINISM_CHECK_EVERY: u64 = 20;

/// Number of seeds between progress lines, which replace the progress bar without a terminal.
const PROGRESS_EVERY: u64 = 1_000;

/// A range of seeds to run.
#[derive(Clone, Copy, Debug)]
pub struct Batch {
    /// The first seed.
    pub first: u64,
    /// Number of seeds.
    pub seeds: u64,
    /// The seeds without a workload or a kind of client of this name are skipped.
    pub with: Option<&'static str>,
    /// Whether to print the counts of the coverage events.
    pub lists_coverage: bool,
    /// Number of parallel runs.
    pub jobs: u64,
    /// A planted bug.
    pub mutant: Option<Mutant>,
}

/// Runs a batch, and writes its JSON result to `save`; returns the exit code.
///
/// # Errors
/// The file cannot be written.
pub fn swarm(batch: Batch, format: Format, save: Option<&Path>) -> Result<u8, String> {
    let began = cpu_time();
    let output = Output::with_progress(format, batch.seeds, "seeds");
    let results = Mutex::new(Results::default());
    let lock = || results.lock().expect("adding never panics");
    for_each(batch.first..batch.first + batch.seeds, batch.jobs, |seed| {
        output.bar().inc(1);
        let plan = Plan::draw(seed);
        if batch
            .with
            .is_some_and(|name| !plan.names().any(|it| it == name))
        {
            return true;
        }
        let (print, mutant) = (false, batch.mutant);
        let outcome = simulation::run_plan(plan.clone(), Options { print, mutant });
        lock().add(&plan, &outcome, batch, &output);
        if seed % DETERMINISM_CHECK_EVERY == 0
            && let Err(difference) = check_determinism(&outcome, mutant)
        {
            output.text(&difference);
            lock().differences.push(difference);
        }
        lock().totals.failed < FAILURES_MAX
    });
    let Results {
        totals,
        failures,
        differences,
    } = &*lock();
    let (unhit, cpu) = (totals.unhit(), cpu_time().saturating_sub(began));
    let mut json = totals.json(cpu);
    json["failures"] = failures.values().cloned().collect();
    json["not_deterministic"] = json!(differences);
    output.finish(&json);
    if batch.lists_coverage {
        output.text("coverage events:");
        for (event, count) in &totals.marks {
            let seeds = counted(totals.seeds_with_mark[event], "seed");
            output.text(&format!("  {event:<44} {count:>9} in {seeds}"));
        }
    }
    if !unhit.is_empty() {
        output.text(&format!(
            "missing coverage events, required in a batch of this size: {}",
            unhit.join(", ")
        ));
    }
    output.text(&totals.strictness());
    if totals.failed == 0 {
        output.text("all properties held");
    }
    output.text(&totals.summary(cpu));
    if let Some(path) = save {
        std::fs::write(path, json.to_string())
            .map_err(|error| format!("Cannot write {}: {error}.", path.display()))?;
    }
    Ok(match () {
        () if totals.failed > 0 => 1,
        () if !differences.is_empty() => 3,
        () if !unhit.is_empty() || totals.judges_too_few() => 5,
        () => 0,
    })
}

/// Calls `job` with each of `numbers`, in order and on `jobs` threads, until a call returns false.
/// Every number below that one is still processed.
pub(crate) fn for_each(numbers: Range<u64>, jobs: u64, job: impl Fn(u64) -> bool + Sync) {
    let next = AtomicU64::new(numbers.start);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= numbers.end || !job(number) {
                        next.fetch_max(numbers.end, Ordering::Relaxed);
                        return;
                    }
                }
            });
        }
    });
}

/// The results of a batch so far.
#[derive(Default)]
struct Results {
    totals: Totals,
    /// The reports of the failed seeds.
    failures: BTreeMap<u64, Value>,
    /// A description of each seed that is not deterministic.
    differences: Vec<String>,
}

impl Results {
    /// Adds a run and prints its report if it failed.
    fn add(&mut self, plan: &Plan, outcome: &Outcome, batch: Batch, output: &Output) {
        self.totals.add(outcome);
        let Totals { seeds, failed, .. } = self.totals;
        if outcome.failure.is_some() {
            let origin = Origin {
                file: None,
                seed: outcome.seed,
                mutant: batch.mutant,
            };
            let report = RunReport::new(&origin, plan, outcome);
            output.text(&format!("{report}\n"));
            output.bar().set_message(format!("{failed} failed"));
            self.failures.insert(outcome.seed, report.json());
        }
        if output.bar().is_hidden() && seeds % PROGRESS_EVERY == 0 && seeds < batch.seeds {
            output.text(&format!(
                "{seeds} of {} seeds, {failed} failed",
                batch.seeds
            ));
        }
    }
}

/// Runs the seed in another process and compares the traces.
fn check_determinism(outcome: &Outcome, mutant: Option<Mutant>) -> Result<(), String> {
    let (seed, here) = (outcome.seed, doctor::fingerprint(outcome));
    let printed = replay_in_subprocess(seed, mutant, &[])
        .map_err(|why| format!("seed {seed} could not be replayed in a subprocess: {why}"))?;
    let there = printed.lines().last().unwrap_or_default();
    if there == here {
        return Ok(());
    }
    let difference = doctor::describe_difference(seed, mutant);
    Err(format!(
        "seed {seed} is not deterministic:\n  here  {here}\n  there {there}\n{difference}"
    ))
}

/// The exit code if a scenario passes without one of its expected events.
const MISSING_EVENTS: u8 = 5;

/// Runs each scenario under its schedules, or `only` one, `jobs` at a time; returns the exit code.
///
/// With `quick`, a scenario runs that many schedules at a time, until one has failed or all its
/// expected events have occurred.
///
/// # Errors
/// A file cannot be read or parsed. No scenario has run.
pub fn scenarios(
    paths: &[String],
    only: Option<u64>,
    quick: Option<u64>,
    options: Options,
    jobs: u64,
    format: Format,
) -> Result<u8, String> {
    let scenarios = paths.iter().map(|path| Scenario::read(path));
    let scenarios = scenarios.collect::<Result<Vec<_>, _>>()?;
    let seeds = |scenario: &Scenario| only.map_or(scenario.seeds(), |seed| seed..seed + 1);
    let total: usize = scenarios.iter().map(|one| seeds(one).count()).sum();
    let output = if options.print {
        Output::new(format)
    } else {
        Output::with_progress(format, total as u64, "schedules")
    };
    let (mut worst, mut results) = (0, Vec::new());
    for (path, scenario) in paths.iter().zip(&scenarios) {
        output.bar().set_message(path.clone());
        let Range { start, end } = seeds(scenario);
        let round_size = quick.map_or(u64::MAX, |count| count.max(1));
        let mut outcomes = Vec::new();
        for first in (start..end).step_by(round_size as usize) {
            let round = first..end.min(first.saturating_add(round_size));
            outcomes.extend(run_schedules(scenario, round, options, jobs, &output));
            if verdict(scenario, &outcomes, true).0 != MISSING_EVENTS {
                break;
            }
        }
        let (code, remark) = verdict(scenario, &outcomes, only.is_none());
        let result = match code {
            0 => "ok",
            1 => "FAIL",
            _ => "MISS",
        };
        let title = &scenario.title;
        output.text(&format!("{result:<5} {path}: {title} ({remark})"));
        let failure = outcomes
            .iter()
            .find(|one| one.failure.is_some())
            .map(|failed| {
                let (seed, mutant) = (failed.seed, options.mutant);
                let origin = Origin {
                    file: Some(path.clone()),
                    seed,
                    mutant,
                };
                let plan = scenario.plan(seed);
                let report = RunReport::new(&origin, &plan, failed);
                output.text(&format!("{report}\n"));
                report.json()
            });
        results.push(json!({
            "file": path,
            "title": title,
            "result": result.to_lowercase(),
            "remark": remark,
            "failure": failure,
            "trace_hashes": Vec::from_iter(outcomes.iter().map(|it| format!("{:016x}", it.hash))),
        }));
        worst = worst.max(code);
    }
    output.finish(&results.into());
    Ok(worst)
}

/// Runs `scenario` under `seeds` until one fails; returns the outcomes in the order of the seeds.
fn run_schedules(
    scenario: &Scenario,
    seeds: Range<u64>,
    options: Options,
    jobs: u64,
    output: &Output,
) -> Vec<Outcome> {
    let outcomes = Mutex::new(Vec::new());
    for_each(seeds, jobs, |seed| {
        let outcome = simulation::run_plan(scenario.plan(seed), options);
        let has_passed = outcome.failure.is_none();
        outcomes.lock().expect("adding never panics").push(outcome);
        output.bar().inc(1);
        has_passed
    });
    let mut outcomes = outcomes.into_inner().expect("adding never panics");
    outcomes.sort_by_key(|outcome| outcome.seed);
    outcomes
}

/// The exit code for the `outcomes` of a scenario, and the reason. Expected events are required
/// only if `is_complete`: all schedules were run.
fn verdict(scenario: &Scenario, outcomes: &[Outcome], is_complete: bool) -> (u8, String) {
    if let Some(failed) = outcomes.iter().find(|one| one.failure.is_some()) {
        return (1, format!("violation under schedule {}", failed.seed));
    }
    let happened = |one: &Outcome, event: &String| {
        let mut events = one.events();
        events.any(|(name, count)| name == event && count > 0)
    };
    for event in &scenario.never {
        if let Some(one) = outcomes.iter().find(|one| happened(one, event)) {
            return (
                1,
                format!("forbidden event {event} under schedule {}", one.seed),
            );
        }
    }
    let never = scenario
        .sometimes
        .iter()
        .filter(|event| !outcomes.iter().any(|one| happened(one, event)));
    let not_always = scenario
        .always
        .iter()
        .filter(|event| !outcomes.iter().all(|one| happened(one, event)));
    let unhit: Vec<&str> = never.chain(not_always).map(String::as_str).collect();
    if unhit.is_empty() || !is_complete {
        (0, counted(outcomes.len(), "schedule"))
    } else {
        (
            MISSING_EVENTS,
            format!("missing events: {}", unhit.join(", ")),
        )
    }
}

/// CPU time of this process and its reaped children.
pub(crate) fn cpu_time() -> Duration {
    crate::simulation::cpu_time_in("/proc/self/stat".as_ref(), 4)
}
