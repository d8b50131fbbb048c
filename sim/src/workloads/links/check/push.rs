//! The destination of a push link has each committed record of the source: unchanged, in order, and once.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_admin::links::{LinkStatus, PartitionLinkStatus};
use highwater_record::partition_for_key;
use highwater_types::LinkProgress;

use super::{count_judged, describe};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, MQTT_TOPIC_NAME, ReadRecord};
use crate::run::Run;
use crate::workloads::links::ledger::{CommittedLog, Kind};
use crate::workloads::links::operator::is_oversized;
use crate::workloads::links::pair::{LINK, Pair, ledger_of, metadata_of};
use crate::workloads::links::plan::LinkStep;
use crate::workloads::links::topics::{SHORT, consume, key_of, partition_count, prefix_of};

const ORIGIN: &str = "highwater.origin";
const OFFSET: &str = "highwater.offset";
const PATH: &str = "highwater.path";

const INTEGRITY: &str =
    "pushed records: each is a committed record of the source, with its origin and offset";
const LOOPS: &str = "link loops: no record returns to a cluster that it has left";
const COUNTS: &str = "link counts: missed and skipped records are counted exactly";

/// The time in which a link that has caught up stores its positions.
const STORE_LIMIT: Duration = Duration::from_secs(10);

/// A record at the destination.
struct Arrival {
    partition: i32,
    record: ReadRecord,
    source_offset: i64,
}

/// One partition of the source, and what has arrived of it.
struct Pushed<'a> {
    pair: &'a Pair,
    /// As `topic-index`.
    name: String,
    index: u32,
    log: &'a CommittedLog,
    /// The records as consumers get them, where that differs from `log`.
    consumed: BTreeMap<i64, ReadRecord>,
    /// By partition of the destination, and then in its order.
    arrivals: Vec<Arrival>,
    remote_partition_count: i32,
    /// The values of [`ORIGIN`] and [`PATH`].
    origin: String,
    path: String,
}

/// Checks the link of `source`, which has caught up.
pub(super) async fn check(
    pair: &Pair,
    source: &Rc<Run>,
    status: &LinkStatus,
) -> Result<(), Failure> {
    let (destination, cluster_id) = (
        pair.opposite(source),
        metadata_of(source).cluster_id().to_string(),
    );
    await_stored_positions(source, status).await?;
    let mut arrivals = read_destination(destination, &cluster_id).await?;
    for reported in status.partitions() {
        let (topic, index) = (reported.topic.as_str(), reported.partition);
        let mut consumed = BTreeMap::new();
        if topic == MQTT_TOPIC_NAME {
            let records = consume(source, (topic, index as i32)).await?.records;
            consumed.extend(records.into_iter().map(|record| (record.offset, record)));
        }
        let remote_topic = format!("{}{topic}", prefix_of(pair, source));
        let (ledger, key) = (ledger_of(source), key_of(source, (topic, index as i32)));
        let key = key.expect("no pushed topic is deleted");
        let origin = format!("{cluster_id}/{topic}/{index}/{}", key.topic);
        let pushed = Pushed {
            pair,
            name: format!("{topic}-{index}"),
            index,
            log: &ledger.logs[&key],
            consumed,
            arrivals: arrivals
                .remove(&(remote_topic.clone(), origin.clone()))
                .unwrap_or_default(),
            remote_partition_count: partition_count(destination, &remote_topic),
            origin,
            path: format!("{remote_topic}:{cluster_id}"),
        };
        pushed
            .check(reported)
            .map_err(|failure| source.locate(failure))?;
    }
    match arrivals.pop_first() {
        Some(((topic, origin), _)) => Err(Failure::safety(
            INTEGRITY,
            format!("{topic} has a record from {origin}"),
        )),
        None => Ok(()),
    }
}

async fn await_stored_positions(run: &Run, status: &LinkStatus) -> Result<(), Failure> {
    let stored = |topic: &str, index: u32| {
        let (state, key) = (metadata_of(run), key_of(run, (topic, index as i32))?);
        match &state
            .links()
            .progress(state.links().named(LINK)?.id, key)?
            .progress
        {
            LinkProgress::Push(progress) => Some(progress.position),
            LinkProgress::Pull(_) => None,
        }
    };
    let behind = || {
        status
            .partitions()
            .find(|one| stored(&one.topic, one.partition).unwrap_or_default() < one.position)
    };
    exec::wait(STORE_LIMIT, behind)
        .await
        .map_or(Ok(()), |partition| {
            let what = format!(
                "{}, but that is not stored after {STORE_LIMIT:?}",
                describe(partition)
            );
            Err(run.locate(Failure::liveness(
                "push position: it is stored within seconds",
                what,
            )))
        })
}

