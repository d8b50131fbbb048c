//! Writes the changes of a consumer group, and holds responses until those are durable.
//!
//! A group changes in memory first. At the end of an event, all its changed records are appended as
//! one batch. If the append fails, the records stay changed and are part of the next batch, so the
//! log always ends in a state that the group once had. For the member, a failed append is the same
//! as a lost response. The change of a share partition is instead undone, and its sender retries.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use highwater_types::{TopicIdPartition, plant};

use super::record::{member_key, target_key, target_record};
use crate::groups::group::Group;
use crate::groups::pending::Change;
use crate::groups::share::StateChange;
use crate::groups::step::Step;
use crate::groups::{Append, GroupError, GroupValue, JoinResponse, Record, Response, Token};

/// The records of a group that differ from the log.
#[derive(Debug, Default)]
pub(super) struct Dirty {
    pub(super) header: bool,
    pub(super) members: BTreeSet<Arc<str>>,
    pub(super) targets: BTreeSet<Arc<str>>,
}

impl Dirty {
    fn is_empty(&self) -> bool {
        !self.header && self.members.is_empty() && self.targets.is_empty()
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.header |= other.header;
        self.members.extend(other.members);
        self.targets.extend(other.targets);
    }

    /// Returns tombstones for these member and target records of `group`.
    pub(super) fn tombstones(&self, group: &Arc<str>) -> Vec<Record> {
        let members = self.members.iter().map(|id| member_key(group, id));
        let targets = self.targets.iter().map(|id| target_key(group, id));
        members.chain(targets).map(|key| key.tombstone()).collect()
    }
}

/// One batch that is not durable yet.
#[derive(Debug)]
struct Write {
    keys: Dirty,
    /// The share partitions that the batch changes.
    states: Vec<TopicIdPartition>,
    /// The group's record, if the batch converts it to a classic group.
    classic: Option<GroupValue>,
    responses: Vec<(Token, Response)>,
}

/// The writes of one group as a consumer group. Outlives a conversion to a classic group.
#[derive(Debug, Default)]
pub(crate) struct GroupWriter {
    /// In log order.
    writes: VecDeque<Write>,
    /// Records that the log may still have although the group is a classic group, because the batch
    /// of its conversion failed. They are deleted with the group, or by its next conversion.
    pub(super) orphans: Dirty,
    /// Whether a batch has become durable since the group was last deleted.
    pub(crate) has_records: bool,
}

impl Group {
    /// Whether this is a consumer group with changes that have not been appended.
    pub(crate) fn is_dirty(&self) -> bool {
        (self.consumer.as_ref()).is_some_and(|consumer| !consumer.dirty.is_empty())
    }

    /// Appends the changed records, if any.
    ///
    /// Must be called at most once per event: a failure is only reported after the event, and a
    /// second batch must not be written without the first.
    pub(crate) fn flush(&mut self, step: &mut Step<'_>) {
        if let Some((keys, records)) = self.take_dirty() {
            self.write(step, keys, None, records);
        }
    }

    /// Appends `changes` of share partitions, and sends `response` once they are durable. Takes the
    /// place of [`Group::flush`] in this event.
    pub(crate) fn write_states(
        &mut self,
        step: &mut Step<'_>,
        changes: Vec<StateChange>,
        response: Option<(Token, Response)>,
    ) {
        // A value must not be in the log without the group's own record. Tombstones are appended
        // alone, so that a nearly full disk admits them, and may be split into several batches.
        let has_values = changes.iter().any(|(_, value)| value.is_some());
        let (keys, mut records) = has_values
            .then(|| self.take_dirty())
            .flatten()
            .unwrap_or_default();
        let write = Write {
            keys,
            states: changes.iter().map(|(key, _)| *key).collect(),
            classic: None,
            responses: Vec::from_iter(response),
        };
        records.extend(
            changes
                .into_iter()
                .map(|it| self.share.append(&self.id, it)),
        );
        let append = if has_values {
            Append::Atomic(records)
        } else {
            Append::Records(records)
        };
        self.push_write(step, write, append);
    }

    /// Returns the changed records and their keys, if any, which the caller must append.
    fn take_dirty(&mut self) -> Option<(Dirty, Vec<Record>)> {
        let consumer = self.consumer.as_mut().filter(|it| !it.dirty.is_empty())?;
        consumer.check();
        let keys = std::mem::take(&mut consumer.dirty);
        let mut records = Vec::new();
        if keys.header {
            records.push(consumer.header.record(&self.id));
        }
        for id in &keys.members {
            let key = member_key(&self.id, id);
            records.push(match consumer.members.get(id) {
                Some(member) => member.record(&key),
                None => key.tombstone(),
            });
        }
        for id in &keys.targets {
            let key = target_key(&self.id, id);
            records.push(match consumer.members.get(id) {
                Some(member) => target_record(&key, &member.target),
                None => key.tombstone(),
            });
        }
        Some((keys, records))
    }

