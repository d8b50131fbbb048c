//! Something that the kit has observed about an application.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use highwater_timeline::{Actor, Subject};
use serde::Serialize;

use super::stored::Position;
use crate::traffic::Origin;
use crate::world::InjectedFault;

/// The most ranges of offsets that a finding lists.
const RANGES_MAX: usize = 4;

/// How long before a fault a request may have been sent, and still be hit by it.
const FLIGHT_TIME: Duration = Duration::from_millis(250);

/// In the order of a report: a kind comes before those that it can cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    ReadAborted,
    CommitBehind,
    CommittedEarly,
    Lost,
    NotStored,
    Duplicated,
    Reordered,
    Missed,
    Skipped,
    Zombie,
    ProcessedTwice,
    CheckFailed,
    Unprocessed,
    Unchecked,
    RiskySetting,
    Republished,
    Redelivered,
}

/// A seed passes only if it has neither of the first two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Severity {
    Error,
    /// The kit could not judge something. The fix names the option that would decide it.
    Inconclusive,
    Warning,
    Info,
    Allowed,
}

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub kind: Kind,
    pub severity: Severity,
    pub client: String,
    /// A Kafka topic or an MQTT topic filter.
    pub topic: Option<String>,
    /// Continues a sentence whose subject is the client, unless `--check` has failed.
    pub message: String,
    pub records: Option<String>,
    /// Why it happened, if the message does not say that.
    pub cause: Option<String>,
    /// The requests of the client and the faults that show the cause, in order.
    pub steps: Vec<Step>,
    /// The fault that has hit the deciding request.
    pub fault: Option<String>,
    pub fix: &'static str,
    pub timeline: Option<String>,
    /// The time of the deciding request.
    #[serde(skip)]
    pub at: Duration,
    /// What the timeline follows.
    #[serde(skip)]
    pub subject: Subject,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Step {
    /// The brokers' time, as in the timeline.
    pub seconds: f64,
    pub text: String,
}

impl Step {
    pub fn new(at: Duration, text: impl Into<String>) -> Self {
        Self {
            seconds: at.as_secs_f64(),
            text: text.into(),
        }
    }

    pub fn of_fault(fault: &InjectedFault) -> Self {
        Self::new(fault.effect, format!("fault: {}", fault.text))
    }
}

impl Finding {
    pub fn new(kind: Kind, origin: &Origin, message: String, fix: &'static str) -> Self {
        let client = origin.client.to_string();
        let actor = match kind {
            Kind::Missed => Actor::Session(client.clone()),
            _ => Actor::Client(client.clone()),
        };
        let severity = match kind {
            Kind::Unprocessed | Kind::Unchecked => Severity::Inconclusive,
            Kind::RiskySetting => Severity::Warning,
            Kind::Republished | Kind::Redelivered => Severity::Info,
            _ => Severity::Error,
        };
        Self {
            kind,
            severity,
            client: if client.is_empty() {
                format!("(no id, connection {})", origin.connection)
            } else {
                client
            },
            topic: None,
            message,
            records: None,
            cause: None,
            steps: Vec::new(),
            fault: None,
            fix,
            timeline: None,
            at: origin.at,
            subject: actor.into(),
        }
    }

    pub fn sentence(&self) -> String {
        match self.kind {
            Kind::CheckFailed => self.message.clone(),
            _ => format!("client {:?} {}", self.client, self.message),
        }
    }

    /// Names the records. The timeline follows the first.
    pub fn with_records(mut self, topic: &str, mut positions: Vec<Position>) -> Self {
        self.topic = Some(topic.to_owned());
        let Some((partition, offset)) = positions.first() else {
            return self;
        };
        self.subject = self
            .subject
            .partition(format!("{topic}-{partition}"))
            .offset(*offset);
        positions.sort_unstable();
        positions.dedup();
        let mut ranges = positions.chunk_by(|a, b| (a.0, a.1 + 1) == *b);
        let describe = |range: &[Position]| match range {
            [first, .., last] => format!("{topic}-{} offsets {}-{}", first.0, first.1, last.1),
            _ => format!("{topic}-{} offset {}", range[0].0, range[0].1),
        };
        let mut parts = Vec::from_iter(ranges.by_ref().take(RANGES_MAX).map(describe));
        if let more @ 1.. = ranges.flatten().count() {
            parts.push(format!("and {more} more"));
        }
        self.records = Some(parts.join(", "));
        self
    }

    /// Says that the records are only some of those named.
    pub fn among_its_records(mut self) -> Self {
        self.records = self.records.map(|records| format!("among {records}"));
        self
    }

    pub fn with_fault(mut self, fault: Option<&InjectedFault>) -> Self {
        self.fault = fault.map(|fault| fault.text.clone());
        self
    }

    pub fn with_steps(mut self, steps: impl IntoIterator<Item = Step>) -> Self {
        self.steps.extend(steps);
        self.steps.sort_by(|a, b| a.seconds.total_cmp(&b.seconds));
        self
    }
}

/// The fault that a request at this time has met.
pub(super) fn fault_at(faults: &[InjectedFault], at: Duration) -> Option<&InjectedFault> {
    let mut later = faults.iter().filter(|fault| fault.end >= at);
    later.next().filter(|fault| fault.start <= at + FLIGHT_TIME)
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3} s  {}", self.seconds, self.text)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// For example `1 record` or `2 records`.
pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
