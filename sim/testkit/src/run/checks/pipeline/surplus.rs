//! Finds the outputs of an exactly-once pipeline that no input accounts for, and their cause.

use std::collections::BTreeMap;

use super::behind;
use super::comparison::Comparison;
use crate::run::checks::cause::Cause;
use crate::run::checks::{advice, writes};
use crate::run::finding::{Finding, Kind, counted};
use crate::traffic::{Fingerprint, Origin, Risk, Write};
use crate::world::{FaultKind, InjectedFault};

pub(super) fn check(comparison: &Comparison<'_>) -> Option<Finding> {
    let (input, evidence) = (&comparison.input, comparison.input.evidence);
    // `read-aborted` has the cause of these outputs.
    let mut aborted = BTreeMap::<u64, usize>::new();
    for (_, record) in evidence.aborted_reads(input.id).into_values() {
        *aborted.entry(record.id).or_default() += 1;
    }
    let is_surplus = |record: &Fingerprint| {
        comparison.counts_of(record).surplus() > aborted.get(&record.id).copied().unwrap_or(0)
    };
    let surplus = Vec::from_iter(
        comparison
            .outputs
            .iter()
            .filter(|(_, record)| is_surplus(record)),
    );
    let is_stored = |write: &Write| {
        let first = writes::position(write).zip(write.records.first());
        let stored = |position| evidence.stored.topics[&write.topic].get(position);
        first.is_none_or(|(position, record)| {
            stored(position).is_some_and(|stored| stored.content == record.content)
        })
    };
    let writes = comparison.writes.iter().copied();
    let writes = Vec::from_iter(
        writes.filter(|write| write.records.iter().any(is_surplus) && is_stored(write)),
    );
    let zombie = writes
        .iter()
        .find_map(|write| Some((*write, eviction_before(comparison, write)?)));
    let write = zombie.map(|(write, _)| write).or(writes.first().copied())?;
    let id = write.records.iter().find(|record| is_surplus(record))?.id;
    let repeat = writes.iter().find(|later| {
        later.origin.at > write.origin.at && later.records.iter().any(|record| record.id == id)
    });

    let (text, fix) = explain(comparison, write);
    let steps = [write].into_iter().chain(repeat.copied());
    let mut cause = Cause::new(&write.origin, text, fix)
        .with_steps(steps.map(|write| evidence.write_step(write)));
    let commit = input
        .commits()
        .find(|commit| commit.origin.at >= write.origin.at);
    cause
        .steps
        .extend(commit.map(|commit| input.commit_step(commit)));
    let (name, output) = (input.name(), &comparison.output_name);
    let excess = format!(
        "{} more than {name} accounts for",
        counted(comparison.surplus_count(), "record")
    );
    let finding = if let Some((_, eviction)) = zombie {
        cause.origin = Origin {
            at: write.ack?.at,
            ..write.origin.clone()
        };
        let message = format!(
            "wrote to {output} after its group had removed the consumer, and {output} has {excess}"
        );
        cause
            .with_fault(Some(eviction))
            .into_finding(Kind::Zombie, message)
    } else {
        // Only an id that is unique shows which two writes are the same work.
        let is_unique = write
            .records
            .iter()
            .any(|record| record.id == id && comparison.counts_of(record).inputs == 1);
        let fault = repeat
            .filter(|_| is_unique)
            .and_then(|repeat| evidence.interruption(write.origin.at..=repeat.origin.at));
        let message = format!("wrote to {output}, which has {excess}");
        cause
            .with_fault(fault)
            .into_finding(Kind::ProcessedTwice, message)
    };
    let positions = surplus.iter().map(|(position, _)| *position).collect();
    Some(finding.with_records(output, positions).among_its_records())
}

/// The first step towards exactly-once processing that the requests do not show.
fn explain(comparison: &Comparison<'_>, write: &Write) -> (&'static str, &'static str) {
    let input = &comparison.input;
    let mut risks = input.evidence.traffic.risks.keys();
    if !write.is_transactional() {
        let is_streams = write.origin.client.contains("-StreamThread-");
        let fix = if is_streams {
            advice::USE_STREAMS_EOS
        } else {
            advice::USE_TRANSACTIONS
        };
        (
            "the output is written without a transaction, so it stays when its input is processed again",
            fix,
        )
    } else if let Some(fix) = input.advice_on_commits() {
        (
            "the offsets are committed outside the transaction, so the output can be committed without them",
            fix,
        )
    } else if input.is_off_by_one() || behind::off_by_one(comparison).is_some() {
        (
            "each commit has the offset of the last processed record",
            advice::COMMIT_NEXT_OFFSET,
        )
    } else if risks.any(|(risk, _)| *risk == Risk::UnfencedCommit) {
        (
            "the transactions have no group generation, so a consumer that has lost its partitions can still commit",
            advice::PASS_GROUP_METADATA,
        )
    } else {
        (
            "a committed transaction has output for records that were then processed again",
            advice::COVER_ALL_OUTPUT,
        )
    }
}

/// The eviction that the consumer had not yet learned of when `write` was stored.
fn eviction_before<'a>(comparison: &Comparison<'a>, write: &Write) -> Option<&'a InjectedFault> {
    let (evidence, at) = (comparison.input.evidence, write.ack?.at);
    let mut faults = evidence.faults.iter();
    let eviction = faults.rfind(|fault| fault.kind == FaultKind::Evict && fault.end <= at)?;
    let (told, _) = evidence.traffic.fenced.iter().find(|(origin, group)| {
        Some(group.as_str()) == comparison.input.group && origin.at >= eviction.end
    })?;
    (told.incarnation == write.origin.incarnation && write.origin.at <= told.at).then_some(eviction)
}
