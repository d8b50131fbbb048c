//! Finds the record that is most likely missing or repeated, for a check that knows only totals.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::TopicId;

use super::cause::{Cause, RecordHistory};
use super::consumption::Consumption;
use super::{Evidence, advice};
use crate::run::finding::{Finding, Kind, fault_at};
use crate::run::stored::Position;
use crate::traffic::{Mode, Origin, Write};
use crate::world::FaultKind;

type Record = (TopicId, Position);

/// `known` has the findings of the kit.
pub(super) fn of_missing<'a>(evidence: &'a Evidence, known: &[Finding]) -> Option<Cause<'a>> {
    let explain = |record| explain(evidence, record, |history| history.missing(None));
    if let Some(record) = never_delivered(evidence) {
        return Some(explain(record));
    }
    let mut unstored = known
        .iter()
        .filter(|finding| matches!(finding.kind, Kind::Lost | Kind::NotStored | Kind::Unchecked));
    let is_consumer = !evidence.traffic.fetches.is_empty()
        || evidence
            .sessions()
            .any(|session| !session.received.is_empty());
    // A consumer that is killed sends its records again.
    let unstored = unstored.find(|finding| {
        finding.cause.is_some() && !(is_consumer && finding.fix == advice::MARK_AFTER_ACK)
    });
    if let Some(finding) = unstored {
        let origin = Origin {
            client: finding.client.as_str().into(),
            at: finding.at,
            ..Origin::default()
        };
        return Some(
            Cause::new(&origin, finding.cause.clone()?, finding.fix)
                .with_steps(finding.steps.clone()),
        );
    }
    if is_consumer {
        return last_before_kill(evidence).map(explain);
    }
    let origin = evidence
        .traffic
        .writes
        .last()
        .map(|write| write.origin.clone())
        .unwrap_or_default();
    let text = "the brokers have every record that reached them, so the missing ones never left the client";
    let kill = evidence.faults.iter().find(|fault| fault.kind.is_kill());
    Some(Cause::new(&origin, text, advice::WAIT_FOR_EVERY_SEND).with_fault(kill))
}

pub(super) fn of_repeated(evidence: &Evidence) -> Option<Cause<'_>> {
    let traffic = &evidence.traffic;
    let refetched = traffic.refetches().find_map(|fetch| {
        let position = (fetch.partition, fetch.offsets.start);
        evidence
            .stored
            .topics
            .get(&fetch.topic)?
            .get(position)
            .map(|_| (fetch.topic, position))
    });
    let redelivered = || {
        let mut deliveries = evidence.sessions().flat_map(|session| &session.received);
        find(evidence, deliveries.find(|delivery| delivery.dup)?.content)
    };
    let record = second_copy(evidence).or(refetched).or_else(redelivered)?;
    Some(explain(evidence, record, |history| history.repeated()))
}

pub(super) fn of_reordered(evidence: &Evidence) -> Cause<'_> {
    let traffic = &evidence.traffic;
    let writes = Vec::from_iter(
        traffic
            .writes
            .iter()
            .filter(|write| traffic.is_from_command(&write.origin)),
    );
    let mut partitions = BTreeMap::new();
    let scattered = writes.iter().find(|write| {
        let mut keys = write.records.iter().map(|record| (write.topic, record.key));
        keys.any(|key| *partitions.entry(key).or_insert(write.partition) != write.partition)
    });
    if let Some(write) = scattered {
        let text = "records with the same key, or with none, went to different partitions, between which there is no order";
        return Cause::new(&write.origin, text, advice::PARTITION_BY_KEY)
            .with_steps([evidence.write_step(write)]);
    }
    if let Some([failed, later, resent]) = overtaken(&writes) {
        let text = "a failed record was sent again after later records had gone ahead";
        return Cause::new(&failed.origin, text, advice_on_resend(failed))
            .with_steps([failed, later, resent].map(|write| evidence.write_step(write)))
            .with_fault(fault_at(&evidence.faults, failed.origin.at));
    }
    // A record that times out in the client's queue was never sent, so only its resend is seen.
    let is_outage = |write: &&&Write| {
        fault_at(&evidence.faults, write.origin.at)
            .is_some_and(|fault| matches!(fault.kind, FaultKind::Unavailable | FaultKind::Stall))
    };
    if let Some(write) = writes
        .iter()
        .find(is_outage)
        .filter(|_| traffic.fetches.is_empty())
    {
        let text = "the brokers have kept the order in which they got the records; during the outage, records \
            may have timed out in the client and been sent again behind later ones";
        return Cause::new(&write.origin, text, advice_on_resend(write))
            .with_steps([evidence.write_step(write)])
            .with_fault(fault_at(&evidence.faults, write.origin.at));
    }
    let mut text = "the brokers have kept the order of each partition, so the application has changed it, for \
        example in concurrent workers".to_owned();
    if traffic.refetches().next().is_some() {
        text += "; or an old record that was delivered again has replaced a newer result";
    }
    let origin = traffic
        .fetches
        .first()
        .map(|fetch| &fetch.origin)
        .or(writes.first().map(|write| &write.origin));
    Cause::new(
        origin.unwrap_or(&Origin::default()),
        text,
        advice::PROCESS_IN_ORDER,
    )
}

