//! Scenario files: a story of faults as data, in TOML; `scenarios/README.md` has every key.
//!
//! A scenario must hold under many schedules: each run draws everything that the file leaves open,
//! from the order of tasks to the times of syncs.

mod fields;
mod steps;

use std::time::Duration;

use highwater_sim_disk::Tear;
use kafka_protocol::records::Compression;

use crate::history::Place;
use crate::plan::{Durability, Pace, Plan, ProducerPlan, TopicPlan};
use crate::runtime::{Buggify, Clock};

use fields::Fields;

/// Under how many schedules a scenario runs if it does not say.
const SCHEDULES: u64 = 25;

/// What survives a power loss when a scenario does not say.
const TEAR: Tear = Tear {
    unit: 7,
    keep_percent: 50,
};

/// One scenario.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// What it is about.
    pub title: String,
    /// Under how many schedules it must hold.
    pub schedules: u64,
    /// Rare events of which each must happen under at least one schedule.
    pub sometimes: Vec<String>,
    /// Rare events of which each must happen under every schedule.
    pub always: Vec<String>,
    /// Events of which none may happen, under whichever schedule.
    pub never: Vec<String>,
    plan: Plan,
}

impl Scenario {
    /// Reads a scenario.
    ///
    /// # Errors
    /// What is wrong and where, with the nearest name for one that is unknown.
    pub fn parse(text: &str) -> Result<Self, String> {
        let table: toml::Table = text.parse().map_err(|error| format!("{error}"))?;
        let file = Fields::new("the file", &table);
        let title = file.text("title")?.ok_or("a scenario has a title")?;
        let empty = toml::Table::new();
        let cluster = file.table("cluster")?;
        let mut plan = calm(&cluster.unwrap_or_else(|| Fields::new("cluster", &empty)))?;
        plan.safety = file.time("safety")?.unwrap_or(Duration::from_secs(10));
        plan.producers.clear();
        for client in file.tables("client")? {
            add_client(&mut plan, &client)?;
        }
        for step in file.tables("at")? {
            plan.steps.push(steps::step(&step)?);
        }
        plan.minority_goes = match file.text("heal")?.as_deref() {
            None | Some("all") => false,
            Some("majority") => true,
            Some(other) => return Err(format!("heal = {other:?}: all or majority")),
        };
        plan.steps.sort_by_key(|step| step.at);
        if let Some(late) = plan.steps.iter().find(|step| step.at >= plan.safety) {
            let (at, safety) = (late.at, plan.safety);
            return Err(format!("a step at {at:?} never comes: safety = {safety:?}"));
        }
        let expect = file.table("expect")?;
        if let Some(expect) = &expect {
            plan.standstill_max = expect.time("standstill")?;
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

    /// Its plan under the schedule `seed`.
    pub fn plan(&self, seed: u64) -> Plan {
        Plan {
            seed,
            ..self.plan.clone()
        }
    }
}

/// The plan of a cluster without clients and faults; `cluster` is the table of that name.
fn calm(cluster: &Fields<'_>) -> Result<Plan, String> {
    let half_open = cluster.flag("half_open")?.unwrap_or(false);
    let cache_reverts = match cluster.text("cache")?.as_deref() {
        None | Some("keeps") => false,
        Some("reverts") => true,
        Some(other) => return Err(format!("cache = {other:?}: keeps or reverts")),
    };
    let number = |key, default| Ok::<u64, String>(cluster.number(key)?.unwrap_or(default));
    let time = |key, default| {
        let ms = Duration::from_millis(default);
        Ok::<Duration, String>(cluster.time(key)?.unwrap_or(ms))
    };
    let brokers = number("brokers", 3)? as u8;
    if !(2..=9).contains(&brokers) {
        return Err(format!("brokers = {brokers}: a cluster has 2 to 9"));
    }
    let durability = cluster.text("durability")?;
    let topic = TopicPlan {
        partitions: number("partitions", 1)? as i32,
        durability: match durability.as_deref() {
            None | Some("fsync") => Durability::Fsync,
            Some("replicated") => Durability::Replicated,
            Some(other) => return Err(format!("durability = {other:?}: fsync or replicated")),
        },
        segment_bytes: number("segment_bytes", 16_384)? as u32,
        retention_ms: cluster
            .time("retention")?
            .map(|time| time.as_millis() as u64),
        retention_bytes: cluster.number("retention_bytes")?,
        trims: false,
        replicas: number("replicas", 3)? as u8,
        min_in_sync: number("min_in_sync", 2)? as u8,
        unclean: cluster.flag("unclean")?.unwrap_or(false),
    };
    // The clocks of odd brokers are fast, those of even ones slow.
    let drift = number("drift", 0)? as i64;
    let clock = |node| Clock {
        offset_ms: 0,
        drift_ppm: [-drift, drift][usize::from(node % 2)],
    };
    let plan = Plan {
        seed: 0,
        brokers,
        pace: Pace {
            session: time("session", 600)?,
            heartbeat: time("heartbeat", 100)?,
            lag_max: time("lag", 800)?,
        },
        topics: vec![topic],
        producers: Vec::new(),
        consumers: 0,
        commits: false,
        members: 0,
        recreate: false,
        churn: false,
        moves: false,
        rules: false,
        forwards: cluster.flag("forward_writes")?.unwrap_or(false),
        racks: cluster.flag("racks")?.unwrap_or(false),
        strikes: Vec::new(),
        steps: Vec::new(),
        minority_goes: false,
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
        standstill_max: None,
        mutant: None,
    };
    cluster.done()?;
    Ok(plan)
}

fn add_client(plan: &mut Plan, client: &Fields<'_>) -> Result<(), String> {
    let kind = client.text("kind")?.ok_or("a client has a kind")?;
    // Read only for kinds that may come several times: elsewhere it is an unknown key.
    let count = || client.number("count").map(|count| count.unwrap_or(1));
    match kind.as_str() {
        "producer" => {
            let idempotent = client.flag("idempotent")?.unwrap_or(true);
            let acks = client.text("acks")?;
            let acks_all = match acks.as_deref() {
                None | Some("all") => true,
                Some("leader") if !idempotent => false,
                Some("leader") => {
                    return Err("an idempotent producer has acks = \"all\"".to_owned());
                }
                Some(other) => return Err(format!("acks = {other:?}: all or leader")),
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
        "commits" => plan.commits = true,
        "group" => plan.members += count()? as u16,
        "admin" => plan.churn = true,
        "moves" => plan.moves = true,
        "rules" => plan.rules = true,
        "recreate" => plan.recreate = true,
        "trim" => plan.topics[0].trims = true,
        other => {
            let kinds = [
                "producer", "consumer", "commits", "group", "admin", "recreate", "trim", "moves",
                "rules",
            ];
            return Err(fields::unknown("client", other, &kinds));
        }
    }
    client.done()
}

/// The partition that `text` names, such as `t0-2`.
fn place(text: &str) -> Result<Place, String> {
    Place::parse(text)
        .ok_or_else(|| format!("{text:?} is no partition: there are t0-0, t0-1 and so on"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn an_unknown_key_is_refused_with_the_nearest_one() {
        let text = "title = \"a\"\n[[at]]\nt = \"1s\"\ndo = \"kill\"\nnode = 1\ndwon = \"1s\"";
        let error = Scenario::parse(text).expect_err("dwon is no key");
        assert!(
            error.contains("\"dwon\"") && error.contains("\"down\""),
            "{error}"
        );
        let text = "title = \"a\"\n[[at]]\nt = \"1s\"\ndo = \"kil\"\nnode = 1";
        let error = Scenario::parse(text).expect_err("kil is nothing that happens");
        assert!(error.contains("\"kill\""), "{error}");
    }

    #[test]
    fn every_scenario_of_the_repository_can_be_read() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios");
        let mut count = 0;
        for file in std::fs::read_dir(folder).expect("the folder is there") {
            let path = file.expect("it can be listed").path();
            if path
                .extension()
                .is_some_and(|extension| extension == "toml")
            {
                let text = std::fs::read_to_string(&path).expect("it can be read");
                let scenario = Scenario::parse(&text);
                assert!(scenario.is_ok(), "{}: {scenario:?}", path.display());
                count += 1;
            }
        }
        assert!(count >= 12, "{count} scenarios");
    }

    /// Everything in the source files of `folder`.
    fn sources(folder: &Path) -> String {
        let files = std::fs::read_dir(folder).expect("the folder is there");
        let paths = files.map(|file| file.expect("it can be listed").path());
        let texts = paths.map(|path| match path.extension() {
            _ if path.is_dir() => sources(&path),
            Some(rs) if rs == "rs" => std::fs::read_to_string(&path).expect("it can be read"),
            _ => String::new(),
        });
        texts.collect()
    }

    #[test]
    fn what_must_never_happen_could() {
        // An event that neither the engine nor a client marks would pass as one that never happens.
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let code = sources(&root.join("engine")) + &sources(&root.join("sim/src/workload"));
        let files = std::fs::read_dir(root.join("scenarios")).expect("the folder is there");
        let paths = files.map(|file| file.expect("it can be listed").path());
        let mut count = 0;
        for path in paths.filter(|path| path.extension().is_some_and(|one| one == "toml")) {
            let text = std::fs::read_to_string(&path).expect("it can be read");
            for event in Scenario::parse(&text).expect("it is valid").never {
                let is_marked = code.contains(&format!("\"{event}\""));
                assert!(is_marked, "{}: nobody marks {event:?}", path.display());
                count += 1;
            }
        }
        assert!(count > 0, "no scenario says what must never happen");
    }
}
