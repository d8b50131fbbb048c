//! The `mutants` command: checks that the simulator catches each planted bug.

use std::ops::Range;
use std::sync::Mutex;

use serde_json::{Value, json};

use crate::mutant::{Detector, Mutant, ScenarioFile};
use crate::output::{Format, Output};
use crate::plan::{CLUSTER_SEEDS, LINK_SEEDS, Plan, SITE_SEEDS, counted};
use crate::scenario::Scenario;
use crate::simulation;
use crate::simulation::Options;
use crate::swarm::for_each;
use crate::trace::has_struct_dump;

/// How to search for planted bugs.
#[derive(Clone, Copy, Debug)]
pub struct Hunt {
    /// The number of random seeds to try. With `None`, the bug's own detector runs.
    pub swarm: Option<u64>,
    /// Whether to skip the check that the failing seed passes without the bug.
    pub quick: bool,
    /// Number of bugs that are searched for in parallel.
    pub jobs: u64,
}

/// The result of the search for one planted bug.
struct Row {
    mutant: Mutant,
    /// The scenario's name, or `None` for random seeds.
    scenario: Option<&'static str>,
    /// The seeds that the search may try.
    seeds: Range<u64>,
    /// The first failing seed and the violated property, or why the bug was not caught.
    caught: Result<(u64, String), String>,
}

/// Searches for each of `mutants`, prints a table and returns the exit code.
pub fn mutants(mutants: &[Mutant], hunt: Hunt, format: Format) -> u8 {
    let count = mutants.len() as u64;
    let output = Output::with_progress(format, count, "planted bugs");
    let rows = Mutex::new(Vec::new());
    for_each(0..count, hunt.jobs, |nth| {
        let mutant = mutants[nth as usize];
        output.bar().set_message(mutant.name());
        let row = detect(mutant, hunt);
        rows.lock().expect("adding never panics").push((nth, row));
        output.bar().inc(1);
        true
    });
    let mut rows = rows.into_inner().expect("adding never panics");
    rows.sort_by_key(|(nth, _)| *nth);
    let rows: Vec<Row> = rows.into_iter().map(|(_, row)| row).collect();
    output.finish(&rows.iter().map(Row::json).collect());
    let header = ["PLANTED BUG", "RESULT", "SEEDS NEEDED", "RUN", "PROPERTY"].map(str::to_owned);
    let cells = std::iter::once(header).chain(rows.iter().map(Row::cells));
    output.text(&table(&cells.collect::<Vec<_>>()));
    let missed = rows.iter().filter(|row| row.caught.is_err()).count();
    let (planted, caught) = (counted(count, "planted bug"), rows.len() - missed);
    output.text(&format!("{planted}: {caught} caught, {missed} missed"));
    u8::from(missed > 0)
}

/// Prints the name, detector and description of every planted bug.
pub fn list(format: Format) {
    let mut rows = vec![["PLANTED BUG", "DETECTED BY", "DESCRIPTION"].map(str::to_owned)];
    let mut objects = Vec::new();
    for mutant in Mutant::all() {
        let detector = match mutant.detector() {
            Detector::Scenario(file) => format!("{}.toml", file.name),
            Detector::Swarm(seeds) => format!("seeds {} to {}", seeds.start, seeds.end - 1),
        };
        rows.push([mutant.name(), detector.as_str(), mutant.description()].map(str::to_owned));
        objects.push(json!({
            "mutant": mutant.name(),
            "detected_by": detector,
            "description": mutant.description(),
        }));
    }
    let output = Output::new(format);
    output.text(&table(&rows));
    output.finish(&Value::Array(objects));
}

/// Tries seeds until one fails with `mutant`.
fn detect(mutant: Mutant, hunt: Hunt) -> Row {
    let (file, seeds) = match (mutant.detector(), hunt.swarm) {
        (Detector::Scenario(file), None) => (Some(file), 0..0),
        (Detector::Swarm(seeds), None) => (None, seeds),
        (Detector::Swarm(seeds), Some(count)) => (None, seeds.start..seeds.start + count),
        (Detector::Scenario(file), Some(count)) if file.name.starts_with("links/") => {
            (None, LINK_SEEDS..LINK_SEEDS + count)
        }
        (Detector::Scenario(file), Some(count)) if file.name.starts_with("sites/") => {
            (None, SITE_SEEDS..SITE_SEEDS + count)
        }
        // Most bugs in the engine need a cluster. The others are found faster without one.
        (Detector::Scenario(_), Some(count)) => {
            let first = mutant.site().map_or(1, |_| CLUSTER_SEEDS);
            (None, first..first + count)
        }
    };
    let parse = |file: ScenarioFile| Scenario::parse(file.text).expect("a test parses it");
    let scenario = file.map(parse);
    let seeds = scenario.as_ref().map_or(seeds, Scenario::seeds);
    let failure = |seed, mutant| {
        let plan = match &scenario {
            Some(scenario) => scenario.plan(seed),
            None => Plan::draw(seed),
        };
        let print = false;
        simulation::run_plan(plan, Options { print, mutant }).failure
    };
    let mut failures =
        (seeds.clone()).filter_map(|seed| Some((seed, failure(seed, Some(mutant))?)));
    let caught = match failures.next() {
        None => Err("every seed passes".to_owned()),
        Some((seed, _)) if !hunt.quick && failure(seed, None).is_some() => {
            Err(format!("seed {seed} also fails without the bug"))
        }
        Some((_, failure))
            if failure.property != "no panics" && has_struct_dump(&failure.detail) =>
        {
            Err(format!(
                "the checker must write a sentence: {}",
                failure.detail
            ))
        }
        Some((seed, failure)) => Ok((seed, failure.property)),
    };
    Row {
        mutant,
        scenario: file.map(|file| file.name),
        seeds,
        caught,
    }
}

impl Row {
    /// Number of seeds that were run, including the failing one.
    fn seeds_needed(&self) -> Option<u64> {
        let (seed, _) = self.caught.as_ref().ok()?;
        Some(seed - self.seeds.start + 1)
    }

    fn cells(&self) -> [String; 5] {
        let (result, remark) = match &self.caught {
            // The part before the colon is the property's name.
            Ok((_, property)) => ("caught", property.split(':').next().unwrap_or_default()),
            Err(why) => ("MISSED", why.as_str()),
        };
        let needed = self
            .seeds_needed()
            .map_or("-".to_owned(), |n| n.to_string());
        let run = match (self.scenario, &self.caught) {
            (Some(name), _) => format!("{name}.toml"),
            (None, Ok((seed, _))) => format!("seed {seed}"),
            (None, Err(_)) => "-".to_owned(),
        };
        let needed = format!("{needed:>3} of {}", self.seeds.clone().count());
        [self.mutant.name(), result, &needed, &run, remark].map(str::to_owned)
    }

    fn json(&self) -> Value {
        let caught = self.caught.as_ref().ok();
        json!({
            "mutant": self.mutant.name(),
            "caught": caught.is_some(),
            "scenario": self.scenario.map(|name| format!("scenarios/{name}.toml")),
            "seed": caught.map(|(seed, _)| seed),
            "seeds_needed": self.seeds_needed(),
            "seeds_max": self.seeds.clone().count(),
            "property": caught.map(|(_, property)| property),
            "reason": self.caught.as_ref().err(),
        })
    }
}

/// Aligns `rows` in columns.
fn table<const N: usize>(rows: &[[String; N]]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let lines = rows.iter().map(|row| {
        let cells = (0..N).map(|column| format!("{:1$}", row[column], width(column)));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    });
    lines.collect::<Vec<_>>().join("\n")
}
