//! The command line of `highwater-sim`.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser};
use highwater_timeline::text::joined;

use crate::explain::ExplainArgs;
use crate::keys::parse_time;
use crate::mutant::Mutant;
use crate::output::Format;
use crate::plan::{CLUSTER_SEEDS, LINK_SEEDS, Plan, SITE_SEEDS};
use crate::report::Origin;
use crate::scenario::Scenario;
use crate::simulation::Options;
use crate::timeline::TimelineArgs;
use crate::{doctor, hunt, replay, shrink, swarm};

const AFTER_HELP: &str = "\
Exit codes: 0 success, 1 a property was violated, 2 usage error, 3 a seed is not deterministic,
5 an expected coverage event never occurred in a large batch or in a scenario, or a large batch
judged less than 90 % of its records.

After an edit to the engine, `./simulate --profile edit COMMAND` rebuilds fastest.
The guide is docs/contributors/simulation.md.";

/// Deterministic simulation testing of the Highwater broker.
#[derive(Parser)]
#[command(name = "highwater-sim", after_help = AFTER_HELP)]
enum Command {
    /// Run many seeds, each with a random cluster, workload and fault schedule.
    ///
    /// Seeds below 1000000 simulate a single-node broker, the others a cluster, those from
    /// 5000000000 on two clusters with links, and those from 6000000000 on a centre with two sites.
    /// Each failure is reported with the command that replays it; the batch stops after 8.
    /// One seed in 20 is repeated in another process, to check that it is deterministic.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  ./simulate swarm --cluster --seeds 100
  ./simulate swarm --links --seeds 20
  ./simulate swarm --cluster --seeds 100 --mutant ack-before-replicas"
    )]
    Swarm {
        /// The number of seeds.
        #[arg(long, value_name = "N")]
        seeds: u64,
        /// Simulate clusters.
        #[arg(long)]
        cluster: bool,
        /// Simulate two clusters with links between them.
        #[arg(long, conflicts_with_all = ["cluster", "with"])]
        links: bool,
        /// Simulate a centre and two sites, which push to it and get commands from it.
        #[arg(long, conflicts_with_all = ["cluster", "with", "links"])]
        sites: bool,
        /// Skip the seeds without this workload or kind of client, such as mqtt, share or decommissioner.
        #[arg(long, value_name = "NAME", value_parser = parse_workload)]
        with: Option<&'static str>,
        /// List how often each coverage event occurred, and in how many seeds.
        #[arg(long)]
        coverage: bool,
        /// Also write the result as JSON to this file, for example for ci/inventory.
        #[arg(long, value_name = "FILE")]
        save: Option<std::path::PathBuf>,
        /// The first seed [default: 1; 1000000 with --cluster; 5000000000 with --links; 6000000000 with --sites].
        #[arg(long, value_name = "SEED")]
        first: Option<u64>,
        #[command(flatten)]
        jobs: Jobs,
        #[command(flatten)]
        bug: PlantedBug,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Repeat one run and print its summary, or its events.
    ///
    /// The summary has the verdict, the cluster and the faults, and after a violation the
    /// events around it. --only, --from and --until list events before the summary.
    /// The last line is a fingerprint of the trace, equal in every run of the same build.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  ./simulate replay --seed 1000007
  ./simulate replay --seed 1000007 --only t0-0,fault --from 7 --until 9.5
  ./simulate replay scenarios/replication/isolated-leader.toml --schedule 3 --only metadata"
    )]
    Replay {
        #[command(flatten)]
        run: OneRun,
        #[command(flatten)]
        filter: replay::Filter,
        /// Print the raw trace: every event as it happens, including all disk operations.
        #[arg(long, conflicts_with_all = ["only", "from", "until", "output"])]
        trace: bool,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Find the time at which a failure became certain.
    ///
    /// Repeats a failing run up to a time t, continues it with other randomness, and plots the
    /// share of the runs that fail against t. Lists the events at the step of that curve.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  ./simulate explain --seed 1000007 --mutant truncates-to-high-watermark
  ./simulate explain small.toml --runs 40 -o small.svg"
    )]
    Explain {
        #[command(flatten)]
        run: OneRun,
        #[command(flatten)]
        args: ExplainArgs,
        #[command(flatten)]
        jobs: Jobs,
    },
    /// Reduce a failing run to a small scenario file that fails the same way.
    ///
    /// Removes faults, then topics, brokers and clients, restores default settings and shortens
    /// durations, as long as the same property is violated under some schedule.
    /// The file always holds the best result so far, also if the command is interrupted.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  ./simulate shrink --seed 1000000 --mutant ack-before-replicas -o small.toml
  ./simulate run small.toml --mutant ack-before-replicas"
    )]
    Shrink {
        #[command(flatten)]
        run: OneRun,
        /// The scenario file to write [default: shrunk-SEED.toml].
        #[arg(short, long, value_name = "FILE")]
        output: Option<String>,
        /// The CPU time to spend, in seconds.
        #[arg(long, value_name = "TIME", default_value = "120", value_parser = parse_time)]
        budget: Duration,
        /// Print the result as JSON; `-o json` does the same.
        #[arg(long)]
        json: bool,
    },
    /// Run scenario files under all their schedules.
    ///
    /// A scenario fixes the cluster, the clients and the faults (scenarios/README.md).
    /// A schedule is the seed of everything else, such as task order and latencies.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  ./simulate run scenarios/*/*.toml
  ./simulate run scenarios/replication/isolated-leader.toml --mutant ack-before-replicas"
    )]
    Run {
        /// Scenario files.
        #[arg(required = true, value_name = "FILE.toml")]
        files: Vec<String>,
        /// Run only this schedule.
        #[arg(long, value_name = "N")]
        schedule: Option<u64>,
        /// Run only N schedules of each file, and N more while an expected event is missing.
        #[arg(long, value_name = "N", conflicts_with = "schedule")]
        quick: Option<u64>,
        /// Print the raw trace of each run.
        #[arg(long, conflicts_with = "output")]
        trace: bool,
        #[command(flatten)]
        jobs: Jobs,
        #[command(flatten)]
        bug: PlantedBug,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Draw a seed or a scenario as an interactive page or an SVG image.
    Timeline {
        #[command(flatten)]
        args: TimelineArgs,
        #[command(flatten)]
        bug: PlantedBug,
    },
    /// Check that the simulator catches each planted bug.
    ///
    /// Enables one bug at a time and runs its scenario, or the random seeds of ci/full if it has
    /// none, until a run fails. That run must pass without the bug. The table shows how many
    /// seeds (schedules) were needed.
    #[command(
        verbatim_doc_comment,
        after_help = "Examples:
  ./simulate mutants
  ./simulate mutants --list
  ./simulate mutants --swarm 200 ack-before-replicas no-fsync"
    )]
    Mutants {
        /// The planted bugs [default: all].
        #[arg(value_name = "NAME", value_parser = parse_mutant)]
        names: Vec<Mutant>,
        /// Describe all planted bugs instead of running them.
        #[arg(long, conflicts_with_all = ["names", "swarm", "quick"])]
        list: bool,
        /// Try up to this many random seeds instead of the bug's scenario.
        #[arg(long, value_name = "N")]
        swarm: Option<u64>,
        /// Skip the run without the bug.
        #[arg(long)]
        quick: bool,
        #[command(flatten)]
        jobs: Jobs,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Check that this build is deterministic.
    ///
    /// Runs a seed twice in this process and once in another, and prints the first event
    /// that differs.
    #[command(verbatim_doc_comment)]
    Doctor {
        /// The seed to check [default: one single-node seed and one cluster seed].
        #[arg(long)]
        seed: Option<u64>,
    },
}

