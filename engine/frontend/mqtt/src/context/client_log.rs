//! Logs why clients are rejected or disconnected. Before MQTT 5 nothing else tells them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::{Lock, LogLimiter, Runtime, info, warn};

/// The number of rate limits among which the clients are divided for an ordinary end of a connection.
const CLIENT_GROUPS: u32 = 61;

/// What has a rate limit of its own, so that one client in a reconnect loop hides no other error.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Reason(u8),
    /// A reason code, and a hash of the client id.
    Ended(u8, u32),
    Bridge,
    MirroredPublish,
    MissingFeature(&'static str),
}

/// The rate-limited log of a broker's MQTT clients. Shared by all cores.
pub(crate) struct ClientLog {
    runtime: Runtime,
    limiters: Lock<BTreeMap<Cause, LogLimiter>>,
}

impl ClientLog {
    pub(crate) fn new(runtime: Runtime) -> Self {
        Self {
            runtime,
            limiters: Lock::default(),
        }
    }

    /// Logs that the broker closes a connection. `client_id` is empty before CONNECT.
    pub(crate) fn closed(
        &self,
        peer: SocketAddr,
        client_id: &str,
        reason: ReasonCode,
        why: impl fmt::Display,
    ) {
        self.log(
            Cause::Reason(reason.0),
            peer,
            client_id,
            format_args!("closed: {why}"),
        );
    }

    /// Logs an end of a connection that a working client can cause, such as a takeover.
    pub(crate) fn ended(&self, peer: SocketAddr, client_id: &str, reason: ReasonCode, why: &str) {
        let group = client_id.bytes().fold(0, |hash, byte| {
            (hash * 31 + u32::from(byte)) % CLIENT_GROUPS
        });
        if let Some(suppressed) = self.allow(Cause::Ended(reason.0, group)) {
            info!(
                self.runtime,
                client_address = %peer,
                client_id = shortened(client_id),
                suppressed = suppressed,
                "MQTT client {peer} closed: {why}"
            );
        }
    }

    /// Logs that a request is rejected because the broker lacks a feature or has reached a limit.
    pub(crate) fn unsupported(&self, peer: SocketAddr, client_id: &str, why: &'static str) {
        self.log(
            Cause::MissingFeature(why),
            peer,
            client_id,
            format_args!("rejected: {why}"),
        );
    }

    /// Logs that a bridge drops a message.
    pub(crate) fn refused(&self, peer: SocketAddr, client_id: &str, reason: ReasonCode) {
        self.log(Cause::Bridge, peer, client_id, format_args!("is a bridge, and drops a message that was rejected: {reason}; check the ACLs and limits of both brokers"));
    }

    /// Logs that a publish is rejected, because a link mirrors its Kafka topic.
    #[cold]
    pub(crate) fn mirrored_publish(&self, peer: SocketAddr, client_id: &str, why: &str) {
        let what = format_args!("cannot publish a message: {why}");
        self.log(Cause::MirroredPublish, peer, client_id, what);
    }

    fn log(&self, cause: Cause, peer: SocketAddr, client_id: &str, what: fmt::Arguments<'_>) {
        if let Some(suppressed) = self.allow(cause) {
            warn!(
                self.runtime,
                client_address = %peer,
                client_id = shortened(client_id),
                suppressed = suppressed,
                "MQTT client {peer} {what}"
            );
        }
    }

    /// The number of suppressed events, if another may be logged.
    fn allow(&self, cause: Cause) -> Option<u64> {
        let mut limiters = self.limiters.lock();
        limiters
            .entry(cause)
            .or_default()
            .try_log(self.runtime.mono(), LogLimiter::CONNECTION_INTERVAL)
    }
}

fn shortened(client_id: &str) -> &str {
    &client_id[..client_id.floor_char_boundary(128)]
}
