//! Compares the times of a pipeline's commits with those of its acknowledgements. A commit in the
//! wrong order is a finding even if no crash has followed it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::comparison::Comparison;
use crate::run::checks::advice;
use crate::run::checks::cause::Cause;
use crate::run::finding::{Finding, Kind, Step, counted};
use crate::run::stored::Position;
use crate::traffic::{Commit, Write};

/// When an output record was sent, and from when on the client could rely on it.
#[derive(Clone, Copy)]
struct Output<'a> {
    safe: Duration,
    write: &'a Write,
}

/// An input that `commit` has covered before `output` was safe.
struct Early<'a> {
    position: Position,
    commit: &'a Commit,
    output: Output<'a>,
    /// Whether the output of the last record that the commit covers was safe.
    is_overtaken: bool,
}

/// The n-th committed input with an id needs the n-th output with that id. A repeat can therefore
/// hide an early commit, but cannot make one up. An input without any output is `skipped` instead.
pub(super) fn committed_early(comparison: &Comparison<'_>) -> Option<Finding> {
    let input = &comparison.input;
    let outputs = outputs(comparison);
    let mut ranks = BTreeMap::<u64, usize>::new();
    // By partition, the number of records that a commit has covered.
    let mut covered = BTreeMap::<i32, usize>::new();
    let mut early = Vec::new();
    for commit in input
        .commits()
        .filter(|commit| !commit.is_rejected && !commit.is_transactional)
    {
        let Some(log) = input.topic.logs.get(commit.partition as usize) else {
            continue;
        };
        let (start, first) = (covered.entry(commit.partition).or_default(), early.len());
        let end = log
            .records
            .partition_point(|(offset, _)| *offset < commit.offset)
            .max(*start);
        let mut is_last_safe = false;
        for (offset, record) in &log.records[std::mem::replace(start, end)..end] {
            let position = (commit.partition, *offset);
            if !input.is_fetched(position) {
                continue;
            }
            let rank = ranks.entry(record.id).or_default();
            let output = outputs
                .get(&record.id)
                .and_then(|outputs| outputs.get(*rank));
            *rank += 1;
            is_last_safe = output.is_some_and(|output| output.safe <= commit.origin.at);
            // An output of another record may take the place of one that was skipped.
            let counts = comparison.counts_of(record);
            let is_attributed = counts.inputs == 1 || counts.outputs >= counts.inputs;
            if let Some(&output) = output.filter(|_| !is_last_safe && is_attributed) {
                early.push(Early {
                    position,
                    commit,
                    output,
                    is_overtaken: false,
                });
            }
        }
        for record in &mut early[first..] {
            record.is_overtaken = is_last_safe;
        }
    }
    // A program that waits for the output of the offset that it commits is only wrong about others.
    let is_out_of_order =
        2 * early.iter().filter(|record| record.is_overtaken).count() > early.len();
    let is_unsent = |record: &&Early<'_>| record.output.write.origin.at > record.commit.origin.at;
    let is_before_processing = early.iter().all(|record| is_unsent(&record));
    let example = early.iter().find(|record| {
        if is_out_of_order {
            record.is_overtaken
        } else {
            is_unsent(record) == is_before_processing
        }
    })?;
    let name = input.record_name(example.position);
    let (text, fix) = if is_out_of_order {
        (
            format!("a later record was finished first, and its commit also covered {name}"),
            advice::COMMIT_IN_ORDER,
        )
    } else if is_before_processing {
        (
            format!("{name} was committed before its output was even sent"),
            advice::COMMIT_AFTER_PROCESSING,
        )
    } else {
        (
            format!("{name} was committed while its output was still in flight"),
            advice::COMMIT_AFTER_ACK,
        )
    };
    let Early { commit, output, .. } = example;
    let fix = input
        .advice_on_commits()
        .filter(|_| output.write.is_transactional())
        .unwrap_or(fix);
    let fetch = input.fetches_of(example.position).next();
    let cause = Cause::new(&commit.origin, text, fix)
        .with_steps(fetch.map(|fetch| input.fetch_step(fetch)))
        .with_steps([
            input.commit_step(commit),
            Step::new(output.write.origin.at, "sends the output"),
            Step::new(output.safe, "can rely on the output only now"),
        ]);
    let message = format!(
        "committed {} of {} before the output in {} was acknowledged; a crash in between loses that output",
        counted(early.len(), "record"),
        input.name(),
        comparison.output_name
    );
    let positions = [example]
        .into_iter()
        .chain(&early)
        .map(|record| record.position);
    let finding = cause.into_finding(Kind::CommittedEarly, message);
    Some(finding.with_records(input.name(), positions.collect()))
}

/// By id, in the order of [`Output::safe`].
fn outputs<'a>(comparison: &Comparison<'a>) -> BTreeMap<u64, Vec<Output<'a>>> {
    let traffic = &comparison.input.evidence.traffic;
    let mut unacknowledged =
        BTreeSet::from_iter(comparison.outputs.iter().map(|(_, record)| record.content));
    for write in comparison.writes.iter().filter(|write| write.ack.is_some()) {
        for record in &write.records {
            unacknowledged.remove(&record.content);
        }
    }
    // Each first attempt, by process and content.
    let mut attempts = BTreeMap::new();
    let mut outputs = BTreeMap::<_, Vec<_>>::new();
    for &write in &comparison.writes {
        for record in &write.records {
            let first = *attempts
                .entry((write.origin.incarnation, record.content))
                .or_insert(write);
            let safe = match write.ack {
                _ if write.is_transactional() => {
                    let commit = traffic.transaction_end(write).filter(|end| end.is_commit);
                    commit.map(|end| end.origin.at)
                }
                Some(ack) => Some(ack.at),
                // With no acknowledgement to wait for, the order proves nothing.
                None if !write.expects_ack() => Some(Duration::ZERO),
                // The client may have read it in the log.
                None => unacknowledged
                    .contains(&record.content)
                    .then_some(write.origin.at),
            };
            if let Some(safe) = safe {
                outputs
                    .entry(record.id)
                    .or_default()
                    .push(Output { safe, write: first });
            }
        }
    }
    for outputs in outputs.values_mut() {
        outputs.sort_by_key(|output| output.safe);
    }
    outputs
}
