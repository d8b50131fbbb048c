//! Applies the client quotas to a connection: publishes by pausing the input, deliveries by pacing
//! the output. MQTT has no field that tells a client to slow down.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use highwater_broker::{QuotaClient, Throttle};
use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_mqtt::PacketType;

use super::Connection;
use super::responses::Response;

/// Enforces `producer_byte_rate` on PUBLISH packets.
#[derive(Default)]
pub(super) struct PublishThrottle {
    throttle: Throttle,
    /// For how long the input has been paused since the last PINGRESP, in milliseconds.
    paused_ms: u32,
}

impl PublishThrottle {
    /// Whether `packet` must not be handled before [`PublishThrottle::wait`] has completed.
    #[inline]
    pub(super) fn must_wait(&mut self, connection: &Connection, packet: &[u8]) -> bool {
        is_of_type(packet, PacketType::Publish)
            && bind(&mut self.throttle, connection, QuotaKey::ProducerByteRate)
            && self.throttle.allowance(&connection.hub.frontend.quotas) == 0
    }

    /// Waits until the connection may publish again. The keep alive expires on neither side.
    ///
    /// The client's PINGREQ may be queued behind more publishes than the quota allows in one keep
    /// alive interval, so a PINGRESP is sent without it.
    pub(super) async fn wait(&mut self, connection: &Connection) {
        let (runtime, quotas) = (connection.hub.runtime(), &connection.hub.frontend.quotas);
        let ping_interval_ms = u32::from(connection.options.keep_alive_s) * 500;
        loop {
            let began = runtime.mono();
            connection.last_input.set(began);
            match self.throttle.pause(quotas).min(Throttle::RECHECK_INTERVAL) {
                Duration::ZERO => return,
                pause => runtime.sleep(pause.max(Duration::from_millis(1))).await,
            }
            let paused_ms = (runtime.mono() - began).as_millis() as u32;
            self.paused_ms = self.paused_ms.saturating_add(paused_ms);
            let mut responses = connection.responses.borrow_mut();
            if (1..=self.paused_ms).contains(&ping_interval_ms) && !responses.is_full() {
                responses.push(None, Response::PingResp);
                self.paused_ms = 0;
            }
        }
    }

    /// Records that `packet` has been handled.
    #[inline]
    pub(super) fn record(&mut self, connection: &Connection, packet: &[u8]) {
        if is_of_type(packet, PacketType::Publish) {
            let quotas = &connection.hub.frontend.quotas;
            self.throttle.record(quotas, packet.len());
        } else if is_of_type(packet, PacketType::PingReq) {
            self.paused_ms = 0;
        }
    }
}

/// Enforces `consumer_byte_rate` on deliveries. Other packets are never delayed. The session of a
/// paced connection lags like that of a slow client, and loses no message.
#[derive(Default)]
pub(super) struct DeliveryThrottle {
    throttle: Throttle,
    timer: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

impl DeliveryThrottle {
    /// How many bytes of messages may be sent now; one message may exceed it. If it is 0, the task
    /// is woken when that may have changed.
    #[inline]
    pub(super) fn poll_allowance(
        &mut self,
        connection: &Connection,
        context: &mut Context<'_>,
    ) -> usize {
        let quotas = &connection.hub.frontend.quotas;
        while (self.timer.as_mut()).is_none_or(|timer| timer.as_mut().poll(context).is_ready()) {
            self.timer = None;
            if !bind(&mut self.throttle, connection, QuotaKey::ConsumerByteRate) {
                return usize::MAX;
            }
            if let bytes @ 1.. = self.throttle.allowance(quotas) {
                return bytes;
            }
            let pause = self.throttle.pause(quotas).min(Throttle::RECHECK_INTERVAL);
            self.timer = Some(Box::pin(connection.hub.runtime().sleep(pause)));
        }
        0
    }

    /// Records that `bytes` of messages are being sent.
    #[inline]
    pub(super) fn record(&mut self, connection: &Connection, bytes: usize) {
        self.throttle.record(&connection.hub.frontend.quotas, bytes);
    }
}

#[inline]
fn bind(throttle: &mut Throttle, connection: &Connection, key: QuotaKey) -> bool {
    let client = QuotaClient {
        user: connection.session.identity.user(),
        client_id: &connection.session.client_id,
    };
    throttle.bind(&connection.hub.frontend.quotas, key, client)
}

#[inline]
fn is_of_type(packet: &[u8], packet_type: PacketType) -> bool {
    packet[0] >> 4 == packet_type as u8
}
