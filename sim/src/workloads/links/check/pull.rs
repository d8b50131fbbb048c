//! A mirror has the topics of its source, and each committed record at the same offset.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_metadata::state::Topic;
use highwater_testbed::ClientError;
use highwater_types::{StateKind, TopicIdPartition};

use super::{FOLLOW_LIMIT, count_judged};
use crate::client::direct::DirectClient;
use crate::exec;
use crate::history::{Failure, MQTT_TOPIC_NAME, ReadRecord};
use crate::workloads::links::ledger::{self, CommittedLog, Kind};
use crate::workloads::links::pair::{Pair, ledger_of, metadata_of, persist};
use crate::workloads::links::topics::{
    CHANGED_SETTING, Consumed, ORDERS, SHORT, TABLE, consume, leader_of,
};
use crate::workloads::links::writers::{LOCAL_KEY, write_locally};
use crate::workloads::links::{groups, mqtt, omitted, operator, share};

const INTEGRITY: &str =
    "mirrored records: each is the committed record that the source has at its offset";
const COMPLETE: &str = "no loss in a pull link: every committed record is copied";
const FOLLOWS: &str =
    "mirrored topics: partitions, settings and the log start offset follow the source";

/// The settings that a link copies.
const COPIED_SETTINGS: [&str; 4] = [
    "cleanup.policy",
    "delete.retention.ms",
    "retention.bytes",
    "retention.ms",
];

/// Checks a link that has caught up, or was promoted.
pub(super) async fn check(pair: &Pair) -> Result<(), Failure> {
    let is_promoted = pair.state().is_promoted.get();
    let limit = if is_promoted {
        Duration::ZERO
    } else {
        FOLLOW_LIMIT
    };
    // The records of a topic can be compared only once it exists.
    check_kind(pair, StateKind::TopicSettings, limit).await?;
    for kind in StateKind::ALL {
        check_kind(pair, kind, limit).await?;
    }
    if is_promoted {
        let client = DirectClient::new(&pair.here, "intruder");
        persist(
            &pair.here,
            "a write after the promotion",
            async || -> Result<(), ClientError> {
                client.succeeded(write_locally(&pair.here, client.leader((ORDERS, 0))?.0).await?)
            },
        )
        .await?;
    }
    Ok(())
}

/// Checks that the mirror has the source's state of one `kind` within `limit`, or says that it has not.
async fn check_kind(pair: &Pair, kind: StateKind, limit: Duration) -> Result<(), Failure> {
    match kind {
        StateKind::Records => {
            let state = metadata_of(&pair.here);
            for topic in state.topics().filter(|topic| is_selected(pair, topic)) {
                for index in 0..topic.partitions.len() as u32 {
                    check_partition(pair, topic, index).await?;
                }
            }
            Ok(())
        }
        // The check of the records finds an aborted one that is copied, and a committed one that is not.
        StateKind::Transactions => Ok(()),
        StateKind::Deletions => check_keys(pair).await,
        StateKind::TopicSettings => {
            let what = exec::wait(limit, || find_difference(pair).err()).await;
            what.map_or(Ok(()), |what| Err(Failure::liveness(FOLLOWS, what)))
        }
        StateKind::GroupOffsets => groups::check_offsets(pair, limit).await,
        StateKind::GroupSettings => share::check_settings(pair, limit).await,
        StateKind::ShareGroups => share::check_starts(pair, limit).await,
        StateKind::RetainedMessages if pair.plan.mqtt => mqtt::check_subscribers(pair).await,
        StateKind::RetainedMessages => Ok(()),
        StateKind::Sessions
        | StateKind::Users
        | StateKind::Acls
        | StateKind::Quotas
        | StateKind::MappingRules
        | StateKind::Bridges
        | StateKind::Links
        | StateKind::BrokerSettings => omitted::check(pair, kind).await,
    }
}

