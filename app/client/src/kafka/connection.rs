//! A connection to one broker: version negotiation, requests and responses.

mod cancellable;
mod fixed_version;
mod pipeline;
mod sasl;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use highwater_protocol_kafka::message::protocol::{
    Decodable, Encodable, HeaderVersion, Request, StrBytes,
};
use highwater_protocol_peer::Response as AdminResponse;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
};

use super::{CONNECT_LIMIT, ClientError, TIMEOUT};
use crate::login::{DialError, Login, LoginError, Stream, is_timeout, is_tls_alert, reason};

pub use pipeline::ProducePipeline;

/// The maximum response size. A peer that announces a larger frame is not a Kafka broker.
const FRAME_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The highest ApiVersions version that this client supports.
pub(super) const API_VERSIONS_MAX: i16 = 3;

/// Requests that need the controller. Without one, a broker holds them until they time out.
const FOR_CONTROLLER: [ApiKey; 13] = [
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::CreatePartitions,
    ApiKey::AlterConfigs,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::ElectLeaders,
    ApiKey::AlterPartitionReassignments,
    ApiKey::UnregisterBroker,
    ApiKey::UpdateFeatures,
    ApiKey::DescribeQuorum,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::AlterUserScramCredentials,
];

/// While such a request is pending, the client checks for a controller at this interval.
const CONTROLLER_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The client gives up after this long with neither a response nor a controller.
const CONTROLLER_LIMIT: Duration = Duration::from_secs(9);

/// A connection to one broker.
pub struct Connection {
    addr: String,
    stream: Stream,
    login: Login,
    /// When to authenticate next, if the login has credentials; `None` if never.
    login_due: Option<Instant>,
    /// Whether a request other than ApiVersions has received a response.
    has_served: bool,
    /// The timeout for each response.
    timeout: Duration,
    /// The end of the broker's latest `throttle_time_ms`; `None` once it has been waited for.
    throttled_until: Option<Instant>,
    correlation_id: i32,
    /// The version range that the broker supports, by API key.
    served: BTreeMap<i16, (i16, i16)>,
}

impl Connection {
    /// Connects, negotiates API versions and authenticates.
    pub(super) fn open(addr: &str, login: &Login) -> Result<Self, ClientError> {
        // The kernel accepts connections even for a hung broker, so the first response gets a short
        // timeout: another broker may be available.
        let stream = Stream::dial(addr, login.tls.as_ref(), CONNECT_LIMIT);
        let addr = addr.to_owned();
        let stream = stream.map_err(|error| match (error, addr.clone()) {
            (DialError::Connect(error), addr) => ClientError::Connect {
                addr,
                why: reason(&error),
            },
            (DialError::Handshake(error), addr) if is_timeout(&error) => ClientError::TimedOut {
                addr,
                seconds: CONNECT_LIMIT.as_secs(),
            },
            (DialError::Handshake(_), addr) => closed(addr, login),
            (DialError::Login(error), _) => error.into(),
        })?;
        let mut connection = Self::over(addr, stream, login, CONNECT_LIMIT);
        connection.start().map_err(|error| match error {
            ClientError::Broken { addr, .. } => closed(addr, login),
            error => error,
        })?;
        Ok(connection)
    }

    /// Wraps `stream`, whose read timeout is `timeout`, and sends nothing. The next steps are
    /// [`Connection::negotiate_versions`] and [`Connection::authenticate_if_due`].
    #[must_use]
    pub fn over(addr: String, stream: Stream, login: &Login, timeout: Duration) -> Self {
        Self {
            addr,
            stream,
            login: login.clone(),
            login_due: Some(Instant::now()),
            has_served: false,
            timeout,
            throttled_until: None,
            correlation_id: 0,
            served: BTreeMap::new(),
        }
    }

    fn start(&mut self) -> Result<(), ClientError> {
        self.negotiate_versions()?;
        self.set_timeout(TIMEOUT)?;
        let set = self.stream.socket().set_write_timeout(Some(TIMEOUT));
        set.map_err(|error| self.broken(&error))?;
        self.authenticate_if_due()
    }

    /// Sets the response timeout to `patience`.
    pub(super) fn set_timeout(&mut self, patience: Duration) -> Result<(), ClientError> {
        let set = self.stream.socket().set_read_timeout(Some(patience));
        set.map_err(|error| self.broken(&error))?;
        self.timeout = patience;
        Ok(())
    }

    /// Delays the next request by `pause`. The broker reads none for that time (KIP-219), so a
    /// request that is sent earlier could time out.
    pub(super) fn throttle(&mut self, pause: Duration) {
        self.throttled_until = Some(Instant::now() + pause);
    }

