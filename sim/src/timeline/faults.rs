//! Labels and intervals of the injected faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::model::{Span, Style};
use super::recorder::Recording;
use super::series::{Micros, Series, micros};
use super::spans::list;
use crate::corruption::Files;
use crate::exec;
use crate::plan::{Action, Fault, MessageFault, MessageKind, MessageRule, all_requests};
use crate::world::CLIENTS;

/// A fault with its planned duration.
pub(super) struct InjectedFault {
    /// The target; `None` for a fault of the whole cluster.
    pub broker: Option<u8>,
    pub span: Span,
}

impl Recording {
    /// Adds a fault of the machine `broker` that begins now.
    pub fn add_machine_fault(&mut self, broker: u8, fault: &Fault) {
        let (style, lasts) = match fault {
            Fault::Pause { lasts } | Fault::Suspend { lasts } => (Style::Stopped, *lasts),
            Fault::Stall { lasts }
            | Fault::Slow { lasts, .. }
            | Fault::Full { lasts, .. }
            | Fault::FullPower { lasts, .. } => (Style::Degraded, *lasts),
            Fault::Reset => (Style::Network, Duration::ZERO),
            _ => (Style::Degraded, Duration::ZERO),
        };
        self.add_fault(Some(broker), style, lasts, machine_label(fault));
    }

    /// Adds a cluster fault that begins now. `target` is its description in the trace.
    pub fn add_cluster_fault(&mut self, action: &Action, target: &str) {
        let (style, lasts, label) = match action {
            // These are recorded where they take effect: on the machine, or on the links.
            Action::Machine { .. }
            | Action::CrashVoters { .. }
            | Action::Isolate { .. }
            | Action::Split { .. }
            | Action::Bridge { .. } => return,
            Action::SlowLinks { times, lasts, .. } => {
                (Style::Network, *lasts, format!("network {times}× slower"))
            }
            Action::Hang { lasts, .. } => (Style::Network, *lasts, "new connections hang".into()),
            Action::Messages(rule) => (Style::Network, Duration::ZERO, message_label(rule)),
            _ => (
                Style::Degraded,
                Duration::ZERO,
                action.kind().replace('-', " "),
            ),
        };
        let mut numbers = target.split(|c: char| !c.is_ascii_digit());
        let broker = numbers.find_map(|number| number.parse().ok());
        self.add_fault(broker, style, lasts, label);
    }

    fn add_fault(&mut self, broker: Option<u8>, style: Style, lasts: Duration, label: String) {
        if self.advance(exec::now()) {
            let span = Span::new(self.now, self.now + micros(lasts), style, label);
            self.faults.push(InjectedFault { broker, span });
        }
    }

    /// All faults by start time, with the network partitions. None lasts beyond the healing.
    pub(super) fn all_faults(&self) -> Vec<InjectedFault> {
        let mut all = network_partitions(&self.blocked, self.now);
        for InjectedFault { broker, span } in &self.faults {
            let to = span.to.min(self.healed.unwrap_or(self.now)).max(span.from);
            let (broker, span) = (*broker, Span { to, ..span.clone() });
            all.push(InjectedFault { broker, span });
        }
        all.sort_by_key(|fault| fault.span.from);
        all
    }
}

fn machine_label(fault: &Fault) -> String {
    let next = |count: &u32, operation: &str| match count {
        1 => format!("next {operation} fails"),
        _ => format!("next {count} {operation}s fail"),
    };
    match fault {
        Fault::Kill { .. } => "killed".into(),
        Fault::Stop { .. } => "clean shutdown".into(),
        Fault::PowerAt { .. } => "power loss at a chosen disk operation".into(),
        Fault::CrashInQos2 { step, .. } => format!("crash at QoS 2 step {}", step.name()),
        Fault::Pause { .. } => "paused".into(),
        Fault::Suspend { .. } => "suspended".into(),
        Fault::Stall { .. } => "disk stalls".into(),
        Fault::Slow { mean, .. } => format!("fsync takes {} ms", mean.as_millis()),
        Fault::Full { .. } => "disk full".into(),
        Fault::FullPower { .. } => "disk full, then power loss".into(),
        Fault::Reset => "connections reset".into(),
        Fault::ClockStep { by_ms } => format!("wall clock {by_ms:+} ms"),
        Fault::FailSyncs { count } => next(count, "fsync"),
        Fault::NoSpaceOnSync { count } => next(count, "fsync") + " (ENOSPC)",
        Fault::FailDirSyncs { count } => next(count, "directory fsync"),
        Fault::FailAppends { count } => next(count, "write"),
        Fault::FailReads { count } => next(count, "read"),
        Fault::CorruptKv => "index store corrupted".into(),
        Fault::UnreadableFiles { what, .. } => match what {
            Files::Index => "index files unreadable".into(),
            Files::Quorum => "Raft log unreadable".into(),
        },
        Fault::Wipe { .. } => "disk replaced with an empty one".into(),
        Fault::OldDisk { .. } => "disk restored from an old copy".into(),
        Fault::LoseLogHead { .. } => "oldest segments deleted".into(),
        Fault::SwapDirs { .. } => "partition directories swapped".into(),
        _ => fault.kind().replace('-', " "),
    }
}

