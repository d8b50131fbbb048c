//! Decodes the response to a forwarded Produce request.

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse, ResponseHeader};
use kafka_protocol::protocol::Decodable;

use super::guard::{decode_response, response_versions, split_response};

/// Decodes a frame from another broker, with its length prefix. The guard validates it first,
/// because `kafka-protocol` does not limit the memory of what it decodes.
#[must_use]
pub fn decode(version: i16, mut frame: Bytes) -> Option<ProduceResponse> {
    response_versions(ApiKey::Produce as i16).filter(|known| known.contains(&version))?;
    let _len = frame.try_get_u32().ok()?;
    let header = ApiKey::Produce.response_header_version(version);
    let (_, body) = split_response(&frame, header).ok()?;
    decode_response::<ProduceRequest>(version, body, usize::MAX).ok()
}

/// Decodes a frame that this process encoded, which may exceed the limits of the guard.
#[must_use]
pub fn decode_local(version: i16, mut frame: Bytes) -> Option<ProduceResponse> {
    let _len = frame.try_get_u32().ok()?;
    let header = ApiKey::Produce.response_header_version(version);
    ResponseHeader::decode(&mut frame, header).ok()?;
    ProduceResponse::decode(&mut frame, version).ok()
}
