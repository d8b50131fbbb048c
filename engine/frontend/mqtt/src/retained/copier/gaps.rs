//! Takes the retained messages whose records a mirrored partition lacks from the link's source (ADR 57).
//!
//! The task that copies the partition does so between two reads, so no record of it is applied meanwhile.
//! It reads the source's `__mqtt_retained` twice. The first pass finds the last record of each name, so a
//! message that was cleared there is never set here, even if the second pass fails halfway.
//!
//! A retained message also outlives its topic. Partition 0 of the topic that now stores its name copies
//! such a message, with the source that it has there, or clears it if only this cluster has it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_metadata::links::RetainedGap;
use highwater_protocol_peer::{ReadSourceRetained, SourceRetained};
use highwater_record::FrameView;
use highwater_runtime::task::timeout;
use highwater_types::{ClusterLevel, LinkId, Offset, Position, TopicIdPartition, plant};

use super::RetainedCopier;
use crate::mapping::Message;
use crate::retained::format::{RetainedBatches, Source};

/// New subscriptions wait while a page is read.
const PAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// After a failure, the copy of the records continues for this long, and for as long as that has taken.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const TOMBSTONES_PER_APPEND: usize = 1_000;

/// What the source's last record of a name means here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Last {
    /// It sets a message from the gap, and has this offset in the source's `__mqtt_retained`.
    InGap(Offset),
    /// It sets a message from another offset or partition.
    Elsewhere,
    /// It clears the name, or there is none.
    Absent,
}

impl RetainedCopier {
    /// Handles `ListRetainedGaps`. Returns `None` if the caller must retry.
    pub(crate) fn gaps_of(&self, link: LinkId) -> Option<Vec<TopicIdPartition>> {
        let is_open =
            |key: &TopicIdPartition| self.open_gap(*key).is_some_and(|it| it.mirror.link == link);
        let is_loaded = self.state.lock().is_loaded;
        let sources = crate::retained::sources(&self.broker).into_iter();
        is_loaded.then(|| sources.map(|(key, _)| key).filter(is_open).collect())
    }

    /// Fills the gap of `partition`, if it has one and `retry_at` has passed.
    pub(super) async fn fill_gap(
        &self,
        router: &Router,
        partition: TopicIdPartition,
        retry_at: &mut Duration,
    ) {
        let (runtime, began) = (self.runtime(), self.runtime().mono());
        if let Some(gap) = self.open_gap(partition).filter(|_| began >= *retry_at)
            && Box::pin(self.try_fill(router, partition, gap))
                .await
                .is_none()
        {
            *retry_at = runtime.mono() + (runtime.mono() - began) + RETRY_PAUSE;
        }
    }

    fn open_gap(&self, partition: TopicIdPartition) -> Option<RetainedGap> {
        plant!("standby-omits-old-retained" => return None);
        let gap = self.broker.metadata().state().retained_gap(partition)?;
        let is_filled = self.state.lock().index.is_filled(partition, gap.end);
        (!is_filled && self.broker.level() >= ClusterLevel::WHOLE_COPIES).then_some(gap)
    }

    async fn try_fill(
        &self,
        router: &Router,
        partition: TopicIdPartition,
        gap: RetainedGap,
    ) -> Option<()> {
        let original = TopicIdPartition::new(gap.mirror.source_id, partition.partition);
        let state = self.broker.metadata().state();
        let topic = &*state.topic_by_id(partition.topic)?.name;
        let is_adopted = |name: &str| {
            partition.partition == 0 && state.mapping().rules().topic_of(name) == topic
        };
        let mirrored = state.links().mirrors_of(gap.mirror.link);
        let mirrored = BTreeSet::from_iter(mirrored.map(|(_, mirror)| mirror.source_id));
        let stale = self.messages_where(|name, source| {
            source.partition == partition && source.offset < gap.deleted_end
                || state.topic_by_id(source.partition.topic).is_none() && is_adopted(name)
        });
        let mut last =
            BTreeMap::from_iter(stale.iter().map(|(name, _)| (name.clone(), Last::Absent)));
        let mut pages = Pages::new(router, partition, Offset::ZERO);
        while let Some(page) = pages.next().await? {
            for (name, frame, source) in records(&page) {
                let found = match frame.value {
                    None => Last::Absent,
                    Some(_) if source.partition == original && source.offset < gap.end => {
                        Last::InGap(frame.offset)
                    }
                    Some(_) if !mirrored.contains(&source.partition.topic) && is_adopted(name) => {
                        Last::InGap(frame.offset)
                    }
                    Some(_) => Last::Elsewhere,
                };
                if let Some(known) = last.get_mut(name) {
                    *known = found;
                } else if let Last::InGap(_) = found {
                    last.insert(name.into(), found);
                }
            }
        }
        if pages.has_topic {
            self.copy_messages(router, (original, partition), &last)
                .await?;
            let cleared = stale
                .into_iter()
                .filter(|(name, _)| last[name] == Last::Absent);
            for names in Vec::from_iter(cleared).chunks(TOMBSTONES_PER_APPEND) {
                self.clear_messages(names).await?;
            }
            self.runtime().mark("mqtt.retained-gap-filled");
        }
        let end = Source {
            partition,
            offset: gap.end,
        };
        self.commit(RetainedBatches::gap_filled(end, self.runtime().wall_ms()))
            .await
    }

