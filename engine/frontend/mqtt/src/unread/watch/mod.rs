//! Counts the unread messages that the operator's limits delete, and warns before the retention budget
//! does so (ADR 48).
//!
//! A leader reads the records that are deleted next, once, and keeps the names and offsets of those
//! with QoS 1 or 2. From time to time it pages through the cluster's sessions, and turns these into
//! a count for each session and segment. A session without unread messages costs no memory.

mod candidates;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_runtime::task::{timeout, yield_now};
use highwater_runtime::{LogLimiter, warn};
use highwater_types::{MqttLosses, Offset, SessionKey, TopicIdPartition};

use self::candidates::{Candidates, Reader, Unread};
use super::reader::{Freshness, KnownReader, for_each_page, name_of};
use super::report_losses;
use crate::context::{MqttContext, stats};
use crate::mapping::has_expired;
use crate::mapping::source::{self, RecordMapper};

const READ_BYTES: u32 = 1 << 20;
/// At this much memory for candidates, the sessions are checked before more is read.
const CANDIDATE_BYTES_MAX: usize = 8 << 20;
/// The pause after a check of the sessions is this many times its duration, within the bounds.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The factor while the candidates are full. Deletion does not wait long for the inspection.
const FULL_PAUSE_FACTOR: u32 = 10;
/// Beyond this many sessions with unread messages, each counts them in a few ranges of segments.
const EXACT_SESSIONS_MAX: usize = 1_024;
const RANGES_MAX: usize = 4;
/// A connected session may have read messages without having saved its position for this long.
const SAVE_DELAY: Duration = Duration::from_secs(5);

/// The task that watches the partitions that this broker leads.
pub(crate) struct UnreadWatch {
    ctx: Arc<MqttContext>,
    router: Rc<Router>,
    partitions: BTreeMap<TopicIdPartition, Watched>,
    risk_log: LogLimiter,
    /// What the controller has not stored yet.
    unreported: MqttLosses,
}

#[derive(Default)]
struct Watched {
    /// The records below this offset are deleted next.
    inspect_before: Offset,
    /// The same for the retention budget alone, which announces its deletions.
    warn_before: Offset,
    /// The next offset to read.
    next: Offset,
    candidates: Candidates,
    /// By session.
    backlogs: BTreeMap<SessionKey, Vec<Backlog>>,
}

/// The unread messages of a session in one segment.
#[derive(Clone, Copy)]
struct Backlog {
    segment_end: Offset,
    unread: Unread,
    deleted_at: Option<Duration>,
}

/// The result of a check for one partition. It is applied only once all sessions are checked.
#[derive(Default)]
struct Checked {
    log_start: Offset,
    /// The offsets whose unread messages were copied before a default limit deleted them.
    copied: Range<Offset>,
    /// No session has unread messages below this offset.
    oldest_position: Offset,
    backlogs: BTreeMap<SessionKey, Vec<Backlog>>,
    /// The number of deleted messages by session.
    deleted: BTreeMap<SessionKey, u64>,
}

