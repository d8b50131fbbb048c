//! Activates the setting `mqtt.mapping.rules`: see [`highwater_metadata::mapping`].

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::Router;
use highwater_metadata::mapping::{EndOffsets, RULES_SETTING};
use highwater_protocol_admin::MappingStatus;
use highwater_runtime::task::timeout;
use highwater_types::TopicIdPartition;

use crate::context::MqttContext;

/// How long a change of the rules waits for the partitions' leaders.
const END_OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause while the rules are not active in every partition.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Activates changed rules whenever this broker is the controller, until it stops.
pub(crate) async fn keep_active(ctx: Arc<MqttContext>, router: Rc<Router>) {
    let broker = &ctx.broker;
    while !broker.is_stopping() {
        drop(ctx.metadata_watch.rules().take());
        let changed = ctx.metadata_watch.rules().notified();
        if activate(&router).await {
            changed.await;
        } else {
            timeout(broker.runtime(), RETRY_INTERVAL, changed).await;
        }
    }
}

/// Returns `true` if the configured rules are active in every partition. Otherwise tries once to
/// activate them, if this broker is the controller.
pub(crate) async fn activate(router: &Router) -> bool {
    let broker = router.broker();
    let (rules, metadata) = (&broker.settings().mqtt_mapping_rules, broker.metadata());
    let partitions = metadata.state().partitions_to_map(rules);
    if partitions.is_empty() && metadata.state().mapping().rules() == rules {
        return true;
    }
    // The cached settings of a new controller may be older than its metadata.
    let is_controller = broker.is_alone() || metadata.is_controller();
    if is_controller && metadata.broker_settings().mqtt_mapping_rules == *rules {
        let ends = fetch_end_offsets(router, &partitions, END_OFFSETS_TIMEOUT).await;
        // After a failure the rules still differ, so this controller or the next one retries.
        if metadata.change_mapping(rules, &ends).await.is_ok() {
            broker.publish_metadata().await;
        }
    }
    false
}

/// Asks the leaders of `partitions` concurrently for their committed log end offsets, and returns
/// those that arrive within `limit`.
pub(crate) async fn fetch_end_offsets(
    router: &Router,
    partitions: &[TopicIdPartition],
    limit: Duration,
) -> EndOffsets {
    let call = |key: &TopicIdPartition| (*key, Box::pin(router.committed_end(*key)));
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
    timeout(router.broker().runtime(), limit, all).await;
    ends
}

/// Handles `DescribeMapping`.
pub(crate) fn describe(broker: &Broker) -> MappingStatus {
    let (state, mut pending) = (broker.metadata().state(), Vec::new());
    for (topic, history) in state.mapped_topics() {
        let partitions = history.pending_partitions();
        pending.extend(partitions.map(|at| (topic.name.to_string(), at)));
    }
    MappingStatus {
        active: state.mapping().rules().to_string(),
        configured: state.cluster_configs().get(RULES_SETTING).cloned(),
        pending,
    }
}
