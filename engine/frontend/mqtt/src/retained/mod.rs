//! Retained messages. Source: MQTT 5, 3.3.1.3.
//!
//! A retained message is an ordinary record of a mapped topic, which retention deletes. So the
//! leader of `__mqtt_retained` reads those topics, copies the retained records to its own log, and
//! indexes them by topic name. PUBACK does not wait for the copy. Retention, DeleteRecords and the
//! retained messages of a new subscription do.

pub(crate) mod admission;
mod copier;
mod expiry;
pub(crate) mod format;
#[cfg(debug_assertions)]
pub(crate) mod fuzz;
pub(crate) mod index;
mod recent_clears;
mod select;
mod skip;
mod usage;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use highwater_broker::Broker;
use highwater_broker::access::{self, Router};
use highwater_metadata::mapping::TopicHistory;
use highwater_protocol_peer::{ListRetainedGaps, PeerRejection, Response};
use highwater_record::FrameView;
use highwater_runtime::{Lock, interval};
use highwater_types::{LinkId, Offset, Position, TopicId, TopicIdPartition};

use crate::context::{MqttContext, stats};
use crate::delivery::message_set::MessageSetBuilder;
use crate::delivery::queue::{Deliveries, Delivery, Page, QueuedSet, RetainedScan};
use crate::delivery::{DeliveryHub, Subscriber};
use crate::mapping::offsets::StartOffsets;
use crate::mapping::{Message, topics};
use crate::peer::{
    AdmitRetained, CopiedOffsets, RetainedPage, RetainedQuery, RetainedRoom, SkipCopy,
};
use admission::RetainedAdmission;
use copier::RetainedCopier;

pub(crate) use skip::request_skip;

/// A broker's part in keeping retained messages.
pub(crate) struct RetainedStore {
    /// Present while this broker leads `__mqtt_retained`.
    copier: Lock<Option<Arc<RetainedCopier>>>,
    /// The offsets below which the mapped topics are known to be copied.
    retention_limits: Lock<StartOffsets>,
    pub(crate) admission: RetainedAdmission,
}

impl RetainedStore {
    pub(crate) fn new(broker: &Broker) -> Self {
        Self {
            copier: Lock::new(None),
            retention_limits: Lock::default(),
            admission: RetainedAdmission::new(broker),
        }
    }

    /// Starts a copier if this broker has become the leader of `__mqtt_retained`, and lets it
    /// follow new partitions. The tasks of a copier end by themselves with its leader epoch.
    pub(crate) fn apply_leadership(&self, ctx: &Arc<MqttContext>, router: &Rc<Router>) {
        let mut copier = self.copier.lock();
        if !copier.as_ref().is_some_and(|it| it.is_current()) {
            *copier = RetainedCopier::new(&ctx.broker);
            if let Some(new) = copier.clone() {
                ctx.broker
                    .runtime()
                    .spawn("mqtt retained expiry", new.delete_expired());
            }
        }
        if let Some(copier) = &*copier {
            copier.follow_sources(ctx, router);
        }
    }

    /// The offset of `partition`, of a mapped topic, below which no retained record needs copying.
    pub(crate) fn retention_limit(&self, partition: TopicIdPartition) -> Offset {
        self.retention_limits.lock().of(partition)
    }

    /// Asks how far the copy is, if that limits the retention of a partition that this broker
    /// leads.
    pub(crate) async fn refresh_retention_limits(&self, router: &Router) {
        let broker = router.broker();
        let (catalog, mut behind) = (broker.catalog(), BTreeSet::new());
        for (key, _) in sources(broker) {
            let led = catalog.with_key(key).filter(|it| it.is_leader());
            if led.is_some_and(|it| self.retention_limit(key) != it.offsets().high_watermark) {
                behind.insert(key.topic);
            }
        }
        drop(catalog);
        if behind.is_empty() {
            return;
        }
        let Some(partition) = topics::retained_partition(broker) else {
            // Kafka producers can set retained messages before the first CONNECT.
            access::create_topics(broker, &[topics::new_retained_topic(broker)]).await;
            if topics::retained_partition(broker).is_none() {
                broker.runtime().sleep(interval::BLOCKED_RETRY).await;
            }
            return;
        };
        let call = CopiedOffsets(behind.into_iter().collect());
        if let Ok(offsets) = router
            .call_leader(partition, call, access::RESPONSE_TIMEOUT)
            .await
        {
            let (catalog, mut limits) = (broker.catalog(), self.retention_limits.lock());
            let existing = limits
                .iter()
                .filter(|(key, _)| catalog.with_id(key.topic).is_some());
            *limits = existing.collect();
            offsets
                .into_iter()
                .for_each(|(key, offset)| limits.set(key, offset));
        }
    }

    /// The number of retained messages, if this broker has their index.
    pub(crate) fn message_count(&self) -> Option<u64> {
        self.copier.lock().as_ref()?.message_count()
    }

    pub(crate) fn local_copier(&self) -> Result<Arc<RetainedCopier>, PeerRejection> {
        self.copier.lock().clone().ok_or_else(unavailable)
    }

    pub(crate) fn handle_copied_offsets(&self, topics: &[TopicId]) -> Response<CopiedOffsets> {
        Ok(self.local_copier()?.copied_offsets(topics))
    }

