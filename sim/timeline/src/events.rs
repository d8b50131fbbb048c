//! Turns a recording into the list of events that a reader steps through.

use std::collections::BTreeMap;

use highwater_metadata::PartitionState;

use crate::acks::Survival;
use crate::event::{Event, EventKind};
use crate::faults::InjectedFault;
use crate::recorder::{PartitionRecording, Process, Recording, ReplicaRecording, Role};
use crate::series::seconds;
use crate::spans::{id_list, truncations};
use crate::subject::Actor;

/// All events except the violation, unsorted. `names` are those of the recorded partitions.
pub(crate) fn all(recording: &Recording, faults: &[InjectedFault], names: &[String]) -> Vec<Event> {
    let mut events = fault_events(recording, faults);
    events.extend(process_events(recording));
    let mut survivals = BTreeMap::new();
    for (name, partition) in names.iter().zip(recording.partitions.values()) {
        let mut own = metadata_events(partition);
        for (broker, replica) in &partition.replicas {
            own.extend(replica_events(name, *broker, replica));
        }
        for event in &mut own {
            event.in_partition(name);
        }
        events.append(&mut own);
        survivals.insert(name, Survival::new(partition, recording.now));
    }
    for mut event in recording.log.events.iter().cloned() {
        if matches!(event.kind, EventKind::Log | EventKind::Trace) {
            event.partition = partition_in(&event.text, names).map(|index| names[index].clone());
            if event.broker.is_some() && event.text.contains("the journal") {
                event.in_lane(&Actor::Journal);
            } else if event.text.contains("object store: upload of") {
                event.in_lane(&Actor::Tier);
            }
        } else if let Some(survival) = event
            .partition
            .as_ref()
            .and_then(|name| survivals.get(name))
        {
            survival.judge(&mut event);
        }
        events.push(event);
    }
    events
}

/// The index in `names` of the first partition that `text` names.
pub(crate) fn partition_in(text: &str, names: &[String]) -> Option<usize> {
    let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || "._-".contains(c)));
    let mut words = words.filter(|word| word.contains('-'));
    words.find_map(|word| {
        names
            .iter()
            .position(|name| name == word.trim_end_matches('.'))
    })
}

fn fault_events(recording: &Recording, faults: &[InjectedFault]) -> Vec<Event> {
    let mut events = Vec::new();
    for InjectedFault { broker, span } in faults {
        let label = match broker {
            Some(broker) => format!("Broker {broker}: {}", span.labels[0]),
            None => format!("All brokers: {}", span.labels[0]),
        };
        let event = |at, kind, text: String| Event {
            broker: *broker,
            ..Event::new(at, kind, text).labelled("fault")
        };
        if span.from < span.to && span.to < recording.now {
            let text = format!("{label}, for {}", seconds(span.to - span.from));
            events.push(event(span.from, EventKind::Fault, text));
            let text = format!("End of fault. {label}");
            events.push(event(span.to, EventKind::Process, text));
        } else {
            events.push(event(span.from, EventKind::Fault, label));
        }
    }
    let text = "Fault injection ends: the cluster must recover";
    events.extend(
        recording
            .healed
            .map(|at| Event::new(at, EventKind::Process, text)),
    );
    events
}

fn process_events(recording: &Recording) -> Vec<Event> {
    let mut events = Vec::new();
    for (broker, process) in &recording.processes {
        for (at, status) in process.changes() {
            let text = match status {
                Process::Down => format!("Broker {broker} is down"),
                Process::Starting => format!("Broker {broker} starts"),
                Process::Up => format!("Broker {broker} is up"),
                Process::Ended(why) => format!("Broker {broker} exits: {why}"),
            };
            events.push(Event::new(*at, EventKind::Process, text).on(*broker));
        }
    }
    if recording.processes.len() > 1 {
        for (at, controller) in recording.controller.changes() {
            let text = match controller {
                Some(broker) => format!("Broker {broker} becomes the controller"),
                None => "The cluster has no controller".to_owned(),
            };
            events.push(Event::new(*at, EventKind::Role, text));
        }
    }
    events
}

fn metadata_events(partition: &PartitionRecording) -> Vec<Event> {
    let mut events = Vec::new();
    for (at, before, after) in partition.metadata.transitions() {
        let mut add = |kind, text: String| events.push(Event::new(at, kind, text));
        match (before.and_then(Option::as_ref), after) {
            (_, None) => add(EventKind::Isr, "The topic is deleted".to_owned()),
            (None, Some(state)) => {
                let replicas = id_list(&state.replicas);
                let text = format!("The partition is created with replicas [{replicas}]");
                add(EventKind::Role, text);
            }
            (Some(old), Some(new)) => {
                if (old.leader, old.leader_epoch) != (new.leader, new.leader_epoch) {
                    add(EventKind::Election, election(old, new));
                }
                let sets = [
                    ("The ISR", &old.in_sync, &new.in_sync),
                    ("The ELR", &old.eligible, &new.eligible),
                    ("The assignment", &old.replicas, &new.replicas),
                ];
                for (name, old, new) in sets {
                    let (old, new) = (id_list(old), id_list(new));
                    if old != new {
                        add(
                            EventKind::Isr,
                            format!("{name} changes from [{old}] to [{new}]"),
                        );
                    }
                }
            }
        }
    }
    events
}

fn election(old: &PartitionState, new: &PartitionState) -> String {
    let epoch = new.leader_epoch;
    let Some(leader) = new.leader else {
        return format!("The partition has no leader in epoch {epoch}");
    };
    let what = if old.leader == new.leader {
        "is elected leader again"
    } else {
        "is elected leader"
    };
    let unclean = if new.unclean_epoch == epoch {
        " (unclean election)"
    } else {
        ""
    };
    format!("Broker {} {what} in epoch {epoch}{unclean}", leader.0)
}

fn replica_events(name: &str, broker: u8, replica: &ReplicaRecording) -> Vec<Event> {
    let mut events = Vec::new();
    for (at, before, role) in replica.roles.transitions() {
        let Some((role, epoch)) = *role else { continue };
        let was_leader = matches!(before, Some(Some((Role::Leader, _))));
        let what = match role {
            Role::Leader => format!("becomes the leader in epoch {epoch}"),
            Role::Follower(leader) => format!("follows broker {leader} in epoch {epoch}"),
            Role::Idle if was_leader => "stops acting as the leader".to_owned(),
            Role::Idle => continue,
            Role::Offline => "takes its replica offline after a disk error".to_owned(),
        };
        events.push(Event::new(at, EventKind::Role, format!("Broker {broker} {what}")).on(broker));
    }
    for truncation in truncations(replica) {
        let (old, new) = (truncation.old_end, truncation.new_end);
        let mut text = if truncation.is_at_recovery {
            format!("Broker {broker} is back with a log that ends at offset {new}, not {old}")
        } else {
            format!("Broker {broker} truncates its log from offset {old} to {new}")
        };
        if new < truncation.high_watermark {
            text += &format!(", below its high watermark {}", truncation.high_watermark);
        }
        let mut event = Event::new(truncation.at, EventKind::Truncation, text)
            .on(broker)
            .labelled("truncated");
        event.with_records(&(name.to_owned(), new..old));
        events.push(event);
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_found_by_its_whole_name() {
        let names = ["t0-1".to_owned(), "t0-10".to_owned()];
        assert_eq!(partition_in("read t0-10/0.msg of t0-1", &names), Some(1));
        assert_eq!(partition_in("a gap in t0-1.", &names), Some(0));
        assert_eq!(partition_in("kt0-1 and t0-11", &names), None);
    }
}
