//! Decides which member of a shared subscription gets each record. Source: MQTT 5, 4.8.2.
//!
//! ```text
//!  backlog --> assigned --> handed to the member --> sent --> acknowledged
//!     ^----- returned: if it is known not to be sent, or at QoS 1 when the session ends
//! ```
//! A QoS 2 record that may have been sent is never returned, so no two members get it.
//! [`GroupConfig`] says which assignments are durable before they are handed out.

mod assign;
mod config;
mod format;
mod member;
mod poll;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::{DispatcherMember, DispatcherState};
use highwater_types::{Offset, SessionKey, TopicIdPartition, plant};

use super::backlog::Backlog;
use crate::mapping::offsets::StartOffsets;
use crate::peer::{MemberReport, SharedSubscriptionMember, SharedSubscriptionResponse};
pub(super) use config::GroupConfig;
pub(crate) use format::{group_position, reset_member_epochs, truncate_group};
use member::{Assigned, Member, Offer};

/// The memory of a member, without its names.
const MEMBER_BYTES: usize = 1 << 10;

/// A member without a heartbeat for this long gets no assignments.
const SILENT: Duration = Duration::from_secs(4);

/// A member without a stored session is removed after this long without a heartbeat.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the session of a member without heartbeats is looked up: while it has assignments or
/// may be connected, and otherwise.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A group's expiry exceeds that of its members by this many seconds. Their sessions are in other
/// partitions, whose coordinator time stops during an outage. The sweep of dormant groups deletes an
/// ended group much earlier, and restarts the interval of any other.
const EXPIRY_MARGIN_S: u32 = 86_400;

/// The state of one shared subscription.
#[derive(Debug, Default)]
pub(super) struct SharedSubscription {
    pub(super) config: GroupConfig,
    pub(super) backlog: Backlog,
    /// Earlier records are not delivered at QoS 0: no member was connected, or one may have them.
    qos0_starts: StartOffsets,
    /// Whether the previous dispatcher may have handed out QoS 0 records that it has not saved. Call
    /// [`SharedSubscription::skip_qos0_below`] with the log end offsets before anything else.
    pub(super) has_unsaved_qos0: bool,
    /// The records to assign again, and those that wait for a certain member, by their sequence.
    waiting: BTreeMap<u64, Offer>,
    next_sequence: u64,
    members: BTreeMap<u64, Member>,
    /// In a group by name, the member that last got each name hash. No other has assignments with it.
    last_assignees: BTreeMap<u32, u64>,
    /// See [`assign::RESERVED_SERIALS`].
    serials_left: u64,
    last_served: u64,
    ticked_at: Option<Duration>,
    /// Increases with each change that must be durable before a member learns of it.
    pub(super) version: u64,
    /// Whether there is another change, which may be saved later.
    pub(super) is_dirty: bool,
    /// Lowers the windows of all members while there is no room for further assignments.
    window_max: Option<u16>,
    /// The member to which `window_max` does not apply.
    unlimited_member: Option<u64>,
}

/// What the session coordinator has of a member.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredMember {
    pub(super) epoch: u32,
    pub(super) is_connected: bool,
    pub(super) sent_below: u64,
}

impl SharedSubscription {
    pub(super) fn new(config: GroupConfig) -> Self {
        Self {
            config,
            ..Self::default()
        }
    }

    /// The members and their assignments, for the timeline of a simulated run.
    pub(super) fn describe(&self) -> DispatcherState {
        let members = self.members.iter().map(|(id, member)| DispatcherMember {
            id: *id,
            client_id: member.properties.client_id.clone(),
            is_connected: member.is_connected,
            assigned: member
                .assigned
                .iter()
                .map(|(serial, it)| (*serial, it.offer.record))
                .collect(),
        });
        DispatcherState {
            members: members.collect(),
            waiting: self.waiting.values().map(|it| it.record).collect(),
        }
    }

    /// The user name of one member.
    pub(super) fn any_user(&self) -> Option<&str> {
        Some(&self.members.values().next()?.properties.user)
    }

    pub(super) fn has_member(&self, id: u64) -> bool {
        self.members.contains_key(&id)
    }

    /// Whether the group takes the records of another read.
    pub(super) fn wants_records(&self) -> bool {
        !self.members.is_empty() && self.backlog.has_room()
    }

    pub(super) fn skip_qos0_below(&mut self, ends: &StartOffsets) {
        self.qos0_starts.raise(ends.iter());
    }

    /// Continues at `end` at the latest, because `partition` has lost its later records.
    pub(super) fn truncate_to(&mut self, partition: TopicIdPartition, end: Offset) {
        self.backlog.truncate_to(partition, end);
        self.qos0_starts
            .set(partition, self.qos0_starts.of(partition).min(end));
        self.is_dirty = true;
    }

