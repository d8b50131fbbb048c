//! Finds the topic names to which messages were published, for the topic tree.
//!
//! No index lists these names, and publishing must not pay for one. So each query of the tree reads
//! some records of the mapped topics, newest first, and the broker remembers the latest message of
//! each name for the next query. Nothing is read between queries, or from the object store.

mod latest;
mod unread;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::{Records, Router};
use highwater_protocol_peer::{SeekQuery, SeekTarget};
use highwater_runtime::task::{Semaphore, timeout, yield_now};
use highwater_types::{BrokerId, MemoryKind, Offset, TopicId, TopicIdPartition};
use serde::Serialize;

use self::latest::LatestMessages;
use self::unread::UnreadOffsets;
use super::{LevelBuilder, Place, RESPONSE_TIMEOUT, TURN_ENTRIES, WORK_TIMEOUT};
use crate::mapping::source::RecordMapper;
use crate::mapping::{as_topic_name, remaining_seconds, topics};

pub use latest::LatestMessage;

/// The length of a preview, in bytes.
const PREVIEW_BYTES: usize = 128;

/// The size of one read, apart from a first batch that is larger.
const READ_BYTES: u32 = 256 << 10;

/// All queries together read about this many bytes in one second.
const BYTES_PER_SECOND_MAX: usize = 8 << 20;

/// Which of the names with a stored message a level includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Coverage {
    /// All that have a message on the brokers' disks.
    All,
    /// Those found so far. The next query continues the search.
    Searching,
    /// Only the most recent, because there are too many names or records.
    Recent,
    /// None, because the user may not read past messages (`mqtt.replay.enable`).
    #[default]
    Denied,
}

/// What was published to the children of one level.
#[derive(Debug, Default)]
pub struct PublishedLevel {
    /// By level. It may have children that are beyond the requested page.
    pub children: BTreeMap<String, PublishedChild>,
    /// Which names are included.
    pub coverage: Coverage,
}

/// What was published at and below one child.
#[derive(Debug, Default)]
pub struct PublishedChild {
    /// The number of topic names.
    pub name_count: u64,
    /// The latest timestamp of their messages, in ms.
    pub timestamp: Option<i64>,
    /// The latest message of the child's own name.
    pub message: Option<LatestMessage>,
}

/// The topic names that the queries of one core have found.
pub struct PublishedNames {
    latest: RefCell<LatestMessages>,
    partitions: RefCell<BTreeMap<TopicIdPartition, UnreadOffsets>>,
    /// Held during a refresh.
    turn: Semaphore,
    refresh_count: Cell<u64>,
    /// Whether a leader did not report its offsets in the last refresh.
    is_partial: Cell<bool>,
    /// The partitions are read in turn, so that a busy one does not hide the others.
    last_read: Cell<Option<TopicIdPartition>>,
    /// A second of the monotonic clock, and the bytes that were read in it.
    read_bytes: Cell<(u64, usize)>,
}

impl PublishedNames {
    /// Knows no name yet. The names are a cache of the memory account of `broker`.
    #[must_use]
    pub fn new(broker: &Broker) -> Self {
        let (bytes_max, gauge) = broker.limit_monitor().memory().cache(MemoryKind::TopicTree);
        Self {
            latest: RefCell::new(LatestMessages::new(bytes_max, gauge)),
            partitions: RefCell::default(),
            turn: Semaphore::new(1),
            refresh_count: Cell::new(0),
            is_partial: Cell::new(false),
            last_read: Cell::new(None),
            read_bytes: Cell::new((0, 0)),
        }
    }

    /// Reads more records, or waits for the query that is reading.
    pub(super) async fn refresh(&self, router: &Router) {
        let refresh_count = self.refresh_count.get();
        let _permit = self.turn.acquire().await;
        if self.refresh_count.get() == refresh_count {
            let available = self.update_offsets(router).await;
            self.read_newest(router, available).await;
            self.refresh_count.set(refresh_count + 1);
        }
    }

