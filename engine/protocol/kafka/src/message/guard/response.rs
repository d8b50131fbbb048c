//! Validates and decodes the responses of other brokers.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kafka_protocol::protocol::{Decodable, Request};

use super::{COST_FREE_BYTES, Limits, responses, walk};
use crate::message::api::ApiKey;
use crate::message::error::{Malformed, MalformedReason};
use crate::message::reader::Reader;

/// How many times its own length a response may take in memory, beyond [`COST_FREE_BYTES`]. A list
/// of groups with short names takes 12 times its length.
pub const RESPONSE_COST_FACTOR: usize = 16;

/// The APIs that [`decode_response`] knows, with their versions.
pub fn response_apis() -> impl Iterator<Item = (ApiKey, RangeInclusive<i16>)> {
    let layouts = responses::LAYOUTS.iter();
    layouts.map(|layout| (layout.key, layout.versions.clone()))
}

/// The versions of the API `key` that [`decode_response`] knows.
#[must_use]
pub fn response_versions(key: i16) -> Option<RangeInclusive<i16>> {
    responses::find(key).map(|layout| layout.versions.clone())
}

/// Splits a response without its length prefix into its correlation id and its body.
///
/// # Errors
/// [`Malformed`] if the header is truncated.
pub fn split_response(frame: &Bytes, header_version: i16) -> Result<(i32, Bytes), Malformed> {
    let mut reader = Reader::new(frame);
    let correlation_id = reader.i32()?;
    if header_version >= 1 {
        reader.skip_tags()?;
    }
    Ok((correlation_id, frame.slice(reader.at()..)))
}

/// Decodes the body of a response to `Q`. Its structs may take `cost_max` bytes; strings and records
/// share the memory of `body`.
///
/// # Errors
/// [`Malformed`] if the body is truncated, is inconsistent or would take too much memory.
///
/// # Panics
/// If `version` is not in [`response_versions`].
pub fn decode_response<Q: Request>(
    version: i16,
    mut body: Bytes,
    cost_max: usize,
) -> Result<Q::Response, Malformed> {
    check_response(Q::KEY, version, &body, cost_max)?;
    let len = body.len();
    Q::Response::decode(&mut body, version).map_err(|_| Malformed {
        at: len - body.len(),
        reason: MalformedReason::InvalidField,
    })
}

/// Returns the length of the body, which trailing bytes may follow.
pub(super) fn check_response(
    key: i16,
    version: i16,
    body: &Bytes,
    cost_max: usize,
) -> Result<usize, Malformed> {
    let layout = responses::find(key).filter(|layout| layout.versions.contains(&version));
    let layout = layout.expect("only requests with a known response are sent");
    let proportional = body.len().saturating_mul(RESPONSE_COST_FACTOR);
    // The other cluster may be larger than ours, so only memory limits the number of elements.
    let limits = Limits {
        cost: cost_max.min(proportional.saturating_add(COST_FREE_BYTES)),
        elements: usize::MAX,
        named_bytes: usize::MAX,
    };
    // This broker may not serve the API itself.
    let is_flexible = layout.key.request_header_version(version) >= 2;
    walk(layout.body, is_flexible, version, body, limits).map(|walk| walk.reader.at())
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, BytesMut};
    use kafka_protocol::messages::metadata_response::{
        MetadataResponsePartition, MetadataResponseTopic,
    };
    use kafka_protocol::messages::*;
    use kafka_protocol::protocol::{Encodable, StrBytes};

    use super::super::sample::Sample;
    use super::*;
    use crate::testing::{Draw, peak_bytes};

    fn compare<Q: Request>() -> i16 {
        let key = ApiKey::try_from(Q::KEY).unwrap();
        for version in response_versions(Q::KEY).unwrap() {
            for seed in 0..40 {
                let place = format!("{key:?} version {version} seed {seed}");
                let mut draw = Draw::new(seed);
                let mut next = || draw.next();
                let mut sample = Sample::new(&mut next);
                sample.unknown_tags = seed % 3 == 0;
                let body = sample.response_body(key, version);
                let checked = check_response(Q::KEY, version, &body, usize::MAX);
                assert_eq!(checked, Ok(body.len()), "{place}");
                let mut rest = body.clone();
                assert!(Q::Response::decode(&mut rest, version).is_ok(), "{place}");
                assert_eq!(rest.len(), 0, "{place}: the crate leaves bytes");
                for cut in 0..body.len().min(100) {
                    let decoded = decode_response::<Q>(version, body.slice(..cut), usize::MAX);
                    assert!(decoded.is_err(), "{place}: truncated at {cut}");
                }
            }
        }
        Q::KEY
    }

    #[test]
    fn the_guard_and_the_decoder_end_a_response_at_the_same_byte() {
        let compared = [
            compare::<ApiVersionsRequest>(),
            compare::<SaslHandshakeRequest>(),
            compare::<SaslAuthenticateRequest>(),
            compare::<MetadataRequest>(),
            compare::<ProduceRequest>(),
            compare::<InitProducerIdRequest>(),
            compare::<CreateTopicsRequest>(),
            compare::<FetchRequest>(),
            compare::<ListOffsetsRequest>(),
            compare::<OffsetForLeaderEpochRequest>(),
            compare::<DescribeConfigsRequest>(),
            compare::<FindCoordinatorRequest>(),
            compare::<ListGroupsRequest>(),
            compare::<DescribeGroupsRequest>(),
            compare::<ConsumerGroupDescribeRequest>(),
            compare::<OffsetFetchRequest>(),
            compare::<DescribeShareGroupOffsetsRequest>(),
            compare::<ReadShareGroupStateRequest>(),
            compare::<DescribeAclsRequest>(),
            compare::<DescribeUserScramCredentialsRequest>(),
            compare::<DescribeClientQuotasRequest>(),
            compare::<ListConfigResourcesRequest>(),
            compare::<IncrementalAlterConfigsRequest>(),
        ];
        assert!(response_apis().map(|(key, _)| key as i16).eq(compared));
    }

    #[test]
    fn the_metadata_of_100_000_partitions_passes_within_its_memory() {
        let partition = MetadataResponsePartition::default()
            .with_replica_nodes(vec![BrokerId(1); 3])
            .with_isr_nodes(vec![BrokerId(1); 3]);
        for (name_len, partition_count) in [(4, 1), (249, 1_000)] {
            let topic = MetadataResponseTopic::default()
                .with_name(Some(StrBytes::from_string("x".repeat(name_len)).into()))
                .with_partitions(vec![partition.clone(); partition_count]);
            let topics = vec![topic; 100_000 / partition_count];
            let mut body = BytesMut::new();
            let response = MetadataResponse::default().with_topics(topics);
            response.encode(&mut body, 12).unwrap();
            let decode = |max| decode_response::<MetadataRequest>(12, body.clone().freeze(), max);
            assert!(decode(32 << 20).is_ok());
            assert!(decode(8 << 20).is_err());
        }
    }

    #[test]
    fn a_count_without_its_elements_allocates_no_memory() {
        let mut body = BytesMut::new();
        body.put_i32(0);
        body.put_i32(1 << 20);
        body.put_bytes(0xff, 1 << 20);
        let body = body.freeze();
        let (is_ok, peak) =
            peak_bytes(|| decode_response::<FetchRequest>(4, body.clone(), usize::MAX).is_ok());
        assert!(!is_ok);
        assert!(peak <= 8192, "{peak} bytes");
    }
}
