//! Treats the records that a link pushes to a topic of MQTT messages as publishes of its user.
//!
//! The MQTT ACLs decide on each of them. If the link places them by the mapping rules, it needs no other right.

use highwater_broker::TopicEntry;
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_protocol_admin::sites::ROUTING_EPOCH_TAG;
use highwater_protocol_kafka::batch::Limits;
use highwater_protocol_kafka::message::messages::produce_request::PartitionProduceData;
use highwater_record::StagedBatch;
use highwater_types::{RoutingEpoch, plant};

use super::batch::BatchAppender;
use crate::error_code::{BatchRejection, ResponseError};

/// Room for the batch header, and for the headers with the MQTT fields and the origin.
const ADDED_BYTES_MAX: usize = 64 << 10;

/// How much of a topic name a rejection quotes.
const NAME_BYTES_MAX: usize = 150;

/// The epoch of the mapping rules by which a link has chosen the partition of `data`.
pub(super) fn routing_epoch(data: &PartitionProduceData) -> Option<RoutingEpoch> {
    let bytes = data.unknown_tagged_fields.get(&ROUTING_EPOCH_TAG)?;
    Some(RoutingEpoch(u32::from_be_bytes(*bytes.as_array()?)))
}

impl BatchAppender<'_> {
    /// Lets a link push each message that an MQTT client could publish here.
    pub(super) fn raise_for_pushed(&self, topic: &TopicEntry, limits: &mut Limits) {
        if self.placed_in.get().is_some()
            && self.context.is_link()
            && self.mapping.is_target(topic.id, &topic.name)
        {
            let len = self.broker.settings().mqtt.packet_bytes_max + ADDED_BYTES_MAX;
            limits.batch_bytes_max = limits.batch_bytes_max.max(len);
            limits.inflated_bytes_max = limits.inflated_bytes_max.max(len);
        }
    }

    /// Rejects `batch` of a link at the first message that its user may not publish.
    pub(super) fn check_pushed(
        &self,
        topic: &TopicEntry,
        batch: &StagedBatch,
        placed_in: Option<RoutingEpoch>,
    ) -> Result<(), BatchRejection> {
        let (access, epoch) = (self.context.access, self.mapping.routing().epoch());
        if placed_in > Some(epoch) {
            // This broker's metadata is behind.
            return Err(ResponseError::NotLeaderOrFollower.into());
        }
        plant!("link-ignores-mqtt-acls" => return Ok(()));
        if access.is_exempt()
            || !self.context.is_link()
            || !self.mapping.is_target(topic.id, &topic.name)
        {
            return Ok(());
        }
        let (authorizer, who) = (access.security.authorizer(), access.identity);
        let may_write = access.allows(Operation::Write, ResourceType::Topic, &topic.name);
        if !may_write && placed_in.is_none() {
            return Ok(access.topic(Operation::Write, &topic.name)?);
        }
        // The append of an earlier epoch succeeds only for a batch that is in the log already.
        let is_in_place =
            |name| placed_in < Some(epoch) || self.mapping.rules().topic_of(name) == &*topic.name;
        let mut allowed = None;
        for (index, frame) in (0..).zip(batch.frames()) {
            let name = frame.key.and_then(|key| str::from_utf8(key).ok());
            let why = match name {
                Some(_) if name == allowed => continue,
                Some(name) if may_write || is_in_place(name) => {
                    let (resource, decision) = (
                        (ResourceType::MqttTopic, name),
                        authorizer.publish(who, "", name),
                    );
                    if access
                        .security
                        .enforce(who, Operation::Write, resource, decision)
                    {
                        allowed = Some(name);
                        continue;
                    }
                    let shown = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
                    format!("the link's user may not publish to {shown:?}")
                }
                None if may_write => continue,
                _ => format!(
                    "it is no MQTT message of {}, to which the link's user may not write",
                    topic.name
                ),
            };
            return Err(BatchRejection {
                records: vec![(index, why.clone())],
                ..BatchRejection::new(ResponseError::InvalidRecord, why)
            });
        }
        Ok(())
    }
}
