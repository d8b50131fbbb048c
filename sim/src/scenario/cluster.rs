//! Parses the `cluster` table of a scenario file, and the keys that every topic has.

use std::time::Duration;

use crate::history::{KEYED_TOPIC, MQTT_TOPIC, topic_name};
use crate::keys::{Fields, read, unknown};
use crate::plan::{Clock, CompactionPlan, Durability, Plan, TopicPlan};

/// Builds a plan without clients or faults from the `[cluster]` table.
pub(super) fn base_plan(cluster: &Fields<'_>) -> Result<Plan, String> {
    let mut plan: Plan = read(cluster, "")?;
    let brokers = plan.brokers;
    plan.topics = vec![topic(cluster, &TopicPlan::plain(brokers))?];
    plan.clocks = clocks(cluster, brokers)?;
    cluster.done()?;
    Ok(plan)
}

/// The defaults of a `[[topic]]` table: the replication and durability of `t0`, in one partition
/// with small segments that keeps all its records.
fn further_topic(plan: &Plan) -> TopicPlan {
    TopicPlan {
        partitions: 1,
        segment_bytes: 2_048,
        retention_ms: None,
        retention_bytes: None,
        deletes_records: false,
        ..plan.topics[0].clone()
    }
}

/// Parses the settings of a topic. Those that `fields` omits are taken from `defaults`.
fn topic(fields: &Fields<'_>, defaults: &TopicPlan) -> Result<TopicPlan, String> {
    let number = |key, default: u64| Ok::<u64, String>(fields.number(key)?.unwrap_or(default));
    Ok(TopicPlan {
        partitions: number("partitions", defaults.partitions as u64)? as i32,
        durability: match fields.text("durability")?.as_deref() {
            None => defaults.durability,
            Some("fsync") => Durability::Fsync,
            Some("replicated") => Durability::Replicated,
            Some(other) => {
                return Err(format!(
                    "durability = {other:?}: expected fsync or replicated"
                ));
            }
        },
        segment_bytes: number("segment_bytes", defaults.segment_bytes.into())? as u32,
        retention_ms: (fields.time("retention")?).map(|time| time.as_millis() as u64),
        retention_bytes: fields.number("retention_bytes")?,
        deletes_records: fields.flag("delete_records")?.unwrap_or(false),
        compaction: None,
        replicas: number("replicas", defaults.replicas.into())? as u8,
        min_in_sync: number("min_isr", defaults.min_in_sync.into())? as u8,
        unclean: fields.flag("unclean")?.unwrap_or(defaults.unclean),
    })
}

/// Parses the brokers' clocks: one value for each broker, or else `drift`.
fn clocks(cluster: &Fields<'_>, brokers: u8) -> Result<Vec<Clock>, String> {
    let drift = cluster.number("drift")?.unwrap_or(0) as i64;
    let each = |key| match cluster.integers(key)? {
        Some(all) if all.len() != usize::from(brokers) => {
            Err(format!("{key} must have {brokers} values, one a broker"))
        }
        all => Ok(all),
    };
    let (offsets, drifts) = (each("clock_offsets_ms")?, each("clock_drifts_ppm")?);
    let clock = |nth: usize| Clock {
        offset_ms: offsets.as_ref().map_or(0, |all| all[nth]),
        // Odd-numbered brokers get fast clocks, even-numbered ones slow clocks.
        drift_ppm: (drifts.as_ref()).map_or([drift, -drift][nth % 2], |all| all[nth]),
    };
    Ok((0..brokers.into()).map(clock).collect())
}

/// Adds the topic of one `[[topic]]` table to `plan`.
pub(super) fn add_topic(plan: &mut Plan, fields: &Fields<'_>) -> Result<(), String> {
    let Some(name) = fields.text("name")? else {
        return add_keyed_topic(plan, fields);
    };
    let topic = topic(fields, &further_topic(plan))?;
    let [next, mqtt] = [plan.topics.len() as u16, MQTT_TOPIC].map(topic_name);
    if name == next {
        plan.topics.push(topic);
    } else if name == mqtt {
        plan.mqtt_topic = Some(topic);
    } else {
        return Err(format!("name = {name:?}: expected {next} or {mqtt}"));
    }
    fields.done()
}

fn add_keyed_topic(plan: &mut Plan, fields: &Fields<'_>) -> Result<(), String> {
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
        ..topic(fields, &further_topic(plan))?
    };
    if plan.keyed_topics.is_empty() && topic.may_advance_log_start() {
        return Err("the first [[topic]] cannot have retention or delete_records".to_owned());
    }
    let index = match fields.flag("mqtt")? {
        Some(true) if topic.compaction.is_some() || topic.may_advance_log_start() => {
            return Err("a [[topic]] with mqtt = true must keep all its records".to_owned());
        }
        Some(true) => MQTT_TOPIC,
        _ => KEYED_TOPIC + plan.keyed_topics.len() as u16,
    };
    plan.keyed_topics.push((index, topic));
    fields.done()
}