/// Checks that the compacted topic has no key that the source has deleted.
async fn check_keys(pair: &Pair) -> Result<(), Failure> {
    let records = consume(&pair.here, (TABLE, 0)).await?.records;
    let newest = BTreeMap::from_iter(records.iter().map(|record| (&record.key, record)));
    ledger::update(pair);
    let source = ledger_of(&pair.other);
    let logs = source.logs.values().filter(|log| log.topic == TABLE);
    let committed = logs.flat_map(CommittedLog::committed).map(|it| &it.record);
    for tombstone in committed.filter(|record| record.value.is_none()) {
        if let Some(kept) = newest.get(&tombstone.key)
            && kept.offset < tombstone.offset
            && kept.value.is_some()
        {
            let property = "mirrored deletions: a key that the source has deleted is deleted here";
            let what = format!("{TABLE}-0 keeps {kept}, despite {tombstone}");
            return Err(Failure::safety(property, what));
        }
    }
    Ok(())
}

fn is_selected(pair: &Pair, topic: &Topic) -> bool {
    operator::definition(pair, &pair.here, 0).selects_topic(&topic.name)
}

/// A promotion does not wait for settings and deletions.
fn find_difference(pair: &Pair) -> Result<(), String> {
    let (plan, is_promoted) = (&pair.plan, pair.state().is_promoted.get());
    let (source, mirror) = (metadata_of(&pair.other), metadata_of(&pair.here));
    for topic in source.topics().filter(|topic| is_selected(pair, topic)) {
        let name = &*topic.name;
        let copy = mirror
            .topic(name)
            .ok_or_else(|| format!("{name} is not mirrored"))?;
        if copy.partitions.len() != topic.partitions.len() {
            return Err(format!(
                "{name} has {} of {} partitions",
                copy.partitions.len(),
                topic.partitions.len()
            ));
        }
        if copy.configs.contains_key("min.insync.replicas") {
            return Err(format!("{name} has the source's min.insync.replicas"));
        }
        for key in COPIED_SETTINGS {
            let mut expected = topic.configs.get(key).cloned();
            if (name, key) == (ORDERS, CHANGED_SETTING.0) {
                expected = match (plan.follows_settings, is_promoted) {
                    (false, _) => Some(CHANGED_SETTING.1.to_string()),
                    (true, is_promoted) => expected.filter(|_| !is_promoted),
                };
            }
            if let Some(value) = expected.filter(|value| copy.configs.get(key) != Some(value)) {
                return Err(format!("{name} lacks {key}={value}"));
            }
        }
    }
    let [source, mirror] = [&pair.other, &pair.here]
        .map(|run| leader_of(run, (SHORT, 0)).map(|leader| leader.offsets().start.wire()));
    if plan.follows_deletions && !is_promoted && mirror < source {
        return Err(format!(
            "{SHORT}-0 starts at {}, and at the source at {}",
            mirror.unwrap_or(-1),
            source.unwrap_or(-1)
        ));
    }
    Ok(())
}

async fn check_partition(pair: &Pair, topic: &Topic, index: u32) -> Result<(), Failure> {
    let (partition, name) = (
        (&*topic.name, index as i32),
        format!("{}-{index}", topic.name),
    );
    let mut consumed = consume(&pair.here, partition).await?;
    // A late request may have been accepted after the promotion.
    while pair.state().is_promoted.get()
        && consumed.records.pop_if(|record| is_local(record)).is_some()
    {
        consumed.end -= 1;
    }
    // The source's ledger lacks the topics of its plan, and the headers of MQTT messages.
    if partition.0 == MQTT_TOPIC_NAME || pair.other.plan.partition(partition.0, index).is_some() {
        let source = consume(&pair.other, partition).await?;
        count_judged(pair, source.records.len(), 0);
        return check_equal(&name, &source, &consumed);
    }
    ledger::update(pair);
    let mirrored = Mirrored::new(pair, TopicIdPartition::new(topic.id, index), name);
    mirrored.with_logs(|source, mirror| {
        mirrored.check_copies(source, mirror, consumed.end)?;
        mirrored.check_consumed(source, mirror, &consumed)?;
        mirrored.check_losses(source, mirror, &consumed)
    })
}

