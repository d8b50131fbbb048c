//! Retries the messages of a connected bridge that were rejected, or skips them for an operator.

use std::time::Duration;

use highwater_protocol_admin::{DescribeRejected, SkipRejected};
use highwater_protocol_mqtt::ReasonCode;
use highwater_protocol_peer::{PeerRejection, Response};
use highwater_runtime::task::timeout;
use highwater_runtime::{Backoff, interval};

use crate::connection::Connection;
use crate::context::MqttContext;
use crate::session::Session;

/// How long a bridge stays connected after a limit has rejected a received message. Only a new
/// connection gets that message again.
const RECONNECT_DELAY: Duration = Duration::from_secs(5);

/// The same after a rejection whose cause rarely ends without a restart. Each connect repeats the
/// retained messages.
const LASTING_RECONNECT_DELAY: Duration = Duration::from_secs(60);

/// How long an operator waits for the bridge to skip.
const SKIP_TIMEOUT: Duration = Duration::from_secs(5);

/// The retries of one connection.
pub(super) struct Retries {
    backoff: Backoff,
    /// When the first held message is sent again.
    resend_at: Option<Duration>,
    /// When a received message was first seen to be held.
    received_at: Option<Duration>,
    /// Whether the bridge must reconnect for the messages after a skipped one.
    has_skipped_received: bool,
}

/// The result of [`Retries::step`].
pub(super) struct Step {
    /// What is rejected, if anything is.
    pub(super) rejected: Option<String>,
    pub(super) must_reconnect: bool,
}

impl Retries {
    pub(super) fn new() -> Self {
        Self {
            backoff: Backoff::OUTAGE,
            resend_at: None,
            received_at: None,
            has_skipped_received: false,
        }
    }

    /// Call it regularly, before the connection's driver is polled. With `skips`, it drops the messages.
    pub(super) fn step(&mut self, ctx: &MqttContext, connection: &Connection, skips: bool) -> Step {
        let (session, now) = (&mut *connection.session(), ctx.broker.runtime().mono());
        self.has_skipped_received |= skips && session.skip_held();
        let has_skipped_received = self.has_skipped_received;
        connection.apply_effects(session);
        if session.remote().held.count() == 0 {
            *self = Self::new();
            return Step {
                rejected: None,
                must_reconnect: has_skipped_received,
            };
        }
        let is_due = self.resend_at.is_none_or(|at| now >= at);
        if is_due {
            self.resend_at = Some(now + self.backoff.next_delay());
        }
        let retried = session.retry_held(is_due);
        if !retried.is_empty() {
            let mut queue = connection.subscriber.queue.borrow_mut();
            queue.references().pending.extend(retried);
        }
        Step {
            must_reconnect: has_skipped_received && !session.remote().held.is_skipping()
                || self.may_accept_received(ctx, connection, session),
            rejected: Some(session.remote().held.to_string()),
        }
    }

    /// Whether a received message is held, and a new attempt could succeed.
    fn may_accept_received(
        &mut self,
        ctx: &MqttContext,
        connection: &Connection,
        session: &mut Session,
    ) -> bool {
        let Some(received) = &session.remote().held.received else {
            return false;
        };
        let ((who, client_id), now) = (connection.subscriber.client(), ctx.broker.runtime().mono());
        let authorizer = ctx.security.authorizer();
        let is_allowed = who.is_exempt
            || authorizer
                .publish(who, client_id, &received.name)
                .is_allowed();
        let delay = match received.reason {
            ReasonCode::NOT_AUTHORIZED if !received.name.starts_with('$') => Duration::ZERO,
            ReasonCode::QUOTA_EXCEEDED => RECONNECT_DELAY,
            _ => LASTING_RECONNECT_DELAY,
        };
        let held_at = *self.received_at.get_or_insert(now);
        is_allowed && now >= held_at + delay
    }
}

/// Handles [`DescribeRejected`].
pub(crate) fn handle_describe(ctx: &MqttContext) -> Response<DescribeRejected> {
    let bridges = ctx.bridges.lock();
    let rejected = bridges.iter();
    Ok(Vec::from_iter(rejected.filter_map(|(name, status)| {
        Some((name.clone(), status.rejected.clone()?))
    })))
}

/// Handles [`SkipRejected`].
pub(crate) async fn handle_skip(ctx: &MqttContext, name: &str) -> Response<SkipRejected> {
    let (runtime, skips) = (ctx.broker.runtime(), |new: Option<bool>| {
        let mut bridges = ctx.bridges.lock();
        let status = bridges.get_mut(name)?;
        status.must_skip = new.unwrap_or(status.must_skip);
        Some(status.must_skip)
    });
    let rejected = (ctx.bridges.lock().get(name)).and_then(|status| status.rejected.clone());
    if rejected.is_none() {
        return Ok(None);
    }
    skips(Some(true));
    let skipped = async {
        while skips(None)? {
            runtime.sleep(interval::RETRY).await;
        }
        Some(())
    };
    if timeout(runtime, SKIP_TIMEOUT, skipped)
        .await
        .flatten()
        .is_none()
    {
        skips(Some(false));
        return Err(PeerRejection::unavailable("the bridge is not connected"));
    }
    Ok(rejected)
}