fn message_label(rule: &MessageRule) -> String {
    let api = |key: i16| {
        all_requests()
            .find(|(_, other)| *other == key)
            .map_or("client", |(name, _)| name)
    };
    let what = match rule.kind {
        MessageKind::Request(key) => format!("{} requests", api(key)),
        MessageKind::Response(key) => format!("{} responses", api(key)),
        MessageKind::Peer(name) => format!("{name} messages"),
    };
    match rule.fault {
        MessageFault::Delay(delay) => format!("{what} delayed by {} ms", delay.as_millis()),
        MessageFault::Drop => format!("{what} dropped"),
        MessageFault::Duplicate => format!("{what} duplicated"),
    }
}

/// The intervals in which brokers had blocked links.
fn network_partitions(blocked: &Series<Vec<(u8, u8)>>, end: Micros) -> Vec<InjectedFault> {
    let mut all: Vec<InjectedFault> = Vec::new();
    let mut labels = BTreeMap::new();
    for (from, to, links) in blocked.intervals(end) {
        labels = attribute(links, labels);
        for (broker, label) in labels.clone() {
            let span = Span::new(from, to, Style::Network, label);
            let continued = all.iter_mut().find(|fault| {
                let is_same = fault.broker == Some(broker) && fault.span.labels == span.labels;
                is_same && fault.span.to == from
            });
            match continued {
                Some(fault) => fault.span.to = to,
                None => all.push(InjectedFault {
                    broker: Some(broker),
                    span,
                }),
            }
        }
    }
    all
}

/// Describes each of the blocked `links` at one of its ends, at least. Those of the previous
/// `labels` that still hold are kept. Then the broker with the most undescribed links goes first,
/// so that an isolated broker gets one label and the majority none.
fn attribute(links: &[(u8, u8)], mut labels: BTreeMap<u8, String>) -> BTreeMap<u8, String> {
    labels.retain(|broker, label| *label == links_label(*broker, links));
    loop {
        let ends = links.iter().map(|(from, to)| [*from, *to]);
        let ends = ends.filter(|ends| !ends.iter().any(|end| labels.contains_key(end)));
        let ends: Vec<u8> = ends.flatten().filter(|end| *end != CLIENTS).collect();
        let count = |broker: &&u8| ends.iter().filter(|end| end == broker).count();
        match ends.iter().max_by_key(count) {
            Some(broker) => labels.insert(*broker, links_label(*broker, links)),
            None => return labels,
        };
    }
}

/// Describes those of the blocked `links` that begin or end at `broker`.
fn links_label(broker: u8, links: &[(u8, u8)]) -> String {
    let out = links.iter().filter(|link| link.0 == broker);
    let out: BTreeSet<u8> = out.map(|link| link.1).collect();
    let back = links.iter().filter(|link| link.1 == broker);
    let back: BTreeSet<u8> = back.map(|link| link.0).collect();
    let directions = [
        ("partitioned from", &out & &back),
        ("cannot send to", &out - &back),
        ("cannot receive from", &back - &out),
    ];
    let parts = directions.iter().filter(|(_, peers)| !peers.is_empty());
    let parts = parts.map(|(verb, peers)| format!("{verb} {}", machines(peers)));
    parts.collect::<Vec<_>>().join("; ")
}

fn machines(all: &BTreeSet<u8>) -> String {
    let brokers = list(all.range(..CLIENTS).copied());
    match (all.range(..CLIENTS).count(), all.contains(&CLIENTS)) {
        (0, _) => "clients".to_owned(),
        (1, false) => format!("broker {brokers}"),
        (1, true) => format!("broker {brokers} and clients"),
        (_, false) => format!("brokers {brokers}"),
        (_, true) => format!("brokers {brokers} and clients"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_links_are_described_at_the_isolated_broker() {
        let links = [(1, 2), (2, 1), (2, 3), (3, 2), (CLIENTS, 2)];
        let isolated = "partitioned from brokers 1, 3; cannot receive from clients";
        let expected = BTreeMap::from([(2, isolated.to_owned())]);
        assert_eq!(attribute(&links, BTreeMap::new()), expected);
    }

    #[test]
    fn a_network_partition_is_not_interrupted_by_another() {
        let first = vec![(1, 2), (2, 1), (1, 3), (3, 1)];
        let both = [&first[..], &[(2, 3), (3, 2)]].concat();
        let mut blocked = Series::default();
        for (at, links) in [(10, first.clone()), (20, both), (30, first), (40, vec![])] {
            blocked.set(at, links);
        }
        let spans = network_partitions(&blocked, 50);
        let times: Vec<_> = spans.iter().map(|it| it.span.from..it.span.to).collect();
        assert_eq!(times, [10..40, 20..30]);
    }
}