fn is_local(record: &ReadRecord) -> bool {
    record.key.as_deref() == Some(LOCAL_KEY.as_bytes())
}

fn check_equal(name: &str, source: &Consumed, mirror: &Consumed) -> Result<(), Failure> {
    if let Some((original, copy)) = source
        .records
        .iter()
        .zip(&mirror.records)
        .find(|(original, copy)| original != copy)
    {
        return Err(Failure::safety(
            INTEGRITY,
            format!("{name} has {copy}, and the source {original}"),
        ));
    }
    if (source.records.len(), source.end) != (mirror.records.len(), mirror.end) {
        let [source, mirror] = [source, mirror]
            .map(|log| format!("{} records up to offset {}", log.records.len(), log.end));
        return Err(Failure::safety(
            COMPLETE,
            format!("{name} has {mirror}, and the source {source}"),
        ));
    }
    Ok(())
}

/// A mirrored partition.
pub(super) struct Mirrored<'a> {
    pair: &'a Pair,
    key: TopicIdPartition,
    name: String,
}

impl<'a> Mirrored<'a> {
    pub fn new(pair: &'a Pair, key: TopicIdPartition, name: String) -> Self {
        Self { pair, key, name }
    }

    /// Calls `check` with the ledgers of the source's partition and of this one.
    pub fn with_logs(
        &self,
        check: impl FnOnce(&CommittedLog, &CommittedLog) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (source, mirror) = (ledger_of(&self.pair.other), ledger_of(&self.pair.here));
        let source_id = mirror.mirrors.get(&self.key.topic);
        let source = source_id.and_then(|id| {
            source
                .logs
                .get(&TopicIdPartition::new(*id, self.key.partition))
        });
        match source.zip(mirror.logs.get(&self.key)) {
            Some((source, mirror)) => check(source, mirror),
            None => Err(Failure::safety(
                FOLLOWS,
                format!("{} has no source", self.name),
            )),
        }
    }

    /// Checks each record that the mirror has ever had below `end`.
    pub fn check_copies(
        &self,
        source: &CommittedLog,
        mirror: &CommittedLog,
        end: i64,
    ) -> Result<(), Failure> {
        for (offset, copy) in mirror.entries.range(..end) {
            let what = match source.entries.get(offset) {
                _ if copy.has_producer || copy.kind != Kind::Committed => {
                    "it has a producer id".to_owned()
                }
                Some(original) if original.kind != Kind::Committed => {
                    format!("at the source it is: {:?}", original.kind)
                }
                Some(original) if original.record != copy.record => {
                    format!("the source has {}", original.record)
                }
                Some(original) if original.has_append_time != copy.has_append_time => {
                    "its timestamp type has changed".to_owned()
                }
                Some(_) => continue,
                None if self.is_unobserved(source, &copy.record) => continue,
                None => "the source has no such record".to_owned(),
            };
            return Err(Failure::safety(
                INTEGRITY,
                format!("{} has {}, but {what}", self.name, copy.record),
            ));
        }
        Ok(())
    }

    /// Whether the source may have deleted `record`, or its whole topic, before the ledger saw it.
    fn is_unobserved(&self, source: &CommittedLog, record: &ReadRecord) -> bool {
        if record.offset < source.end {
            return record.offset < source.start || source.topic == TABLE;
        }
        let ledger = ledger_of(&self.pair.other);
        let mut known = ledger.logs.values().flat_map(|log| log.entries.values());
        self.is_source_deleted() && known.all(|entry| entry.record.headers != record.headers)
    }

    fn is_source_deleted(&self) -> bool {
        let source_id = ledger_of(&self.pair.here).mirrors[&self.key.topic];
        metadata_of(&self.pair.other)
            .topic_by_id(source_id)
            .is_none()
    }

