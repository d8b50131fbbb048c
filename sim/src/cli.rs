//! The command line of `highwater-sim`.

use std::process::ExitCode;

use crate::mutant::Mutant;
use crate::plan::CLUSTER_SEEDS;
use crate::report::line;
use crate::run::Options;
use crate::{doctor, hunt, report, run, swarm};

const HELP: &str = "\
highwater-sim: brokers in simulated worlds, seed by seed

  highwater-sim swarm --seeds N [--cluster] [--first S] [--jobs J] [--mutant NAME]
      Runs N seeds from S on (default 1, with --cluster 1000000), J at a time (default: one a CPU).
      Seeds below 1000000 draw a broker of its own, the others a cluster.
  highwater-sim replay --seed S [--mutant NAME] [--quiet]
      Repeats one seed and prints every event.
  highwater-sim run FILE... [--schedule N] [--mutant NAME] [--trace]
      Runs scenarios under each of their schedules, or under one; --trace prints every event.
  highwater-sim doctor [--seed S]
      Checks that this build simulates, and that a lone broker and a cluster repeat, here and in another
      process. Where they do not, it prints the first event that differs.
  highwater-sim mutants [--quick] [--jobs J]
      Plants one bug after the other; each must be found by one schedule of its scenario, which must be
      clean without it. --quick takes the latter for granted.

Exit codes: 0 clean, 1 a property broke, 2 wrong usage, 3 a seed does not repeat,
5 a rare event never happened in a large batch, or in a scenario that is about it.";

/// Runs the command line; `args` without the program's name.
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
    let (command, rest) = args.split_first().ok_or("What shall it do?")?;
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
                    "Seeds of clusters begin at {first}: --first {asked} is a lone broker's."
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
            // Must be the last line: runs of one seed in different processes are compared by it.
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
        other => Err(format!("There is no command {other:?}.")),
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
                .map_err(|_| format!("--{name} {value:?}: no number."))
        };
        self.value(name).map(parse).transpose()
    }

    /// How many runs at a time.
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
                "There is no mutant {name:?}; there are {}.",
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
    fn help_is_no_wrong_usage_wherever_it_is_asked() {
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
