//! Finds the records that a client got again, or should not have got at all.

use std::collections::{BTreeMap, BTreeSet};

use super::cause::Cause;
use super::{Evidence, advice};
use crate::run::finding::{Finding, Kind, Step, counted};

const TOLERATE_REPEATS: &str =
    "at-least-once delivery allows this, so processing must be idempotent or transactional";

pub(super) fn read_aborted(evidence: &Evidence) -> Vec<Finding> {
    let findings = evidence.stored.topics.iter().filter_map(|(id, topic)| {
        let reads = evidence.aborted_reads(*id);
        let ((partition, offset), (fetch, _)) = reads.first_key_value()?;
        let name = &topic.name;
        let step = format!("fetches {name}-{partition} offset {offset}, whose transaction is aborted");
        let text = "the consumer fetches with read_uncommitted, so it also gets the records that their producer has aborted";
        let message = format!("got {} of aborted transactions from {name}", counted(reads.len(), "record"));
        let finding = Cause::new(&fetch.origin, text, advice::READ_COMMITTED)
            .with_steps([Step::new(fetch.origin.at, step)])
            .into_finding(Kind::ReadAborted, message);
        Some(finding.with_records(name, reads.into_keys().collect()))
    });
    findings.collect()
}

pub(super) fn fetched_again(evidence: &Evidence) -> Vec<Finding> {
    // For each client and partition, how often each record of the log was fetched.
    let mut counts = BTreeMap::new();
    let mut repeats = BTreeMap::new();
    for fetch in &evidence.traffic.fetches {
        let Some(topic) = evidence.stored.topics.get(&fetch.topic) else {
            continue;
        };
        let records = &topic.logs[fetch.partition as usize].records;
        let reader = (&fetch.origin.client, &topic.name);
        let counts = counts
            .entry((reader, fetch.partition))
            .or_insert_with(|| vec![0_u8; records.len()]);
        let index_of = |offset| records.partition_point(|it| it.0 < offset);
        for index in index_of(fetch.offsets.start)..index_of(fetch.offsets.end) {
            counts[index] = counts[index].saturating_add(1);
            if counts[index] == 2 {
                let (_, positions) = repeats.entry(reader).or_insert((&fetch.origin, Vec::new()));
                positions.push((fetch.partition, records[index].0));
            }
        }
    }
    let findings = repeats
        .into_iter()
        .map(|((_, topic), (origin, positions))| {
            let message = format!(
                "fetched {} of {topic} more than once",
                counted(positions.len(), "record")
            );
            Finding::new(Kind::Redelivered, origin, message, TOLERATE_REPEATS)
                .with_records(topic, positions)
        });
    findings.collect()
}

pub(super) fn received_again(evidence: &Evidence) -> Vec<Finding> {
    let mut seen = BTreeSet::new();
    let findings = evidence.traffic.sessions.values().filter_map(|session| {
        let origin = &session.origin;
        let received = session.received.iter();
        let count = received
            .filter(|it| !seen.insert((&origin.client, it.content)) && it.dup)
            .count();
        let message = format!("got {} again, with the DUP flag", counted(count, "message"));
        (count > 0).then(|| Finding::new(Kind::Redelivered, origin, message, TOLERATE_REPEATS))
    });
    findings.collect()
}
