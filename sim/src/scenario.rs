//! Scenario files: fault schedules written in TOML. `scenarios/README.md` documents every key.
//!
//! A scenario must pass under many schedules. Each run randomizes everything that the file leaves
//! unspecified, from task order to fsync latency.

mod at;
pub(crate) mod cluster;
pub(crate) mod document;
pub(crate) mod fault_keys;
pub(crate) mod fields;
mod key_reader;
mod target;
mod write;

use std::time::Duration;

use highwater_metadata::settings::{SettingsLimits, effective_broker_keys};
use kafka_protocol::messages::ApiKey;

use crate::history::{MQTT_TOPIC, TopicPartition, topic_name};
use crate::plan::{
    Attack, Expiring, ExtraClient, Plan, ProducerPlan, RemotePlan, SecurePlan, ShareGroupPlan,
    ShareMemberPlan, Target, TopicPlan, UpgradePlan,
};
use crate::reseed::Reseed;
use crate::workload::CODECS;
use crate::{groups, keyed, mqtt, share};

pub use document::{Document, Key, Value};
use fields::Fields;

/// The default number of schedules.
const SCHEDULES: u64 = 25;

/// The values of a producer's `codec`, in the order of [`CODECS`].
const CODEC_NAMES: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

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
        let empty = toml::Table::new();
        let cluster = file.table("cluster")?;
        let cluster = cluster.unwrap_or_else(|| Fields::new("cluster", &empty));
        let mut plan = cluster::base_plan(&cluster)?;
        plan.safety = file.time("safety")?.unwrap_or(Duration::from_secs(10));
        let mut mqtt_topic = None;
        for topic in file.tables("topic")? {
            match topic.text("name")? {
                None => keyed::scenario::add_topic(&mut plan, &topic)?,
                Some(name) => add_named_topic(&mut plan, &mut mqtt_topic, &name, &topic)?,
            }
        }
        add_clients(&mut plan, &file)?;
        mqtt::scenario::configure(&mut plan, mqtt_topic, file.table("mqtt")?)?;
        if let Some(settings) = file.table("keyed")? {
            keyed::scenario::configure(&mut plan, &settings)?;
        }
        if let Some(settings) = file.table("consumer_group")? {
            groups::scenario::configure(&mut plan, &settings)?;
        }
        if let Some(settings) = file.table("settings")? {
            add_settings(&mut plan, &settings)?;
        }
        plan.secure = file.table("secure")?.map(|it| secure(&it)).transpose()?;
        plan.remote = file
            .table("remote")?
            .map(|it| RemotePlan::parse(&it))
            .transpose()?;
        if let Some(upgrade) = file.table("upgrade")? {
            plan.upgrade = UpgradePlan::parse(&upgrade)?;
        }
        for step in file.tables("at")? {
            match plan.brokers {
                1 => plan.sequential_faults.push(at::read_sequential(&step)?),
                _ => plan.steps.push(at::read_step(&step)?),
            }
        }
        for reseed in file.tables("reseed")? {
            plan.reseeds.push(Reseed::parse(&reseed)?);
        }
        plan.reseeds.sort_by_key(|reseed| reseed.at);
        plan.minority_fails = match file.text("heal")?.as_deref() {
            None | Some("all") => false,
            Some("majority") => true,
            Some(other) => return Err(format!("heal = {other:?}: expected all or majority")),
        };
        plan.steps.sort_by_key(|step| step.at);
        let allows_late = file.flag("late_faults")?.unwrap_or(false);
        let late = plan.steps.iter().find(|step| step.at >= plan.safety);
        if let Some(late) = late.filter(|_| !allows_late) {
            let (at, safety) = (late.at, plan.safety);
            return Err(format!(
                "the step at {at:?} would never run: safety = {safety:?} ends first"
            ));
        }
        validate(&mut plan)?;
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
        Ok(scenario)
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

