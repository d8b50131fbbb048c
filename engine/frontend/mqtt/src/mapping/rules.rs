//! Activates the setting `mqtt.mapping.rules` and added partitions: see
//! [`highwater_metadata::mapping`].

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::{Router, message_topics};
use highwater_metadata::MetadataState;
use highwater_metadata::mapping::{EndOffsets, Mapping, RULES_SETTING};
use highwater_protocol_admin::MappingStatus;
use highwater_runtime::interval;
use highwater_runtime::task::timeout;
use highwater_types::{Offset, RoutingEpoch, TopicIdPartition};

use crate::context::MqttContext;
use crate::peer::FencedEnd;

/// How long a change of the rules waits for the partitions' leaders.
const END_OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after the topic of a rule could not be created.
const CREATE_BACKOFF: Duration = Duration::from_secs(5);

/// How often the controller looks for boundaries above the end of a log that has lost records.
const BOUNDARY_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Activates changed rules and creates their topics whenever this broker is the controller, until it
/// stops.
pub(crate) async fn keep_active(ctx: Arc<MqttContext>, router: Rc<Router>) {
    let broker = &ctx.broker;
    let mut is_checking = false;
    let mut create_at = Duration::ZERO;
    while !broker.is_stopping() {
        if !is_checking && broker.metadata().state().routing().epoch() > RoutingEpoch::default() {
            is_checking = true;
            broker
                .runtime()
                .spawn("mqtt boundaries", check_boundaries(Rc::clone(&router)));
        }
        drop(ctx.metadata_watch.rules().take());
        let changed = ctx.metadata_watch.rules().notified();
        let is_active = activate(&router).await;
        if broker.runtime().mono() >= create_at && !create_topics(broker).await {
            create_at = broker.runtime().mono() + CREATE_BACKOFF;
        }
        if is_active && missing_topics(broker).is_empty() {
            changed.await;
        } else {
            timeout(broker.runtime(), interval::TICK, changed).await;
        }
    }
}

/// The topics in which the active rules store messages, and that do not exist.
fn missing_topics(broker: &Broker) -> Vec<Arc<str>> {
    let state = broker.metadata().state();
    let rules = state.mapping().rules().as_slice().iter();
    let missing = rules.filter(|it| it.exposed_as().is_none() && state.topic(it.topic()).is_none());
    missing.map(|it| Arc::clone(it.topic())).collect()
}

/// Creates the missing topics of the active rules, if this broker is the controller and enough
/// brokers have joined. Returns `false` if it has tried and failed.
pub(crate) async fn create_topics(broker: &Arc<Broker>) -> bool {
    let has_brokers = || {
        let state = broker.metadata().state();
        state.brokers().count() >= broker.settings().default_replication_factor as usize
            && state.brokers().any(|it| !it.fenced)
    };
    let missing = missing_topics(broker);
    // `create_missing` would wait for newer rules, which only the caller can activate.
    let is_current =
        || *broker.metadata().state().mapping().rules() == broker.settings().mqtt_mapping_rules;
    if missing.is_empty() || !is_controller(broker) || !has_brokers() || !is_current() {
        return true;
    }
    message_topics::create_missing(broker, missing.iter().map(|it| &**it).collect()).await;
    missing_topics(broker).is_empty()
}

async fn check_boundaries(router: Rc<Router>) {
    let broker = router.broker();
    while !broker.is_stopping() {
        if is_controller(broker) {
            fence(&router, |state| {
                state.routing().last_boundaries().into_keys().collect()
            })
            .await;
        }
        broker.runtime().sleep(BOUNDARY_CHECK_INTERVAL).await;
    }
}

