//! Lists, describes and deletes the stored sessions of the whole cluster, from any broker.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::{ReadFailure, Router};
use highwater_metadata::acl::Identity;
use highwater_metadata::mapping::TopicHistory;
use highwater_metadata::state::SESSIONS_TOPIC;
use highwater_protocol_admin::{self as admin, SessionDescription};
use highwater_protocol_mqtt::QoS;
use highwater_protocol_peer::{Handlers, PeerRejection};
use highwater_runtime::info;
use highwater_runtime::task::{timeout, yield_now};
use highwater_types::{Offset, SessionInfo, SessionUser, TopicIdPartition};

use super::format::{Progress, Source, StoredSubscription, decode_subscriptions};
use super::{SessionHandle, describe};
use crate::mapping::Message;
use crate::peer::ListStoredSessions;
use crate::source::{self, RecordMapper};
use crate::trie::{Matches, SubscriptionTrie, filter_cost};
use crate::{MqttFrontend, rules, takeover, topics};

/// How long one step of a request may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The backlogs of one request are counted for this long at most.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// Limit on the [`filter_cost`] of the sessions whose backlogs one request counts.
const COST_MAX: usize = 1 << 18;

/// The size of one read from the log.
const READ_BYTES: u32 = 512 << 10;

/// A session coordinator did not respond. Retry later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CoordinatorUnavailable;

/// A session whose backlog is being counted.
pub(crate) struct Counted {
    pub(crate) description: SessionDescription,
    subscriptions: Vec<StoredSubscription>,
    progress: Progress,
}

impl From<CoordinatorUnavailable> for PeerRejection {
    fn from(_: CoordinatorUnavailable) -> Self {
        Self::unavailable("a partition of __mqtt_sessions is unavailable")
    }
}

impl MqttFrontend {
    /// Adds the handlers of the requests from the command line.
    pub(crate) fn add_admin_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, _: admin::DescribeMapping| {
            Ok(rules::describe(&this.broker))
        });
        handlers.add(self, async |this, _, it: admin::ListSessions| {
            Ok(this.list_sessions(&this.admin_router(), &it.after).await?)
        });
        handlers.add(self, async |this, _, admin::DescribeSession(id)| {
            Ok(this.describe_session(&this.admin_router(), &id).await?)
        });
        handlers.add(self, async |this, _, admin::DeleteSession(id)| {
            Ok(this.delete_session(&this.admin_router(), &id).await?)
        });
        handlers.add(self, async |this, _, it: admin::SkipRetained| {
            let partition = (&*it.topic, it.partition);
            crate::retained::request_skip(&this.admin_router(), partition, it.before).await
        });
    }

    /// Counting a backlog reads the log, which must not delay heartbeats on the shared connections.
    fn admin_router(&self) -> std::rc::Rc<Router> {
        Router::new(Arc::clone(&self.broker))
    }

    /// Returns the next stored sessions after the client id `after`, in order: a few thousand, and
    /// none after the last page.
    ///
    /// # Errors
    /// [`CoordinatorUnavailable`].
    async fn list_sessions(
        &self,
        router: &Router,
        after: &str,
    ) -> Result<Vec<SessionDescription>, CoordinatorUnavailable> {
        let metadata = self.broker.metadata().state();
        let Some(topic) = metadata.topic(SESSIONS_TOPIC) else {
            return Ok(Vec::new());
        };
        let (mut sessions, mut after) = (Vec::<SessionInfo>::new(), after.to_owned());
        while sessions.is_empty() {
            // A partition may have more sessions after its page, so the result ends at the first
            // end of a page.
            let mut ends = BTreeSet::new();
            for partition in 0..topic.partitions.len() as u32 {
                let call = ListStoredSessions {
                    partition,
                    after: after.clone(),
                };
                let Ok(page) = router
                    .call_leader(TopicIdPartition::new(topic.id, partition), call, TIMEOUT)
                    .await
                else {
                    return Err(CoordinatorUnavailable);
                };
                ends.extend(page.last().map(|it| it.client_id.clone()));
                sessions.extend(page);
            }
            let Some(end) = ends.pop_first() else { break };
            // A connection with a will and no expiry has a record too.
            sessions.retain(|it| it.client_id <= end && it.expiry_s > 0);
            after = end;
        }
        sessions.sort_unstable_by(|a, b| a.client_id.cmp(&b.client_id));
        Ok(with_backlogs(router, sessions, COUNT_TIMEOUT).await)
    }

    /// Returns the stored session of `client_id`, if there is one.
    ///
    /// # Errors
    /// [`CoordinatorUnavailable`].
    async fn describe_session(
        &self,
        router: &Router,
        client_id: &str,
    ) -> Result<Option<SessionDescription>, CoordinatorUnavailable> {
        let session = self.find_session(router, client_id).await?;
        Ok(
            with_backlogs(router, session.into_iter().collect(), COUNT_TIMEOUT)
                .await
                .pop(),
        )
    }

    /// Ends the stored session of `client_id` as a clean start does: its connection is closed and
    /// its will is published. Returns whether there was one.
    ///
    /// # Errors
    /// [`CoordinatorUnavailable`]; the session may be deleted all the same.
    async fn delete_session(
        &self,
        router: &Router,
        client_id: &str,
    ) -> Result<bool, CoordinatorUnavailable> {
        if self.find_session(router, client_id).await?.is_none() {
            return Ok(false);
        }
        let (runtime, client_id) = (self.broker.runtime(), Arc::<str>::from(client_id));
        let delete = async {
            let client = || (Arc::clone(&client_id), SessionUser::Broker);
            let (registration, previous) =
                self.registry.register(client(), runtime.wall_ms()).ok()?;
            if let Some(ended) = previous {
                // The sender is never used: dropping it is the signal.
                let _ = ended.await;
            }
            takeover::claim(router, &self.missed_claims, &registration)
                .await
                .ok()?;
            let mut handle = SessionHandle::new(&self.store, client(), 0).await?;
            handle
                .acquire(router, (true, None), || registration.is_held())
                .await
                .ok()
        };
        let deleted = timeout(runtime, 2 * TIMEOUT, delete).await.flatten();
        deleted.ok_or(CoordinatorUnavailable)?;
        info!(
            runtime,
            client_id = &*client_id,
            "deleted an MQTT session on request"
        );
        Ok(true)
    }

    async fn find_session(
        &self,
        router: &Router,
        client_id: &str,
    ) -> Result<Option<SessionInfo>, CoordinatorUnavailable> {
        if client_id.contains('\0') {
            return Ok(None);
        }
        let session = describe((&self.store, router), client_id).await;
        Ok(session
            .ok_or(CoordinatorUnavailable)?
            .filter(|it| it.expiry_s > 0))
    }
}

