//! The offsets that a pull link copies from another cluster (ADR 57).
//!
//! ```text
//!            a copy with a higher offset               the link ends, or the source loses the group
//!  Client ------------------------------> Copied ------------------------------------------> Released
//!    ^-------------- a commit --------------'  ^------------------- a copy ---------------------'
//! ```
//! Once the source confirms that it has no such offset, the link removes one that is not a client's.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_types::{Principal, TopicId, TopicIdPartition, plant};

use crate::groups::group::Group;
use crate::groups::pending::{Change, PendingLog};
use crate::groups::step::Step;
use crate::groups::{
    Commit, CommitOffset, Committed, Coordinator, DeleteOffsets, Effect, GroupError, Identity, Now,
    Response, Token,
};

/// Who has written a committed offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetOrigin {
    /// A client of this cluster. A link only moves such an offset forward.
    Client,
    /// A link. The offset follows the source in both directions, and does not expire.
    Copied,
    /// A link that no longer copies it. Its retention period began when it was released.
    Released,
}

/// The offsets that one group has at the source of a link.
#[derive(Clone, Debug)]
pub struct CopyOffsets {
    /// The group id.
    pub group: Arc<str>,
    /// To whom the offsets are charged.
    pub owner: Principal,
    /// The offsets. The caller has limited them to the local records.
    pub offsets: Vec<CommitOffset>,
}

/// The offsets that one group no longer has at the source of a link. The response is that of a deletion of
/// offsets, for the type that the group has.
#[derive(Clone, Debug)]
pub struct RemoveOffsets {
    /// The group id.
    pub group: Arc<str>,
    /// The partitions, each with the name of its topic.
    pub partitions: Vec<(Arc<str>, TopicIdPartition)>,
}

impl Coordinator {
    /// Each group and topic with an offset that is [`OffsetOrigin::Copied`]. Visits all offsets.
    #[must_use]
    pub fn copied_offsets(&self) -> BTreeSet<(Arc<str>, TopicId)> {
        let mut copied = BTreeSet::new();
        for (id, group) in &self.groups {
            let offsets = group.offsets.values().flat_map(|topic| topic.values());
            let offsets = offsets.filter(|offset| offset.origin == OffsetOrigin::Copied);
            copied.extend(offsets.map(|offset| (Arc::clone(id), offset.topic_id)));
        }
        copied
    }

    /// Each group with the partitions whose offsets a link has written. Visits all offsets.
    pub fn linked_partitions(
        &self,
    ) -> impl Iterator<Item = (&Arc<str>, impl Iterator<Item = TopicIdPartition>)> {
        self.groups.iter().map(|(id, group)| {
            let offsets = group.offsets.values().flatten();
            let linked = offsets.filter(|(_, offset)| offset.origin != OffsetOrigin::Client);
            let linked =
                linked.map(|(index, offset)| TopicIdPartition::new(offset.topic_id, *index));
            let starts = group.share.durable().filter(|(_, value)| value.is_copied());
            (id, linked.chain(starts.map(|(key, _)| key)))
        })
    }

    pub(crate) fn remove_copied_offsets(
        &mut self,
        now: Now,
        token: Token,
        remove: RemoveOffsets,
        effects: &mut Vec<Effect>,
    ) {
        let (groups, mut step) = self.split(now, effects);
        let (named, keys): (_, Vec<_>) = (remove.partitions.into_iter())
            .map(|(topic, key)| ((topic, key.partition), key))
            .unzip();
        let mut delete = DeleteOffsets {
            group: remove.group,
            partitions: named,
        };
        let result = match groups.get_mut(&delete.group) {
            Some(group) if group.is_share() => {
                return group.remove_copied_starts(&mut step, token, &keys);
            }
            // The tombstones would supersede a commit that is pending.
            Some(group) if group.appends > 0 || !group.staged.is_empty() => {
                Err(GroupError::NotWritten)
            }
            Some(group) if group.is_empty() && group.pending_members.is_empty() => {
                delete.partitions.retain(|(topic, index)| {
                    let offset = group.offsets.get(topic).and_then(|topic| topic.get(index));
                    offset.is_some_and(|offset| offset.origin != OffsetOrigin::Client)
                });
                return group.delete_offsets(&mut step, token, delete);
            }
            // As with a copy, the offsets of a group with members are left as they are.
            _ => Ok(Vec::new()),
        };
        step.respond(token, Response::DeleteOffsets(result));
    }

