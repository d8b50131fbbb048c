//! Copies retained records to `__mqtt_retained` and serves them, during one leader epoch.
//!
//! The copier appends only to its own replica, so the leader epoch fences it. A new leader replays
//! the log and resumes at the checkpoints; it may copy some records again, in their order.

mod gaps;
mod mirrored;
mod read_sizes;
mod requests;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::{LiveOffsets, ReadFailure, Records, Router, read_local};
use highwater_partition::{Ack, CleaningPause, Partition};
use highwater_record::StagedBatch;
use highwater_runtime::task::{Permit, Semaphore, oneshot, yield_now};
use highwater_runtime::{Lock, Runtime, WriteClass, interval, warn};
use highwater_types::{Knob, LeaderEpoch, Offset, TopicId, TopicIdPartition, plant};

use self::read_sizes::ReadSizes;
use super::expiry::Expiry;
use super::format::{RetainedBatches, RetainedRecord, Source};
use super::index::RetainedIndex;
use super::select::select;
use super::skip::{SkipRequests, report_blocked};
use super::usage::{Holding, RetainedLimits, RetainedUsage};
use crate::context::MqttContext;
use crate::mapping::topics;
use crate::mapping::{Message, source};

/// The size of one read from either log, unless [`ReadSizes`] raises it.
const READ_BYTES: Knob<u32> = Knob::new("mqtt.retained.read.bytes", 512 << 10);

/// A checkpoint is written after this many bytes without a retained record. It bounds what the next
/// leader reads again.
const CHECKPOINT_BYTES: Knob<usize> = Knob::new("mqtt.retained.checkpoint.bytes", 64 << 20);

/// A copy that keeps failing is logged at this interval.
const BLOCKED_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The leader of `__mqtt_retained` in one epoch.
pub(crate) struct RetainedCopier {
    broker: Arc<Broker>,
    replica: Arc<Partition>,
    epoch: LeaderEpoch,
    limits: RetainedLimits,
    state: Lock<State>,
    /// Held for each append, so that no newer message gets between a lookup and its tombstone.
    appending: Semaphore,
    /// Held while the log is scanned, so that only one task does that.
    scanning: Semaphore,
    pub(super) skips: SkipRequests,
}

#[derive(Default)]
struct State {
    index: RetainedIndex,
    /// The offset up to which `index` reflects the log.
    replayed: Offset,
    /// Whether `index` reflects everything that earlier leaders appended.
    is_loaded: bool,
    /// Held from the first attempt to load until `is_loaded`, or a cleared message could stay.
    pause: Option<CleaningPause>,
    /// The messages to load, from the scan until `is_loaded`.
    live: Option<LiveOffsets>,
    /// For each source partition that has a task, the offset below which all retained records are
    /// committed to the log and are in `index`.
    copied: BTreeMap<TopicIdPartition, Offset>,
    read_sizes: ReadSizes,
    /// Queries that wait for `copied` to advance. Dropping a sender wakes its query.
    waiters: Vec<oneshot::Sender<()>>,
}

impl RetainedCopier {
    /// Returns `None` unless this broker leads `__mqtt_retained`.
    pub(super) fn new(broker: &Arc<Broker>) -> Option<Arc<Self>> {
        let replica = Arc::clone(
            broker
                .catalog()
                .with_key(topics::retained_partition(broker)?)?,
        );
        let mut state = State::default();
        state.index.usage = RetainedUsage::new(broker.limit_monitor().memory());
        let copier = Self {
            broker: Arc::clone(broker),
            epoch: replica.epoch(),
            replica,
            limits: RetainedLimits::defaults(broker),
            state: Lock::new(state),
            appending: Semaphore::new(1),
            scanning: Semaphore::new(1),
            skips: SkipRequests::default(),
        };
        copier.is_current().then(|| Arc::new(copier))
    }

    /// Whether this broker still leads in the copier's epoch.
    pub(crate) fn is_current(&self) -> bool {
        let catalog = self.broker.catalog();
        let replica = catalog.with_key(self.replica.key());
        replica.is_some_and(|replica| Arc::ptr_eq(replica, &self.replica))
            && self.replica.is_leader()
            && self.replica.epoch() == self.epoch
            && !self.broker.is_stopping()
    }

