//! The `search` command: coverage-guided fuzzing of plans.

mod candidate;
mod corpus;
mod marks;
mod pairwise;
pub(crate) mod worker;

use std::ops::ControlFlow;
use std::sync::Mutex;
use std::time::Duration;

use highwater_sim_runtime::{chance, stream};
use serde_json::{Value, json};

use self::candidate::Candidate;
use self::corpus::Corpus;
use self::marks::MarkReport;
use self::pairwise::PairCounts;
use self::worker::Response;
use crate::history::Failure;
use crate::keys::parse_time;
use crate::mutant::Mutant;
use crate::output::{Format, Output};
use crate::plan::{CLUSTER_SEEDS, Plan, counted};
use crate::report::Origin;
use crate::scenario::{Document, Scenario};
use crate::shrink::is_same;
use crate::swarm::{cpu_time, for_each};
use crate::trace::plain;

/// Number of runs before the first variation. Until then every mark looks rare.
const INITIAL_RUNS: u64 = 16;

/// The share of the later runs that are variations, in permille. The others are new seeds.
const VARIATION_PERMILLE: u32 = 500;

/// The search runs the best of this many new seeds.
const SEED_CHOICES: u64 = 32;

/// One new seed in this many simulates a single node.
const SINGLE_NODE_EVERY: u64 = 4;

/// The options of `search`.
#[derive(clap::Args)]
pub(crate) struct SearchArgs {
    /// Scenario files to start from, besides random seeds.
    #[arg(value_name = "FILE.toml")]
    files: Vec<String>,
    /// The CPU time to spend, over all jobs.
    #[arg(long, value_name = "CPU_SECONDS", value_parser = parse_time)]
    budget: Duration,
    /// Single-node seeds start at N, and cluster seeds at 1000000 + N.
    #[arg(long, value_name = "N", default_value = "1")]
    first: u32,
    /// The directory for the scenario files of the findings.
    #[arg(long, value_name = "DIR", default_value = "findings")]
    directory: String,
}

/// How the next plan is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    /// Always from a new seed.
    Swarm,
    /// From a selected seed, or by varying a plan of the corpus.
    Guided,
}

/// The parameters of one search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Search {
    /// The CPU time of this process and its children, after which no run begins.
    pub budget: Duration,
    pub first: u32,
    pub mutant: Option<Mutant>,
    pub jobs: u64,
}

/// What a search has done so far.
#[derive(Default)]
struct Progress {
    corpus: Corpus,
    options: PairCounts,
    seed_count: u64,
    run_count: u64,
    cpu: Duration,
}

