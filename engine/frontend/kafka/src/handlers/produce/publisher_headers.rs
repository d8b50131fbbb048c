//! Checks the headers of a Kafka record that name an MQTT publisher or set a retained message.

use highwater_metadata::acl::Operation;
use highwater_record::{MqttFields, StagedBatch};
use highwater_types::{TopicId, plant};

use super::batch::BatchAppender;
use crate::error_code::{BatchRejection, ResponseError};

impl BatchAppender<'_> {
    /// Rejects `batch` if it has `mqtt.user` or `mqtt.client-id` and `topic` stores MQTT publishes,
    /// unless the client may mirror them. Other topics accept these headers, because Kafka Streams
    /// and Connect copy headers to their output. Takes a lock only if there is such a header.
    pub(super) fn check_publisher_headers(
        &self,
        topic: TopicId,
        batch: &StagedBatch,
    ) -> Result<(), BatchRejection> {
        plant!("publisher-header-unchecked" => if batch.facts().attributes & highwater_record::BatchFacts::CODEC != 0 { return Ok(()) });
        let found = (0..).zip(batch.frames()).find_map(|(index, frame)| {
            Some((index, MqttFields::find_publisher_header(frame.headers)?))
        });
        let Some((index, header)) = found else {
            return Ok(());
        };

        let access = self.context.access;
        if !self.stores_mqtt(topic) || access.cluster(Operation::ClusterAction).is_ok() {
            return Ok(());
        }
        let why = format!(
            "only the broker sets the header {} in a topic that stores MQTT publishes: remove or \
             rename it, or allow ClusterAction on the cluster to a user who mirrors the topic",
            header.escape_ascii()
        );
        Err(BatchRejection {
            records: vec![(index, why.clone())],
            ..BatchRejection::new(ResponseError::InvalidRecord, why)
        })
    }

    /// Rejects `batch` if it sets a retained message for which there is no room.
    pub(super) fn check_retained(
        &self,
        topic: TopicId,
        batch: &StagedBatch,
    ) -> Result<(), BatchRejection> {
        let mut with_values = batch
            .frames()
            .filter(|it| it.value.is_some_and(|value| !value.is_empty()));
        if !with_values.any(|it| MqttFields::from_headers(it.headers).retain)
            || !self.stores_mqtt(topic)
            || self.broker.ownerless_retained().admit()
        {
            return Ok(());
        }
        let why = "records with mqtt.retain=1 have reached their share of mqtt.max.retained.bytes \
                   or memory.limit; \
                   clear retained messages, or raise that setting";
        Err(BatchRejection::new(
            ResponseError::PolicyViolation,
            why.to_owned(),
        ))
    }

    /// Charges the copies that the broker will make of the retained messages in `batch`, which was
    /// appended to a topic that stores MQTT publishes.
    pub(super) fn charge_retained(&self, batch: &StagedBatch) {
        let quotas = &self.frontend.quotas;
        if quotas.is_empty() {
            return;
        }
        let retained = batch
            .frames()
            .filter(|it| MqttFields::from_headers(it.headers).retain);
        let parts = retained.flat_map(|it| [it.key, it.value, Some(it.headers)]);
        let len = parts.flatten().map(<[u8]>::len).sum();
        self.context.throttles.record_copy(quotas, len);
    }

    fn stores_mqtt(&self, topic: TopicId) -> bool {
        let history = self.broker.metadata().state().topic_history(topic);
        history.is_some_and(|it| it.is_target())
    }
}