impl UnreadWatch {
    /// Runs until the broker stops.
    pub(crate) async fn run(ctx: Arc<MqttContext>, router: Rc<Router>) {
        let broker = Arc::clone(&ctx.broker);
        let (runtime, due) = (broker.runtime(), &broker.retention_budget().inspection_due);
        let mut this = Self {
            ctx,
            router,
            partitions: BTreeMap::new(),
            risk_log: LogLimiter::default(),
            unreported: MqttLosses::default(),
        };
        let (mut check_at, mut needs_check) = (Duration::ZERO, false);
        while !broker.is_stopping() {
            drop(due.take());
            let has_read = this.read_next().await;
            needs_check |= has_read;
            let began = runtime.mono();
            let was_full = this.is_full();
            if needs_check && (began >= check_at || was_full) {
                if this.check_sessions().await.is_none() {
                    runtime.sleep(PAUSE_MIN).await;
                    continue;
                }
                needs_check = this.partitions.values().any(|it| !it.backlogs.is_empty());
                let now = runtime.mono();
                check_at = now + ((now - began) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
                if was_full {
                    runtime
                        .sleep(((now - began) * FULL_PAUSE_FACTOR).min(PAUSE_MAX))
                        .await;
                }
            }
            if report_losses(&broker, &this.unreported).await.is_some() {
                this.unreported = MqttLosses::default();
            }
            if !has_read {
                timeout(runtime, PAUSE_MIN, due.notified()).await;
            }
        }
    }

    fn is_full(&self) -> bool {
        self.partitions
            .values()
            .map(|it| it.candidates.bytes)
            .sum::<usize>()
            >= CANDIDATE_BYTES_MAX
    }

    /// Reads once from each partition that has records to inspect. Returns whether any advanced.
    async fn read_next(&mut self) -> bool {
        let (budget, mut has_read) = (self.ctx.broker.retention_budget(), false);
        let (pending, warned) = (self.ctx.broker.pending_deletions(), budget.next_deletions());
        let mut targets = pending.inspections();
        for (key, warn_before) in &warned {
            let end = targets.entry(*key).or_default();
            *end = (*warn_before).max(*end);
        }
        self.partitions.retain(|key, _| targets.contains_key(key));
        let mut is_full = self.is_full();
        for (key, inspect_before) in targets {
            let watched = self.partitions.entry(key).or_default();
            let before = watched.next;
            watched.inspect_before = inspect_before;
            watched.warn_before = warned.get(&key).copied().unwrap_or_default();
            if before < inspect_before && !is_full {
                watched.read(&self.router, key).await;
            }
            pending.set_inspected(key, watched.next);
            budget.set_inspected(key, watched.next);
            if watched.next > before {
                (has_read, is_full) = (true, self.is_full());
                yield_now().await;
            }
        }
        has_read
    }

    /// Compares all stored sessions with the candidates. After `None` nothing has changed, because
    /// a coordinator is unavailable.
    async fn check_sessions(&mut self) -> Option<()> {
        let broker = &self.ctx.broker;
        let begin = |key: &TopicIdPartition| {
            let offsets = broker.catalog().with_key(*key)?.offsets();
            Some(Checked {
                log_start: broker.tiers().log_start(*key, offsets.start),
                copied: broker.pending_deletions().copied(*key),
                oldest_position: offsets.last_stable,
                ..Checked::default()
            })
        };
        let mut results = self
            .partitions
            .keys()
            .map(begin)
            .collect::<Option<Vec<_>>>()?;
        let check_page = async |readers: Vec<KnownReader>| {
            for ((key, watched), result) in self.partitions.iter().zip(&mut results) {
                yield_now().await;
                watched
                    .check(*key, &readers, broker.runtime().mono(), result)
                    .await;
            }
        };
        for_each_page(&self.ctx, &self.router, Freshness::MayBeStale, check_page).await?;
        for ((key, watched), result) in self.partitions.iter_mut().zip(results) {
            watched.next = watched.next.max(result.oldest_position);
            (watched.candidates, watched.backlogs) = (Candidates::default(), result.backlogs);
            report_deleted(&self.ctx, *key, &result.deleted);
            for (reader, count) in &result.deleted {
                self.unreported.deleted.count += count;
                self.unreported.deleted.name(&name_of(reader));
            }
        }
        self.report_at_risk();
        Some(())
    }

    fn report_at_risk(&self) {
        let (runtime, mut at_risk) = (self.ctx.broker.runtime(), BTreeSet::new());
        for watched in self.partitions.values() {
            // A larger budget ends the risk.
            let is_next = |it: &Backlog| it.unread.last < watched.warn_before;
            at_risk.extend(
                watched
                    .backlogs
                    .iter()
                    .filter(|(_, all)| all.iter().any(is_next))
                    .map(|(id, _)| id),
            );
        }
        let count = at_risk.len() as u64;
        let before = self
            .ctx
            .stats
            .sessions_at_risk
            .swap(count, Ordering::Relaxed);
        if let Some(first) = at_risk.first().map(|it| name_of(it))
            && count > before
            && self.risk_log.allows(runtime.mono())
        {
            runtime.mark("mqtt.unread-at-risk");
            warn!(
                runtime,
                client_id = &*first,
                sessions = count,
                "the retention budget is about to delete unread messages of stored MQTT sessions, \
                 such as {first:?}: raise mqtt.retention.bytes to keep them"
            );
        }
    }
}

impl Watched {
    /// Adds the messages of one read that a stored session would get to the candidates.
    async fn read(&mut self, router: &Router, key: TopicIdPartition) {
        let broker = router.broker();
        let Some(replica) = broker.catalog().with_key(key).cloned() else {
            return;
        };
        let local_start = replica.offsets().start;
        self.next = self.next.max(broker.tiers().log_start(key, local_start));
        let segment_end = replica.with_log(|log| {
            log.local()
                .segment_end(self.next.clamp(log.start(), log.end()))
        });
        // A tier loses one chunk at a time.
        let segment_end = if self.next < local_start {
            self.inspect_before.min(local_start)
        } else {
            segment_end
        };
        // A failed read is repeated at the next call.
        let Ok(records) = source::read(router, key, self.next, READ_BYTES, Duration::ZERO).await
        else {
            return;
        };
        let mut mapper = RecordMapper::new(broker, key);
        let frames = records
            .frames()
            .filter(|it| it.mqtt().is_none_or(|fields| fields.qos > 0));
        let bytes_before = self.candidates.bytes;
        for (offset, message) in mapper.messages(frames) {
            let fields = &message.fields;
            if fields.qos > 0 && !has_expired(broker, &message) {
                self.candidates
                    .add(message.topic, offset, fields.client_id.unwrap_or_default());
            }
        }
        self.next = records.end();
        if self.candidates.bytes > bytes_before {
            self.candidates
                .segment_ends
                .insert(segment_end.max(self.next));
        }
    }

