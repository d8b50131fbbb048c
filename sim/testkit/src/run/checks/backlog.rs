//! Tells a service that has nothing to do from one that is starting or recovering.

use std::time::Duration;

use super::consumption::Consumption;
use super::{Declarations, Evidence};
use crate::run::finding::counted;

/// The work that a silent command has left.
pub(in crate::run) struct Backlog {
    /// Continues "waits for the command".
    pub text: String,
    pub patience: Patience,
}

/// How long beyond `--idle` the command may stay silent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::run) enum Patience {
    /// Longer than the default commit interval of Kafka Streams, and than a reconnect backoff.
    Commit,
    /// Several session timeouts.
    Recovery,
}

impl Patience {
    pub fn duration(self) -> Duration {
        Duration::from_secs(match self {
            Self::Commit => 35,
            Self::Recovery => 180,
        })
    }
}

impl Backlog {
    pub fn new(text: impl Into<String>, patience: Patience) -> Self {
        Self {
            text: text.into(),
            patience,
        }
    }

    pub fn of(evidence: &Evidence, declarations: &Declarations<'_>) -> Option<Self> {
        let pipelines = declarations.pipelines.iter();
        let mut backlogs =
            Vec::from_iter(pipelines.filter_map(|pipeline| pipeline.backlog(evidence)));
        if declarations.has_check {
            backlogs.extend(evidence.sinks(declarations).iter().filter_map(of_sink));
            backlogs.extend(of_subscribers(evidence));
        }
        backlogs.into_iter().max_by_key(|backlog| backlog.patience)
    }
}

fn of_sink(input: &Consumption<'_>) -> Option<Backlog> {
    let remaining = input.remaining();
    let (verb, patience) = if !remaining.iter().all(|position| input.is_jumped(*position)) {
        ("fetch", Patience::Recovery)
    } else if remaining.is_empty()
        || input.is_off_by_one()
        || input.evidence.traffic.groups.is_empty()
    {
        return None;
    } else {
        ("commit", Patience::Commit)
    };
    let records = counted(remaining.len(), "record");
    Some(Backlog::new(
        format!("to {verb} {records} of {}", input.name()),
        patience,
    ))
}

fn of_subscribers(evidence: &Evidence) -> Option<Backlog> {
    let last = evidence
        .sessions()
        .filter(|session| !session.subscriptions.is_empty())
        .last()?;
    last.is_interrupted
        .then(|| Backlog::new("to subscribe again", Patience::Commit))
}