impl SearchArgs {
    /// Searches until the budget is spent, and returns the exit code.
    ///
    /// # Errors
    /// A file cannot be read or written, or a process cannot be started.
    pub fn run(&self, mutant: Option<Mutant>, jobs: u64, format: Format) -> Result<u8, String> {
        let read = |path: &String| Scenario::read(path).map(|it| it.plan(it.first_schedule));
        let scenarios = self.files.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        let mut marks = MarkReport::new()?;
        self.check_directory()?;
        let output = Output::with_progress(format, self.budget.as_secs(), "CPU s");
        let search = Search {
            budget: self.budget,
            first: self.first,
            mutant,
            jobs,
        };
        let mut findings: Vec<(Failure, Value)> = Vec::new();
        let mut failed_count = 0_u64;
        let progress = search.run(Strategy::Guided, &scenarios, |plan, response, cpu| {
            output.bar().set_position(cpu.as_secs());
            marks.add(&response.coverage);
            failed_count += u64::from(response.failure.is_some());
            if let Some(failure) = &response.failure
                && !findings.iter().any(|(known, _)| is_same(known, failure))
            {
                let mut json = self.write_finding(plan, failure, mutant, &output)?;
                json["cpu_s"] = json!(cpu.as_secs_f64());
                json["trace_hash"] = json!(response.hash.map(|hash| format!("{hash:016x}")));
                findings.push((failure.clone(), json));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        output.finish(&json!({
            "runs": progress.run_count,
            "failed": failed_count,
            "cpu_s": progress.cpu.as_secs_f64(),
            "findings": findings.iter().map(|it| it.1.clone()).collect::<Value>(),
            "pairs": progress.corpus.pair_count(),
            "marks": marks,
        }));
        output.text(&format!(
            "{}, {failed_count} failed, {}; {} pairs of marks, {} CPU s\n{marks}",
            counted(progress.run_count, "run"),
            counted(findings.len(), "finding"),
            progress.corpus.pair_count(),
            progress.cpu.as_secs(),
        ));
        Ok(match () {
            () if !findings.is_empty() => 1,
            () if !marks.is_consistent() => 5,
            () => 0,
        })
    }

    /// Fails now, and not at the first finding, if no file can be written.
    fn check_directory(&self) -> Result<(), String> {
        let directory = &self.directory;
        let probe = format!("{directory}/.probe-{}", std::process::id());
        std::fs::create_dir_all(directory)
            .and_then(|()| std::fs::write(&probe, ""))
            .and_then(|()| std::fs::remove_file(&probe))
            .map_err(|error| {
                format!("cannot write findings to {directory}: {error}; choose another --directory")
            })
    }

    /// Writes the scenario file of a failed run, prints the violation, and returns it as JSON.
    fn write_finding(
        &self,
        plan: &Plan,
        failure: &Failure,
        mutant: Option<Mutant>,
        output: &Output,
    ) -> Result<Value, String> {
        let mutant = match mutant {
            Some(_) if !fails_alike_without_bug(plan, failure)? => mutant,
            _ => None,
        };
        let property = &failure.property;
        let text = Document::of(plan).to_file(property, plan);
        let name = property.split(':').next().unwrap_or_default();
        let name = name
            .to_lowercase()
            .replace(|c: char| !c.is_alphanumeric(), "-");
        let path = format!(
            "{}/{name}-{:08x}.toml",
            self.directory,
            crc32c::crc32c(text.as_bytes())
        );
        let origin = Origin {
            file: Some(path.clone()),
            seed: plan.seed,
            mutant,
        };
        let replay = origin.command("replay");
        let shrink = origin.command("shrink");
        std::fs::write(&path, format!("# {replay}\n{text}"))
            .map_err(|error| format!("{path}: {error}"))?;
        let detail = plain(&failure.detail);
        output.text(&format!(
            "Property: {property}.\nObserved: {detail}.\nReplay: {replay}\nShrink: {shrink}\n"
        ));
        Ok(json!({ "file": path, "property": property, "detail": detail, "replay": replay }))
    }
}

impl Search {
    /// The CPU time until a run fails because of the planted bug, if that is within the budget.
    ///
    /// # Errors
    /// A process cannot be started.
    pub fn time_to_find(self, strategy: Strategy) -> Result<Option<Duration>, String> {
        let mut found = None;
        self.run(strategy, &[], |plan, response, cpu| {
            match &response.failure {
                Some(failure) if cpu <= self.budget && !fails_alike_without_bug(plan, failure)? => {
                    found = Some(cpu);
                    Ok(ControlFlow::Break(()))
                }
                _ => Ok(ControlFlow::Continue(())),
            }
        })?;
        Ok(found)
    }

    /// Runs `scenarios` and then other plans. Passes each result and the CPU time so far to `on_run`.
    fn run(
        self,
        strategy: Strategy,
        scenarios: &[Plan],
        on_run: impl FnMut(&Plan, &Response, Duration) -> Result<ControlFlow<()>, String> + Send,
    ) -> Result<Progress, String> {
        if !cfg!(target_os = "linux") {
            return Err("a search measures its CPU time, which needs Linux".to_owned());
        }
        let began = cpu_time();
        let shared = Mutex::new((Progress::default(), on_run, Ok(ControlFlow::Continue(()))));
        let lock = || shared.lock().expect("no job has panicked");
        for_each(0..u32::MAX.into(), self.jobs, |nth| {
            let candidate = match scenarios.get(nth as usize) {
                Some(plan) => Candidate::of_scenario(plan.clone()),
                None => lock().0.choose(strategy, self.first.into(), nth),
            };
            let response = worker::run(&candidate.plan, self.mutant);
            let (progress, on_run, flow) = &mut *lock();
            if *flow != Ok(ControlFlow::Continue(())) {
                return false;
            }
            progress.run_count += 1;
            progress.cpu = cpu_time().saturating_sub(began);
            *flow = response.and_then(|response| {
                let flow = on_run(&candidate.plan, &response, progress.cpu);
                // Most variations of a failed run would only fail in the same way.
                if strategy == Strategy::Guided && response.failure.is_none() {
                    progress.corpus.add(candidate, &response.coverage);
                }
                flow
            });
            *flow == Ok(ControlFlow::Continue(())) && progress.cpu < self.budget
        });
        let (progress, _, flow) = shared.into_inner().expect("no job has panicked");
        flow.map(|_| progress)
    }
}

impl Progress {
    /// The candidate for the `nth` run.
    fn choose(&mut self, strategy: Strategy, first: u64, nth: u64) -> Candidate {
        let rng = &mut stream(first, &format!("search.{nth}"));
        if strategy == Strategy::Guided
            && nth >= INITIAL_RUNS
            && chance(rng, VARIATION_PERMILLE)
            && let Some(varied) = self.corpus.vary(rng)
        {
            return varied;
        }
        let nth = self.seed_count;
        self.seed_count += 1;
        let seed = |number: u64| match (first + nth) % SINGLE_NODE_EVERY {
            0 => (first + number) % CLUSTER_SEEDS,
            _ => first + number + CLUSTER_SEEDS,
        };
        let choices = nth * SEED_CHOICES..(nth + 1) * SEED_CHOICES;
        Candidate::of_seed(match strategy {
            Strategy::Swarm => seed(nth),
            Strategy::Guided => self.options.choose(choices.map(seed)),
        })
    }
}

fn fails_alike_without_bug(plan: &Plan, failure: &Failure) -> Result<bool, String> {
    Ok(worker::run(plan, None)?
        .failure
        .is_some_and(|it| is_same(&it, failure)))
}
