//! The command line of `highwater-sim`.

use std::process::ExitCode;

use crate::mutant::Mutant;
use crate::plan::CLUSTER_SEEDS;
use crate::report::line;
use crate::run::Options;
use crate::{doctor, hunt, report, run, swarm};

const HELP: &str = "\
highwater-sim: deterministic simulation testing of the Highwater broker

  highwater-sim swarm --seeds N [--cluster] [--first S] [--jobs J] [--mutant NAME]
      Runs N seeds starting at S (default 1, or 1000000 with --cluster), J in parallel (default:
      one per CPU). Seeds below 1000000 simulate a single-node broker, the others a cluster.
  highwater-sim replay --seed S [--mutant NAME] [--quiet]
      Replays one seed and prints every event.
  highwater-sim run FILE... [--schedule N] [--mutant NAME] [--trace]
      Runs scenarios under all their schedules, or only schedule N. --trace prints every event.
  highwater-sim doctor [--seed S]
      Checks that single-node and cluster runs of this build are deterministic, within one process
      and across processes. If they are not, prints the first event that differs.
  highwater-sim mutants [--quick] [--jobs J]
      Enables each planted bug in turn. A schedule of the bug's scenario must detect it, and must
      pass without it. --quick skips the second check.

Exit codes: 0 success, 1 a property was violated, 2 usage error, 3 a seed is not deterministic,
5 an expected coverage event never occurred in a large batch or in a scenario.";

/// Runs the command line and returns the exit code. `args` excludes the program name.
pub fn main(args: Vec<String>) -> ExitCode {
    match dispatch(&args) {
        Ok(code) => ExitCode::from(code),
        Err(usage) => {
            line(&format!("{usage}\n\n{HELP}"));
            ExitCode::from(2)
        }
    }
}

fn dispatch(args: &[String]) -> Result<u8, String> {
    let (command, rest) = args.split_first().ok_or("No command given.")?;
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        line(HELP);
        return Ok(0);
    }
    match command.as_str() {
        "swarm" => {
            let flags = Flags::parse(rest, &["seeds", "first", "jobs", "mutant", "cluster"])?;
            let first = match flags.value("cluster") {
                Some(_) => CLUSTER_SEEDS,
                None => 1,
            };
            let asked = flags.number("first")?.unwrap_or(first);
            if first == CLUSTER_SEEDS && asked < first {
                return Err(format!(
                    "Cluster seeds start at {first}; --first {asked} is a single-node seed."
                ));
            }
            Ok(swarm::swarm(swarm::Batch {
                first: asked,
                seeds: flags.number("seeds")?.ok_or("swarm needs --seeds N")?,
                jobs: flags.jobs()?,
                mutant: flags.mutant()?,
            }))
        }
        "run" => {
            let is_file = |arg: &&String| arg.ends_with(".toml");
            let (files, rest): (Vec<&String>, Vec<&String>) = rest.iter().partition(is_file);
            let rest: Vec<String> = rest.into_iter().cloned().collect();
            let flags = Flags::parse(&rest, &["schedule", "trace", "jobs", "mutant"])?;
            if files.is_empty() {
                return Err("run needs a scenario file: FILE.toml".to_owned());
            }
            let (only, print) = (flags.number("schedule")?, flags.value("trace").is_some());
            let (jobs, mutant) = (if print { 1 } else { flags.jobs()? }, flags.mutant()?);
            let mut worst = 0;
            for file in files {
                worst = worst.max(swarm::scenario(
                    file,
                    only,
                    Options { print, mutant },
                    jobs,
                )?);
            }
            Ok(worst)
        }
        "replay" => {
            let flags = Flags::parse(rest, &["seed", "mutant", "quiet"])?;
            let seed = flags.number("seed")?.ok_or("replay needs --seed S")?;
            let mutant = flags.mutant()?;
            let print = flags.value("quiet").is_none();
            let outcome = run::run(seed, Options { print, mutant });
            report::failure(&outcome, mutant.map(Mutant::name));
            if outcome.failure.is_none() {
                line(&format!("seed {seed}: all properties held"));
            }
            // Must be the last line: it is used to compare runs of one seed across processes.
            line(&doctor::fingerprint(&outcome));
            Ok(u8::from(outcome.failure.is_some()))
        }
        "doctor" => {
            let flags = Flags::parse(rest, &["seed"])?;
            Ok(doctor::doctor(flags.number("seed")?))
        }
        "mutants" => {
            let flags = Flags::parse(rest, &["quick", "jobs"])?;
            let quick = flags.value("quick").is_some();
            Ok(hunt::mutants(quick, flags.jobs()?))
        }
        "help" => {
            line(HELP);
            Ok(0)
        }
        other => Err(format!("Unknown command {other:?}.")),
    }
}

/// `--name value` pairs.
struct Flags(Vec<(String, String)>);

impl Flags {
    fn parse(args: &[String], known: &[&str]) -> Result<Self, String> {
        let mut flags = Vec::new();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let name = arg.strip_prefix("--").filter(|name| known.contains(name));
            let name = name.ok_or_else(|| format!("{arg:?} is not a flag of this command."))?;
            let value = match name {
                "quiet" | "cluster" | "trace" | "quick" => String::new(),
                _ => args
                    .next()
                    .ok_or_else(|| format!("--{name} needs a value."))?
                    .clone(),
            };
            flags.push((name.to_owned(), value));
        }
        Ok(Self(flags))
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(flag, _)| flag == name)
            .map(|(_, value)| value.as_str())
    }

    fn number(&self, name: &str) -> Result<Option<u64>, String> {
        let parse = |value: &str| {
            value
                .parse()
                .map_err(|_| format!("--{name} {value:?} is not a number."))
        };
        self.value(name).map(parse).transpose()
    }

    /// The number of parallel runs: `--jobs`, or one per CPU.
    fn jobs(&self) -> Result<u64, String> {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from) as u64;
        Ok(self.number("jobs")?.unwrap_or(cpus).max(1))
    }

    fn mutant(&self) -> Result<Option<Mutant>, String> {
        let Some(name) = self.value("mutant") else {
            return Ok(None);
        };
        let names: Vec<&str> = Mutant::all().map(Mutant::name).collect();
        let known = || {
            format!(
                "Unknown mutant {name:?}. Known mutants: {}.",
                names.join(", ")
            )
        };
        Mutant::named(name).map(Some).ok_or_else(known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_exits_with_zero_in_any_position() {
        for args in [
            &["--help"][..],
            &["help"],
            &["swarm", "--help"],
            &["replay", "-h"],
        ] {
            let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
            assert_eq!(dispatch(&args), Ok(0), "{args:?}");
        }
    }
}
