//! Scenario files: fault schedules written in TOML. `scenarios/README.md` documents every key.
//!
//! A scenario must pass under many schedules. Each run randomizes everything that the file leaves
//! unspecified, from task order to fsync latency.

mod at;
pub(crate) mod cluster;
pub(crate) mod document;
mod write;

use std::time::Duration;

use highwater_metadata::settings::{SettingsLimits, effective_broker_keys};

use crate::keys::Fields;
use crate::plan::{Plan, Reseed};
use crate::trace::OTHER_CLUSTERS;
use crate::workloads;

pub use document::{Document, Key};

/// The default number of schedules.
const SCHEDULES: u64 = 25;

/// A parsed scenario file.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// A one-line description.
    pub title: String,
    /// Number of schedules under which the scenario must pass.
    pub schedules: u64,
    /// The seed of the first schedule. The others follow consecutively.
    pub first_schedule: u64,
    /// Coverage events that must each occur under at least one schedule.
    pub sometimes: Vec<String>,
    /// Coverage events that must each occur under every schedule.
    pub always: Vec<String>,
    /// Events that must not occur under any schedule.
    pub never: Vec<String>,
    plan: Plan,
}

impl Scenario {
    /// Parses a scenario.
    ///
    /// # Errors
    /// A message with the problem and its location. For an unknown name it suggests the closest
    /// known one.
    pub fn parse(text: &str) -> Result<Self, String> {
        let table: toml::Table = text.parse().map_err(|error| format!("{error}"))?;
        let file = Fields::new("the file", &table);
        let title = file.text("title")?.ok_or("the scenario has no title")?;
        let safety = file.time("safety")?.unwrap_or(Duration::from_secs(10));
        let mut plan = read_cluster(&file, safety)?;
        for name in OTHER_CLUSTERS {
            if let Some(fields) = file.table(name)? {
                let other = read_cluster(&fields, safety)?;
                fields.done()?;
                validate(&other)?;
                plan.others.push(other);
            }
        }
        plan.remote = file.table("remote")?.map(|it| it.parse()).transpose()?;
        plan.upgrade = file.table_or_empty("upgrade")?.parse()?;
        workloads::parse(&file, &mut plan)?;
        for reseed in file.tables("reseed")? {
            plan.reseeds.push(Reseed::parse(&reseed)?);
        }
        plan.reseeds.sort_by_key(|reseed| reseed.at);
        plan.minority_fails = match file.text("heal")?.as_deref() {
            None | Some("all") => false,
            Some("majority") => true,
            Some(other) => return Err(format!("heal = {other:?}: expected all or majority")),
        };
        let allows_late = file.flag("late_faults")?.unwrap_or(false);
        let late = plan.steps.iter().find(|step| step.at >= plan.safety);
        if let Some(late) = late.filter(|_| !allows_late) {
            let (at, safety) = (late.at, plan.safety);
            return Err(format!(
                "the step at {at:?} would never run: safety = {safety:?} ends first"
            ));
        }
        let expect = file.table("expect")?;
        if let Some(expect) = &expect {
            plan.unavailability_max = expect.time("max_unavailable")?;
        }
        let events = |key| match &expect {
            Some(expect) => expect.texts(key),
            None => Ok(Vec::new()),
        };
        let scenario = Self {
            title,
            schedules: file.number("schedules")?.unwrap_or(SCHEDULES),
            first_schedule: file.number("first_schedule")?.unwrap_or(1),
            sometimes: events("sometimes")?,
            always: events("always")?,
            never: events("never")?,
            plan,
        };
        expect.map_or(Ok(()), |expect| expect.done())?;
        file.done()?;
        validate(&scenario.plan).map(|()| scenario)
    }

    /// Reads and parses the file at `path`.
    ///
    /// # Errors
    /// A message that starts with the path: the file cannot be read, or see [`Scenario::parse`].
    pub fn read(path: &str) -> Result<Self, String> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
        Self::parse(&text).map_err(|error| format!("{path}: {error}"))
    }

    /// The seeds of the scenario's schedules.
    pub fn seeds(&self) -> std::ops::Range<u64> {
        self.first_schedule..self.first_schedule + self.schedules
    }

    /// The scenario's plan for the schedule `seed`.
    pub fn plan(&self, seed: u64) -> Plan {
        Plan {
            seed,
            ..self.plan.clone()
        }
    }
}

/// Parses the brokers, topics, settings and faults of one cluster.
fn read_cluster(fields: &Fields<'_>, safety: Duration) -> Result<Plan, String> {
    let mut plan = cluster::base_plan(&fields.table_or_empty("cluster")?)?;
    plan.safety = safety;
    for topic in fields.tables("topic")? {
        cluster::add_topic(&mut plan, &topic)?;
    }
    add_settings(&mut plan, &fields.table_or_empty("settings")?)?;
    for step in fields.tables("at")? {
        plan.steps.push(at::read_step(&step, plan.brokers)?);
    }
    plan.steps.sort_by_key(|step| step.at);
    Ok(plan)
}

