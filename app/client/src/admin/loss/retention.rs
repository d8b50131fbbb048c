//! The records that a topic loses when its effective settings change.

use std::collections::{BTreeMap, BTreeSet};

use highwater_metadata::settings::{Configs, Source};

use super::broker_levels::BrokerLevels;
use super::{Change, CheckError, count, limit};
use crate::kafka::{Client, ClientError, Cluster, Config, ConfigResource, OffsetSpec, Topic};
use crate::units::duration_text;
use crate::units::setting::to_readable;

/// The topic keys that can lose records.
pub(super) const KEYS: [&str; 8] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "remote.storage.enable",
    "retention.budget.enable",
    "retention.bytes",
    "retention.ms",
    "unclean.leader.election.enable",
];

pub(super) const BUDGET: &str = "mqtt.retention.bytes";

/// Only a user who may describe all topics is told that this one does not exist.
const UNUSED_TOPIC: &str = "highwater-describe-check";

/// The effective values of [`KEYS`]. A limit that does not apply is `u64::MAX`.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Retention {
    ms: u64,
    bytes: u64,
    compaction_lag_ms: u64,
    tombstone_ms: u64,
    is_in_budget: bool,
    is_tiered: bool,
    is_unclean: bool,
}

impl Retention {
    fn new(levels: &BrokerLevels, overrides: &Configs) -> Self {
        let get = |key| levels.layers().topic_value(key, overrides);
        let has = |policy| {
            get("cleanup.policy")
                .value
                .split(',')
                .any(|it| it == policy)
        };
        let limit_of = |policy, key| {
            if has(policy) {
                limit(&get(key).value)
            } else {
                u64::MAX
            }
        };
        let flag = |key| get(key).value == "true";
        Self {
            ms: limit_of("delete", "retention.ms"),
            bytes: limit_of("delete", "retention.bytes"),
            compaction_lag_ms: limit_of("compact", "min.compaction.lag.ms"),
            tombstone_ms: limit_of("compact", "delete.retention.ms"),
            is_in_budget: has("delete")
                && flag("retention.budget.enable")
                && get("retention.bytes").source == Source::Default,
            is_tiered: flag("remote.storage.enable"),
            is_unclean: flag("unclean.leader.election.enable"),
        }
    }

    /// The budget removes only the local copy of tiered records.
    fn loses_to_budget(self) -> bool {
        self.is_in_budget && !self.is_tiered
    }

    /// The ways in which `self` deletes records that `before` keeps.
    fn causes(self, before: Self) -> Vec<Cause> {
        let compacts_more = self.compaction_lag_ms < before.compaction_lag_ms;
        let all = [
            (self.ms < before.ms).then_some(Cause::Age(self.ms)),
            (self.bytes < before.bytes).then_some(Cause::Size(self.bytes)),
            compacts_more.then_some(Cause::Compaction),
            (self.tombstone_ms < before.tombstone_ms && !compacts_more)
                .then_some(Cause::Tombstones(self.tombstone_ms)),
            (self.loses_to_budget() && !before.loses_to_budget()).then_some(Cause::Budget),
            (self.is_tiered && self.is_in_budget && !before.is_in_budget)
                .then_some(Cause::Displacement),
            (before.is_tiered && !self.is_tiered).then_some(Cause::TierDeletion),
            (self.is_unclean && !before.is_unclean).then_some(Cause::UncleanElection),
        ];
        all.into_iter().flatten().collect()
    }
}

#[derive(Clone, Copy)]
enum Cause {
    Age(u64),
    Size(u64),
    Compaction,
    Tombstones(u64),
    Budget,
    /// A tiered topic joins the budget.
    Displacement,
    TierDeletion,
    UncleanElection,
}

/// Whether the retention budget limits the topic that has the settings `configs`.
#[must_use]
pub fn is_in_budget(configs: &[Config]) -> bool {
    Retention::new(&BrokerLevels::default(), &effective(configs)).is_in_budget
}

/// What writing an unlimited amount to the topic `name` would lose.
pub fn of_writing(client: &mut Client, name: &str) -> Vec<String> {
    let configs = &match client.configs(ConfigResource::Topic(name)) {
        Ok(configs) => configs,
        Err(error) if error.is_unknown_topic() => return Vec::new(),
        Err(error) => return vec![format!("New records may displace older ones: {error}")],
    };
    let retention = Retention::new(&BrokerLevels::default(), &effective(configs));
    let mut losses = Vec::new();
    if retention.is_in_budget {
        losses.push(format!(
            "Topic {name:?} shares the retention budget. Beyond {BUDGET}, new records displace the \
             oldest ones of the topics in it."
        ));
    } else if retention.bytes < u64::MAX {
        let held = Records::of(client, name).before(OffsetSpec::End);
        losses.extend((held != Some(0)).then(|| {
            format!(
                "Topic {name:?} has {}, which new records displace beyond retention.bytes.",
                records_text(held)
            )
        }));
    }
    losses
}