fn advice_on_resend(write: &Write) -> &'static str {
    match write.mode {
        Mode::Idempotent => advice::DO_NOT_RESEND,
        _ => advice::LEAVE_RETRIES_TO_CLIENT,
    }
}

/// A failed write, a newer one to its partition that was acknowledged, and the resend of the first.
fn overtaken<'a>(writes: &[&'a Write]) -> Option<[&'a Write; 3]> {
    // The index of the first write of each content.
    let mut first_writes = BTreeMap::new();
    // For each partition, the acknowledged write whose first record is the newest.
    let mut newest = BTreeMap::<_, (usize, &Write)>::new();
    for (index, &write) in writes.iter().enumerate() {
        let record = write.records.first()?;
        for record in &write.records {
            first_writes
                .entry((write.origin.incarnation, record.content))
                .or_insert(index);
        }
        let first = first_writes[&(write.origin.incarnation, record.content)];
        if write.ack.is_none() || write.is_transactional() {
            continue;
        }
        let (newest, later) = newest
            .entry((write.topic, write.partition))
            .or_insert((first, write));
        // The broker keeps the order of an idempotent producer's own retries.
        let is_in_sequence =
            write.mode == Mode::Idempotent && writes[first].records.contains(record);
        if first < *newest && writes[first].ack.is_none() && !is_in_sequence {
            return Some([writes[first], later, write]);
        } else if first > *newest {
            (*newest, *later) = (first, write);
        }
    }
    None
}

fn explain<'a>(
    evidence: &'a Evidence,
    (topic, position): Record,
    explain: impl Fn(RecordHistory<'a, '_>) -> Cause<'a>,
) -> Cause<'a> {
    let input = &Consumption::new(evidence, topic, None);
    explain(RecordHistory { input, position })
}

/// An input of a Kafka consumer or an MQTT subscriber that never reached it.
fn never_delivered(evidence: &Evidence) -> Option<Record> {
    let unfetched = evidence.stored.topics.iter().find_map(|(id, topic)| {
        let input = Consumption::new(evidence, *id, None);
        input.reader()?;
        let (position, _) = topic
            .records()
            .find(|(position, _)| !input.is_fetched(*position))?;
        Some((*id, position))
    });
    unfetched.or_else(|| {
        evidence
            .sessions()
            .find(|session| !session.subscriptions.is_empty())?;
        let received = evidence.sessions().flat_map(|session| &session.received);
        let received = BTreeSet::from_iter(received.map(|delivery| delivery.content));
        let writes = evidence.traffic.writes.iter().filter(|write| {
            matches!(write.mode, Mode::Mqtt { .. })
                && !evidence.traffic.is_from_command(&write.origin)
        });
        let mut contents = writes.map(|write| write.records[0].content);
        find(
            evidence,
            contents.find(|content| !received.contains(content))?,
        )
    })
}

/// The last record that the command has committed or acknowledged before a kill that aimed at that.
fn last_before_kill(evidence: &Evidence) -> Option<Record> {
    let kill = evidence
        .faults
        .iter()
        .find(|fault| fault.kind == FaultKind::KillAfterCommit)?;
    let mut commits = evidence.traffic.commits.iter();
    let commit =
        commits.rfind(|commit| commit.origin.incarnation == kill.incarnation && commit.offset > 0);
    if let Some(commit) = commit {
        let records = &evidence
            .stored
            .topics
            .get(&commit.topic)?
            .logs
            .get(commit.partition as usize)?
            .records;
        let (offset, _) = records
            .iter()
            .rfind(|(offset, _)| *offset < commit.offset)?;
        return Some((commit.topic, (commit.partition, *offset)));
    }
    let sessions = evidence
        .sessions()
        .filter(|session| session.origin.incarnation == kill.incarnation);
    let deliveries = sessions.flat_map(|session| &session.received);
    find(
        evidence,
        deliveries
            .max_by_key(|delivery| delivery.acknowledged)?
            .content,
    )
}

/// A record that the log has twice, after a write of it that got no acknowledgement. The repeated
/// output of a consumer follows from its repeated input, so it does not count.
fn second_copy(evidence: &Evidence) -> Option<Record> {
    let has_refetched = evidence.traffic.refetches().next().is_some();
    evidence.stored.topics.iter().find_map(|(id, topic)| {
        let mut counts = BTreeMap::<u64, usize>::new();
        let mut writes = evidence.traffic.writes.iter().filter(|write| {
            write.topic == *id
                && !(has_refetched && evidence.traffic.is_from_command(&write.origin))
        });
        for (_, record) in topic.records() {
            *counts.entry(record.content).or_default() += 1;
        }
        let content = writes.find_map(|write| {
            let is_interrupted = write.ack.is_none() || evidence.kill_of(&write.origin).is_some();
            let mut contents = write.records.iter().map(|record| record.content);
            contents.find(|content| is_interrupted && counts.get(content) > Some(&1))
        })?;
        let (position, _) = topic
            .records()
            .find(|(_, record)| record.content == content)?;
        Some((*id, position))
    })
}

fn find(evidence: &Evidence, content: u64) -> Option<Record> {
    evidence.stored.topics.iter().find_map(|(id, topic)| {
        let (position, _) = topic
            .records()
            .find(|(_, record)| record.content == content)?;
        Some((*id, position))
    })
}