    /// Starts a task for each source partition that has none.
    pub(super) fn follow_sources(self: &Arc<Self>, ctx: &Arc<MqttContext>, router: &Rc<Router>) {
        for (source, _) in super::sources(&self.broker) {
            self.state.lock().copied.entry(source).or_insert_with(|| {
                let task = Arc::clone(self).copy(Arc::clone(ctx), Rc::clone(router), source);
                self.broker.runtime().spawn("mqtt retained copier", task);
                Offset::ZERO
            });
        }
    }

    /// The number of retained messages, once they are loaded.
    pub(super) fn message_count(&self) -> Option<u64> {
        let state = self.state.lock();
        state.is_loaded.then(|| state.index.len() as u64)
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        self.broker.runtime()
    }

    /// Calls `read` under the lock. Returns `None` if the index is not loaded.
    pub(crate) fn read_index(&self, read: &mut dyn FnMut(&RetainedIndex)) -> Option<()> {
        let state = self.state.lock();
        state.is_loaded.then(|| read(&state.index))
    }

    /// Reads the batch at `offset` of `__mqtt_retained`.
    pub(crate) async fn read_batch(&self, offset: Offset) -> Option<Records> {
        read_local(&self.broker, &self.replica, offset, 1, Duration::ZERO).await
    }

    /// How far the partitions of `topics` are copied.
    pub(super) fn copied_offsets(&self, topics: &[TopicId]) -> Vec<(TopicIdPartition, Offset)> {
        let state = self.state.lock();
        let copied = state.copied.iter().map(|(key, offset)| (*key, *offset));
        copied
            .filter(|(key, _)| topics.contains(&key.topic))
            .collect()
    }

    /// Copies the retained records of `source` until the leader epoch ends or `source` is deleted.
    async fn copy(
        self: Arc<Self>,
        ctx: Arc<MqttContext>,
        router: Rc<Router>,
        source: TopicIdPartition,
    ) {
        let runtime = self.broker.runtime();
        while self.load().await.is_none() {
            if !self.is_current() {
                return;
            }
            runtime.sleep(interval::RETRY).await;
        }
        let mut from = self.state.lock().index.checkpoint(source);
        if from > Offset::ZERO {
            runtime.mark("mqtt.retained-resumed");
        }
        let (mut unchecked_bytes, mut report_at, mut fill_at) = (0, None, Duration::ZERO);
        let name = || Some(self.broker.catalog().with_id(source.topic)?.name.clone());
        while self.is_current()
            && let Some(topic) = name()
        {
            self.fill_gap(&router, source, &mut fill_at).await;
            self.set_copied(source, from);
            let end = self
                .copy_once((&ctx, &router), (source, from), &mut unchecked_bytes)
                .await;
            match end {
                Some(end) => from = end,
                // A smaller copy may still fit on a full disk.
                None => self.record_read(source, 0),
            }
            if let Some(skip) = self.skips.take(source, from, end.is_none()) {
                let (partition, offset) = (source.partition, skip.before);
                warn!(
                    runtime,
                    topic = &*topic,
                    partition = partition,
                    "an operator skipped the retained messages in offsets [{from}, {offset}) of \
                     {topic}-{partition}"
                );
                // Without room for the checkpoint, the skip still lets DeleteRecords free space.
                let copied = Source {
                    partition: source,
                    offset,
                };
                self.commit(RetainedBatches::default().finish(copied, false, runtime.wall_ms()))
                    .await;
                skip.respond(Some(from));
                (from, unchecked_bytes) = (offset, 0);
            } else if end.is_some() {
                report_at = None;
            } else if runtime.mono()
                >= *report_at.get_or_insert(runtime.mono() + BLOCKED_LOG_INTERVAL)
            {
                report_at = None;
                report_blocked(&router, (&topic, source), from).await;
            }
            yield_now().await;
        }
        self.record_read(source, 0);
    }

    fn record_read(&self, source: TopicIdPartition, len: usize) {
        self.state.lock().read_sizes.record(source, len);
    }