    pub(crate) fn handle_gaps(&self, link: LinkId) -> Response<ListRetainedGaps> {
        self.local_copier()?.gaps_of(link).ok_or_else(unavailable)
    }

    pub(crate) fn handle_admit(&self, request: &AdmitRetained) -> Response<AdmitRetained> {
        self.local_copier()?.admit(request).ok_or_else(unavailable)
    }

    pub(crate) async fn handle_room(&self, request: &RetainedRoom) -> Response<RetainedRoom> {
        self.local_copier()?
            .room(&request.0)
            .await
            .ok_or_else(unavailable)
    }

    pub(crate) async fn handle_skip(
        &self,
        source: TopicIdPartition,
        before: Offset,
    ) -> Response<SkipCopy> {
        let copier = self.local_copier()?;
        copier.skips.request(copier.runtime(), source, before).await
    }

    pub(crate) async fn handle_query(&self, query: &RetainedQuery) -> Response<RetainedQuery> {
        self.local_copier()?
            .query(query)
            .await
            .ok_or_else(unavailable)
    }
}

/// The partitions whose retained records are copied. Topics that were only exposed have none.
pub(crate) fn sources(broker: &Broker) -> Vec<(TopicIdPartition, Arc<TopicHistory>)> {
    let mut partitions = topics::mapped_partitions(broker);
    partitions.retain(|(_, history)| history.is_target());
    partitions
}

/// The record that was copied to `frame`, a message of `__mqtt_retained`.
pub(crate) fn source_of(frame: &FrameView<'_>) -> Option<(TopicIdPartition, Offset)> {
    match format::RetainedRecord::decode(frame)? {
        format::RetainedRecord::Set(_, source) => Some((source.partition, source.offset)),
        _ => None,
    }
}

fn unavailable() -> PeerRejection {
    PeerRejection::unavailable("the retained messages are not available on this broker")
}

/// Asks for the retained messages that match `filter`, after the name `after` and from the records
/// below `ends`. After `None`, retry with a backoff.
pub(crate) async fn query(
    hub: &DeliveryHub,
    filter: &str,
    after: &str,
    ends: &StartOffsets,
) -> Option<RetainedPage> {
    let broker = &hub.ctx.broker;
    // A deleted topic is in neither list: its copy does not advance any more.
    let (mut starts, mut awaited) = (Vec::new(), Vec::new());
    for (partition, history) in sources(broker) {
        starts.push((partition, ends.of(partition)));
        if awaited.last() != Some(&partition.topic) && history.may_match(filter) {
            awaited.push(partition.topic);
        }
    }
    let call = RetainedQuery {
        filter: filter.to_owned(),
        after: after.to_owned(),
        starts,
        awaited,
    };
    let partition = topics::retained_partition(broker)?;
    let reply = hub
        .router
        .call_leader(partition, call, access::RESPONSE_TIMEOUT)
        .await;
    reply.ok()
}

/// Reads the next page of `scan`. After `None`, retry with a backoff.
pub(crate) async fn read_page(
    hub: &DeliveryHub,
    subscriber: &Subscriber,
    scan: &RetainedScan,
) -> Option<Page> {
    let broker = &hub.ctx.broker;
    let partition = topics::retained_partition(broker)?;
    let RetainedPage { frames, next } = query(hub, &scan.filter, &scan.after, &scan.starts).await?;
    // Concurrent reads may have taken the memory.
    if !frames.is_empty() && !hub.memory.may_read(subscriber) {
        return None;
    }
    let (mut set, mut deliveries) = (MessageSetBuilder::default(), Deliveries::default());
    let (subscription, mut rest) = (&scan.subscription, &frames[..]);
    let rules = broker.metadata().state().mapping().rules().clone();
    let is_exposed = |name| rules.find(name).is_some_and(|it| it.exposed_as().is_some());
    while !rest.is_empty() {
        let frame = FrameView::decode(rest, Position(0)).ok()??;
        rest = &rest[frame.frame_len..];
        let message = Message::from_record(&frame)?;
        let is_own = message.fields.client_id == Some(subscriber.client_id.as_bytes());
        // The name may have been exposed since its retained message was set.
        if subscription.options.no_local && is_own || is_exposed(message.topic) {
            continue;
        }
        // The check before the write knows only the topic that the name maps to now.
        if let Some(format::RetainedRecord::Set(name, source)) =
            format::RetainedRecord::decode(&frame)
            && !(scan.includes(source.partition, source.offset)
                && subscriber.may_receive(&hub.acls, name, source.partition.topic))
        {
            continue;
        }
        deliveries.list.push_back(Delivery {
            index: set.next_index(),
            id_count: subscription.id.is_some().into(),
            qos: subscriber.qos_of(&message).min(subscription.options.qos),
            retain: true,
        });
        deliveries.subscription_ids.extend(subscription.id);
        set.push(frame.offset, &message);
    }
    stats::add(&hub.ctx.stats.dropped_headers, set.dropped_headers);
    let messages = QueuedSet::new(
        (partition, &set.finish(&hub.memory)),
        deliveries,
        &hub.memory,
    );
    Some(Page { messages, next })
}
