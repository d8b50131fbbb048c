//! An MQTT 5 connection: CONNECT, packet framing, keep alive and DISCONNECT.

mod handshake;

use std::io::{self, Read};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    FixedHeader, PACKET_BYTES_MAX, Packet, Reason, ReasonCode, Sender, Version,
};

use super::{Cause, MqttError};
use crate::login::{
    DialError, Login, LoginError, Stream, is_closed, is_timeout, is_tls_alert, reason,
};

/// The only protocol version that this client uses.
pub(super) const VERSION: Version = Version::V5;

/// The response timeout. It is longer than the 30 s after which the broker gives up on a publish,
/// so that the user sees the broker's reason.
const TIMEOUT: Duration = Duration::from_secs(40);

/// The timeout for connecting, and for each step of the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The size of one socket read, and the amount of buffered output that triggers a write.
const CHUNK_BYTES: usize = 64 * 1024;

/// A connection to one broker.
pub struct Connection {
    addr: String,
    stream: Stream,
    login: Login,
    /// Whether the broker has accepted the connection.
    is_connected: bool,
    input: BytesMut,
    output: BytesMut,
    /// Zero disables keep alive.
    keep_alive: Duration,
    last_write: Instant,
    /// PINGREQs without a PINGRESP so far.
    pending_ping_count: u32,
    /// The later of the last read and the oldest pending PINGREQ.
    silent_since: Instant,
    /// The broker's receive maximum.
    receive_max: u16,
    /// The broker's maximum packet size.
    packet_len_max: usize,
}

impl Connection {
    /// Connects with a clean start. With an empty `client_id` the broker assigns one.
    ///
    /// # Errors
    /// [`MqttError`] if the broker is unreachable or rejects the connection.
    pub fn open(
        addr: &str,
        login: Login,
        client_id: &str,
        keep_alive_s: u16,
    ) -> Result<Self, MqttError> {
        Self::connect(addr, login, client_id, keep_alive_s, false)
    }

    /// Like [`Connection::open`], unless that would discard a session or publish a will. Another broker
    /// than Highwater does not check that.
    ///
    /// # Errors
    /// As for [`Connection::open`].
    pub fn open_if_unused(
        addr: &str,
        login: Login,
        client_id: &str,
        keep_alive_s: u16,
    ) -> Result<Option<Self>, MqttError> {
        match Self::connect(addr, login, client_id, keep_alive_s, true) {
            Err(MqttError::ConnectRejected { cause, .. })
                if cause.code == ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR =>
            {
                Ok(None)
            }
            connected => connected.map(Some),
        }
    }

    fn connect(
        addr: &str,
        login: Login,
        client_id: &str,
        keep_alive_s: u16,
        needs_unused_id: bool,
    ) -> Result<Self, MqttError> {
        let tls_hint = login.tls_hint();
        let stream = Stream::dial(addr, login.tls.as_ref(), CONNECT_TIMEOUT).and_then(|stream| {
            let set = stream.socket().set_write_timeout(Some(TIMEOUT));
            set.map(|()| stream).map_err(DialError::Connect)
        });
        let stream = stream.map_err(|error| match (error, addr.to_owned()) {
            (DialError::Connect(error), addr) => MqttError::Connect {
                addr,
                why: reason(&error),
            },
            (DialError::Handshake(error), addr) if is_timeout(&error) => MqttError::TimedOut {
                addr,
                seconds: CONNECT_TIMEOUT.as_secs(),
            },
            (DialError::Handshake(_), addr) => MqttError::Closed { addr, tls_hint },
            (DialError::Login(error), _) => error.into(),
        })?;
        let mut connection = Self {
            addr: addr.to_owned(),
            stream,
            login,
            is_connected: false,
            input: BytesMut::new(),
            output: BytesMut::new(),
            keep_alive: Duration::ZERO,
            last_write: Instant::now(),
            pending_ping_count: 0,
            silent_since: Instant::now(),
            receive_max: u16::MAX,
            packet_len_max: PACKET_BYTES_MAX,
        };
        let connected = connection.handshake(client_id, keep_alive_s, needs_unused_id);
        connected.map_err(|error| match error {
            MqttError::Broken { addr, .. } => MqttError::Closed { addr, tls_hint },
            error => error,
        })?;
        Ok(connection)
    }

