//! Finds the records that a client has sent, and for which it never got an acknowledgement.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::cause::Cause;
use super::{Ending, Evidence, advice};
use crate::run::finding::{Finding, Kind, Severity, counted, fault_at};
use crate::run::stored::StoredTopic;
use crate::traffic::{Mode, Write};

/// A client that gives up on a record this soon before it exits may just not have waited.
const EXIT_WINDOW: Duration = Duration::from_secs(1);

/// What became of a record, from its last write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// The program has reported success, and the log does not have the record.
    Dropped,
    /// The log does not have the record, but the program had a reason or may have replaced it.
    Absent,
    /// The log has the record, and the program never learned that.
    Unconfirmed,
    /// The record equals others that the log has.
    Hidden,
}

/// `writes` are all those to `topic`.
pub(super) fn check(evidence: &Evidence, topic: &StoredTopic, writes: &[&Write]) -> Vec<Finding> {
    let contents = topic.contents();
    let mut acknowledged = BTreeSet::new();
    let mut last_writes = BTreeMap::new();
    for &write in writes.iter().filter(|write| write.expects_ack()) {
        for record in &write.records {
            // An acknowledgement inside a transaction promises nothing.
            if write.ack.is_some() && !write.is_transactional() {
                acknowledged.insert(record.content);
            }
            last_writes.insert(record.content, write);
        }
    }
    let look_alikes = look_alikes(writes);
    let last_refetch = evidence
        .traffic
        .refetches()
        .last()
        .map(|fetch| fetch.origin.at);
    // For each outcome and client, the earliest write and the number of records.
    let mut groups = BTreeMap::<_, (&Write, usize)>::new();
    for (content, write) in last_writes {
        let (write, outcome) = match look_alikes.get(&content) {
            _ if !acknowledged.contains(&content) => (
                write,
                outcome(evidence, write, contents.contains(&content), last_refetch),
            ),
            Some(&write) if evidence.kill_of(&write.origin).is_none() => {
                (write, Some(Outcome::Hidden))
            }
            _ => continue,
        };
        if let Some(outcome) = outcome.filter(|_| evidence.traffic.is_from_command(&write.origin)) {
            let (first, count) = groups
                .entry((outcome, &write.origin.client))
                .or_insert((write, 0));
            *count += 1;
            if write.origin.at < first.origin.at {
                *first = write;
            }
        }
    }
    let findings = groups.into_iter().map(|((outcome, _), (first, count))| {
        finding(
            evidence,
            outcome,
            first,
            &format!("{} to {}", counted(count, "record"), topic.name),
        )
        .with_records(&topic.name, Vec::new())
    });
    findings.collect()
}

/// For each content that a process sends more than once, a failed write of it that no acknowledged
/// write with the same timestamp follows.
fn look_alikes<'a>(writes: &[&'a Write]) -> BTreeMap<u64, &'a Write> {
    let mut failed = BTreeMap::new();
    let mut ack_counts = BTreeMap::<_, usize>::new();
    for &write in writes
        .iter()
        .filter(|write| write.expects_ack() && !write.is_transactional())
    {
        for record in &write.records {
            let sender = (write.origin.incarnation, record.content);
            if write.ack.is_some() {
                failed.remove(&(sender, record.timestamp));
                *ack_counts.entry(sender).or_default() += 1;
            } else {
                failed.insert((sender, record.timestamp), write);
            }
        }
    }
    let recurring = failed
        .into_iter()
        .filter(|((sender, _), _)| ack_counts.get(sender) > Some(&1));
    recurring
        .map(|(((_, content), _), write)| (content, write))
        .collect()
}

fn outcome(
    evidence: &Evidence,
    write: &Write,
    is_stored: bool,
    last_refetch: Option<Duration>,
) -> Option<Outcome> {
    let is_killed = evidence.kill_of(&write.origin).is_some();
    // A consumer may produce another record when it gets the same input again.
    let may_be_replaced = last_refetch.is_some_and(|at| at > write.origin.at);
    if is_stored {
        let is_interrupted = matches!(evidence.ending, Ending::Terminated { at } if write.origin.at + EXIT_WINDOW >= at);
        let is_excused = is_killed || may_be_replaced || is_interrupted || write.is_transactional();
        return (!is_excused).then_some(Outcome::Unconfirmed);
    }
    let end = evidence.traffic.transaction_end(write);
    if let Some(abort) = end.filter(|end| !end.is_commit) {
        // An application may abort on purpose.
        return evidence
            .has_fault(write.origin.at..=abort.origin.at)
            .then_some(Outcome::Absent);
    }
    Some(if is_killed || may_be_replaced {
        Outcome::Absent
    } else {
        Outcome::Dropped
    })
}

fn finding(evidence: &Evidence, outcome: Outcome, write: &Write, records: &str) -> Finding {
    let fault = fault_at(&evidence.faults, write.origin.at);
    let kill = evidence.kill_of(&write.origin);
    let is_at_exit = write.origin.at + EXIT_WINDOW >= evidence.exited_at
        || !evidence
            .traffic
            .writes
            .iter()
            .any(|later| later.origin.at > write.origin.at && later.ack.is_some())
            && fault.is_some_and(|fault| fault.end >= evidence.exited_at);
    let (text, fix) = match write.mode {
        _ if kill.is_some() => (
            "the client was killed, and the next process did not send the same records again",
            advice::MARK_AFTER_ACK,
        ),
        Mode::Transactional { .. } => (
            "their transaction was not committed, and the client did not repeat it",
            advice::RETRY_TRANSACTION,
        ),
        _ if is_at_exit => (
            "the program ended before these sends had succeeded",
            advice::FLUSH_BEFORE_EXIT,
        ),
        _ => (
            "the sends failed or timed out, and the program went on without them",
            advice::HANDLE_SEND_ERRORS,
        ),
    };
    let cause = Cause::new(&write.origin, text, fix)
        .with_steps([evidence.write_step(write)])
        .with_fault(kill.or(fault));
    let mut finding = match outcome {
        Outcome::Dropped => cause.into_finding(Kind::NotStored, format!("sent {records} that the brokers never stored")),
        Outcome::Absent => cause.into_finding(
            Kind::Unchecked,
            format!("sent {records} that the brokers never stored; --check decides whether it has made up for that"),
        ),
        Outcome::Hidden => cause.into_finding(
            Kind::Unchecked,
            format!("got no acknowledgement for {records}, and sent equal records; --check decides whether any is missing"),
        ),
        Outcome::Unconfirmed => cause.into_finding(
            Kind::Unchecked,
            format!("never got an acknowledgement for {records}; the log has these, and --check decides whether others were never sent"),
        ),
    };
    // The program has reported its failure.
    if evidence.ending == Ending::Failed {
        finding.severity = Severity::Warning;
    }
    finding
}
