//! Lists the known readers of the cluster, with what each of them waits for.

use std::rc::Rc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_metadata::bridges::BridgeDefinition;
use highwater_metadata::state::SESSIONS_TOPIC;
use highwater_protocol_mqtt::QoS;
use highwater_runtime::task::yield_now;
use highwater_types::{
    ClusterLevel, Offset, Principal, SessionInfo, SessionKey, SiteKey, TopicIdPartition,
};

use crate::context::MqttContext;
use crate::context::bridges::bridge_of;
use crate::filter::{is_presence, topic_filter};
use crate::mapping::Message;
use crate::mapping::offsets::StartOffsets;
use crate::peer::{ListReaders, ListStoredSessions};
use crate::shared_subscription::group_position;
use crate::store::format::{Progress, Source, decode_subscriptions};

const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// A stored session, a shared subscription or a bridge, as of its last snapshot.
#[derive(Debug)]
pub(super) struct KnownReader {
    pub(super) key: SessionKey,
    pub(super) kind: ReaderKind,
    pub(super) is_offline: bool,
    pub(super) subscriptions: Vec<Waiting>,
    /// The records below its positions that it must still send, or send again.
    pub(super) references: Vec<(TopicIdPartition, Offset)>,
}

/// Decides what happens if a reader waits for too much.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReaderKind {
    /// It ends.
    Session,
    /// It ends with the sessions of these members.
    SharedSubscription(Vec<SessionKey>),
    /// Its backlog stays in the log, and publishers wait before the volume is full.
    Bridge,
    /// Nothing is kept for it beyond retention.
    DroppingBridge,
}

/// A subscription for which messages wait.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    /// Without the prefix of a replay or a shared subscription.
    pub(super) filter: Box<str>,
    /// The first unread offsets.
    pub(super) starts: Rc<StartOffsets>,
    pub(super) awaits: Awaits,
    pub(super) no_local: bool,
}

/// Which of the matching messages wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Awaits {
    /// Those with QoS 1 or 2.
    pub(super) acknowledged: bool,
    pub(super) retained: bool,
    pub(super) all: bool,
}

/// Whether a list may come from a coordinator that has just been deposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    /// It has every subscription that was acknowledged before the call.
    Current,
    MayBeStale,
}

impl Awaits {
    pub(super) fn includes(self, message: &Message<'_>) -> bool {
        self.all
            || self.acknowledged && message.fields.qos > 0
            || self.retained && message.fields.retain
    }
}

impl KnownReader {
    /// Returns `None` if nothing waits for `session`, or if it is corrupt.
    fn of(session: SessionInfo, bridges: &[BridgeDefinition], queues_qos0: bool) -> Option<Self> {
        if session.key.internal_name().is_some() {
            return Self::of_group(session);
        }
        let is_offline = session.disconnected_ms.is_some();
        let bridge = bridge_of(bridges, session.key.client_id());
        let starts_clean = bridge.is_some_and(|bridge| bridge.clean_session.local);
        if session.expiry_s == 0 || is_offline && starts_clean {
            return None;
        }
        let progress = Progress::decode(&session.progress).ok()?;
        let (positions, mut subscriptions) = (Rc::new(progress.positions), Vec::new());
        for stored in decode_subscriptions(&session.subscriptions).ok()? {
            let awaits = Awaits {
                acknowledged: stored.options.qos > QoS::AtMostOnce,
                retained: bridge.is_some(),
                // A client that has the list of the online clients needs every change of it.
                all: queues_qos0
                    || SiteKey::is_client_id(session.key.client_id())
                    || !is_offline && is_presence(&stored.filter),
            };
            let Source::Log(own) = stored.source else {
                continue;
            };
            let has_own_starts = own.above(&positions).next().is_some();
            subscriptions.extend((awaits != Awaits::default()).then(|| Waiting {
                filter: topic_filter(&stored.filter).into(),
                starts: if has_own_starts {
                    Rc::new(own.raised(&positions))
                } else {
                    Rc::clone(&positions)
                },
                awaits,
                no_local: stored.options.no_local,
            }));
        }
        // After its PUBREC, a message is not sent again.
        let unreceived = progress
            .in_flight
            .iter()
            .filter(|(_, is_received)| !is_received);
        Some(Self {
            kind: match bridge {
                Some(bridge) if bridge.keeps_backlog() => ReaderKind::Bridge,
                Some(_) => ReaderKind::DroppingBridge,
                None => ReaderKind::Session,
            },
            key: session.key,
            is_offline,
            subscriptions,
            references: unreceived
                .map(|(it, _)| (it.partition, it.offset))
                .collect(),
        })
    }

    fn of_group(session: SessionInfo) -> Option<Self> {
        let group = group_position(&session.progress)?;
        let subscription = Waiting {
            filter: topic_filter(session.key.internal_name()?).into(),
            starts: Rc::new(group.cursors),
            awaits: Awaits {
                acknowledged: true,
                ..Awaits::default()
            },
            no_local: false,
        };
        Some(Self {
            key: session.key,
            kind: ReaderKind::SharedSubscription(group.members),
            is_offline: session.disconnected_ms.is_some(),
            subscriptions: Vec::from_iter(group.has_qos.then_some(subscription)),
            references: group.references,
        })
    }
}

/// The reader `key`, for an operator.
pub(super) fn name_of(key: &SessionKey) -> String {
    match (key.internal_name(), key.user()) {
        (Some(filter), _) => filter.to_owned(),
        (None, Principal::ANONYMOUS) => key.client_id().to_owned(),
        (None, user) => format!("{} of {user}", key.client_id()),
    }
}

/// Passes all known readers to `visit`, a page at a time. Returns `None` if a coordinator is unavailable.
pub(super) async fn for_each_page(
    ctx: &MqttContext,
    router: &Router,
    freshness: Freshness,
    mut visit: impl AsyncFnMut(Vec<KnownReader>),
) -> Option<()> {
    let state = ctx.broker.metadata().state();
    let topic = state.topic(SESSIONS_TOPIC);
    let shards = topic.map(|topic| (topic.id, topic.partitions.len() as u32));
    drop(state);
    let Some((topic, count)) = shards else {
        return Some(());
    };
    for shard in (0..count).map(|partition| TopicIdPartition::new(topic, partition)) {
        let mut after = String::new();
        loop {
            // A successor that is elected later has no subscription that was acknowledged before this.
            let must_be_current = freshness == Freshness::Current && after.is_empty();
            let page = list(router, shard, after, must_be_current).await?;
            let Some(last) = page.last() else { break };
            after = last.key.as_str().to_owned();
            let (settings, queues_qos0) = (ctx.broker.settings(), ctx.settings.queues_qos0);
            let readers = page
                .into_iter()
                .filter_map(|it| KnownReader::of(it, &settings.mqtt_bridges, queues_qos0));
            visit(readers.collect()).await;
            yield_now().await;
        }
    }
    Some(())
}

async fn list(
    router: &Router,
    shard: TopicIdPartition,
    after: String,
    must_be_current: bool,
) -> Option<Vec<SessionInfo>> {
    let partition = shard.partition;
    let page = if router.broker().level() >= ClusterLevel::KNOWN_READERS {
        let request = ListReaders {
            partition,
            after,
            must_be_current,
        };
        router.call_leader(shard, request, LIST_TIMEOUT).await
    } else {
        let request = ListStoredSessions { partition, after };
        router.call_leader(shard, request, LIST_TIMEOUT).await
    };
    page.ok()
}
