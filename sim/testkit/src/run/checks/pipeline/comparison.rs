//! Compares the input and the output of a pipeline at the end of a run.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::TopicId;

use crate::matching::Matching;
use crate::run::checks::cause::{self, Cause, RecordHistory};
use crate::run::checks::consumption::Consumption;
use crate::run::finding::{Finding, Kind, Step, counted};
use crate::run::stored::Position;
use crate::traffic::{Fingerprint, Write};

const MATCH_BY_ID: &str = "add --match key or --match field:NAME with an id that is unique to each \
    record, or compare the topics with --check";

pub(super) struct Comparison<'a> {
    pub input: Consumption<'a>,
    pub output_name: String,
    pub outputs: Vec<(Position, Fingerprint)>,
    /// The writes to the output topic.
    pub writes: Vec<&'a Write>,
    /// By [`Fingerprint::id`].
    counts: BTreeMap<u64, Counts>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub inputs: usize,
    /// The inputs that the consumer will not get again.
    passed: usize,
    pub outputs: usize,
    distinct_outputs: usize,
}

impl Counts {
    fn missing(self) -> usize {
        self.passed.saturating_sub(self.outputs)
    }

    pub fn surplus(self) -> usize {
        self.outputs.saturating_sub(self.inputs)
    }
}

impl<'a> Comparison<'a> {
    /// `output` is `None` if the topic does not exist.
    pub fn new(input: Consumption<'a>, output: Option<TopicId>, output_name: &str) -> Self {
        let evidence = input.evidence;
        let mut counts = BTreeMap::<u64, Counts>::new();
        for (position, record) in input.topic.records() {
            let counts = counts.entry(record.id).or_default();
            counts.inputs += 1;
            counts.passed += usize::from(input.is_passed(position));
        }
        let outputs = Vec::from_iter(
            output
                .iter()
                .flat_map(|id| evidence.stored.topics[id].records()),
        );
        let mut seen = BTreeSet::new();
        for (_, record) in &outputs {
            let counts = counts.entry(record.id).or_default();
            counts.outputs += 1;
            counts.distinct_outputs += usize::from(seen.insert((record.content, record.headers)));
        }
        let writes = evidence.traffic.writes.iter();
        Self {
            input,
            output_name: output_name.to_owned(),
            outputs,
            writes: writes.filter(|write| Some(write.topic) == output).collect(),
            counts,
        }
    }

    pub fn counts_of(&self, record: &Fingerprint) -> Counts {
        self.counts.get(&record.id).copied().unwrap_or_default()
    }

    pub fn surplus_count(&self) -> usize {
        self.counts.values().map(|counts| counts.surplus()).sum()
    }

    pub fn has_no_match(&self) -> bool {
        !self.outputs.is_empty()
            && self
                .counts
                .values()
                .all(|counts| counts.inputs.min(counts.outputs) == 0)
    }

    /// Whether there are enough outputs for all inputs.
    pub fn is_complete(&self) -> bool {
        self.counts
            .values()
            .all(|counts| counts.outputs >= counts.inputs)
    }

    /// One finding for each cause. `early` is the finding of a commit before its output.
    pub fn skipped(&self, early: Option<&Finding>) -> Vec<Finding> {
        let count = self.counts.values().map(|counts| counts.missing()).sum();
        let positions =
            self.inputs(|position, counts| self.input.is_passed(position) && counts.missing() > 0);
        let message = |count| {
            let (records, input) = (counted(count, "record"), self.input.name());
            format!(
                "went past {records} of {input} with no output in {}",
                self.output_name
            )
        };
        if positions.len() > count {
            let finding = self
                .common_cause(&positions, early)
                .into_finding(Kind::Skipped, message(count));
            return vec![
                finding
                    .with_records(self.input.name(), positions)
                    .among_its_records(),
            ];
        }
        let failed = self.failed_writes();
        let causes = cause::grouped(&positions, |position| {
            let record = self.input.topic.get(position).expect("it is an input");
            self.history(position)
                .missing(failed.get(&record.id).copied())
        });
        let findings = causes.into_iter().map(|(cause, positions)| {
            let finding = cause.into_finding(Kind::Skipped, message(positions.len()));
            finding.with_records(self.input.name(), positions)
        });
        findings.collect()
    }