    /// Consumers get what the mirror has stored, and only deletions that follow the source take it away.
    fn check_consumed(
        &self,
        source: &CommittedLog,
        mirror: &CommittedLog,
        consumed: &Consumed,
    ) -> Result<(), Failure> {
        let (plan, name) = (&self.pair.plan, &self.name);
        if consumed.end != source.end && !self.is_source_deleted() {
            let what = format!(
                "{name} ends at {}, and the source at {}",
                consumed.end, source.end
            );
            return Err(Failure::safety(COMPLETE, what));
        }
        let has_own_retention =
            !plan.follows_source_retention() || self.pair.state().is_promoted.get();
        let start_max = match (
            source.topic == SHORT && plan.retention.is_some() && has_own_retention,
            plan.follows_deletions,
        ) {
            (true, _) => i64::MAX,
            (false, true) => source.start,
            // The log may start where the copy began.
            (false, false) => mirror
                .entries
                .keys()
                .next()
                .map_or(source.start, |first| source.start.min(*first)),
        };
        if consumed.start > start_max {
            return Err(Failure::safety(
                FOLLOWS,
                format!("{name} starts at {}, not at {start_max}", consumed.start),
            ));
        }
        let is_changed = |record: &&ReadRecord| {
            mirror
                .entries
                .get(&record.offset)
                .is_none_or(|stored| stored.record != **record)
        };
        match consumed.records.iter().find(is_changed) {
            Some(record) => Err(Failure::safety(
                INTEGRITY,
                format!("a consumer of {name} gets {record}, which was not stored"),
            )),
            None => Ok(()),
        }
    }

    fn check_losses(
        &self,
        source: &CommittedLog,
        mirror: &CommittedLog,
        consumed: &Consumed,
    ) -> Result<(), Failure> {
        let name = &self.name;
        let newest = BTreeMap::from_iter(
            source
                .committed()
                .map(|entry| (&entry.record.key, entry.record.offset)),
        );
        let may_be_compacted = |record: &ReadRecord| {
            source.topic == TABLE && (record.value.is_none() || newest[&record.key] > record.offset)
        };
        let first_copy = mirror.entries.keys().next().copied().unwrap_or(i64::MAX);
        let (mut judged, mut deleted, mut missed_min) = (0, 0, 0);
        let due = source
            .committed()
            .map(|entry| &entry.record)
            .filter(|record| record.offset < consumed.end);
        for record in due.filter(|record| !may_be_compacted(record)) {
            let offset = record.offset;
            let is_readable = consumed
                .records
                .binary_search_by_key(&offset, |copy| copy.offset)
                .is_ok();
            if is_readable || offset < consumed.start && mirror.entries.contains_key(&offset) {
                judged += 1;
            } else if offset < source.start && !mirror.entries.contains_key(&offset) {
                self.pair.mark("workload.link-pull-missed");
                deleted += 1;
                // Earlier deletions may have preceded the link's first fetch, and the mirror's own
                // retention may have deleted a copy at once.
                let may_be_copied = mirror.unobserved.iter().any(|gap| gap.contains(&offset));
                missed_min += u64::from(offset > first_copy && !may_be_copied);
            } else {
                return Err(Failure::safety(COMPLETE, format!("{name} lacks {record}")));
            }
        }
        count_judged(self.pair, judged, deleted);
        let missed = ledger_of(&self.pair.here)
            .progress
            .get(&self.key)
            .map_or(0, |progress| progress.missed_count);
        let missed_max = source.start as u64 - mirror.entries.range(..source.start).count() as u64;
        if !(missed_min..=missed_max).contains(&missed) {
            let what = format!(
                "{name} reports {missed} missed, but {missed_min} to {missed_max} were missed"
            );
            return Err(Failure::safety(
                "link counts: missed and skipped records are counted exactly",
                what,
            ));
        }
        Ok(())
    }
}
