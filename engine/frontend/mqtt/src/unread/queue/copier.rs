//! The task of the leader of `__mqtt_queued`: copies what is asked for, and removes what is not needed.

mod cleanup;
mod estimate;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_broker::access::{ReadFailure, Records, Router};
use highwater_runtime::task::{timeout, yield_now};
use highwater_runtime::{Gauge, LogLimiter, Runtime, interval, warn};
use highwater_types::{MemoryKind, MqttLosses, Offset, TopicIdPartition};

use super::format::QueuedRecord;
use super::leader::QueueLeader;
use super::limits::{Limits, Usage};
use super::readers::Readers;
use super::review::Effort;
use super::selection::{AwaitsBridge, Offered, Selection};
use crate::context::stats;
use crate::delivery::filtered;
use crate::delivery::tailer::READ_BYTES;
use crate::mapping::has_expired;
use crate::mapping::offsets::StartOffsets;
use crate::mapping::source::{self, RecordMapper};
use crate::peer::{CopyProgress, SourceRange};
use crate::store::deletion::SessionDeletion;
use crate::unread::reader::{Freshness, name_of};
use crate::unread::report_losses;

/// The copies are committed once they have the size of this many reads, or after [`COMMIT_INTERVAL`].
const READS_PER_COMMIT: usize = 16;
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// With more filters, the log is read without the key index.
const INDEXED_FILTERS_MAX: usize = 1_024;
/// The selection yields after it has compared this many subscriptions.
const TURN_STEPS: usize = 8_192;
/// The blocks are reviewed at the first interval after a change, and then ever more rarely.
const REVIEW_INTERVAL: Range<Duration> = Duration::from_secs(5)..Duration::from_secs(600);
/// Listing the readers takes at most this part of the time: for copies, and for reviews alone.
const COPY_PAUSE_FACTOR: u32 = 4;
const REVIEW_PAUSE_FACTOR: u32 = 50;

/// One round: it lists the readers, reviews the blocks, and makes the requested copies.
struct Round<'a> {
    leader: &'a QueueLeader,
    sessions: SessionDeletion<'a>,
    wanted: &'a BTreeMap<TopicIdPartition, SourceRange>,
    /// How long the last list of the readers took.
    list_time: Duration,
    /// The size of the last list.
    memory: Gauge,
    log: &'a LogLimiter,
}

/// Why a copy has paused.
enum Paused {
    /// It has reached the end of the request, or a record for a bridge without room.
    Done,
    /// The sessions hold too much.
    OverLimit,
}

impl QueueLeader {
    /// Runs until the leader epoch ends.
    pub(crate) async fn run(self: Arc<Self>, sessions: SessionDeletion<'_>) {
        let (runtime, log) = (self.broker().runtime(), LogLimiter::default());
        let (mut reviewed_at, mut review_pause) = (Duration::ZERO, Duration::ZERO);
        let mut shortest_pause = REVIEW_INTERVAL.start;
        while self.is_current() {
            drop(self.woken.take());
            if self.has_changed.swap(false, Ordering::SeqCst) {
                review_pause = review_pause.min(shortest_pause);
            }
            let (wanted, waiters) = {
                let copies = &mut *self.copies.lock();
                (
                    std::mem::take(&mut copies.wanted),
                    std::mem::take(&mut copies.waiters),
                )
            };
            let review_in = (reviewed_at + review_pause).saturating_sub(runtime.mono());
            if wanted.is_empty() && !review_in.is_zero() {
                timeout(runtime, review_in, self.woken.notified()).await;
                continue;
            }
            let mut round = Round {
                leader: &self,
                sessions,
                wanted: &wanted,
                list_time: Duration::ZERO,
                memory: self
                    .broker()
                    .limit_monitor()
                    .memory()
                    .gauge(MemoryKind::LargeRequest),
                log: &log,
            };
            let is_done = round.run().await.is_some();
            let list_time = round.list_time;
            drop((round, waiters));
            if !is_done {
                runtime.sleep(interval::TICK).await;
                continue;
            }
            shortest_pause =
                (list_time * REVIEW_PAUSE_FACTOR).clamp(REVIEW_INTERVAL.start, REVIEW_INTERVAL.end);
            let next_pause = if wanted.is_empty() {
                2 * review_pause
            } else {
                Duration::ZERO
            };
            (reviewed_at, review_pause) = (
                runtime.mono(),
                next_pause.clamp(shortest_pause, REVIEW_INTERVAL.end),
            );
            runtime
                .sleep((list_time * COPY_PAUSE_FACTOR).min(REVIEW_INTERVAL.start))
                .await;
        }
        self.ctx.stats.largest_at_risk.store(0, Ordering::Relaxed);
        self.ctx.stats.unread_kept_bytes.store(0, Ordering::Relaxed);
    }
}

