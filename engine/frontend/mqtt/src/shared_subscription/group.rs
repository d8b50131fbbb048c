//! Decides which member of a shared subscription gets each record. Source: MQTT 5, 4.8.2.
//!
//! ```text
//!  record --> assigned --durable--> handed to the member --> sent --> acknowledged
//!     ^----- returned: if it is known not to be sent, or at QoS 1 when the session ends
//! ```
//! A QoS 2 record that may have been sent is never returned, so no two members get it.

mod assign;
mod format;
mod member;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{Offset, TopicIdPartition};

use crate::mapping::offsets::StartOffsets;
use crate::peer::{Assignment, MemberReport, SharedSubscriptionMember, SharedSubscriptionResponse};
use member::{Assigned, Member, Offer};

/// Every round of assignments writes all members, which limits their number.
const MEMBERS_MAX: usize = 1_024;

/// A member that has not polled for this long gets no assignments.
const SILENT: Duration = Duration::from_secs(4);

/// A member without a stored session is removed after this long without a poll.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the session of a member that does not poll is looked up: while it has assignments or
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
    /// The next offset to offer in each partition.
    pub(super) cursors: StartOffsets,
    /// Earlier records are not delivered at QoS 0, because no member was connected.
    qos0_starts: StartOffsets,
    /// The records to assign again, and those that wait for a member that may read them.
    returned: BTreeMap<(TopicIdPartition, Offset), Offer>,
    members: BTreeMap<u64, Member>,
    last_served: u64,
    ticked_at: Option<Duration>,
    /// Increases with each change that must be durable before a member learns of it.
    pub(super) version: u64,
    /// Whether there is another change, which may be saved later.
    pub(super) is_dirty: bool,
}

/// What the session coordinator has of a member.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredMember {
    pub(super) epoch: u32,
    pub(super) is_connected: bool,
    pub(super) sent_below: u64,
}

impl SharedSubscription {
    pub(super) fn has_member(&self, id: u64) -> bool {
        self.members.contains_key(&id)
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
            None if self.members.len() >= MEMBERS_MAX => {
                return Err(SharedSubscriptionResponse::QuotaExceeded);
            }
            _ => {}
        }
        if self.members.is_empty() {
            (self.cursors, self.returned) = (ends.clone(), BTreeMap::new());
        }
        if !self.has_connected_members() {
            self.qos0_starts = ends.clone();
        }
        let member = self
            .members
            .entry(report.member)
            .or_insert_with(|| Member::new(properties.clone(), report.received_below, now));
        member.properties.clone_from(properties);
        (member.epoch, member.is_connected) = (report.epoch, true);
        member.next_serial = member.next_serial.max(report.received_below);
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
        // A repeated report finds none of these, and so leaves later assignments alone.
        let mut returns_unsent = false;
        for serial in &report.denied {
            if let Some(mut denied) = member.assigned.remove(serial) {
                denied.offer.denied_to.push(report.member);
                self.returned.insert(denied.record, denied.offer);
                self.version += 1;
                returns_unsent |= *serial >= report.sent_below;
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
        self.returned
            .extend(unsent.into_values().map(|it| (it.record, it.offer)));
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
        self.returned
            .extend(again.map(|(_, it)| (it.record, it.offer)));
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

    /// Handles the members that have stopped polling.
    pub(super) fn tick(&mut self, now: Duration) {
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

    /// The stored members, with their client ids, whose sessions must be looked up now.
    pub(super) fn members_to_check(&mut self, now: Duration) -> Vec<(u64, String)> {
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
            (*id, member.properties.client_id.clone())
        })
        .collect()
    }

    /// One member, with its client id, if no member is connected.
    pub(super) fn offline_member(&self) -> Option<(u64, String)> {
        let (id, member) = self
            .members
            .first_key_value()
            .filter(|_| !self.has_connected_members())?;
        Some((*id, member.properties.client_id.clone()))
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

    /// Whether the member `id` has assignments up to `saved_version` that it was never handed.
    pub(super) fn has_new_assignments(&self, id: u64, saved_version: u64) -> bool {
        let first = self
            .members
            .get(&id)
            .and_then(|it| it.assigned.range(it.handed_below..).next());
        first.is_some_and(|(_, it)| it.version <= saved_version)
    }

    /// The assignments up to `saved_version` that the member has not received.
    pub(super) fn hand_out(
        &mut self,
        report: &MemberReport,
        saved_version: u64,
    ) -> Vec<Assignment> {
        let Some(member) = self
            .members
            .get_mut(&report.member)
            .filter(|it| it.epoch == report.epoch && it.is_connected)
        else {
            return Vec::new();
        };
        let durable = member
            .assigned
            .range(report.received_below..)
            .take_while(|(_, it)| it.version <= saved_version);
        let assignment = |(&serial, it): (&u64, &Assigned)| Assignment {
            serial,
            partition: it.record.0,
            offset: it.record.1,
            qos: it.granted,
        };
        let assignments: Vec<_> = durable.map(assignment).collect();
        member.handed_below = member
            .handed_below
            .max(assignments.last().map_or(0, |it| it.serial + 1));
        assignments
    }
}
