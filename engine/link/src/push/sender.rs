//! Decides what a push link reads and sends, without I/O.
//!
//! This file has the state and the local side, `topics` and `remote` the side of the other cluster, and
//! `progress` what passes from one leader to the next.

mod progress;
mod remote;
mod schedule;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol_admin::links::LinkProblem;
use highwater_types::{
    Offset, ProducerIdAndEpoch, PushProgress, RoutingEpoch, TopicId, TopicIdPartition,
};

use self::schedule::Schedule;
use super::arrival::Query;
use super::chunk::{Chunk, SourceId};
use super::destination::Destination;
use super::placement::{ParsedRules, Placement};
use super::source::{Awaited, ReadPlan, Reading, SkipError, Source};
use super::target::{RemoteNames, RemoteTopic, Target};

/// The bounds of one read, in stored bytes.
const READ_BYTES: RangeInclusive<usize> = 8 << 10..=1 << 20;

/// A local partition, and a remote partition to which it is pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartitionPair {
    pub(super) source: TopicIdPartition,
    /// The number of `remote` in the placement of `source`.
    pub(super) slot: u32,
    pub(super) remote: RemotePartition,
    /// The epoch of that placement.
    pub(super) routing_epoch: Option<RoutingEpoch>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RemotePartition {
    pub(super) topic: RemoteTopic,
    pub(super) index: u32,
}

/// The memory that records may take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) bytes_max: usize,
    /// Keeps the connections busy. More would only make other partitions wait longer.
    pub(super) bytes_useful: usize,
}

/// The result of a [`ReadPlan`].
#[derive(Debug, Default)]
pub(super) struct ReadResult {
    /// By remote partition.
    pub(super) chunks: Vec<(u32, Chunk)>,
    /// Where the next read starts.
    pub(super) end: Offset,
    /// Whether the record at `end` needs the remote topic, which is unknown.
    pub(super) needs_topic: bool,
    /// The records that were read for the first time, and have already been in the other cluster.
    pub(super) looped_count: u64,
    /// The timestamp of the first record to be sent.
    pub(super) first_timestamp: Option<i64>,
}

/// The producer of one link on one broker.
#[derive(Debug, Default)]
pub(super) struct Sender {
    sources: BTreeMap<TopicIdPartition, Source>,
    /// The local topics that have had a record to send, after their own names in the other cluster.
    wanted_topics: BTreeSet<(RemoteTopic, TopicId)>,
    /// Those of them that were looked up, with the rules for those that store MQTT messages.
    rules: BTreeMap<TopicId, Option<Arc<ParsedRules>>>,
    pub(super) remote_names: RemoteNames,
    targets: BTreeMap<RemoteTopic, Target>,
    destinations: BTreeMap<PartitionPair, Destination>,
    /// The keys of `destinations`. No set is empty.
    pairs_by_topic: BTreeMap<RemoteTopic, BTreeSet<PartitionPair>>,
    /// The local partitions that may have something to read, in turn.
    ready: VecDeque<TopicIdPartition>,
    scheduled: Schedule,
    retries: BTreeSet<(Duration, PartitionPair)>,
    /// The other cluster's id; empty while it is unknown.
    pub(super) remote_cluster_id: String,
    /// For the destinations that have none. No destination has abandoned it.
    producer: Option<ProducerIdAndEpoch>,
    /// The remote partitions for which a destination has taken `producer`. In all others, its sequence
    /// starts at 0.
    producer_partitions: BTreeSet<RemotePartition>,
    /// The local partitions that need a producer. Each new one serves one of them in every remote partition.
    awaiting_producer: BTreeMap<RemotePartition, BTreeSet<PartitionPair>>,
    /// When the remote metadata should be fetched.
    metadata_at: Option<Duration>,
    /// The last id of a source or an attempt.
    serial: u64,
    /// The bytes of all chunks, and those reserved for reads.
    held_len: usize,
    /// The part of `held_len` that is held by blocked remote partitions.
    blocked_len: usize,
    /// The sources that hold any bytes.
    holder_count: usize,
    /// The time in ms since the Unix epoch. The caller sets it before [`Sender::next_request`].
    pub(super) wall_ms: i64,
    /// The lookups that this has begun in place of attempts. The caller removes and performs them.
    pub(super) lookups: Vec<(PartitionPair, Query)>,
    /// The records that were acknowledged since the caller has last reset this.
    pub(super) acknowledged_count: u64,
    /// Rare events for the simulator's coverage. The caller removes them.
    pub(super) marks: Vec<&'static str>,
}

