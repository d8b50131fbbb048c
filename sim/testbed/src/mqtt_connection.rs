//! An MQTT connection on the simulated network: framing, buffering and timeouts.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{FixedHeader, Packet, Version};
use highwater_runtime::{Reader, Writer};

use crate::{ClientError, Connector};

/// Size of each read, in bytes. It is small so that a pause after each read slows a subscriber.
const READ_BYTES: usize = 2_048;

/// One connection to a broker. After any error it must not be used again.
pub struct MqttConnection {
    /// The protocol version in which packets are encoded.
    pub version: Version,
    connector: Connector,
    reader: Reader,
    writer: Writer,
    input: BytesMut,
    output: BytesMut,
}

impl MqttConnection {
    /// Connects to `address`, waiting at most `limit`. It sends no CONNECT packet.
    ///
    /// # Errors
    /// [`ClientError::Net`].
    pub async fn connect(
        connector: &Connector,
        address: &str,
        version: Version,
        limit: Duration,
    ) -> Result<Self, ClientError> {
        let halves = connector.connect(address, limit).await?;
        Ok(Self::new(connector, halves, version))
    }

    /// Wraps an open connection, such as one that a listener has accepted.
    pub fn new(
        connector: &Connector,
        (reader, writer): (Reader, Writer),
        version: Version,
    ) -> Self {
        Self {
            version,
            connector: connector.clone(),
            reader,
            writer,
            input: BytesMut::new(),
            output: BytesMut::new(),
        }
    }

    /// Queues `packet` for the next [`MqttConnection::flush`].
    pub fn send(&mut self, packet: Packet<'_>) {
        packet.encode(self.version, &mut self.output);
    }

    /// Writes the queued packets, waiting at most `limit`.
    ///
    /// # Errors
    /// [`ClientError::Net`] or [`ClientError::TimedOut`]; the packets may have been partly sent.
    pub async fn flush(&mut self, limit: Duration) -> Result<(), ClientError> {
        if self.output.is_empty() {
            return Ok(());
        }
        let (connector, bytes) = (self.connector.clone(), self.output.split().freeze());
        connector.within(limit, self.write(bytes)).await
    }

    /// Writes raw bytes ahead of the queued packets, without a timeout.
    ///
    /// # Errors
    /// [`ClientError::Net`]; the bytes may have been partly sent.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), ClientError> {
        let written = self.writer.write_all(&mut vec![bytes]).await;
        written.map_err(ClientError::Net)
    }

    /// Reads once, waiting at most `limit`. Returns whether any bytes arrived.
    ///
    /// # Errors
    /// [`ClientError::Net`] or [`ClientError::Closed`].
    pub async fn read(&mut self, limit: Duration) -> Result<bool, ClientError> {
        let mut bytes = BytesMut::with_capacity(READ_BYTES);
        let read = async { self.reader.read(&mut bytes).await.map_err(ClientError::Net) };
        match self.connector.within(limit, read).await {
            Ok(0) => return Err(ClientError::Closed),
            Ok(_) => {}
            Err(ClientError::TimedOut) => return Ok(false),
            Err(error) => return Err(error),
        }
        self.input.extend_from_slice(&bytes);
        Ok(true)
    }

    /// Takes the next packet that has been read completely.
    ///
    /// # Errors
    /// [`ClientError::Malformed`] if its fixed header is invalid.
    pub fn next_packet(&mut self) -> Result<Option<Bytes>, ClientError> {
        let header = FixedHeader::parse(&self.input);
        let header = header.map_err(|error| ClientError::Malformed(error.to_string()))?;
        let len = header.map(|header| header.packet_len());
        let len = len.filter(|len| *len <= self.input.len());
        Ok(len.map(|len| self.input.split_to(len).freeze()))
    }

    /// Takes all bytes that have been read and not yet taken as packets.
    pub(crate) fn take_input(&mut self) -> BytesMut {
        self.input.split()
    }
}