/// What `retention.ms` and `retention.bytes` delete from the topic `name`, once they begin to apply.
pub(super) fn of_own_limits(client: &mut Client, name: &str) -> Vec<String> {
    let retention = match client.configs(ConfigResource::Topic(name)) {
        Ok(configs) => Retention::new(&BrokerLevels::default(), &effective(&configs)),
        Err(error) => return vec![format!("Retention may delete records of {name:?}: {error}")],
    };
    let has_expired =
        retention.ms < u64::MAX && Records::of(client, name).older_than(retention.ms) != Some(0);
    let causes = [
        has_expired.then_some(Cause::Age(retention.ms)),
        (retention.bytes < u64::MAX).then_some(Cause::Size(retention.bytes)),
    ];
    describe(
        client,
        name,
        retention,
        &Vec::from_iter(causes.into_iter().flatten()),
    )
}

pub(super) fn of_topic(
    client: &mut Client,
    name: &str,
    changes: &[Change],
) -> Result<Vec<String>, CheckError> {
    let configs = client.configs(ConfigResource::Topic(name))?;
    let (own, mut values) = (overrides(&configs), effective(&configs));
    let before = Retention::new(&BrokerLevels::default(), &values);
    // The brokers' settings need a right on the cluster, so they are read only if they matter.
    let mut needs_defaults = false;
    for (key, value) in changes {
        match value {
            Some(value) => drop(values.insert(key.clone(), value.clone())),
            None if own.contains_key(key) => needs_defaults |= values.remove(key).is_some(),
            None => {}
        }
    }
    let defaults = if needs_defaults {
        BrokerLevels::fetch(client)?
    } else {
        vec![BrokerLevels::default()]
    };
    let mut losses = BTreeSet::new();
    for levels in &defaults {
        let causes = Retention::new(levels, &values).causes(before);
        losses.extend(describe(client, name, before, &causes));
    }
    Ok(Vec::from_iter(losses))
}

pub(super) fn of_defaults(
    client: &mut Client,
    before: &BrokerLevels,
    after: &BrokerLevels,
) -> Result<Vec<String>, ClientError> {
    let defaults =
        |levels: &BrokerLevels| KEYS.map(|key| levels.layers().topic_value(key, &Configs::new()));
    let budget = lowered_budget(&before.value(BUDGET), &after.value(BUDGET));
    let mut losses = Vec::new();
    if defaults(before) == defaults(after) && budget.is_none() {
        return Ok(losses);
    }
    if client
        .topic(UNUSED_TOPIC, false)
        .is_err_and(|it| it.is_denied())
    {
        losses.push(
            "Topics that you may not describe were not checked, and may lose records.".to_owned(),
        );
    }
    let mut cluster = client.cluster()?;
    let mut in_budget = BTreeMap::new();
    for name in cluster.topics.keys() {
        let own = overrides(&client.configs(ConfigResource::Topic(name))?);
        let [old, new] = [before, after].map(|it| Retention::new(it, &own));
        losses.extend(describe(client, name, old, &new.causes(old)));
        in_budget.extend(new.is_in_budget.then(|| (name.clone(), new)));
    }
    cluster
        .topics
        .retain(|name, _| in_budget.contains_key(name));
    if budget.is_some_and(|bytes| may_exceed(client, &cluster, bytes)) {
        for (name, retention) in in_budget.iter().filter(|(_, it)| it.loses_to_budget()) {
            losses.extend(describe(client, name, *retention, &[Cause::Budget]));
        }
    }
    Ok(losses)
}

/// A lower bound of the budget `new`, if that may be below `old`. An empty value is the default,
/// which depends on the size of each broker's volume.
pub(super) fn lowered_budget(old: &str, new: &str) -> Option<u64> {
    let bytes = if new.is_empty() { 0 } else { limit(new) };
    (old != new && bytes < limit(old)).then_some(bytes)
}

/// Whether the replicas of the topics of `cluster` may take more than `bytes` on any broker.
pub(super) fn may_exceed(client: &mut Client, cluster: &Cluster, bytes: u64) -> bool {
    let sizes = client.sizes(cluster);
    let mut used = BTreeMap::<i32, u64>::new();
    for topic in cluster.topics.values() {
        for partition in &topic.partitions {
            let Some(size) = sizes.of_partition(topic, partition.index) else {
                return true;
            };
            for broker in &partition.replicas {
                *used.entry(*broker).or_default() += size;
            }
        }
    }
    used.values().any(|it| *it > bytes)
}

/// The values that are set on the topic itself.
fn overrides(configs: &[Config]) -> Configs {
    values(configs.iter().filter(|it| it.source == "topic"))
}

/// The effective values as overrides. Any override of `retention.bytes` would disable the budget.
fn effective(configs: &[Config]) -> Configs {
    values(
        configs
            .iter()
            .filter(|it| it.name != "retention.bytes" || it.source != "default"),
    )
}