    /// How many QoS 1 and QoS 2 publishes may be in flight; at least 1.
    pub(super) fn receive_max(&self) -> u16 {
        self.receive_max
    }

    /// The largest packet that the broker accepts, in bytes.
    #[must_use]
    pub fn packet_len_max(&self) -> usize {
        self.packet_len_max
    }

    /// Queues `packet`. It is written at the latest when the connection next waits for input.
    ///
    /// # Errors
    /// [`MqttError`] if the connection is lost.
    pub fn send(&mut self, packet: &Packet<'_>) -> Result<(), MqttError> {
        packet.encode(VERSION, &mut self.output);
        if self.output.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Sends PINGREQ and waits for its PINGRESP. No other packet may be outstanding.
    pub(super) fn ping(&mut self) -> Result<(), MqttError> {
        self.send_ping()?;
        let mut buffer = BytesMut::new();
        while self.pending_ping_count > 0 {
            match self.response(&mut buffer)? {
                Packet::PingResp => {}
                other => return Err(self.unexpected(&other)),
            }
        }
        Ok(())
    }

    fn send_ping(&mut self) -> Result<(), MqttError> {
        self.send(&Packet::PingReq)?;
        self.flush()?;
        if self.pending_ping_count == 0 {
            self.silent_since = Instant::now();
        }
        self.pending_ping_count += 1;
        Ok(())
    }

    /// When a PINGREQ must be sent unless another packet is; `None` without keep alive.
    ///
    /// Source: MQTT 5, 3.1.2.10.
    pub(super) fn ping_due(&self) -> Option<Instant> {
        (!self.keep_alive.is_zero()).then(|| self.last_write + self.keep_alive)
    }

    /// Whether a whole packet is buffered, so that the next receive does not block.
    #[must_use]
    pub fn has_packet(&self) -> bool {
        matches!(self.buffered_packet_len(), Ok(Some(_)))
    }

    /// Waits for the next packet, which the broker owes to this client.
    ///
    /// # Errors
    /// As [`Connection::receive`], and [`MqttError::TimedOut`] if no packet arrives.
    pub fn response<'a>(&mut self, buffer: &'a mut BytesMut) -> Result<Packet<'a>, MqttError> {
        let packet = self.receive(buffer, Some(Instant::now() + TIMEOUT))?;
        packet.ok_or_else(|| self.timed_out())
    }

    /// Waits for the next packet and keeps the connection alive meanwhile. The packet borrows from
    /// `buffer`. Returns `None` if `deadline` has passed and no input is available.
    ///
    /// # Errors
    /// [`MqttError::Disconnected`] for a DISCONNECT, and others if the connection is lost.
    pub fn receive<'a>(
        &mut self,
        buffer: &'a mut BytesMut,
        deadline: Option<Instant>,
    ) -> Result<Option<Packet<'a>>, MqttError> {
        *buffer = loop {
            if let Some(len) = self.buffered_packet_len()? {
                break self.input.split_to(len);
            }
            self.flush()?;
            if self.ping_due().is_some_and(|due| due <= Instant::now()) {
                self.send_ping()?;
            }
            let ping_deadline = (self.pending_ping_count > 0).then(|| self.silent_since + TIMEOUT);
            let wake = [deadline, ping_deadline, self.ping_due()];
            // Read before checking the deadlines: they may have passed while this process was
            // blocked on its output.
            if self.read(wake.into_iter().flatten().min())? {
                continue;
            }
            let now = Instant::now();
            if ping_deadline.is_some_and(|deadline| deadline <= now) {
                return Err(self.timed_out());
            }
            if deadline.is_some_and(|deadline| deadline <= now) {
                return Ok(None);
            }
        };
        self.decode(buffer).map(Some)
    }

    fn buffered_packet_len(&self) -> Result<Option<usize>, MqttError> {
        if !self.is_connected && is_tls_alert(&self.input) {
            let addr = self.addr.clone();
            return Err(LoginError::TlsRequired { addr }.into());
        }
        let header = FixedHeader::parse(&self.input).map_err(|error| self.malformed(error))?;
        let len = header.map(|header| header.packet_len());
        Ok(len.filter(|len| *len <= self.input.len()))
    }

    fn decode<'a>(&mut self, bytes: &'a [u8]) -> Result<Packet<'a>, MqttError> {
        match Packet::decode(bytes, VERSION, Sender::Server) {
            Err(error) => Err(self.malformed(error)),
            Ok(Packet::Disconnect(disconnect)) => Err(MqttError::Disconnected {
                addr: self.addr.clone(),
                cause: Cause::new(disconnect.reason, disconnect.properties),
            }),
            Ok(Packet::PingResp) => {
                self.pending_ping_count = self.pending_ping_count.saturating_sub(1);
                Ok(Packet::PingResp)
            }
            Ok(packet) => Ok(packet),
        }
    }

    /// Reads once, waiting until `deadline` at most. Returns whether any bytes arrived.
    fn read(&mut self, deadline: Option<Instant>) -> Result<bool, MqttError> {
        // A socket timeout must not be zero.
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let timeout = left.map(|left| left.max(Duration::from_millis(1)));
        let mut chunk = [0; CHUNK_BYTES];
        let set = self.stream.socket().set_read_timeout(timeout);
        match set.and_then(|()| self.stream.read(&mut chunk)) {
            Ok(0) => Err(self.broken("closed by the broker".to_owned())),
            Ok(len) => {
                self.input.extend_from_slice(&chunk[..len]);
                self.silent_since = Instant::now();
                Ok(true)
            }
            // A read with a timeout is interrupted when the process is suspended and resumed.
            Err(error) if is_timeout(&error) || error.kind() == io::ErrorKind::Interrupted => {
                Ok(false)
            }
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// Writes the queued packets. A closed connection is not an error here: the next read reports
    /// it, after the packets and the DISCONNECT that the broker sent before closing.
    fn flush(&mut self) -> Result<(), MqttError> {
        if self.output.is_empty() {
            return Ok(());
        }
        let written = self.stream.send(&self.output);
        self.output.clear();
        self.last_write = Instant::now();
        match written {
            Err(error) if is_timeout(&error) => Err(self.timed_out()),
            Err(error) if !is_closed(&error) => Err(self.failed(&error)),
            _ => Ok(()),
        }
    }

    /// Sends DISCONNECT. Errors are ignored, since the work of the connection is done.
    pub fn close(mut self) {
        let disconnect = Packet::Disconnect(Reason::new(ReasonCode::SUCCESS));
        let _ = self.send(&disconnect).and_then(|()| self.flush());
    }

    /// The error for a rejected `operation`, `publish` or `subscribe`, on a topic name or filter.
    #[must_use]
    pub fn rejected(&self, operation: &str, topic: &str, cause: Cause) -> MqttError {
        let what = format!("{operation} to {topic:?}");
        if cause.code != ReasonCode::NOT_AUTHORIZED {
            return MqttError::Rejected { what, cause };
        }
        let grant = |operation, resource: String| self.login.grant_command(operation, &resource);
        let shared = topic
            .strip_prefix("$share/")
            .filter(|_| operation == "subscribe");
        let grant_command = match shared.and_then(|rest| rest.split_once('/')) {
            None => grant(operation, format!("mqtt:{topic}")),
            Some((group, filter)) => format!(
                "{} && {}",
                grant(operation, format!("mqtt:{filter}")),
                grant("read", format!("group:{group}"))
            ),
        };
        MqttError::Denied {
            what,
            cause,
            grant: format!("`{grant_command}`{}", self.login.grant_note()),
        }
    }

    /// The error for a packet that the broker must not send at this point.
    #[must_use]
    pub fn unexpected(&self, packet: &Packet<'_>) -> MqttError {
        self.malformed(format!("unexpected {}", packet.packet_type()))
    }

    fn malformed(&self, why: impl ToString) -> MqttError {
        MqttError::Malformed {
            addr: self.addr.clone(),
            why: why.to_string(),
        }
    }

    fn failed(&self, error: &io::Error) -> MqttError {
        let tls = self.login.tls.as_ref().filter(|_| !self.is_connected);
        let rejected = tls.and_then(|tls| tls.explain(&self.addr, error));
        rejected.map_or_else(|| self.broken(reason(error)), MqttError::from)
    }

    fn broken(&self, why: String) -> MqttError {
        let addr = self.addr.clone();
        MqttError::Broken { addr, why }
    }

    fn timed_out(&self) -> MqttError {
        MqttError::TimedOut {
            addr: self.addr.clone(),
            seconds: TIMEOUT.as_secs(),
        }
    }
}
