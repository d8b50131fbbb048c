//! Lets slow and returning sessions read the log themselves, until they reach the tailer.
//!
//! A session that gets most records reads all of them. One with narrow filters looks its records up
//! in the core's topic index, so its cost follows its own messages and not the length of the log.

mod blocks;
mod index;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_broker::access::ReadFailure;
use highwater_record::FrameView;
use highwater_runtime::task::{Semaphore, yield_now};
use highwater_types::{Offset, TopicIdPartition, plant};

use super::dispatch::Reader;
use super::tailer::{READ_BYTES, deliver, report_deleted};
use super::trie::SubscriptionTrie;
use super::{DeliveryHub, Subscriber};
use crate::filter::topic_filter;
use crate::mapping::source::{self, RecordMapper};
use crate::mapping::topics::RETRY_BACKOFF;
use blocks::BlockCache;
use index::{Found, TopicIndex};

pub(crate) use blocks::Frames;
/// A session that lags by fewer offsets does not use the index.
const INDEXED_LAG_MIN: u64 = 1_024;

/// A session that gets at least one of this many records does not use the index.
const DENSITY: u64 = 8;

/// One turn adds this many bytes of the log to the index.
const SCAN_BYTES: usize = 16 << 20;

/// After how long without a use the blocks and the index are dropped.
const BLOCKS_IDLE: Duration = Duration::from_secs(5);
const INDEX_IDLE: Duration = Duration::from_secs(600);

/// What the lagging sessions of a core share.
pub(crate) struct CatchUp {
    index: RefCell<TopicIndex>,
    blocks: BlockCache,
    scanner: Semaphore,
    index_used: Cell<Duration>,
    blocks_used: Cell<Duration>,
}

/// How a lagging session reads next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReadMode {
    #[default]
    Indexed,
    /// Its last read had many of its records.
    Dense,
    /// Its filters match too many names for the index. That holds until it has caught up.
    Wide,
}

impl Default for CatchUp {
    fn default() -> Self {
        Self {
            index: RefCell::default(),
            blocks: BlockCache::default(),
            scanner: Semaphore::new(1),
            index_used: Cell::default(),
            blocks_used: Cell::default(),
        }
    }
}

impl CatchUp {
    /// Drops the caches that were not used recently. Returns whether both are empty.
    pub(crate) fn release_idle(&self, now: Duration) -> bool {
        if now >= self.blocks_used.get() + BLOCKS_IDLE {
            self.blocks.clear();
        }
        if now >= self.index_used.get() + INDEX_IDLE {
            self.index.take();
        }
        self.blocks.is_empty() && self.index.borrow().is_empty()
    }

    /// Drops the caches, because offsets no longer mean the same messages.
    pub(crate) fn clear(&self) {
        self.blocks.clear();
        self.index.take();
    }
}

/// Reads the first of the committed records `wanted`. If the result has none, retry after a backoff.
pub(crate) async fn read_offsets(
    hub: &DeliveryHub,
    wanted: impl Iterator<Item = (TopicIdPartition, Offset)>,
) -> Frames {
    let frames = hub.catch_up.blocks.read(&hub.router, wanted).await;
    hub.catch_up.blocks_used.set(hub.runtime().mono());
    frames
}

