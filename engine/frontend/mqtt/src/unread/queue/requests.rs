//! What the leader of a partition asks of the leader of `__mqtt_queued`.

use std::rc::Rc;
use std::sync::Arc;

use highwater_broker::access::{self, RESPONSE_TIMEOUT, Router};
use highwater_broker::{Broker, CopyRequest};
use highwater_protocol_peer::{PeerRejection, Response};
use highwater_runtime::interval;
use highwater_runtime::task::timeout;
use highwater_types::{Offset, TopicId, TopicIdPartition};

use super::readers::Readers;
use crate::context::MqttContext;
use crate::mapping::offsets::StartOffsets;
use crate::mapping::topics;
use crate::peer::{CopyProgress, CopyUnread, DeleteQueued, HasQueuedTopic, SourceRange};
use crate::unread::reader::Freshness;

/// Has the unread messages copied that the default limits of this broker wait for, until it stops.
pub(crate) async fn run(ctx: Arc<MqttContext>, router: Rc<Router>) {
    let broker = &ctx.broker;
    let (runtime, pending) = (broker.runtime(), broker.pending_deletions());
    while !broker.is_stopping() {
        drop(pending.copy_due.take());
        let requests = pending.copy_requests();
        if requests.is_empty() {
            pending.copy_due.notified().await;
            continue;
        }
        let progress = Box::pin(request(&ctx, &router, &requests))
            .await
            .unwrap_or_default();
        let (mut has_advanced, mut pause) = (false, interval::POLL);
        for progress in progress {
            let found = requests.binary_search_by_key(&progress.partition, |it| it.partition);
            if let Ok(request) = found.map(|at| &requests[at]) {
                pending.set_copied(request, progress.end, progress.awaits_bridge);
                has_advanced |= progress.end > request.offsets.start;
                if progress.awaits_bridge {
                    pause = interval::BLOCKED_RETRY;
                }
            }
        }
        if has_advanced {
            broker.retention_budget().wake();
        } else {
            timeout(runtime, pause, pending.copy_due.notified()).await;
        }
    }
}

/// Ends [`run`], because the broker is stopping.
pub(crate) fn close(broker: &Broker) {
    let none = TopicIdPartition::new(TopicId::NONE, 0);
    broker.pending_deletions().copy_due.notify(none);
}

/// After `None`, retry with a backoff.
async fn request(
    ctx: &MqttContext,
    router: &Router,
    requests: &[CopyRequest],
) -> Option<Vec<CopyProgress>> {
    let broker = &ctx.broker;
    if let Some(queued) = topics::queued_partition(broker) {
        let sources = requests
            .iter()
            .map(|it| SourceRange::new(it.partition, &it.offsets));
        let request = CopyUnread(sources.collect());
        return router
            .call_leader(queued, request, RESPONSE_TIMEOUT)
            .await
            .ok();
    }
    // The topic is created when a reader is first behind.
    let ends = StartOffsets::from_iter(requests.iter().map(|it| (it.partition, it.offsets.end)));
    let readers = Readers::list(ctx, router, &ends, Freshness::Current).await?;
    let is_read =
        |request: &&CopyRequest| readers.first_awaited(request.partition) >= request.offsets.end;
    let progress = Vec::from_iter(requests.iter().filter(is_read).map(|request| CopyProgress {
        partition: request.partition,
        end: request.offsets.end,
        awaits_bridge: false,
    }));
    drop(readers);
    if progress.len() < requests.len() {
        access::create_topics(broker, &[topics::new_queued_topic(broker)]).await;
        if topics::queued_partition(broker).is_none() {
            broker.runtime().sleep(interval::BLOCKED_RETRY).await;
        }
    }
    Some(progress)
}

/// Deletes the copies of the records of `partition` below `end`. Returns whether none is left.
pub(crate) async fn delete_copies(
    broker: &Arc<Broker>,
    partition: TopicIdPartition,
    end: Offset,
) -> bool {
    let is_mapped = broker
        .metadata()
        .state()
        .topic_history(partition.topic)
        .is_some();
    let Some(queued) = topics::queued_partition(broker).filter(|_| is_mapped) else {
        return true;
    };
    let (router, request) = (
        Router::shared(Arc::clone(broker)),
        DeleteQueued { partition, end },
    );
    router
        .call_leader(queued, request, RESPONSE_TIMEOUT)
        .await
        .is_ok()
}

/// Handles [`HasQueuedTopic`].
pub(crate) fn handle_has_topic(
    broker: &Broker,
    partition: TopicIdPartition,
) -> Response<HasQueuedTopic> {
    // A follower learns of a deletion from its leader, perhaps before it learns of the topic.
    let is_leader = broker
        .catalog()
        .with_key(partition)
        .is_some_and(|it| it.is_leader());
    if !is_leader {
        return Err(PeerRejection::unavailable(
            "this broker does not lead the partition",
        ));
    }
    Ok(topics::queued_partition(broker).is_some())
}