    /// The names of the messages that `is_wanted` selects, with their sources.
    fn messages_where(&self, is_wanted: impl Fn(&str, Source) -> bool) -> Vec<(Box<str>, Source)> {
        let state = self.state.lock();
        let all = state.index.range((Bound::Unbounded, Bound::Unbounded));
        let wanted = all.filter(|(name, it)| is_wanted(name, it.source));
        wanted.map(|(name, it)| (name.into(), it.source)).collect()
    }

    /// The second pass.
    async fn copy_messages(
        &self,
        router: &Router,
        (original, partition): (TopicIdPartition, TopicIdPartition),
        last: &BTreeMap<Box<str>, Last>,
    ) -> Option<()> {
        let wanted = last.values().filter_map(|it| match it {
            Last::InGap(offset) => Some(*offset),
            Last::Elsewhere | Last::Absent => None,
        });
        let (Some(first), Some(until)) = (wanted.clone().min(), wanted.max()) else {
            return Some(());
        };
        let mut pages = Pages::new(router, partition, first);
        pages.end = until.plus(1);
        while let Some(page) = pages.next().await? {
            let turn = self.appending.acquire().await;
            self.replay(Offset::ZERO, self.replica.offsets().end)
                .await?;
            let mut round = RetainedBatches::default();
            for (name, frame, mut source) in records(&page) {
                if source.partition == original {
                    source.partition = partition;
                }
                if last.get(name) == Some(&Last::InGap(frame.offset))
                    && let Some(message) = Message::from_record(&frame)
                    && !(self.state.lock().index).has_passed(name, source, frame.timestamp)
                {
                    round.push_message(&message, frame.timestamp, source);
                }
            }
            let batches = round.into_batches();
            if !batches.is_empty() {
                self.commit_with(turn, batches).await?;
            }
        }
        Some(())
    }

    /// Clears those of `names` that no other partition has set meanwhile.
    async fn clear_messages(&self, names: &[(Box<str>, Source)]) -> Option<()> {
        let turn = self.appending.acquire().await;
        self.replay(Offset::ZERO, self.replica.offsets().end)
            .await?;
        let is_unchanged = |(name, source): &&(Box<str>, Source)| {
            let (state, name) = (self.state.lock(), Bound::Included(&**name));
            let entry = state.index.range((name, name)).next();
            entry.is_some_and(|(_, it)| it.source == *source)
        };
        let names = Vec::from_iter(names.iter().filter(is_unchanged).cloned());
        if names.is_empty() {
            return Some(());
        }
        let batches = RetainedBatches::tombstones(&names, self.runtime().wall_ms());
        self.commit_with(turn, batches).await
    }
}

/// Reads the source's `__mqtt_retained` up to the end that it had at the first read.
struct Pages<'a> {
    router: &'a Router,
    next: ReadSourceRetained,
    end: Offset,
    has_topic: bool,
}

impl<'a> Pages<'a> {
    fn new(
        router: &'a Router,
        TopicIdPartition { topic, .. }: TopicIdPartition,
        from: Offset,
    ) -> Self {
        Self {
            router,
            next: ReadSourceRetained { topic, from },
            end: Offset::MAX,
            has_topic: true,
        }
    }

    /// Returns `None` after a failure, and `Some(None)` at the end.
    async fn next(&mut self) -> Option<Option<SourceRetained>> {
        if self.next.from >= self.end {
            return Some(None);
        }
        let read = self.router.call_local(self.next.clone());
        let read = timeout(self.router.broker().runtime(), PAGE_TIMEOUT, read).await;
        let Some(page) = read?.ok()? else {
            self.has_topic = false;
            return Some(None);
        };
        self.end = self.end.min(page.source_end);
        let has_advanced = page.end > self.next.from || page.end >= self.end;
        self.next.from = page.end;
        has_advanced.then_some(Some(page))
    }
}

/// The records of `page` that set or clear a name, each with its source in the other cluster.
fn records(page: &SourceRetained) -> impl Iterator<Item = (&str, FrameView<'_>, Source)> {
    let mut rest = &page.frames[..];
    let frames = std::iter::from_fn(move || {
        let frame = FrameView::decode(rest, Position(0)).ok()??;
        rest = &rest[frame.frame_len..];
        Some(frame)
    });
    frames.filter_map(|frame| {
        let name = crate::mapping::as_topic_name(frame.key?)?;
        Some((name, frame, Source::of_fetched(&frame)?))
    })
}
