//! Turns recorded states into the labelled intervals of the lanes.

use highwater_metadata::PartitionState;
use highwater_types::BrokerId;

use crate::model::{Partition, Replica, Span, Style};
use crate::recorder::{PartitionRecording, Process, ReplicaRecording, Role};
use crate::series::{Micros, Series};

/// Formats broker ids in ascending order, as in `1, 3`.
pub(crate) fn list(brokers: impl IntoIterator<Item = u8>) -> String {
    let mut brokers: Vec<u8> = brokers.into_iter().collect();
    brokers.sort_unstable();
    let brokers: Vec<String> = brokers.iter().map(u8::to_string).collect();
    brokers.join(", ")
}

pub(crate) fn id_list(brokers: &[BrokerId]) -> String {
    list(brokers.iter().map(|id| id.0 as u8))
}

pub(crate) fn outages(process: &Series<Process>, end: Micros) -> Vec<Span> {
    let outages = process.intervals(end).filter_map(|(from, to, status)| {
        let label = match status {
            Process::Up => return None,
            Process::Starting => "starting",
            Process::Down | Process::Ended(_) => "down",
        };
        Some(Span::new(from, to, Style::Stopped, label))
    });
    merged(outages)
}

pub(crate) fn controller(controller: &Series<Option<u8>>, end: Micros) -> Vec<Span> {
    let span = |(from, to, broker): (Micros, Micros, &Option<u8>)| match broker {
        Some(id) => Span::new(from, to, Style::Normal, format!("broker {id}")).or(id.to_string()),
        None => Span::new(from, to, Style::Degraded, "none"),
    };
    controller.intervals(end).map(span).collect()
}

pub(crate) fn partition(name: String, recording: &PartitionRecording, end: Micros) -> Partition {
    let states = || {
        let intervals = recording.metadata.intervals(end);
        intervals.filter_map(|(from, to, state)| Some((from, to, state.as_ref()?)))
    };
    let replica = |(broker, replica): (&u8, &ReplicaRecording)| Replica {
        broker: *broker,
        roles: roles(*broker, replica, recording, end),
        truncations: truncations(replica).iter().map(Truncation::span).collect(),
        offsets: replica.offsets.clone(),
        epochs: replica.epochs.clone(),
    };
    Partition {
        name,
        leader: merged(states().map(leader)),
        isr: merged(states().map(isr)),
        alter_isr: Vec::new(),
        split_brain: split_brain(recording, end),
        replicas: recording.replicas.iter().map(replica).collect(),
    }
}

fn leader((from, to, state): (Micros, Micros, &PartitionState)) -> Span {
    let epoch = state.leader_epoch.0;
    let Some(BrokerId(id)) = state.leader else {
        return Span::new(from, to, Style::Critical, "no leader").or("none");
    };
    Span::new(
        from,
        to,
        Style::Leader,
        format!("broker {id}, epoch {epoch}"),
    )
    .or(format!("broker {id}"))
    .or(id.to_string())
    .in_epoch(epoch)
}

fn isr((from, to, state): (Micros, Micros, &PartitionState)) -> Span {
    let is_full = state.in_sync.len() == state.replicas.len();
    let style = if is_full {
        Style::Normal
    } else {
        Style::Degraded
    };
    let isr = if state.in_sync.is_empty() {
        "empty".to_owned()
    } else {
        id_list(&state.in_sync)
    };
    let label = if state.eligible.is_empty() {
        isr.clone()
    } else {
        format!("{isr} (ELR {})", id_list(&state.eligible))
    };
    Span::new(from, to, style, label).or(isr.replace(' ', ""))
}

fn roles(
    broker: u8,
    replica: &ReplicaRecording,
    partition: &PartitionRecording,
    end: Micros,
) -> Vec<Span> {
    let times = replica.roles.times().chain(partition.metadata.times());
    let states = Series::sampled(times.collect(), |at| {
        let (role, epoch) = (*replica.roles.at(at)?)?;
        let state = partition.metadata.at(at)?.as_ref()?;
        let is_in_sync = state.in_sync.contains(&BrokerId(broker.into()));
        Some((role, epoch, is_in_sync, epoch < state.leader_epoch.0))
    });
    let spans = states.intervals(end).filter_map(|(from, to, state)| {
        let (role, epoch, is_in_sync, is_stale) = (*state)?;
        let (style, name, initial) = match role {
            Role::Leader if is_stale => (Style::Leader, "stale leader", "stale"),
            Role::Leader => (Style::Leader, "leader", "L"),
            Role::Follower(_) => (Style::Follower, "follower", "F"),
            Role::Idle => (Style::Normal, "idle", "idle"),
            Role::Offline => (Style::Degraded, "offline", "offline"),
        };
        let label = format!("{name}, epoch {epoch}");
        let span = if is_in_sync || role == Role::Leader {
            Span::new(from, to, style, label)
        } else {
            Span::new(from, to, style, format!("{label}, not in ISR")).or(label)
        };
        Some(span.or(name).or(initial).in_epoch(epoch))
    });
    merged(spans)
}

fn split_brain(partition: &PartitionRecording, end: Micros) -> Vec<Span> {
    let replicas = &partition.replicas;
    let times = replicas.values().flat_map(|replica| replica.roles.times());
    let leaders = Series::sampled(times.collect(), |at| {
        let roles = replicas
            .values()
            .filter_map(|replica| *replica.roles.at(at)?);
        roles.filter(|(role, _)| *role == Role::Leader).count()
    });
    let several = leaders.intervals(end).filter(|(.., count)| **count > 1);
    let span = |(from, to, count): (Micros, Micros, &usize)| {
        Span::new(
            from,
            to,
            Style::Critical,
            format!("{count} brokers act as the leader"),
        )
        .or(format!("{count} leaders"))
    };
    several.map(span).collect()
}

/// A decrease of a replica's log end offset.
pub(crate) struct Truncation {
    pub at: Micros,
    pub old_end: u64,
    pub new_end: u64,
    /// The replica's high watermark before.
    pub high_watermark: u64,
    /// The records were missing when the log was opened again.
    pub is_at_recovery: bool,
}

impl Truncation {
    fn span(&self) -> Span {
        let verb = if self.is_at_recovery {
            "after restart"
        } else {
            "truncated"
        };
        let label = format!("{verb} {} → {}", self.old_end, self.new_end);
        Span::new(self.at, self.at, Style::Critical, label)
    }
}

pub(crate) fn truncations(replica: &ReplicaRecording) -> Vec<Truncation> {
    let mut all = Vec::new();
    let mut last = None;
    for (at, before, offsets) in replica.offsets.transitions() {
        let Some(offsets) = *offsets else { continue };
        let topic_id = replica.topic_ids.at(at);
        let Some((old, old_id)) = last.replace((offsets, topic_id)) else {
            continue;
        };
        if old_id == topic_id && offsets.end < old.end {
            let role = replica.roles.at(at.saturating_sub(1));
            let was_offline = matches!(role, Some(Some((Role::Offline, _))));
            all.push(Truncation {
                at,
                old_end: old.end,
                new_end: offsets.end,
                high_watermark: old.high_watermark,
                is_at_recovery: was_offline || before == Some(&None),
            });
        }
    }
    all
}

/// Joins adjacent spans that look the same.
fn merged(spans: impl Iterator<Item = Span>) -> Vec<Span> {
    let mut all: Vec<Span> = Vec::new();
    for span in spans {
        match all.last_mut() {
            Some(last) if last.to == span.from && last.labels == span.labels => last.to = span.to,
            _ => all.push(span),
        }
    }
    all
}
