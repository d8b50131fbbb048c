//! Explains from the requests why a record has no result, or has two.

mod mqtt;
mod repeated;

use std::time::Duration;

use super::consumption::Consumption;
use super::{Evidence, advice};
use crate::run::finding::{Finding, Kind, Step, fault_at};
use crate::run::stored::Position;
use crate::traffic::{Commit, Fetch, Mode, Origin, Write};
use crate::world::{FaultKind, InjectedFault};

/// How long before a kill a commit or a write may be, and still explain what the kill has lost.
const KILL_WINDOW: Duration = Duration::from_secs(1);

pub(super) struct Cause<'a> {
    /// The deciding request.
    pub origin: Origin,
    pub text: String,
    pub fix: &'static str,
    pub steps: Vec<Step>,
    pub fault: Option<&'a InjectedFault>,
}

impl<'a> Cause<'a> {
    pub fn new(origin: &Origin, text: impl Into<String>, fix: &'static str) -> Self {
        Self {
            origin: origin.clone(),
            text: text.into(),
            fix,
            steps: Vec::new(),
            fault: None,
        }
    }

    pub fn with_steps(mut self, steps: impl IntoIterator<Item = Step>) -> Self {
        self.steps.extend(steps);
        self
    }

    pub fn with_fault(self, fault: Option<&'a InjectedFault>) -> Self {
        Self { fault, ..self }
    }

    pub fn into_finding(self, kind: Kind, message: String) -> Finding {
        let mut finding = Finding::new(kind, &self.origin, message, self.fix);
        finding.cause = Some(self.text);
        let steps = self.steps.into_iter().chain(self.fault.map(Step::of_fault));
        finding.with_fault(self.fault).with_steps(steps)
    }
}