/// Parses the table `settings`.
fn add_settings(plan: &mut Plan, fields: &Fields<'_>) -> Result<(), String> {
    let small_buffers = highwater_metadata::settings::broker_key("testing.memory.kind.bytes");
    for key in effective_broker_keys().chain(small_buffers) {
        if let Some(value) = fields.text(key.name)? {
            key.check(&value, SettingsLimits::TINY)
                .map_err(|error| error.to_string())?;
            plan.settings.insert(key.name, value);
        }
    }
    for (name, _) in crate::plan::KNOBS {
        if let Some(value) = fields.text(name)? {
            let number = value.parse::<u32>();
            number.map_err(|_| format!("{name} = {value}: expected a number"))?;
            plan.settings.insert(name, value);
        }
    }
    fields.done()
}

/// Rejects a plan that names brokers or partitions that it does not have.
fn validate(plan: &Plan) -> Result<(), String> {
    if let Some((_, topic)) = plan.all_topics().find(|(_, it)| it.replicas > plan.brokers) {
        return Err(format!(
            "replicas = {}: expected 1 to {}",
            topic.replicas, plan.brokers
        ));
    }
    plan.clone()
        .targets_mut()
        .try_for_each(|it| plan.check_target(*it))
}
#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    #[test]
    fn an_unknown_key_is_rejected_with_a_suggestion() {
        let text = "title = \"a\"\n[[at]]\nt = \"1s\"\ndo = \"kill\"\nnode = 1\ndwon = \"1s\"";
        let error = Scenario::parse(text).expect_err("dwon is not a key");
        assert!(
            error.contains("\"dwon\"") && error.contains("\"down\""),
            "{error}"
        );
        let text = "title = \"a\"\n[[at]]\nt = \"1s\"\ndo = \"kil\"\nnode = 1";
        let error = Scenario::parse(text).expect_err("kil is not a fault");
        assert!(error.contains("\"kill\""), "{error}");
    }

    #[test]
    fn a_broker_or_partition_that_does_not_exist_is_rejected() {
        let kill =
            |node| format!("title = \"a\"\n[[at]]\nt = \"1s\"\ndo = \"kill\"\nnode = {node}");
        for node in ["0", "4", "\"leader(t0-1)\"", "\"follower(t1-0)\""] {
            assert!(Scenario::parse(&kill(node)).is_err(), "{node}");
        }
        assert!(Scenario::parse(&kill("3")).is_ok());
        assert!(Scenario::parse("title = \"a\"\ncluster = { replicas = 4 }").is_err());
    }

    #[test]
    fn every_scenario_in_the_repository_can_be_written_again() {
        for path in scenario_files() {
            let plan = Scenario::read(&path.to_string_lossy()).expect("it is valid");
            let mut plan = plan.plan(1);
            plan.reseeds.clear();
            let again = Document::of(&plan).plan(1).expect("the document is valid");
            assert_eq!(format!("{again:?}"), format!("{plan:?}"), "{path:?}");
        }
    }

    #[test]
    fn every_scenario_in_the_repository_parses() {
        let mut count = 0;
        for path in scenario_files() {
            let text = std::fs::read_to_string(&path).expect("it can be read");
            let scenario = Scenario::parse(&text);
            assert!(scenario.is_ok(), "{}: {scenario:?}", path.display());
            count += 1;
        }
        assert!(count >= 12, "{count} scenarios");
    }

    /// The concatenated content of all Rust files under `dir`.
    fn sources(dir: &Path) -> String {
        let files = std::fs::read_dir(dir).expect("the directory exists");
        let paths = files.map(|file| file.expect("it can be listed").path());
        let texts = paths.map(|path| match path.extension() {
            _ if path.is_dir() => sources(&path),
            Some(rs) if rs == "rs" => std::fs::read_to_string(&path).expect("it can be read"),
            _ => String::new(),
        });
        texts.collect()
    }

    #[test]
    fn every_forbidden_event_exists_in_the_code() {
        // An event that neither the engine nor a client emits would trivially satisfy `never`.
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let code = [
            "engine",
            "sim/src/client",
            "sim/src/cluster",
            "sim/src/nemesis",
            "sim/src/workloads",
        ]
        .map(|it| sources(&root.join(it)))
        .concat();
        let mut count = 0;
        for path in scenario_files() {
            let text = std::fs::read_to_string(&path).expect("it can be read");
            for event in Scenario::parse(&text).expect("it is valid").never {
                let is_marked = code.contains(&format!("\"{event}\""));
                assert!(is_marked, "{}: no code emits {event:?}", path.display());
                count += 1;
            }
        }
        assert!(count > 0, "no scenario lists a forbidden event");
    }

    /// Every file that matches `scenarios/*/*.toml`.
    fn scenario_files() -> Vec<PathBuf> {
        let list = |dir: PathBuf| {
            let entries = std::fs::read_dir(dir).expect("the directory exists");
            entries.map(|entry| entry.expect("it can be listed").path())
        };
        list(Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios"))
            .filter(|path| path.is_dir())
            .flat_map(list)
            .filter(|path| path.extension().is_some_and(|one| one == "toml"))
            .collect()
    }
}
