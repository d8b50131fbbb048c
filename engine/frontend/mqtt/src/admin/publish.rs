//! Publishes a single message for a user who has no MQTT connection, with the checks, the routing
//! and the record of a client's PUBLISH.

use bytes::Bytes;
use highwater_broker::access::{self, BROWSER_CLIENT_ID, BrowseError, Router, await_quota};
use highwater_metadata::acl::Identity;
use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_mqtt::{Properties, Property, Publish, QoS, ReasonCode, Version, topic};
use highwater_protocol_peer::{AppendOnce, PeerRejection, Response};
use highwater_record::{BatchBuilder, Flags, HeadersBuilder};
use highwater_runtime::task::{LocalBoxFuture, Semaphore};
use highwater_types::{Offset, RoutingEpoch, TopicIdPartition};

use super::RESPONSE_TIMEOUT;
use crate::context::authorization;
use crate::frontend::MqttFrontend;
use crate::mapping::routes::{MIRRORED, Routes};
use crate::mapping::{OwnedPublish, check_name, encode_properties, topics};
use crate::peer::RetainedQuery;
use crate::publish::{RecordEncoder, quota_len};
use crate::retained::admission::{NO_ROOM, UNAVAILABLE};

/// The content of one PUBLISH, not validated yet.
#[derive(Clone, Debug, Default)]
pub struct SingleMessage {
    /// The topic name.
    pub topic: String,
    /// The payload.
    pub payload: Bytes,
    /// The QoS.
    pub qos: u8,
    /// The RETAIN flag.
    pub retain: bool,
    /// The content type.
    pub content_type: Option<String>,
    /// The user properties, in order.
    pub user_properties: Vec<(String, String)>,
}

impl SingleMessage {
    /// Applies the rules of the wire format.
    fn validate(self) -> Result<OwnedPublish, &'static str> {
        topic::as_name(self.topic.as_bytes()).ok_or(
            "the topic name must have 1 to 65,535 bytes, and no +, # or control characters",
        )?;
        let pairs = || self.user_properties.iter();
        let texts = pairs().flat_map(|(name, value)| [name, value]);
        if (texts.chain(&self.content_type)).any(|it| topic::as_string(it.as_bytes()).is_none()) {
            return Err(
                "the text of a property must have at most 65,535 bytes, and no control characters",
            );
        }
        let content_type = self.content_type.as_deref().map(Property::ContentType);
        let user = pairs().map(|(name, value)| Property::UserProperty(name, value));
        let properties = encode_properties(content_type.into_iter().chain(user));
        crate::mapping::check_properties(Properties::from_encoded(&properties))
            .map_err(|(_, why)| why)?;
        Ok(OwnedPublish::new(&Publish {
            dup: false,
            qos: QoS::from_level(self.qos).ok_or("the QoS must be 0, 1 or 2")?,
            retain: self.retain,
            topic: &self.topic,
            packet_id: 0,
            properties: Properties::from_encoded(&properties),
            payload: &self.payload,
        }))
    }
}

