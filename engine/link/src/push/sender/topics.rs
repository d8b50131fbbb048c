//! The remote topics that the sender needs, and the rules by which it places MQTT messages in them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol_admin::links::LinkProblem;
use highwater_types::{TopicId, TopicIdPartition};
use uuid::Uuid;

use super::{PartitionPair, Sender, all_of};
use crate::push::placement::ParsedRules;
use crate::push::target::RemoteTopic;

impl Sender {
    /// The local topics that have had a record to send, each with the link's name for it there.
    pub(in crate::push) fn local_topics(&self) -> impl Iterator<Item = (TopicId, RemoteTopic)> {
        self.wanted_topics.iter().map(|(own, local)| (*local, *own))
    }

    /// Records that the metadata is being fetched, and returns the remote topics that it must have. The caller
    /// retries until that succeeds.
    pub(in crate::push) fn begin_metadata(&mut self) -> BTreeSet<RemoteTopic> {
        self.metadata_at = None;
        self.needed_topics()
    }

    /// When the metadata should be fetched.
    pub(in crate::push) fn metadata_at(&self) -> Option<Duration> {
        self.metadata_at
    }

    pub(in crate::push) fn request_metadata(&mut self, at: Duration) {
        self.metadata_at = Some(self.metadata_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Records the rules for the local `topic`. Call it before [`Sender::set_topic`] for its remote one.
    pub(in crate::push) fn set_rules(&mut self, topic: TopicId, rules: Option<Arc<ParsedRules>>) {
        let is_pushed = self.sources.range(all_of(topic)).next().is_some();
        if is_pushed && self.rules.insert(topic, rules.clone()) != Some(rules) {
            let keys = Vec::from_iter(self.sources.range(all_of(topic)).map(|(key, _)| *key));
            keys.into_iter().for_each(|key| self.wake(key));
        }
    }

    /// Records the id of a remote `topic`, and the leader of each of its partitions.
    pub(in crate::push) fn set_topic(
        &mut self,
        topic: RemoteTopic,
        id: Uuid,
        leaders: Vec<i32>,
        now: Duration,
    ) {
        if (self.targets.get(&topic)).is_some_and(|target| target.is_replaced_by(id, leaders.len()))
        {
            self.marks.push("link.push-topic-recreated");
            self.forget_topic(topic, now);
        }
        let pairs = self.pairs_to(topic);
        let target = self.targets.entry(topic).or_default();
        let before = Vec::from_iter(pairs.iter().map(|pair| target.leader(pair.remote.index)));
        let was_unknown = target.partition_count() == 0;
        target.update(id, leaders, now);
        for (pair, before) in pairs.into_iter().zip(before) {
            if self.leader(pair) != before {
                self.update(pair, now, |destination, _| destination.retry_at = now);
            }
        }
        if was_unknown {
            self.sources_of(topic)
                .into_iter()
                .for_each(|key| self.wake(key));
        }
    }

    /// Records that a remote `topic` cannot be used. Returns whether records wait for it, and a backoff has
    /// passed since this last returned true.
    pub(in crate::push) fn fail_topic(
        &mut self,
        topic: RemoteTopic,
        problem: LinkProblem,
        now: Duration,
    ) -> bool {
        let Some(target) = self.targets.get_mut(&topic) else {
            return false;
        };
        let is_due = target.fail(problem, now);
        if target.is_wanted {
            self.want_topic(topic, now);
        }
        is_due
    }

    /// Records the cluster to which the link leads. Forgets the producer and the topics of an earlier one.
    pub(in crate::push) fn set_cluster(&mut self, id: &str, now: Duration) {
        if self.remote_cluster_id == id {
            return;
        }
        id.clone_into(&mut self.remote_cluster_id);
        for topic in self.needed_topics() {
            self.forget_topic(topic, now);
        }
        self.targets.clear();
        self.rules.clear();
        self.producer = None;
    }

    /// Gives up the batches for a remote `topic` that is gone, and that no rule brings back.
    pub(in crate::push) fn abandon_topic(&mut self, topic: RemoteTopic, now: Duration) {
        if !self.pairs_to(topic).is_empty() {
            self.forget_topic(topic, now);
        }
    }

    /// Forgets the local `topic` with the remote name `own`, after its last source.
    pub(super) fn remove_topic(&mut self, topic: TopicId, own: RemoteTopic) {
        self.rules.remove(&topic);
        self.wanted_topics.remove(&(own, topic));
        if self.pairs_to(own).is_empty() {
            self.targets.remove(&own);
        }
    }

    /// Drops all that is held for a remote `topic`. Its sources look it up again.
    fn forget_topic(&mut self, topic: RemoteTopic, now: Duration) {
        let pairs = self.pairs_to(topic);
        let mut keys = self.sources_of(topic);
        keys.extend(pairs.iter().map(|pair| pair.source));
        self.remove_destinations(pairs, now);
        self.targets.remove(&topic);
        for key in keys {
            let source = self.source_mut(key);
            source.awaits = None;
            source.move_cursor(source.cursor);
            self.wake(key);
        }
    }

    /// Has the rules and the remote topic looked up, for a record of `key`.
    pub(super) fn want_placement(&mut self, key: TopicIdPartition, now: Duration) {
        let own = self.sources[&key].own_topic;
        self.wanted_topics.insert((own, key.topic));
        self.want_topic(own, now);
    }

    pub(super) fn want_topic(&mut self, topic: RemoteTopic, now: Duration) {
        let target = self.targets.entry(topic).or_default();
        target.is_wanted = true;
        let at = target.retry_at.max(now);
        self.request_metadata(at);
    }

    fn needed_topics(&self) -> BTreeSet<RemoteTopic> {
        let own = self.local_topics().map(|(_, own)| own);
        own.chain(self.pairs_by_topic.keys().copied()).collect()
    }

    fn pairs_to(&self, topic: RemoteTopic) -> Vec<PartitionPair> {
        let pairs = self.pairs_by_topic.get(&topic).into_iter();
        pairs.flatten().copied().collect()
    }

    /// The sources that have `topic` as their own, and have had a record to send.
    fn sources_of(&self, topic: RemoteTopic) -> Vec<TopicIdPartition> {
        let local = self.wanted_topics.range((topic, TopicId::NONE)..);
        let local = local.take_while(|(own, _)| *own == topic);
        let sources = local.flat_map(|(_, local)| self.sources.range(all_of(*local)));
        sources.map(|(key, _)| *key).collect()
    }
}
