//! A low-level Kafka client for the simulated network, with pipelining and timeouts.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use highwater_runtime::task::{Either, select_biased};
use highwater_runtime::{NetBackend, NetError, Reader, Writer};
use highwater_sim_runtime::SimNet;
use kafka_protocol::messages::{ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{
    Decodable, HeaderVersion, Request, StrBytes, encode_request_header_into_buffer,
};

use crate::exec;

/// Maximum size of a response frame, in bytes.
const FRAME_BYTES_MAX: usize = 64 << 20;

/// A failed request. Whether it took effect is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// The connection failed.
    Net(NetError),
    /// The broker closed the connection.
    Closed,
    /// No response arrived within the timeout.
    TimedOut,
    /// The response is invalid or does not match the request, which is a broker bug.
    Malformed(String),
    /// No leader or coordinator is currently known. The caller should retry.
    NoLeader,
}

impl std::fmt::Display for ClientError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Net(error) => write!(f, "network error: {error}"),
            Self::Closed => f.write_str("the broker closed the connection"),
            Self::TimedOut => f.write_str("the request timed out"),
            Self::Malformed(why) => write!(f, "malformed response: {why}"),
            Self::NoLeader => f.write_str("no leader or coordinator is known"),
        }
    }
}

/// One connection to a broker. Responses arrive in request order.
pub struct Client {
    reader: Reader,
    writer: Writer,
    received: BytesMut,
    correlation: i32,
    name: StrBytes,
}

impl Client {
    /// Connects to the broker at `addr`, waiting at most `limit`.
    ///
    /// # Errors
    /// [`ClientError::Net`].
    pub async fn connect(
        net: &SimNet,
        addr: &str,
        name: &str,
        limit: Duration,
    ) -> Result<Self, ClientError> {
        let (reader, writer) = net.connect(addr, limit).await.map_err(ClientError::Net)?;
        let name = StrBytes::from_string(name.to_owned());
        Ok(Self {
            reader,
            writer,
            received: BytesMut::new(),
            correlation: 0,
            name,
        })
    }

    /// Sends a request and returns its correlation id.
    ///
    /// # Errors
    /// [`ClientError::Net`] or [`ClientError::TimedOut`]; the request may have been partly sent.
    pub async fn send<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        limit: Duration,
    ) -> Result<i32, ClientError> {
        self.correlation += 1;
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation)
            .with_client_id(Some(self.name.clone()));
        let mut frame = BytesMut::new();
        frame.put_u32(0);
        encode_request_header_into_buffer(&mut frame, &header)
            .expect("the request header is valid");
        request
            .encode(&mut frame, version)
            .expect("the request is valid");
        let len = (frame.len() - 4) as u32;
        frame[..4].copy_from_slice(&len.to_be_bytes());
        let mut parts = vec![frame.freeze()];
        match select_biased(self.writer.write_all(&mut parts), exec::sleep(limit)).await {
            Either::First(sent) => sent.map_err(ClientError::Net)?,
            Either::Second(()) => return Err(ClientError::TimedOut),
        }
        Ok(self.correlation)
    }

    /// Receives the next response, whose correlation id must be `correlation`.
    ///
    /// # Errors
    /// See [`ClientError`]. The connection must not be used again.
    pub async fn receive<R: Request>(
        &mut self,
        version: i16,
        correlation: i32,
        limit: Duration,
    ) -> Result<R::Response, ClientError> {
        let mut frame = match select_biased(self.frame(), exec::sleep(limit)).await {
            Either::First(frame) => frame?,
            Either::Second(()) => return Err(ClientError::TimedOut),
        };
        let malformed = |why: String| ClientError::Malformed(format!("{:?}: {why}", key::<R>()));
        let header_version = R::Response::header_version(version);
        let header = ResponseHeader::decode(&mut frame, header_version)
            .map_err(|error| malformed(format!("bad header: {error}")))?;
        if header.correlation_id != correlation {
            let got = header.correlation_id;
            return Err(malformed(format!(
                "got correlation id {got}, expected {correlation}"
            )));
        }
        let response = R::Response::decode(&mut frame, version)
            .map_err(|error| malformed(format!("bad body: {error}")))?;
        if frame.has_remaining() {
            return Err(malformed(format!(
                "{} bytes after the body",
                frame.remaining()
            )));
        }
        Ok(response)
    }

    /// Sends a request and waits for its response.
    ///
    /// # Errors
    /// See [`ClientError`]. The connection must not be used again.
    pub async fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        limit: Duration,
    ) -> Result<R::Response, ClientError> {
        let correlation = self.send(version, request, limit).await?;
        self.receive::<R>(version, correlation, limit).await
    }

    async fn frame(&mut self) -> Result<Bytes, ClientError> {
        loop {
            if self.received.len() >= 4 {
                let len = (&self.received[..4]).get_u32() as usize;
                if len > FRAME_BYTES_MAX {
                    return Err(ClientError::Malformed(format!("a frame of {len} bytes")));
                }
                if self.received.len() >= 4 + len {
                    self.received.advance(4);
                    return Ok(self.received.split_to(len).freeze());
                }
                self.received.reserve(4 + len - self.received.len());
            } else {
                self.received.reserve(1024);
            }
            if self
                .reader
                .read(&mut self.received)
                .await
                .map_err(ClientError::Net)?
                == 0
            {
                return Err(ClientError::Closed);
            }
        }
    }
}

fn key<R: Request>() -> ApiKey {
    ApiKey::try_from(R::KEY).expect("every request has a key")
}
