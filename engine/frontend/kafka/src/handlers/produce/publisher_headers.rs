//! Keeps Kafka producers from forging the headers that name the publisher of an MQTT message.

use highwater_metadata::acl::Operation;
use highwater_record::{MqttFields, StagedBatch};
use highwater_types::{TopicId, plant};

use super::batch::Shared;
use crate::error_code::{BatchRejection, ResponseError};

impl Shared<'_> {
    /// Rejects `batch` if it has `mqtt.user` or `mqtt.client-id` and `topic` stores MQTT publishes,
    /// unless the client may mirror them. Other topics accept these headers, because Kafka Streams
    /// and Connect copy headers to their output. Takes a lock only if there is such a header.
    pub(super) fn check_publisher_headers(
        &self,
        topic: TopicId,
        batch: &StagedBatch,
    ) -> Result<(), BatchRejection> {
        plant!(PublisherHeaderUnchecked => if batch.facts().attributes & highwater_record::BatchFacts::CODEC != 0 { return Ok(()) });
        let found = (0..).zip(batch.frames()).find_map(|(index, frame)| {
            Some((index, MqttFields::find_publisher_header(frame.headers)?))
        });
        let Some((index, header)) = found else {
            return Ok(());
        };
        let history = self.broker.metadata().state().topic_history(topic);
        let access = self.context.access;
        if !history.is_some_and(|it| it.is_target())
            || access.cluster(Operation::ClusterAction).is_ok()
        {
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
}