/// The causes of the records at the sorted `positions`, each with its records. Consecutive records
/// share the cause of the last one.
pub(super) fn grouped<'a>(
    positions: &[Position],
    explain: impl Fn(Position) -> Cause<'a>,
) -> Vec<(Cause<'a>, Vec<Position>)> {
    /// An explanation reads all the traffic. Further ranges count for the first cause.
    const RANGES_MAX: usize = 200;
    let mut groups: Vec<(Cause<'_>, Vec<Position>)> = Vec::new();
    let mut ranges = positions.chunk_by(|a, b| (a.0, a.1 + 1) == *b);
    for range in ranges.by_ref().take(RANGES_MAX) {
        let cause = explain(range[range.len() - 1]);
        match groups.iter_mut().find(|(known, _)| known.fix == cause.fix) {
            Some((_, positions)) => positions.extend(range),
            None => groups.push((cause, range.to_vec())),
        }
    }
    if let Some((_, positions)) = groups.first_mut() {
        positions.extend(ranges.flatten());
    }
    groups
}

/// The requests that concern one input record.
pub(super) struct RecordHistory<'a, 'b> {
    pub input: &'b Consumption<'a>,
    pub position: Position,
}

impl<'a> RecordHistory<'a, '_> {
    /// `failed` is the last write of an output of this record, if there was one.
    pub fn missing(&self, failed: Option<&'a Write>) -> Cause<'a> {
        let Some(fetch) = self.input.fetches_of(self.position).next_back() else {
            return self
                .undelivered_message()
                .unwrap_or_else(|| self.never_fetched());
        };
        let commit = self.commit_after(fetch);
        let failed = failed.filter(|write| write.origin.at >= fetch.origin.at);
        let cause = match (failed, commit) {
            (Some(write), _) => failed_output(self.input, write),
            (None, Some(commit)) => self.committed_without_output(fetch, commit),
            (None, None) => self.uncommitted(fetch),
        };
        let commit = commit.map(|commit| self.input.commit_step(commit));
        cause.with_steps(commit.into_iter().chain([self.input.fetch_step(fetch)]))
    }

    pub fn never_fetched(&self) -> Cause<'a> {
        let (name, traffic) = (self.name(), &self.evidence().traffic);
        let partition = (self.input.id, self.position.0);
        if !self.input.is_jumped(self.position) && !self.input.is_committed(self.position) {
            let origin = traffic.positions.get(&partition).map(|(origin, _)| origin);
            let fix = "check the subscription and the command's output, and raise --idle if it needs more time";
            return Cause::new(
                &origin.cloned().unwrap_or_default(),
                format!("{name} was never fetched"),
                fix,
            );
        }
        let mut lookups = traffic.end_lookups.iter();
        let lookup =
            lookups.find(|(origin, of)| *of == partition && traffic.is_from_command(origin));
        let commit = self
            .input
            .commits()
            .find(|commit| self.is_covered_by(commit));
        match (lookup, commit) {
            (Some((origin, _)), commit)
                if commit.is_none_or(|commit| commit.origin.at >= origin.at) =>
            {
                let text = format!(
                    "the consumer began at the end of the partition, and never fetched {name}"
                );
                let step = format!(
                    "asks for the end offset of {}-{}",
                    self.input.name(),
                    partition.1
                );
                Cause::new(origin, text, advice::START_AT_EARLIEST)
                    .with_steps([Step::new(origin.at, step)])
            }
            (_, commit) => {
                let origin = commit.map(|commit| &commit.origin);
                let origin = origin.or(traffic.positions.get(&partition).map(|(origin, _)| origin));
                let text = format!("the consumer moved beyond {name} without fetching it");
                Cause::new(
                    &origin.cloned().unwrap_or_default(),
                    text,
                    advice::COMMIT_WHAT_WAS_READ,
                )
                .with_steps(commit.map(|commit| self.input.commit_step(commit)))
            }
        }
    }

    fn committed_without_output(&self, fetch: &Fetch, commit: &Commit) -> Cause<'a> {
        let (evidence, name) = (self.evidence(), self.name());
        let origin = &commit.origin;
        let held = fetch.origin.at..=origin.at;
        // A transactional commit is atomic with its output, so no kill comes between them.
        let ends = &evidence.traffic.transaction_ends;
        let own = ends
            .iter()
            .find(|end| commit.is_transactional && end.origin.at > origin.at);
        let earlier = ends.iter().filter(|end| held.contains(&end.origin.at));
        if let Some(abort) = own.into_iter().chain(earlier).find(|end| !end.is_commit) {
            let text =
                format!("after an abort, the client went on behind {name}, which it had polled");
            return Cause::new(origin, text, advice::REWIND_AFTER_ABORT)
                .with_steps([Step::new(abort.origin.at, "aborts a transaction")]);
        }
        let is_last = |commit: &Commit| {
            !self.input.commits().any(|later| {
                later.partition == commit.partition
                    && later.origin.incarnation == origin.incarnation
                    && later.offset > commit.offset
            })
        };
        let kill = evidence
            .kill_of(origin)
            .filter(|_| !commit.is_transactional);
        if let Some(kill) = kill.filter(|kill| is_last(commit) || is_just_before(origin, kill)) {
            let text = format!(
                "the client committed {name} before its result was stored, and was killed; the next \
                 process continued behind it"
            );
            return Cause::new(origin, text, advice::COMMIT_AFTER_PROCESSING)
                .with_fault(Some(kill));
        }
        let mut writes = evidence.traffic.writes.iter();
        if let Some(write) =
            writes.rfind(|write| held.contains(&write.origin.at) && evidence.is_given_up(write))
        {
            let text = format!(
                "the client gave up on writes while it held {name}, and committed it anyway"
            );
            return Cause::new(origin, text, advice::HANDLE_SEND_ERRORS)
                .with_steps([evidence.write_step(write)])
                .with_fault(fault_at(&evidence.faults, write.origin.at));
        }
        let text = format!("the client fetched and committed {name}, but no result was stored");
        let mut faults = evidence.faults.iter();
        Cause::new(origin, text, advice::DO_NOT_DROP).with_fault(
            faults.find(|fault| fault.kind == FaultKind::Evict && held.contains(&fault.start)),
        )
    }

    fn uncommitted(&self, fetch: &Fetch) -> Cause<'a> {
        let (evidence, name) = (self.evidence(), self.name());
        if let Some(kill) = evidence.kill_of(&fetch.origin)
            && self.input.is_jumped(self.position)
        {
            let text = format!(
                "the client fetched {name} and was killed; the next process began behind it, at an \
                 offset that the application had stored"
            );
            let fix = "store the offset in the same database transaction as the result";
            return Cause::new(&fetch.origin, text, fix).with_fault(Some(kill));
        }
        let text =
            format!("the client fetched {name}, but neither stored a result nor committed it");
        let fix = "see the command's output: it drops the record or is stuck; raise --idle if it needs more time";
        Cause::new(&fetch.origin, text, fix)
    }

    fn commit_after(&self, fetch: &Fetch) -> Option<&'a Commit> {
        let mut commits = self.input.commits();
        commits.find(|commit| self.is_covered_by(commit) && commit.origin.at >= fetch.origin.at)
    }

    fn is_covered_by(&self, commit: &Commit) -> bool {
        !commit.is_rejected
            && commit.partition == self.position.0
            && commit.offset > self.position.1
    }

    fn content(&self) -> u64 {
        self.input
            .topic
            .get(self.position)
            .expect("the record is stored")
            .content
    }

    fn evidence(&self) -> &'a Evidence {
        self.input.evidence
    }

    fn name(&self) -> String {
        self.input.record_name(self.position)
    }
}

