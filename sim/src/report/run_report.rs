//! The report of one run: the verdict, the faults and, after a violation, the events around it.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde_json::{Value, json};

use super::entry::{Entry, partition_in};
use super::plain::plain;
use crate::history::Failure;
use crate::mutant::Mutant;
use crate::nemesis::HEALING;
use crate::plan::{Plan, counted};
use crate::run::Outcome;
use crate::trace::Event;

/// Number of state changes (faults, log lines, metadata) shown before and after a bad moment.
const CHANGES_SHOWN: usize = 14;

/// Number of client events shown before a bad moment.
const REQUESTS_SHOWN: usize = 4;

/// How far before a bad moment the suggested `replay --from` starts.
const REPLAY_LEAD: Duration = Duration::from_secs(1);

/// What identifies a run, so that it can be repeated.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The scenario file, or `None` if the plan was drawn from the seed.
    pub file: Option<String>,
    /// The seed, which for a scenario is the schedule.
    pub seed: u64,
    /// The planted bug.
    pub mutant: Option<Mutant>,
}

impl Origin {
    /// The shell command that applies `subcommand` to this run.
    pub fn command(&self, subcommand: &str) -> String {
        let run = match &self.file {
            Some(file) => format!("{} --schedule {}", shell_word(file), self.seed),
            None => format!("--seed {}", self.seed),
        };
        let mutant = self
            .mutant
            .map(|mutant| format!(" --mutant {}", mutant.name()));
        format!(
            "./simulate {subcommand} {run}{}",
            mutant.unwrap_or_default()
        )
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.file {
            Some(file) => write!(f, "{file}, schedule {}", self.seed),
            None => write!(f, "seed {}", self.seed),
        }
    }
}

