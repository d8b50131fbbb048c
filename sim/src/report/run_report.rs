//! The report of one run: the verdict, the faults and, after a violation, the events around it.

use std::cell::OnceCell;
use std::fmt;
use std::time::Duration;

use highwater_timeline::Timeline;
use highwater_timeline::text::joined;
use serde_json::{Value, json};

use super::entry::Entry;
use crate::history::Failure;
use crate::mutant::Mutant;
use crate::plan::{Plan, counted};
use crate::simulation::{Outcome, TERMINATION};
use crate::timeline;
use crate::trace::{Event, HEALING, plain};

/// How many of its last events are shown of a run that cannot be repeated.
const LAST_EVENTS: usize = 20;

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
    timeline: OnceCell<Option<Timeline>>,
}

impl<'a> RunReport<'a> {
    /// Creates the report of the run of `plan` that ended in `outcome`.
    pub fn new(origin: &'a Origin, plan: &'a Plan, outcome: &'a Outcome) -> Self {
        Self {
            origin,
            plan,
            outcome,
            timeline: OnceCell::new(),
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
                "partition": self.partition(),
                "detected_s": outcome.last_event().as_secs_f64(),
                "events": list(self.events()),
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

    /// The timeline of a failed run, from a second run that is recorded. `None` if that has another
    /// trace, as after a hang.
    fn timeline(&self) -> Option<&Timeline> {
        let timeline = self.timeline.get_or_init(|| {
            self.outcome
                .failure
                .as_ref()
                .filter(|failure| failure.property != TERMINATION)?;
            let (again, timeline) = timeline::record(self.plan.clone(), self.origin.mutant);
            (again.hash == self.outcome.hash).then_some(timeline)
        });
        timeline.as_ref()
    }

    /// The partition that the violation concerns most.
    fn partition(&self) -> Option<&String> {
        self.timeline()?.violation.as_ref()?.partitions.first()
    }

    /// The events that explain the violation, with the numbers of the steps in place of a source.
    fn events(&self) -> Vec<Entry> {
        let Some(timeline) = self.timeline() else {
            let log = &self.outcome.log;
            return log[log.len().saturating_sub(LAST_EVENTS)..]
                .iter()
                .filter_map(Entry::of)
                .collect();
        };
        let entry = |event: &highwater_timeline::Event| Entry {
            at: Duration::from_millis(event.at / 1_000),
            source: event
                .step
                .map(|step| format!("({step})"))
                .unwrap_or_default(),
            text: match &event.partition {
                Some(name) if Some(name) != self.partition() && !event.text.contains(name) => {
                    format!("{name}: {}", event.text)
                }
                _ => event.text.clone(),
            },
        };
        timeline
            .events
            .iter()
            .filter(|event| event.is_reported)
            .map(entry)
            .collect()
    }

    fn write_setup(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plan = self.plan;
        let clients = plan
            .client_counts()
            .into_iter()
            .map(|(kind, count)| match count {
                1 => kind,
                _ => format!("{kind} ({count})"),
            });
        write!(
            f,
            "\n\nWorkloads: {}",
            joined(plan.workloads.iter().map(|it| it.0))
        )?;
        write!(f, "\nClients: {}", joined(clients))?;
        write!(f, "\nCluster: {}", counted(plan.brokers, "broker"))?;
        if plan.wrong_settings > 0 {
            write!(f, ", wrong settings on broker {}", plan.wrong_settings)?;
        }
        for topic in self.plan.describe_topics() {
            write!(f, "\n  {topic}")?;
        }
        for other in &plan.others {
            write!(f, "\nOther cluster: {}", counted(other.brokers, "broker"))?;
        }
        let faults = self.faults();
        write!(f, "\n\nFaults: {}", faults.len())?;
        for Entry { at, text, .. } in faults {
            write!(f, "\n{:>9.3}  {text}", at.as_secs_f64())?;
        }
        Ok(())
    }

    fn write_events(&self, f: &mut fmt::Formatter<'_>, failure: &Failure) -> fmt::Result {
        let partition = self.partition();
        let moment = failure.since.unwrap_or(self.outcome.last_event());
        let of = partition.map_or(String::new(), |name| format!(" of {name}"));
        write!(f, "\n\nEvents{of} (the numbers are those on the timeline):")?;
        for Entry { at, source, text } in self.events() {
            write!(f, "\n{:>9.3}  {source:>4}  {text}", at.as_secs_f64())?;
        }
        let replay = self.origin.command("replay");
        let only = partition.map_or(String::new(), |name| format!(" --only {name},fault"));
        let from = moment.saturating_sub(REPLAY_LEAD).as_secs_f64();
        write!(f, "\n\nReplay: {replay}")?;
        write!(f, "\nEvents: {replay}{only} --from {from:.1}")?;
        write!(f, "\nTimeline: {}", self.origin.command("timeline"))?;
        write!(f, "\nExplain: {}", self.origin.command("explain"))?;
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