/// Returns `true` if the configured rules are active and all partitions are in use. Otherwise tries
/// once to get there, if this broker is the controller.
pub(crate) async fn activate(router: &Router) -> bool {
    let broker = router.broker();
    let (rules, metadata) = (&broker.settings().mqtt_mapping_rules, broker.metadata());
    let partitions = metadata.state().partitions_to_map(rules);
    let is_mapped = partitions.is_empty() && metadata.state().mapping().rules() == rules;
    // The cached settings of a new controller may be older than its metadata.
    if !is_mapped
        && is_controller(broker)
        && metadata.broker_settings().mqtt_mapping_rules == *rules
    {
        let ends = fetch_end_offsets(router, &partitions, END_OFFSETS_TIMEOUT).await;
        change_mapping(broker, |state| state.mapping_with(rules, &ends)).await;
    }
    let is_stable = metadata.state().routing().previous().is_none();
    if !is_stable && is_controller(broker) {
        fence(router, MetadataState::partitions_to_fence).await;
    }
    is_mapped && is_stable
}

fn is_controller(broker: &Broker) -> bool {
    broker.is_alone() || broker.metadata().is_controller()
}

/// Records the end offsets of `partitions`: see [`MetadataState::mapping_with_fenced`].
async fn fence(router: &Router, partitions: fn(&MetadataState) -> Vec<TopicIdPartition>) {
    let broker = router.broker();
    let state = broker.metadata().state();
    let epoch = state.routing().epoch();
    let fetch = async |partition| {
        router
            .call_leader(
                partition,
                FencedEnd { partition, epoch },
                END_OFFSETS_TIMEOUT,
            )
            .await
            .ok()
    };
    let ends = fetch_all(broker, &partitions(&state), END_OFFSETS_TIMEOUT, fetch).await;
    change_mapping(broker, |state| state.mapping_with_fenced(epoch, &ends)).await;
}

/// After a failure the mapping is unchanged, so this controller or the next one retries.
async fn change_mapping(broker: &Arc<Broker>, change: impl Fn(&MetadataState) -> Mapping) {
    let (metadata, state) = (broker.metadata(), broker.metadata().state());
    if change(&state) != **state.mapping() && metadata.change_mapping(change).await.is_ok() {
        broker.publish_metadata().await;
    }
}

/// Asks the leaders of `partitions` concurrently for their committed log end offsets, and returns
/// those that arrive within `limit`.
pub(crate) async fn fetch_end_offsets(
    router: &Router,
    partitions: &[TopicIdPartition],
    limit: Duration,
) -> EndOffsets {
    fetch_all(router.broker(), partitions, limit, async |key| {
        router.committed_end(key).await
    })
    .await
}

async fn fetch_all(
    broker: &Broker,
    partitions: &[TopicIdPartition],
    limit: Duration,
    fetch: impl AsyncFn(TopicIdPartition) -> Option<Offset>,
) -> EndOffsets {
    let call = |key: &TopicIdPartition| (*key, Box::pin(fetch(*key)));
    let mut calls: Vec<_> = partitions.iter().map(call).collect();
    let mut ends = EndOffsets::new();
    let all = poll_fn(|context| {
        calls.retain_mut(|(key, call)| {
            let polled = call.as_mut().poll(context);
            if let Poll::Ready(Some(end)) = polled {
                ends.insert(*key, end);
            }
            polled.is_pending()
        });
        if calls.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });
    timeout(broker.runtime(), limit, all).await;
    ends
}

/// Handles `DescribeMapping`.
pub(crate) fn describe(broker: &Broker) -> MappingStatus {
    let (state, mut pending) = (broker.metadata().state(), Vec::new());
    let mut offline = state.partitions_to_fence();
    offline.retain(|key| {
        state
            .partition_by_id(*key)
            .is_some_and(|it| it.leader.is_none())
    });
    for (topic, history) in state.mapped_topics() {
        let offline = offline
            .iter()
            .filter(|it| it.topic == topic.id)
            .map(|it| it.partition);
        let partitions =
            BTreeSet::from_iter(history.pending_partitions().chain(offline)).into_iter();
        pending.extend(partitions.map(|at| (topic.name.to_string(), at)));
    }
    MappingStatus {
        active: state.mapping().rules().to_string(),
        configured: state
            .cluster_configs()
            .get(RULES_SETTING)
            .map(|it| it.shown().to_owned()),
        pending,
    }
}