impl Sender {
    /// `remote_name` is the link's name for the topic of `key` in the other cluster.
    pub(super) fn add_source(
        &mut self,
        key: TopicIdPartition,
        remote_name: &str,
        progress: &PushProgress,
    ) {
        self.serial += 1;
        let id = SourceId {
            partition: key.partition,
            serial: self.serial,
        };
        let source = Source::new(id, self.remote_names.number(remote_name), progress);
        let old = self.sources.insert(key, source);
        assert!(old.is_none(), "{key:?} is pushed twice");
        self.wake(key);
    }

    pub(super) fn remove_source(&mut self, key: TopicIdPartition, now: Duration) {
        let source = self.sources.remove(&key).expect("the source was added");
        self.holder_count -= usize::from(source.held_len > 0);
        self.remove_destinations(self.pairs(pairs_of(key)), now);
        if self.sources.range(all_of(key.topic)).next().is_none() {
            self.remove_topic(key.topic, source.own_topic);
        }
    }

    pub(super) fn source(&self, key: TopicIdPartition) -> Option<&Source> {
        self.sources.get(&key)
    }

    /// For [`Source::pass_deleted`] and [`Source::advance`], on a source that was added.
    pub(super) fn source_mut(&mut self, key: TopicIdPartition) -> &mut Source {
        self.sources.get_mut(&key).expect("the source was added")
    }

    /// Queues `key` for [`Sender::next_ready`].
    pub(super) fn wake(&mut self, key: TopicIdPartition) {
        if let Some(source) = self.sources.get_mut(&key)
            && !std::mem::replace(&mut source.is_ready, true)
        {
            self.ready.push_back(key);
        }
    }

    /// The next partition for [`Sender::begin_read`], unless the window is full.
    pub(super) fn next_ready(&mut self, window: Window) -> Option<TopicIdPartition> {
        if self.held_len > 0 && self.held_len - self.blocked_len >= self.budget(window) {
            return None;
        }
        loop {
            let key = self.ready.pop_front()?;
            if let Some(source) = self.sources.get_mut(&key) {
                source.is_ready = false;
                return Some(key);
            }
        }
    }

    /// Whether a batch of any size may be read, if `reserved_len` bytes are held only for waiting reads.
    pub(super) fn has_room(&self, window: Window, reserved_len: usize) -> bool {
        let used_len = self.held_len - reserved_len;
        used_len == 0 || used_len - self.blocked_len < self.budget(window)
    }