    /// Copies one read of `source`, and returns the next offset. Returns `None` after a backoff if
    /// that fails. `unchecked_bytes` counts what was read since the last checkpoint.
    async fn copy_once(
        &self,
        (ctx, router): (&MqttContext, &Router),
        (source, from): (TopicIdPartition, Offset),
        unchecked_bytes: &mut usize,
    ) -> Option<Offset> {
        let (runtime, mut round, mut is_truncated) = (self.runtime(), None, false);
        let mut turn = None;
        if self.limit(source) <= from {
            runtime.mark("mqtt.retained-at-boundary");
            runtime.sleep(interval::RETRY).await;
            return Some(from);
        }
        let memory_len = self.broker.settings().memory.budget.limit / 160;
        let bytes_max = self.state.lock().read_sizes.next(source, memory_len);
        let end = match source::read(router, source, from, bytes_max, interval::SLOW_TICK).await {
            Ok(records) => {
                self.record_read(source, records.stored_len());
                *unchecked_bytes += records.stored_len();
                let end = records.end().min(self.limit(source).max(from));
                round = select(ctx, source, &records, end, &|_, _| false);
                if round.is_some() && self.is_mirrored(source) {
                    drop(records);
                    let Some(selected) = self
                        .select_mirrored((ctx, router), source, from..end, bytes_max)
                        .await
                    else {
                        runtime.sleep(interval::RETRY).await;
                        return None;
                    };
                    (round, turn) = (selected.round, Some(selected.turn));
                    selected.end
                } else {
                    end
                }
            }
            // Retention deletes only records that are copied.
            Err(ReadFailure::OutOfRange { start, .. }) if from < start => start,
            Err(ReadFailure::OutOfRange { end, .. }) => {
                is_truncated = true;
                end
            }
            Err(ReadFailure::Unavailable) => {
                runtime.sleep(interval::RETRY).await;
                return None;
            }
        };
        // The next leader must not need this partition in order to copy those that wait for it.
        let checkpoint = self.state.lock().index.checkpoint(source);
        let has_boundary = self
            .broker
            .metadata()
            .state()
            .routing()
            .has_boundary(source, checkpoint, end);
        // Nor must it need the object store, because subscribers wait for the copy.
        let passes_tier = self
            .broker
            .tiers()
            .tier(source)
            .is_some_and(|it| checkpoint < it.log.end && it.log.end <= end);
        let is_due = has_boundary || passes_tier || *unchecked_bytes >= CHECKPOINT_BYTES.get();
        if round.is_some() || is_truncated || is_due {
            let copied = Source {
                partition: source,
                offset: end,
            };
            let round = round.unwrap_or_default();
            let batches = round.finish(copied, is_truncated, runtime.wall_ms());
            let turn = match turn {
                Some(turn) => turn,
                None => self.appending.acquire().await,
            };
            if self.commit_with(turn, batches).await.is_none() {
                runtime.sleep(10 * interval::RETRY).await;
                return None;
            }
            runtime.mark("mqtt.retained-copied");
            *unchecked_bytes = 0;
        }
        Some(end)
    }

    /// The offset below which `source` can be copied without overtaking an older message.
    fn limit(&self, source: TopicIdPartition) -> Offset {
        plant!("boundary-ignored-by-copier" => return Offset::MAX);
        let (metadata, state) = (self.broker.metadata().state(), self.state.lock());
        metadata.delivery_limit(source, |other| {
            Some(state.copied.get(&other).copied().unwrap_or(Offset::ZERO))
        })
    }

    /// Appends tombstones for the expired messages, until the leader epoch ends.
    pub(super) async fn delete_expired(self: Arc<Self>) {
        while self.is_current() {
            if self.delete_due().await.is_none() {
                self.runtime().sleep(interval::SLOW_TICK).await;
            }
        }
    }

    /// Returns `None` if no message was deleted.
    async fn delete_due(&self) -> Option<()> {
        let runtime = self.runtime();
        let mono_ms = runtime.mono().as_millis() as u64;
        self.load().await?;
        self.state.lock().index.usage.expire(mono_ms);
        if !self.state.lock().index.has_due(mono_ms) {
            return None;
        }
        let permit = self.appending.acquire().await;
        self.replay(Offset::ZERO, self.replica.offsets().end)
            .await?;
        let now_ms = self.broker.peer_clocks().deletion_time_ms();
        let expired = self.state.lock().index.expired(mono_ms, now_ms);
        if expired.is_empty() {
            return None;
        }
        runtime.mark("mqtt.retained-expired");
        self.commit_with(
            permit,
            RetainedBatches::tombstones(&expired, runtime.wall_ms()),
        )
        .await
    }

    fn set_copied(&self, source: TopicIdPartition, offset: Offset) {
        let mut state = self.state.lock();
        state.copied.insert(source, offset);
        state.waiters.clear();
    }