    /// Appends `records`, which are those of `keys`.
    pub(super) fn write(
        &mut self,
        step: &mut Step<'_>,
        keys: Dirty,
        classic: Option<GroupValue>,
        records: Vec<Record>,
    ) {
        let write = Write {
            keys,
            states: Vec::new(),
            classic,
            responses: Vec::new(),
        };
        self.push_write(step, write, Append::Atomic(records));
    }

    fn push_write(&mut self, step: &mut Step<'_>, write: Write, append: Append) {
        self.writer.writes.push_back(write);
        self.appends += 1;
        let group = Arc::clone(&self.id);
        step.append_any(Change::Consumer { group }, append);
    }

    /// Flushes the group, and sends `response` once the record of `member` is durable, or all
    /// records if `member` is `None`. A member does not wait for the writes of other members.
    pub(crate) fn respond_when_durable(
        &mut self,
        step: &mut Step<'_>,
        member: Option<&str>,
        token: Token,
        response: Response,
    ) {
        self.flush(step);
        plant!("responds-before-durable" =>
            if member.is_some() { return step.respond(token, response) });
        let mut writes = self.writer.writes.iter_mut();
        match writes.rfind(|write| member.is_none_or(|id| write.keys.members.contains(id))) {
            Some(write) => write.responses.push((token, response)),
            None => step.respond(token, response),
        }
    }

    /// Called when the oldest write is durable.
    pub(crate) fn write_durable(&mut self, step: &mut Step<'_>) {
        let write = self.writer.writes.pop_front().expect("a write is pending");
        self.durable = write.classic;
        self.writer.has_records = true;
        for key in write.states {
            self.share.append_durable(key);
        }
        for (token, response) in write.responses {
            step.respond(token, response);
        }
    }

    /// Called when the newest write has failed.
    pub(crate) fn write_failed(&mut self, step: &mut Step<'_>) {
        let write = self.writer.writes.pop_back().expect("a write is pending");
        fail_responses(step, write.responses, GroupError::NotWritten);
        for key in write.states {
            self.share.append_failed(key);
        }
        match &mut self.consumer {
            Some(consumer) => consumer.dirty.merge(write.keys),
            None => self.writer.orphans.merge(write.keys),
        }
    }

    /// Fails all requests that wait for a write, because the coordinator is unloaded.
    pub(crate) fn abandon_writes(&mut self, step: &mut Step<'_>) {
        for write in self.writer.writes.drain(..) {
            fail_responses(step, write.responses, GroupError::NotCoordinator);
        }
    }

    /// Returns tombstones for the records of former members that the log may still have. The group
    /// must be empty.
    pub(crate) fn member_tombstones(&self) -> Vec<Record> {
        let unwritten = self.consumer.as_ref().map(|consumer| &consumer.dirty);
        (unwritten.unwrap_or(&self.writer.orphans)).tombstones(&self.id)
    }

    /// Called when the group's tombstone is durable. The group stays a consumer group only if a
    /// member has joined since the deletion.
    pub(crate) fn forget_consumer(&mut self) {
        self.writer.has_records = false;
        if self.writer.writes.is_empty()
            && let Some(consumer) = self.consumer.take_if(|it| it.members.is_empty())
        {
            self.writer.orphans = consumer.dirty;
            self.protocol_type = None;
        }
    }
}

fn fail_responses(step: &mut Step<'_>, responses: Vec<(Token, Response)>, error: GroupError) {
    for (token, response) in responses {
        let failed = match response {
            Response::ConsumerHeartbeat(_) => Response::ConsumerHeartbeat(Err(error)),
            Response::ConsumerDescribe(_) => Response::ConsumerDescribe(Err(error)),
            Response::Join(join) => Response::Join(JoinResponse::rejected(error, join.member_id)),
            Response::Sync(_) => Response::Sync(Err(error)),
            Response::ShareState(_) => Response::ShareState(Err(error)),
            Response::AlterShareOffsets(_) => Response::AlterShareOffsets(Err(error)),
            Response::DeleteShareOffsets(_) => Response::DeleteShareOffsets(Err(error)),
            other => unreachable!("{other:?} does not wait for a consumer group's write"),
        };
        step.respond(token, failed);
    }
}
