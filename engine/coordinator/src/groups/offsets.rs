//! Committed offsets: OffsetCommit validation, deletion and expiry.
//!
//! Source: KIP-211 (expiry).

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_types::{ProducerId, TopicId};

use crate::groups::coordinator::FailedDelete;
use crate::groups::group::{Group, GroupState};
use crate::groups::pending::{Change, PendingLog};
use crate::groups::record::Key;
use crate::groups::staged_offsets::OffsetKey;
use crate::groups::step::Step;
use crate::groups::subscription::CONSUMER;
use crate::groups::{
    Append, Commit, CommitOffset, Committed, DeleteOffsets, GroupError, OffsetOrigin, Record,
    Response, Token,
};

/// Limit on the group ids and topic names in the records of one request. The request has each once,
/// and the records repeat them for every partition.
pub(crate) const KEY_BYTES_MAX: usize = 4 << 20;

impl Group {
    fn check_key_bytes<'a>(
        &self,
        topics: impl Iterator<Item = &'a Arc<str>>,
    ) -> Result<(), GroupError> {
        let bytes: usize = topics.map(|topic| self.id.len() + topic.len()).sum();
        (bytes <= KEY_BYTES_MAX)
            .then_some(())
            .ok_or(GroupError::TooManyOffsets)
    }

    /// Handles an OffsetCommit or TxnOffsetCommit request. `over_limit` has the sorted indexes of
    /// the offsets that exceed their owner's share.
    pub(crate) fn commit(
        &mut self,
        step: &mut Step<'_>,
        token: Token,
        commit: &Commit,
        origin: OffsetOrigin,
        over_limit: &[usize],
    ) {
        let fits = self.check_key_bytes(commit.offsets.iter().map(|it| &it.topic));
        if let Err(error) = fits.and_then(|()| self.may_commit(step, commit)) {
            let results = vec![Err(error); commit.offsets.len()];
            return step.respond(token, Response::Commit(results));
        }
        let mut results = Vec::with_capacity(commit.offsets.len());
        let mut offsets = Vec::with_capacity(commit.offsets.len());
        let mut records = Vec::with_capacity(commit.offsets.len());
        for (at, requested) in commit.offsets.iter().enumerate() {
            if requested.metadata.len() > step.config.metadata_bytes_max {
                results.push(Err(GroupError::MetadataTooLarge));
                continue;
            }
            if over_limit.binary_search(&at).is_ok() {
                results.push(Err(GroupError::OffsetsFull));
                continue;
            }
            let committed = committed(requested, commit, origin, step);
            records.push(committed.record(&self.id, &requested.topic, requested.partition));
            offsets.push((Arc::clone(&requested.topic), requested.partition, committed));
            results.push(Ok(()));
        }
        if records.is_empty() {
            return step.respond(token, Response::Commit(results));
        }
        self.appends += 1;
        let group = Arc::clone(&self.id);
        let change = Change::Commit {
            token: Some(token),
            group,
            transaction: commit.transaction.map(|producer| producer.id),
            offsets,
            results,
        };
        match commit.transaction {
            Some(producer) => step.append_any(change, Append::Transactional(producer, records)),
            None => step.append(change, records),
        }
    }

    fn may_commit(&mut self, step: &mut Step<'_>, commit: &Commit) -> Result<(), GroupError> {
        if let Some(consumer) = &self.consumer {
            return consumer.validate_commit(commit);
        }
        if self.state == GroupState::Empty && commit.generation < 0 {
            return Ok(());
        }
        if commit.is_anonymous() {
            // Before version 3, TxnOffsetCommit names no member.
            return commit
                .transaction
                .map(drop)
                .ok_or(GroupError::UnknownMember);
        }
        let id = self.validate_member(&commit.member)?;
        if commit.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }
        if commit.transaction.is_some() {
            // The producer sent this, so it shows nothing about the consumer's session.
            return Ok(());
        }
        if self.state == GroupState::CompletingRebalance {
            return Err(GroupError::RebalanceInProgress);
        }
        self.renew_session(step, &id);
        Ok(())
    }

    /// Stores an offset whose record has become durable. Within the `transaction` of a producer, it
    /// takes effect only if that commits.
    pub(crate) fn store_offset(
        &mut self,
        key: OffsetKey,
        committed: Committed,
        transaction: Option<ProducerId>,
    ) {
        if let Some(producer) = transaction {
            return self.staged.stage(key, producer, committed);
        }
        self.staged.supersede(&key);
        self.offsets
            .entry(key.0)
            .or_default()
            .insert(key.1, committed);
    }

    /// Applies a durable marker of `producer`.
    pub(crate) fn end_transaction(&mut self, producer: ProducerId, commit: bool) {
        for ((topic, partition), committed) in self.staged.end(producer, commit) {
            self.offsets
                .entry(topic)
                .or_default()
                .insert(partition, committed);
        }
    }

    /// Removes offsets from memory, ignoring missing ones.
    pub(crate) fn remove_offsets(&mut self, keys: &[(Arc<str>, u32)]) {
        for key @ (topic, partition) in keys {
            self.staged.supersede(key);
            if let Some(partitions) = self.offsets.get_mut(topic) {
                partitions.remove(partition);
                if partitions.is_empty() {
                    self.offsets.remove(topic);
                }
            }
        }
    }

    /// Handles an OffsetDelete request; offsets of subscribed topics are not deleted.
    pub(crate) fn delete_offsets(
        &mut self,
        step: &mut Step<'_>,
        token: Token,
        delete: DeleteOffsets,
    ) {
        if let Err(error) = self.check_key_bytes(delete.partitions.iter().map(|it| &it.0)) {
            return step.respond(token, Response::DeleteOffsets(Err(error)));
        }
        if self.is_share() {
            return step.respond(
                token,
                Response::DeleteOffsets(Err(GroupError::NotConsumerGroup)),
            );
        }
        let is_empty = self.is_empty();
        if !is_empty && self.protocol_type.as_deref() != Some(CONSUMER) {
            return step.respond(
                token,
                Response::DeleteOffsets(Err(GroupError::GroupNotEmpty)),
            );
        }
        let subscribed = self.subscribed_topics(delete.partitions.iter().map(|it| &it.0).collect());
        let is_read = |topic: &Arc<str>| {
            !is_empty
                && subscribed
                    .as_ref()
                    .is_none_or(|topics| topics.contains(topic))
        };
        let mut results = Vec::with_capacity(delete.partitions.len());
        let mut keys = Vec::new();
        for (topic, partition) in delete.partitions {
            if is_read(&topic) {
                results.push(Err(GroupError::SubscribedToTopic));
            } else {
                results.push(Ok(()));
                keys.push((topic, partition));
            }
        }
        if keys.is_empty() {
            return step.respond(token, Response::DeleteOffsets(Ok(results)));
        }
        self.drop_offsets(step, keys, Some((token, results)));
    }

    /// Appends tombstones for the offsets of `keys`.
    pub(crate) fn drop_offsets(
        &mut self,
        step: &mut Step<'_>,
        keys: Vec<(Arc<str>, u32)>,
        answer: Option<(Token, Vec<Result<(), GroupError>>)>,
    ) {
        let records = keys
            .iter()
            .map(|key| self.offset_key(key).tombstone())
            .collect();
        self.appends += 1;
        let group = Arc::clone(&self.id);
        step.append(
            Change::DropOffsets {
                group,
                keys,
                response: answer,
            },
            records,
        );
    }

    /// Retries the tombstones that could not be written. Skips offsets that have been committed
    /// again since, or have a pending commit.
    pub(crate) fn retry_deletes(&mut self, step: &mut Step<'_>, owed: Vec<FailedDelete>) {
        let coming = pending_keys(step.log, self, |_| true);
        let stands = |(topic, partition, before): &FailedDelete| {
            let now = self.offsets.get(topic).and_then(|all| all.get(partition));
            let is_coming = |(of, number): &(Arc<str>, u32)| of == topic && number == partition;
            now == Some(before) && !coming.iter().any(is_coming)
        };
        let owed = owed.into_iter().filter(stands);
        let keys: Vec<_> = owed
            .map(|(topic, partition, _)| (topic, partition))
            .collect();
        if !keys.is_empty() {
            self.drop_offsets(step, keys, None);
        }
    }

    /// Appends tombstones for the group and for all its offsets, including pending commits.
    pub(crate) fn delete(&mut self, step: &mut Step<'_>, token: Option<Token>) {
        let mut keys = self.keys_where(|_, _| true);
        keys.extend(pending_keys(step.log, self, |_| true));
        let mut records: Vec<Record> = keys
            .iter()
            .map(|key| self.offset_key(key).tombstone())
            .collect();
        records.extend(self.share.begin_deletion(&self.id));
        records.extend(self.member_tombstones());
        records.push(Key::Group(Arc::clone(&self.id)).tombstone());
        self.appends += 1;
        let group = Arc::clone(&self.id);
        step.append(Change::DeleteGroup { token, group }, records);
    }

    /// Appends tombstones for the offsets of deleted topics.
    pub(crate) fn topics_deleted(&mut self, step: &mut Step<'_>, topics: &BTreeSet<TopicId>) {
        if self.is_share() {
            self.share.deleted_topics.extend(topics);
            return self.delete_states_of_deleted_topics(step);
        }
        let mut keys = self.keys_where(|_, committed| topics.contains(&committed.topic_id));
        let is_hit = |committed: &Committed| topics.contains(&committed.topic_id);
        keys.extend(pending_keys(step.log, self, is_hit));
        // A pending commit may be for a recreated topic of the same name: keep that offset.
        for key in pending_keys(step.log, self, |committed| !is_hit(committed)) {
            keys.remove(&key);
        }
        if !keys.is_empty() {
            self.drop_offsets(step, keys.into_iter().collect(), None);
        }
    }

    /// Appends tombstones for expired offsets, and for the group if nothing else is left.
    ///
    /// Returns whether the group has no records in the log, so that it can be dropped immediately.
    pub(crate) fn expire(&mut self, step: &mut Step<'_>) -> bool {
        let is_rebalancing = matches!(
            self.state,
            GroupState::PreparingRebalance | GroupState::CompletingRebalance
        );
        // A pending append or an open transaction may recommit an offset that looks expired.
        if is_rebalancing || self.appends > 0 || self.is_dirty() || !self.staged.is_empty() {
            return false;
        }
        if self.is_share() && !self.is_expired_share(step) {
            return false;
        }
        let expired = self.expired(step.config.offsets_retention_ms, step.time_ms);
        let all = self
            .offsets
            .values()
            .map(|partitions| partitions.len())
            .sum::<usize>();
        let is_over = self.is_empty() && self.pending_members.is_empty();
        if is_over && expired.len() == all {
            if self.is_unwritten() {
                return true;
            }
            self.delete(step, None);
        } else if !expired.is_empty() {
            self.drop_offsets(step, expired.into_iter().collect(), None);
        }
        false
    }

    /// The coordinator times in the group's records.
    pub(crate) fn timestamps(&self) -> impl Iterator<Item = i64> {
        let offsets = self.offsets.values().flat_map(|it| it.values());
        let offsets = offsets.chain(self.staged.iter().map(|(.., committed)| committed));
        (offsets.map(|committed| committed.since_ms))
            .chain(self.durable.iter().map(|value| value.since_ms))
            .chain(self.consumer.iter().map(|group| group.since_ms()))
    }

    fn expired(&self, retention_ms: u64, now_ms: i64) -> BTreeSet<(Arc<str>, u32)> {
        let retention_ms = i64::try_from(retention_ms).unwrap_or(i64::MAX);
        let is_old = |since_ms: i64| now_ms.saturating_sub(since_ms) >= retention_ms;
        let subscribed = self.subscribed_topics(self.offsets.keys().collect());
        let since_ms = (self.consumer.as_ref()).map_or(self.since_ms, |it| it.since_ms());
        // No member subscribes to the topic, so none will resume from its offsets.
        let is_unused = |topic: &Arc<str>| {
            let is_left = |topics: &BTreeSet<Arc<str>>| !topics.contains(topic);
            self.protocol_type.as_deref() == Some(CONSUMER)
                && subscribed.as_ref().is_some_and(is_left)
        };
        self.keys_where(|topic, committed| match committed.expires_ms {
            _ if committed.origin == OffsetOrigin::Copied => false,
            _ if !self.is_empty() && !is_unused(topic) => false,
            Some(at_ms) => now_ms >= at_ms,
            // Offsets of a group that had members expire no earlier than the retention time after
            // the last member left. Offsets committed without group management expire based on
            // their commit time.
            None if self.is_empty() && self.protocol_type.is_some() => {
                is_old(committed.since_ms.max(since_ms))
            }
            None => is_old(committed.since_ms),
        })
    }

    fn keys_where(
        &self,
        is_hit: impl Fn(&Arc<str>, &Committed) -> bool,
    ) -> BTreeSet<(Arc<str>, u32)> {
        let mut keys = BTreeSet::new();
        for (topic, partitions) in &self.offsets {
            for (partition, committed) in partitions {
                if is_hit(topic, committed) {
                    keys.insert((Arc::clone(topic), *partition));
                }
            }
        }
        keys
    }

    fn offset_key(&self, (topic, partition): &(Arc<str>, u32)) -> Key {
        let (group, topic) = (Arc::clone(&self.id), Arc::clone(topic));
        Key::Offset {
            group,
            topic,
            partition: *partition,
        }
    }
}

