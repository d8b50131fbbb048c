//! The client's side of one Kafka connection, without I/O.
//!
//! ```text
//!  connect -> ApiVersions -> [SaslHandshake -> SaslAuthenticate...] -> requests
//!                                  ^------ before the session expires ------'
//! ```
//!
//! Times are durations since any fixed instant of a monotonic clock.

mod error;
mod exchange;
mod frame;
mod login;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_kafka::message::api::LEVEL_FEATURE;
use highwater_protocol_kafka::message::guard::decode_response;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};
use kafka_protocol::protocol::{HeaderVersion, Request, StrBytes};

pub use error::SessionError;
pub use exchange::{Credentials, Exchange};
pub use frame::{Expected, encode_request, is_tls_alert};
pub use login::{AUTHENTICATE_VERSIONS, HANDSHAKE_VERSIONS, Login, LoginStep};

/// The highest ApiVersions version that the clients send.
pub const API_VERSIONS_MAX: i16 = 3;

/// The longest first response, in bytes. That of Kafka has less than 1 KiB.
const FIRST_RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Kafka rejects a re-authentication within one second of the previous one.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_millis(1_050);

/// The state of one connection.
#[derive(Debug)]
pub struct Session {
    client_id: StrBytes,
    correlation_id: i32,
    /// The version of the ApiVersions request; `None` before the first.
    negotiation: Option<i16>,
    /// The versions that the broker supports, by API key. Empty until they are negotiated.
    served: BTreeMap<i16, RangeInclusive<i16>>,
    is_highwater: bool,
    /// When to authenticate next, if there are credentials; `None` if never.
    login_due: Option<Duration>,
    throttled_until: Duration,
}

/// An encoded request.
#[derive(Debug)]
pub struct Call {
    /// The frame, with its length prefix.
    pub parts: Vec<Bytes>,
    /// Identifies the response.
    pub expected: Expected,
}

impl Session {
    /// The state of a connection on which nothing has been sent.
    #[must_use]
    pub fn new(client_id: &str) -> Self {
        Self {
            client_id: StrBytes::from_string(client_id.to_owned()),
            correlation_id: 0,
            negotiation: None,
            served: BTreeMap::new(),
            is_highwater: false,
            login_due: Some(Duration::ZERO),
            throttled_until: Duration::ZERO,
        }
    }

    /// The next ApiVersions request and its version; `None` once the versions are known. Pass the
    /// body of its response to [`Session::on_versions`].
    pub fn versions_request(&mut self) -> Option<(ApiVersionsRequest, i16)> {
        if self.api_count() > 0 {
            return None;
        }
        Some(match *self.negotiation.get_or_insert(API_VERSIONS_MAX) {
            0 => (ApiVersionsRequest::default(), 0),
            version => (api_versions_request(), version),
        })
    }

    /// Reads the response to [`Session::versions_request`].
    ///
    /// # Errors
    /// [`SessionError`]: close the connection.
    pub fn on_versions(&mut self, body: Bytes) -> Result<(), SessionError> {
        let version = self.negotiation.expect("the request was sent");
        // An older broker responds in version 0. Source: KIP-511.
        let unsupported = ResponseError::UnsupportedVersion.code().to_be_bytes();
        if version > 0 && body.starts_with(&unsupported) {
            self.negotiation = Some(0);
            return Ok(());
        }
        let response = decode_response::<ApiVersionsRequest>(version, body, usize::MAX)?;
        SessionError::check("fetch the broker's API versions", response.error_code, None)?;
        if response.api_keys.is_empty() {
            return Err(SessionError::Malformed("an empty list of APIs".to_owned()));
        }
        let mut features = response.finalized_features.iter();
        self.is_highwater = features.any(|feature| feature.name.as_str() == LEVEL_FEATURE);
        let apis = response.api_keys.iter();
        self.served = apis
            .map(|api| (api.api_key, api.min_version..=api.max_version))
            .collect();
        Ok(())
    }

    /// Whether the broker has Highwater's own requests. Another one would close the connection.
    #[must_use]
    pub fn is_highwater(&self) -> bool {
        self.is_highwater
    }