    pub fn unprocessed(&self) -> Option<Finding> {
        let positions = self.inputs(|position, counts| {
            !self.input.is_passed(position) && counts.outputs < counts.inputs
        });
        let first = *positions.first()?;
        let (name, records) = (self.input.name(), counted(positions.len(), "record"));
        let message = format!("left {records} of {name} uncommitted, and the output incomplete");
        let record = self.input.topic.get(first)?;
        let finding = match self.failed_writes().get(&record.id) {
            // It has fetched everything, and will not return to these records.
            Some(write)
                if positions
                    .iter()
                    .all(|position| self.input.is_jumped(*position))
                    && self.input.evidence.is_given_up(write)
                    && (!write.is_transactional()
                        || self
                            .input
                            .evidence
                            .traffic
                            .transaction_end(write)
                            .is_some_and(|end| !end.is_commit)) =>
            {
                cause::failed_output(&self.input, write).into_finding(Kind::Unprocessed, message)
            }
            _ => {
                let fix = "see whether the command is stuck; raise --idle or --duration if it needs more \
                    time; --allow unprocessed accepts this";
                let origin = self.input.reader().cloned().unwrap_or_default();
                let evidence = self.input.evidence;
                let commit = self.input.commits().next_back();
                Finding::new(Kind::Unprocessed, &origin, message, fix)
                    .with_steps(commit.map(|commit| self.input.commit_step(commit)))
                    .with_steps(self.writes.last().map(|write| evidence.write_step(write)))
                    .with_steps(evidence.faults.last().map(Step::of_fault))
            }
        };
        Some(finding.with_records(name, positions))
    }

    /// Reports the inputs for which the output of another one may stand in.
    pub fn ambiguous(&self) -> Option<Finding> {
        let traffic = &self.input.evidence.traffic;
        let has_repeats = traffic
            .refetches()
            .any(|fetch| fetch.topic == self.input.id)
            || self.writes.iter().any(|write| !write.is_complete());
        // As many different outputs as inputs are no coincidence.
        let positions = self.inputs(|_, counts| {
            counts.inputs > 1
                && counts.distinct_outputs != counts.inputs
                && (has_repeats || counts.surplus() > 0)
        });
        positions.first()?;
        let (name, records) = (self.input.name(), counted(positions.len(), "record"));
        let message = format!(
            "may have repeated records of {name}, so a repeat could hide a loss among {records}"
        );
        let finding = Finding::new(Kind::Unchecked, self.input.reader()?, message, MATCH_BY_ID);
        Some(finding.with_records(name, positions))
    }

    /// What is known if several of the inputs at `positions` could be the skipped ones.
    fn common_cause(&self, positions: &[Position], early: Option<&Finding>) -> Cause<'a> {
        if let Some(position) = positions
            .iter()
            .find(|position| !self.input.is_fetched(**position))
        {
            return self.history(*position).never_fetched();
        }
        let failed = self.failed_writes();
        let mut failed = failed
            .iter()
            .filter(|(id, _)| self.counts[*id].missing() > 0);
        if let Some((_, write)) = failed.next() {
            return cause::failed_output(&self.input, write);
        }
        let origin = self.input.reader().cloned().unwrap_or_default();
        if let Some(early) = early {
            let text = "the client commits before the output is acknowledged";
            return Cause::new(&origin, text, early.fix).with_steps(early.steps.clone());
        }
        let text = match self.input.evidence.traffic.matching {
            Matching::Count => "the totals do not show which records are missing",
            _ => "several inputs have the same id, so it is not known which ones are missing",
        };
        Cause::new(&origin, text, MATCH_BY_ID)
    }

    /// For each id, the last write of an output that the log does not have.
    fn failed_writes(&self) -> BTreeMap<u64, &'a Write> {
        let contents = BTreeSet::from_iter(self.outputs.iter().map(|(_, record)| record.content));
        let mut failed = BTreeMap::new();
        for &write in &self.writes {
            let absent = write
                .records
                .iter()
                .filter(|record| !contents.contains(&record.content));
            failed.extend(
                absent
                    .filter(|record| self.counts.contains_key(&record.id))
                    .map(|record| (record.id, write)),
            );
        }
        failed
    }

    fn inputs(&self, is_wanted: impl Fn(Position, Counts) -> bool) -> Vec<Position> {
        let inputs = self.input.topic.records();
        let wanted =
            inputs.filter(|(position, record)| is_wanted(*position, self.counts_of(record)));
        wanted.map(|(position, _)| position).collect()
    }

    fn history(&self, position: Position) -> RecordHistory<'a, '_> {
        RecordHistory {
            input: &self.input,
            position,
        }
    }
}
