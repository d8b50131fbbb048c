//! Follows the partitions that a core's subscribers read, and lets lagging sessions catch up.
//!
//! Each record is read and matched once per core, however many subscribers there are.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_broker::access::{ReadFailure, Records};
use highwater_partition::PartitionKey;
use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::task::yield_now;
use highwater_runtime::{Runtime, warn};
use highwater_types::Offset;

use crate::dispatch::{Reader, dispatch};
use crate::session::{Session, Subscription};
use crate::topics::RETRY_BACKOFF;
use crate::trie::SubscriptionTrie;
use crate::{Hub, MESSAGES_TOPIC, stats};

/// The size of one read from the log.
const READ_BYTES: u32 = 128 << 10;

/// How long one read waits for records.
const READ_WAIT: Duration = Duration::from_secs(1);

/// A session with this many queued bytes starts to lag.
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// The partitions that a core follows, each in a task of its own.
#[derive(Default)]
pub(crate) struct Tailer {
    /// The offset up to which each partition was dispatched. A task ends when its entry is removed.
    positions: RefCell<BTreeMap<PartitionKey, Rc<Cell<Offset>>>>,
}

impl Tailer {
    /// The offset up to which `partition` was dispatched, if it is followed.
    pub(crate) fn position(&self, partition: PartitionKey) -> Option<Offset> {
        self.positions.borrow().get(&partition).map(|it| it.get())
    }

    /// Follows `partition` from `from`, unless it is followed already.
    pub(crate) fn follow<R: Runtime>(
        &self,
        hub: &Rc<Hub<R>>,
        partition: PartitionKey,
        from: Offset,
    ) {
        self.positions
            .borrow_mut()
            .entry(partition)
            .or_insert_with(|| {
                let position = Rc::new(Cell::new(from));
                let task = tail(Rc::clone(hub), partition, Rc::clone(&position));
                hub.runtime().spawn("mqtt tailer", task);
                position
            });
    }

    /// Stops following the partitions that are not in `wanted`, which is sorted.
    pub(crate) fn retain(&self, wanted: &[PartitionKey]) {
        let mut positions = self.positions.borrow_mut();
        positions.retain(|partition, _| wanted.binary_search(partition).is_ok());
    }
}

async fn tail<R: Runtime>(hub: Rc<Hub<R>>, partition: PartitionKey, position: Rc<Cell<Offset>>) {
    let runtime = hub.runtime();
    loop {
        let from = position.get();
        let read = hub
            .router
            .read(partition, from, READ_BYTES, READ_WAIT)
            .await;
        if Rc::strong_count(&position) == 1 {
            return;
        }
        match read {
            Ok(records) => {
                let is_small = runtime.buggify("mqtt.small-queue");
                let queued_bytes_max = if is_small { 1 } else { QUEUED_BYTES_MAX };
                let (trie, reader) = (hub.trie.borrow(), Reader::Tailer { queued_bytes_max });
                position.set(deliver(
                    &hub,
                    (partition, &records),
                    Offset::MAX,
                    &trie,
                    reader,
                ));
            }
            Err(ReadFailure::OutOfRange { start, .. }) if from < start => {
                position.set(skip_deleted(&hub, partition, from, start));
            }
            Err(ReadFailure::OutOfRange { end, .. }) => {
                warn!(
                    runtime,
                    topic = MESSAGES_TOPIC,
                    partition = partition.1,
                    "{MESSAGES_TOPIC}-{} lost committed records: it ends at offset {end}, and MQTT \
                     subscribers have read up to {from}. Disconnecting them",
                    partition.1
                );
                position.set(end);
                hub.close_subscribers(ReasonCode::UNSPECIFIED_ERROR);
            }
            Err(ReadFailure::Unavailable) => runtime.sleep(RETRY_BACKOFF).await,
        }
        // The subscribers write before the next read.
        yield_now().await;
    }
}