    pub(super) fn has_connected_members(&self) -> bool {
        self.members.values().any(|it| it.is_connected)
    }

    /// For how many seconds the group must be kept while no member is connected.
    pub(super) fn expiry_s(&self) -> u32 {
        let expiries = self
            .members
            .values()
            .map(|it| it.properties.expiry_s.unwrap_or(0));
        expiries
            .max()
            .map_or(0, |it| it.saturating_add(EXPIRY_MARGIN_S))
    }

    /// What the members count against `mqtt.max.shared.member.bytes`.
    pub(super) fn member_bytes(&self) -> usize {
        let members = self.members.values().map(|it| &it.properties);
        members
            .map(|it| MEMBER_BYTES + it.client_id.len() + it.user.len())
            .sum()
    }

    /// Adds or updates a member. The `ends` of the partitions are where a new group starts.
    pub(super) fn join(
        &mut self,
        now: Duration,
        report: &MemberReport,
        properties: &SharedSubscriptionMember,
        ends: &StartOffsets,
    ) -> Result<(), SharedSubscriptionResponse> {
        let known = self
            .members
            .get(&report.member)
            .map(|it| (it.epoch, it.is_connected));
        match known {
            Some((epoch, is_connected))
                if report.epoch < epoch || report.epoch == epoch && !is_connected =>
            {
                return Err(SharedSubscriptionResponse::Fenced);
            }
            // The report is the durable state that the earlier connection has left.
            Some((epoch, _)) if report.epoch > epoch => {
                self.take_back_unsaved(report.member, report.sent_below)
            }
            _ => {}
        }
        if self.members.is_empty() {
            (self.backlog, self.waiting) = (Backlog::new(ends.clone()), BTreeMap::new());
        }
        if !self.has_connected_members() {
            self.skip_qos0_below(ends);
        }
        let member = self
            .members
            .entry(report.member)
            .or_insert_with(|| Member::new(properties.clone(), report.received_below, now));
        member.properties.clone_from(properties);
        (member.epoch, member.is_connected) = (report.epoch, true);
        member.next_serial = member.next_serial.max(report.received_below);
        self.reserve_serials();
        self.version += 1;
        self.report(now, report)
    }

    /// Records that the member is alive, and removes the assignments that it has completed or may
    /// not read.
    pub(super) fn report(
        &mut self,
        now: Duration,
        report: &MemberReport,
    ) -> Result<(), SharedSubscriptionResponse> {
        let member = self
            .members
            .get_mut(&report.member)
            .ok_or(SharedSubscriptionResponse::Fenced)?;
        if report.epoch != member.epoch || !member.is_connected {
            return Err(SharedSubscriptionResponse::Fenced);
        }
        (member.seen_at, member.is_responsive) = (now, true);
        // A repeated report finds none of these, and so leaves later assignments alone. The denied
        // serial itself is unknown if the previous dispatcher has not saved it.
        let returns_unsent = report.denied.iter().any(|it| *it >= report.sent_below)
            && (member.assigned.range(report.sent_below..).next())
                .is_some_and(|(serial, _)| *serial < report.received_below);
        for serial in &report.denied {
            if let Some(mut denied) = member.assigned.remove(serial) {
                denied.offer.denied_to.push(report.member);
                self.waiting.insert(denied.offer.sequence, denied.offer);
                self.version += 1;
            }
        }
        let before = member.assigned.len();
        member.assigned.retain(|serial, _| {
            *serial >= report.sent_below || report.unacknowledged.binary_search(serial).is_ok()
        });
        self.is_dirty |= member.assigned.len() < before;
        if returns_unsent {
            self.take_back(report.member, report.sent_below);
        }
        Ok(())
    }

    /// Handles the last report of a connection. What was sent stays with the member's session.
    pub(super) fn disconnect(&mut self, now: Duration, report: &MemberReport, expiry_s: u32) {
        if self.report(now, report).is_ok() {
            self.take_back(report.member, report.sent_below);
            self.members.entry(report.member).and_modify(|it| {
                (it.is_connected, it.properties.expiry_s) = (false, Some(expiry_s))
            });
            self.version += 1;
        }
    }

    /// Handles the last report of a member.
    pub(super) fn leave(&mut self, now: Duration, report: &MemberReport) {
        self.disconnect(now, report, 0);
        if self
            .members
            .get(&report.member)
            .is_some_and(|it| it.epoch <= report.epoch)
        {
            self.remove(report.member);
        }
    }

