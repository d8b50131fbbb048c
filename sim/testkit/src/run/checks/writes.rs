//! Compares what producers and publishers sent with the logs.

use std::collections::{BTreeMap, BTreeSet};

use super::advice::{
    LEAVE_RETRIES_TO_CLIENT, USE_ACKS_ALL, USE_IDEMPOTENCE, USE_QOS_1, USE_REPLICATION,
};
use super::identities::{Identities, Identity};
use super::{Evidence, unacknowledged};
use crate::run::finding::{Finding, Kind, Step, counted, fault_at};
use crate::run::stored::{Position, StoredTopic};
use crate::traffic::{Fingerprint, Mode, Write};

pub(super) fn check(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for write in &evidence.traffic.writes {
        topics.entry(write.topic).or_default().push(write);
    }
    for (id, all) in topics {
        let name = evidence.traffic.topic_names.get(&id).cloned();
        let deleted = name.map(|name| StoredTopic {
            name,
            logs: Vec::new(),
        });
        let Some(topic) = evidence.stored.topics.get(&id).or(deleted.as_ref()) else {
            continue;
        };
        findings.extend(unchecked(topic, &all));
        let owners = owners(topic, &all);
        if topic.is_complete() {
            findings.extend(unacknowledged::check(evidence, topic, &all));
        }
        // By content, the number of stored records that no acknowledgement accounts for.
        let mut unowned = BTreeMap::new();
        for (position, record) in topic.records() {
            if owners
                .get(&position)
                .is_none_or(|it| it.1 != record.content)
            {
                *unowned.entry(record.content).or_default() += 1;
            }
        }
        let mut producers = BTreeMap::<_, Vec<_>>::new();
        // An aborted transaction is meant to lose its records.
        for write in all.iter().filter(|it| !it.is_transactional()) {
            producers.entry(sender(write)).or_default().push(*write);
        }
        for writes in producers.into_values() {
            let producer = Producer {
                evidence,
                topic,
                writes,
            };
            findings.extend(producer.lost(&owners));
            findings.extend(producer.lost_without_ack(&mut unowned));
            if producer.may_have_retried() {
                let identities = Identities::of(&producer.writes);
                let retries = producer.retries(&identities, &all);
                findings.extend(producer.ambiguous(&identities, &retries, &unowned));
                let mut retries = Vec::from_iter(retries.into_values());
                retries.sort_by_key(|it| it.first);
                findings.extend(producer.duplicated(&retries));
                findings.extend(producer.reordered(&retries));
            }
        }
    }
    findings
}

fn unchecked(topic: &StoredTopic, writes: &[&Write]) -> Option<Finding> {
    let write = writes.first().filter(|_| !topic.is_complete())?;
    let name = &topic.name;
    let message =
        format!("wrote to {name}, whose deleted or compacted records were not fully checked");
    let fix =
        "verify them with --check, or do not delete topics or records: each seed has a new cluster";
    Some(Finding::new(Kind::Unchecked, &write.origin, message, fix).with_records(name, Vec::new()))
}

/// For each acknowledged position, the write that has kept it, and the content of its record.
type Owners<'a> = BTreeMap<Position, (&'a Write, u64)>;

/// Of the records that were acknowledged at one offset, at most one was kept. That holds even if
/// they are equal, or if the log no longer has the offset.
fn owners<'a>(topic: &StoredTopic, writes: &[&'a Write]) -> Owners<'a> {
    let mut owners = Owners::new();
    for &write in writes {
        let Some((partition, base)) = position(write) else {
            continue;
        };
        let log = topic.logs.get(partition as usize);
        for (record, offset) in write.records.iter().zip(base..) {
            let stored = log.and_then(|it| it.get(offset)).map(|it| it.content);
            let rank =
                |it: (&Write, u64)| (stored == Some(it.1), it.0.mode != Mode::Plain { acks: 1 });
            let claim = (write, record.content);
            let owner = owners.entry((partition, offset)).or_insert(claim);
            if rank(claim) >= rank(*owner) {
                *owner = claim;
            }
        }
    }
    owners
}

/// Tells producers apart as far as the wire allows.
fn sender(write: &Write) -> impl Ord {
    let settings = match write.mode {
        Mode::Plain { acks } => (Some(acks), None),
        Mode::Mqtt { qos, .. } => (None, Some(qos)),
        Mode::Idempotent | Mode::Transactional { .. } => (None, None),
    };
    (write.origin.incarnation, &write.origin.client, settings)
}

/// The writes of one [`sender`] to one topic; at least one.
struct Producer<'a> {
    evidence: &'a Evidence,
    topic: &'a StoredTopic,
    writes: Vec<&'a Write>,
}

