//! Runs batches of seeds, and the schedules of a scenario, on several threads.

use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::mutant::Mutant;
use crate::output::line;
use crate::plan::Plan;
use crate::report::{self, Totals};
use crate::run::{self, Options, Outcome};
use crate::scenario::Scenario;

/// Number of failures after which a batch stops.
const FAILURES_MAX: u64 = 8;

/// One seed in this many is rerun in a subprocess to check determinism.
const DETERMINISM_CHECK_EVERY: u64 = 20;

/// Number of seeds between progress lines.
const PROGRESS_EVERY: u64 = 1_000;

/// A range of seeds to run.
#[derive(Clone, Copy, Debug)]
pub struct Batch {
    /// The first seed.
    pub first: u64,
    /// Number of seeds.
    pub seeds: u64,
    /// Whether to skip the seeds that have no MQTT clients.
    pub only_mqtt: bool,
    /// Whether to skip the seeds that have no keyed workload.
    pub only_keyed: bool,
    /// Number of parallel runs.
    pub jobs: u64,
    /// A planted bug.
    pub mutant: Option<Mutant>,
}

/// Runs a batch; returns the exit code.
pub fn swarm(batch: Batch) -> u8 {
    let began = cpu_time();
    let next = AtomicU64::new(batch.first);
    let end = batch.first + batch.seeds;
    let totals = Mutex::new(Totals::default());
    let diverged = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..batch.jobs {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let failed = totals.lock().expect("adding never panics").failed;
                    if seed >= end || failed >= FAILURES_MAX {
                        return;
                    }
                    let plan = Plan::draw(seed);
                    if batch.only_mqtt && plan.mqtt.is_none()
                        || batch.only_keyed && plan.keyed.is_none()
                    {
                        continue;
                    }
                    let outcome = run::run_plan(
                        plan,
                        Options {
                            print: false,
                            mutant: batch.mutant,
                        },
                    );
                    count(&totals, &outcome, batch);
                    if seed % DETERMINISM_CHECK_EVERY == 0
                        && !is_deterministic(&outcome, batch.mutant)
                    {
                        diverged.store(true, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    let totals = totals.into_inner().expect("adding never panics");
    let unhit = totals.unhit();
    let marks: Vec<String> = totals
        .marks
        .iter()
        .map(|(k, n)| format!("{k} {n}"))
        .collect();
    line(&format!("coverage events: {}", marks.join(", ")));
    if !unhit.is_empty() {
        line(&format!(
            "missing coverage events, required in a batch of this size: {}",
            unhit.join(", ")
        ));
    }
    if totals.failed == 0 {
        line("all properties held");
    }
    line(&totals.summary(cpu_time().saturating_sub(began)));
    match () {
        () if totals.failed > 0 => 1,
        () if diverged.load(Ordering::Relaxed) => 3,
        () if !unhit.is_empty() => 5,
        () => 0,
    }
}

/// Adds a run to `totals` and reports it. Holds the lock throughout, so that failure reports do not
/// interleave.
fn count(totals: &Mutex<Totals>, outcome: &Outcome, batch: Batch) {
    let mut totals = totals.lock().expect("adding never panics");
    totals.add(outcome);
    report::failure(outcome, batch.mutant.map(Mutant::name));
    let Totals { seeds, failed, .. } = *totals;
    if seeds % PROGRESS_EVERY == 0 && seeds < batch.seeds {
        line(&format!(
            "{seeds} of {} seeds, {failed} failed",
            batch.seeds
        ));
    }
}

/// Runs the seed in another process and compares the traces.
fn is_deterministic(outcome: &Outcome, mutant: Option<Mutant>) -> bool {
    let here = crate::doctor::fingerprint(outcome);
    match fingerprint_in_subprocess(outcome.seed, mutant) {
        Ok(there) if there == here => true,
        Ok(there) => {
            line(&format!(
                "seed {} is not deterministic:\n  here  {here}\n  there {there}",
                outcome.seed
            ));
            crate::doctor::print_first_difference(outcome.seed, mutant);
            false
        }
        Err(why) => {
            line(&format!(
                "seed {} could not be replayed in a subprocess: {why}",
                outcome.seed
            ));
            false
        }
    }
}

/// The last line of a replay in another process.
fn fingerprint_in_subprocess(seed: u64, mutant: Option<Mutant>) -> Result<String, String> {
    let printed = replay_in_subprocess(seed, mutant, &["--quiet"])?;
    Ok(printed.lines().last().unwrap_or_default().to_owned())
}

/// Replays `seed` in a subprocess and returns its standard output.
///
/// # Errors
/// The subprocess could not be started.
pub fn replay_in_subprocess(
    seed: u64,
    mutant: Option<Mutant>,
    flags: &[&str],
) -> Result<String, String> {
    let own = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut command = Command::new(own);
    command.args(["replay", "--seed", &seed.to_string()]);
    command.args(flags);
    if let Some(mutant) = mutant {
        command.args(["--mutant", mutant.name()]);
    }
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| error.to_string())?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a scenario under each of its schedules, `jobs` at a time; returns the exit code.
///
/// # Errors
/// The file cannot be read or parsed.
pub fn scenario(path: &str, only: Option<u64>, options: Options, jobs: u64) -> Result<u8, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    let scenario = Scenario::parse(&text).map_err(|error| format!("{path}: {error}"))?;
    let (first, end) = match only {
        Some(seed) => (seed, seed + 1),
        None => (1, 1 + scenario.schedules),
    };
    let next = AtomicU64::new(first);
    let outcomes = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let broken = |all: &Vec<Outcome>| all.iter().any(|one| one.failure.is_some());
                    if seed >= end || broken(&outcomes.lock().expect("adding never panics")) {
                        return;
                    }
                    let outcome = run::run_plan(scenario.plan(seed), options);
                    outcomes.lock().expect("adding never panics").push(outcome);
                }
            });
        }
    });
    let mut outcomes = outcomes.into_inner().expect("adding never panics");
    outcomes.sort_by_key(|outcome| outcome.seed);
    if let Some(broken) = outcomes.iter().find(|one| one.failure.is_some()) {
        line(&format!("{path}: {}", scenario.title));
        let planted = options.mutant.map(Mutant::name);
        let planted = planted.map_or_else(String::new, |name| format!(" --mutant {name}"));
        let again = format!("run {path} --schedule {}{planted}", broken.seed);
        report::violation(broken, &again);
        return Ok(1);
    }
    let happened = |one: &Outcome, event: &String| {
        let mut events = one.events();
        events.any(|(name, count)| name == event && count > 0)
    };
    for event in &scenario.never {
        if let Some(one) = outcomes.iter().find(|one| happened(one, event)) {
            let (seed, title) = (one.seed, &scenario.title);
            line(&format!(
                "FAIL  {path}: {title}: forbidden event {event} under schedule {seed}"
            ));
            return Ok(1);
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
    let (count, title) = (outcomes.len(), &scenario.title);
    if unhit.is_empty() || only.is_some() {
        line(&format!("ok    {path}: {title} ({count} schedules)"));
        return Ok(0);
    }
    line(&format!(
        "MISS  {path}: {title}: missing events: {}",
        unhit.join(", ")
    ));
    Ok(5)
}

/// CPU time of this process and its reaped children.
fn cpu_time() -> Duration {
    // Fields 14 to 17 of /proc/self/stat, in ticks of 10 ms.
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let ticks: u64 = after_name
        .split_whitespace()
        .skip(11)
        .take(4)
        .filter_map(|f| f.parse::<u64>().ok())
        .sum();
    Duration::from_millis(ticks * 10)
}
