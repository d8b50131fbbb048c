//! Updates the group epoch and the target assignment after a member or a topic has changed.

use std::sync::Arc;

use super::group::{Admission, ConsumerGroup};
use super::member::Consumer;
use super::topics::Fnv;
use super::{Assignor, ConsumerHeartbeat, Metadata, Subscriber};
use crate::groups::{ConsumerConfig, RebalanceReason};

impl ConsumerGroup {
    /// Adds, replaces or updates the member of `admission`.
    pub(super) fn admit(&mut self, admission: Admission) {
        let Admission {
            id,
            existing,
            profile,
        } = admission;
        let Some(existing) = existing else {
            let member = Consumer {
                profile,
                ..Consumer::default()
            };
            self.insert(&id, member);
            self.topics.invalidate();
            return self.bump_epoch(RebalanceReason::Join);
        };
        if existing != id || self.members[&id].has_left() {
            // A restarted static member keeps its partitions, so the others notice nothing.
            let mut member = self.take(&existing);
            member.epoch = ConsumerHeartbeat::JOIN;
            member.previous_epoch = ConsumerHeartbeat::JOIN;
            member.denied_revision = 0;
            self.insert(&id, member);
        }
        let member = self.members.get_mut(&id).expect("the member was validated");
        if member.profile == profile {
            return;
        }
        let before = std::mem::replace(&mut member.profile, profile);
        let after = &member.profile;
        let resubscribed = before.topics != after.topics || before.regex != after.regex;
        if resubscribed || before.assignor != after.assignor {
            self.topics.invalidate();
        }
        self.dirty.members.insert(id);
        if resubscribed {
            self.bump_epoch(RebalanceReason::Rejoin);
        }
    }

    /// Brings the target assignment up to date with `metadata`, which came with a request of the
    /// member `id`. Takes constant time if nothing has changed.
    pub(super) fn update_target(
        &mut self,
        config: &ConsumerConfig,
        id: &Arc<str>,
        metadata: &dyn Metadata,
    ) {
        self.update_epoch(config, id, metadata);
        if self.header.epoch != self.header.assignment_epoch {
            self.assign(self.elected_assignor(config));
        }
    }

    /// Increases the group epoch if `metadata` makes the target assignment outdated.
    pub(super) fn update_epoch(
        &mut self,
        config: &ConsumerConfig,
        id: &Arc<str>,
        metadata: &dyn Metadata,
    ) {
        let mut changed = false;
        if !self.topics.is_current(metadata) {
            let mut hash = Fnv::new();
            hash.add(self.elected_assignor(config).name().as_bytes());
            self.topics.refresh(metadata, &self.members, &mut hash);
            changed = std::mem::replace(&mut self.header.topics_hash, hash.0) != hash.0;
            self.dirty.header |= changed;
        }
        changed |= self.authorize(id, metadata);
        if changed && self.header.epoch == self.header.assignment_epoch {
            self.bump_epoch(RebalanceReason::Rejoin);
        }
    }

    /// Applies the ACLs of the requester, member `id`, to the matches of its regular expression.
    /// Returns whether the target assignment must be recomputed.
    ///
    /// The assignor gives a newly matched topic to members whose rights are unknown, so that it is
    /// spread over the group at once. A member only receives partitions in response to its own
    /// heartbeat, and so after this check.
    fn authorize(&mut self, id: &Arc<str>, metadata: &dyn Metadata) -> bool {
        let member = self.members.get_mut(id).expect("the member was admitted");
        if member.denied_revision == self.topics.revision {
            return false;
        }
        member.denied_revision = self.topics.revision;
        member.denied = self.topics.denied(metadata, member.profile.regex.as_ref());
        let mut hash = Fnv(0);
        for name in member.denied.iter() {
            hash.add(name.as_bytes());
        }
        if std::mem::replace(&mut member.denied_hash, hash.0) != hash.0 {
            self.dirty.members.insert(Arc::clone(id));
            return true;
        }
        // After a failover, the assignor may have run before the member's first heartbeat.
        let mut names = (member.target.keys()).filter_map(|topic| self.topics.names.get(topic));
        names.any(|name| member.denied.contains(name) && !member.profile.topics.contains(name))
    }

    /// Returns the enabled assignor that most members prefer; the configured order breaks ties.
    pub(super) fn elected_assignor(&self, config: &ConsumerConfig) -> Assignor {
        if self.is_share() {
            return Assignor::Simple;
        }
        let votes = |assignor: &Assignor| {
            let members = self.members.values();
            members
                .filter(|member| member.profile.assignor == Some(*assignor))
                .count()
        };
        let elected = config.assignors.iter().copied().rev().max_by_key(votes);
        elected.unwrap_or(Assignor::Uniform)
    }

    /// Computes the target assignment for the group epoch. Only changed shares are written.
    pub(super) fn assign(&mut self, assignor: Assignor) {
        let members = self.members.values();
        let topics: Vec<_> = members.map(|it| self.topics.subscribed_by(it)).collect();
        let subscribers: Vec<_> = (self.members.iter().zip(&topics))
            .map(|((id, member), topics)| Subscriber {
                id,
                instance_id: member.profile.instance_id.as_deref(),
                topics,
                previous: &member.target,
            })
            .collect();
        let targets = assignor.assign(&subscribers, &self.topics.partition_counts);
        assert_eq!(targets.len(), self.members.len(), "one target per member");
        for ((id, member), target) in self.members.iter_mut().zip(targets) {
            if member.target != target {
                member.target = target;
                self.dirty.targets.insert(Arc::clone(id));
            }
        }
        self.header.assignment_epoch = self.header.epoch;
        self.dirty.header = true;
    }
}
