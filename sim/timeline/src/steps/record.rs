//! Finds the record that a violation names, and follows it through the replicas.

use std::collections::BTreeSet;

use crate::event::{Event, EventKind};
use crate::model::Offsets;
use crate::recorder::{PartitionRecording, Recording, Role};
use crate::series::Micros;
use crate::subject::Subject;

/// The most copies of one value that are followed.
const COPIES_MAX: usize = 4;

/// Sets [`Event::has_record`] and adds the events of the replicas. Returns the partition and offset
/// of each copy of the record.
pub(crate) fn follow(
    recording: &Recording,
    subject: &Subject,
    events: &mut Vec<Event>,
) -> BTreeSet<(String, u64)> {
    let appended = || events.iter().flat_map(Event::appended);
    let copies = appended()
        .filter(|it| Some(it.2) == subject.value)
        .take(COPIES_MAX);
    let mut copies: BTreeSet<_> = copies
        .map(|(name, offset, _)| (name.to_owned(), offset))
        .collect();
    copies.extend(subject.partition.clone().zip(subject.offset));
    let is_copy = |name: &str, offset| copies.iter().any(|it| it.0 == name && it.1 == offset);
    let value = subject
        .value
        .or_else(|| Some(appended().find(|it| is_copy(it.0, it.1))?.2));
    for (name, partition) in &recording.partitions {
        for (name, offset) in copies.iter().filter(|it| it.0 == name.to_string()) {
            events.extend(replica_events(recording, name, partition, *offset));
        }
    }
    for event in events.iter_mut() {
        let mut records = event.records.iter();
        let has_offset = records.any(|(name, offsets)| {
            copies
                .iter()
                .any(|it| it.0 == *name && offsets.contains(&it.1))
        });
        // An MQTT PUBLISH has no offset yet.
        let has_value = value.is_some_and(|value| event.values.contains(&value))
            && (subject.value.is_some() || event.records.is_empty());
        event.has_record = has_offset || has_value;
    }
    for (name, offset) in &copies {
        super::components::follow(recording, &subject.actors, name, *offset, events);
    }
    copies
}

/// The moments at which the offsets of the replicas passed `offset`.
fn replica_events(
    recording: &Recording,
    name: &str,
    partition: &PartitionRecording,
    offset: u64,
) -> Vec<Event> {
    let mut events = Vec::new();
    for (broker, replica) in &partition.replicas {
        for (at, before, after) in replica.offsets.transitions() {
            let (Some(Some(before)), Some(after)) = (before, after) else {
                continue;
            };
            let passes =
                |which: fn(&Offsets) -> u64| (which(before)..which(after)).contains(&offset);
            let is_leader = matches!(replica.roles.at(at), Some(Some((Role::Leader, _))));
            let is_tiered = || recording.observers.remote.is_tiered(name, offset, at);
            let (label, text) = if passes(|it| it.start) && is_tiered() {
                if !is_leader {
                    continue;
                }
                (
                    "only in tier",
                    format!(
                        "Leader {broker} deletes its local copy of offset {offset}, which the tier has: its local log starts at {}",
                        after.start
                    ),
                )
            } else if passes(|it| it.start) {
                (
                    "deleted",
                    format!(
                        "Broker {broker} deletes offset {offset}: its log starts at {}",
                        after.start
                    ),
                )
            } else if !is_leader && passes(|it| it.end) {
                let epoch = replica.epoch_of(offset, at).unwrap_or_default();
                (
                    "replicated",
                    format!("Follower {broker} appends offset {offset} of epoch {epoch}"),
                )
            } else if is_leader && passes(|it| it.high_watermark) {
                let synced = fsynced(partition, offset, at);
                let offsets = if passes(|it| it.last_stable) {
                    "high watermark and LSO"
                } else {
                    "high watermark"
                };
                (
                    "committed",
                    format!(
                        "Leader {broker} moves its {offsets} past offset {offset}, which is fsynced {synced}"
                    ),
                )
            } else if is_leader && passes(|it| it.last_stable) {
                (
                    "stable",
                    format!("Leader {broker} moves its LSO past offset {offset}"),
                )
            } else {
                continue;
            };
            let mut event = Event::new(at, EventKind::Replication, text)
                .on(*broker)
                .labelled(label);
            event.with_records(&(name.to_owned(), offset..offset + 1));
            events.push(event);
        }
    }
    events
}

/// Where `offset` is fsynced at the time `at`.
fn fsynced(partition: &PartitionRecording, offset: u64, at: Micros) -> String {
    let [journal, segment] = [true, false].map(|is_journaled| {
        let synced = partition.replicas.iter().filter(|(_, it)| {
            it.last_offsets(at).is_some_and(|it| it.synced > offset)
                && it.journaled.has(offset, at) == is_journaled
        });
        crate::spans::list(synced.map(|(broker, _)| *broker))
    });
    match (&*journal, &*segment) {
        ("", _) => format!("on [{segment}]"),
        (_, "") => format!("only in the journal on [{journal}]"),
        _ => format!("in its segment on [{segment}] and only in the journal on [{journal}]"),
    }
}