// One run: a seed, or a scenario under one schedule.
#[derive(Args)]
struct OneRun {
    /// A scenario file, instead of --seed.
    #[arg(value_name = "FILE.toml")]
    file: Option<String>,
    /// The seed.
    #[arg(long, required_unless_present = "file", conflicts_with_all = ["file", "schedule"])]
    seed: Option<u64>,
    /// The scenario's schedule [default: its first].
    #[arg(long, value_name = "N")]
    schedule: Option<u64>,
    #[command(flatten)]
    bug: PlantedBug,
}

impl OneRun {
    fn load(self) -> Result<(Origin, Plan), String> {
        let plan = match &self.file {
            None => Plan::draw(self.seed.expect("clap requires a seed or a file")),
            Some(path) => {
                let scenario = Scenario::read(path)?;
                scenario.plan(self.schedule.unwrap_or(scenario.first_schedule))
            }
        };
        let origin = Origin {
            file: self.file,
            seed: plan.seed,
            mutant: self.bug.mutant,
        };
        Ok((origin, plan))
    }
}

#[derive(Args)]
struct OutputFormat {
    /// The output format.
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "text")]
    output: Format,
}

#[derive(Args)]
struct Jobs {
    /// The number of parallel runs [default: one per CPU].
    #[arg(long, value_name = "N")]
    jobs: Option<u64>,
}

