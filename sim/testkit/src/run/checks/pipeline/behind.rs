//! Finds the commits of a pipeline that stay behind what it has processed.

use std::collections::BTreeSet;
use std::time::Duration;

use super::comparison::Comparison;
use crate::run::checks::backlog::Patience;
use crate::run::checks::cause::Cause;
use crate::run::checks::consumption::REACTION_TIME;
use crate::run::checks::{Ending, advice};
use crate::run::finding::{Finding, Kind, Severity, Step};
use crate::traffic::{Commit, Traffic};

/// So many commits that are all one short are no coincidence of timing. One transaction
/// is enough, because its output and its offsets must agree.
const SHORT_COMMITS_MIN: usize = 3;

pub(super) fn commit_behind(comparison: &Comparison<'_>) -> Option<Finding> {
    let (input, evidence) = (&comparison.input, comparison.input.evidence);
    if !comparison.is_complete() {
        return off_by_one(comparison);
    }
    let lags = input.lags();
    // A share group has offsets, but no commit requests.
    let is_shared = input.has_offsets() && input.commits().next().is_none();
    if lags.is_empty() || is_shared {
        return None;
    }
    let finished = finished(comparison);
    let had_time = match evidence.ending {
        Ending::Exited => true,
        Ending::Terminated { at } => at >= finished + Patience::Commit.duration(),
        Ending::Failed => false,
    };
    let is_undisturbed = lags.iter().any(|lag| {
        lag.commit
            .is_none_or(|commit| !evidence.has_fault(commit.origin.at..=finished + REACTION_TIME))
    });
    let mut finding = input.commit_behind()?;
    if !(has_committed_short(comparison) || had_time && is_undisturbed) {
        finding.severity = Severity::Info;
    }
    Some(finding)
}

/// Whether a commit has stayed behind although all outputs were written before it, or with it.
pub(super) fn has_committed_short(comparison: &Comparison<'_>) -> bool {
    let (finished, lags) = (finished(comparison), comparison.input.lags());
    let mut commits = lags.iter().filter_map(|lag| lag.commit);
    comparison.input.is_off_by_one()
        || comparison.ambiguous().is_none()
            && commits.any(|commit| {
                commit.is_transactional || commit.origin.at >= finished + REACTION_TIME
            })
}

/// The time of the last output.
fn finished(comparison: &Comparison<'_>) -> Duration {
    let times = comparison
        .writes
        .iter()
        .map(|write| write.ack.map_or(write.origin.at, |ack| ack.at));
    times.max().unwrap_or_default()
}

/// Reports a pipeline whose every commit has the offset of the last record that it has processed.
/// That shows long before the end of the input, but only if each record has an id of its own.
pub(super) fn off_by_one(comparison: &Comparison<'_>) -> Option<Finding> {
    let input = &comparison.input;
    // The process, the id and the time of each output: when it was sent in a transaction, or else
    // acknowledged.
    let mut outputs = BTreeSet::new();
    for write in &comparison.writes {
        let at = if write.is_transactional() {
            Some(write.origin.at)
        } else {
            write.ack.map(|ack| ack.at)
        };
        outputs.extend(
            write
                .records
                .iter()
                .filter_map(|record| Some((write.origin.incarnation, record.id, at?))),
        );
    }
    let (mut commits, mut short) = (Vec::new(), Vec::new());
    for commit in input.commits().filter(|commit| !commit.is_rejected) {
        let Some((from, until)) = time_of_outputs(&input.evidence.traffic, commit) else {
            continue;
        };
        let record = input.topic.get((commit.partition, commit.offset));
        let id = record
            .filter(|record| comparison.counts_of(record).inputs == 1)?
            .id;
        let process = commit.origin.incarnation;
        short.push(
            outputs
                .range((process, id, from)..=(process, id, until))
                .next()?
                .2,
        );
        commits.push(commit);
    }
    let positions = BTreeSet::from_iter(
        commits
            .iter()
            .map(|commit| (commit.partition, commit.offset)),
    );
    if !commits.first()?.is_transactional && positions.len() < SHORT_COMMITS_MIN {
        return None;
    }
    let name = input.record_name((commits[0].partition, commits[0].offset));
    let text = "each commit has the offset of the last processed record";
    let message = format!(
        "commits one record of {} less than it has processed, so each restart or rebalance repeats that record",
        input.name()
    );
    let finding = Cause::new(&commits[0].origin, text, advice::COMMIT_NEXT_OFFSET)
        .with_steps([
            Step::new(short[0], format!("writes the output of {name}")),
            input.commit_step(commits[0]),
        ])
        .into_finding(Kind::CommitBehind, message);
    Some(finding.with_records(input.name(), Vec::from_iter(positions)))
}

/// When the outputs that `commit` should cover were written. `None` if its transaction was not
/// committed.
fn time_of_outputs(traffic: &Traffic, commit: &Commit) -> Option<(Duration, Duration)> {
    let origin = &commit.origin;
    if !commit.is_transactional {
        return Some((Duration::ZERO, origin.at));
    }
    let ends = &traffic.transaction_ends;
    let (before, after) = ends.split_at(ends.partition_point(|end| end.origin.at <= origin.at));
    let end = after
        .first()
        .filter(|end| end.is_commit && end.origin.incarnation == origin.incarnation)?;
    Some((
        before.last().map_or(Duration::ZERO, |end| end.origin.at),
        end.origin.at,
    ))
}