impl MqttFrontend {
    /// Stores `message` once with acks=all, whatever its QoS, and returns the place of its record.
    /// Creates the topic that it maps to if that is missing.
    ///
    /// # Errors
    /// [`BrowseError`].
    pub fn publish_single<'a>(
        &'a self,
        router: &'a Router,
        who: &'a Identity,
        message: SingleMessage,
    ) -> LocalBoxFuture<'a, Result<(TopicIdPartition, Offset), BrowseError>> {
        Box::pin(async move {
            let (runtime, quotas) = (self.ctx.broker.runtime(), &*self.ctx.quotas);
            let mut throttle =
                await_quota((runtime, quotas), QuotaKey::ProducerByteRate, who).await?;
            let message = message.validate();
            let message = message.map_err(|why| BrowseError::Invalid(rejected(why)))?;
            let publish = message.as_publish();
            let len = publish.packet_len(Version::V5, Properties::EMPTY);
            if len > self.ctx.settings.packet_bytes_max {
                let why = format!("a packet of {len} bytes exceeds mqtt.max.packet.bytes");
                return Err(BrowseError::TooLarge(rejected(&why)));
            }
            throttle.record(quotas, quota_len(&publish, len, (who, BROWSER_CLIENT_ID)));
            let (partition, offset) = loop {
                let (partition, routing_epoch) =
                    Box::pin(self.admit_single(who, publish.topic)).await?;
                match self
                    .retained
                    .admission
                    .admit(router, who, &publish, RESPONSE_TIMEOUT)
                    .await
                {
                    Some(true) => {}
                    Some(false) => return Err(BrowseError::TooLarge(rejected(NO_ROOM))),
                    None => return Err(BrowseError::not_stored(UNAVAILABLE)),
                }
                let encoder = RecordEncoder {
                    settings: &self.ctx.settings,
                    client_id: BROWSER_CLIENT_ID,
                    user: who.user(),
                    routing_epoch,
                };
                let mut batch = BatchBuilder::new(Flags(Flags::ORIGIN_MQTT), 0, None, len);
                let mut headers = HeadersBuilder::default();
                encoder.push(&publish, runtime.wall_ms(), &mut headers, &mut batch);
                let batch = access::encode_batch(partition, &mut batch.finish());
                let call = AppendOnce { partition, batch };
                let reply = router.write_once(partition, call).await?;
                // A rejected record is not stored, and the cause may be a change of the routing.
                let next_epoch = routing_epoch.next();
                if reply.is_ok() || !access::await_routing_epoch(&self.ctx.broker, next_epoch).await
                {
                    break (partition, outcome(reply)?);
                }
            };
            if let Some(retained) =
                topics::retained_partition(&self.ctx.broker).filter(|_| publish.retain)
            {
                // The response waits for the copy, so that the user's next look at the tree has it.
                let call = RetainedQuery {
                    filter: publish.topic.to_owned(),
                    after: publish.topic.to_owned(),
                    starts: vec![(partition, offset.plus(1))],
                    awaited: vec![partition.topic],
                };
                let _ = Box::pin(router.call_leader(retained, call, RESPONSE_TIMEOUT)).await;
            }
            Ok((partition, offset))
        })
    }

    /// Checks that `who` may publish to `name`, and returns the partition for that.
    async fn admit_single(
        &self,
        who: &Identity,
        name: &str,
    ) -> Result<(TopicIdPartition, RoutingEpoch), BrowseError> {
        // A user who may not publish to `name` must not learn that a Kafka topic is exposed there.
        let is_exposed = || {
            let authorizer = self.ctx.security.authorizer();
            let decision = authorizer.publish(who, BROWSER_CLIENT_ID, name);
            decision.is_allowed() && Routes::new(&self.ctx.broker).is_exposed(name)
        };
        check_name(name, &self.ctx.settings, is_exposed).map_err(|(reason, why)| match reason {
            ReasonCode::NOT_AUTHORIZED => BrowseError::Denied(rejected(why)),
            _ => BrowseError::Invalid(rejected(why)),
        })?;
        let check_acls = || {
            let acls = (&*self.ctx.security, &self.ctx.security.authorizer());
            let is_allowed = authorization::may_publish(acls, (who, BROWSER_CLIENT_ID), name);
            let why = "the ACLs do not allow the user to publish to this topic";
            is_allowed
                .then_some(())
                .ok_or_else(|| BrowseError::Denied(rejected(why)))
        };
        check_acls()?;
        if !self
            .store
            .will_recovery
            .wait(self.ctx.broker.runtime())
            .await
        {
            let why = "this broker is still publishing the wills from before its restart";
            return Err(BrowseError::not_stored(why));
        }
        if self.ctx.is_unavailable() {
            let why = "this broker is stopping, or has no contact with the controller";
            return Err(BrowseError::not_stored(why));
        }
        // The user may lack DESCRIBE on the Kafka topic, so its name is left out.
        let missing = || BrowseError::not_stored("its Kafka topic cannot be created or written");
        let turn = Semaphore::new(1);
        if !topics::ensure(&self.ctx.broker, &turn).await {
            return Err(missing());
        }
        if let Err(topic) = Routes::new(&self.ctx.broker).route(name) {
            topics::ensure_target(&self.ctx.broker, &turn, &topic).await;
        }
        // The rules, and with them the Kafka topic whose ACLs apply, may have changed meanwhile.
        check_acls()?;
        let mut routes = Routes::new(&self.ctx.broker);
        if routes.is_mirrored(name) {
            return Err(BrowseError::Invalid(rejected(MIRRORED.1)));
        }
        Ok((routes.route(name).map_err(|_| missing())?, routes.epoch))
    }
}

fn rejected(why: &str) -> String {
    format!("The message was rejected: {why}.")
}

fn outcome(reply: Response<AppendOnce>) -> Result<Offset, BrowseError> {
    Err(match reply {
        Ok(Ok(offset)) => return Ok(offset),

        Err(PeerRejection::Impossible(why)) => BrowseError::Invalid(rejected(&why)),
        Ok(Err(why)) => BrowseError::OutcomeUnknown(why),
        Err(rejection) => BrowseError::not_stored(&rejection.to_string()),
    })
}