    /// The number of APIs that the broker serves; 0 until the versions are negotiated.
    #[must_use]
    pub fn api_count(&self) -> usize {
        self.served.len()
    }

    /// The highest of `wanted` that both sides support.
    ///
    /// # Errors
    /// [`SessionError::Unsupported`].
    pub fn version<Q: Request>(&self, wanted: RangeInclusive<i16>) -> Result<i16, SessionError> {
        let ours = common(&wanted, &(Q::VERSIONS.min..=Q::VERSIONS.max));
        let both = self.served.get(&Q::KEY).map(|served| common(served, &ours));
        let highest = both.and_then(|mut versions| versions.next_back());
        highest.ok_or_else(unsupported::<Q>)
    }

    /// Encodes `request` with the next correlation id. Large record batches are not copied.
    ///
    /// # Errors
    /// [`SessionError::Unencodable`] if `version` cannot express the request.
    pub fn request<Q: Request + 'static>(
        &mut self,
        request: &Q,
        version: i16,
    ) -> Result<Call, SessionError> {
        let expected = self.next_response(Q::Response::header_version(version));
        let parts = encode_request(request, version, expected.correlation_id, &self.client_id)?;
        Ok(Call { parts, expected })
    }

    /// Takes the next correlation id, for a request that the caller encodes.
    pub fn next_response(&mut self, header_version: i16) -> Expected {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        Expected {
            correlation_id: self.correlation_id,
            header_version,
        }
    }

    /// The number of bytes that follow the length prefix of a response.
    ///
    /// # Errors
    /// [`SessionError::Tls`], or [`SessionError::Malformed`] if the length is impossible or above
    /// `max`. Close the connection.
    pub fn response_len(&self, prefix: [u8; 4], max: usize) -> Result<usize, SessionError> {
        let is_first = self.api_count() == 0;
        if is_first && is_tls_alert(&prefix) {
            return Err(SessionError::Tls);
        }
        let max = match self.negotiation {
            Some(_) if is_first => FIRST_RESPONSE_BYTES_MAX,
            _ => max,
        };
        let len = u32::from_be_bytes(prefix) as usize;
        if !(4..=max).contains(&len) {
            return Err(SessionError::Malformed(format!("a frame of {len} bytes")));
        }
        Ok(len)
    }

    /// Whether a client with credentials must log in before its next request. No response may be
    /// outstanding during a login. An idle connection may also log in after the expiry (KIP-368).
    #[must_use]
    pub fn is_login_due(&self, now: Duration) -> bool {
        self.login_due.is_some_and(|due| due <= now)
    }

    /// Records a login that `began` and ended `now`, with the lifetime of [`LoginStep::Done`].
    pub fn on_login(&mut self, began: Duration, now: Duration, lifetime: Option<Duration>) {
        // The last quarter is the margin for the next request to reach the broker.
        let due = lifetime.and_then(|lifetime| began.checked_add(lifetime / 4 * 3));
        self.login_due = due.map(|due| due.max(now + REAUTHENTICATION_INTERVAL_MIN));
    }

    /// Records a response's `throttle_time_ms`. The broker reads no request for that time (KIP-219).
    pub fn throttle(&mut self, now: Duration, pause: Duration) {
        self.throttled_until = self.throttled_until.max(now + pause);
    }

    /// No request should be sent before this time.
    #[must_use]
    pub fn throttled_until(&self) -> Duration {
        self.throttled_until
    }
}

/// An ApiVersions request that names this client.
#[must_use]
pub fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("highwater"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
}

/// The versions that are in both ranges.
pub(crate) fn common(a: &RangeInclusive<i16>, b: &RangeInclusive<i16>) -> RangeInclusive<i16> {
    *a.start().max(b.start())..=*a.end().min(b.end())
}

pub(crate) fn unsupported<Q: Request>() -> SessionError {
    let api =
        ApiKey::try_from(Q::KEY).map_or_else(|()| Q::KEY.to_string(), |key| format!("{key:?}"));
    SessionError::Unsupported { api }
}