    /// Returns the assignments of a member from `serial` on, which its client never gets.
    fn take_back(&mut self, id: u64, serial: u64) {
        let unsent = self
            .members
            .get_mut(&id)
            .map(|it| it.assigned.split_off(&serial))
            .unwrap_or_default();
        self.version += u64::from(!unsent.is_empty());
        self.assign_again(unsent.into_values());
    }

    fn assign_again(&mut self, assignments: impl Iterator<Item = Assigned>) {
        for Assigned { offer, .. } in assignments {
            let sequence = offer.sequence;
            plant!("share-name-reordered" => let sequence = sequence + (1 << 40));
            self.waiting.insert(sequence, offer);
        }
    }

    /// Like [`SharedSubscription::take_back`], for a `serial` from the last snapshot of a connection that
    /// sent no last report. It may have sent later QoS 0 records, which must not be repeated.
    fn take_back_unsaved(&mut self, id: u64, serial: u64) {
        if let Some(member) = self.members.get_mut(&id) {
            let handed_below = member.handed_below;
            (member.assigned).retain(|serial, it| it.granted > 0 || *serial >= handed_below);
        }
        self.take_back(id, serial);
    }

    /// Removes a member whose session has ended.
    fn remove(&mut self, id: u64) {
        let Some(member) = self.members.remove(&id) else {
            return;
        };
        let again = member
            .assigned
            .into_iter()
            .filter(|(serial, it)| it.granted == 1 || *serial >= member.handed_below);
        self.assign_again(again.map(|(_, it)| it));
        self.version += 1;
    }

    /// Removes the offline members that are `revoked`. A connected one leaves by itself.
    pub(super) fn remove_offline(
        &mut self,
        mut revoked: impl FnMut((u64, &SharedSubscriptionMember)) -> bool,
    ) {
        let offline = self.members.iter().filter(|(_, it)| !it.is_connected);
        let ids = offline.filter_map(|(id, it)| revoked((*id, &it.properties)).then_some(*id));
        for id in ids.collect::<Vec<_>>() {
            self.remove(id);
        }
    }

    /// Handles the members whose heartbeats have stopped.
    pub(super) fn tick(&mut self, now: Duration) {
        self.index_names();
        // The members could not reach a dispatcher that was paused.
        if self
            .ticked_at
            .replace(now)
            .is_some_and(|at| now >= at + SILENT)
        {
            self.members.values_mut().for_each(|it| it.seen_at = now);
        }
        let silent = self
            .members
            .iter_mut()
            .filter(|(_, it)| it.is_connected && now >= it.seen_at + SILENT);
        let silent: Vec<_> = silent
            .map(|(id, member)| {
                member.is_responsive = false;
                let has_ended =
                    member.properties.expiry_s.is_none() && now >= member.seen_at + MEMBER_TIMEOUT;
                (*id, member.handed_below, has_ended)
            })
            .collect();
        for (id, handed_below, has_ended) in silent {
            if has_ended {
                self.remove(id)
            } else {
                self.take_back(id, handed_below)
            }
        }
    }

    /// The stored members, with their session keys, whose sessions must be looked up now.
    pub(super) fn members_to_check(&mut self, now: Duration) -> Vec<(u64, SessionKey)> {
        let stored = self
            .members
            .iter_mut()
            .filter(|(_, it)| it.properties.expiry_s.is_some());
        let due = stored.filter(|(_, it)| {
            let is_idle = !it.is_connected && it.assigned.is_empty();
            let interval = if is_idle {
                IDLE_CHECK_INTERVAL
            } else {
                CHECK_INTERVAL
            };
            !(it.is_connected && it.is_responsive)
                && it.checked_at.is_none_or(|at| now >= at + interval)
        });
        due.map(|(id, member)| {
            member.checked_at = Some(now);
            (*id, member.session_key())
        })
        .collect()
    }

    /// One member, with its session key, if no member is connected.
    pub(super) fn offline_member(&self) -> Option<(u64, SessionKey)> {
        let (id, member) = self
            .members
            .first_key_value()
            .filter(|_| !self.has_connected_members())?;
        Some((*id, member.session_key()))
    }

    /// Applies what the session coordinator has of a member: `None` if its session or its
    /// subscription has ended.
    pub(super) fn checked(&mut self, id: u64, stored: Option<StoredMember>) {
        let Some(stored) = stored else {
            return self.remove(id);
        };
        let is_over = |it: &&mut Member| {
            it.epoch < stored.epoch || it.epoch == stored.epoch && !stored.is_connected
        };
        if let Some(member) = self
            .members
            .get_mut(&id)
            .filter(|it| it.is_connected)
            .filter(is_over)
        {
            member.is_connected = false;
            self.take_back_unsaved(id, stored.sent_below);
            self.version += 1;
        }
    }
}
