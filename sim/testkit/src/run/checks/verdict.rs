//! Turns the failure of `--check` into findings, with the cause of each record that it names.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::TopicId;

use super::Evidence;
use super::cause::{self, Cause, RecordHistory};
use super::consumption::Consumption;
use crate::run::finding::{Finding, Kind, counted};
use crate::run::stored::Position;
use crate::traffic::Origin;
use crate::world::FaultKind;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Complaint {
    Missing,
    Repeated,
}

/// The `id` of a record in the file that `--check` gets.
pub(in crate::run) fn record_id(topic: &str, (partition, offset): Position) -> String {
    format!("{topic}/{partition}/{offset}")
}

/// Returns at least one finding. `output` is what the check has printed.
pub(in crate::run) fn check_failed(
    evidence: &Evidence,
    status: &str,
    output: &str,
) -> Vec<Finding> {
    let mut named = BTreeMap::<_, BTreeSet<_>>::new();
    for (complaint, topic, position) in output.lines().filter_map(|line| parse(evidence, line)) {
        named
            .entry((complaint, topic))
            .or_default()
            .insert(position);
    }
    let mut findings = Vec::new();
    for ((complaint, topic), positions) in named {
        let input = &Consumption::new(evidence, topic, None);
        let causes = cause::grouped(&Vec::from_iter(positions), |position| {
            let history = RecordHistory { input, position };
            match complaint {
                Complaint::Missing => history.missing(None),
                Complaint::Repeated => history.repeated(),
            }
        });
        for (cause, positions) in causes {
            let (name, records) = (input.name(), counted(positions.len(), "record"));
            let message = match complaint {
                Complaint::Missing => format!("--check found no result for {records} of {name}"),
                Complaint::Repeated => {
                    format!("--check found more than one result for {records} of {name}")
                }
            };
            findings.push(
                cause
                    .into_finding(Kind::CheckFailed, message)
                    .with_records(name, positions),
            );
        }
    }
    if findings.is_empty() {
        findings.push(
            unexplained(evidence)
                .into_finding(Kind::CheckFailed, format!("--check failed with {status}")),
        );
    }
    findings
}

fn parse(evidence: &Evidence, line: &str) -> Option<(Complaint, TopicId, Position)> {
    let mut words = line.split_whitespace();
    let complaint = match words.next()? {
        "missing" => Complaint::Missing,
        "repeated" => Complaint::Repeated,
        _ => return None,
    };
    let mut parts = words.next()?.split('/');
    let (id, topic) = evidence.stored.topic(parts.next()?)?;
    let position = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    topic.get(position).map(|_| (complaint, id, position))
}

/// Lists what may have led to a loss or a repeat.
fn unexplained(evidence: &Evidence) -> Cause<'_> {
    let mut text = "the check has named no record".to_owned();
    if evidence
        .faults
        .iter()
        .any(|fault| fault.kind == FaultKind::KillAfterCommit)
    {
        text += "; a kill directly after a commit loses results that are stored after their commit";
    }
    if evidence.traffic.refetches().next().is_some() {
        text +=
            "; records were delivered again, which repeats results unless processing is idempotent";
    }
    let fix = "see the check's output; if it prints `missing ID` or `repeated ID` with the id of an \
        input record, the report explains what happened to that record";
    let last = evidence.traffic.writes.last().map(|write| &write.origin);
    let origin = evidence
        .traffic
        .fetches
        .last()
        .map(|fetch| &fetch.origin)
        .or(last);
    Cause::new(origin.unwrap_or(&Origin::default()), text, fix)
}