/// Describes `sessions`. Their backlogs are counted in one pass over the log, which ends after
/// `limit`.
pub(crate) async fn with_backlogs(
    router: &Router,
    sessions: Vec<SessionInfo>,
    limit: Duration,
) -> Vec<SessionDescription> {
    let mut sessions: Vec<Counted> = sessions.into_iter().map(Counted::new).collect();
    let mut trie = SubscriptionTrie::default();
    for (at, session) in (0..).zip(&mut sessions) {
        let cost: usize = session
            .subscriptions
            .iter()
            .map(|it| filter_cost(&it.filter))
            .sum();
        if trie.cost() + cost > COST_MAX {
            session.subscriptions.clear();
            session.description.is_backlog_exact = false;
        }
        for (index, subscription) in session.subscriptions.iter().enumerate() {
            trie.insert(&subscription.filter, at, index);
        }
        if at % 256 == 0 || cost > 256 {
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
    while from < end && runtime.mono() < deadline {
        match source::read(router, partition, from, READ_BYTES, topics::RETRY_BACKOFF).await {
            Ok(records) => {
                let mut mapper = RecordMapper::new(router.broker(), partition);
                let (mut matches, now_ms) = (Matches::default(), runtime.wall_ms());
                for (offset, message) in mapper.messages(records.frames()) {
                    let is_due = |it: &Message<'_>| {
                        it.fields.qos > 0 && it.fields.expiry_ms.is_none_or(|at| at >= now_ms)
                    };
                    if !is_due(&message) {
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
                from = records.end();
            }
            Err(ReadFailure::OutOfRange { start, .. }) if from < start => {
                for (session, own) in sessions.iter_mut().zip(starts) {
                    session.description.deleted_offsets += start.0.saturating_sub(own.max(&from).0);
                }
                from = start;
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
        let is_backlog_exact = decoded.is_some();
        let (subscriptions, progress) = decoded.unwrap_or_default();
        let granted = |it: &StoredSubscription| (it.filter.to_string(), it.options.qos.level());
        let description = SessionDescription {
            client_id: session.client_id,
            user: match session.user {
                SessionUser::Named(name) => name,
                SessionUser::Anonymous | SessionUser::Broker => Identity::ANONYMOUS.to_owned(),
            },
            broker: session.owner.node,
            disconnected_ms: session.disconnected_ms,
            expiry_s: session.expiry_s,
            epoch: session.epoch,
            has_will: session.has_will,
            subscriptions: subscriptions.iter().map(granted).collect(),
            in_flight_count: progress.in_flight.len() as u32,
            unreleased_count: progress.ledger.unreleased_count() as u32,
            backlog: 0,
            is_backlog_exact,
            deleted_offsets: progress.deleted_offsets,
        };
        Self {
            description,
            subscriptions,
            progress,
        }
    }

    /// The first offset of `partition` that can be in the backlog; `Offset::MAX` if there is none.
    fn start(&self, partition: TopicIdPartition, history: &TopicHistory) -> Offset {
        let starts = self
            .subscriptions
            .iter()
            .filter(|it| history.may_match(&it.filter))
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
    }
}
