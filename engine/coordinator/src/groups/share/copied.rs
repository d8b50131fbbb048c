//! The start offsets that a pull link or an import takes from another cluster (ADR 57).

use std::sync::Arc;

use highwater_types::{Principal, TopicIdPartition};

use super::{AlterShareOffsets, SharePartitionValue, ShareStart, ShareStates};
use crate::groups::group::Group;
use crate::groups::step::Step;
use crate::groups::{Coordinator, Effect, GroupError, Key, Now, Record, Response, Token, consumer};

/// The [`SharePartitionValue::sequence`] of a value that a link has written. A reset has 0, and a load has
/// its id.
pub(super) const COPIED_SEQUENCE: u64 = 1;

/// The records of an empty share group with the start offsets `starts`.
pub fn imported_share_group(
    group: &Arc<str>,
    starts: impl IntoIterator<Item = (TopicIdPartition, ShareStart)>,
    now_ms: i64,
) -> Vec<Record> {
    let none = ShareStates::default();
    let values = starts.into_iter().map(|(partition, start)| {
        let group = Arc::clone(group);
        (start.value(&none, partition)).record(&Key::SharePartition { group, partition })
    });
    let header = consumer::empty_share_record(group, &Principal::anonymous(), now_ms);
    [header].into_iter().chain(values).collect()
}

impl SharePartitionValue {
    /// Whether a link has written it, and no member has used it since.
    pub(crate) fn is_copied(&self) -> bool {
        self.load.is_none() && self.sequence == COPIED_SEQUENCE
    }

    /// A link moves its own start offset in both directions, and any other only forward.
    fn is_changed_by(&self, copy: &ShareStart) -> bool {
        let start = self.state.as_ref().map(|state| state.start);
        if self.is_copied() {
            copy.offset != start
        } else {
            copy.offset > start
        }
    }
}

impl Coordinator {
    pub(crate) fn copy_share_offsets(
        &mut self,
        now: Now,
        token: Token,
        mut copy: AlterShareOffsets,
        effects: &mut Vec<Effect>,
    ) {
        if let Ok(Some(group)) = self.empty_share_group(&copy.group) {
            let states = &group.share;
            (copy.starts).retain(|key, start| {
                states
                    .latest(*key)
                    .is_none_or(|old| old.is_changed_by(start))
            });
            if copy.starts.is_empty() {
                let (groups, mut step) = self.split(now, effects);
                let group = groups.get_mut(&copy.group).expect("it was found");
                let response = Response::AlterShareOffsets(Ok(()));
                return group.respond_when_durable(&mut step, None, token, response);
            }
        }
        self.write_starts(now, token, &copy, COPIED_SEQUENCE, effects);
    }
}

impl Group {
    /// Deletes the values that a link has written for `keys`, from a share group without members.
    pub(crate) fn remove_copied_starts(
        &mut self,
        step: &mut Step<'_>,
        token: Token,
        keys: &[TopicIdPartition],
    ) {
        let is_copied = |key: &&_| self.share.latest(**key).is_some_and(|it| it.is_copied());
        let changes = Vec::from_iter(keys.iter().filter(is_copied).map(|key| (*key, None)));
        if self.share.pending_deletions > 0 {
            step.respond(
                token,
                Response::DeleteShareOffsets(Err(GroupError::NotWritten)),
            );
            return;
        }
        let response = Response::DeleteShareOffsets(Ok([].into()));
        if changes.is_empty() || !self.is_empty() {
            self.respond_when_durable(step, None, token, response);
        } else {
            self.write_states(step, changes, Some((token, response)));
        }
    }
}