    /// Begins a read of `key` below `end`, if it has room and its records could be sent.
    pub(super) fn begin_read(
        &mut self,
        key: TopicIdPartition,
        end: Offset,
        window: Window,
        now: Duration,
    ) -> Option<ReadPlan> {
        // One share is left over, for a partition that gets records later.
        let share = self.budget(window) / (self.holder_count + 1);
        let is_idle =
            |it: &&Source| !it.is_paused && it.reading == Reading::Idle && it.held_len <= share;
        let own_topic = self.sources.get(&key).filter(is_idle)?.own_topic;
        let target = self.targets.get(&own_topic);
        let wanted = match self.rules.get(&key.topic) {
            Some(rules) => Placement {
                slot_count: (rules.as_ref().and_then(|rules| rules.slot_count()))
                    .unwrap_or_else(|| target.map_or(0, Target::partition_count)),
                rules: rules.clone(),
            },
            None => Placement::default(),
        };
        let source = self.sources.get_mut(&key).expect("it was found");
        let own_target = target.filter(|_| wanted.routing_epoch().is_none());
        if own_target.is_some_and(|target| source.needs_newer_metadata(target, now)) {
            self.request_metadata(now);
            return None;
        }
        if wanted.slot_count > 0 {
            // In another cluster, the same producer id belongs to another client.
            let inherited = &mut source.inherited;
            inherited.retain(|_, stored| stored.remote_cluster_id == self.remote_cluster_id);
        }
        if source.follow(&wanted) {
            self.remove_destinations(self.pairs(pairs_of(key)), now);
        }
        let source = &self.sources[&key];
        let is_waiting = match source.awaits {
            Some(Awaited::Topic) => wanted.slot_count == 0,
            Some(Awaited::Partition(slot)) => {
                self.destination(key, slot).is_some_and(|it| it.is_blocked)
            }
            None => false,
        };
        if is_waiting {
            return None;
        }
        let bytes_max = (share / 2).clamp(*READ_BYTES.start(), *READ_BYTES.end());
        let plan = source.plan_read(end, bytes_max, &wanted, now)?;
        let source = self.source_mut(key);
        source.reading = Reading::Started;
        self.add_held(key, bytes_max);
        Some(plan)
    }

    /// Ends the read of `plan`. Returns whether its `result` was used; without one, it has failed.
    pub(super) fn finish_read(
        &mut self,
        key: TopicIdPartition,
        plan: &ReadPlan,
        result: Option<ReadResult>,
        now: Duration,
    ) -> bool {
        let Some(source) = self.release_held(key.topic, plan.source, plan.bytes_max) else {
            return false;
        };
        if std::mem::replace(&mut source.reading, Reading::Idle) == Reading::Outdated {
            self.wake(key);
            return false;
        }
        let Some(result) = result else {
            return false;
        };
        if !plan.inherited.is_empty() {
            self.inherit(key, result.chunks, now);
            return true;
        }
        source.move_cursor(result.end);
        source.awaits = result.needs_topic.then_some(Awaited::Topic);
        if result.needs_topic {
            self.want_placement(key, now);
        }
        for (index, chunk) in result.chunks {
            self.enqueue(key, index, chunk, now);
        }
        if result.end > plan.from || result.needs_topic {
            self.wake(key);
        }
        true
    }

    pub(super) fn skip(&mut self, key: TopicIdPartition, offset: Offset) -> Result<(), SkipError> {
        let source = self.sources.get_mut(&key);
        source.ok_or(SkipError::NotStopped)?.skip(offset)?;
        self.wake(key);
        Ok(())
    }

    /// Like [`Sender::skip`], and also for the records below `end` that are rejected for the same cause.
    pub(super) fn skip_cause(
        &mut self,
        key: TopicIdPartition,
        offset: Offset,
        end: Offset,
    ) -> Result<(), SkipError> {
        let stop = self
            .sources
            .get(&key)
            .and_then(|source| source.stop.as_ref());
        let cause = stop.ok_or(SkipError::NotStopped)?.cause();
        self.skip(key, offset)?;
        self.source_mut(key).skipped_cause = Some((cause, end));
        Ok(())
    }

    /// Why the remote topic or one of its partitions does not take the records of `key`.
    pub(super) fn problem(&self, key: TopicIdPartition) -> Option<&LinkProblem> {
        let source = self.sources.get(&key)?;
        if source.awaits == Some(Awaited::Topic) {
            return self.targets.get(&source.own_topic)?.problem.as_ref();
        }
        let problems = (source.remote_partitions())
            .filter_map(|slot| Some(&self.destination(key, slot)?.failure.as_ref()?.problem));
        problems.max_by_key(|problem| problem.needs_operator)
    }

