//! A low-level MQTT connection on the simulated network: framing, buffering and timeouts.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{FixedHeader, Packet, Version};
use highwater_runtime::task::{Either, select_biased};
use highwater_runtime::{NetBackend, Reader, Writer};
use highwater_sim_runtime::SimNet;

use crate::client::ClientError;
use crate::exec;

/// Size of each read, in bytes. It is small so that a pause after each read slows a subscriber.
const READ_BYTES: usize = 2_048;

/// One connection to a broker. After any error it must not be used again.
pub(in crate::workload) struct Socket {
    pub version: Version,
    reader: Reader,
    writer: Writer,
    input: BytesMut,
    output: BytesMut,
}

impl Socket {
    /// Connects to `addr`, waiting at most `limit`.
    pub async fn connect(
        net: &SimNet,
        addr: &str,
        version: Version,
        limit: Duration,
    ) -> Result<Self, ClientError> {
        let (reader, writer) = net.connect(addr, limit).await.map_err(ClientError::Net)?;
        Ok(Self {
            version,
            reader,
            writer,
            input: BytesMut::new(),
            output: BytesMut::new(),
        })
    }

    /// Queues `packet` for the next [`Socket::flush`].
    pub fn send(&mut self, packet: Packet<'_>) {
        packet.encode(self.version, &mut self.output);
    }

    /// Writes the queued packets, waiting at most `limit`.
    pub async fn flush(&mut self, limit: Duration) -> Result<(), ClientError> {
        if self.output.is_empty() {
            return Ok(());
        }
        let mut parts = vec![self.output.split().freeze()];
        match select_biased(self.writer.write_all(&mut parts), exec::sleep(limit)).await {
            Either::First(sent) => sent.map_err(ClientError::Net),
            Either::Second(()) => Err(ClientError::TimedOut),
        }
    }

    /// Reads once, waiting at most `limit`. Returns whether any bytes arrived.
    pub async fn read(&mut self, limit: Duration) -> Result<bool, ClientError> {
        let mut bytes = BytesMut::with_capacity(READ_BYTES);
        match select_biased(self.reader.read(&mut bytes), exec::sleep(limit)).await {
            Either::First(Ok(0)) => return Err(ClientError::Closed),
            Either::First(Ok(_)) => {}
            Either::First(Err(error)) => return Err(ClientError::Net(error)),
            Either::Second(()) => return Ok(false),
        }
        self.input.extend_from_slice(&bytes);
        Ok(true)
    }

    /// Takes the next packet that has been read completely.
    pub fn next_packet(&mut self) -> Result<Option<Bytes>, ClientError> {
        let header = FixedHeader::parse(&self.input);
        let header = header.map_err(|error| ClientError::Malformed(error.to_string()))?;
        let len = header.map(|header| header.packet_len());
        let len = len.filter(|len| *len <= self.input.len());
        Ok(len.map(|len| self.input.split_to(len).freeze()))
    }
}
