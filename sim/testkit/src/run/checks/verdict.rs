//! Turns the failure of `--check` into findings, with the cause of each record that it names.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::TopicId;

use super::cause::{self, Cause, RecordHistory};
use super::consumption::Consumption;
use super::{Evidence, suspects};
use crate::run::finding::{Finding, Kind, counted};
use crate::run::stored::Position;
use crate::traffic::Origin;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Complaint {
    Missing,
    Repeated,
    Reordered,
}

/// The `id` of a record in the file that `--check` gets.
pub(in crate::run) fn record_id(topic: &str, (partition, offset): Position) -> String {
    format!("{topic}/{partition}/{offset}")
}

/// Returns at least one finding. `output` is what the check has printed, and `known` has the
/// findings of the kit.
pub(in crate::run) fn check_failed(
    evidence: &Evidence,
    known: &[Finding],
    status: &str,
    output: &str,
) -> Vec<Finding> {
    let mut named = BTreeMap::<_, BTreeSet<_>>::new();
    let mut complaints = BTreeSet::new();
    for (complaint, record) in output.lines().filter_map(|line| parse(evidence, line)) {
        complaints.insert(complaint);
        if let Some((topic, position)) = record.filter(|_| complaint != Complaint::Reordered) {
            named
                .entry((complaint, topic))
                .or_default()
                .insert(position);
        }
    }
    complaints.retain(|complaint| !named.keys().any(|(named, _)| named == complaint));
    let mut findings = Vec::new();
    for ((complaint, topic), positions) in named {
        let input = &Consumption::new(evidence, topic, None);
        let causes = cause::grouped(&Vec::from_iter(positions), |position| {
            let history = RecordHistory { input, position };
            match complaint {
                Complaint::Missing => history.missing(None),
                _ => history.repeated(),
            }
        });
        for (cause, positions) in causes {
            let (name, records) = (input.name(), counted(positions.len(), "record"));
            let message = match complaint {
                Complaint::Missing => format!("--check found no result for {records} of {name}"),
                _ => {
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
    for complaint in complaints {
        let (cause, results) = match complaint {
            Complaint::Missing => (suspects::of_missing(evidence, known), "too few results"),
            Complaint::Repeated => (suspects::of_repeated(evidence), "too many results"),
            Complaint::Reordered => (
                Some(suspects::of_reordered(evidence)),
                "results out of order",
            ),
        };
        let message = format!("--check found {results}; this is the likely cause");
        findings.extend(cause.map(|cause| cause.into_finding(Kind::CheckFailed, message)));
    }
    if findings.is_empty() {
        let message = format!("--check failed with {status}");
        findings.push(unexplained(evidence, known).into_finding(Kind::CheckFailed, message));
    }
    findings
}

/// A complaint, and the record that follows it if the logs have that.
fn parse(evidence: &Evidence, line: &str) -> Option<(Complaint, Option<(TopicId, Position)>)> {
    let mut words = line.split_whitespace();
    let complaint = match words.next()?.trim_end_matches(':') {
        "missing" => Complaint::Missing,
        "repeated" => Complaint::Repeated,
        "reordered" => Complaint::Reordered,
        _ => return None,
    };
    let record = words.next().and_then(|id| {
        let mut parts = id.split('/');
        let (id, topic) = evidence.stored.topic(parts.next()?)?;
        let position = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        topic.get(position).map(|_| (id, position))
    });
    Some((complaint, record))
}

/// Lists what may have led to a loss or a repeat.
fn unexplained<'a>(evidence: &'a Evidence, known: &[Finding]) -> Cause<'a> {
    let mut text = "the check has not said what is wrong".to_owned();
    if let Some(cause) = suspects::of_missing(evidence, known) {
        text += &format!(". If results are missing: {}", cause.text);
    }
    if let Some(cause) = suspects::of_repeated(evidence) {
        text += &format!(". If results are repeated: {}", cause.text);
    }
    let fix = "see the check's output; if it prints a line that begins with `missing`, `repeated` or \
        `reordered`, and if possible continues with the id of an input record, the report names the cause";
    let last = evidence.traffic.writes.last().map(|write| &write.origin);
    let origin = evidence
        .traffic
        .fetches
        .last()
        .map(|fetch| &fetch.origin)
        .or(last);
    Cause::new(origin.unwrap_or(&Origin::default()), text, fix)
}