/// The records that a link has written to the cluster, by their topic there and their origin.
async fn read_destination(
    run: &Rc<Run>,
    source_id: &str,
) -> Result<BTreeMap<(String, String), Vec<Arrival>>, Failure> {
    let mut arrivals = BTreeMap::<_, Vec<_>>::new();
    let state = metadata_of(run);
    for topic in state.topics().filter(|topic| !topic.internal) {
        for partition in 0..topic.partitions.len() as i32 {
            let records = consume(run, (&topic.name, partition)).await?.records;
            for record in records
                .into_iter()
                .filter(|record| was_pushed_to(&topic.name, record))
            {
                let origin = header(&record, ORIGIN).unwrap_or_default();
                if !origin.starts_with(source_id) {
                    return Err(run.locate(Failure::safety(
                        LOOPS,
                        format!("{}-{partition} has {record}", topic.name),
                    )));
                }
                let source_offset = header(&record, OFFSET)
                    .and_then(|text| text.parse().ok())
                    .unwrap_or(-1);
                let arrival = Arrival {
                    partition,
                    record,
                    source_offset,
                };
                arrivals
                    .entry((topic.name.to_string(), origin))
                    .or_default()
                    .push(arrival);
            }
        }
    }
    Ok(arrivals)
}

fn header(record: &ReadRecord, name: &str) -> Option<String> {
    let (_, value) = record.headers.iter().rfind(|(other, _)| other == name)?;
    Some(String::from_utf8_lossy(value.as_ref()?).into_owned())
}

fn was_pushed_to(topic: &str, record: &ReadRecord) -> bool {
    header(record, PATH).is_some_and(|path| path.starts_with(&format!("{topic}:")))
}

