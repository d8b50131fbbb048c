//! The `timeline` subcommand.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use highwater_timeline::{Micros, Timeline, seconds};

use super::record;
use crate::mutant::Mutant;
use crate::output::line;
use crate::plan::Plan;
use crate::scenario::Scenario;
use crate::simulation::{Options, run_plan};

const EXAMPLES: &str = "\
Examples:
  ./simulate timeline --seed 1000007 -o run.html
  ./simulate timeline scenarios/replication/isolated-leader.toml --mutant leader-commits-alone
  ./simulate timeline --seed 1000007 --partition t0-0 --from 7s --until 12s -o run.svg

The exit code is 0 if the file was written, also for a run that violates a property.
docs/contributors/timeline.md explains the picture.";

#[derive(Args)]
#[command(after_help = EXAMPLES, group(ArgGroup::new("run").required(true).args(["file", "seed"])))]
pub struct TimelineArgs {
    /// The scenario to draw.
    #[arg(value_name = "FILE.toml")]
    file: Option<String>,
    /// The seed to draw.
    #[arg(long)]
    seed: Option<u64>,
    /// The scenario's schedule [default: the first that fails, or else 1].
    #[arg(long, value_name = "N", conflicts_with = "seed")]
    schedule: Option<u64>,
    /// The partition to show, such as t0-1 [default: the violated one, or else the most eventful].
    #[arg(long, value_name = "NAME")]
    partition: Option<String>,
    /// Show the run from this virtual time on, such as 7.5s [default: the steps of the violation].
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    from: Option<Micros>,
    /// Show the run up to this virtual time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<Micros>,
    /// The file to write: an interactive page (.html) or a static image (.svg).
    #[arg(short, long, value_name = "FILE", default_value = "timeline.html")]
    output: PathBuf,
}

impl TimelineArgs {
    /// Runs the seed or scenario with `mutant` and writes its timeline; returns the exit code.
    ///
    /// # Errors
    /// A message for the user: an argument is invalid, or a file cannot be read or written.
    pub fn run(&self, mutant: Option<Mutant>) -> Result<u8, String> {
        let path = self.output.display();
        let render = match self.output.extension().and_then(|text| text.to_str()) {
            Some("html") => Timeline::to_html,
            Some("svg") => Timeline::to_svg,
            _ => return Err(format!("{path}: the output must end in .html or .svg")),
        };
        let mut timeline = self.record(mutant)?;
        if let Some(name) = mutant.map(Mutant::name) {
            timeline.title += &format!(", with the planted bug {name}");
            timeline.command += &format!(" --mutant {name}");
        }
        self.select(&mut timeline)?;
        std::fs::write(&self.output, render(&timeline))
            .map_err(|error| format!("cannot write {path}: {error}"))?;
        line(&match &timeline.violation {
            Some(found) => format!("violated at {}: {}", seconds(found.at), found.property),
            None => "all properties held".to_owned(),
        });
        let name = &timeline.partitions[timeline.selected].name;
        let (from, until) = (seconds(timeline.view.0), seconds(timeline.view.1));
        line(&format!("wrote {path}: {name} from {from} to {until}"));
        Ok(0)
    }

    fn record(&self, mutant: Option<Mutant>) -> Result<Timeline, String> {
        let Some(path) = &self.file else {
            let seed = self.seed.expect("clap requires a file or a seed");
            return Ok(record(Plan::draw(seed), mutant).1);
        };
        let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
        let scenario = Scenario::parse(&text).map_err(|error| format!("{path}: {error}"))?;
        let options = Options {
            mutant,
            ..Options::default()
        };
        let fails = |seed: &u64| run_plan(scenario.plan(*seed), options).failure.is_some();
        let schedule = self.schedule.or_else(|| scenario.seeds().find(fails));
        let schedule = schedule.unwrap_or(scenario.first_schedule);
        let (_, mut timeline) = record(scenario.plan(schedule), mutant);
        let mut title = scenario.title.chars();
        let initial = title.next().into_iter().flat_map(char::to_uppercase);
        timeline.title = initial.chain(title).collect();
        timeline.command = format!("./simulate replay {path} --schedule {schedule}");
        Ok(timeline)
    }

    /// Applies `--partition`, `--from` and `--until`.
    fn select(&self, timeline: &mut Timeline) -> Result<(), String> {
        if let Some(wanted) = &self.partition {
            let names: Vec<&str> = timeline.partitions.iter().map(|one| &*one.name).collect();
            let found = names.iter().position(|name| name == wanted);
            timeline.selected = found.ok_or_else(|| {
                format!(
                    "the run has no partition {wanted}, only {}",
                    names.join(", ")
                )
            })?;
        }
        if self.from.is_none() && self.until.is_none() {
            return Ok(());
        }
        let (start, end) = (timeline.start, timeline.end);
        let from = self.from.unwrap_or(start).max(start);
        let until = self.until.unwrap_or(end).min(end);
        if from >= until {
            let (start, end) = (seconds(start), seconds(end));
            return Err(format!(
                "--from and --until select nothing: the timeline runs from {start} to {end}"
            ));
        }
        timeline.view = (from, until);
        Ok(())
    }
}

/// Parses a time such as `7.5s`, `7500ms` or `7.5`.
fn parse_time(text: &str) -> Result<Micros, &'static str> {
    crate::keys::parse_time(text).map(|it| it.as_micros() as Micros)
}