/// Reads once for a lagging `subscriber`, in the partition in which it lags most. Its queue is empty.
pub(crate) async fn read_once(hub: &DeliveryHub, subscriber: &Rc<Subscriber>) {
    let runtime = hub.runtime();
    runtime.mark("mqtt.catch-up");
    let Some((partition, from, tail)) = next_cursor(hub, subscriber) else {
        // The remaining cursors wait for the tailer of another partition.
        if !subscriber.queue.borrow().cursors.is_empty() {
            runtime.sleep(RETRY_BACKOFF).await;
        }
        return subscriber.read_mode.set(ReadMode::default());
    };
    let is_indexed =
        subscriber.read_mode.get() == ReadMode::Indexed && tail.since(from) >= INDEXED_LAG_MIN;
    if (is_indexed || runtime.buggify("mqtt.use-index"))
        && read_indexed(hub, subscriber, (partition, from, tail)).await
    {
        return;
    }
    let next = from;
    plant!(CatchUpSkipsRecord => let next = from.plus(1));
    match source::read(&hub.router, partition, next, READ_BYTES, Duration::ZERO).await {
        Ok(records) if records.end() > from => advance(
            hub,
            subscriber,
            (partition, from, records.end()),
            records.frames(),
        ),
        Err(ReadFailure::OutOfRange { start, .. }) if from < start => {
            skip_to(hub, subscriber, (partition, from, start))
        }
        // A new leader or a follower may not know yet that these records are committed.
        Ok(_) | Err(_) => runtime.sleep(RETRY_BACKOFF).await,
    }
}

/// Reads the records of `subscriber` in `[from, tail)` through the index. Returns `false` if the
/// caller must read the log instead.
async fn read_indexed(
    hub: &DeliveryHub,
    subscriber: &Rc<Subscriber>,
    (partition, from, tail): (TopicIdPartition, Offset, Offset),
) -> bool {
    let index = &hub.catch_up.index;
    if !index.borrow().covers(partition, from) {
        scan(hub, partition, from, tail).await;
    }
    hub.catch_up.index_used.set(hub.runtime().mono());
    // A filter that is added later starts at `tail` or after it.
    let found = {
        let subscriptions = subscriber.subscriptions();
        index.borrow_mut().find(
            partition,
            (from, tail),
            subscriptions.of_log().map(|(it, _)| topic_filter(it)),
        )
    };
    let Some(Found::Offsets(offsets, end)) = found else {
        if found.is_some() {
            subscriber.read_mode.set(ReadMode::Wide);
        }
        return false;
    };
    hub.runtime().mark("mqtt.indexed-read");
    let frames = read_offsets(hub, offsets.iter().map(|offset| (partition, *offset))).await;
    if frames.log_start.is_some() || frames.len() == 0 && !offsets.is_empty() {
        return false;
    }

    let end = offsets.get(frames.len()).copied().unwrap_or(end);
    advance(
        hub,
        subscriber,
        (partition, from, end),
        frames.iter().flatten(),
    );
    true
}

/// Adds the next part of the log, from about `offset` up to `tail` at most, to the index.
async fn scan(hub: &DeliveryHub, partition: TopicIdPartition, offset: Offset, tail: Offset) {
    let (index, _permit) = (&hub.catch_up.index, hub.catch_up.scanner.acquire().await);
    if index.borrow().covers(partition, offset) {
        return;
    }
    let ((mut from, end), mut len) = (index.borrow().gap(partition, offset), 0);
    let end = end.min(tail);
    while from < end && (len < SCAN_BYTES || from <= offset) {
        match source::read(&hub.router, partition, from, 4 * READ_BYTES, Duration::ZERO).await {
            Ok(records) if records.end() > from => {
                let next = records.end().min(end);
                let frames = records.frames().take_while(|frame| frame.offset < next);
                let mut mapper = RecordMapper::new(&hub.ctx.broker, partition);
                let names = mapper
                    .messages(frames)
                    .map(|(offset, it)| (offset, it.topic));
                index.borrow_mut().add(partition, (from, next), names);
                hub.catch_up.index_used.set(hub.runtime().mono());
                (from, len) = (next, len + records.stored_len());
            }
            Err(ReadFailure::OutOfRange { start, .. }) if from < start && start <= offset => {
                from = start
            }
            Ok(_) | Err(_) => return,
        }
        yield_now().await;
    }
}