    /// Adds the backlogs of one page of `sessions` to `result`.
    async fn check(
        &self,
        key: TopicIdPartition,
        sessions: &[KnownReader],
        now: Duration,
        result: &mut Checked,
    ) {
        let matched = self
            .candidates
            .matching(sessions.iter().flat_map(|it| readers(it, key)))
            .await;
        for session in sessions {
            let Some(position) = readers(session, key).map(|it| it.start).min() else {
                continue;
            };
            result.oldest_position = result.oldest_position.min(position);
            let id = &session.key;
            let mut backlogs = self.backlogs.get(id).cloned().unwrap_or_default();
            backlogs.retain(|it| position <= it.unread.last);
            for (segment_end, unread) in matched.unread(readers(session, key)) {
                let must_merge =
                    backlogs.len() >= RANGES_MAX && result.backlogs.len() >= EXACT_SESSIONS_MAX;
                match backlogs
                    .last_mut()
                    .filter(|it| it.segment_end == segment_end || must_merge)
                {
                    Some(known) => known.unread.add(unread),
                    None => backlogs.push(Backlog {
                        segment_end,
                        unread,
                        deleted_at: None,
                    }),
                }
            }
            backlogs.retain(|it| !result.copied.contains(&it.unread.last));
            let is_lost = |it: &mut Backlog| {
                it.unread.last < result.log_start
                    && (session.is_offline || now >= *it.deleted_at.get_or_insert(now) + SAVE_DELAY)
            };
            for Backlog { unread, .. } in backlogs.extract_if(.., is_lost) {
                // The session may have read a part of the segment since it was counted.
                *result.deleted.entry(id.clone()).or_default() +=
                    unread.count.min(unread.last.since(position) + 1);
            }
            if !backlogs.is_empty() {
                result.backlogs.insert(id.clone(), backlogs);
            }
        }
    }
}

/// The subscriptions of `reader` with QoS 1 or 2, in `partition`.
fn readers(reader: &KnownReader, partition: TopicIdPartition) -> impl Iterator<Item = Reader<'_>> {
    let counted = reader
        .subscriptions
        .iter()
        .filter(|it| it.awaits.acknowledged);
    counted.map(move |it| Reader {
        filter: &it.filter,
        start: it.starts.of(partition),
        excluded: it.no_local.then(|| reader.key.client_id()),
    })
}

/// Counts and logs the unread messages that `partition` has lost, given by session.
fn report_deleted(
    ctx: &MqttContext,
    partition: TopicIdPartition,
    deleted: &BTreeMap<SessionKey, u64>,
) {
    let Some((key, most)) = deleted.iter().max_by_key(|(_, count)| **count) else {
        return;
    };
    let (runtime, catalog, count) = (
        ctx.broker.runtime(),
        ctx.broker.catalog(),
        deleted.values().sum(),
    );
    stats::add(&ctx.stats.unread_deleted, count);
    let client_id = &*name_of(key);
    let (topic, partition) = (
        catalog.with_id(partition.topic).map_or("?", |it| &it.name),
        partition.partition,
    );
    warn!(
        runtime,
        topic = topic,
        partition = partition,
        client_id = client_id,
        sessions = deleted.len() as u64,
        "{topic}-{partition}: retention deleted {count} unread messages of stored MQTT sessions, \
         {most} of them for {client_id:?}; raise the limit that you have set, or remove it"
    );
}