/// Returns the keys of the offsets of `group` that match `is_hit` and wait for their append or for
/// the end of their transaction.
fn pending_keys(
    pending: &PendingLog,
    group: &Group,
    is_hit: impl Fn(&Committed) -> bool,
) -> Vec<OffsetKey> {
    let staged = group
        .staged
        .iter()
        .filter(|(.., committed)| is_hit(committed));
    let mut keys: Vec<_> = staged.map(|(key, ..)| key.clone()).collect();
    for append in pending.iter() {
        let Change::Commit {
            group: of, offsets, ..
        } = &append.change
        else {
            continue;
        };
        if *of == group.id {
            let hits = offsets.iter().filter(|(_, _, committed)| is_hit(committed));
            keys.extend(hits.map(|(topic, partition, _)| (Arc::clone(topic), *partition)));
        }
    }
    keys
}

fn committed(
    requested: &CommitOffset,
    commit: &Commit,
    origin: OffsetOrigin,
    step: &Step<'_>,
) -> Committed {
    let expires_ms = commit.retention_ms.map(|retention_ms| {
        step.time_ms
            .saturating_add(i64::try_from(retention_ms).unwrap_or(i64::MAX))
            .max(0)
    });
    Committed {
        offset: requested.offset,
        leader_epoch: requested.leader_epoch,
        topic_id: requested.topic_id,
        committed_ms: step.now.wall_ms,
        since_ms: step.time_ms,
        expires_ms,
        metadata: Arc::clone(&requested.metadata),
        owner: commit.owner.clone(),
        origin,
    }
}