fn values<'a>(configs: impl Iterator<Item = &'a Config>) -> Configs {
    configs
        .filter_map(|it| Some((it.name.clone(), it.value.clone()?)))
        .collect()
}

/// One sentence for each of `causes` that affects a record of the topic `name`.
fn describe(client: &mut Client, name: &str, before: Retention, causes: &[Cause]) -> Vec<String> {
    if causes.is_empty() {
        return Vec::new();
    }
    let mut records = Records::of(client, name);
    let held = records.before(OffsetSpec::End);
    if held == Some(0) {
        return Vec::new();
    }
    // Compaction leaves offsets without records.
    let bound = if held.is_some() && before.compaction_lag_ms < u64::MAX {
        "up to "
    } else {
        ""
    };
    let effects = causes.iter().filter_map(|it| records.effect(*it, before));
    Vec::from_iter(
        effects.map(|it| format!("Topic {name:?} has {bound}{}. {it}.", records_text(held))),
    )
}

fn records_text(number: Option<u64>) -> String {
    number.map_or("an unknown number of records".to_owned(), |it| {
        count(it, "record")
    })
}

/// Measures the records of one topic. `None` is an unknown amount.
struct Records<'a> {
    client: &'a mut Client,
    metadata: Option<(Cluster, Topic)>,
}

impl<'a> Records<'a> {
    fn of(client: &'a mut Client, name: &str) -> Self {
        let metadata = client.topic(name, false).ok();
        Self { client, metadata }
    }

    fn older_than(&mut self, ms: u64) -> Option<u64> {
        let now_ms = jiff::Timestamp::now().as_millisecond();
        self.before(OffsetSpec::AtTime(
            now_ms.saturating_sub(ms.cast_signed()).max(0),
        ))
    }

    /// What `cause` does to the records; `None` if it deletes none.
    fn effect(&mut self, cause: Cause, before: Retention) -> Option<String> {
        Some(match cause {
            Cause::Age(ms) => {
                let (expired, ms) = (records_text(self.older_than(ms)), ms.cast_signed());
                format!(
                    "Retention deletes them at the age of {}, which is already reached by {expired}",
                    duration_text(ms)
                )
            }
            Cause::Size(bytes) => {
                // DescribeLogDirs omits the bytes in the object store, and packed segments can be far
                // smaller than the producers' batches, which the limit counts.
                let amount = match self.bytes_beyond(bytes).filter(|_| !before.is_tiered) {
                    Some(0) | None => String::new(),
                    Some(excess @ ..0x100_0000) => {
                        format!(", now about {} KiB", excess.div_ceil(1 << 10))
                    }
                    Some(excess) => format!(", now about {} MiB", excess >> 20),
                };
                let bytes = to_readable("retention.bytes", &bytes.to_string());
                format!("Each partition loses its oldest beyond retention.bytes={bytes}{amount}")
            }
            Cause::Compaction => {
                "Compaction keeps only the newest of each key, and none without a key".to_owned()
            }
            Cause::Tombstones(ms) => format!(
                "Its tombstones are deleted after {}",
                duration_text(ms.cast_signed())
            ),
            Cause::Budget => format!(
                "Its oldest, or those of other topics in the retention budget, are deleted while \
                 these topics exceed {BUDGET}"
            ),
            Cause::Displacement => {
                format!("They count against {BUDGET}, beyond which other topics lose their oldest")
            }
            Cause::TierDeletion => match self.before(OffsetSpec::LocalStart) {
                Some(0) => return None,
                tiered => format!(
                    "Those that are only in the object store are deleted: {}",
                    records_text(tiered)
                ),
            },
            Cause::UncleanElection => {
                let is_single =
                    |topic: &Topic| topic.partitions.iter().all(|it| it.replicas.len() == 1);
                if self.metadata.as_ref().is_some_and(|(_, it)| is_single(it)) {
                    return None;
                }
                "An unclean election loses those that the new leader lacks".to_owned()
            }
        })
    }

    /// The number of offsets from the log start to `spec`, in all partitions.
    fn before(&mut self, spec: OffsetSpec) -> Option<u64> {
        let (cluster, topic) = self.metadata.as_ref()?;
        let mut sum = |spec| {
            let offsets = self.client.known_offsets(cluster, topic, spec).ok()?;
            (offsets.len() == topic.partitions.len()).then(|| offsets.values().sum::<i64>())
        };
        let start = sum(OffsetSpec::Start)?;
        u64::try_from(sum(spec)? - start).ok()
    }

    /// The bytes by which the partitions exceed `limit`.
    fn bytes_beyond(&mut self, limit: u64) -> Option<u64> {
        let (cluster, topic) = self.metadata.as_ref()?;
        let sizes = self.client.sizes(cluster);
        let partitions = topic.partitions.iter();
        partitions
            .map(|it| Some(sizes.of_partition(topic, it.index)?.saturating_sub(limit)))
            .sum()
    }
}
