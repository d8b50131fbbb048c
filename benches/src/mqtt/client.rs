//! A blocking MQTT 3.1.1 connection.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, RawFd};

use bytes::BytesMut;
use highwater_client::mqtt::{packet_id, publish_packet};
use highwater_protocol_mqtt::{
    Ack, Connect, FixedHeader, Packet, PacketType, Properties, QoS, ReasonCode, Sender, Subscribe,
    SubscribeFilters, SubscriptionOptions, Version,
};

use crate::LoadError;
use crate::client::open;

/// In MQTT 3.1.1 a QoS 0 PUBLISH reaches a subscriber byte for byte as it was sent.
const VERSION: Version = Version::V311;

/// Longer than any run, so that no client has to send PINGREQ. Not 0, because a broker keeps no
/// timer for a client without a keep alive.
const KEEP_ALIVE_S: u16 = 3_600;

/// The whole DISCONNECT packet of MQTT 3.1.1.
const DISCONNECT: [u8; 2] = [0xE0, 0];

/// Initial size of the receive buffer; it grows to hold the largest packet.
const INPUT_BYTES: usize = 4_096;

/// Appends a PUBLISH to `out`. At QoS 1, its packet identifier is [`packet_id`] of `number`.
pub fn encode_publish(topic: &str, qos: QoS, number: u64, payload: &[u8], out: &mut BytesMut) {
    Packet::Publish(publish_packet(topic, qos, number, payload)).encode(VERSION, out);
}

/// As [`encode_publish`], with the retain flag.
pub fn encode_retained(topic: &str, qos: QoS, number: u64, payload: &[u8], out: &mut BytesMut) {
    let mut retained = publish_packet(topic, qos, number, payload);
    retained.retain = true;
    Packet::Publish(retained).encode(VERSION, out);
}

/// Appends the PUBACK for `packet` to `out`.
///
/// # Errors
/// [`LoadError::UnexpectedPacket`] unless `packet` is a PUBLISH with QoS 1.
pub fn encode_puback(packet: Packet<'_>, out: &mut BytesMut) -> Result<(), LoadError> {
    match packet {
        Packet::Publish(publish) if publish.qos == QoS::AtLeastOnce => {
            let ack = Ack::new(publish.packet_id, ReasonCode::SUCCESS);
            Packet::PubAck(ack).encode(VERSION, out);
            Ok(())
        }
        other => Err(unexpected(PacketType::Publish, other)),
    }
}

/// Checks that `packet` acknowledges the connection's message `number`.
///
/// # Errors
/// [`LoadError::UnexpectedPacket`]; [`LoadError::OutOfOrder`] (MQTT 3.1.1, 4.6).
pub fn check_puback(packet: Packet<'_>, number: u64) -> Result<(), LoadError> {
    match packet {
        Packet::PubAck(ack) if ack.packet_id == packet_id(number) => Ok(()),
        Packet::PubAck(ack) => Err(LoadError::OutOfOrder {
            what: "PUBACK",
            expected: packet_id(number).into(),
            received: ack.packet_id.into(),
        }),
        other => Err(unexpected(PacketType::PubAck, other)),
    }
}

/// Returns the payload of a PUBLISH.
///
/// # Errors
/// [`LoadError::UnexpectedPacket`] for any other packet.
pub fn payload(packet: Packet<'_>) -> Result<&[u8], LoadError> {
    match packet {
        Packet::Publish(publish) => Ok(publish.payload),
        other => Err(unexpected(PacketType::Publish, other)),
    }
}

fn unexpected(expected: PacketType, packet: Packet<'_>) -> LoadError {
    let received = packet.packet_type();
    LoadError::UnexpectedPacket { expected, received }
}

/// One connection. Every method fails with [`LoadError::Io`] if the connection fails, is closed or
/// is silent for [`crate::client::SILENCE_LIMIT`], and with [`LoadError::MalformedPacket`].
#[derive(Debug)]
pub struct Client {
    stream: TcpStream,
    /// `input[start..end]` has been received but not decoded.
    input: Vec<u8>,
    start: usize,
    end: usize,
}

