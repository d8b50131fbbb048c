//! Admits the memory that a request would add to a group, within the share of its principal.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_types::Principal;

use crate::groups::join::new_member_id;
use crate::groups::pending::Change;
use crate::groups::usage::{OffsetGrowth, Size, assignment_bytes, group_bytes, member_bytes};
use crate::groups::{Commit, Coordinator, Effect, GroupState, Join, Sync};
use crate::machine::Now;

impl Coordinator {
    /// Releases the charges for memory that was freed. Call it every few seconds: it counts each time
    /// only once state is half full, because others may then need that memory.
    pub fn update_usage(&mut self, now: Now) {
        let half = self.usage.account().state_limit() / 2;
        if self.usage.needs_count(half, now) || self.usage.is_outdated(now) {
            self.usage.count(&self.groups, &self.log, now);
        }
    }

    /// Charges `owner` for the `growth` of the group `id`, and for the group if it is new. Returns
    /// false if the request must be rejected.
    pub(crate) fn admit(
        &mut self,
        now: Now,
        (id, owner): (&str, &Principal),
        mut growth: Size,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if growth == Size::default() {
            return true;
        }
        if !self.groups.contains_key(id) {
            growth.offsets += group_bytes(id, None);
        }
        if self.usage.needs_count(growth.members + growth.offsets, now) {
            self.groups
                .retain(|other, group| **other == *id || !group.is_unused());
            self.usage.count(&self.groups, &self.log, now);
        }
        let charged = self.usage.charge(owner, growth);
        charged
            .map_err(|exceeded| effects.push(Effect::Limited(exceeded)))
            .is_ok()
    }

    /// Admits a JoinGroup request for a classic group.
    pub(crate) fn admit_join(&mut self, now: Now, join: &Join, effects: &mut Vec<Effect>) -> bool {
        let (group, instance_id) = (self.groups.get(&join.group), join.instance_id.as_deref());
        let existing = group.and_then(|group| {
            let holder = instance_id.and_then(|id| group.instances.get(id));
            group.members.get(holder.unwrap_or(&join.member_id))
        });
        let id = if join.member_id.is_empty() {
            new_member_id(join)
        } else {
            Arc::clone(&join.member_id)
        };
        // A static member keeps its instance id if a request omits it.
        let instance_id = existing.map_or(instance_id, |it| it.instance_id.as_deref());
        let bytes = member_bytes([&id, &join.client_id], instance_id, &join.protocols);
        let protocol_type = group.and_then(|it| it.protocol_type.as_deref());
        let growth = Size {
            members: match existing {
                Some(member) => bytes.saturating_sub(member.bytes()),
                None => bytes + assignment_bytes(&[]),
            },
            offsets: group_bytes(&join.group, Some(&join.protocol_type))
                .saturating_sub(group_bytes(&join.group, protocol_type)),
        };
        self.admit(now, (&join.group, &join.owner), growth, effects)
    }

    /// Admits the assignments in a SyncGroup request, if the group would store them.
    pub(crate) fn admit_assignments(
        &mut self,
        now: Now,
        sync: &Sync,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(group) = self.groups.get(&sync.group).filter(|group| {
            group.state == GroupState::CompletingRebalance
                && group.assignment_pending.is_none()
                && group
                    .may_sync(sync)
                    .is_ok_and(|id| Some(id) == group.leader)
        }) else {
            return true;
        };
        let growths = sync.assignments.iter().filter_map(|(id, assignment)| {
            assignment_bytes(assignment)
                .checked_sub(assignment_bytes(&group.members.get(id)?.assignment))
        });
        let growth = Size {
            members: growths.sum(),
            offsets: 0,
        };
        let leader = group.members[&sync.member.member_id].owner.clone();
        self.admit(now, (&sync.group, &leader), growth, effects)
    }

    /// Returns the indexes of the offsets of `commit` that are not admitted: either none, or all
    /// that need more memory.
    pub(crate) fn admit_offsets(
        &mut self,
        now: Now,
        commit: &Commit,
        effects: &mut Vec<Effect>,
    ) -> Vec<usize> {
        let group = self.groups.get(&commit.group);
        let appending = self.appended_by_other_transactions(commit);
        let mut growth = OffsetGrowth::new(&commit.group, group);
        let (mut growing, mut size) = (Vec::new(), Size::default());
        for (at, offset) in commit.offsets.iter().enumerate() {
            let key = (&*offset.topic, offset.partition);
            let is_copy = commit
                .transaction
                .zip(group)
                .is_some_and(|(producer, group)| {
                    let staged = group
                        .staged
                        .get(&(Arc::clone(&offset.topic), offset.partition));
                    appending.contains(&key)
                        || staged.iter().any(|(other, _)| *other != producer.id)
                });
            let bytes = growth.of(key, (&commit.owner, &offset.metadata), is_copy);
            if bytes > 0 {
                growing.push(at);
                size.offsets += bytes;
            }
        }
        if self.admit(now, (&commit.group, &commit.owner), size, effects) {
            growing.clear();
        }
        growing
    }

    /// For a transactional `commit`, the partitions of its group for which the offset of another
    /// transaction is not durable yet.
    fn appended_by_other_transactions(&self, commit: &Commit) -> BTreeSet<(&str, u32)> {
        let mut keys = BTreeSet::new();
        let Some(producer) = commit.transaction else {
            return keys;
        };
        for pending in self.log.iter() {
            if let Change::Commit {
                group,
                transaction: Some(other),
                offsets,
                ..
            } = &pending.change
                && *other != producer.id
                && *group == commit.group
            {
                keys.extend(
                    offsets
                        .iter()
                        .map(|(topic, partition, _)| (&**topic, *partition)),
                );
            }
        }
        keys
    }
}