impl Round<'_> {
    fn router(&self) -> &Router {
        self.sessions.router
    }

    fn runtime(&self) -> &Runtime {
        self.leader.broker().runtime()
    }

    /// After `None`, retry with a backoff.
    async fn run(&mut self) -> Option<()> {
        self.leader.commit(Vec::new()).await?;
        self.remove_lost().await?;
        if self.wanted.is_empty() && self.leader.index.lock().bytes() == 0 {
            return Some(());
        }
        let mut readers = self.list().await?;
        self.review(&readers, Effort::Amortized).await?;
        self.make_room(&mut readers).await?;
        let mut result = Some(());
        for source in self.wanted.values() {
            // An unavailable partition must not hold up the others.
            result = result.and(self.copy(&mut readers, *source).await);
        }
        self.report_at_risk(&readers);
        result
    }

    /// Lists the readers of the blocks and of the requested offsets. Those were committed before this
    /// call, so a subscription that the list lacks need not get them.
    async fn list(&mut self) -> Option<Readers> {
        let mut ends =
            StartOffsets::from_iter(self.wanted.values().map(|it| (it.partition, it.end)));
        ends.raise(
            (self.leader.index.lock().partitions())
                .filter_map(|(key, it)| Some((key, it.blocks.last_key_value()?.0.plus(1)))),
        );
        let freshness = if self.wanted.is_empty() {
            Freshness::MayBeStale
        } else {
            Freshness::Current
        };
        let began = self.runtime().mono();
        let readers = Readers::list(&self.leader.ctx, self.router(), &ends, freshness).await?;
        self.list_time = self.runtime().mono() - began;
        self.memory.set(readers.memory_len());
        Some(readers)
    }

    async fn copy(&mut self, readers: &mut Readers, source: SourceRange) -> Option<()> {
        let partition = source.partition;
        // Without the topic's history, the list has none of its readers.
        self.leader
            .broker()
            .metadata()
            .state()
            .topic_history(partition.topic)?;
        if readers.first_awaited(partition) >= source.end {
            self.set_progress(partition, source.end, false);
            return Some(());
        }
        let end = source
            .end
            .min(self.router().committed_end(partition).await?);
        while let Paused::OverLimit = self
            .copy_some(readers, SourceRange { end, ..source })
            .await?
        {
            self.make_room(readers).await?;
        }
        Some(())
    }

    /// Continues the copy of `source`.
    async fn copy_some(&self, readers: &Readers, source: SourceRange) -> Option<Paused> {
        let (partition, read_bytes) = (source.partition, READ_BYTES.get() as usize);
        let known = self
            .leader
            .index
            .lock()
            .get(partition)
            .map(|it| it.copied.clone());
        let known = known.filter(|copied| copied.end >= source.start);
        let mut copied = known.unwrap_or(source.start..source.start);
        let mut usage = self.usage(readers);
        let limits = self.limits(usage);
        let bridge_room = limits.bridges.saturating_sub(usage.bridges);
        let mut selection = Selection::new(readers, partition, read_bytes, bridge_room);
        let (mut from, mut commit_at) = (copied.end, self.runtime().mono() + COMMIT_INTERVAL);
        loop {
            from = from.max(readers.first_awaited(partition).min(source.end));
            let mut awaits_bridge = false;
            if from < source.end {
                match self.read(readers, partition, from..source.end).await {
                    Ok(records) if records.end() > from => {
                        let end = records.end().min(source.end);
                        let stopped = self
                            .select(&mut selection, partition, &records, from..end)
                            .await;
                        (from, awaits_bridge) = (stopped.unwrap_or(end), stopped.is_some());
                    }
                    // Another limit or DeleteRecords came first.
                    Err(ReadFailure::OutOfRange { start, .. }) if from < start => {
                        from = start.min(source.end);
                        copied.start = from;
                    }
                    Ok(_) | Err(_) => return self.on_unreadable(partition, from),
                }
            }
            let is_done = from >= source.end || awaits_bridge;
            if is_done
                || selection.len() >= READS_PER_COMMIT * read_bytes
                || self.runtime().mono() >= commit_at
            {
                // A bound for the usage, so that it is rarely counted.
                usage.sessions += selection.len() as u64;
                if from > copied.end {
                    copied.end = from;
                    self.commit(readers, &mut selection, partition, &copied)
                        .await?;
                }
                self.set_progress(partition, from, awaits_bridge);
                commit_at = self.runtime().mono() + COMMIT_INTERVAL;
                usage.memory_len = self.leader.index.lock().memory_len();
                if limits.excess(usage) > 0 && self.excess(readers) > 0 && self.has_largest(readers)
                {
                    return Some(Paused::OverLimit);
                }
            }
            if is_done {
                return Some(Paused::Done);
            }
            yield_now().await;
        }
    }

    /// Reads at least the records at the start of `offsets` that a reader may wait for.
    async fn read(
        &self,
        readers: &Readers,
        partition: TopicIdPartition,
        offsets: Range<Offset>,
    ) -> Result<Records, ReadFailure> {
        let from = offsets.start;
        // No filter need match a referenced message.
        let referenced = readers.references(partition, offsets.clone()).next();
        let end = referenced.map_or(offsets.end, |(offset, _)| offset);
        if end == from || readers.filters().len() > INDEXED_FILTERS_MAX {
            return source::read(
                self.router(),
                partition,
                from,
                READ_BYTES.get(),
                Duration::ZERO,
            )
            .await;
        }
        let filters = Vec::from_iter(readers.filters().map(|(filter, _)| filter));
        filtered::read(self.router(), partition, from..end, &filters).await
    }

    /// Offers the messages of `records` among `offsets`. Returns the offset at which that has stopped
    /// for a bridge.
    async fn select(
        &self,
        selection: &mut Selection<'_>,
        partition: TopicIdPartition,
        records: &Records,
        offsets: Range<Offset>,
    ) -> Option<Offset> {
        let broker = self.leader.broker();
        let frames = records
            .frames_with_bytes()
            .filter(|(frame, _)| offsets.contains(&frame.offset));
        // The records may be a view of a segment file, which must not be kept across a yield.
        let stored = Vec::from_iter(frames.map(|(_, bytes)| bytes)).concat();
        let records = Records::from_frames(stored.into(), offsets);
        let mut stored = records.frames_with_bytes();
        let (mut mapper, mut steps) = (RecordMapper::new(broker, partition), 0);
        for (offset, message) in mapper.messages(records.frames()) {
            let found = stored.find(|(frame, _)| frame.offset == offset);
            let offered = Offered {
                offset,
                message,
                frame: found
                    .expect("the messages are in the order of their frames")
                    .1,
                has_expired: has_expired(broker, &message),
            };
            match selection.offer(&offered) {
                Ok(compared) => steps += compared,
                Err(AwaitsBridge) => return Some(offset),
            }
            if steps >= TURN_STEPS {
                steps = 0;
                yield_now().await;
            }
        }
        None
    }

    /// Commits the selected blocks, and that the offsets `copied` are done.
    async fn commit(
        &self,
        readers: &Readers,
        selection: &mut Selection<'_>,
        partition: TopicIdPartition,
        copied: &Range<Offset>,
    ) -> Option<()> {
        let mut losses = MqttLosses::default();
        for (reader, count) in std::mem::take(&mut selection.dropped) {
            losses.deleted.count += count;
            losses.deleted.name(&name_of(&readers.all[reader].0));
        }
        report_losses(self.leader.broker(), &losses).await?;
        stats::add(&self.leader.ctx.stats.unread_deleted, losses.deleted.count);
        let copied_to =
            |end: Offset| QueuedRecord::Copied(partition, Some(copied.start.min(end)..end));
        // A crash can keep any prefix of the batches, and the next leader must not copy a block again.
        let blocks = selection.take_blocks().into_iter();
        let mut batches = Vec::from_iter(blocks.map(|(last, block)| {
            vec![
                QueuedRecord::Block(partition, last, Some(block)),
                copied_to(last.plus(1)),
            ]
        }));
        if !batches.is_empty() {
            self.runtime().mark("mqtt.queued");
        }
        batches.push(vec![copied_to(copied.end)]);
        self.leader.commit(batches).await
    }

    fn set_progress(&self, partition: TopicIdPartition, end: Offset, awaits_bridge: bool) {
        if awaits_bridge {
            self.runtime().mark("mqtt.log-kept-for-bridge");
        }
        let progress = CopyProgress {
            partition,
            end,
            awaits_bridge,
        };
        self.leader
            .copies
            .lock()
            .progress
            .insert(partition, progress);
    }

    fn on_unreadable(&self, partition: TopicIdPartition, offset: Offset) -> Option<Paused> {
        let (runtime, state) = (self.runtime(), self.leader.broker().metadata().state());
        if self.log.allows(runtime.mono()) {
            let name = state.partition_name(partition);
            warn!(
                runtime,
                "cannot read {name} at offset {offset} to copy its unread MQTT messages, so retention \
                 waits. If the records are corrupt, delete them with `highwater topic delete-records`"
            );
        }
        None
    }

    fn limits(&self, usage: Usage) -> Limits {
        Limits::of(self.leader.broker(), self.leader.replica.key(), usage)
    }
}
