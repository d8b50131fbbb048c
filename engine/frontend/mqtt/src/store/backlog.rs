//! Describes stored sessions, and counts the messages that wait for them in the log.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_metadata::mapping::TopicHistory;
use highwater_protocol_admin::SessionDescription;
use highwater_protocol_mqtt::{QoS, RetainHandling, SubscriptionOptions};
use highwater_runtime::interval;
use highwater_runtime::task::yield_now;
use highwater_types::{Offset, SessionInfo, SiteKey, TopicIdPartition};

use super::format::{Progress, Source, StoredSubscription, decode_subscriptions};
use crate::context::bridges::BRIDGE_ID_PREFIX;
use crate::delivery::filtered;
use crate::delivery::queued::{Copies, or_copies};
use crate::delivery::trie::{Matches, NODE_BYTES, SubscriptionTrie};
use crate::filter::{filter_cost, topic_filter};
use crate::mapping::has_expired;
use crate::mapping::offsets::StartOffsets;
use crate::mapping::source::RecordMapper;
use crate::mapping::{Message, topics};

/// Limit on the [`filter_cost`] of the sessions whose backlogs one request counts.
const COST_MAX: usize = 1 << 18;

/// A session whose backlog is being counted.
pub(crate) struct Counted {
    pub(crate) description: SessionDescription,
    subscriptions: Vec<StoredSubscription>,
    progress: Progress,
}

/// Describes `sessions`. Their backlogs are counted in one pass over the matching records, which
/// ends after `limit`.
pub(crate) async fn with_backlogs(
    router: &Router,
    sessions: Vec<SessionInfo>,
    limit: Duration,
) -> Vec<SessionDescription> {
    count_all(
        router,
        sessions.into_iter().map(Counted::new).collect(),
        limit,
    )
    .await
}

/// Like [`with_backlogs`].
pub(crate) async fn count_all(
    router: &Router,
    mut sessions: Vec<Counted>,
    limit: Duration,
) -> Vec<SessionDescription> {
    let memory = router.broker().limit_monitor().memory();
    let cost_max = COST_MAX.min(memory.working_room() / 4 / NODE_BYTES);
    let (mut trie, work) = (
        SubscriptionTrie::default(),
        memory.gauge(highwater_types::MemoryKind::LargeRequest),
    );
    for (at, session) in (0..).zip(&mut sessions) {
        let cost: usize = session
            .subscriptions
            .iter()
            .map(|it| filter_cost(&it.filter))
            .sum();
        if trie.cost() + cost > cost_max {
            session.subscriptions.clear();
            session.description.is_backlog_exact = false;
        }
        for (index, subscription) in session.subscriptions.iter().enumerate() {
            if matches!(subscription.source, Source::Log(_)) {
                trie.insert(topic_filter(&subscription.filter), at, index);
            }
        }
        if at % 256 == 0 || cost > 256 {
            work.set(trie.cost() * NODE_BYTES);
            yield_now().await;
        }
    }
    let deadline = router.broker().runtime().mono() + limit;
    for (partition, history) in topics::mapped_partitions(router.broker()) {
        let starts = sessions.iter().map(|it| it.start(partition, &history));
        let starts: Vec<Offset> = starts.collect();
        let reached = count(router, (partition, &starts, deadline), &trie, &mut sessions).await;
        for (session, start) in sessions.iter_mut().zip(starts) {
            session.description.is_backlog_exact &= reached || start == Offset::MAX;
        }
    }
    sessions.into_iter().map(|it| it.description).collect()
}

/// Counts the backlogs in `partition`. Returns whether the end of the log was reached.
async fn count(
    router: &Router,
    (partition, starts, deadline): (TopicIdPartition, &[Offset], Duration),
    trie: &SubscriptionTrie<usize>,
    sessions: &mut [Counted],
) -> bool {
    let Some(mut from) = starts.iter().copied().min().filter(|it| *it < Offset::MAX) else {
        return true;
    };
    let Some(end) = router.committed_end(partition).await else {
        return false;
    };
    let runtime = router.broker().runtime();
    let of_log = sessions.iter().flat_map(|it| {
        it.subscriptions
            .iter()
            .filter(|one| it.start_of(one, partition) < end)
    });
    let owned: BTreeSet<String> = of_log
        .map(|it| topic_filter(&it.filter).to_owned())
        .collect();
    let filters: Vec<&str> = owned.iter().map(String::as_str).collect();
    let has_bridge =
        (sessions.iter()).any(|it| it.description.client_id.starts_with(BRIDGE_ID_PREFIX));
    let has_site = sessions.iter().any(Counted::is_site);
    while from < end && runtime.mono() < deadline {
        // A count is not worth downloads, and bridges repeat theirs every few seconds.
        if let Some(until) = filtered::tiered_until(router, partition, from, &filters).await {
            for (session, own) in sessions.iter_mut().zip(starts) {
                session.description.is_backlog_exact &= *own >= until;
            }
            from = until;
            continue;
        }
        let read = filtered::read(router, partition, from..end, &filters).await;
        let copies = if has_bridge {
            Copies::All
        } else {
            Copies::Matching(&filters)
        };
        match or_copies(read, router, (partition, from..end), copies).await {
            // A follower may not know yet that these records are committed.
            Ok(unread) if unread.records.end() <= from => runtime.sleep(interval::RETRY).await,
            Ok(unread) => {
                let records = &unread.records;
                let mut mapper = RecordMapper::new(router.broker(), partition);
                let mut matches = Matches::default();
                for (offset, message) in mapper.messages(records.frames()) {
                    if message.fields.qos == 0 && !has_site
                        || has_expired(router.broker(), &message)
                    {
                        continue;
                    }
                    trie.find(message.topic, &mut matches);
                    for of_session in matches.values.chunk_by(|a, b| a.0 == b.0) {
                        let session = &mut sessions[of_session[0].0 as usize];
                        let gets = |(_, index): &(u64, &usize)| {
                            session.gets(**index, (partition, offset), &message)
                        };
                        session.description.backlog += u64::from(of_session.iter().any(gets));
                    }
                }
                if unread.deleted_count(&(from..records.end())) > 0 {
                    for (session, own) in sessions.iter_mut().zip(starts) {
                        session.description.deleted_offsets +=
                            unread.deleted_count(&(from.max(*own)..records.end()));
                    }
                }
                from = records.end();
            }
            Err(_) => return false,
        }
        yield_now().await;
    }
    from >= end
}