impl Pushed<'_> {
    fn check(&self, reported: &PartitionLinkStatus) -> Result<(), Failure> {
        self.arrivals
            .iter()
            .try_for_each(|arrival| self.check_content(arrival))?;
        let mut copies = BTreeMap::<i64, Vec<i32>>::new();
        for arrival in &self.arrivals {
            copies
                .entry(arrival.source_offset)
                .or_default()
                .push(arrival.partition);
        }
        self.check_order(&copies)?;
        self.check_repeats(&copies)?;
        self.check_losses(&copies, reported)
    }

    fn check_content(&self, arrival: &Arrival) -> Result<(), Failure> {
        let (offset, record, name) = (arrival.source_offset, &arrival.record, &self.name);
        let failure = |property, what: String| {
            Err(Failure::safety(
                property,
                format!(
                    "the destination has {record} in partition {}, but {what}",
                    arrival.partition
                ),
            ))
        };
        let entry = match self.log.entries.get(&offset) {
            Some(entry) if entry.kind == Kind::Committed => entry,
            Some(entry) => {
                return failure(
                    INTEGRITY,
                    format!("offset {offset} of {name} is: {:?}", entry.kind),
                );
            }
            None if (0..self.log.start).contains(&offset) => return Ok(()),
            None => return failure(INTEGRITY, format!("{name} has no offset {offset}")),
        };
        let mut expected = self.consumed.get(&offset).unwrap_or(&entry.record).clone();
        // Only a consumer gets the fields of an MQTT message as headers, and the budget has deleted this one.
        if &*self.log.topic == MQTT_TOPIC_NAME && !self.consumed.contains_key(&offset) {
            expected.headers.clone_from(&record.headers);
            expected.headers.retain(|(name, _)| name != PATH);
        }
        if was_pushed_to(&self.log.topic, &expected) {
            return failure(
                LOOPS,
                format!("{name} got that record from the destination"),
            );
        }
        let mut path = self.path.clone();
        if &*self.log.topic == MQTT_TOPIC_NAME {
            let [key, value] =
                [&record.key, &record.value].map(|it| it.clone().unwrap_or_default());
            path += &format!(
                ",#{:08x}",
                highwater_record::crc::crc32c(&[key, value].concat())
            );
        }
        let added = [
            (ORIGIN, self.origin.clone()),
            (OFFSET, offset.to_string()),
            (PATH, path),
        ];
        expected
            .headers
            .retain(|(name, _)| ![ORIGIN, OFFSET, PATH].contains(&name.as_str()));
        expected
            .headers
            .extend(added.map(|(name, value)| (name.to_owned(), Some(Bytes::from(value)))));
        expected.offset = record.offset;
        if expected != *record {
            return failure(INTEGRITY, format!("it should have {expected}"));
        }
        let plan = &self.pair.plan;
        let may_grow = plan.has_step(LinkStep::AddRemotePartition)
            || plan.has_step(LinkStep::AddPartition) && self.pair.linking().count() > 1;
        let last = self.remote_partition_count as u32;
        let is_placed = (if may_grow { 1 } else { last }..=last).any(|count| {
            let partition = record.key.as_ref().map_or(self.index % count, |key| {
                partition_for_key(key, count as usize)
            });
            partition == arrival.partition as u32
        });
        if !is_placed {
            let property =
                "pushed records: the key, or else the source partition, selects the partition";
            return failure(
                property,
                format!("it is from {name}, and the topic has {last} partitions"),
            );
        }
        Ok(())
    }

    /// A record that was repeated into a new partition has no known first occurrence.
    fn check_order(&self, copies: &BTreeMap<i64, Vec<i32>>) -> Result<(), Failure> {
        let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
        for Arrival {
            partition,
            record,
            source_offset,
        } in &self.arrivals
        {
            if !seen.insert(source_offset)
                || copies[source_offset].iter().any(|other| other != partition)
            {
                continue;
            }
            if let Some(before) = last
                .insert((partition, &record.key), source_offset)
                .filter(|before| *before > source_offset)
            {
                let what = format!(
                    "offset {source_offset} of {} arrived after offset {before}, as {record}",
                    self.name
                );
                return Err(Failure::safety(
                    "pushed order: the records of a key arrive in order",
                    what,
                ));
            }
        }
        Ok(())
    }

    fn check_repeats(&self, copies: &BTreeMap<i64, Vec<i32>>) -> Result<(), Failure> {
        let exemptions = &self.pair.here.exemptions;
        let is_changed = self.log.start > 0
            && (self.pair.linking())
                .any(|run| run.marks.count("link.push-inherited-batch-changed") > 0);
        for (offset, partitions) in copies.iter().filter(|(_, partitions)| partitions.len() > 1) {
            let causes = [
                (Exemption::LinkFailedOver, *offset < self.log.failover_end),
                (
                    Exemption::LinkBatchDeleted,
                    is_changed && *offset < self.log.transfer_end,
                ),
                (
                    Exemption::LinkProducerExpired,
                    self.pair.plan.expires_producers
                        && *offset < self.log.unanswered.0.max(self.log.transfer_end),
                ),
            ];
            if !causes
                .into_iter()
                .any(|(exemption, applies)| exemptions.excuses(exemption, applies))
            {
                let property =
                    "pushed once: a record repeats only after a crash or a failover at the source";
                let what = format!(
                    "offset {offset} of {} arrived {} times",
                    self.name,
                    partitions.len()
                );
                return Err(Failure::safety(property, what));
            }
        }
        Ok(())
    }

    fn check_losses(
        &self,
        copies: &BTreeMap<i64, Vec<i32>>,
        reported: &PartitionLinkStatus,
    ) -> Result<(), Failure> {
        let (name, start) = (&self.name, self.log.start);
        let (mut deleted, mut oversized) = (0, 0);
        for record in self.log.committed().map(|entry| &entry.record) {
            if was_pushed_to(&self.log.topic, record) {
                self.pair.mark("workload.link-loop-ended");
            } else if is_oversized(record) {
                oversized += 1;
            } else if !copies.contains_key(&record.offset) {
                if record.offset >= start {
                    let property = "no loss in a push link: every committed record arrives";
                    return Err(Failure::safety(
                        property,
                        format!("{name} has {record}, which the destination lacks"),
                    ));
                }
                // Only this topic has a limit of its own, and gets DeleteRecords requests.
                if !self.log.topic.ends_with(SHORT) {
                    return Err(Failure::safety(
                        "default limits delete nothing that a push link waits for",
                        format!("{name} has deleted {record}, which the destination lacks"),
                    ));
                }
                self.pair.mark("workload.link-push-missed");
                deleted += 1;
            }
        }
        count_judged(self.pair, copies.len(), deleted);
        let (missed, skipped) = (reported.missed_count, reported.skipped_count);
        // A new leader counts all deleted offsets above the stored position.
        let is_known = |offset: &&i64| **offset >= self.log.failover_end.max(self.log.transfer_end);
        let missed_max = start as u64
            - copies
                .range(..start)
                .map(|(offset, _)| offset)
                .filter(is_known)
                .count() as u64;
        if skipped != oversized || !(deleted as u64..=missed_max).contains(&missed) {
            let what = format!(
                "{name} reports {missed} missed and {skipped} skipped, but {deleted} to {missed_max} were missed \
                 and {oversized} rejected"
            );
            return Err(Failure::safety(COUNTS, what));
        }
        Ok(())
    }
}
