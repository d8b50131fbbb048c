//! Assembles the timeline of a finished recording.

use super::events::{self, partition_in};
use super::model::{Event, EventKind, Machine, Partition, Timeline, Violation};
use super::recorder::Recording;
use super::spans;
use crate::run::Outcome;

pub(super) fn timeline(recording: &Recording, outcome: &Outcome) -> Timeline {
    let names = recording.partitions.keys().map(ToString::to_string);
    let names: Vec<String> = names.collect();
    let recorded = recording.partitions.values();
    let created = recorded
        .clone()
        .filter_map(|one| one.metadata.times().next());
    let start = created.min().unwrap_or(0);
    let end = recording.now.max(start + 1);
    let partitions = names.iter().zip(recorded);
    let mut partitions: Vec<Partition> = partitions
        .map(|(name, one)| spans::partition(name.clone(), one, end))
        .collect();
    if partitions.is_empty() {
        let name = "no partition".to_owned();
        partitions.push(Partition {
            name,
            ..Partition::default()
        });
    }

    let faults = recording.all_faults();
    let machine = |(broker, process): (&u8, _)| {
        let own = faults.iter();
        let own = own.filter(|fault| fault.broker.is_none_or(|target| target == *broker));
        Machine {
            broker: *broker,
            outages: spans::outages(process, end),
            faults: own.map(|fault| fault.span.clone()).collect(),
        }
    };
    let machines: Vec<Machine> = recording.processes.iter().map(machine).collect();

    let violation = outcome.failure.as_ref().map(|failure| Violation {
        at: recording.violated.unwrap_or(end).clamp(start, end),
        property: failure.property.clone(),
        detail: crate::report::plain(&failure.detail),
    });
    let mut events = events::all(recording, &faults, &names);
    events.extend(violation.iter().map(|violation| {
        let text = format!("Violated: {}", violation.property);
        Event::new(violation.at, EventKind::Violation, text)
    }));
    events.retain(|event| event.at >= start);
    events.sort_by_key(|event| (event.at, event.kind));

    let violated = violation.as_ref();
    let violated = violated.and_then(|violation| partition_in(&violation.detail, &names));
    Timeline {
        title: format!("Seed {}", outcome.seed),
        command: format!("./simulate replay --seed {}", outcome.seed),
        start,
        end,
        view: (start, end),
        selected: violated.unwrap_or_else(|| most_eventful(partitions.len(), &events)),
        violation,
        controller: match machines.len() {
            1 => Vec::new(),
            _ => spans::controller(&recording.controller, end),
        },
        machines,
        partitions,
        events,
    }
}

/// The partition with the most truncations, elections and ISR changes, preferably one that clients
/// wrote to.
fn most_eventful(partition_count: usize, events: &[Event]) -> usize {
    let mut scores = vec![(false, 0); partition_count];
    for event in events {
        let Some(index) = event.partition else {
            continue;
        };
        let (is_written, score) = &mut scores[index];
        match event.kind {
            EventKind::AckAll | EventKind::AckLeader => *is_written = true,
            EventKind::Truncation => *score += 10,
            EventKind::Election => *score += 3,
            EventKind::Isr => *score += 1,
            _ => {}
        }
    }
    let best = (0..partition_count).rev().max_by_key(|at| scores[*at]);
    best.expect("there is at least one partition")
}