impl Client {
    /// Connects and waits for the CONNACK. The client identifier is `name` and the process id.
    ///
    /// # Errors
    /// [`LoadError::Rejected`] if the broker does not accept the connection.
    pub fn connect(address: SocketAddr, name: &str) -> Result<Self, LoadError> {
        let client_id = format!("{name}-{}", std::process::id());
        Ok(Self::handshake(address, &client_id, true)?.0)
    }

    /// Connects without clean session and waits for the CONNACK.
    ///
    /// # Errors
    /// As [`Client::connect`]; [`LoadError::WrongData`] if session present is not `is_present`.
    pub fn connect_stored(
        address: SocketAddr,
        client_id: &str,
        is_present: bool,
    ) -> Result<Self, LoadError> {
        match Self::handshake(address, client_id, false)? {
            (client, found) if found == is_present => Ok(client),
            (_, found) => Err(LoadError::WrongData(format!(
                "session present is {found} for {client_id}"
            ))),
        }
    }

    /// Returns the connection and the CONNACK's session present flag.
    fn handshake(
        address: SocketAddr,
        client_id: &str,
        clean_start: bool,
    ) -> Result<(Self, bool), LoadError> {
        let mut client = Self::new(open(address)?);
        let connect = Connect {
            version: VERSION,
            is_bridge: false,
            clean_start,
            keep_alive_s: KEEP_ALIVE_S,
            properties: Properties::EMPTY,
            client_id,
            will: None,
            username: None,
            password: None,
        };
        let (reason, is_present) = match client.call(Packet::Connect(connect))? {
            Packet::ConnAck(ack) => (ack.reason, ack.session_present),
            other => return Err(unexpected(PacketType::ConnAck, other)),
        };
        accepted(PacketType::Connect, reason)?;
        Ok((client, is_present))
    }

    /// Sends DISCONNECT and waits until the broker closes the connection. The local port then does
    /// not stay in TIME_WAIT, so a run may use more connections than there are ports.
    ///
    /// # Errors
    /// [`LoadError::WrongData`] if the broker sends anything more.
    pub fn disconnect(mut self) -> Result<(), LoadError> {
        self.send(&DISCONNECT)?;
        let read = self.stream.read(&mut [0]).map_err(LoadError::io(RECEIVE))?;
        match read + self.end - self.start {
            0 => Ok(()),
            _ => Err(LoadError::WrongData(
                "a packet follows the last expected one".to_owned(),
            )),
        }
    }

    fn new(stream: TcpStream) -> Self {
        Self {
            stream,
            input: vec![0; INPUT_BYTES],
            start: 0,
            end: 0,
        }
    }

    /// Returns a second handle to the connection, for reading and writing on separate threads.
    pub fn share(&self) -> Result<Self, LoadError> {
        let stream = self.stream.try_clone();
        stream
            .map(Self::new)
            .map_err(LoadError::io("share a connection"))
    }

    /// Subscribes to `filter` at QoS 0 and waits for the SUBACK.
    ///
    /// # Errors
    /// [`LoadError::Rejected`] if the broker does not grant the subscription.
    pub fn subscribe(&mut self, filter: &str) -> Result<(), LoadError> {
        self.subscribe_at(filter, QoS::AtMostOnce)
    }

    /// Like [`Client::subscribe`], at `qos`.
    pub fn subscribe_at(&mut self, filter: &str, qos: QoS) -> Result<(), LoadError> {
        let mut filters = BytesMut::new();
        let options = SubscriptionOptions::new(qos);
        SubscribeFilters::put(filter, options, &mut filters);
        let subscribe = Subscribe {
            packet_id: 1,
            properties: Properties::EMPTY,
            filters: SubscribeFilters::from_encoded(&filters),
        };
        match self.call(Packet::Subscribe(subscribe))? {
            Packet::SubAck(ack) => ack
                .reasons
                .iter()
                .try_for_each(|code| accepted(PacketType::Subscribe, ReasonCode(*code))),
            other => Err(unexpected(PacketType::SubAck, other)),
        }
    }

