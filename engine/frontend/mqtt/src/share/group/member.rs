//! One member of a shared subscription, as its dispatcher knows it.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_partition::PartitionKey;
use highwater_protocol_peer::ShareMember;
use highwater_types::Offset;

#[derive(Debug)]
pub(super) struct Member {
    pub(super) properties: ShareMember,
    pub(super) epoch: u32,
    pub(super) is_connected: bool,
    pub(super) next_serial: u64,
    pub(super) assigned: BTreeMap<u64, Assigned>,
    /// The member cannot know of the assignments from this serial on.
    pub(super) handed_below: u64,
    /// Whether it has called recently.
    pub(super) is_responsive: bool,
    pub(super) seen_at: Duration,
    pub(super) checked_at: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Assigned {
    pub(super) record: (PartitionKey, Offset),
    /// The record's own QoS, and that of this delivery.
    pub(super) qos: u8,
    pub(super) granted: u8,
    pub(super) version: u64,
}

impl Member {
    /// A member that may know of every serial below `next_serial`.
    pub(super) fn new(properties: ShareMember, next_serial: u64, now: Duration) -> Self {
        Self {
            properties,
            epoch: 0,
            is_connected: true,
            next_serial,
            assigned: BTreeMap::new(),
            handed_below: next_serial,
            is_responsive: false,
            seen_at: now,
            checked_at: None,
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.is_connected
            && self.is_responsive
            && self.assigned.len() < self.properties.window.into()
    }
}
