//! The content of a timeline, ready to be drawn. The page gets it as JSON.

use serde::Serialize;

use crate::event::Event;
use crate::series::{Micros, Series};
use crate::subject::Actor;

/// One run.
#[derive(Clone, Debug, Serialize)]
pub struct Timeline {
    /// The heading.
    pub title: String,
    /// The command that replays the run.
    pub command: String,
    /// When the first partition was created.
    pub start: Micros,
    /// When the run ended.
    pub end: Micros,
    /// The interval that the image shows, and that the page shows first.
    pub view: (Micros, Micros),
    /// Whether the run is an application's test, whose violation names no property.
    pub is_test: bool,
    /// The violation, if the run failed.
    pub violation: Option<Detection>,
    /// The index of the partition that the image shows, and that the page shows first.
    pub selected: usize,
    /// The active controller; empty for a single-node broker.
    pub controller: Vec<Span>,
    /// The machines, by broker id.
    pub machines: Vec<Machine>,
    /// The partitions, by name. There is at least one.
    pub partitions: Vec<Partition>,
    /// The lanes. Those that explain the violation come first.
    pub lanes: Vec<Lane>,
    /// The events, in order of time.
    pub events: Vec<Event>,
}

/// A violated property, as the timeline shows it.
#[derive(Clone, Debug, Serialize)]
pub struct Detection {
    /// When a checker detected it.
    pub at: Micros,
    /// The property that should have held.
    pub property: String,
    /// What the checker found.
    pub detail: String,
    /// The partitions that it concerns, the selected one first.
    pub partitions: Vec<String>,
    /// The partition and offset of each copy of the record that it names.
    pub records: Vec<(String, u64)>,
}

/// A group, transactional id, MQTT session, shared subscription or Kafka client.
#[derive(Clone, Debug, Serialize)]
pub struct Lane {
    /// Its owner.
    pub actor: Actor,
    /// Its states. A Kafka client has none.
    pub spans: Vec<Span>,
}

/// The faults of one broker's machine.
#[derive(Clone, Debug, Serialize)]
pub struct Machine {
    /// The broker id.
    pub broker: u8,
    /// When the process was down or starting.
    pub outages: Vec<Span>,
    /// The injected faults, by start time. They may overlap.
    pub faults: Vec<Span>,
}

/// One partition. A topic that is recreated under the same name continues its partitions.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Partition {
    /// The name, such as `t0-1`.
    pub name: String,
    /// The leader in the newest metadata of any broker.
    pub leader: Vec<Span>,
    /// The ISR and ELR in that metadata.
    pub isr: Vec<Span>,
    /// The AlterIsr requests, each from its sending to its outcome.
    pub alter_isr: Vec<Span>,
    /// When more than one broker acted as the leader.
    pub split_brain: Vec<Span>,
    /// Every broker that ever had a replica.
    pub replicas: Vec<Replica>,
}

/// One replica, as its own broker saw it.
#[derive(Clone, Debug, Serialize)]
pub struct Replica {
    /// The broker id.
    pub broker: u8,
    /// The role and leader epoch.
    pub roles: Vec<Span>,
    /// The moments at which the log end offset went back.
    pub truncations: Vec<Span>,
    /// The offsets; `None` while the broker is down or does not have the replica open.
    pub offsets: Series<Option<Offsets>>,
    /// The leader epochs of the records, each with its first offset. The oldest has offset 0.
    pub epochs: Series<Vec<(u32, u64)>>,
}

/// The offsets of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "[u64; 5]")]
pub struct Offsets {
    /// The log start offset.
    pub start: u64,
    /// The last stable offset.
    pub last_stable: u64,
    /// The high watermark.
    pub high_watermark: u64,
    /// The offset below which the log is fsynced.
    pub synced: u64,
    /// The log end offset.
    pub end: u64,
}

impl From<Offsets> for [u64; 5] {
    fn from(at: Offsets) -> Self {
        [
            at.start,
            at.last_stable,
            at.high_watermark,
            at.synced,
            at.end,
        ]
    }
}

/// A labelled interval, or a moment if `from == to`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Span {
    /// The start.
    pub from: Micros,
    /// The end, exclusive.
    pub to: Micros,
    /// How it is drawn.
    pub style: Style,
    /// The leader epoch, which selects the colour.
    pub epoch: Option<u32>,
    /// The label, then shorter forms for when it does not fit.
    pub labels: Vec<String>,
}

/// How a [`Span`] is drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Style {
    /// Solid, in the colour of the epoch.
    Leader,
    /// Pale, in the colour of the epoch.
    Follower,
    /// Green: a connected session, a stable group, an open transaction, an accepted request.
    Active,
    /// Grey: nothing is wrong.
    Normal,
    /// Amber: a shrunk ISR, a replica that is offline, a fault that is not of the network.
    Degraded,
    /// Red: no leader, several leaders, a truncation.
    Critical,
    /// Violet: a network fault.
    Network,
    /// Hatched: the process does not run.
    Stopped,
}

impl Span {
    pub(crate) fn new(from: Micros, to: Micros, style: Style, label: impl Into<String>) -> Self {
        Self {
            from,
            to,
            style,
            epoch: None,
            labels: vec![label.into()],
        }
    }

    /// Adds a shorter label.
    pub(crate) fn or(mut self, label: impl Into<String>) -> Self {
        self.labels.push(label.into());
        self
    }

    pub(crate) fn in_epoch(mut self, epoch: u32) -> Self {
        self.epoch = Some(epoch);
        self
    }
}
