//! Parses the `cluster` table of a scenario file, and the keys that every topic has.

use std::time::Duration;

use super::fields::Fields;
use crate::plan::{ClientsPlan, CompressionPlan, Durability, Plan, Timeouts, TopicPlan};
use crate::runtime::{Buggify, Clock};

/// Builds a plan without clients or faults from the `[cluster]` table.
pub(super) fn base_plan(cluster: &Fields<'_>) -> Result<Plan, String> {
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
    let permille = |key, default| {
        Ok::<u32, String>(cluster.number_in(key, 0..=1_000)?.unwrap_or(default) as u32)
    };
    let brokers = cluster.number_in("brokers", 1..=9)?.unwrap_or(3) as u8;
    let choice = |key, known: &[&str]| match cluster.text(key)? {
        Some(text) if known.contains(&text.as_str()) => Ok(text),
        Some(text) => Err(super::fields::unknown(key, &text, known)),
        None => Ok(known[0].to_owned()),
    };
    let defaults = TopicPlan {
        partitions: 1,
        durability: Durability::Fsync,
        segment_bytes: 16_384,
        retention_ms: None,
        retention_bytes: None,
        deletes_records: false,
        compaction: None,
        replicas: brokers.min(3),
        min_in_sync: brokers.min(2),
        unclean: false,
    };
    let plan = Plan {
        seed: 0,
        brokers,
        timeouts: Timeouts {
            session: time("session", 600)?,
            heartbeat: time("heartbeat", 100)?,
            lag_max: time("lag", 800)?,
        },
        topics: vec![topic(cluster, &defaults)?],
        mqtt: None,
        keyed: None,
        secure: None,
        remote: None,
        upgrade: Default::default(),
        share_group: None,
        settings: Default::default(),
        compression: CompressionPlan {
            segments: choice("segment_compression", &CompressionPlan::SEGMENTS)?,
            delay: time("segment_compression_delay", 0)?,
            cpu_wait: time("packer_cpu_wait", 0)?,
            replication: choice("peer_compression", &CompressionPlan::REPLICATION)?,
        },
        producers: Vec::new(),
        consumers: 0,
        clients: ClientsPlan {
            newest_versions: cluster.flag("newest_versions")?.unwrap_or(false),
            last_fetched_epoch: cluster.flag("last_fetched_epoch")?.unwrap_or(false),
            ..ClientsPlan::default()
        },
        commits: false,
        members: 0,
        recreate: false,
        churn: false,
        measures_latency: false,
        reassigns: false,
        alters_min_isr: false,
        forwards: cluster.flag("forward_writes")?.unwrap_or(false),
        racks: cluster.flag("racks")?.unwrap_or(false),
        sequential_faults: Vec::new(),
        steps: Vec::new(),
        minority_fails: false,
        any_segment: cluster.flag("any_segment")?.unwrap_or(false),
        safety: Duration::ZERO,
        sync_mean: time("sync", 4)?,
        write_back_permille: permille("write_back_permille", 50)?,
        write_back_unit: number("unit", 512)?.max(1),
        cache_reverts,
        short_read_permille: permille("short_read_permille", 20)?,
        half_open,
        slow_net_permille: permille("slow_net_permille", 0)?,
        clocks: clocks(cluster, brokers)?,
        buggify: Buggify {
            fire_permille: permille("buggify_permille", 0)?,
        },
        fetch_version: cluster.number_in("fetch_version", 4..=18)?.unwrap_or(12) as i16,
        sessions: cluster.flag("fetch_sessions")?.unwrap_or(true),
        flush: time("flush", 500)?,
        checkpoint: time("checkpoint", 500)?,
        tail_bytes: number("tail_bytes", 10_000)? as usize,
        unavailability_max: None,
        reseeds: Vec::new(),
        no_faults_after: None,
        mutant: None,
    };
    cluster.done()?;
    Ok(plan)
}

/// The defaults of a `[[topic]]` table: the replication and durability of `t0`, in one partition
/// with small segments that keeps all its records.
pub(crate) fn further_topic(plan: &Plan) -> TopicPlan {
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
pub(crate) fn topic(fields: &Fields<'_>, defaults: &TopicPlan) -> Result<TopicPlan, String> {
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