impl Jobs {
    fn count(&self) -> u64 {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        self.jobs.unwrap_or(cpus).max(1)
    }
}

#[derive(Args)]
struct PlantedBug {
    /// Enable a planted bug (docs/contributors/planted-bugs.md).
    #[arg(long, value_name = "NAME", value_parser = parse_mutant)]
    mutant: Option<Mutant>,
}

fn parse_mutant(name: &str) -> Result<Mutant, String> {
    require_planted_bugs()?;
    Mutant::named(name)
        .ok_or_else(|| "no such planted bug; see `./simulate mutants --list`".to_owned())
}

fn require_planted_bugs() -> Result<(), &'static str> {
    if cfg!(debug_assertions) {
        return Ok(());
    }
    Err(
        "a release build contains no planted bugs; run this command with ./simulate and without --profile",
    )
}

/// Runs the command line of this process and returns the exit code.
pub fn main() -> ExitCode {
    ExitCode::from(execute(Command::parse()).unwrap_or_else(|usage| {
        eprintln!("error: {usage}");
        2
    }))
}

fn execute(command: Command) -> Result<u8, String> {
    match command {
        Command::Swarm {
            seeds,
            cluster,
            links,
            sites,
            with,
            coverage,
            save,
            first,
            jobs,
            bug,
            format,
        } => {
            let (lowest, kind) = match (sites, links, cluster) {
                (true, ..) => (SITE_SEEDS, "Seeds with sites"),
                (_, true, _) => (LINK_SEEDS, "Seeds with links"),
                (.., true) => (CLUSTER_SEEDS, "Cluster seeds"),
                _ => (0, "Seeds"),
            };
            let first = first.unwrap_or(lowest.max(1));
            if first < lowest {
                return Err(format!(
                    "{kind} start at {lowest}; --first {first} is below that."
                ));
            }
            let batch = swarm::Batch {
                first,
                seeds,
                with,
                lists_coverage: coverage,
                jobs: jobs.count(),
                mutant: bug.mutant,
            };
            swarm::swarm(batch, format.output, save.as_deref())
        }
        Command::Replay {
            run,
            filter,
            trace,
            format,
        } => {
            let (origin, plan) = run.load()?;
            Ok(replay::replay(
                &origin,
                &plan,
                &filter,
                trace,
                format.output,
            ))
        }
        Command::Explain { run, args, jobs } => {
            let (origin, plan) = run.load()?;
            args.run(&origin, &plan, jobs.count()).map(|()| 0)
        }
        Command::Shrink {
            run,
            output,
            budget,
            json,
        } => {
            let (origin, plan) = run.load()?;
            let json = json || output.as_deref() == Some("json");
            let output = output.filter(|path| path != "json");
            let path = output.unwrap_or_else(|| format!("shrunk-{}.toml", plan.seed));
            let format = if json { Format::Json } else { Format::Text };
            shrink::shrink(&origin, &plan, &path, budget, format).map(|()| 0)
        }
        Command::Run {
            files,
            schedule,
            quick,
            trace,
            jobs,
            bug,
            format,
        } => {
            let jobs = if trace { 1 } else { jobs.count() };
            let options = Options {
                print: trace,
                mutant: bug.mutant,
            };
            swarm::scenarios(&files, schedule, quick, options, jobs, format.output)
        }
        Command::Mutants {
            mut names,
            list,
            swarm,
            quick,
            jobs,
            format,
        } => {
            if list {
                hunt::list(format.output);
                return Ok(0);
            }
            require_planted_bugs()?;
            if names.is_empty() {
                names.extend(Mutant::all());
            }
            let jobs = jobs.count();
            Ok(hunt::mutants(
                &names,
                hunt::Hunt { swarm, quick, jobs },
                format.output,
            ))
        }
        Command::Timeline { args, bug } => args.run(bug.mutant),
        Command::Doctor { seed } => Ok(doctor::doctor(seed)),
    }
}

fn parse_workload(name: &str) -> Result<&'static str, String> {
    let mut known = BTreeSet::new();
    for seed in CLUSTER_SEEDS..CLUSTER_SEEDS + 500 {
        known.extend(Plan::draw(seed).names());
        if let Some(name) = known.take(name) {
            return Ok(name.leak());
        }
    }
    Err(format!("expected one of {}", joined(known)))
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_node_seed_is_rejected_with_the_cluster_flag() {
        let args = "highwater-sim swarm --cluster --seeds 1 --first 5".split(' ');
        let command = Command::try_parse_from(args).expect("the flags are valid");
        assert!(execute(command).is_err());
    }
}
