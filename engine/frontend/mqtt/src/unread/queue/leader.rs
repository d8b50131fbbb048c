//! The log and the index of `__mqtt_queued` during one leader epoch, and the requests that they serve.
//!
//! The leader appends only to its own replica, so the leader epoch fences it. The index has only
//! committed records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use highwater_broker::Broker;
use highwater_broker::access::{Records, read_local};
use highwater_partition::{Ack, Partition, ReadySet};
use highwater_protocol_peer::Response;
use highwater_record::crc;
use highwater_runtime::task::{Semaphore, oneshot, timeout, yield_now};
use highwater_runtime::{Charge, Lock, Table, WriteClass, interval};
use highwater_types::{LeaderEpoch, MemoryKind, Offset, Principal, TopicIdPartition};

use super::format::{Block, QueuedRecord, batch_of};
use super::index::QueueIndex;
use super::unavailable;
use crate::context::MqttContext;
use crate::mapping::topics;
use crate::peer::{
    CopyProgress, CopyUnread, DeleteQueued, FilteredRecords, QueuedRecords, ReadQueued, SourceRange,
};

const REPLAY_BYTES: u32 = 1 << 20;
/// A request for a copy gets the progress so far after this long.
const COPY_WAIT: Duration = Duration::from_secs(2);

/// The leader of `__mqtt_queued` in one epoch.
pub(crate) struct QueueLeader {
    pub(super) ctx: Arc<MqttContext>,
    pub(super) replica: Arc<Partition>,
    epoch: LeaderEpoch,
    pub(super) index: Lock<QueueIndex>,
    /// The offset up to which `index` reflects the log. It changes under `appending`.
    replayed: Lock<Offset>,
    /// Whether `index` reflects everything that earlier leaders appended.
    is_loaded: AtomicBool,
    appending: Semaphore,
    pub(super) copies: Lock<RequestedCopies>,
    /// Whether copies were read or made void since the last review.
    pub(super) has_changed: AtomicBool,
    pub(super) woken: Arc<ReadySet>,
    memory: Lock<Charge>,
}

/// The exchange between the requests for copies and the task that makes them.
#[derive(Default)]
pub(super) struct RequestedCopies {
    /// What the next round copies.
    pub(super) wanted: BTreeMap<TopicIdPartition, SourceRange>,
    /// The next round drops these senders when it ends.
    pub(super) waiters: Vec<oneshot::Sender<()>>,
    pub(super) progress: BTreeMap<TopicIdPartition, CopyProgress>,
}

impl QueueLeader {
    /// Returns `None` unless this broker leads `__mqtt_queued`.
    pub(super) fn new(ctx: &Arc<MqttContext>) -> Option<Arc<Self>> {
        let broker = &ctx.broker;
        let key = topics::queued_partition(broker)?;
        let replica = Arc::clone(broker.catalog().with_key(key).filter(|it| it.is_leader())?);
        let table = Table::new(MemoryKind::MqttQueueIndex, broker.limit_monitor());
        Some(Arc::new(Self {
            ctx: Arc::clone(ctx),
            epoch: replica.epoch(),
            replica,
            index: Lock::default(),
            replayed: Lock::default(),
            is_loaded: AtomicBool::new(false),
            appending: Semaphore::new(1),
            copies: Lock::default(),
            has_changed: AtomicBool::new(false),
            woken: ReadySet::new(),
            memory: Lock::new(table.charge(&Principal::cluster(), 0)),
        }))
    }

    pub(super) fn broker(&self) -> &Arc<Broker> {
        &self.ctx.broker
    }

    /// Whether this broker still leads in the same epoch.
    pub(super) fn is_current(&self) -> bool {
        let catalog = self.broker().catalog();
        let replica = catalog.with_key(self.replica.key());
        replica.is_some_and(|replica| Arc::ptr_eq(replica, &self.replica))
            && self.replica.is_leader()
            && self.replica.epoch() == self.epoch
            && !self.broker().is_stopping()
    }

    /// Whether the controller confirms that no other broker leads.
    pub(super) async fn is_confirmed(&self) -> bool {
        self.broker().confirm_leadership(self.replica.key()).await && self.is_current()
    }

    pub(super) fn wake(&self) {
        self.woken.notify(self.replica.key());
    }

    /// Handles [`CopyUnread`].
    pub(crate) async fn handle_copy(&self, sources: &[SourceRange]) -> Response<CopyUnread> {
        let (sender, round_ended) = oneshot::channel();
        {
            let mut copies = self.copies.lock();
            copies
                .wanted
                .extend(sources.iter().map(|source| (source.partition, *source)));
            copies.waiters.retain(|waiter| !waiter.is_canceled());
            copies.waiters.push(sender);
        }
        self.wake();
        timeout(self.broker().runtime(), COPY_WAIT, round_ended).await;
        let copies = self.copies.lock();
        let progress = sources
            .iter()
            .filter_map(|source| copies.progress.get(&source.partition));
        Ok(progress.copied().collect())
    }

