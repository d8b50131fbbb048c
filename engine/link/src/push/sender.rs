//! Decides what a push link reads and sends, without I/O.
//!
//! This file has the state and the local side, `remote` the side of the other cluster, and `progress`
//! what passes from one leader to the next.

mod progress;
mod remote;
mod schedule;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use highwater_protocol_admin::links::LinkProblem;
use highwater_types::{Offset, ProducerIdAndEpoch, PushProgress, TopicId, TopicIdPartition};

use self::schedule::Schedule;
use super::arrival::Query;
use super::chunk::{Chunk, SourceId};
use super::destination::Destination;
use super::source::{Awaited, ReadPlan, Reading, SkipError, Source};
use super::target::Target;

/// The bounds of one read, in stored bytes.
const READ_BYTES: RangeInclusive<usize> = 8 << 10..=1 << 20;

/// A partition of a local topic, and a partition of the remote topic to which that is pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartitionPair {
    pub(super) topic: TopicId,
    pub(super) local: u32,
    pub(super) remote: u32,
}

/// A partition of the remote topic to which a local topic is pushed.
type RemotePartition = (TopicId, u32);

impl PartitionPair {
    fn new(source: TopicIdPartition, remote: u32) -> Self {
        Self {
            topic: source.topic,
            local: source.partition,
            remote,
        }
    }

    fn source(self) -> TopicIdPartition {
        TopicIdPartition::new(self.topic, self.local)
    }

    fn remote_partition(self) -> RemotePartition {
        (self.topic, self.remote)
    }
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
    targets: BTreeMap<TopicId, Target>,
    destinations: BTreeMap<PartitionPair, Destination>,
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
    awaiting_producer: BTreeMap<RemotePartition, BTreeSet<u32>>,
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
    pub(super) fn add_source(&mut self, key: TopicIdPartition, progress: &PushProgress) {
        self.serial += 1;
        let id = SourceId {
            partition: key.partition,
            serial: self.serial,
        };
        let old = self.sources.insert(key, Source::new(id, progress));
        assert!(old.is_none(), "{key:?} is pushed twice");
        self.wake(key);
    }

    pub(super) fn remove_source(&mut self, key: TopicIdPartition, now: Duration) {
        let source = self.sources.remove(&key).expect("the source was added");
        self.holder_count -= usize::from(source.held_len > 0);
        self.remove_destinations(pairs_of(key), now);
        if self.sources.range(all_of(key.topic)).next().is_none() {
            self.forget_topic(key.topic, now);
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
        let topic = key.topic;
        let target = self.targets.get(&topic);
        let partition_count = target.map_or(0, Target::partition_count);
        let source = self
            .sources
            .get_mut(&key)
            .filter(|source| !source.is_paused)?;
        let is_waiting = match source.awaits {
            Some(Awaited::Topic) => partition_count == 0,
            Some(Awaited::Partition(index)) => self
                .destinations
                .get(&PartitionPair::new(key, index))
                .is_some_and(|destination| destination.is_blocked),
            None => false,
        };
        if is_waiting || source.reading != Reading::Idle || source.held_len > share {
            return None;
        }
        if target.is_some_and(|target| source.needs_newer_metadata(target, now)) {
            self.request_metadata(now);
            return None;
        }
        if partition_count > 0 {
            // In another cluster, the same producer id belongs to another client.
            let inherited = &mut source.inherited;
            inherited.retain(|_, stored| stored.remote_cluster_id == self.remote_cluster_id);
        }
        let bytes_max = (share / 2).clamp(*READ_BYTES.start(), *READ_BYTES.end());
        let plan = source.plan_read(end, bytes_max, partition_count, now)?;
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
            self.want_topic(key.topic, now);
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
        let (source, topic) = (self.sources.get(&key)?, key.topic);
        if source.awaits == Some(Awaited::Topic) {
            return self.targets.get(&topic)?.problem.as_ref();
        }
        let problems = source.remote_partitions().filter_map(|index| {
            let destination = self.destinations.get(&PartitionPair::new(key, index))?;
            Some(&destination.failure.as_ref()?.problem)
        });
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
        let pair = PartitionPair::new(key, index);
        self.destinations.entry(pair).or_default();
        self.update(pair, now, |destination, effects| {
            destination.push(chunk, effects);
        });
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
    PartitionPair::new(source, 0)..=PartitionPair::new(source, u32::MAX)
}
