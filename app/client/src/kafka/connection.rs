//! A connection to one broker: version negotiation, requests and responses.

mod cancellable;
mod fixed_version;
mod pipeline;
mod sasl;

use std::io::{self, Read, Write};
use std::ops::RangeInclusive;
use std::thread;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use highwater_kafka_client::session::{self, Call, Expected, Session, SessionError};
use highwater_protocol_kafka::message::protocol::{Decodable, Request, StrBytes};
use highwater_protocol_peer::Response as AdminResponse;
use kafka_protocol::messages::ApiKey;

use super::{CONNECT_LIMIT, ClientError, TIMEOUT};
use crate::login::{DialError, Login, LoginError, Stream, is_timeout, reason};

pub use pipeline::ProducePipeline;

/// The maximum response size. A peer that announces a larger frame is not a Kafka broker.
const FRAME_BYTES_MAX: usize = 512 * 1024 * 1024;

const CLIENT_ID: &str = "highwater";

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
    session: Session,
    /// The origin of the times in `session`.
    opened: Instant,
    /// Whether a request other than ApiVersions has received a response.
    has_served: bool,
    /// The timeout for each response.
    timeout: Duration,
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
            session: Session::new(CLIENT_ID),
            opened: Instant::now(),
            has_served: false,
            timeout,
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
        self.session.throttle(self.opened.elapsed(), pause);
    }

    /// Sends ApiVersions, and returns the number of APIs that the broker serves.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn negotiate_versions(&mut self) -> Result<usize, ClientError> {
        while let Some((request, version)) = self.session.versions_request() {
            let body = self.exchange(&request, version)?;
            self.session
                .on_versions(body)
                .map_err(|error| self.failed(error))?;
        }
        Ok(self.session.api_count())
    }

    /// Sends `request` in the highest version that both sides support, up to `version_max`, and
    /// waits for the response.
    pub(super) fn call<Q: Request + 'static>(
        &mut self,
        request: &Q,
        version_max: i16,
    ) -> Result<Q::Response, ClientError> {
        self.authenticated(|connection| connection.round_trip(request, 0..=version_max))
    }

    /// Runs `call`, after re-authenticating if the session is about to expire.
    fn authenticated<T>(
        &mut self,
        call: impl FnOnce(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        thread::sleep(
            self.session
                .throttled_until()
                .saturating_sub(self.opened.elapsed()),
        );
        self.authenticate_if_due()?;
        let response = call(self).map_err(|error| self.explain_close(error))?;
        self.has_served = true;
        Ok(response)
    }

    fn round_trip<Q: Request + 'static>(
        &mut self,
        request: &Q,
        versions: RangeInclusive<i16>,
    ) -> Result<Q::Response, ClientError> {
        let version = self.version_in::<Q>(versions)?;
        let mut response = self.exchange(request, version)?;
        Q::Response::decode(&mut response, version)
            .map_err(|error| self.malformed(error.to_string()))
    }

    /// Sends `request` without waiting for a response, for Produce with acks=0.
    pub(super) fn send_one_way<Q: Request + 'static>(
        &mut self,
        request: &Q,
        version_max: i16,
    ) -> Result<(), ClientError> {
        let version = self.version::<Q>(version_max)?;
        self.authenticate_if_due()?;
        self.send(request, version).map(drop)
    }

    /// The negotiated version of `Q`.
    fn version<Q: Request>(&self, version_max: i16) -> Result<i16, ClientError> {
        self.version_in::<Q>(0..=version_max)
    }

    pub(super) fn version_in<Q: Request>(
        &self,
        versions: RangeInclusive<i16>,
    ) -> Result<i16, ClientError> {
        self.session
            .version::<Q>(versions)
            .map_err(|error| self.failed(error))
    }

    fn send<Q: Request + 'static>(
        &mut self,
        request: &Q,
        version: i16,
    ) -> Result<Expected, ClientError> {
        let call = self.session.request(request, version);
        let Call { parts, expected } = call.map_err(|error| self.failed(error))?;
        let sent = self.stream.send(&joined(parts));
        sent.map(|()| expected).map_err(|error| self.broken(&error))
    }

    /// Sends a request and returns the response body.
    fn exchange<Q: Request + 'static>(
        &mut self,
        request: &Q,
        version: i16,
    ) -> Result<Bytes, ClientError> {
        let expected = self.send(request, version)?;
        if FOR_CONTROLLER.iter().any(|api| *api as i16 == Q::KEY) {
            self.await_controller()?;
        }
        self.receive(expected)
    }

    /// Sends one of Highwater's own requests and waits for the response.
    pub(super) fn call_admin<R: highwater_protocol_peer::Request>(
        &mut self,
        request: &R,
    ) -> Result<AdminResponse<R>, ClientError> {
        let response = self.authenticated(|this| {
            let expected = this.session.next_response(0);
            let correlation_id = expected.correlation_id.cast_unsigned();
            let frame = highwater_protocol_admin::encode_request(request, correlation_id);
            let sent = this.stream.send(&frame.concat());
            sent.map_err(|error| this.broken(&error))?;
            this.receive(expected)
        })?;
        let reply = highwater_protocol_admin::decode_response::<R>(response);
        reply.map_err(|error| self.malformed(error.to_string()))
    }

    /// Reads the next response, which must be the `expected` one, and returns its body.
    fn receive(&mut self, expected: Expected) -> Result<Bytes, ClientError> {
        let mut prefix = [0; 4];
        self.stream
            .read_exact(&mut prefix)
            .map_err(|error| self.broken(&error))?;
        let len = self.session.response_len(prefix, FRAME_BYTES_MAX);
        let len = len.map_err(|error| self.failed(error))?;
        let mut frame = BytesMut::zeroed(len);
        self.stream
            .read_exact(&mut frame)
            .map_err(|error| self.broken(&error))?;
        expected
            .body(&frame.freeze())
            .map_err(|error| self.failed(error))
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

    /// Adds the address and the command line's advice to `error`.
    fn failed(&self, error: SessionError) -> ClientError {
        let addr = self.addr.clone();
        match (error, &self.login.sasl) {
            (SessionError::Tls, _) => LoginError::TlsRequired { addr }.into(),
            (SessionError::Unsupported { api }, _) => ClientError::UnsupportedVersion { addr, api },
            (
                SessionError::Code {
                    what,
                    code,
                    message,
                },
                _,
            ) => ClientError::Rejected {
                what: what.to_owned(),
                code,
                message,
            },
            (SessionError::Malformed(why), _) => self.malformed(why),
            (error @ SessionError::Unencodable(_), _) | (error, None) => {
                self.malformed(error.to_string())
            }
            (error, Some(sasl)) => sasl.failed(&addr, error).into(),
        }
    }

    fn malformed(&self, why: String) -> ClientError {
        ClientError::Malformed {
            addr: self.addr.clone(),
            why,
        }
    }

    fn broken(&self, error: &io::Error) -> ClientError {
        let addr = self.addr.clone();
        let tls = self
            .login
            .tls
            .as_ref()
            .filter(|_| self.session.api_count() == 0);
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
pub fn encode_request<Q: Request + 'static>(
    request: &Q,
    version: i16,
    correlation_id: i32,
) -> Result<Bytes, String> {
    let client_id = StrBytes::from_static_str(CLIENT_ID);
    let parts = session::encode_request(request, version, correlation_id, &client_id);
    parts.map(joined).map_err(|error| error.to_string())
}

fn joined(parts: Vec<Bytes>) -> Bytes {
    <[Bytes; 1]>::try_from(parts).map_or_else(|parts| parts.concat().into(), |[only]| only)
}
