//! Parses the keyed workload of a scenario file: the `[[topic]]` tables and their clients.

use std::time::Duration;

use crate::history::{KEYED_TOPIC, MQTT_TOPIC};
use crate::plan::{
    CompactionPlan, KeyedPlan, Plan, ReaderPlan, TRANSACTIONAL_IDS, TopicPlan, TransactionPlan,
    TransactionVersion, WriterPlan,
};
use crate::scenario::cluster;
use crate::scenario::fields::{Fields, unknown};

/// The kinds of clients of the keyed workload.
pub(crate) const CLIENTS: [&str; 4] = [
    "keyed-producer",
    "transactional-producer",
    "committed-consumer",
    "committed-subscriber",
];

/// Adds the topic of one `[[topic]]` table to `plan`. It has no `name`.
pub(crate) fn add_topic(plan: &mut Plan, fields: &Fields<'_>) -> Result<(), String> {
    let compaction = CompactionPlan {
        delete_retention: (fields.time("delete_retention")?).unwrap_or(Duration::from_millis(500)),
        lag_min: fields.time("compaction_lag")?.unwrap_or_default(),
        dirty_percent: fields.number_in("dirty_percent", 0..=100)?.unwrap_or(0),
    };
    let topic = TopicPlan {
        compaction: match fields.text("cleanup")?.as_deref() {
            None | Some("delete") => None,
            Some("compact") => Some(compaction),
            Some(other) => return Err(unknown("cleanup", other, &["delete", "compact"])),
        },
        ..cluster::topic(fields, &cluster::further_topic(plan))?
    };
    let keyed = plan.keyed.get_or_insert_with(|| KeyedPlan {
        topics: Vec::new(),
        writers: Vec::new(),
        readers: Vec::new(),
        subscribers: 0,
        key_count: 10,
        cleaner_backoff: Duration::from_millis(200),
        cleaner_keys: 60,
        internal_segment_bytes: 2_048,
    });
    if keyed.topics.is_empty() && topic.may_advance_log_start() {
        return Err("the first [[topic]] cannot have retention or delete_records".to_owned());
    }
    let index = match fields.flag("mqtt")? {
        Some(true) if topic.compaction.is_some() || topic.may_advance_log_start() => {
            return Err("a [[topic]] with mqtt = true must keep all its records".to_owned());
        }
        Some(true) => MQTT_TOPIC,
        _ => KEYED_TOPIC + keyed.topics.len() as u16,
    };
    keyed.topics.push((index, topic));
    fields.done()
}

/// Applies the `keyed` table to `plan`.
pub(crate) fn configure(plan: &mut Plan, fields: &Fields<'_>) -> Result<(), String> {
    let keyed = plan.keyed.as_mut();
    let keyed = keyed.ok_or("the table keyed needs a [[topic]] without a name")?;
    keyed.key_count = fields.number("keys")?.unwrap_or(keyed.key_count).max(1);
    keyed.cleaner_backoff = (fields.time("cleaner_backoff")?).unwrap_or(keyed.cleaner_backoff);
    keyed.cleaner_keys = fields.number("cleaner_keys")?.unwrap_or(keyed.cleaner_keys);
    if let Some(bytes) = fields.number("internal_segment_bytes")? {
        keyed.internal_segment_bytes = bytes as u32;
    }
    fields.done()
}

/// Adds the clients of one table to `plan`. `kind` is one of [`CLIENTS`].
pub(crate) fn add_clients(plan: &mut Plan, kind: &str, client: &Fields<'_>) -> Result<(), String> {
    let keyed = plan.keyed.as_mut();
    let keyed = keyed.ok_or_else(|| format!("a client of kind {kind:?} needs a [[topic]]"))?;
    for _ in 0..client.number("count")?.unwrap_or(1) {
        match kind {
            "committed-consumer" => keyed.readers.push(ReaderPlan {
                from_followers: client.flag("followers")?.unwrap_or(false),
            }),
            "committed-subscriber" if keyed.topics.iter().all(|one| one.0 != MQTT_TOPIC) => {
                return Err(format!("a {kind} needs a [[topic]] with mqtt = true"));
            }
            "committed-subscriber" => keyed.subscribers += 1,
            _ => {
                let is_transactional = kind == "transactional-producer";
                let transactions = is_transactional.then(|| transactions(keyed, client));
                keyed.writers.push(WriterPlan {
                    transactions: transactions.transpose()?,
                    pause_max: client.time("pause")?.unwrap_or(Duration::from_millis(150)),
                    tombstone_permille: permille(client, "tombstones", 20)?,
                });
            }
        }
    }
    Ok(())
}

fn transactions(keyed: &KeyedPlan, client: &Fields<'_>) -> Result<TransactionPlan, String> {
    let own = keyed.writers.iter().filter_map(|one| one.transactions);
    let id = client.number("id")?.map_or(own.count(), |id| id as usize);
    if id >= TRANSACTIONAL_IDS.len() {
        let count = TRANSACTIONAL_IDS.len();
        return Err(format!("id = {id}: there are {count} transactional ids"));
    }
    Ok(TransactionPlan {
        id,
        version: match client.number("version")? {
            None => None,
            Some(1) => Some(TransactionVersion::V1),
            Some(2) => Some(TransactionVersion::V2),
            Some(other) => return Err(format!("version = {other}: expected 1 or 2")),
        },
        timeout: client.time("timeout")?.unwrap_or(Duration::from_secs(3)),
        open_max: client.time("open")?.unwrap_or(Duration::from_millis(100)),
        abort_permille: permille(client, "aborts", 25)?,
        crash_permille: permille(client, "crashes", 0)?,
        commits_offsets: client.flag("offsets")?.unwrap_or(false),
    })
}

/// Reads a percentage.
fn permille(fields: &Fields<'_>, key: &'static str, default: u64) -> Result<u32, String> {
    Ok(10 * fields.number(key)?.unwrap_or(default).min(100) as u32)
}
