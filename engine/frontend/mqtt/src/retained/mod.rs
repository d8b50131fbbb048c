//! Retained messages. Source: MQTT 5, 3.3.1.3.
//!
//! A retained message is an ordinary record of `mqtt.messages`, which retention deletes. So the
//! leader of `__mqtt_retained` reads that topic, copies the retained records to its own log, and
//! indexes them by topic name. PUBACK does not wait for the copy. Retention, DeleteRecords and the
//! retained messages of a new subscription do.

mod copier;
mod format;
mod index;

use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use highwater_broker::access::{self, Router};
use highwater_partition::PartitionKey;
use highwater_protocol_peer::{Call, MqttCall, Reply, RetainedQuery};
use highwater_record::FrameView;
use highwater_runtime::Runtime;
use highwater_types::{Offset, Position, TopicId};

use crate::mapping::Message;
use crate::message_set::MessageSetBuilder;
use crate::offsets::StartOffsets;
use crate::queue::{Deliveries, Delivery, Page, QueuedSet, RetainedScan};
use crate::{Hub, MESSAGES_TOPIC, MqttFrontend, stats, topics};
use copier::RetainedCopier;

/// How long the leader of `__mqtt_retained` may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after `__mqtt_retained` could not be created for an existing `mqtt.messages`.
const CREATE_BACKOFF: Duration = Duration::from_secs(2);

/// A broker's part in keeping retained messages.
pub(crate) struct RetainedStore<R: Runtime> {
    /// Present while this broker leads `__mqtt_retained`.
    copier: Mutex<Option<Arc<RetainedCopier<R>>>>,
    /// The offsets below which `mqtt.messages` is known to be copied.
    retention_limits: Mutex<StartOffsets>,
}

impl<R: Runtime> Default for RetainedStore<R> {
    fn default() -> Self {
        Self {
            copier: Mutex::new(None),
            retention_limits: Mutex::default(),
        }
    }
}

impl<R: Runtime> RetainedStore<R> {
    /// Starts a copier if this broker has become the leader of `__mqtt_retained`, and lets it
    /// follow new partitions. The tasks of a copier end by themselves with its leader epoch.
    pub(crate) fn apply_leadership(&self, frontend: &Arc<MqttFrontend<R>>, router: &Rc<Router<R>>) {
        let mut copier = lock(&self.copier);
        if !copier.as_ref().is_some_and(|it| it.is_current()) {
            *copier = RetainedCopier::new(&frontend.broker);
        }
        if let Some(copier) = &*copier {
            copier.follow_sources(frontend, router);
        }
    }

    /// The offset of `partition`, of `mqtt.messages`, below which no retained record needs copying.
    pub(crate) fn retention_limit(&self, partition: PartitionKey) -> Offset {
        lock(&self.retention_limits).of(partition)
    }

    /// Asks how far the copy is, if that limits the retention of a partition that this broker
    /// leads.
    pub(crate) async fn refresh_retention_limits(&self, router: &Router<R>) {
        let broker = router.broker();
        let Some(topic) = broker.catalog().named(MESSAGES_TOPIC).cloned() else {
            return;
        };
        let mut led = topic.online_partitions().filter(|it| it.is_leader());
        if !led.any(|it| self.retention_limit(it.key()) != it.offsets().high_watermark) {
            return;
        }
        let Some(partition) = topics::retained_partition(broker) else {
            // Kafka producers can set retained messages before the first CONNECT.
            access::create_topics(broker, &[topics::new_retained_topic(broker)]).await;
            if topics::retained_partition(broker).is_none() {
                broker.runtime().sleep(CREATE_BACKOFF).await;
            }
            return;
        };
        let call = Call::Mqtt(MqttCall::CopiedOffsets(topic.id));
        if let Reply::Offsets(offsets) = router.call_leader(partition, call, RESPONSE_TIMEOUT).await
        {
            *lock(&self.retention_limits) =
                (0..).map(|index| (topic.id, index)).zip(offsets).collect();
        }
    }

    /// Handles `MqttCall::CopiedOffsets`.
    pub(crate) fn handle_copied_offsets(&self, topic: TopicId) -> Reply {
        match &*lock(&self.copier) {
            Some(copier) => Reply::Offsets(copier.copied_offsets(topic)),
            None => unavailable(),
        }
    }

    /// Handles `MqttCall::Retained`.
    pub(crate) async fn handle_query(&self, query: &RetainedQuery) -> Reply {
        let Some(copier) = lock(&self.copier).clone() else {
            return unavailable();
        };
        copier.query(query).await.unwrap_or_else(unavailable)
    }
}

/// Reads the next page of `scan`. After `None`, retry with a backoff.
pub(crate) async fn read_page<R: Runtime>(hub: &Hub<R>, scan: &RetainedScan) -> Option<Page> {
    let broker = &hub.frontend.broker;
    // The copy of a deleted topic does not advance any more.
    let topic = broker
        .catalog()
        .named(MESSAGES_TOPIC)
        .map_or(TopicId::NONE, |it| it.id);
    let starts = scan.starts.of_topic(topic);
    let call = Call::Mqtt(MqttCall::Retained(RetainedQuery {
        filter: scan.filter.clone(),
        after: scan.after.clone(),
        topic: if starts.is_empty() {
            TopicId::NONE
        } else {
            topic
        },
        starts,
    }));
    let partition = topics::retained_partition(broker)?;
    let reply = hub
        .router
        .call_leader(partition, call, RESPONSE_TIMEOUT)
        .await;
    let Reply::Retained { frames, next } = reply else {
        return None;
    };
    let (mut set, mut deliveries) = (MessageSetBuilder::default(), Deliveries::default());
    let (subscription, mut rest) = (&scan.subscription, &frames[..]);
    while !rest.is_empty() {
        let frame = FrameView::decode(rest, Position(0)).ok()??;
        rest = &rest[frame.frame_len..];
        let message = Message::from_record(&frame)?;
        let is_own = message.fields.client_id == Some(subscription.session.client_id.as_bytes());
        if subscription.options.no_local && is_own {
            continue;
        }
        deliveries.list.push_back(Delivery {
            index: set.next_index(),
            id_count: subscription.id.is_some().into(),
            qos: message.qos().min(subscription.options.qos),
            retain: true,
        });
        deliveries.subscription_ids.extend(subscription.id);
        set.push(frame.offset, &message);
    }
    stats::add(&hub.frontend.stats.dropped_headers, set.dropped_headers);
    let messages = QueuedSet::new(
        (partition, &set.finish(&hub.memory)),
        deliveries,
        &hub.memory,
    );
    Some(Page { messages, next })
}

fn unavailable() -> Reply {
    topics::unavailable("the retained messages are not available on this broker")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("the lock is not poisoned")
}
