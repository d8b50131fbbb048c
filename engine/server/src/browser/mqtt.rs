//! Publishes MQTT messages, and shows the sessions and the topic tree.

use std::time::Duration;

use bytes::BytesMut;
use highwater_broker::access::await_quota;
use highwater_frontend_mqtt::peer::{TreeChild, TreeLevel, TreeSubscriber};
use highwater_frontend_mqtt::{Coverage, PublishedLevel, RetainedMessage};
use highwater_metadata::acl::{CLUSTER_NAME, Identity, Operation, ResourceType};
use highwater_metadata::quotas::QuotaKey;
use highwater_runtime::task::timeout;
use highwater_types::TopicIdPartition;
use serde::Serialize;

use super::record_view::{FIELD_BYTES, RecordRenderer, StoredRecord, origin};
use super::records::SEEK_TIMEOUT;
use super::{
    BrowseError, Browser, BytesView, KafkaView, MqttView, RecordView, SessionList, SessionView,
    SingleMessage, Written, check_limit,
};

const CLUSTER: (ResourceType, &str) = (ResourceType::Cluster, CLUSTER_NAME);

/// One level of the tree of topic names and subscriptions.
#[derive(Debug, Serialize)]
pub struct TreeView {
    /// The parent of the level; `None` for the root.
    pub path: Option<String>,
    /// The retained message whose topic name is `path`.
    pub message: Option<RecordView>,
    /// The Kafka topic to which `message` was written, if the user may read that.
    pub kafka_topic: Option<String>,
    /// The subscriptions whose filter is `path`: at most 1,000.
    pub subscribers: Vec<SubscriberView>,
    /// Ordered by level.
    pub children: Vec<ChildView>,
    /// The level after which the next page starts; `None` on the last page.
    pub next: Option<String>,
    /// Whether every broker responded, and no limit on its work was reached.
    pub is_complete: bool,
    /// Which of the names that have a stored message are included.
    pub coverage: Coverage,
}

/// One subscription of a [`TreeView`].
#[derive(Debug, Serialize)]
pub struct SubscriberView {
    /// The client id.
    pub client_id: String,
    /// The user, without `User:`.
    pub user: String,
    /// The granted QoS.
    pub qos: u8,
    /// The group of a shared subscription.
    pub share: Option<String>,
}

/// One child of a [`TreeView`].
#[derive(Debug, Serialize)]
pub struct ChildView {
    /// The last level of `path`.
    pub level: String,
    /// The whole name or filter.
    pub path: String,
    /// The retained messages at and below the child.
    pub retained: u64,
    /// The subscriptions at and below the child.
    pub subscriptions: u64,
    /// The topic names at and below the child that have a stored message, retained or not.
    pub published: u64,
    /// The latest timestamp of those messages, in ms since the Unix epoch.
    pub last_published_ms: Option<i64>,
    /// Whether a message or a subscription is below the child.
    pub has_children: bool,
    /// The start of the child's own retained message.
    pub preview: Option<BytesView>,
    /// The start of the child's own latest message, retained or not.
    pub latest: Option<BytesView>,
}

impl Browser {
    /// Publishes `message` as an MQTT client does.
    pub async fn publish(
        &self,
        who: &Identity,
        message: SingleMessage,
    ) -> Result<Written, BrowseError> {
        let action = match (message.retain, message.payload.is_empty()) {
            (false, _) => "Publish",
            (true, false) => "PublishRetained",
            (true, true) => "DeleteRetained",
        };
        let name = message.topic.clone();
        let published = self
            .server
            .mqtt
            .publish_single(&self.router, who, message)
            .await;
        self.audit(
            who,
            action,
            ("mqtt", &name),
            published.as_ref().map(|it| (it.0.partition, it.1)),
        );
        let (TopicIdPartition { topic, partition }, offset) = published?;
        let state = self.server.broker.metadata().state();
        let name = state.topic_by_id(topic).map(|it| it.name.to_string());
        let is_visible =
            |name: &String| self.allows(who, Operation::Describe, (ResourceType::Topic, name));
        Ok(Written {
            topic: name.filter(is_visible),
            warning: None,
            partition,
            offset: offset.0,
        })
    }

    /// Lists the sessions after the client id `after` whose client ids contain `filter`. Needs
    /// DESCRIBE on the cluster.
    pub async fn sessions(
        &self,
        who: &Identity,
        after: String,
        filter: String,
        limit: u32,
    ) -> Result<SessionList, BrowseError> {
        self.authorize(who, Operation::Describe, CLUSTER)?;
        check_limit(limit)?;
        let (_permit, mqtt) = (self.scans.acquire_for(who.owner()).await, &self.server.mqtt);
        Ok(mqtt.sessions(&self.router, (after, filter), limit).await)
    }

    /// Describes one session. Needs DESCRIBE on the cluster.
    pub async fn session(
        &self,
        who: &Identity,
        client_id: String,
        user: Option<&str>,
    ) -> Result<SessionView, BrowseError> {
        self.authorize(who, Operation::Describe, CLUSTER)?;
        let _permit = self.scans.acquire_for(who.owner()).await;
        self.server
            .mqtt
            .session(&self.router, client_id, user)
            .await
    }

