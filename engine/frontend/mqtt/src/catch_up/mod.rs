//! Lets slow and returning sessions read the log themselves, until they reach the tailer.
//!
//! A session that gets most records reads all of them. One with narrow filters looks its records up
//! in the core's topic index, so its cost follows its own messages and not the length of the log.

mod blocks;
mod index;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use highwater_broker::access::ReadFailure;
use highwater_record::FrameView;
use highwater_runtime::task::{Semaphore, yield_now};
use highwater_types::{Offset, TopicIdPartition, plant};

use crate::Hub;
use crate::dispatch::Reader;
use crate::session::Session;
use crate::source::{self, RecordMapper};
use crate::tailer::{READ_BYTES, deliver, report_deleted};
use crate::topics::RETRY_BACKOFF;
use crate::trie::SubscriptionTrie;
use blocks::BlockCache;
pub(crate) use blocks::Frames;
use index::{Found, TopicIndex};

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
    hub: &Hub,
    wanted: impl Iterator<Item = (TopicIdPartition, Offset)>,
) -> Frames {
    let frames = hub.catch_up.blocks.read(&hub.router, wanted).await;
    hub.catch_up.blocks_used.set(hub.runtime().mono());
    frames
}

/// Reads once for a lagging `session`, in the partition in which it lags most. Its queue is empty.
pub(crate) async fn read_once(hub: &Hub, session: &Session) {
    let runtime = hub.runtime();
    runtime.mark("mqtt.catch-up");
    let Some((partition, from, tail)) = next_cursor(hub, session) else {
        return session.read_mode.set(ReadMode::default());
    };
    let is_indexed =
        session.read_mode.get() == ReadMode::Indexed && tail.since(from) >= INDEXED_LAG_MIN;
    if (is_indexed || runtime.buggify("mqtt.use-index"))
        && read_indexed(hub, session, (partition, from, tail)).await
    {
        return;
    }
    let next = from;
    plant!(CatchUpSkipsRecord => let next = from.plus(1));
    match source::read(&hub.router, partition, next, READ_BYTES, Duration::ZERO).await {
        Ok(records) if records.end() > from => advance(
            hub,
            session,
            (partition, from, records.end()),
            records.frames(),
        ),
        Err(ReadFailure::OutOfRange { start, .. }) if from < start => {
            skip_to(hub, session, (partition, from, start))
        }
        // A new leader or a follower may not know yet that these records are committed.
        Ok(_) | Err(_) => runtime.sleep(RETRY_BACKOFF).await,
    }
}

/// Reads the records of `session` in `[from, tail)` through the index. Returns `false` if the
/// caller must read the log instead.
async fn read_indexed(
    hub: &Hub,
    session: &Session,
    (partition, from, tail): (TopicIdPartition, Offset, Offset),
) -> bool {
    let index = &hub.catch_up.index;
    if !index.borrow().covers(partition, from) {
        scan(hub, partition, from, tail).await;
    }
    hub.catch_up.index_used.set(hub.runtime().mono());
    // A filter that is added later starts at `tail` or after it.
    let found = {
        let subscriptions = session.subscriptions.borrow();
        index.borrow_mut().find(
            partition,
            (from, tail),
            subscriptions.keys().map(|it| &**it),
        )
    };
    let Some(Found::Offsets(offsets, end)) = found else {
        if found.is_some() {
            session.read_mode.set(ReadMode::Wide);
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
        session,
        (partition, from, end),
        frames.iter().flatten(),
    );
    true
}

/// Adds the next part of the log, from about `offset` up to `tail` at most, to the index.
async fn scan(hub: &Hub, partition: TopicIdPartition, offset: Offset, tail: Offset) {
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
                let mut mapper = RecordMapper::new(&hub.frontend.broker, partition);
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
    hub: &Hub,
    session: &Session,
    (partition, from, end): (TopicIdPartition, Offset, Offset),
    frames: impl Iterator<Item = FrameView<'a>>,
) {
    let Some(tail) = tail_if_unchanged(hub, session, partition, from) else {
        return;
    };
    let mut trie = SubscriptionTrie::default();
    for (filter, subscription) in &*session.subscriptions.borrow() {
        trie.insert(filter, session.id, Rc::clone(subscription));
    }
    let (next, count) = deliver(
        hub,
        (partition, frames),
        end.min(tail),
        &trie,
        Reader::CatchUp,
    );
    if session.read_mode.get() != ReadMode::Wide {
        let is_dense = DENSITY * u64::from(count) >= next.0.saturating_sub(from.0);
        session.read_mode.set(if is_dense {
            ReadMode::Dense
        } else {
            ReadMode::Indexed
        });
    }
    set_cursor(session, partition, next, tail);
}

/// Moves the session's cursor past the deleted offsets `[from, start)`.
fn skip_to(
    hub: &Hub,
    session: &Session,
    (partition, from, start): (TopicIdPartition, Offset, Offset),
) {
    if let Some(tail) = tail_if_unchanged(hub, session, partition, from) {
        session
            .deleted_offsets
            .set(session.deleted_offsets.get() + start.since(from));
        report_deleted(
            &hub.frontend,
            (partition, from, start),
            Some(&session.client_id),
        );
        set_cursor(session, partition, start, tail);
    }
}

/// The tailer's position, unless the hub has released the session's queue or stopped the tailer
/// during a read at `from`.
fn tail_if_unchanged(
    hub: &Hub,
    session: &Session,
    partition: TopicIdPartition,
    from: Offset,
) -> Option<Offset> {
    let is_unchanged = session.queue.borrow().cursors.get(&partition) == Some(&from);
    hub.tailer.position(partition).filter(|_| is_unchanged)
}

fn set_cursor(session: &Session, partition: TopicIdPartition, next: Offset, tail: Offset) {
    let cursors = &mut session.queue.borrow_mut().cursors;
    if next < tail {
        cursors.insert(partition, next)
    } else {
        cursors.remove(&partition)
    };
    if cursors.is_empty() {
        session.read_mode.set(ReadMode::default());
    }
}

/// Drops the cursors that have no records to read. Returns the one that is furthest behind, with
/// the tailer's position.
fn next_cursor(hub: &Hub, session: &Session) -> Option<(TopicIdPartition, Offset, Offset)> {
    let tail = |partition| hub.tailer.position(partition).unwrap_or(Offset::ZERO);
    let cursors = &mut session.queue.borrow_mut().cursors;
    cursors.retain(|partition, cursor| *cursor < tail(*partition));
    let all = cursors
        .iter()
        .map(|(partition, cursor)| (*partition, *cursor, tail(*partition)));
    // An unavailable partition must not hold up the others.
    let metadata = hub.frontend.broker.metadata().state();
    let has_leader = |key| {
        metadata
            .partition_by_id(key)
            .is_some_and(|it| it.leader.is_some())
    };
    all.max_by_key(|(partition, cursor, tail)| (has_leader(*partition), tail.since(*cursor)))
}