    /// Handles [`ReadQueued`].
    pub(crate) async fn handle_read(&self, request: &ReadQueued) -> Response<ReadQueued> {
        let SourceRange {
            partition,
            start,
            end,
        } = request.source;
        if !self.is_loaded.load(Ordering::SeqCst) || !self.is_current() {
            return Err(unavailable());
        }
        let lookup = self
            .index
            .lock()
            .find(partition, start..end, request.filters.as_deref());
        // A successor may have copied more.
        if lookup.offsets.end > lookup.complete.end && !self.is_confirmed().await {
            return Err(unavailable());
        }
        let mut frames = BytesMut::new();
        if let Some(location) = lookup.location {
            // If compaction has removed the block, the retry finds the one that replaced it.
            let block = self.read_block(location).await.ok_or_else(unavailable)?;
            let records = Records::from_frames(block.frames, lookup.offsets.clone());
            for (frame, bytes) in records.frames_with_bytes() {
                if lookup.offsets.contains(&frame.offset) {
                    frames.extend_from_slice(bytes);
                }
            }
            self.set_changed();
        }
        Ok(QueuedRecords {
            records: FilteredRecords {
                crc: crc::crc32c(&frames),
                frames: frames.freeze(),
                end: lookup.offsets.end,
            },
            copied: (lookup.complete.start, lookup.complete.end),
        })
    }

    /// Handles [`DeleteQueued`]. The next review removes the blocks.
    pub(crate) async fn handle_delete(
        &self,
        partition: TopicIdPartition,
        end: Offset,
    ) -> Response<DeleteQueued> {
        let raised = |index: &QueueIndex| {
            let known = index.get(partition).map(|copies| copies.deleted_below);
            let record = QueuedRecord::Deleted(partition, Some(end));
            Vec::from_iter((known.unwrap_or_default() < end).then(|| vec![record]))
        };
        self.commit_with(raised).await.ok_or_else(unavailable)?;
        self.set_changed();
        Ok(())
    }

    fn set_changed(&self) {
        if !self.has_changed.swap(true, Ordering::SeqCst) {
            self.wake();
        }
    }

    /// Reads the block at `location` of the log.
    pub(super) async fn read_block(&self, location: Offset) -> Option<Block> {
        let records = read_local(self.broker(), &self.replica, location, 1, Duration::ZERO).await?;
        match QueuedRecord::decode(&records.frame_at(location)?.0)? {
            QueuedRecord::Block(_, _, block) => block,
            QueuedRecord::Copied(..) | QueuedRecord::Deleted(..) => None,
        }
    }

    /// Appends each of `batches` atomically, and applies them once they are committed. After `None`
    /// they may still be committed later. Without batches, it only brings the index up to date.
    pub(super) async fn commit(&self, batches: Vec<Vec<QueuedRecord>>) -> Option<()> {
        self.commit_with(|_| batches).await
    }

    async fn commit_with(
        &self,
        batches: impl FnOnce(&QueueIndex) -> Vec<Vec<QueuedRecord>>,
    ) -> Option<()> {
        let _turn = self.appending.acquire().await;
        self.replay().await?;
        let (broker, batches) = (self.broker(), batches(&self.index.lock()));
        if batches.is_empty() {
            return Some(());
        }
        let now_ms = broker.runtime().wall_ms();
        let mut batches = Vec::from_iter(
            batches
                .into_iter()
                .map(|records| batch_of(&records, now_ms)),
        );
        let len: usize = batches.iter().map(|batch| batch.len()).sum();
        // Retention can free space only behind the copy.
        if !self.is_current() || !broker.disk_space().admits(WriteClass::Cleanup, len as u64) {
            return None;
        }
        broker.disk_space().record_append(len);
        let appended = self.replica.append_all(&mut batches, now_ms).ok()?;
        drop(batches);
        if let Ack::Wait(ack) = appended.ack {
            ack.await.ok()?.ok()?;
        }
        self.replay().await
    }

    /// Applies the log up to its end. Returns `None` if that is not committed or cannot be read.
    async fn replay(&self) -> Option<()> {
        let watermarks = self.replica.leader_reader(Some(self.epoch)).watermarks();
        let offsets = watermarks.ok()?.offsets;
        // Compaction could otherwise remove the tombstone of a block that is applied already.
        let _pause = self.replica.pause_cleaning();
        loop {
            let from = (*self.replayed.lock()).max(offsets.start);
            if from >= offsets.end {
                self.is_loaded.store(true, Ordering::SeqCst);
                return Some(());
            }
            let read = read_local(
                self.broker(),
                &self.replica,
                from,
                REPLAY_BYTES,
                interval::SLOW_TICK,
            );
            let records = read
                .await
                .filter(|records| records.end() > from && self.is_current())?;
            {
                let mut index = self.index.lock();
                for frame in records.frames() {
                    if let Some(record) = QueuedRecord::decode(&frame) {
                        index.apply(frame.offset, record);
                    }
                }
                self.memory.lock().resize(index.memory_len());
                let gauge = &self.ctx.stats.unread_kept_bytes;
                gauge.store(index.bytes(), Ordering::Relaxed);
            }
            *self.replayed.lock() = records.end();
            drop(records);
            yield_now().await;
        }
    }
}