/// Why the log does not have an output that the consumer of `input` has sent with `write`.
pub(super) fn failed_output<'a>(input: &Consumption<'a>, write: &'a Write) -> Cause<'a> {
    let evidence = input.evidence;
    let mut fault = fault_at(&evidence.faults, write.origin.at);
    // A kill is a coincidence if another fault has failed the write, and the client has gone on.
    let has_gone_on = fault.is_some_and(|fault| !fault.kind.is_kill())
        && evidence.traffic.writes.iter().any(|later| {
            later.origin.at > write.origin.at
                && later.origin.incarnation == write.origin.incarnation
        });
    let kill = evidence
        .kill_of(&write.origin)
        .filter(|kill| !has_gone_on && is_just_before(&write.origin, kill));
    let mut steps = vec![evidence.write_step(write)];
    let (text, fix) = match write.mode {
        Mode::Transactional { .. } => {
            let end = evidence.traffic.transaction_end(write);
            if let Some(abort) = end.filter(|end| !end.is_commit) {
                steps.push(Step::new(abort.origin.at, "aborts the transaction"));
                fault = evidence
                    .faults
                    .iter()
                    .rfind(|fault| fault.start <= abort.origin.at && fault.end >= write.origin.at);
            }
            match input.advice_on_commits() {
                Some(fix) => (
                    "the transaction of the output was aborted, and the offsets were committed outside it",
                    fix,
                ),
                None => (
                    "the transaction of the output was aborted, and the client went on without processing its input again",
                    advice::REWIND_AFTER_ABORT,
                ),
            }
        }
        Mode::Plain { acks: 0 | 1 } if write.is_complete() => (
            "the output counted as sent before it was replicated, and was lost",
            advice::USE_ACKS_ALL,
        ),
        Mode::Mqtt { qos: 0, .. } => (
            "the output was sent with QoS 0, and was lost",
            advice::USE_QOS_1,
        ),
        _ if write.is_complete() => (
            "the output was acknowledged, and then lost",
            advice::USE_REPLICATION,
        ),
        _ if kill.is_some() => {
            fault = kill;
            (
                "the client committed or acknowledged the input before the output was acknowledged, and was killed",
                advice::COMMIT_AFTER_ACK,
            )
        }
        _ => (
            "the write of the output failed, and the client went on without sending it again",
            advice::HANDLE_SEND_ERRORS,
        ),
    };
    Cause::new(&write.origin, text, fix)
        .with_steps(steps)
        .with_fault(fault)
}

fn is_just_before(origin: &Origin, kill: &InjectedFault) -> bool {
    origin.at + KILL_WINDOW >= kill.start
}