    /// Sends ApiVersions, and returns the number of APIs that the broker serves.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn negotiate_versions(&mut self) -> Result<usize, ClientError> {
        let mut response = self.exchange(&api_versions_request(), API_VERSIONS_MAX)?;
        // An older broker responds with UNSUPPORTED_VERSION (35) in version 0: retry with version
        // 0.
        let mut version = API_VERSIONS_MAX;
        if response.get(..2) == Some(&35i16.to_be_bytes()) {
            version = 0;
            response = self.exchange(&ApiVersionsRequest::default(), version)?;
        }
        let versions = ApiVersionsResponse::decode(&mut response, version)
            .map_err(|error| self.malformed(error.to_string()))?;
        ClientError::check("fetch the broker's API versions", versions.error_code, None)?;
        for api in versions.api_keys {
            self.served
                .insert(api.api_key, (api.min_version, api.max_version));
        }
        Ok(self.served.len())
    }

    /// Sends `request` in the highest version that both sides support, up to `version_max`, and
    /// waits for the response.
    pub(super) fn call<Q: Request>(
        &mut self,
        request: &Q,
        version_max: i16,
    ) -> Result<Q::Response, ClientError> {
        self.authenticated(|connection| connection.round_trip(request, version_max))
    }

    /// Runs `call`, after re-authenticating if the session is about to expire.
    fn authenticated<T>(
        &mut self,
        call: impl FnOnce(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        if let Some(until) = self.throttled_until.take() {
            thread::sleep(until.saturating_duration_since(Instant::now()));
        }
        self.authenticate_if_due()?;
        let response = call(self).map_err(|error| self.explain_close(error))?;
        self.has_served = true;
        Ok(response)
    }

    fn round_trip<Q: Request>(
        &mut self,
        request: &Q,
        version_max: i16,
    ) -> Result<Q::Response, ClientError> {
        let version = self.version::<Q>(version_max)?;
        let mut response = self.exchange(request, version)?;
        Q::Response::decode(&mut response, version)
            .map_err(|error| self.malformed(error.to_string()))
    }

    /// Sends `request` without waiting for a response, for Produce with acks=0.
    pub(super) fn send_one_way<Q: Request>(
        &mut self,
        request: &Q,
        version_max: i16,
    ) -> Result<(), ClientError> {
        let version = self.version::<Q>(version_max)?;
        self.authenticate_if_due()?;
        self.send(request, version)
    }

    /// The negotiated version of `Q`.
    fn version<Q: Request>(&self, version_max: i16) -> Result<i16, ClientError> {
        let ours = Q::VERSIONS;
        self.served
            .get(&Q::KEY)
            .map(|(min, max)| (*min.max(&ours.min), (*max).min(version_max).min(ours.max)))
            .filter(|(min, max)| min <= max)
            .map(|(_, max)| max)
            .ok_or_else(|| ClientError::UnsupportedVersion {
                addr: self.addr.clone(),
                api: ApiKey::try_from(Q::KEY)
                    .map_or_else(|()| Q::KEY.to_string(), |k| format!("{k:?}")),
            })
    }

    fn send<Q: Request>(&mut self, request: &Q, version: i16) -> Result<(), ClientError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = encode_request(request, version, self.correlation_id)
            .map_err(|why| self.malformed(why))?;
        self.stream
            .send(&frame)
            .map_err(|error| self.broken(&error))
    }

    /// Sends a request and returns the response body.
    fn exchange<Q: Request>(&mut self, request: &Q, version: i16) -> Result<Bytes, ClientError> {
        self.send(request, version)?;
        if FOR_CONTROLLER.iter().any(|api| *api as i16 == Q::KEY) {
            self.await_controller()?;
        }
        self.receive(self.correlation_id, Q::Response::header_version(version))
    }

    /// Sends one of Highwater's own requests and waits for the response.
    pub(super) fn call_admin<R: highwater_protocol_peer::Request>(
        &mut self,
        request: &R,
    ) -> Result<AdminResponse<R>, ClientError> {
        let response = self.authenticated(|this| {
            this.correlation_id = this.correlation_id.wrapping_add(1);
            let frame = highwater_protocol_admin::encode_request(
                request,
                this.correlation_id.cast_unsigned(),
            );
            let sent = this.stream.send(&frame.concat());
            sent.map_err(|error| this.broken(&error))?;
            this.receive(this.correlation_id, 0)
        })?;
        let reply = highwater_protocol_admin::decode_response::<R>(response);
        reply.map_err(|error| self.malformed(error.to_string()))
    }

    /// Reads the next response, which must have `correlation_id`, and returns its body.
    fn receive(&mut self, correlation_id: i32, header_version: i16) -> Result<Bytes, ClientError> {
        let mut prefix = [0; 4];
        self.stream
            .read_exact(&mut prefix)
            .map_err(|error| self.broken(&error))?;
        if self.served.is_empty() && is_tls_alert(&prefix) {
            let addr = self.addr.clone();
            return Err(LoginError::TlsRequired { addr }.into());
        }
        let len = u32::from_be_bytes(prefix) as usize;
        if !(4..=FRAME_BYTES_MAX).contains(&len) {
            return Err(self.malformed(format!("a frame of {len} bytes")));
        }
        let mut frame = BytesMut::zeroed(len);
        self.stream
            .read_exact(&mut frame)
            .map_err(|error| self.broken(&error))?;
        let mut frame = frame.freeze();
        let header = ResponseHeader::decode(&mut frame, header_version)
            .map_err(|error| self.malformed(error.to_string()))?;
        if header.correlation_id != correlation_id {
            let why = format!(
                "correlation id {} in the response to request {correlation_id}",
                header.correlation_id
            );
            return Err(self.malformed(why));
        }
        Ok(frame.copy_to_bytes(frame.remaining()))
    }

    /// Waits for the first byte of a response that needs the controller. If the response is slow,
    /// reports the reason on standard error.
    fn await_controller(&mut self) -> Result<(), ClientError> {
        let began = Instant::now();
        let mut reported = false;
        while self.timeout > CONTROLLER_CHECK_INTERVAL && self.is_silent()? {
            let has_controller = self.has_controller();
            if !has_controller && began.elapsed() >= CONTROLLER_LIMIT {
                return Err(ClientError::NoController);
            }
            if began.elapsed() >= self.timeout {
                return Err(self.broken(&io::ErrorKind::TimedOut.into()));
            }
            if !std::mem::replace(&mut reported, true) {
                let why = if has_controller {
                    "."
                } else {
                    ": it has no known controller."
                };
                // Ignore write errors: there is nowhere else to report them.
                let _ = writeln!(io::stderr(), "Still waiting for {}{why}", self.addr);
            }
        }
        Ok(())
    }

    /// Waits up to [`CONTROLLER_CHECK_INTERVAL`] for data and returns whether none arrived.
    fn is_silent(&mut self) -> Result<bool, ClientError> {
        let timeout = self.timeout;
        self.set_timeout(CONTROLLER_CHECK_INTERVAL)?;
        let first = self.stream.wait_for_data();
        self.set_timeout(timeout)?;
        // Any other error surfaces when the response is read.
        Ok(first.is_err_and(|error| is_timeout(&error)))
    }

    /// Whether the broker knows of a controller. Returns true if the query fails, since the broker
    /// may be another Kafka implementation.
    fn has_controller(&self) -> bool {
        let quorum = Self::open(&self.addr, &self.login).and_then(|mut other| {
            // With this short timeout, the query does not recursively check for the controller.
            other.set_timeout(CONTROLLER_CHECK_INTERVAL)?;
            other.quorum()
        });
        quorum.map_or(true, |quorum| quorum.leader >= 0)
    }

    fn malformed(&self, why: String) -> ClientError {
        ClientError::Malformed {
            addr: self.addr.clone(),
            why,
        }
    }

    fn broken(&self, error: &io::Error) -> ClientError {
        let addr = self.addr.clone();
        let tls = self.login.tls.as_ref().filter(|_| self.served.is_empty());
        if let Some(rejected) = tls.and_then(|tls| tls.explain(&addr, error)) {
            return rejected.into();
        }
        match error.kind() {
            _ if is_timeout(error) => ClientError::TimedOut {
                addr,
                seconds: self.timeout.as_secs(),
            },
            io::ErrorKind::UnexpectedEof => ClientError::Broken {
                addr,
                why: "closed by the broker".to_owned(),
            },
            _ => ClientError::Broken {
                addr,
                why: reason(error),
            },
        }
    }
}

/// The error for a peer that closes a new connection without giving a reason.
fn closed(addr: String, login: &Login) -> ClientError {
    let tls_hint = login.tls_hint();
    ClientError::Closed { addr, tls_hint }
}

/// Encodes `request` with its length prefix.
///
/// # Errors
/// The reason why `version` cannot express the request.
pub fn encode_request<Q: Request>(
    request: &Q,
    version: i16,
    correlation_id: i32,
) -> Result<Bytes, String> {
    let header = RequestHeader::default()
        .with_request_api_key(Q::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(StrBytes::from_static_str("highwater")));
    let mut frame = BytesMut::new();
    frame.put_u32(0);
    header
        .encode(&mut frame, Q::header_version(version))
        .and_then(|()| request.encode(&mut frame, version))
        .map_err(|error| format!("cannot encode the request: {error}"))?;
    let len = u32::try_from(frame.len() - 4).expect("a request is smaller than 4 GiB");
    frame[..4].copy_from_slice(&len.to_be_bytes());
    Ok(frame.freeze())
}

/// An ApiVersions request that names this client.
pub(super) fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("highwater"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")))
}
