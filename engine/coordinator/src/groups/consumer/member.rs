//! The state of one member of a consumer group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_types::{Principal, TopicId};

use super::message::insert;
use super::{Assignment, Assignor, ConsumerHeartbeat};
use crate::groups::step::Step;
use crate::groups::timers::Timer;
use crate::groups::usage::{MEMBER_FIELD_BYTES_MIN, protocols_bytes};
use crate::groups::{GroupType, Protocol};

/// A topic name and a partition index.
///
/// Ownership is tracked by name, as clients fetch and commit by name: the partition of a recreated
/// topic gets an owner only after the deleted topic's partition was revoked.
pub(super) type PartitionKey = (Arc<str>, u32);

/// Partitions that a member owns.
pub(super) type Partitions = BTreeMap<PartitionKey, Ownership>;

/// How a member came to own a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ownership {
    pub(super) topic_id: TopicId,
    /// The member epoch at which the partition was assigned (KIP-1251).
    pub(super) epoch: i32,
}

/// What a member has told the coordinator about itself. Cheap to clone and, if unchanged, to
/// compare.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Profile {
    pub(super) owner: Principal,
    pub(super) instance_id: Option<Arc<str>>,
    pub(super) rack_id: Option<Arc<str>>,
    pub(super) client_id: Arc<str>,
    pub(super) client_host: Arc<str>,
    pub(super) session_timeout_ms: u32,
    pub(super) rebalance_timeout_ms: u32,
    pub(super) topics: Arc<BTreeSet<Arc<str>>>,
    pub(super) regex: Option<Arc<str>>,
    pub(super) assignor: Option<Assignor>,
    /// The protocols of a member that uses the classic protocol; otherwise empty.
    pub(super) protocols: Vec<Protocol>,
}

/// The memory that is counted for a member, and for each of its topics, besides their strings.
const MEMBER_OVERHEAD_BYTES: usize = 1_024;
const TOPIC_OVERHEAD_BYTES: usize = 32;

impl Profile {
    pub(super) fn protocol(&self) -> GroupType {
        if self.protocols.is_empty() {
            GroupType::Consumer
        } else {
            GroupType::Classic
        }
    }

    pub(super) fn is_classic(&self) -> bool {
        self.protocol() == GroupType::Classic
    }

    /// Whether this member supports the classic protocol (assignor) `name`.
    pub(super) fn supports(&self, name: &str) -> bool {
        self.protocols.iter().any(|own| &*own.name == name)
    }

    /// Returns an upper bound on the size of the member `id` of `group` in its two records, without
    /// its partitions.
    pub(super) fn bytes(&self, group: &str, id: &str) -> usize {
        let optional = [&self.instance_id, &self.rack_id, &self.regex];
        let optional: usize = optional.into_iter().flatten().map(|it| it.len()).sum();
        let topics = self.topics.iter().map(|it| it.len() + TOPIC_OVERHEAD_BYTES);
        // As in a classic group, so that a downgrade needs no more memory.
        let classic = self
            .is_classic()
            .then(|| protocols_bytes(&self.protocols) + MEMBER_FIELD_BYTES_MIN);
        MEMBER_OVERHEAD_BYTES
            + 2 * (group.len() + id.len())
            + self.client_id.len()
            + self.client_host.len()
            + optional
            + topics.sum::<usize>()
            + classic.unwrap_or(0)
    }
}

/// A member of a consumer group. Kafka: ConsumerGroupMember.
#[derive(Debug, Default)]
pub(super) struct Consumer {
    pub(super) profile: Profile,
    pub(super) epoch: i32,
    /// The epoch that the member still uses if it lost the response with the current one.
    pub(super) previous_epoch: i32,
    /// The partitions that the member may use.
    pub(super) assigned: Partitions,
    /// The partitions that the member must revoke, and still owns until it confirms that.
    pub(super) revoking: Partitions,
    /// Whether a partition of the target assignment still has another owner.
    pub(super) awaits_release: bool,
    /// The hash of `denied`, which is stored in its place.
    pub(super) denied_hash: u64,
    /// The member's share of the target assignment, which has a record of its own.
    pub(super) target: Assignment,

    // The remaining fields are not stored.
    /// The topics that match the member's regular expression, but that it may not DESCRIBE.
    pub(super) denied: Arc<BTreeSet<Arc<str>>>,
    /// The revision of the group's topics for which `denied` was computed.
    pub(super) denied_revision: u64,
    /// When the session expires, in monotonic milliseconds.
    pub(super) session_deadline_ms: u64,
    /// When the member must have revoked its partitions or, with the classic protocol, have sent
    /// its next JoinGroup or SyncGroup.
    pub(super) rebalance_deadline_ms: Option<u64>,
    /// When the member's timer fires; its timers for any other time are stale.
    pub(super) timer_ms: Option<u64>,
    /// When the assignment was last changed, until the member has confirmed it.
    pub(super) unconfirmed_since_ms: Option<u64>,
}

impl Consumer {
    /// Whether this is a static member that has left and is expected to return.
    pub(super) fn has_left(&self) -> bool {
        self.epoch == ConsumerHeartbeat::LEAVE_STATIC
    }

    /// Whether the member has reached its target assignment of `assignment_epoch`.
    pub(super) fn is_reconciled(&self, assignment_epoch: i32) -> bool {
        self.epoch == assignment_epoch && self.revoking.is_empty() && !self.awaits_release
    }

    /// Returns the assigned partitions by topic id.
    pub(super) fn assignment(&self) -> Assignment {
        let mut assignment = Assignment::new();
        for ((_, partition), ownership) in &self.assigned {
            insert(&mut assignment, ownership.topic_id, *partition);
        }
        assignment
    }

    /// Returns all partitions that the member owns.
    pub(super) fn owned(&self) -> impl Iterator<Item = &PartitionKey> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Returns when the member is removed unless it makes progress.
    pub(super) fn deadline_ms(&self) -> u64 {
        let rebalance_ms = self.rebalance_deadline_ms.unwrap_or(u64::MAX);
        self.session_deadline_ms.min(rebalance_ms)
    }

    /// Starts the rebalance timeout, replacing a running one.
    pub(super) fn start_rebalance_timeout(&mut self, now_ms: u64) {
        self.rebalance_deadline_ms = Some(now_ms + u64::from(self.profile.rebalance_timeout_ms));
    }

    /// Restarts the session timeout of this member, `id` in `group`.
    pub(super) fn renew_session(&mut self, step: &mut Step<'_>, group: &Arc<str>, id: &Arc<str>) {
        self.session_deadline_ms = step.now.mono_ms + u64::from(self.profile.session_timeout_ms);
        self.arm_timer(step, group, id);
    }

    /// Ensures that a timer fires no later than the member's deadline.
    pub(super) fn arm_timer(&mut self, step: &mut Step<'_>, group: &Arc<str>, id: &Arc<str>) {
        let deadline_ms = self.deadline_ms();
        if self.timer_ms.is_none_or(|timer_ms| deadline_ms < timer_ms) {
            self.timer_ms = Some(deadline_ms);
            let timer = Timer::Session(Arc::clone(group), Arc::clone(id));
            step.timers.arm(deadline_ms, timer);
        }
    }
}
