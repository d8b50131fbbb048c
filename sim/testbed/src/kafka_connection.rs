//! A Kafka connection on the simulated network: framing, pipelining and timeouts.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use highwater_protocol_kafka::message::protocol::{Decodable, Encodable, Request, StrBytes};
use highwater_runtime::{Reader, Writer};
use kafka_protocol::messages::{ApiKey, RequestHeader, ResponseHeader};

use crate::{ClientError, Connector};

/// Maximum size of a response frame, in bytes.
const FRAME_BYTES_MAX: usize = 64 << 20;

/// One connection to a broker. Responses arrive in request order.
pub struct KafkaConnection {
    connector: Connector,
    reader: Reader,
    writer: Writer,
    received: BytesMut,
    correlation_id: i32,
    client_id: StrBytes,
}

impl KafkaConnection {
    /// Connects to the broker at `address`, waiting at most `limit`.
    ///
    /// # Errors
    /// [`ClientError::Net`].
    pub async fn connect(
        connector: &Connector,
        address: &str,
        client_id: &str,
        limit: Duration,
    ) -> Result<Self, ClientError> {
        let (reader, writer) = connector.connect(address, limit).await?;
        Ok(Self {
            connector: connector.clone(),
            reader,
            writer,
            received: BytesMut::new(),
            correlation_id: 0,
            client_id: StrBytes::from_string(client_id.to_owned()),
        })
    }

    /// Sets the client id of the following requests.
    pub fn set_client_id(&mut self, client_id: &str) {
        self.client_id = StrBytes::from_string(client_id.to_owned());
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
        let frame = self.encode(key::<R>(), version, request);
        let connector = self.connector.clone();
        connector.within(limit, self.write(frame)).await?;
        Ok(self.correlation_id)
    }

    /// Receives the next response, which must have `correlation_id`.
    ///
    /// # Errors
    /// See [`ClientError`]. The connection must not be used again.
    pub async fn receive<R: Request>(
        &mut self,
        version: i16,
        correlation_id: i32,
        limit: Duration,
    ) -> Result<R::Response, ClientError> {
        let connector = self.connector.clone();
        let frame = connector.within(limit, self.read_frame()).await?;
        decode_response(frame, key::<R>(), version, Some(correlation_id))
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
        let correlation_id = self.send(version, request, limit).await?;
        self.receive::<R>(version, correlation_id, limit).await
    }

    /// Writes raw bytes, without a timeout.
    ///
    /// # Errors
    /// [`ClientError::Net`]; the bytes may have been partly sent.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), ClientError> {
        let written = self.writer.write_all(&mut vec![bytes]).await;
        written.map_err(ClientError::Net)
    }

    /// Reads the next frame, less its length prefix, without a timeout. Cancelling loses no bytes.
    ///
    /// # Errors
    /// See [`ClientError`]. The connection must not be used again.
    pub async fn read_frame(&mut self) -> Result<Bytes, ClientError> {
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
            let read = self.reader.read(&mut self.received).await;
            if read.map_err(ClientError::Net)? == 0 {
                return Err(ClientError::Closed);
            }
        }
    }

    /// Encodes a request frame with the next correlation id.
    pub(crate) fn encode(&mut self, key: ApiKey, version: i16, body: &impl Encodable) -> Bytes {
        self.correlation_id += 1;
        encode_request(
            key,
            version,
            self.correlation_id,
            self.client_id.clone(),
            body,
        )
    }
}

/// Encodes a request frame, with its length prefix.
///
/// # Panics
/// If `body` has a field that `version` lacks.
pub fn encode_request(
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    client_id: StrBytes,
    body: &impl Encodable,
) -> Bytes {
    let header = RequestHeader::default()
        .with_request_api_key(key as i16)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(client_id));
    let mut frame = BytesMut::new();
    frame.put_u32(0);
    header
        .encode(&mut frame, key.request_header_version(version))
        .expect("the request header is valid");
    body.encode(&mut frame, version)
        .expect("the request is valid");
    let len = (frame.len() - 4) as u32;
    frame[..4].copy_from_slice(&len.to_be_bytes());
    frame.freeze()
}

/// Decodes a whole response frame, and checks its correlation id if one is expected.
///
/// # Errors
/// [`ClientError::Malformed`].
pub fn decode_response<T: Decodable>(
    mut frame: Bytes,
    key: ApiKey,
    version: i16,
    correlation_id: Option<i32>,
) -> Result<T, ClientError> {
    let malformed = |why: String| ClientError::Malformed(format!("{key:?}: {why}"));
    let header = ResponseHeader::decode(&mut frame, key.response_header_version(version))
        .map_err(|error| malformed(format!("bad header: {error}")))?;
    let got = header.correlation_id;
    if let Some(expected) = correlation_id.filter(|expected| *expected != got) {
        return Err(malformed(format!(
            "got correlation id {got}, expected {expected}"
        )));
    }
    let response =
        T::decode(&mut frame, version).map_err(|error| malformed(format!("bad body: {error}")))?;
    if frame.has_remaining() {
        return Err(malformed(format!("{} bytes after the body", frame.len())));
    }
    Ok(response)
}

fn key<R: Request>() -> ApiKey {
    ApiKey::try_from(R::KEY).expect("every request has a key")
}