    /// Sends PINGREQ and waits for the PINGRESP.
    pub fn ping(&mut self) -> Result<(), LoadError> {
        match self.call(Packet::PingReq)? {
            Packet::PingResp => Ok(()),
            other => Err(unexpected(PacketType::PingResp, other)),
        }
    }

    fn call(&mut self, packet: Packet<'_>) -> Result<Packet<'_>, LoadError> {
        let mut out = BytesMut::new();
        packet.encode(VERSION, &mut out);
        self.send(&out)?;
        self.receive()
    }

    /// Sends encoded packets.
    pub fn send(&mut self, packets: &[u8]) -> Result<(), LoadError> {
        self.stream
            .write_all(packets)
            .map_err(LoadError::io("send an MQTT packet"))
    }

    /// Waits for the next packet.
    pub fn receive(&mut self) -> Result<Packet<'_>, LoadError> {
        loop {
            if let Some(len) = self.buffered_packet_len()? {
                return self.decode(len);
            }
            self.fill()?;
        }
    }

    /// Calls `see` with every whole packet. If there is none, first reads from the socket once,
    /// waiting if it is empty.
    pub fn receive_each(
        &mut self,
        mut see: impl FnMut(Packet<'_>) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        if self.buffered_packet_len()?.is_none() {
            self.fill()?;
        }
        while let Some(len) = self.buffered_packet_len()? {
            see(self.decode(len)?)?;
        }
        Ok(())
    }

    /// Drops the bytes that wait in the socket, without copying them, and returns their number.
    /// Does not wait. Packets cannot be decoded afterwards.
    ///
    /// Source: tcp(7), `MSG_TRUNC`.
    pub fn discard(&mut self) -> Result<u64, LoadError> {
        let flags = libc::MSG_TRUNC | libc::MSG_DONTWAIT;
        // SAFETY: with MSG_TRUNC, a TCP socket does not write to the buffer.
        let len = unsafe { libc::recv(self.as_raw_fd(), std::ptr::null_mut(), 1 << 30, flags) };
        match u64::try_from(len).map_err(|_| io::Error::last_os_error()) {
            Ok(0) => Err(closed()),
            Ok(len) => Ok(len),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            Err(error) => Err(LoadError::io(RECEIVE)(error)),
        }
    }

    fn buffered_packet_len(&self) -> Result<Option<usize>, LoadError> {
        let buffered = &self.input[self.start..self.end];
        let len = FixedHeader::parse(buffered)?.map(|header| header.packet_len());
        Ok(len.filter(|len| *len <= buffered.len()))
    }

    fn decode(&mut self, len: usize) -> Result<Packet<'_>, LoadError> {
        let packet = &self.input[self.start..][..len];
        self.start += len;
        Ok(Packet::decode(packet, VERSION, Sender::Server)?)
    }

    fn fill(&mut self) -> Result<(), LoadError> {
        self.input.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        if self.end == self.input.len() {
            self.input.resize(2 * self.end, 0);
        }
        let read = self.stream.read(&mut self.input[self.end..]);
        match read.map_err(LoadError::io(RECEIVE))? {
            0 => return Err(closed()),
            len => self.end += len,
        }
        Ok(())
    }
}

impl AsRawFd for Client {
    fn as_raw_fd(&self) -> RawFd {
        self.stream.as_raw_fd()
    }
}

const RECEIVE: &str = "receive an MQTT packet";

fn closed() -> LoadError {
    let kind = io::ErrorKind::UnexpectedEof;
    LoadError::io(RECEIVE)(io::Error::new(kind, "the broker closed the connection"))
}

fn accepted(request: PacketType, reason: ReasonCode) -> Result<(), LoadError> {
    if reason.is_error() {
        Err(LoadError::Rejected { request, reason })
    } else {
        Ok(())
    }
}