    /// The bytes of the records in memory, and those reserved for reads.
    pub(super) fn held_len(&self) -> usize {
        self.held_len
    }

    /// Asserts the invariants that span all partitions.
    pub(super) fn check(&self) {
        let holders = self.sources.values().filter(|source| source.held_len > 0);
        assert_eq!(holders.clone().count(), self.holder_count);
        assert!(holders.map(|source| source.held_len).sum::<usize>() <= self.held_len);
        let blocked = self.destinations.values().map(Destination::blocked_len);
        assert_eq!(blocked.sum::<usize>(), self.blocked_len);
        assert!(self.blocked_len <= self.held_len);
        let indexed = self.pairs_by_topic.values().map(BTreeSet::len);
        assert_eq!(indexed.sum::<usize>(), self.destinations.len());
        self.scheduled.check();
    }

    /// The bytes for the partitions that make progress. They get half of what is left, so that there is
    /// still room for others if all of them become blocked.
    fn budget(&self, window: Window) -> usize {
        let left = window.bytes_max.saturating_sub(self.blocked_len);
        (left / 2).min(window.bytes_useful)
    }

    fn enqueue(&mut self, key: TopicIdPartition, index: u32, mut chunk: Chunk, now: Duration) {
        let source = self.source_mut(key);
        let stop = source.stop.as_ref();
        chunk.is_suspect = stop.is_some_and(|stop| stop.offset == chunk.first);
        source.hold(index, &chunk);
        self.add_held(key, chunk.len());
        let pair = self.pair(key, index);
        if !self.destinations.contains_key(&pair) {
            self.add_destination(pair, Destination::default());
        }
        self.update(pair, now, |destination, effects| {
            destination.push(chunk, effects);
        });
    }

    /// The pair for `slot` in the present placement of `key`.
    fn pair(&mut self, key: TopicIdPartition, slot: u32) -> PartitionPair {
        let source = &self.sources[&key];
        let (name, index) = source.placement.partition_of(slot);
        let topic = name.map_or(source.own_topic, |name| self.remote_names.number(name));
        PartitionPair {
            source: key,
            slot,
            remote: RemotePartition { topic, index },
            routing_epoch: source.placement.routing_epoch(),
        }
    }

    /// A source has destinations only for its present placement, so a slot has at most one.
    fn destination(&self, key: TopicIdPartition, slot: u32) -> Option<&Destination> {
        let (pair, destination) = self.destinations.range(first_pair(key, slot)..).next()?;
        ((pair.source, pair.slot) == (key, slot)).then_some(destination)
    }

    fn add_held(&mut self, key: TopicIdPartition, len: usize) {
        let source = self.sources.get_mut(&key).expect("the source was added");
        self.holder_count += usize::from(source.held_len == 0);
        source.held_len += len;
        self.held_len += len;
    }

    /// Releases `len` bytes of the source `id`, and returns it unless it was removed.
    fn release_held(&mut self, topic: TopicId, id: SourceId, len: usize) -> Option<&mut Source> {
        self.held_len -= len;
        let key = TopicIdPartition::new(topic, id.partition);
        let source = self.sources.get_mut(&key).filter(|found| found.id == id)?;
        source.held_len -= len;
        self.holder_count -= usize::from(source.held_len == 0);
        Some(source)
    }
}

fn all_of(topic: TopicId) -> RangeInclusive<TopicIdPartition> {
    TopicIdPartition::new(topic, 0)..=TopicIdPartition::new(topic, u32::MAX)
}

fn pairs_of(source: TopicIdPartition) -> RangeInclusive<PartitionPair> {
    first_pair(source, 0)..=first_pair(source, u32::MAX)
}

fn first_pair(source: TopicIdPartition, slot: u32) -> PartitionPair {
    PartitionPair {
        source,
        slot,
        remote: RemotePartition::default(),
        routing_epoch: None,
    }
}
