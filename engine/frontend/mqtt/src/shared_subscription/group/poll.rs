//! Hands assignments to the members, and decides which members must poll.

use std::time::Duration;

use super::{Assigned, SharedSubscription};
use crate::peer::{Assignment, MemberHeartbeat, MemberReport};

impl SharedSubscription {
    /// The assignments up to `saved_version` that the member has not received. The next one is
    /// announced to `watcher`.
    pub(in crate::shared_subscription) fn hand_out(
        &mut self,
        report: &MemberReport,
        watcher: u64,
        saved_version: u64,
    ) -> Vec<Assignment> {
        let member = self.members.get_mut(&report.member);
        let Some(member) = member.filter(|it| it.epoch == report.epoch && it.is_connected) else {
            return Vec::new();
        };
        let assignment = |(&serial, it): (&u64, &Assigned)| Assignment {
            serial,
            partition: it.offer.record.0,
            offset: it.offer.record.1,
            qos: it.granted,
        };
        let assignments: Vec<_> = member
            .ready_from(report.received_below, saved_version)
            .map(assignment)
            .collect();
        let handed_below = assignments.last().map_or(0, |it| it.serial + 1);
        (member.handed_below, member.watcher) =
            (member.handed_below.max(handed_below), Some(watcher));
        assignments
    }

    /// Records that a member is alive. Returns `false` if it must poll, which also makes up for a lost
    /// notification or response.
    pub(in crate::shared_subscription) fn heartbeat(
        &mut self,
        now: Duration,
        heartbeat: &MemberHeartbeat,
        saved_version: u64,
    ) -> bool {
        let member = self.members.get_mut(&heartbeat.member);
        let Some(member) =
            member.filter(|it| it.epoch == heartbeat.epoch && it.is_connected && it.is_responsive)
        else {
            return false;
        };
        member.seen_at = now;
        member.watcher.is_some()
            && member
                .ready_from(heartbeat.received_below, saved_version)
                .next()
                .is_none()
    }

    /// The watchers and ids of the members that have new assignments up to `saved_version`, and have
    /// not been notified since their last poll.
    pub(in crate::shared_subscription) fn take_notifications(
        &mut self,
        saved_version: u64,
    ) -> impl Iterator<Item = (u64, u64)> {
        self.members.iter_mut().filter_map(move |(id, member)| {
            member
                .ready_from(member.handed_below, saved_version)
                .next()?;
            Some((member.watcher.take()?, *id))
        })
    }

    /// The watchers and ids of all members that wait for a notification.
    pub(in crate::shared_subscription) fn watchers(&self) -> impl Iterator<Item = (u64, u64)> {
        self.members
            .iter()
            .filter_map(|(id, it)| Some((it.watcher?, *id)))
    }
}