    /// Adds the names below `path` for which `may_receive` holds to `level`.
    pub(super) async fn browse(
        &self,
        path: Option<&str>,
        may_receive: &dyn Fn(&str, TopicId) -> bool,
        now_ms: i64,
        level: &mut LevelBuilder<'_>,
    ) -> PublishedLevel {
        level.is_partial |= self.is_partial.get();
        let mut children = BTreeMap::<String, PublishedChild>::new();
        let mut visit = |name: &str, message: &LatestMessage| {
            let has_expired = |at| remaining_seconds(at, now_ms).is_none();
            let is_visible = || {
                !message.is_deletion
                    && !message.expiry_ms.is_some_and(has_expired)
                    && may_receive(name, message.partition.topic)
            };
            let place = level.add_published(name, is_visible);
            if let Some(Place::Child(child) | Place::Below(child)) = place {
                let child = children.entry(child.to_owned()).or_default();
                child.name_count += 1;
                child.timestamp = child.timestamp.max(Some(message.timestamp));
                if matches!(place, Some(Place::Child(_))) {
                    child.message = Some(message.clone());
                }
            }
        };
        let prefix = path.map(|path| format!("{path}/")).unwrap_or_default();
        let mut last = self.visit_turn(&prefix, Bound::Included(prefix.as_str()), &mut visit);
        while let Some(name) = last {
            yield_now().await;
            last = self.visit_turn(&prefix, Bound::Excluded(name.as_str()), &mut visit);
        }
        let coverage = self.coverage();
        PublishedLevel { children, coverage }
    }

    /// Visits one turn of the names from `from` on that start with `prefix`. Returns the last one,
    /// unless there are no more.
    fn visit_turn(
        &self,
        prefix: &str,
        from: Bound<&str>,
        visit: &mut dyn FnMut(&str, &LatestMessage),
    ) -> Option<String> {
        let latest = self.latest.borrow();
        let names = latest.starting_at(from);
        let names = names.take_while(|(name, _)| name.starts_with(prefix));
        for ((name, message), visited) in names.zip(1..) {
            visit(name, message);
            if visited == TURN_ENTRIES {
                return Some(name.to_owned());
            }
        }
        None
    }

    fn coverage(&self) -> Coverage {
        let partitions = self.partitions.borrow();
        if self.latest.borrow().has_evicted() || partitions.values().any(UnreadOffsets::has_skipped)
        {
            Coverage::Recent
        } else if partitions.values().all(UnreadOffsets::is_empty) {
            Coverage::All
        } else {
            Coverage::Searching
        }
    }

    /// Asks the leaders for their offsets, and forgets the messages that are deleted. Returns the
    /// partitions whose leader has responded.
    async fn update_offsets(&self, router: &Router) -> BTreeSet<TopicIdPartition> {
        let mapped = topics::mapped_partitions(router.broker()).into_iter();
        let targets = mapped.filter_map(|(key, history)| history.is_target().then_some(key));
        let targets: BTreeSet<_> = targets.collect();
        let stored = stored_offsets(router, &targets).await;
        self.is_partial.set(stored.len() < targets.len());

        let partitions = &mut *self.partitions.borrow_mut();
        let mut has_lost = partitions.keys().any(|key| !targets.contains(key));
        partitions.retain(|key, _| targets.contains(key));
        for (key, offsets) in &stored {
            let unread = partitions.entry(*key).or_insert_with(UnreadOffsets::new);
            has_lost |= unread.set_stored(offsets.clone());
        }
        if has_lost {
            self.latest.borrow_mut().remove_deleted(|message| {
                let unread = partitions.get(&message.partition);
                unread.is_some_and(|unread| unread.is_stored(message.offset.0))
            });
        }
        stored.into_keys().collect()
    }

    /// Reads from the `pending` partitions until all is read, or the time or the bytes are used up.
    async fn read_newest(&self, router: &Router, mut pending: BTreeSet<TopicIdPartition>) {
        let runtime = router.broker().runtime();
        let deadline = runtime.mono() + WORK_TIMEOUT;
        while runtime.mono() < deadline
            && self.count_read(runtime.mono(), 0) < BYTES_PER_SECOND_MAX
            && let Some(key) = self.next_partition(&pending)
        {
            let window = self.partitions.borrow()[&key].next_read();
            let Some(window) = window else {
                pending.remove(&key);
                continue;
            };
            let from = Offset(window.start);
            let read = router.read_from_leader(key, from, READ_BYTES, Duration::ZERO);
            match timeout(runtime, RESPONSE_TIMEOUT, read).await {
                Some(Ok(records)) if records.end() > from => {
                    self.count_read(runtime.mono(), records.stored_len());
                    self.add_records(router.broker(), key, window, &records);
                }
                // The next query tries again.
                _ => {
                    pending.remove(&key);
                }
            }
            yield_now().await;
        }
    }

