//! Shows the newest messages of one MQTT topic name.

use highwater_broker::access::await_quota;
use highwater_frontend_mqtt::HistoryMessage;
use highwater_metadata::acl::{Identity, Operation, ResourceType};
use highwater_metadata::quotas::QuotaKey;
use serde::Serialize;

use super::{BrowseError, Browser, BytesView, check_limit};

/// The newest messages of a topic name.
#[derive(Debug, Serialize)]
pub struct HistoryView {
    /// Newest first.
    pub messages: Vec<HistoryEntry>,
    /// Whether every partition was searched in time.
    pub is_complete: bool,
}

/// One message of a [`HistoryView`].
#[derive(Debug, Serialize)]
pub struct HistoryEntry {
    /// The Kafka topic of the record, if the user may read that.
    pub kafka_topic: Option<String>,
    /// The partition.
    pub partition: u32,
    /// The offset.
    pub offset: u64,
    /// In ms since the Unix epoch; `None` if the producer set none.
    pub timestamp_ms: Option<i64>,
    /// The QoS.
    pub qos: u8,
    /// The RETAIN flag.
    pub retain: bool,
    /// The payload.
    pub value: BytesView,
}

impl Browser {
    /// Returns the newest `limit` messages of the topic `name` that `who` may receive.
    pub async fn history(
        &self,
        who: &Identity,
        name: &str,
        limit: u32,
    ) -> Result<HistoryView, BrowseError> {
        check_limit(limit)?;
        let quotas = (self.server.broker.runtime(), &*self.server.quotas);
        let mut throttle = await_quota(quotas, QuotaKey::ConsumerByteRate, who).await?;
        let _permit = self.scans.acquire_for(who.owner()).await;
        let history = self
            .server
            .mqtt
            .history(&self.router, who, name, limit as usize);
        let (messages, is_complete) = history.await?;
        throttle.record(quotas.1, messages.iter().map(|it| it.payload.len()).sum());
        let state = self.server.broker.metadata().state();
        let may_read =
            |topic: &String| self.allows(who, Operation::Read, (ResourceType::Topic, topic));
        let entry = |it: HistoryMessage| HistoryEntry {
            kafka_topic: state
                .topic_by_id(it.partition.topic)
                .map(|it| it.name.to_string())
                .filter(may_read),
            partition: it.partition.partition,
            offset: it.offset.0,
            timestamp_ms: Some(it.timestamp).filter(|it| *it != -1),
            qos: it.qos,
            retain: it.retain,
            value: BytesView::of_prefix(&it.payload, it.payload_len),
        };
        Ok(HistoryView {
            messages: messages.into_iter().map(entry).collect(),
            is_complete,
        })
    }
}
