//! One member of a shared subscription, as its dispatcher knows it.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{Offset, SessionKey, TopicIdPartition};

use crate::context::authorization::session_key;
use crate::peer::SharedSubscriptionMember;
use crate::shared_subscription::backlog::hash;

#[derive(Debug)]
pub(super) struct Member {
    pub(super) properties: SharedSubscriptionMember,
    /// The hash of its client id.
    pub(super) client_hash: u32,
    /// The watcher to notify, once, of its next assignment.
    pub(super) watcher: Option<u64>,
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

/// What the group knows of a record.
#[derive(Debug)]
pub(super) struct Offer {
    /// Increases in the order in which the group has read its records.
    pub(super) sequence: u64,
    pub(super) record: (TopicIdPartition, Offset),
    pub(super) name_hash: u32,
    /// The record's own QoS.
    pub(super) qos: u8,
    /// The ids of the members that may not read it. They are not saved: a member returns the record
    /// again.
    pub(super) denied_to: Vec<u64>,
}

#[derive(Debug)]
pub(super) struct Assigned {
    pub(super) offer: Offer,
    /// The QoS of this delivery.
    pub(super) granted: u8,
    /// The version of the group that must be durable before the member gets the assignment.
    pub(super) version: u64,
}

impl Member {
    pub(super) fn session_key(&self) -> SessionKey {
        session_key(
            self.properties.client_id.as_str().into(),
            &self.properties.user,
        )
    }

    /// A member that may know of every serial below `next_serial`.
    pub(super) fn new(
        properties: SharedSubscriptionMember,
        next_serial: u64,
        now: Duration,
    ) -> Self {
        Self {
            client_hash: hash(
                session_key(properties.client_id.as_str().into(), &properties.user).as_str(),
            ),
            watcher: None,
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

    /// Whether the member is owed a record of this `qos`, now or when it is back.
    pub(super) fn awaits(&self, qos: u8) -> bool {
        self.is_connected || qos.min(self.properties.qos) > 0
    }

    /// The assignments from `serial` on that the member may get once `saved_version` is durable.
    pub(super) fn ready_from(
        &self,
        serial: u64,
        saved_version: u64,
    ) -> impl Iterator<Item = (&u64, &Assigned)> {
        self.assigned
            .range(serial..)
            .take_while(move |(_, it)| it.version <= saved_version)
    }

    pub(super) fn has_room(&self, window_max: u16) -> bool {
        self.is_connected
            && self.is_responsive
            && self.assigned.len() < self.properties.window.min(window_max).into()
    }
}