    /// Returns the children of `path`, or of the root, after the level `after`. Both may be empty
    /// levels.
    pub async fn tree(
        &self,
        who: &Identity,
        path: Option<String>,
        after: Option<String>,
        limit: u32,
    ) -> Result<TreeView, BrowseError> {
        check_limit(limit)?;
        let quotas = (self.server.broker.runtime(), &*self.server.quotas);
        let mut throttle = await_quota(quotas, QuotaKey::ConsumerByteRate, who).await?;
        let _permit = self.scans.acquire_for(who.owner()).await;
        let rights = (who, self.allows(who, Operation::Describe, CLUSTER));
        // One more child tells whether there is a next page.
        let sources = (&*self.router, &self.published);
        let level = (self.server.mqtt).tree(sources, rights, (path.clone(), after), limit + 1);
        let (mut level, published) = level.await;
        let mut buffer = BytesMut::new();
        let frame = level.message.take();
        let mut view = TreeView::new(path, level, &published, limit as usize);
        if let Some(it) = (frame.as_ref()).and_then(|it| RetainedMessage::decode(it, &mut buffer)) {
            let (topic, kafka) = self.source_of(who, &it).await.unzip();
            view.set_message(&it, topic, kafka.flatten());
        }
        throttle.record(quotas.1, view.payload_len());
        Ok(view)
    }
}

impl Browser {
    /// Checks a right that only adds to a response, so a denial is not logged.
    pub(super) fn allows(
        &self,
        who: &Identity,
        operation: Operation,
        (kind, name): (ResourceType, &str),
    ) -> bool {
        let authorizer = self.server.security.authorizer();
        authorizer
            .authorize(who, operation, kind, name)
            .is_allowed()
    }

    /// The Kafka topic of `retained` if `who` may read it, and the record if it still exists.
    async fn source_of(
        &self,
        who: &Identity,
        retained: &RetainedMessage<'_>,
    ) -> Option<(String, Option<KafkaView>)> {
        let (broker, key, offset) = (&self.server.broker, retained.partition, retained.offset);
        let topic = broker
            .metadata()
            .state()
            .topic_by_id(key.topic)?
            .name
            .to_string();
        if !self.allows(who, Operation::Read, (ResourceType::Topic, &topic)) {
            return None;
        }
        let read = self.router.read_from_leader(key, offset, 1, Duration::ZERO);
        let records = timeout(broker.runtime(), SEEK_TIMEOUT, read).await;
        let records = records.and_then(Result::ok);
        Some((topic, records.and_then(|it| kafka_view(&it, retained))))
    }
}

fn kafka_view(
    records: &highwater_broker::access::Records,
    retained: &RetainedMessage<'_>,
) -> Option<KafkaView> {
    let mut frames = StoredRecord::frames(records, retained.partition);
    let (frame, bytes, producer_id) = frames.find(|it| it.0.offset == retained.offset)?;
    // After an unclean election the offset may hold another record.
    let is_same = frame.key == Some(retained.message.topic.as_bytes())
        && frame.timestamp == retained.timestamp;
    let record = is_same.then(|| StoredRecord::new(&frame, bytes, producer_id, FIELD_BYTES))?;
    Some(RecordRenderer::new(false).kafka_view(&record))
}

impl TreeView {
    fn new(
        path: Option<String>,
        mut level: TreeLevel,
        published: &PublishedLevel,
        limit: usize,
    ) -> Self {
        let next = (level.children.len() > limit).then(|| level.children[limit - 1].0.clone());
        level.children.truncate(limit);
        let child = |(level, child): (String, TreeChild)| {
            let found = published.children.get(&level);
            let latest = found.and_then(|found| found.message.as_ref());
            ChildView {
                path: (path.as_ref()).map_or_else(|| level.clone(), |it| format!("{it}/{level}")),
                level,
                retained: child.retained_count,
                subscriptions: child.subscription_count,
                published: found.map_or(0, |found| found.name_count),
                last_published_ms: found
                    .and_then(|found| found.timestamp)
                    .filter(|ms| *ms != -1),
                has_children: child.has_children,
                preview: (child.preview)
                    .map(|(len, start)| BytesView::of_prefix(&start, len as usize)),
                latest: latest
                    .map(|latest| BytesView::of_prefix(&latest.preview, latest.payload_len)),
            }
        };
        let subscriber = |it: TreeSubscriber| SubscriberView {
            client_id: it.client_id,
            user: it.user,
            qos: it.qos,
            share: it.share,
        };
        Self {
            children: level.children.into_iter().map(child).collect(),
            path,
            message: None,
            kafka_topic: None,
            subscribers: level.subscribers.into_iter().map(subscriber).collect(),
            next,
            is_complete: !level.is_partial,
            coverage: published.coverage,
        }
    }

    fn set_message(
        &mut self,
        retained: &RetainedMessage<'_>,
        kafka_topic: Option<String>,
        kafka: Option<KafkaView>,
    ) {
        let mut mqtt = MqttView::new(&retained.message);
        // Only Kafka consumers learn who published a message.
        mqtt.client_id.take_if(|_| kafka_topic.is_none());
        self.kafka_topic = kafka_topic;
        self.message = Some(RecordView {
            partition: retained.partition.partition,
            offset: retained.offset.0,
            timestamp_ms: Some(retained.timestamp).filter(|it| *it != -1),
            origin: origin(retained.is_from_mqtt),
            value: Some(BytesView::new(retained.payload, FIELD_BYTES)),
            kafka,
            mqtt: Some(mqtt),
            mqtt_absent: None,
        });
    }

    /// The size of the payloads in the response, in bytes.
    fn payload_len(&self) -> usize {
        let previews = self
            .children
            .iter()
            .flat_map(|child| child.preview.iter().chain(&child.latest));
        let payloads = previews.chain(self.message.iter().flat_map(|it| &it.value));
        let shown = payloads.flat_map(|it| it.text.as_ref().or(it.base64.as_ref()));
        shown.map(String::len).sum()
    }
}
