//! The frames of requests and responses.

use std::any::Any;
use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_protocol_kafka::message::guard::split_response;
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::{ProduceRequest, RequestHeader};
use kafka_protocol::protocol::{Encodable, Request, StrBytes};

use super::SessionError;

/// Record batches of this many bytes become parts of their own. Smaller ones are cheaper to copy.
const SHARED_BYTES_MIN: usize = 4_096;

/// The header of the response to one request.
#[derive(Clone, Copy, Debug)]
pub struct Expected {
    /// That of the request.
    pub correlation_id: i32,
    /// 1 if the header has tagged fields, else 0.
    pub header_version: i16,
}

impl Expected {
    /// Returns the body of `frame`, which has no length prefix.
    ///
    /// # Errors
    /// [`SessionError::Malformed`], also for the response to another request. Close the connection.
    pub fn body(self, frame: &Bytes) -> Result<Bytes, SessionError> {
        let (found, body) = split_response(frame, self.header_version)?;
        if found != self.correlation_id {
            return Err(SessionError::Malformed(format!(
                "correlation id {found} in the response to request {}",
                self.correlation_id
            )));
        }
        Ok(body)
    }
}

/// Whether the first bytes from a peer are a TLS alert record (RFC 8446, 5.1).
#[must_use]
pub fn is_tls_alert(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0x15, 0x03])
}

/// Encodes `request` with its length prefix. The parts share the memory of large record batches.
///
/// # Errors
/// [`SessionError::Unencodable`] if `version` cannot express the request.
pub fn encode_request<Q: Request + 'static>(
    request: &Q,
    version: i16,
    correlation_id: i32,
    client_id: &StrBytes,
) -> Result<Vec<Bytes>, SessionError> {
    let header = RequestHeader::default()
        .with_request_api_key(Q::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(client_id.clone()));
    let header_version = Q::header_version(version);
    // This also rejects the fields and lengths that `version` cannot express.
    let body_len = request.compute_size(version).map_err(unencodable)?;
    let len = header.compute_size(header_version).map_err(unencodable)? + body_len;
    let mut out = BytesMut::new();
    out.put_i32(i32::try_from(len).map_err(unencodable)?);
    header
        .encode(&mut out, header_version)
        .map_err(unencodable)?;
    let produce = (request as &dyn Any).downcast_ref::<ProduceRequest>();
    let mut parts = Vec::new();
    if let Some(produce) = produce.filter(|produce| ProduceWriter::supports(produce, version)) {
        let mut writer = ProduceWriter {
            out: &mut out,
            parts: &mut parts,
            is_flexible: header_version >= 2,
        };
        writer.request(produce);
    } else {
        out.reserve(body_len);
        request.encode(&mut out, version).map_err(unencodable)?;
    }
    parts.push(out.freeze());
    let written: usize = parts.iter().map(Bytes::len).sum();
    assert_eq!(written, 4 + len, "API {} version {version}", Q::KEY);
    Ok(parts)
}

fn unencodable(error: impl ToString) -> SessionError {
    SessionError::Unencodable(error.to_string())
}

/// Encodes a Produce request in which only partitions have tagged fields. `kafka-protocol` would copy all its records.
struct ProduceWriter<'a> {
    /// The bytes after `parts`.
    out: &'a mut BytesMut,
    parts: &'a mut Vec<Bytes>,
    is_flexible: bool,
}

impl ProduceWriter<'_> {
    fn supports(request: &ProduceRequest, version: i16) -> bool {
        let is_untagged = |topic: &TopicProduceData| topic.unknown_tagged_fields.is_empty();
        (3..=12).contains(&version)
            && request.unknown_tagged_fields.is_empty()
            && request.topic_data.iter().all(is_untagged)
    }

    fn request(&mut self, request: &ProduceRequest) {
        self.string(request.transactional_id.as_ref().map(|id| id.as_str()));
        self.out.put_i16(request.acks);
        self.out.put_i32(request.timeout_ms);
        self.len(Some(request.topic_data.len()), 4);
        for topic in &request.topic_data {
            self.string(Some(topic.name.as_str()));
            self.len(Some(topic.partition_data.len()), 4);
            for partition in &topic.partition_data {
                self.out.put_i32(partition.index);
                self.records(partition.records.as_ref());
                self.tags(&partition.unknown_tagged_fields);
            }
            self.tags(&topic.unknown_tagged_fields);
        }
        self.tags(&request.unknown_tagged_fields);
    }

    fn string(&mut self, text: Option<&str>) {
        self.len(text.map(str::len), 2);
        self.out.put_slice(text.unwrap_or_default().as_bytes());
    }

    fn records(&mut self, records: Option<&Bytes>) {
        self.len(records.map(Bytes::len), 4);
        match records {
            Some(records) if records.len() >= SHARED_BYTES_MIN => {
                self.parts
                    .extend([self.out.split().freeze(), records.clone()]);
            }
            Some(records) => self.out.put_slice(records),
            None => {}
        }
    }

    /// Writes a length, which takes `fixed_len` bytes unless the version is flexible.
    fn len(&mut self, len: Option<usize>, fixed_len: usize) {
        if !self.is_flexible {
            return self
                .out
                .put_int(len.map_or(-1, |len| len as i64), fixed_len);
        }
        self.uvarint(len.map_or(0, |len| len + 1));
    }

    fn uvarint(&mut self, mut rest: usize) {
        while rest >= 0x80 {
            self.out.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.out.put_u8(rest as u8);
    }

    fn tags(&mut self, tags: &BTreeMap<i32, Bytes>) {
        if self.is_flexible {
            self.uvarint(tags.len());
            for (tag, value) in tags {
                self.uvarint(tag.cast_unsigned() as usize);
                self.uvarint(value.len());
                self.out.put_slice(value);
            }
        }
    }
}
