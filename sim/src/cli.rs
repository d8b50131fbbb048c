//! The command line of `highwater-sim`.

use std::process::ExitCode;

use clap::{Args, Parser};

use crate::mutant::Mutant;
use crate::output::line;
use crate::plan::CLUSTER_SEEDS;
use crate::run::Options;
use crate::timeline::TimelineArgs;
use crate::{doctor, hunt, report, run, swarm};

const EXIT_CODES: &str = "\
Exit codes: 0 success, 1 a property was violated, 2 usage error, 3 a seed is not deterministic,
5 an expected coverage event never occurred in a large batch or in a scenario.";

/// Deterministic simulation testing of the Highwater broker.
#[derive(Parser)]
#[command(name = "highwater-sim", after_help = EXIT_CODES)]
enum Command {
    /// Run many seeds. Seeds below 1000000 simulate a single-node broker, the others a cluster.
    Swarm {
        /// The number of seeds.
        #[arg(long, value_name = "N")]
        seeds: u64,
        /// Simulate clusters.
        #[arg(long)]
        cluster: bool,
        /// Skip the seeds that have no MQTT clients.
        #[arg(long)]
        mqtt: bool,
        /// Skip the seeds that have neither transactions nor compacted topics.
        #[arg(long)]
        keyed: bool,
        /// The first seed [default: 1, or 1000000 with --cluster].
        #[arg(long, value_name = "SEED")]
        first: Option<u64>,
        #[command(flatten)]
        jobs: Jobs,
        #[command(flatten)]
        bug: PlantedBug,
    },
    /// Replay one seed and print every event.
    Replay {
        /// The seed.
        #[arg(long)]
        seed: u64,
        /// Print only the result and the trace fingerprint.
        #[arg(long)]
        quiet: bool,
        #[command(flatten)]
        bug: PlantedBug,
    },
    /// Run scenarios under all their schedules.
    Run {
        /// Scenario files.
        #[arg(required = true, value_name = "FILE.toml")]
        files: Vec<String>,
        /// Run only this schedule.
        #[arg(long, value_name = "N")]
        schedule: Option<u64>,
        /// Print every event.
        #[arg(long)]
        trace: bool,
        #[command(flatten)]
        jobs: Jobs,
        #[command(flatten)]
        bug: PlantedBug,
    },
    /// Draw a seed or a scenario as an interactive page or an SVG image.
    Timeline {
        #[command(flatten)]
        args: TimelineArgs,
        #[command(flatten)]
        bug: PlantedBug,
    },
    /// Check that this build is deterministic, within one process and across processes.
    Doctor {
        /// The seed to check [default: one single-node seed and one cluster seed].
        #[arg(long)]
        seed: Option<u64>,
    },
    /// Enable each planted bug in turn; its scenario must fail with it and pass without it.
    Mutants {
        /// Skip the run without the bug.
        #[arg(long)]
        quick: bool,
        #[command(flatten)]
        jobs: Jobs,
    },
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
    /// Enable a planted bug (docs/planted-bugs.md).
    #[arg(long, value_name = "NAME", value_parser = parse_mutant)]
    mutant: Option<Mutant>,
}

fn parse_mutant(name: &str) -> Result<Mutant, String> {
    Mutant::named(name).ok_or_else(|| {
        let names: Vec<&str> = Mutant::all().map(Mutant::name).collect();
        format!("known mutants: {}", names.join(", "))
    })
}

/// Runs the command line of this process and returns the exit code.
pub fn main() -> ExitCode {
    ExitCode::from(execute(Command::parse()).unwrap_or_else(|usage| {
        line(&usage);
        2
    }))
}

fn execute(command: Command) -> Result<u8, String> {
    match command {
        Command::Swarm {
            seeds,
            cluster,
            mqtt,
            keyed,
            first,
            jobs,
            bug,
        } => {
            let first = first.unwrap_or(if cluster { CLUSTER_SEEDS } else { 1 });
            if cluster && first < CLUSTER_SEEDS {
                return Err(format!(
                    "Cluster seeds start at {CLUSTER_SEEDS}; --first {first} is a single-node seed."
                ));
            }
            Ok(swarm::swarm(swarm::Batch {
                first,
                seeds,
                only_mqtt: mqtt,
                only_keyed: keyed,
                jobs: jobs.count(),
                mutant: bug.mutant,
            }))
        }
        Command::Run {
            files,
            schedule,
            trace,
            jobs,
            bug,
        } => {
            let jobs = if trace { 1 } else { jobs.count() };
            files.iter().try_fold(0, |worst, file| {
                let options = Options {
                    print: trace,
                    mutant: bug.mutant,
                };
                Ok(swarm::scenario(file, schedule, options, jobs)?.max(worst))
            })
        }
        Command::Replay { seed, quiet, bug } => Ok(replay(seed, !quiet, bug.mutant)),
        Command::Timeline { args, bug } => args.run(bug.mutant),
        Command::Doctor { seed } => Ok(doctor::doctor(seed)),
        Command::Mutants { quick, jobs } => Ok(hunt::mutants(quick, jobs.count())),
    }
}

fn replay(seed: u64, print: bool, mutant: Option<Mutant>) -> u8 {
    let outcome = run::run(seed, Options { print, mutant });
    report::failure(&outcome, mutant.map(Mutant::name));
    if outcome.failure.is_none() {
        line(&format!("seed {seed}: all properties held"));
    }
    // Must be the last line: it is used to compare runs of one seed across processes.
    line(&doctor::fingerprint(&outcome));
    u8::from(outcome.failure.is_some())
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
