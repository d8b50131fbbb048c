//! Scenario files: fault schedules written in TOML. `scenarios/README.md` documents every key.
//!
//! A scenario must pass under many schedules. Each run randomizes everything that the file leaves
//! unspecified, from task order to fsync latency.

mod fields;
mod keyed;
mod mqtt;
mod steps;

use std::time::Duration;

use highwater_sim_disk::Tear;
use kafka_protocol::records::Compression;

use crate::history::TopicPartition;
use crate::plan::{Durability, Plan, ProducerPlan, Timeouts, TopicPlan};
use crate::runtime::{Buggify, Clock};

use fields::Fields;

/// The default number of schedules.
const SCHEDULES: u64 = 25;

/// The default for which unsynced data survives a power loss.
const TEAR: Tear = Tear {
    unit: 7,
    keep_percent: 50,
};

/// A parsed scenario file.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// A one-line description.
    pub title: String,
    /// Number of schedules under which the scenario must pass.
    pub schedules: u64,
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
        let mut plan = base_plan(&cluster.unwrap_or_else(|| Fields::new("cluster", &empty)))?;
        plan.safety = file.time("safety")?.unwrap_or(Duration::from_secs(10));
        plan.producers.clear();
        for topic in file.tables("topic")? {
            keyed::add_topic(&mut plan, &topic)?;
        }
        for client in file.tables("client")? {
            add_client(&mut plan, &client)?;
        }
        if let Some(mqtt) = &mut plan.mqtt {
            // `mqtt.messages` takes the place of `t0`.
            mqtt.topic = plan.topics.remove(0);
        }
        for step in file.tables("at")? {
            plan.steps.push(steps::step(&step)?);
        }
        plan.minority_fails = match file.text("heal")?.as_deref() {
            None | Some("all") => false,
            Some("majority") => true,
            Some(other) => return Err(format!("heal = {other:?}: expected all or majority")),
        };
        plan.steps.sort_by_key(|step| step.at);
        if let Some(late) = plan.steps.iter().find(|step| step.at >= plan.safety) {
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
            sometimes: events("sometimes")?,
            always: events("always")?,
            never: events("never")?,
            plan,
        };
        expect.map_or(Ok(()), |expect| expect.done())?;
        file.done()?;
        Ok(scenario)
    }

    /// The scenario's plan for the schedule `seed`.
    pub fn plan(&self, seed: u64) -> Plan {
        Plan {
            seed,
            ..self.plan.clone()
        }
    }
}

/// Builds a plan without clients or faults from the `[cluster]` table.
fn base_plan(cluster: &Fields<'_>) -> Result<Plan, String> {
    let half_open = cluster.flag("half_open")?.unwrap_or(false);
    let cache_reverts = match cluster.text("cache")?.as_deref() {
        None | Some("keeps") => false,
        Some("reverts") => true,
        Some(other) => return Err(format!("cache = {other:?}: expected keeps or reverts")),
    };
    let number = |key, default| Ok::<u64, String>(cluster.number(key)?.unwrap_or(default));
    let time = |key, default| {
        let ms = Duration::from_millis(default);
        Ok::<Duration, String>(cluster.time(key)?.unwrap_or(ms))
    };
    let brokers = number("brokers", 3)? as u8;
    if !(2..=9).contains(&brokers) {
        return Err(format!("brokers = {brokers}: expected 2 to 9"));
    }
    let durability = cluster.text("durability")?;
    let topic = TopicPlan {
        partitions: number("partitions", 1)? as i32,
        durability: match durability.as_deref() {
            None | Some("fsync") => Durability::Fsync,
            Some("replicated") => Durability::Replicated,
            Some(other) => {
                return Err(format!(
                    "durability = {other:?}: expected fsync or replicated"
                ));
            }
        },
        segment_bytes: number("segment_bytes", 16_384)? as u32,
        retention_ms: cluster
            .time("retention")?
            .map(|time| time.as_millis() as u64),
        retention_bytes: cluster.number("retention_bytes")?,
        deletes_records: false,
        compaction: None,
        replicas: number("replicas", 3)? as u8,
        min_in_sync: number("min_isr", 2)? as u8,
        unclean: cluster.flag("unclean")?.unwrap_or(false),
    };
    // Odd-numbered brokers get fast clocks, even-numbered ones slow clocks.
    let drift = number("drift", 0)? as i64;
    let clock = |node| Clock {
        offset_ms: 0,
        drift_ppm: [-drift, drift][usize::from(node % 2)],
    };
    let plan = Plan {
        seed: 0,
        brokers,
        timeouts: Timeouts {
            session: time("session", 600)?,
            heartbeat: time("heartbeat", 100)?,
            lag_max: time("lag", 800)?,
        },
        topics: vec![topic],
        mqtt: None,
        keyed: None,
        producers: Vec::new(),
        consumers: 0,
        commits: false,
        members: 0,
        recreate: false,
        churn: false,
        reassigns: false,
        alters_min_isr: false,
        forwards: cluster.flag("forward_writes")?.unwrap_or(false),
        racks: cluster.flag("racks")?.unwrap_or(false),
        sequential_faults: Vec::new(),
        steps: Vec::new(),
        minority_fails: false,
        any_segment: false,
        safety: Duration::ZERO,
        sync_mean: time("sync", 4)?,
        write_back_permille: 50,
        write_back_unit: number("unit", 512)?.max(1),
        cache_reverts,
        short_read_permille: 20,
        half_open,
        slow_net_permille: 0,
        clocks: (1..=brokers).map(clock).collect(),
        buggify: Buggify::default(),
        fetch_version: 12,
        sessions: true,
        flush: time("flush", 500)?,
        checkpoint: Duration::from_millis(500),
        tail_bytes: 10_000,
        unavailability_max: None,
        mutant: None,
    };
    cluster.done()?;
    Ok(plan)
}