    pub(crate) fn copy_offsets(
        &mut self,
        now: Now,
        token: Token,
        mut copy: CopyOffsets,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(group) = self.groups.get(&copy.group) {
            if let Err(error) = group.admit_copy(&self.log, &copy.offsets) {
                let results = vec![Err(error); copy.offsets.len()];
                return effects.push(Effect::Respond(token, Response::Commit(results)));
            }
            copy.offsets.retain(|offset| group.is_changed_by(offset));
        }
        let commit = Commit {
            owner: copy.owner,
            group: copy.group,
            member: Identity {
                member_id: Arc::from(""),
                instance_id: None,
            },
            generation: -1,
            supports_member_epoch: true,
            retention_ms: None,
            transaction: None,
            offsets: copy.offsets,
        };
        self.commit(now, token, &commit, OffsetOrigin::Copied, effects);
    }

    pub(crate) fn release_offsets(
        &mut self,
        now: Now,
        released: &BTreeSet<(Arc<str>, TopicId)>,
        effects: &mut Vec<Effect>,
    ) {
        let (groups, mut step) = self.split(now, effects);
        for id in BTreeSet::from_iter(released.iter().map(|(id, _)| id)) {
            if let Some(group) = groups.get_mut(id) {
                group.release(&mut step, |topic| {
                    released.contains(&(Arc::clone(id), topic))
                });
            }
        }
    }
}

impl Group {
    /// A copy is compared with the durable offsets, so no pending change may affect them.
    fn admit_copy(&self, log: &PendingLog, offsets: &[CommitOffset]) -> Result<(), GroupError> {
        if self.is_share() {
            return Err(GroupError::NotConsumerGroup);
        }
        if !self.is_empty() || !self.pending_members.is_empty() {
            return Err(GroupError::GroupNotEmpty);
        }
        if self.appends == 0 && self.staged.is_empty() {
            return Ok(());
        }
        let key_of = |offset: &CommitOffset| (Arc::clone(&offset.topic), offset.partition);
        let keys = BTreeSet::from_iter(offsets.iter().map(key_of));
        let changes = log.iter().map(|pending| &pending.change);
        let is_pending = changes
            .filter(|change| change.group() == Some(&self.id))
            .any(|change| match change {
                Change::Commit { offsets, .. } => offsets
                    .iter()
                    .any(|(topic, partition, _)| keys.contains(&(Arc::clone(topic), *partition))),
                _ => true,
            });
        if is_pending || keys.iter().any(|key| self.staged.contains(key)) {
            return Err(GroupError::NotWritten);
        }
        Ok(())
    }

    fn is_changed_by(&self, copy: &CommitOffset) -> bool {
        let topic = self.offsets.get(&copy.topic);
        let old = topic.and_then(|topic| topic.get(&copy.partition));
        plant!("mirror-rewinds-commit" => let old = old.filter(|old| old.origin != OffsetOrigin::Client));
        old.filter(|old| old.topic_id == copy.topic_id)
            .is_none_or(|old| match old.origin {
                OffsetOrigin::Client => copy.offset > old.offset,
                OffsetOrigin::Copied => copy.offset != old.offset || copy.metadata != old.metadata,
                OffsetOrigin::Released => true,
            })
    }

    /// Does nothing while another change is pending, which the new records would supersede.
    fn release(&mut self, step: &mut Step<'_>, is_released: impl Fn(TopicId) -> bool) {
        if self.appends > 0 || !self.staged.is_empty() {
            return;
        }
        let (mut offsets, mut records) = (Vec::new(), Vec::new());
        for (topic, partitions) in &self.offsets {
            for (partition, old) in partitions {
                if old.origin == OffsetOrigin::Copied && is_released(old.topic_id) {
                    let new = Committed {
                        origin: OffsetOrigin::Released,
                        since_ms: step.time_ms,
                        ..old.clone()
                    };
                    records.push(new.record(&self.id, topic, *partition));
                    offsets.push((Arc::clone(topic), *partition, new));
                }
            }
        }
        if !records.is_empty() {
            self.appends += 1;
            let change = Change::Commit {
                token: None,
                group: Arc::clone(&self.id),
                transaction: None,
                offsets,
                results: Vec::new(),
            };
            step.append(change, records);
        }
    }
}