/// A record that was not acknowledged at first, and was acknowledged when it was sent again.
struct Retry {
    /// The indexes of the first write and of the acknowledged one.
    first: usize,
    last: usize,
    copies: Vec<Position>,
    /// How many of the copies other producers may have written.
    foreign_count: usize,
}

impl Producer<'_> {
    fn lost(&self, owners: &Owners<'_>) -> Option<Finding> {
        let mut first = None;
        let mut positions = Vec::new();
        for write in &self.writes {
            let Some((partition, base)) = position(write) else {
                continue;
            };
            let log = self.topic.logs.get(partition as usize);
            for (record, offset) in write.records.iter().zip(base..) {
                let (owner, content) = owners[&(partition, offset)];
                // An idempotent retry is acknowledged with the offset of the original.
                let is_owner = std::ptr::eq(owner, *write)
                    || write.mode == Mode::Idempotent && content == record.content;
                if !is_owner || log.is_some_and(|it| it.has_lost(offset, *record)) {
                    first.get_or_insert(write);
                    positions.push((partition, offset));
                }
            }
        }
        let fix = match first?.mode {
            Mode::Plain { acks: 1 } => USE_ACKS_ALL,
            _ => USE_REPLICATION,
        };
        let records = counted(positions.len(), "record");
        let message = format!("got an acknowledgement for {records} that the log does not have");
        let ack = first?
            .ack
            .map(|ack| Step::new(ack.at, "gets the acknowledgement"));
        let finding = self
            .finding(Kind::Lost, first?, message, fix)
            .with_steps(ack);
        Some(finding.with_records(&self.topic.name, positions))
    }

    /// With acks=0 and QoS 0, the client has reported these records to the application as sent.
    fn lost_without_ack(&self, unowned: &mut BTreeMap<u64, usize>) -> Option<Finding> {
        let mut dropped = Vec::new();
        for &write in self.writes.iter().filter(|write| !write.expects_ack()) {
            // The kit discards the writes that it holds until a kill.
            let kill = self.evidence.kill_of(&write.origin);
            if kill.is_some_and(|kill| kill.start <= write.origin.at) {
                continue;
            }
            for record in &write.records {
                // Such a write is not retried, so each record needs a copy of its own.
                match unowned.get_mut(&record.content) {
                    Some(count) if *count > 0 => *count -= 1,
                    _ => dropped.push(write),
                }
            }
        }
        let first = dropped.first().filter(|_| self.topic.is_complete())?;
        let fix = match first.mode {
            Mode::Mqtt { .. } => USE_QOS_1,
            _ => USE_ACKS_ALL,
        };
        let (name, records) = (&self.topic.name, counted(dropped.len(), "record"));
        let message = format!(
            "sent {records} to {name} without asking for an acknowledgement, and the log does not have them"
        );
        Some(
            self.finding(Kind::Lost, first, message, fix)
                .with_records(name, Vec::new()),
        )
    }

    /// A finding that `write` decides.
    fn finding(&self, kind: Kind, write: &Write, message: String, fix: &'static str) -> Finding {
        let fault = fault_at(&self.evidence.faults, write.origin.at);
        let mut finding = Finding::new(kind, &write.origin, message, fix);
        if kind == Kind::Lost {
            finding.cause =
                Some("the client took the records as sent before they were replicated".to_owned());
        }
        finding
            .with_fault(fault)
            .with_steps([self.evidence.write_step(write)])
            .with_steps(fault.map(Step::of_fault))
    }

    /// Most client libraries keep the timestamp in a retry, and a new send has a new one.
    fn is_identical(&self, retry: &Retry) -> bool {
        let resent = &self.writes[retry.last].records;
        self.writes[retry.first]
            .records
            .iter()
            .any(|record| resent.contains(record))
    }

    fn retry_step(&self, retry: &Retry) -> [Step; 1] {
        [Step::new(
            self.writes[retry.last].origin.at,
            "sends the same again",
        )]
    }

    fn may_have_retried(&self) -> bool {
        self.writes
            .iter()
            .any(|it| it.mode != Mode::Idempotent && !it.is_complete())
    }

    /// Reports a stored and unacknowledged record for which a retry can be neither shown nor excluded.
    fn ambiguous(
        &self,
        identities: &Identities,
        retries: &BTreeMap<Identity, Retry>,
        unowned: &BTreeMap<u64, usize>,
    ) -> Option<Finding> {
        let is_ambiguous = |record: &Fingerprint| {
            identities.recurs(record)
                && unowned.contains_key(&record.content)
                && identities
                    .get(record)
                    .is_none_or(|it| !retries.contains_key(&it))
        };
        let mut failed = self
            .writes
            .iter()
            .filter(|it| it.ack.is_none() && it.partition.is_some());
        let write = failed.find(|it| it.records.iter().any(is_ambiguous))?;
        let name = &self.topic.name;
        let message =
            format!("sent equal records to {name}, so a retry cannot be told from a new record");
        let fix =
            "give each record an id, for example in a header, or count the records with --check";
        Some(
            Finding::new(Kind::Unchecked, &write.origin, message, fix)
                .with_records(name, Vec::new()),
        )
    }

    /// `all` has every write to the topic.
    fn retries(&self, identities: &Identities, all: &[&Write]) -> BTreeMap<Identity, Retry> {
        let mut failed = BTreeMap::new();
        let mut retries = BTreeMap::new();
        for (index, write) in self.writes.iter().enumerate() {
            for id in write.records.iter().filter_map(|it| identities.get(it)) {
                if write.ack.is_none() {
                    failed.entry(id).or_insert(index);
                } else if let Some(first) = failed.remove(&id) {
                    retries.insert(
                        id,
                        Retry {
                            first,
                            last: index,
                            copies: Vec::new(),
                            foreign_count: 0,
                        },
                    );
                }
            }
        }
        for (position, mut record) in self.topic.records() {
            // The headers of an MQTT message are set by the broker.
            if self.writes[0].partition.is_none() {
                record.headers = 0;
            }
            if let Some(id) = identities.get(&record) {
                retries.entry(id).and_modify(|it| it.copies.push(position));
            }
        }
        let foreign = all.iter().filter(|it| sender(it) != sender(self.writes[0]));
        for id in foreign
            .flat_map(|it| &it.records)
            .filter_map(|it| identities.get(it))
        {
            retries.entry(id).and_modify(|it| it.foreign_count += 1);
        }
        retries
    }

    fn duplicated(&self, retries: &[Retry]) -> Option<Finding> {
        let repeated = Vec::from_iter(
            retries
                .iter()
                .filter(|it| it.copies.len() > it.foreign_count + 1),
        );
        let first = self.writes[repeated.first()?.first];
        let (kind, fix) = match first.mode {
            Mode::Mqtt { .. } => (
                Kind::Republished,
                "publish with QoS 2 in a persistent session, or let the subscribers deduplicate",
            ),
            _ => (Kind::Duplicated, USE_IDEMPOTENCE),
        };
        let records = counted(repeated.len(), "record");
        let message = if self.is_identical(repeated[0]) {
            format!("retried {records} that the log already had")
        } else {
            format!(
                "got no acknowledgement for {records}, and sent the same with a new timestamp; the log has both"
            )
        };
        let positions = repeated.iter().flat_map(|it| it.copies.clone()).collect();
        let mut finding = self
            .finding(kind, first, message, fix)
            .with_steps(self.retry_step(repeated[0]))
            .with_records(&self.topic.name, positions);
        finding.records = finding.records.map(|it| format!("{it} (all copies)"));
        Some(finding)
    }

    fn reordered(&self, retries: &[Retry]) -> Option<Finding> {
        let resent = BTreeSet::from_iter(retries.iter().map(|it| it.last));
        let is_overtaken = |retry: &&Retry| {
            // Only one connection proves an order: processes may share a client id.
            let connection = self.writes[retry.first].origin.connection;
            let between = (retry.first + 1..retry.last).filter(|it| !resent.contains(it));
            let mut later = between
                .map(|it| self.writes[it])
                .filter(|it| it.origin.connection == connection);
            later.any(|write| {
                match (position(write), retry.copies.first(), write.records.first()) {
                    (Some((partition, offset)), Some(copy), Some(record)) => {
                        partition == copy.0
                            && offset < copy.1
                            && !self.topic.logs[partition as usize].has_lost(offset, *record)
                    }
                    _ => false,
                }
            })
        };
        let overtaken = Vec::from_iter(retries.iter().filter(is_overtaken));
        // Compaction may have removed a copy that was in order.
        let first = self.writes[overtaken
            .first()
            .filter(|_| self.topic.is_complete())?
            .first];
        let records = counted(overtaken.len(), "record");
        let message =
            format!("retried {records} that the log has behind records that it sent later");
        let (cause, fix) = if self.is_identical(overtaken[0]) {
            (
                "the client library has retried a batch while later ones were in flight",
                "set enable.idempotence=true, or max.in.flight.requests.per.connection=1",
            )
        } else {
            (
                "the failed record was sent again as a new one, with a new timestamp, after later records had gone ahead",
                LEAVE_RETRIES_TO_CLIENT,
            )
        };
        let positions = overtaken.iter().map(|it| it.copies[0]).collect();
        let mut finding = self
            .finding(Kind::Reordered, first, message, fix)
            .with_steps(self.retry_step(overtaken[0]));
        finding.cause = Some(cause.to_owned());
        Some(finding.with_records(&self.topic.name, positions))
    }
}

/// Where the acknowledgement says that the first record is.
pub(super) fn position(write: &Write) -> Option<Position> {
    write.partition.zip(write.ack?.base_offset)
}
