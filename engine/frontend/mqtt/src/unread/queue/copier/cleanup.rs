//! Removes the copies that no reader waits for, and ends the sessions that wait for too many.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use highwater_broker::access::{self, ReadFailure, Records};
use highwater_runtime::task::yield_now;
use highwater_runtime::warn;
use highwater_types::{MqttLosses, Offset, SessionKey, TopicIdPartition};

use super::Round;
use crate::context::stats;
use crate::unread::queue::format::{Block, QueuedRecord, Summary};
use crate::unread::queue::holdings::Holdings;
use crate::unread::queue::index::Copies;
use crate::unread::queue::limits::Usage;
use crate::unread::queue::readers::Readers;
use crate::unread::queue::review::{Effort, Positions, Verdict};
use crate::unread::queue::selection::Selection;
use crate::unread::reader::{ReaderKind, name_of};
use crate::unread::report_losses;

/// A review judges and removes this many blocks at a time.
const REVIEWED_BLOCKS_MAX: usize = 1_024;
/// How many sessions are ended concurrently.
const ENDINGS_MAX: usize = 64;
/// Compaction is requested once this many bytes of copies are removed. Their tombstones are too small to
/// make it due.
const CLEANING_BYTES_MIN: u64 = 1 << 20;

impl Round<'_> {
    /// Removes the copies from deleted topics, and those of offsets that their partition has lost. New
    /// records get those offsets after a restore or an unclean election.
    pub(super) async fn remove_lost(&self) -> Option<()> {
        let index = &self.leader.index;
        let ends = Vec::from_iter(
            index
                .lock()
                .partitions()
                .map(|(key, it)| (key, it.copied.end.max(it.deleted_below))),
        );
        for (partition, known_end) in ends {
            let exists = self
                .leader
                .broker()
                .metadata()
                .state()
                .topic_by_id(partition.topic)
                .is_some();
            let end = if !exists {
                Offset::ZERO
            } else if self.may_have_lost(partition, known_end)
                && let Err(ReadFailure::OutOfRange { end, .. }) = self
                    .router()
                    .read(partition, known_end, 1, Duration::ZERO)
                    .await
                && end < known_end
            {
                end
            } else {
                continue;
            };
            self.runtime().mark("mqtt.queued-truncated");
            self.truncate(partition, end).await?;
        }
        Some(())
    }

    /// Spares a round most reads: a leader that asks for a copy of later offsets has the earlier ones.
    fn may_have_lost(&self, partition: TopicIdPartition, end: Offset) -> bool {
        self.wanted.is_empty()
            || self
                .wanted
                .get(&partition)
                .is_some_and(|source| source.start < end)
    }

    /// Removes the copies of `partition` from the offset `end` on.
    async fn truncate(&self, partition: TopicIdPartition, end: Offset) -> Option<()> {
        let state = |copies: &Copies| {
            let lost = copies
                .blocks
                .range(end..)
                .map(|(last, it)| (*last, it.location, it.summary.first));
            (
                Vec::from_iter(lost),
                copies.copied.clone(),
                copies.deleted_below,
            )
        };
        let (lost, copied, deleted_below) = self.leader.index.lock().get(partition).map(state)?;
        for (last, location, first) in lost {
            let mut records = vec![QueuedRecord::Block(partition, last, None)];
            if first < end {
                let Block { summary, frames } = self.leader.read_block(location).await?;
                let all = Records::from_frames(frames, first..end);
                let kept = Vec::from_iter(
                    all.frames_with_bytes()
                        .filter(|(frame, _)| frame.offset < end),
                );
                let frames = Vec::from_iter(kept.iter().map(|(_, bytes)| *bytes)).concat();
                let summary = Summary {
                    message_count: kept.len() as u32,
                    len: frames.len() as u32,
                    ..summary
                };
                let block = Block {
                    summary,
                    frames: frames.into(),
                };
                records.push(QueuedRecord::Block(
                    partition,
                    kept.last()?.0.offset,
                    Some(block),
                ));
            }
            self.leader.commit(vec![records]).await?;
        }
        let is_left = end > Offset::ZERO;
        let records = vec![
            QueuedRecord::Copied(
                partition,
                is_left.then(|| copied.start.min(end)..copied.end.min(end)),
            ),
            QueuedRecord::Deleted(partition, is_left.then(|| deleted_below.min(end))),
        ];
        self.leader.copies.lock().progress.remove(&partition);
        self.leader.commit(vec![records]).await
    }

    /// Removes and rewrites the blocks that `readers` no longer need in full.
    pub(super) async fn review(&self, readers: &Readers, effort: Effort) -> Option<()> {
        let index = &self.leader.index;
        let before = index.lock().bytes();
        let with_blocks = Vec::from_iter(
            index
                .lock()
                .partitions()
                .filter(|(_, it)| !it.blocks.is_empty())
                .map(|(key, _)| key),
        );
        for partition in with_blocks {
            self.remove_old(readers, partition).await?;
            let (positions, mut from) = (Positions::new(readers, partition), Offset::ZERO);
            while let Some(next) = self
                .review_some((readers, &positions), partition, from, effort)
                .await?
            {
                from = next;
                yield_now().await;
            }
        }
        if before.saturating_sub(index.lock().bytes()) >= CLEANING_BYTES_MIN {
            self.leader
                .broker()
                .retention_budget()
                .request_cleaning(&self.leader.replica);
        }
        Some(())
    }

    /// Reviews the first blocks from the offset `from` on. Returns where to continue, if there are any.
    async fn review_some(
        &self,
        (readers, positions): (&Readers, &Positions<'_>),
        partition: TopicIdPartition,
        from: Offset,
        effort: Effort,
    ) -> Option<Option<Offset>> {
        let clocks = self.leader.broker().peer_clocks();
        let judge = |copies: &Copies| {
            let blocks = copies.blocks.range(from..).take(REVIEWED_BLOCKS_MAX);
            let verdicts = blocks.map(|(last, entry)| {
                let summary = &entry.summary;
                let has_expired = summary
                    .expiry_ms
                    .is_some_and(|at| at < clocks.time_for(summary.newest_ms));
                let verdict = match positions.verdict(*last, summary, effort) {
                    _ if *last < copies.deleted_below => Verdict::Remove,
                    Verdict::Keep if has_expired || summary.first < copies.deleted_below => {
                        Verdict::Rewrite
                    }
                    verdict => verdict,
                };
                (*last, entry.location, verdict)
            });
            (Vec::from_iter(verdicts), copies.deleted_below)
        };
        let (verdicts, deleted_below) = self
            .leader
            .index
            .lock()
            .get(partition)
            .map(judge)
            .unwrap_or_default();
        let mut removed = Vec::new();
        for &(last, location, verdict) in &verdicts {
            match verdict {
                Verdict::Keep => {}
                Verdict::Remove => removed.push(QueuedRecord::Block(partition, last, None)),
                Verdict::Rewrite => {
                    self.rewrite(readers, partition, location, deleted_below..last.plus(1))
                        .await?
                }
            }
        }
        if !removed.is_empty() {
            self.runtime().mark("mqtt.queued-removed");
            self.leader.commit(vec![removed]).await?;
        }
        Some(verdicts.last().map(|(last, ..)| last.plus(1)))
    }

    /// Keeps only the messages among `offsets` that still wait, of the block at `location`. The block ends
    /// with `offsets`.
    async fn rewrite(
        &self,
        readers: &Readers,
        partition: TopicIdPartition,
        location: Offset,
        offsets: Range<Offset>,
    ) -> Option<()> {
        let (old, last) = (
            self.leader.read_block(location).await?,
            Offset(offsets.end.0 - 1),
        );
        let records = Records::from_frames(old.frames, offsets.clone());
        let mut selection = Selection::new(readers, partition, usize::MAX, u64::MAX);
        self.select(&mut selection, partition, &records, offsets)
            .await;
        let new = selection.take_blocks().pop();
        if new
            .as_ref()
            .is_some_and(|(_, block)| block.summary == old.summary)
        {
            return Some(());
        }
        self.runtime().mark("mqtt.queued-rewritten");
        let mut records = vec![QueuedRecord::Block(partition, last, None)];
        records.extend(new.map(|(last, block)| QueuedRecord::Block(partition, last, Some(block))));
        self.leader.commit(vec![records]).await
    }

    /// Removes the first blocks of `partition`, if they exceed a `retention.ms` that the operator has set.
    async fn remove_old(&self, readers: &Readers, partition: TopicIdPartition) -> Option<()> {
        let broker = self.leader.broker();
        let Some(is_old) = access::exceeds_set_age(broker, partition) else {
            return Some(());
        };
        let (mut holdings, mut losses) = (Holdings::new(readers), MqttLosses::default());
        let mut end = None;
        if let Some(copies) = self.leader.index.lock().get(partition) {
            let blocks = copies
                .blocks
                .range(copies.deleted_below..)
                .map(|(last, it)| (*last, &it.summary));
            let old = Vec::from_iter(blocks.take_while(|(_, summary)| is_old(summary.newest_ms)));
            end = old.last().map(|(last, _)| last.plus(1));
            let positions = Positions::new(readers, partition);
            losses.deleted.count = (old.iter())
                .map(
                    |(last, summary)| match positions.verdict(*last, summary, Effort::Full) {
                        Verdict::Keep => u64::from(summary.message_count),
                        Verdict::Rewrite => 1,
                        Verdict::Remove => 0,
                    },
                )
                .sum();
            holdings.add(partition, old.into_iter());
        }
        let Some(end) = end else { return Some(()) };
        for reader in holdings.holders() {
            losses.deleted.name(&name_of(&readers.all[reader].0));
        }
        if !losses.deleted.readers.is_empty() {
            report_losses(broker, &losses).await?;
            stats::add(&self.leader.ctx.stats.unread_deleted, losses.deleted.count);
        }
        self.leader.handle_delete(partition, end).await.ok()
    }

    /// Ends the largest sessions until the copies fit. Replaces `readers` by a newer list if it does so.
    pub(super) async fn make_room(&mut self, readers: &mut Readers) -> Option<()> {
        while self.excess(readers) > 0 && self.has_largest(readers) {
            // The sessions may have read since, or have ended in the previous turn.
            *readers = Readers::default();
            *readers = self.list().await?;
            self.review(readers, Effort::Full).await?;
            if let excess @ 1.. = self.excess(readers) {
                let in_log = self.estimate_in_log(readers).await;
                let largest = self.holdings(readers).largest(excess, &in_log);
                self.end_sessions(readers, &largest).await?;
            }
        }
        Some(())
    }

    /// Health names the sessions before they end, so that a crash hides none.
    async fn end_sessions(&self, readers: &Readers, ids: &[usize]) -> Option<()> {
        let (mut losses, mut keys) = (MqttLosses::default(), Vec::<&SessionKey>::new());
        let mut groups = Vec::new();
        for (key, kind) in ids.iter().map(|id| &readers.all[*id]) {
            losses.ended.name(&name_of(key));
            if let ReaderKind::SharedSubscription(members) = kind {
                groups.push(key);
                keys.extend(members);
            } else {
                keys.push(key);
            }
        }
        keys.sort_unstable();
        keys.dedup();
        keys.iter().for_each(|key| losses.ended.name(&name_of(key)));
        losses.ended.count = keys.len() as u64;
        let Some(first) = losses.ended.readers.first() else {
            return Some(());
        };
        self.leader.is_confirmed().await.then_some(())?;
        report_losses(self.leader.broker(), &losses).await?;
        self.runtime().mark("mqtt.largest-session-ended");
        warn!(
            self.runtime(),
            client_id = &**first,
            sessions = losses.ended.count,
            "ending the stored MQTT sessions with the most unread messages, such as {first:?}, because \
             those exceed mqtt.max.unread.bytes"
        );
        // The members first: each must learn that it has lost the backlog of its group.
        for keys in [keys, groups] {
            let endings = stream::iter(keys).map(|key| {
                self.sessions
                    .end(key, highwater_protocol_mqtt::ReasonCode::QUOTA_EXCEEDED)
            });
            let ended = endings
                .buffer_unordered(ENDINGS_MAX)
                .all(async |ended| ended.is_some());
            ended.await.then_some(())?;
        }
        Some(())
    }

    pub(super) fn report_at_risk(&self, readers: &Readers) {
        let usage = self.usage(readers);
        let is_near = self.limits(usage).is_near(usage);
        let count = if is_near {
            self.holdings(readers)
                .largest(1, &Holdings::new(readers))
                .len()
        } else {
            0
        };
        self.leader
            .ctx
            .stats
            .largest_at_risk
            .store(count as u64, Ordering::Relaxed);
    }

    /// How many bytes the sessions must give up.
    pub(super) fn excess(&self, readers: &Readers) -> u64 {
        let usage = self.usage(readers);
        self.limits(usage).excess(usage)
    }

    /// Whether ending a session can free anything.
    pub(super) fn has_largest(&self, readers: &Readers) -> bool {
        self.holdings(readers).candidates().next().is_some()
    }

    pub(super) fn usage(&self, readers: &Readers) -> Usage {
        let (index, mut bridges) = (self.leader.index.lock(), 0);
        if readers
            .all
            .iter()
            .any(|(_, kind)| *kind == ReaderKind::Bridge)
        {
            for (partition, copies) in index.partitions().filter(|(_, it)| !it.blocks.is_empty()) {
                let positions = Positions::new(readers, partition);
                let blocks = copies.blocks.iter();
                bridges += blocks
                    .map(|(last, it)| positions.bridge_bytes(*last, &it.summary))
                    .sum::<u64>();
            }
        }
        Usage {
            sessions: index.bytes() - bridges,
            bridges,
            memory_len: index.memory_len(),
        }
    }

    fn holdings<'r>(&self, readers: &'r Readers) -> Holdings<'r> {
        let (index, mut holdings) = (self.leader.index.lock(), Holdings::new(readers));
        for (partition, copies) in index.partitions().filter(|(_, it)| !it.blocks.is_empty()) {
            holdings.add(
                partition,
                copies.blocks.iter().map(|(last, it)| (*last, &it.summary)),
            );
        }
        holdings
    }
}
