//! Something that happened at one moment of a run.

use std::ops::{Not, Range};

use highwater_types::ShareState;
use serde::Serialize;

use crate::series::Micros;
use crate::subject::{Actor, ValueHash};

/// Consecutive offsets of the partition with this name.
pub(crate) type Records = (String, Range<u64>);

/// Something that happened at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Event {
    /// When it happened.
    pub at: Micros,
    /// The category.
    pub kind: EventKind,
    /// What happened, as a sentence.
    pub text: String,
    /// A few words for the chart. They may be missing.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub label: String,
    /// The name of the partition, if the event concerns only one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<String>,
    /// The broker, if the event concerns only one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker: Option<u8>,
    /// The lane that shows the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lane: Option<Actor>,
    /// For an acknowledgement: whether a later leader lacks the records.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_lost: bool,
    /// Whether it concerns the record that the violation names.
    #[serde(skip_serializing_if = "Not::not")]
    pub has_record: bool,
    /// Its number, from 1, among the steps that explain the violation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<usize>,
    /// The name of the chart's row that marks it, if it is a step or has the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row: Option<String>,
    /// Whether a report lists it. That holds for every step.
    #[serde(skip)]
    pub is_reported: bool,
    /// Another actor that takes part, such as the member that gets an assignment.
    #[serde(skip)]
    pub(crate) peer: Option<Actor>,
    #[serde(skip)]
    pub(crate) records: Vec<Records>,
    /// The contents of the records, in order, if they are known.
    #[serde(skip)]
    pub(crate) values: Vec<ValueHash>,
    #[serde(skip)]
    pub(crate) stored: Option<Box<StoredState>>,
}

/// The durable state of a share partition when its coordinator responds to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredState {
    pub state: Option<ShareState>,
    /// Whether the request is a successful write, which concerns only the records that it changes.
    pub is_write: bool,
}

/// The category of an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// A fault was injected.
    Fault,
    /// A process stopped or started, or a fault ended.
    Process,
    /// A broker registered a new incarnation, or was fenced.
    Registration,
    /// The metadata has a new leader or leader epoch.
    Election,
    /// A replica changed its role, or another broker became the controller.
    Role,
    /// An AlterIsr request was prepared, sent, decided or given up.
    AlterIsr,
    /// The ISR, the ELR or the assigned replicas changed.
    Isr,
    /// A log end offset went back.
    Truncation,
    /// A broker logged a warning or an error, or a disk operation failed.
    Log,
    /// A broker received a write.
    Write,
    /// A leader appended a batch, or found it to be a duplicate.
    Append,
    /// An offset of a replica passed the record that the violation names.
    Replication,
    /// A write with acks=all, or an MQTT PUBLISH, was acknowledged.
    AckAll,
    /// A write with acks=1 was acknowledged.
    AckLeader,
    /// A write was rejected.
    ProduceError,
    /// Records were fetched, assigned or delivered, or a delivery was acknowledged.
    Read,
    /// Routine work of a coordinator: an offset commit or lookup, a heartbeat, a saved session.
    Routine,
    /// A group changed, or its coordinator responded to a member.
    Group,
    /// A transaction changed, its coordinator responded, or a marker was written.
    Transaction,
    /// An MQTT connection, session or subscription changed.
    Session,
    /// Records of a share group were acquired or acknowledged, or its stored state was accessed.
    ShareGroup,
    /// A journal was needed, replayed or reused, or a segment that it may refer to was replaced.
    Journal,
    /// Records were uploaded to a tier, or deleted from it.
    Tier,
    /// A backup began, copied records, waited or ended.
    Backup,
    /// Any other line of the trace.
    Trace,
    /// A checker detected the violation.
    Violation,
}

impl Event {
    pub(crate) fn new(at: Micros, kind: EventKind, text: impl Into<String>) -> Self {
        Self {
            at,
            kind,
            text: text.into(),
            label: String::new(),
            partition: None,
            broker: None,
            lane: None,
            is_lost: false,
            has_record: false,
            step: None,
            row: None,
            is_reported: false,
            peer: None,
            records: Vec::new(),
            values: Vec::new(),
            stored: None,
        }
    }

    pub(crate) fn on(mut self, broker: u8) -> Self {
        self.broker = Some(broker);
        self
    }

    pub(crate) fn labelled(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }

    pub(crate) fn in_lane(&mut self, actor: &Actor) -> &mut Self {
        self.lane = Some(actor.clone());
        self
    }

    pub(crate) fn in_partition(&mut self, name: &str) -> &mut Self {
        self.partition = Some(name.to_owned());
        self
    }

    pub(crate) fn with_records(&mut self, records: &Records) -> &mut Self {
        self.records.push(records.clone());
        self.in_partition(&records.0)
    }

    /// The actors that take part.
    pub(crate) fn actors(&self) -> impl Iterator<Item = &Actor> {
        self.lane.iter().chain(&self.peer)
    }

    /// The partition, offset and content of each record that the event has appended.
    pub(crate) fn appended(&self) -> impl Iterator<Item = (&str, u64, ValueHash)> {
        let batch = self
            .records
            .iter()
            .filter(|_| self.kind == EventKind::Append);
        batch.flat_map(|(name, offsets)| {
            offsets
                .clone()
                .zip(&self.values)
                .map(|(offset, value)| (name.as_str(), offset, *value))
        })
    }
}