fn shell_word(text: &str) -> String {
    if text
        .chars()
        .all(|c| c.is_alphanumeric() || "-_./".contains(c))
    {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// The report of one run. `Display` gives the text.
pub struct RunReport<'a> {
    origin: &'a Origin,
    plan: &'a Plan,
    outcome: &'a Outcome,
}

impl<'a> RunReport<'a> {
    /// Creates the report of the run of `plan` that ended in `outcome`.
    pub fn new(origin: &'a Origin, plan: &'a Plan, outcome: &'a Outcome) -> Self {
        Self {
            origin,
            plan,
            outcome,
        }
    }

    /// The report as a JSON object.
    pub fn json(&self) -> Value {
        let outcome = self.outcome;
        let list = |entries: Vec<Entry>| entries.iter().map(Entry::json).collect::<Value>();
        let violation = outcome.failure.as_ref().map(|failure| {
            json!({
                "kind": kind(failure),
                "property": failure.property,
                "detail": plain(&failure.detail),
                "partition": partition_in(&failure.detail),
                "detected_s": outcome.last_event().as_secs_f64(),
                "events": list(self.around(failure)),
            })
        });
        json!({
            "file": self.origin.file,
            "seed": self.origin.seed,
            "mutant": self.origin.mutant.map(Mutant::name),
            "brokers": self.plan.brokers,
            "simulated_s": outcome.last_event().as_secs_f64(),
            "records_acknowledged": outcome.acked,
            "records_read": outcome.read,
            "trace_hash": format!("{:016x}", outcome.hash),
            "faults": list(self.faults()),
            "violation": violation,
            "replay": self.origin.command("replay"),
        })
    }

    /// The faults that were injected before the violation.
    pub fn faults(&self) -> Vec<Entry> {
        let is_fault = |(_, event): &&(Duration, Event)| matches!(event, Event::Fault(what) if &**what != HEALING);
        let faults = self.outcome.log.iter().filter(is_fault);
        faults.filter_map(Entry::of).collect()
    }

    /// The first bad moment that is known.
    fn moment(&self, failure: &Failure) -> Duration {
        failure.since.unwrap_or(self.outcome.last_event())
    }

    /// The events around the first bad moment that concern the partition of `failure`. A state
    /// change that names no partition or topic concerns all of them.
    fn around(&self, failure: &Failure) -> Vec<Entry> {
        let partition = partition_in(&failure.detail);
        let started = self.outcome.clients_started().unwrap_or_default();
        let log = self.outcome.log.iter().filter(|(at, _)| *at >= started);
        let is_change = |entry: &Entry| {
            ["fault", "broker", "disk", "metadata", "quorum", "run"].contains(&entry.kind())
        };
        let is_relevant = |entry: &Entry| match (partition, entry.kind()) {
            (_, "mark") | (Some(_), "quorum") => false,
            _ if entry.text.starts_with("DEBUG") => false,
            (None, _) | (_, "fault" | "network") => true,
            (Some(name), _) => {
                let is_elsewhere = partition_in(&entry.text).or(entry.changed_topic());
                entry.matches(name) || is_change(entry) && is_elsewhere.is_none()
            }
        };
        // Retries until a timeout would hide how a liveness violation began.
        let last_fault = self.faults().last().map_or(started, |fault| fault.at);
        let mut seen = BTreeSet::new();
        let is_new = |entry: &Entry| {
            let is_retry = entry.kind() == "disk" || failure.liveness && entry.at >= last_fault;
            !is_retry || seen.insert((entry.source.clone(), entry.text.clone()))
        };
        let entries = log.filter_map(Entry::of).filter(is_relevant);
        let entries = entries.filter(is_new).enumerate();
        let (changes, requests): (Vec<_>, Vec<_>) = entries.partition(|(_, one)| is_change(one));
        let moment = self.moment(failure);
        let window = |all: &[(usize, Entry)], before: usize, after: usize| {
            let split = all.partition_point(|(_, entry)| entry.at <= moment);
            all[split.saturating_sub(before)..all.len().min(split + after)].to_vec()
        };
        let mut shown = match failure.since {
            // The cause lies between the broken promise and its detection.
            Some(_) => {
                let last =
                    |all: &[(usize, Entry)], count| all[all.len().saturating_sub(count)..].to_vec();
                let after = window(&changes, REQUESTS_SHOWN, CHANGES_SHOWN);
                let detection = [
                    last(&changes, CHANGES_SHOWN / 2),
                    last(&requests, REQUESTS_SHOWN),
                ];
                [after, detection.concat()].concat()
            }
            None => window(&changes, CHANGES_SHOWN, 0),
        };
        shown.extend(window(&requests, REQUESTS_SHOWN, 0));
        shown.sort_by_key(|(nth, _)| *nth);
        shown.dedup_by_key(|(nth, _)| *nth);
        shown.into_iter().map(|(_, entry)| entry).collect()
    }

    fn write_setup(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clients = self
            .plan
            .client_counts()
            .map(|(count, kind)| counted(count, kind));
        let mut parts = vec![counted(self.plan.brokers, "broker")];
        parts.extend(clients);
        write!(f, "\n\nCluster: {}", parts.join(", "))?;
        for topic in self.plan.describe_topics() {
            write!(f, "\n  {topic}")?;
        }
        let faults = self.faults();
        write!(f, "\n\nFaults: {}", faults.len())?;
        for Entry { at, text, .. } in faults {
            write!(f, "\n{:>9.3}  {text}", at.as_secs_f64())?;
        }
        Ok(())
    }

    fn write_events(&self, f: &mut fmt::Formatter<'_>, failure: &Failure) -> fmt::Result {
        let partition = partition_in(&failure.detail);
        let moment = self.moment(failure);
        let of = partition.map_or(String::new(), |name| format!(" of {name}"));
        let (when, and) = match failure.since {
            Some(_) => ("around", " and before the violation"),
            None => ("before", ""),
        };
        let at = moment.as_secs_f64();
        write!(f, "\n\nSelected events{of} {when} {at:.3} s{and}:")?;
        for entry in self.around(failure) {
            write!(f, "\n{entry}")?;
        }
        let replay = self.origin.command("replay");
        let only = partition.map_or(String::new(), |name| format!(" --only {name},fault"));
        let from = moment.saturating_sub(REPLAY_LEAD).as_secs_f64();
        write!(f, "\n\nReplay: {replay}")?;
        write!(f, "\nEvents: {replay}{only} --from {from:.1}")?;
        write!(f, "\nShrink: {}", self.origin.command("shrink"))
    }
}

impl fmt::Display for RunReport<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (origin, outcome) = (self.origin, self.outcome);
        let seconds = outcome.last_event().as_secs_f64();
        let Some(failure) = &outcome.failure else {
            let (acked, read) = (outcome.acked, outcome.read);
            write!(
                f,
                "{origin}: all properties held for {seconds:.1} simulated seconds; "
            )?;
            write!(f, "{acked} records acknowledged, {read} read")?;
            return self.write_setup(f);
        };
        writeln!(
            f,
            "{origin}: {} violation, detected at {seconds:.3} s",
            kind(failure)
        )?;
        writeln!(f, "  Property: {}.", failure.property)?;
        write!(f, "  Observed: {}.", plain(&failure.detail))?;
        self.write_setup(f)?;
        self.write_events(f, failure)
    }
}

fn kind(failure: &Failure) -> &'static str {
    if failure.liveness {
        "liveness"
    } else {
        "safety"
    }
}