/// Reads once for a lagging `session`, in the partition in which it lags most. Its queue is empty.
pub(crate) async fn catch_up<R: Runtime>(hub: &Hub<R>, session: &Session) {
    hub.runtime().mark("mqtt.catch-up");
    let cursor_of = |partition| session.queue.borrow().cursors.get(&partition).copied();
    let Some((partition, from)) = next_cursor(hub, session) else {
        return;
    };
    // Planted bug: the cursor is taken for the last delivered offset instead of the next one.
    let skipped = hub
        .runtime()
        .planted_bug("bug.catch-up-skips-record")
        .into();
    let read = hub
        .router
        .read(partition, from.plus(skipped), READ_BYTES, Duration::ZERO)
        .await;
    // Meanwhile the hub may have released the queue, or the tailer may have stopped.
    let tail = hub.tailer.position(partition);
    let Some(tail) = tail.filter(|_| cursor_of(partition) == Some(from)) else {
        return;
    };
    let next = match read {
        Ok(records) if records.end() > from => {
            let mut trie = SubscriptionTrie::default();
            for (filter, subscription) in &*session.subscriptions.borrow() {
                trie.insert(filter, session.id, Rc::clone(subscription));
            }
            deliver(hub, (partition, &records), tail, &trie, Reader::CatchUp)
        }
        Err(ReadFailure::OutOfRange { start, .. }) if from < start => {
            skip_deleted(hub, partition, from, start)
        }
        // A new leader or a follower may not know yet that these records are committed.
        Ok(_) | Err(_) => return hub.runtime().sleep(RETRY_BACKOFF).await,
    };
    let cursors = &mut session.queue.borrow_mut().cursors;
    match next < tail {
        true => cursors.insert(partition, next),
        false => cursors.remove(&partition),
    };
}

/// Drops the cursors that have no records to read, and returns the one that is furthest behind.
fn next_cursor<R: Runtime>(hub: &Hub<R>, session: &Session) -> Option<(PartitionKey, Offset)> {
    let lag = |partition, cursor: Offset| {
        let tail = hub.tailer.position(partition).unwrap_or(cursor);
        tail.0.saturating_sub(cursor.0)
    };
    let cursors = &mut session.queue.borrow_mut().cursors;
    cursors.retain(|partition, cursor| lag(*partition, *cursor) > 0);
    let all = cursors
        .iter()
        .map(|(partition, cursor)| (*partition, *cursor));
    all.max_by_key(|(partition, cursor)| lag(*partition, *cursor))
}

/// Dispatches the records below `limit`. Returns the offset at which to continue.
fn deliver<R: Runtime>(
    hub: &Hub<R>,
    (partition, records): (PartitionKey, &Records),
    limit: Offset,
    trie: &SubscriptionTrie<Rc<Subscription>>,
    reader: Reader,
) -> Offset {
    let frames = records.frames().take_while(|frame| frame.offset < limit);
    let dispatched = dispatch((partition, frames), trie, reader, &hub.memory);
    stats::add(
        &hub.frontend.stats.dropped_headers,
        dispatched.dropped_headers,
    );
    dispatched.stopped_at.unwrap_or(records.end()).min(limit)
}

/// Reports that the offsets `[from, start)` were deleted unread, and returns `start`.
fn skip_deleted<R: Runtime>(
    hub: &Hub<R>,
    partition: PartitionKey,
    from: Offset,
    start: Offset,
) -> Offset {
    let runtime = hub.runtime();
    runtime.mark("mqtt.deleted-unread");
    stats::add(&hub.frontend.stats.deleted_offsets, start.since(from));
    if hub.frontend.deleted_log.allows(runtime.mono()) {
        warn!(
            runtime,
            topic = MESSAGES_TOPIC,
            partition = partition.1,
            "offsets {from} to {start} of {MESSAGES_TOPIC}-{} were deleted before a slow MQTT \
             subscriber read them; raise retention.ms or retention.bytes",
            partition.1
        );
    }
    start
}
