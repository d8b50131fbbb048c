//! Moves one member towards its target assignment, so that no partition has two owners.
//!
//! ```text
//!  reconciled --new target--> revoking --confirmed--> new epoch, awaits release --> reconciled
//! ```
//! A member keeps its epoch until it owns nothing outside its target. It then gets each partition
//! of the target as soon as that has no owner.

use std::sync::Arc;

use highwater_types::{TopicId, plant};

use super::group::ConsumerGroup;
use super::member::{Consumer, Ownership, PartitionKey, Partitions};
use super::message::contains;
use crate::groups::step::Step;

/// Tells whether a member may still own a partition, judging by its request.
pub(super) type MayOwn<'a> = &'a dyn Fn(&PartitionKey, TopicId) -> bool;

impl ConsumerGroup {
    /// Advances the member `id` as far as possible. Returns whether its assigned partitions have
    /// changed.
    pub(super) fn reconcile(&mut self, step: &Step<'_>, id: &Arc<str>, may_own: MayOwn) -> bool {
        let epoch = self.header.assignment_epoch;
        let member = self.members.get_mut(id).expect("the member was admitted");
        let owns_any = |partitions: &Partitions| {
            plant!("assigns-before-revoked" => return false);
            partitions.iter().any(|(key, it)| may_own(key, it.topic_id))
        };
        if member.is_reconciled(epoch) || owns_any(&member.revoking) {
            return false;
        }
        let revoked = std::mem::take(&mut member.revoking);
        let target = &member.target;
        let is_lost =
            |key: &PartitionKey, it: &mut Ownership| !contains(target, it.topic_id, key.1);
        let lost: Partitions = member.assigned.extract_if(.., is_lost).collect();
        for key in revoked.keys() {
            self.owned.remove(key);
        }
        if owns_any(&lost) {
            member.revoking = lost;
            member.start_rebalance_timeout(step.now.mono_ms);
            self.dirty.members.insert(Arc::clone(id));
            return true;
        }
        for key in lost.keys() {
            self.owned.remove(key);
        }

        let (kept, mut awaits_release) = (member.assigned.len(), false);
        for (topic_id, partitions) in &member.target {
            let Some(name) = self.topics.names.get(topic_id) else {
                continue;
            };
            for partition in partitions {
                let key = (Arc::clone(name), *partition);
                if self.owned.insert(key.clone()) {
                    let topic_id = *topic_id;
                    member.assigned.insert(key, Ownership { topic_id, epoch });
                } else if !member.assigned.contains_key(&key) {
                    awaits_release = true;
                }
            }
        }
        let changed = !lost.is_empty() || member.assigned.len() != kept;
        let advanced = member.epoch != epoch || member.awaits_release != awaits_release;
        if changed || advanced || !revoked.is_empty() {
            self.dirty.members.insert(Arc::clone(id));
        }
        member.awaits_release = awaits_release;
        if member.epoch != epoch {
            member.previous_epoch = std::mem::replace(&mut member.epoch, epoch);
        }
        changed
    }

    /// Whether all partitions that `member` waits for have been released.
    pub(super) fn is_released_for(&self, member: &Consumer) -> bool {
        member.target.iter().all(|(topic_id, partitions)| {
            self.topics.names.get(topic_id).is_none_or(|name| {
                let mut keys = partitions.iter().map(|it| (Arc::clone(name), *it));
                keys.all(|key| member.assigned.contains_key(&key) || !self.owned.contains(&key))
            })
        })
    }
}