fn add_client(plan: &mut Plan, client: &Fields<'_>) -> Result<(), String> {
    let kind = client.text("kind")?.ok_or("a client needs a kind")?;
    // Read only for client kinds that can have several instances. For the others, `count` is an
    // unknown key.
    let count = || client.number("count").map(|count| count.unwrap_or(1));
    match kind.as_str() {
        "producer" => {
            let idempotent = client.flag("idempotent")?.unwrap_or(true);
            let acks = client.text("acks")?;
            let acks_all = match acks.as_deref() {
                None | Some("all") => true,
                Some("leader") if !idempotent => false,
                Some("leader") => {
                    return Err("an idempotent producer requires acks = \"all\"".to_owned());
                }
                Some(other) => return Err(format!("acks = {other:?}: expected all or leader")),
            };
            let pause_max = client.time("pause")?.unwrap_or(Duration::from_millis(60));
            let producer = ProducerPlan {
                idempotent,
                batch_max: client.number("batch")?.unwrap_or(3),
                value_max: client.number("bytes")?.unwrap_or(100),
                pause_max,
                window: client.number("window")?.unwrap_or(3) as usize,
                version: 9,
                codec: Compression::None,
                acks_all,
            };
            let all = std::iter::repeat_n(producer, count()? as usize);
            plan.producers.extend(all);
        }
        "consumer" => plan.consumers += count()? as u16,
        "mqtt" => mqtt::add_clients(plan, client)?,
        "commits" => plan.commits = true,
        "group" => plan.members += count()? as u16,
        "admin" => plan.churn = true,
        "reassign" => plan.reassigns = true,
        "alter-min-isr" => plan.alters_min_isr = true,
        "recreate" => plan.recreate = true,
        "delete-records" => plan.topics[0].deletes_records = true,
        kind if keyed::CLIENTS.contains(&kind) => keyed::add_clients(plan, kind, client)?,
        other => {
            let kinds = [
                "producer",
                "consumer",
                "mqtt",
                "commits",
                "group",
                "admin",
                "recreate",
                "delete-records",
                "reassign",
                "alter-min-isr",
            ];
            let kinds = [&kinds[..], &keyed::CLIENTS].concat();
            return Err(fields::unknown("client", other, &kinds));
        }
    }
    client.done()
}

/// Parses a partition name such as `t0-2`.
fn parse_partition(text: &str) -> Result<TopicPartition, String> {
    TopicPartition::parse(text).ok_or_else(|| {
        format!("{text:?} is not a partition: expected t0-0, mqtt.messages-1 or similar")
    })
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
        let code = sources(&root.join("engine")) + &sources(&root.join("sim/src/workload"));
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