/// Queues `frames`, the session's records in `[from, end)`, and moves its cursor.
fn advance<'a>(
    hub: &DeliveryHub,
    subscriber: &Rc<Subscriber>,
    (partition, from, end): (TopicIdPartition, Offset, Offset),
    frames: impl Iterator<Item = FrameView<'a>>,
) {
    let Some(tail) = tail_if_unchanged(hub, subscriber, partition, from) else {
        return;
    };
    let mut trie = SubscriptionTrie::default();
    for (filter, subscription) in subscriber.subscriptions().of_log() {
        subscriber.add_to(&mut trie, filter, subscription);
    }
    let limit = limit(hub, partition, &subscriber.queue.borrow().cursors);
    let (next, count) = deliver(
        hub,
        (partition, frames),
        end.min(tail).min(limit.max(from)),
        &trie,
        Reader::CatchUp,
    );
    if subscriber.read_mode.get() != ReadMode::Wide {
        let is_dense = DENSITY * u64::from(count) >= next.0.saturating_sub(from.0);
        subscriber.read_mode.set(if is_dense {
            ReadMode::Dense
        } else {
            ReadMode::Indexed
        });
    }
    set_cursor(subscriber, partition, next, tail);
}

/// Moves the session's cursor past the deleted offsets `[from, start)`.
fn skip_to(
    hub: &DeliveryHub,
    subscriber: &Subscriber,
    (partition, from, start): (TopicIdPartition, Offset, Offset),
) {
    if let Some(tail) = tail_if_unchanged(hub, subscriber, partition, from) {
        subscriber
            .deleted_offsets
            .set(subscriber.deleted_offsets.get() + start.since(from));
        report_deleted(
            &hub.ctx,
            (partition, from, start),
            Some(&subscriber.client_id),
        );
        set_cursor(subscriber, partition, start, tail);
    }
}

/// The tailer's position, unless the hub has released the session's queue or stopped the tailer
/// during a read at `from`.
fn tail_if_unchanged(
    hub: &DeliveryHub,
    subscriber: &Subscriber,
    partition: TopicIdPartition,
    from: Offset,
) -> Option<Offset> {
    let is_unchanged = subscriber.queue.borrow().cursors.get(&partition) == Some(&from);
    hub.tailer.position(partition).filter(|_| is_unchanged)
}

fn set_cursor(subscriber: &Subscriber, partition: TopicIdPartition, next: Offset, tail: Offset) {
    let cursors = &mut subscriber.queue.borrow_mut().cursors;
    if next < tail {
        cursors.insert(partition, next)
    } else {
        cursors.remove(&partition)
    };
    if cursors.is_empty() {
        subscriber.read_mode.set(ReadMode::default());
    }
}

/// Drops the cursors that have no records to read. Returns the one that is furthest behind, with
/// the tailer's position.
fn next_cursor(
    hub: &DeliveryHub,
    subscriber: &Subscriber,
) -> Option<(TopicIdPartition, Offset, Offset)> {
    let tail = |partition| hub.tailer.position(partition).unwrap_or(Offset::ZERO);
    let cursors = &mut subscriber.queue.borrow_mut().cursors;
    cursors.retain(|partition, cursor| *cursor < tail(*partition));
    let all = cursors
        .iter()
        .map(|(partition, cursor)| (*partition, *cursor, tail(*partition)));
    // An unavailable partition must not hold up the others.
    let metadata = hub.ctx.broker.metadata().state();
    let has_leader = |key| {
        metadata
            .partition_by_id(key)
            .is_some_and(|it| it.leader.is_some())
    };
    all.filter(|(partition, cursor, _)| *cursor < limit(hub, *partition, cursors))
        .max_by_key(|(partition, cursor, tail)| (has_leader(*partition), tail.since(*cursor)))
}

/// See [`super::tailer::Tailer::limit`].
fn limit(
    hub: &DeliveryHub,
    partition: TopicIdPartition,
    cursors: &BTreeMap<TopicIdPartition, Offset>,
) -> Offset {
    plant!(BoundaryIgnoredByCatchUp => return Offset::MAX);
    hub.tailer
        .limit(&hub.ctx.broker.metadata().state(), partition, cursors)
}