    fn next_partition(&self, pending: &BTreeSet<TopicIdPartition>) -> Option<TopicIdPartition> {
        let after = (self.last_read.get()).map_or(Bound::Unbounded, Bound::Excluded);
        let mut in_turn = pending.range((after, Bound::Unbounded)).chain(pending);
        let key = *in_turn.next()?;
        self.last_read.set(Some(key));
        Some(key)
    }

    /// Adds `len` to the bytes that were read in the second of `now`, and returns their sum.
    fn count_read(&self, now: Duration, len: usize) -> usize {
        let (second, bytes) = self.read_bytes.get();
        let bytes = len + if second == now.as_secs() { bytes } else { 0 };
        self.read_bytes.set((now.as_secs(), bytes));
        bytes
    }

    fn add_records(
        &self,
        broker: &Broker,
        partition: TopicIdPartition,
        window: Range<u64>,
        records: &Records,
    ) {
        let mapper = RecordMapper::new(broker, partition).with_backlog();
        let history = broker.metadata().state().topic_history(partition.topic);
        let (now_ms, mut latest) = (broker.runtime().wall_ms(), self.latest.borrow_mut());
        for frame in (records.frames()).take_while(|frame| frame.offset.0 < window.end) {
            let message = mapper.keyed_message(&frame);
            // Compaction will delete the messages before a tombstone.
            let tombstone = || {
                let name = as_topic_name(frame.key.filter(|_| frame.value.is_none())?)?;
                history.as_ref()?.is_target_of(name).then_some(name)
            };
            let Some(name) = message.map(|message| message.topic).or_else(tombstone) else {
                continue;
            };
            let payload = frame.value.unwrap_or_default();
            let found = LatestMessage {
                partition,
                offset: frame.offset,
                expiry_ms: message.and_then(|message| message.fields.expiry_ms),
                is_deletion: frame.value.is_none(),
                timestamp: frame.timestamp.min(now_ms),
                preview: payload[..payload.len().min(PREVIEW_BYTES)].into(),
                payload_len: payload.len(),
            };
            latest.add(name, found);
        }
        let mut partitions = self.partitions.borrow_mut();
        let unread = partitions.get_mut(&partition).expect("it was read");
        unread.on_read(window, records.end().0);
    }
}

/// The committed offsets on the leaders' disks, of those `partitions` whose leader responds.
async fn stored_offsets(
    router: &Router,
    partitions: &BTreeSet<TopicIdPartition>,
) -> BTreeMap<TopicIdPartition, Range<u64>> {
    let mut by_leader = BTreeMap::<(BrokerId, TopicId), Vec<u32>>::new();
    for key in partitions {
        let state = router.broker().metadata().state();
        if let Some(leader) = (state.partition_by_id(*key)).and_then(|partition| partition.leader) {
            let indexes = by_leader.entry((leader, key.topic)).or_default();
            indexes.push(key.partition);
        }
    }
    let calls = by_leader.iter().map(|(&(leader, topic), indexes)| {
        let targets = indexes.iter().map(|index| (*index, SeekTarget::LocalStart));
        let query = SeekQuery {
            topic,
            partitions: targets.collect(),
            is_backward: false,
            // A query that may wait reads no timestamp from disk.
            wait_ms: 1,
        };
        (leader, query)
    });
    let replies = router.call_each(calls.collect(), RESPONSE_TIMEOUT, false);
    let replies = replies.await;
    let mut stored = BTreeMap::new();
    for (((_, topic), indexes), reply) in by_leader.into_iter().zip(replies) {
        let results = reply.and_then(Result::ok).unwrap_or_default();
        for (index, result) in indexes.into_iter().zip(results) {
            let key = TopicIdPartition::new(topic, index);
            stored.extend(result.map(|result| (key, result.offset.0..result.end.0)));
        }
    }
    stored
}