    /// Replays the log of the earlier leaders. Returns `None` if that is not possible yet.
    async fn load(&self) -> Option<()> {
        if !self.state.lock().is_loaded {
            let offsets = self
                .replica
                .leader_reader(Some(self.epoch))
                .watermarks()
                .ok()?
                .offsets;
            let pause = self.replica.pause_cleaning();
            self.state.lock().pause = Some(pause);
            self.scan(offsets.end).await?;
            self.replay(offsets.start, offsets.end).await?;
            let mut state = self.state.lock();
            (state.is_loaded, state.pause, state.live) = (true, None, None);
            self.broker.limit_monitor().memory().mark_loaded();
        }
        Some(())
    }

    /// Finds the live messages once. Returns `None` if the records below `end` are not committed.
    async fn scan(&self, end: Offset) -> Option<()> {
        if self.replica.offsets().high_watermark < end {
            let records = read_local(
                &self.broker,
                &self.replica,
                Offset(end.0 - 1),
                1,
                interval::SLOW_TICK,
            );
            records.await.filter(|records| records.end() >= end)?;
        }
        let _turn = self.scanning.acquire().await;
        let is_needed = |state: &State| !state.is_loaded && state.live.is_none();
        if is_needed(&self.state.lock()) {
            let live = LiveOffsets::scan(&self.broker, &self.replica).await;
            self.state.lock().live = Some(live);
        }
        Some(())
    }

    /// Appends `batches`, waits until they are committed, and adds them to the index. After `None`
    /// they may still be committed later.
    async fn commit(&self, batches: Vec<StagedBatch>) -> Option<()> {
        self.commit_with(self.appending.acquire().await, batches)
            .await
    }

    async fn commit_with(&self, permit: Permit, mut batches: Vec<StagedBatch>) -> Option<()> {
        let len: u64 = batches.iter().map(|it| it.len() as u64).sum();
        // Retention and DeleteRecords can free space only behind the copy.
        if !self.is_current() || !self.broker.disk_space().admits(WriteClass::Cleanup, len) {
            return None;
        }
        let count: u32 = batches.iter().map(|it| it.facts().record_count).sum();
        let now_ms = self.broker.runtime().wall_ms();
        let appended = self.replica.append_all(&mut batches, now_ms).ok()?;
        let (base, ack) = (appended.base_offset, appended.ack);
        drop((batches, permit));
        if let Ack::Wait(ack) = ack {
            ack.await.ok()?.ok()?;
        }
        self.replay(Offset::ZERO, base.plus(count.into())).await
    }

    /// Applies the log from `start` up to `end` to the index. Several tasks may do so at once.
    /// Returns `None` if these records are not committed or cannot be read.
    async fn replay(&self, start: Offset, end: Offset) -> Option<()> {
        loop {
            let from = self.state.lock().replayed.max(start);
            if from >= end {
                return Some(());
            }
            let records = read_local(
                &self.broker,
                &self.replica,
                from,
                READ_BYTES.get(),
                interval::SLOW_TICK,
            )
            .await;
            let records = records.filter(|records| records.end() > from)?;
            self.apply(&records);
            drop(records);
            yield_now().await;
        }
    }

    fn apply(&self, records: &Records) {
        let (mono_ms, wall_ms) = (
            self.runtime().mono().as_millis() as u64,
            self.runtime().wall_ms(),
        );
        let state = &mut *self.state.lock();
        for frame in records.frames().filter(|it| it.offset >= state.replayed) {
            if let Some(record) = RetainedRecord::decode(&frame) {
                let is_replaced = |live: &LiveOffsets| !live.contains(frame.offset);
                if matches!(record, RetainedRecord::Set(..))
                    && state.live.as_ref().is_some_and(is_replaced)
                {
                    continue;
                }
                let expiry_ms = frame.mqtt().and_then(|it| it.expiry_ms);
                let expiry = expiry_ms.map(|at| {
                    // The index compares the deadline with the present clock.
                    let step_ms =
                        wall_ms.saturating_sub(self.broker.peer_clocks().time_for(frame.timestamp));
                    let times = (
                        frame.timestamp.saturating_add(step_ms),
                        at.saturating_add(step_ms),
                    );
                    Expiry::new(times, mono_ms, wall_ms)
                });
                let holding = Message::from_record(&frame).as_ref().map(Holding::of);
                plant!("retained-usage-not-loaded" => let holding = holding.filter(|_| state.is_loaded));
                state.index.apply(frame.offset, record, expiry, holding);
                self.note_mirrored(&mut state.index, record, &frame);
            }
        }
        state.replayed = state.replayed.max(records.end());
    }
}
