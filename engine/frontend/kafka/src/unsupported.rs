//! Logs what the broker rejects because it lacks a feature, with the name of the client.
//!
//! Clients often report such a rejection as a disconnect or a timeout, so the broker's log is where
//! a user finds the cause.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use highwater_metadata::settings::{BadValue, SettingError};
use highwater_metadata::state::AlterConfigError;
use highwater_protocol_kafka::message::MessageError;
use highwater_protocol_kafka::message::messages::ApiKey;
use highwater_runtime::{Lock, LogLimiter, Runtime, warn};

use crate::client::{Client, truncated};

/// Maximum number of events per [`Feature`] in one [`LogLimiter::INTERVAL`].
const EVENTS_MAX: usize = 10;

/// Maximum length of a message in bytes. It may quote the key or value of a setting.
const MESSAGE_BYTES_MAX: usize = 512;

/// A missing feature. Each value has its own rate limit, and a client cannot add values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Feature {
    /// An API of Kafka, by key.
    Api(i16),
    /// Any API key that this broker has no name for.
    UnknownApi,
    /// A version of a supported API, by key.
    Version(i16),
    /// Message formats v0 and v1.
    MessageFormat,
    /// A coordinator for anything but consumer groups and transactions.
    CoordinatorType,
    /// A setting, a value of a setting, or a type of config resource.
    Setting,
    Tls,
    /// MQTT on a Kafka listener.
    Mqtt,
}

impl Feature {
    /// The value of the log field `feature`.
    fn name(self) -> &'static str {
        match self {
            Self::Api(_) | Self::UnknownApi => "api",
            Self::Version(_) => "api_version",
            Self::MessageFormat => "message_format",
            Self::CoordinatorType => "coordinator_type",
            Self::Setting => "setting",
            Self::Tls => "tls",
            Self::Mqtt => "mqtt",
        }
    }

    /// If a request could not be decoded because of a missing feature, returns the feature and a
    /// description of the request.
    pub(crate) fn of_request(error: &MessageError) -> Option<(Self, String)> {
        match *error {
            MessageError::UnknownApi { key } => Some(match ApiKey::try_from(key) {
                Ok(api) => (Self::Api(key), format!("the {api:?} API (key {key})")),
                Err(()) => (Self::UnknownApi, format!("API key {key}")),
            }),
            MessageError::UnsupportedVersion { key, version } => Some((
                Self::Version(key as i16),
                format!("{key:?} version {version}"),
            )),
            _ => None,
        }
    }
}

/// Whether `error` is about a setting or value that this broker lacks, rather than an invalid one.
pub(crate) fn is_unsupported_setting(error: &AlterConfigError) -> bool {
    matches!(
        error,
        AlterConfigError::Setting(
            SettingError::UnknownKey { .. }
                | SettingError::KafkaOnly { .. }
                | SettingError::BadValue {
                    why: BadValue::Unsupported { .. } | BadValue::NotOnly { .. },
                    ..
                }
        )
    )
}

/// Whether `bytes`, the first of a connection, start a TLS handshake record.
///
/// Source: RFC 8446, section 5.1: content type 22, then protocol version 3.x.
pub(crate) fn is_tls_handshake(bytes: &[u8]) -> bool {
    matches!(bytes, [22, 3, 0..=4, ..])
}

/// Whether `bytes`, the first of a connection, start an MQTT CONNECT: its packet type, a length of
/// up to four bytes, and the protocol name. Source: MQTT 5, 3.1.
pub(crate) fn is_mqtt_connect(bytes: &[u8]) -> bool {
    let is_name =
        |rest: &[u8]| rest.starts_with(b"\0\x04MQTT") || rest.starts_with(b"\0\x06MQIsdp");
    bytes.first() == Some(&0x10) && (2..=5).filter_map(|at| bytes.get(at..)).any(is_name)
}

/// The rate-limited log of missing features. Shared by all cores.
///
/// In each interval, a message is logged once per client, and a feature at most [`EVENTS_MAX`]
/// times. So a client that retries hides nothing else, and one that varies its requests or its
/// client id hides no other feature.
#[derive(Debug, Default)]
pub(crate) struct UnsupportedLog {
    windows: Lock<BTreeMap<Feature, Window>>,
}

/// The events of one feature in the current interval.
#[derive(Debug, Default)]
struct Window {
    end: Duration,
    /// Host, client id and message. The port is omitted because it changes at each reconnect.
    logged: BTreeSet<(IpAddr, String, String)>,
    /// The number of events suppressed since the last logged one.
    suppressed: u64,
}

impl UnsupportedLog {
    /// Logs that a request of `client` was rejected because `feature` is missing.
    pub(crate) fn log(
        &self,
        runtime: &Runtime,
        client: Client<'_>,
        feature: Feature,
        message: fmt::Arguments<'_>,
    ) {
        let (id, message) = (client.short_id(), message.to_string());
        let message = truncated(&message, MESSAGE_BYTES_MAX);
        let mut windows = self.windows.lock();
        let window = windows.entry(feature).or_default();
        let Some(suppressed) = window.try_log(runtime.mono(), client.address, id, message) else {
            return;
        };
        drop(windows);
        warn!(
            runtime,
            feature = feature.name(),
            client_address = %client.address,
            client_id = id,
            client_software = client.software.as_str(),
            suppressed = suppressed,
            "{message}"
        );
    }
}

impl Window {
    /// If the event may be logged, returns how many were suppressed since the last one.
    fn try_log(&mut self, now: Duration, from: SocketAddr, id: &str, message: &str) -> Option<u64> {
        if now >= self.end {
            self.end = now + LogLimiter::INTERVAL;
            self.logged.clear();
        }
        let event = || (from.ip(), id.to_owned(), message.to_owned());
        if self.logged.len() < EVENTS_MAX && self.logged.insert(event()) {
            return Some(std::mem::take(&mut self.suppressed));
        }
        self.suppressed += 1;
        None
    }
}
