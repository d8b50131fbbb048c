//! A shared subscription that lags reads for itself, until it reaches the broker's reader.

use std::cmp::Ordering;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::{ReadFailure, Records};
use highwater_protocol_mqtt::topic;
use highwater_runtime::interval;
use highwater_runtime::task::yield_now;
use highwater_types::{Offset, TopicIdPartition};

use super::Dispatcher;
use crate::delivery::filtered;
use crate::delivery::queued::{Copies, or_copies};
use crate::delivery::tailer::{READ_BYTES, report_deleted};
use crate::filter::topic_filter;
use crate::mapping::source::{self, RecordMapper};
use crate::mapping::topics;
use crate::shared_subscription::backlog::MatchedRecords;
use crate::shared_subscription::readers::Readers;

/// Within this many offsets of the reader, a group that keeps getting messages reads all records. Those
/// are cached, and the read can pass the reader's position.
const SCANNED_LAG_MAX: u64 = 8_192;

impl Dispatcher {
    /// Starts a task for each partition that begins to lag, so that an unavailable partition does not
    /// hold up the others. Ends when the dispatcher stops.
    pub(super) async fn start_catch_ups(self: &Arc<Self>, readers: &Rc<Readers>) -> Option<()> {
        loop {
            let lagging = self.until(|state| {
                let backlog = &mut state.group.as_mut()?.backlog;
                std::mem::take(&mut backlog.has_new_lag).then_some(())?;
                let mut all: Vec<_> = readers.positions().iter().map(|(it, _)| it).collect();
                all.retain(|it| !backlog.is_at_tail(*it) && state.catching_up.insert(*it));
                Some(all)
            });
            for partition in lagging.await? {
                let (this, readers) = (Arc::clone(self), Rc::clone(readers));
                self.runtime().spawn("mqtt share catch-up", async move {
                    this.set_task_owner();
                    this.catch_up(&readers, partition).await;
                    this.state.lock().catching_up.remove(&partition);
                });
            }
        }
    }

    async fn catch_up(&self, readers: &Readers, partition: TopicIdPartition) -> Option<()> {
        // A cursor ahead of the reader is valid unless the partition has lost committed records.
        let mut valid_cursor = None;
        loop {
            let next = self.until(|state| {
                let group = state.group.as_mut().filter(|it| it.wants_records())?;
                let from = group.backlog.cursor(partition, &readers.positions());
                let Some(tail) = readers.positions().get(partition) else {
                    return Some(None);
                };
                if from == tail || from > tail && valid_cursor == Some(from) {
                    group.backlog.reach_tail(partition);
                    return Some(None);
                }
                Some(Some(from))
            });
            let from = next.await??;
            let _permit = readers.catch_up_permit(self, partition, from).await?;
            yield_now().await;
            let tail = readers.positions().get(partition)?;
            let result = match from.cmp(&tail) {
                Ordering::Less => self.read(readers, partition, from..tail).await,
                Ordering::Equal => Ok(from),
                Ordering::Greater => (readers
                    .router
                    .read(partition, from, 1, Duration::ZERO)
                    .await)
                    .map(|_| from),
            };
            match result {
                Ok(cursor) => valid_cursor = Some(cursor),
                Err(ReadFailure::OutOfRange { end, .. }) if end < from => {
                    self.update(|group| group.truncate_to(partition, end))?
                }
                Err(_) => self.runtime().sleep(interval::RETRY).await,
            }
        }
    }

    /// Adds the first matching records of `offsets` to the backlog, and returns where the read ended.
    /// `offsets` ends at the reader's position.
    async fn read(
        &self,
        readers: &Readers,
        partition: TopicIdPartition,
        offsets: Range<Offset>,
    ) -> Result<Offset, ReadFailure> {
        let (from, tail, router) = (offsets.start, offsets.end, &readers.router);
        let limit =
            || (self.state.lock().group.as_ref()).map_or(from, |it| readers.limit(it, partition));
        if limit() <= from {
            return Err(ReadFailure::Unavailable);
        }
        self.runtime().mark("mqtt.share-catch-up");
        let is_busy = self.update(|group| group.backlog.begin_read(partition)) == Some(true);
        let is_scanned = is_busy && tail.since(from) <= SCANNED_LAG_MAX;
        let filters = [topic_filter(&self.filter)];
        let read = if is_scanned && router.tiered_until(partition, from).await.is_none() {
            source::read(
                router,
                partition,
                from,
                2 * READ_BYTES.get(),
                Duration::ZERO,
            )
            .await
        } else {
            filtered::read(router, partition, offsets.clone(), &filters).await
        };
        let unread = or_copies(
            read,
            router,
            (partition, offsets),
            Copies::Matching(&filters),
        )
        .await?;
        let records = &unread.records;
        // A new leader or a follower may not know yet that these records are committed.
        let mut end = records.end().min(limit());
        if end <= from {
            return Err(ReadFailure::Unavailable);
        }
        let mut matched = self.matching(partition, records);
        let fits = (self.state.lock().group.as_ref()).is_some_and(|it| self.may_keep(it, &matched));
        if !fits && let Some(dropped) = matched.shorten() {
            end = end.min(dropped);
        }
        if !self.advance(readers, partition, from..end, matched) {
            return Ok(end);
        }
        if unread.deleted_count(&(from..end)) > 0
            && self.matchable_partitions().contains(&partition)
        {
            report_deleted(
                &self.services.ctx,
                (partition, from, end),
                Some(&self.filter),
            );
        }
        if end >= tail {
            let tail = readers.positions().of(partition);
            self.update(|group| group.backlog.skip_unmatched(partition, tail));
        }
        Ok(end)
    }

    /// Moves the cursor across `offsets`. Returns `false` if it has moved meanwhile, because the group
    /// has started again or the partition has lost records.
    fn advance(
        &self,
        readers: &Readers,
        partition: TopicIdPartition,
        offsets: Range<Offset>,
        matched: MatchedRecords,
    ) -> bool {
        let advanced = self.update(|group| {
            let is_unchanged =
                group.backlog.cursor(partition, &readers.positions()) == offsets.start;
            is_unchanged.then(|| group.backlog.push(partition, matched, offsets.end))
        });
        advanced.flatten().is_some()
    }

    fn matching(&self, partition: TopicIdPartition, records: &Records) -> MatchedRecords {
        let (ctx, filter) = (&self.services.ctx, topic_filter(&self.filter));
        let has_authorizer = ctx.security.settings().has_authorizer;
        let mut matched = MatchedRecords::default();
        for (offset, message) in
            RecordMapper::new(&ctx.broker, partition).messages(records.frames())
        {
            if topic::matches(filter, message.topic) {
                matched.push(offset, message.fields.qos, message.topic, has_authorizer);
            }
        }
        matched
    }

    /// The partitions in which the mapping rules allow a message for the group.
    pub(super) fn matchable_partitions(&self) -> Vec<TopicIdPartition> {
        let all = topics::mapped_partitions(&self.services.ctx.broker).into_iter();
        let matchable = all.filter(|(_, history)| history.may_match(topic_filter(&self.filter)));
        matchable.map(|(partition, _)| partition).collect()
    }
}