impl Counted {
    pub(crate) fn new(session: SessionInfo) -> Self {
        let decoded = decode_subscriptions(&session.subscriptions)
            .ok()
            .zip(Progress::decode(&session.progress).ok());
        let is_decoded = decoded.is_some();
        let (subscriptions, progress) = decoded.unwrap_or_default();
        let is_own = |subscription: &StoredSubscription| {
            matches!(subscription.source, Source::Log(_))
                || subscription.options.qos == QoS::AtMostOnce
        };
        let is_backlog_exact = is_decoded && subscriptions.iter().all(is_own);
        let granted = |it: &StoredSubscription| (it.filter.to_string(), it.options.qos.level());
        let references = progress.in_flight.iter();
        let imported_count = references
            .filter(|(message, _)| message.is_imported())
            .count();
        let description = SessionDescription {
            client_id: session.key.client_id().to_owned(),
            user: session.key.user().to_owned(),
            broker: session.owner.node,
            disconnected_ms: session.disconnected_ms,
            expiry_s: session.expiry_s,
            epoch: session.epoch,
            has_will: session.has_will,
            subscriptions: subscriptions.iter().map(granted).collect(),
            in_flight_count: (progress.in_flight.len() - imported_count) as u32,
            unreleased_count: progress.ledger.received_count() as u32,
            backlog: imported_count as u64,
            is_backlog_exact,
            deleted_offsets: progress.deleted_offsets,
        };
        Self {
            description,
            subscriptions,
            progress,
        }
    }

    /// The stored state of the shared subscription `filter`, as a session that has it from `starts` on.
    pub(crate) fn of_shared(
        filter: &str,
        session: SessionInfo,
        starts: StartOffsets,
        qos: QoS,
    ) -> Self {
        let mut counted = Self::new(session);
        counted.description.backlog = 0;
        counted.description.is_backlog_exact = true;
        counted.progress = Progress::default();
        counted.subscriptions = vec![StoredSubscription {
            filter: filter.into(),
            options: SubscriptionOptions {
                qos,
                no_local: false,
                retain_as_published: false,
                retain_handling: RetainHandling::Never,
            },
            id: None,
            source: Source::Log(starts.into()),
        }];
        counted
    }

    /// The first offset of `partition` that can be in the backlog; `Offset::MAX` if there is none.
    fn start(&self, partition: TopicIdPartition, history: &TopicHistory) -> Offset {
        let starts = self
            .subscriptions
            .iter()
            .filter(|it| history.may_match(topic_filter(&it.filter)))
            .map(|it| self.start_of(it, partition));
        starts.min().unwrap_or(Offset::MAX)
    }

    fn start_of(&self, subscription: &StoredSubscription, partition: TopicIdPartition) -> Offset {
        match &subscription.source {
            Source::Log(starts) if subscription.options.qos > QoS::AtMostOnce => starts
                .of(partition)
                .max(self.progress.positions.of(partition)),
            _ => Offset::MAX,
        }
    }

    /// Whether the subscription at `index`, whose filter matches, still gets `message`.
    fn gets(
        &self,
        index: usize,
        (partition, offset): (TopicIdPartition, Offset),
        message: &Message<'_>,
    ) -> bool {
        let subscription = &self.subscriptions[index];
        let is_own = message.fields.client_id == Some(self.description.client_id.as_bytes());
        offset >= self.start_of(subscription, partition)
            && !(subscription.options.no_local && is_own)
            && (message.fields.qos > 0 || self.is_site())
    }

    fn is_site(&self) -> bool {
        SiteKey::is_client_id(&self.description.client_id)
    }
}
