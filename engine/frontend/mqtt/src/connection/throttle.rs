//! Applies the client quotas to a connection: publishes by pausing the input, deliveries by pacing
//! the output. MQTT has no field that tells a client to slow down.

use std::task::Context;
use std::time::Duration;

use highwater_broker::{QuotaClient, Throttle};
use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::task::LocalBoxFuture;

use super::Connection;

/// Enforces one quota on the packets of one direction. The session of a paced connection lags like
/// that of a slow client, and loses no message.
#[derive(Default)]
pub(super) struct ConnectionThrottle {
    throttle: Throttle,
    /// The current pause, with its start.
    timer: Option<(Duration, LocalBoxFuture<'static, ()>)>,
    /// The bytes since [`ConnectionThrottle::finish`].
    last_len: Option<u32>,
    /// Whether those bytes pass ahead of the quota.
    is_taken_over: bool,
}

impl ConnectionThrottle {
    /// How many bytes may pass now; one message may exceed it. If it is 0, the task is woken when that
    /// may have changed. The length of each pause that has ended goes to `paused`.
    #[inline]
    pub(super) fn poll_allowance(
        &mut self,
        context: &mut Context<'_>,
        connection: &Connection,
        key: QuotaKey,
        mut paused: impl FnMut(Duration),
    ) -> usize {
        let Connection {
            hub, subscriber, ..
        } = connection;
        let quotas = &hub.ctx.quotas;
        while self
            .timer
            .as_mut()
            .is_none_or(|(_, it)| it.as_mut().poll(context).is_ready())
        {
            if let Some((began, _)) = self.timer.take() {
                paused(hub.runtime().mono() - began);
            }
            let client = QuotaClient {
                user: subscriber.identity.user(),
                client_id: &subscriber.client_id,
            };
            if !self.throttle.bind(quotas, key, client) {
                return usize::MAX;
            }
            if let bytes @ 1.. = self.throttle.allowance(quotas) {
                return bytes;
            }
            if let Some(len) = self.last_len.map(|it| it as usize)
                && self.is_taken_over
                && len < hub.ctx.settings.packet_bytes_max
                && self.throttle.excess_debt(quotas, len).is_zero()
            {
                return 1;
            }
            let pause = self
                .throttle
                .pause(quotas)
                .clamp(Duration::from_millis(1), Throttle::RECHECK_INTERVAL);
            self.timer = Some((hub.runtime().mono(), hub.runtime().sleep(pause)));
        }
        0
    }

    /// The connection is stopping for `reason`. Returns the size of its packets since then.
    ///
    /// After a takeover the client waits for them, so they pass together like one large packet, and
    /// its next connection repays the debt.
    pub(super) fn finish(&mut self, reason: ReasonCode) -> u32 {
        self.is_taken_over = reason == ReasonCode::SESSION_TAKEN_OVER;
        *self.last_len.get_or_insert_with(|| {
            self.timer = None;
            0
        })
    }

    #[inline]
    pub(super) fn is_paused(&self) -> bool {
        self.timer.is_some()
    }

    /// Records the time since `began`, rounded up to the next microsecond.
    #[inline]
    pub(super) fn record_time(&mut self, connection: &Connection, began: Option<Duration>) {
        if let Some(began) = began {
            let time = connection.hub.runtime().mono().saturating_sub(began);
            self.record(connection, time.as_micros() as usize + 1);
        }
    }

    #[inline]
    pub(super) fn record(&mut self, connection: &Connection, bytes: usize) {
        self.throttle.record(&connection.hub.ctx.quotas, bytes);
        if let Some(len) = &mut self.last_len {
            *len = len.saturating_add(bytes as u32);
        }
    }
}
