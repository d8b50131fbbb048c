//! The retained message that tells whether a bridge is connected: `1` or `0`, as in mosquitto.
//!
//! On both sides the `0` is the will of the connection, so it also follows a crash.

use highwater_broker::{QuotaClient, Throttle};
use highwater_metadata::bridges::BridgeDefinition;
use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_mqtt::{Packet, Properties, Publish, QoS, ReasonCode, Will};

use super::handshake::state_qos;
use crate::connection::Connection;
use crate::context::bridges::remote_client_id;
use crate::frontend::Hub;
use crate::publish::quota_len;
use crate::session::Rejection;

/// The state messages of one bridge.
pub(super) struct Notification<'a> {
    hub: &'a Hub,
    bridge: &'a BridgeDefinition,
    topic: String,
}

impl<'a> Notification<'a> {
    pub(super) fn new(hub: &'a Hub, bridge: &'a BridgeDefinition) -> Self {
        let topic = bridge.notification_topic.clone().unwrap_or_else(|| {
            let client_id = remote_client_id(&hub.ctx.broker, bridge);
            format!("$SYS/broker/connection/{client_id}/state")
        });
        Self { hub, bridge, topic }
    }

    pub(super) fn local_will(&self) -> Option<Will<'_>> {
        let is_on = self.bridge.notifications.local
            && self.hub.check_topic(&self.topic).is_ok()
            && !self.hub.is_mirrored(&self.topic);
        is_on.then(|| self.will())
    }

    pub(super) fn remote_will(&self) -> Option<Will<'_>> {
        self.bridge.notifications.remote.then(|| Will {
            qos: state_qos(self.bridge),
            retain: self.bridge.sends_retain_flag,
            ..self.will()
        })
    }

    /// Publishes `1` on each side that has a will.
    pub(super) async fn publish_connected(&self, connection: &Connection) -> Result<(), Rejection> {
        if let Some(will) = self.remote_will() {
            let mut session = connection.session();
            let packet_id = match will.qos {
                QoS::AtMostOnce => 0,
                _ => session.next_packet_id(),
            };
            session.request(Packet::Publish(connected(will, packet_id)));
        }
        let client = connection.subscriber.client();
        let acls = &self.hub.delivery.acls;
        let Some(will) = self
            .local_will()
            .filter(|it| acls.may_publish(client, it.topic))
        else {
            return Ok(());
        };
        // For this message and the will. The bridge's next publishes wait for the debt.
        let (quotas, mut throttle) = (&self.hub.ctx.quotas, Throttle::default());
        let (user, client_id) = (client.0.user(), client.1);
        throttle.bind(
            quotas,
            QuotaKey::ProducerByteRate,
            QuotaClient { user, client_id },
        );
        throttle.record(quotas, 2 * quota_len(&connected(will, 0), 0, client));
        let failed = || Rejection::new(ReasonCode::SERVER_BUSY, "its state cannot be published");
        loop {
            let blocked = match self.hub.publish(client, &connected(will, 0)) {
                Ok(receipt) => return receipt.await.map(drop).map_err(|_| failed()),
                Err(blocked) => blocked,
            };
            if !self.hub.unblock(blocked).await {
                return Err(failed());
            }
        }
    }

    fn will(&self) -> Will<'_> {
        Will {
            qos: QoS::AtLeastOnce,
            retain: true,
            properties: Properties::EMPTY,
            topic: &self.topic,
            payload: b"0",
        }
    }
}

fn connected(will: Will<'_>, packet_id: u16) -> Publish<'_> {
    Publish {
        dup: false,
        qos: will.qos,
        retain: will.retain,
        topic: will.topic,
        packet_id,
        properties: Properties::EMPTY,
        payload: b"1",
    }
}