/// Rejects a plan that would pass without testing anything, because it names brokers or partitions
/// that it does not have, and one that no broker could pass.
fn validate(plan: &mut Plan) -> Result<(), String> {
    let (brokers, places): (u8, Vec<TopicPartition>) = (plan.brokers, plan.partitions().collect());
    if let Some((_, topic)) = plan.all_topics().find(|(_, one)| one.replicas > brokers) {
        let replicas = topic.replicas;
        return Err(format!("replicas = {replicas}: expected 1 to {brokers}"));
    }
    let is_idempotent = plan.producers.iter().all(|one| one.idempotent)
        && !plan.measures_latency
        && !plan.clients.extra.contains(&ExtraClient::AcksZero);
    if plan.duplicates_requests(ApiKey::Produce) && !is_idempotent {
        let why = "a duplicated Produce request is stored twice unless its producer is idempotent";
        return Err(format!(
            "{why}: remove the other producers and the latency client"
        ));
    }
    for target in plan.targets_mut() {
        match *target {
            Target::Node(node) if !(1..=brokers).contains(&node) => {
                return Err(format!(
                    "there is no broker {node}: expected 1 to {brokers}"
                ));
            }
            Target::Leader(place) | Target::OldLeader(place) | Target::Follower(place)
                if !places.contains(&place) =>
            {
                let all: Vec<String> = places.iter().map(ToString::to_string).collect();
                let all = all.join(", ");
                return Err(format!("{target}: expected one of the partitions {all}"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Adds the topic of a `[[topic]]` table that has a `name`, for the clients that use `t0`.
fn add_named_topic(
    plan: &mut Plan,
    mqtt_topic: &mut Option<TopicPlan>,
    name: &str,
    fields: &Fields<'_>,
) -> Result<(), String> {
    let topic = cluster::topic(fields, &cluster::further_topic(plan))?;
    let (next, mqtt) = (topic_name(plan.topics.len() as u16), topic_name(MQTT_TOPIC));
    if name == next {
        plan.topics.push(topic);
    } else if name == mqtt {
        *mqtt_topic = Some(topic);
    } else {
        return Err(format!("name = {name:?}: expected {next} or {mqtt}"));
    }
    fields.done()
}

fn add_clients(plan: &mut Plan, file: &Fields<'_>) -> Result<(), String> {
    let (mut share_members, empty) = (Vec::new(), toml::Table::new());
    for client in file.tables("client")? {
        match client.text("kind")?.as_deref() {
            Some(share::plan::CLIENT) => share_members.extend(ShareMemberPlan::parse(&client)?),
            _ => add_client(plan, &client)?,
        }
    }
    let settings = file
        .table("share_group")?
        .unwrap_or_else(|| Fields::new("share_group", &empty));
    plan.share_group = ShareGroupPlan::parse(&settings, share_members)?;
    Ok(())
}

fn add_client(plan: &mut Plan, client: &Fields<'_>) -> Result<(), String> {
    let kind = client.text("kind")?.ok_or("a client needs a kind")?;
    // Read only for client kinds that can have several instances. For the others, `count` is an
    // unknown key.
    let count = || client.number("count").map(|count| count.unwrap_or(1));
    if let Some(extra) = ExtraClient::of_kind(&kind) {
        plan.clients.extra.insert(extra);
        return client.done();
    }
    match kind.as_str() {
        "producer" => {
            let idempotent = client.flag("idempotent")?.unwrap_or(true);
            let acks = client.text("acks")?;
            let acks_all = match acks.as_deref() {
                None | Some("all" | "-1") => true,
                Some("leader" | "1") if !idempotent => false,
                Some("leader" | "1") => {
                    return Err("an idempotent producer requires acks = \"all\"".to_owned());
                }
                Some(other) => return Err(format!("acks = {other:?}: expected \"all\" or 1")),
            };
            let pause_max = client.time("pause")?.unwrap_or(Duration::from_millis(60));
            let codec = client.text("codec")?.unwrap_or_else(|| "none".to_owned());
            let nth = CODEC_NAMES.iter().position(|name| *name == codec);
            let nth = nth.ok_or_else(|| fields::unknown("codec", &codec, &CODEC_NAMES))?;
            let producer = ProducerPlan {
                idempotent,
                batch_max: client.number("batch")?.unwrap_or(3),
                value_max: client.number("bytes")?.unwrap_or(100),
                pause_max,
                window: client.number("window")?.unwrap_or(3) as usize,
                version: client.number_in("version", 3..=13)?.unwrap_or(9) as i16,
                codec: CODECS[nth],
                acks_all,
                epoch_bump_percent: client.number_in("epoch_bumps", 0..=100)?.unwrap_or(0) as u32,
                null_percent: client.number_in("nulls", 0..=100)?.unwrap_or(0) as u32,
            };
            if producer.epoch_bump_percent > 0 && !idempotent {
                return Err("epoch_bumps requires an idempotent producer".to_owned());
            }
            let all = std::iter::repeat_n(producer, count()? as usize);
            plan.producers.extend(all);
        }
        "consumer" => plan.consumers += count()? as u16,
        "mqtt" => mqtt::scenario::add_clients(plan, client)?,
        "vanishing" => add_vanishing_clients(plan, client)?,
        "commits" => plan.commits = true,
        "group" => plan.members += count()? as u16,
        groups::scenario::CLIENT => groups::scenario::add_members(plan, client)?,
        "admin" => plan.churn = true,
        "latency" => plan.measures_latency = true,
        "reassign" => plan.reassigns = true,
        "alter-min-isr" => plan.alters_min_isr = true,
        "recreate" => plan.recreate = true,
        "delete-records" => plan.topics[0].deletes_records = true,
        kind if keyed::scenario::CLIENTS.contains(&kind) => {
            keyed::scenario::add_clients(plan, kind, client)?
        }
        other => {
            let kinds = [
                "producer",
                "consumer",
                "mqtt",
                "commits",
                "group",
                groups::scenario::CLIENT,
                share::plan::CLIENT,
                "admin",
                "recreate",
                "delete-records",
                "latency",
                "reassign",
                "alter-min-isr",
                "vanishing",
            ];
            let extra = ExtraClient::ALL.map(ExtraClient::kind);
            let kinds = [&kinds[..], &keyed::scenario::CLIENTS, &extra].concat();
            return Err(fields::unknown("client", other, &kinds));
        }
    }
    client.done()
}

/// Parses the table `settings`.
fn add_settings(plan: &mut Plan, fields: &Fields<'_>) -> Result<(), String> {
    for key in effective_broker_keys() {
        if let Some(value) = fields.text(key.name)? {
            key.check(&value, SettingsLimits::TINY)
                .map_err(|error| error.to_string())?;
            plan.settings.insert(key.name, value);
        }
    }
    fields.done()
}

fn add_vanishing_clients(plan: &mut Plan, client: &Fields<'_>) -> Result<(), String> {
    let names = Vec::from_iter(Expiring::ALL.iter().map(|kind| kind.name()));
    for name in client.texts("leaves")? {
        let at = names.iter().position(|known| *known == name);
        let at = at.ok_or_else(|| fields::unknown("leaves", &name, &names))?;
        plan.clients.vanishing.insert(Expiring::ALL[at]);
    }
    Ok(())
}

/// Parses the table `secure`.
fn secure(fields: &Fields<'_>) -> Result<SecurePlan, String> {
    let attack = |name: &str| {
        let known = Attack::ALL.into_iter().find(|it| it.name() == name);
        known.ok_or_else(|| fields::unknown("secure.greedy", name, &Attack::ALL.map(Attack::name)))
    };
    let plan = SecurePlan {
        greedy: fields.text("greedy")?.as_deref().map(attack).transpose()?,
        pause_max: fields.time("pause")?.unwrap_or(Duration::from_millis(300)),
        reauthentication: fields.time("reauth")?,
        retained_limit: fields.flag("retained_limit")?.unwrap_or(false),
        kafka: fields.flag("kafka")?.unwrap_or(false),
        mqtt: fields.flag("mqtt")?.unwrap_or(false),
        quota: fields.flag("quota")?.unwrap_or(false),
        audit_topic: fields.flag("audit")?.unwrap_or(false),
    };
    fields.done().map(|()| plan)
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
        let mut code = sources(&root.join("engine")) + &sources(&root.join("sim/src/workload"));
        code += &sources(&root.join("sim/src/upgrade"));
        for workload in ["log", "groups", "keyed", "mqtt", "security"] {
            let clients = root.join(format!("sim/src/{workload}/clients"));
            code += &sources(&clients);
            code += &std::fs::read_to_string(clients.with_extension("rs")).expect("it can be read");
        }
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
