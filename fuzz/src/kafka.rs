//! What a Kafka client sends: requests, record batches, the consumer protocol, settings and
//! regular expressions. Also the responses that a link reads from another cluster.

use bytes::{Bytes, BytesMut};
use highwater_kafka_client::Cluster;
use highwater_metadata::settings::{self, SettingsLimits};
use highwater_protocol_kafka::batch::{self, Limits, Scratch, Timestamps};
use highwater_protocol_kafka::message::protocol::{HeaderVersion, Request};
use highwater_protocol_kafka::message::{RequestHeader, decode_request, guard, messages};
use highwater_record::StoredBatch;
use highwater_types::{LeaderEpoch, Offset, Position};

use crate::log::crc_seed;
use crate::{Decoder, checksums, memory};

/// The decoders of this target.
pub const DECODERS: &[Decoder] = &[
    Decoder::new("kafka-request", request),
    Decoder::new("kafka-batch", record_batch).with_mib(48),
    Decoder::new("consumer-protocol", consumer_protocol),
    // A compiled regular expression may take 10 MiB.
    Decoder::new("setting", setting).with_mib(48),
    Decoder::new("pattern", crate::pattern::check).with_mib(48),
    Decoder::new("kafka-response", response).with_mib(16),
];

const LIMITS: Limits = Limits {
    batch_bytes_max: 1 << 20,
    inflated_bytes_max: 256 << 10,
    timestamps: Timestamps::Create {
        min: i64::MIN,
        max: 1 << 42,
    },
    zstd: true,
    stores_compressed_len: true,
};

/// The LZ4 library's allocation for a frame that declares linked blocks of 4 MiB, plus a margin.
const CODEC_BYTES: usize = 14 << 20;

fn request(input: &[u8]) -> bool {
    let frame = Bytes::copy_from_slice(input);
    let client_id = RequestHeader::peek_client_id(&frame);
    let bytes_max = guard::COST_FREE_BYTES + guard::COST_FACTOR * input.len();
    let decoded = memory::at_most(bytes_max, || decode_request(&frame));
    decoded
        .inspect(|(header, _)| assert_eq!(header.client_id, client_id))
        .is_ok()
}

/// An API key and a version of one byte each, and a response without its length prefix.
fn response(input: &[u8]) -> bool {
    let [key, version, frame @ ..] = input else {
        return false;
    };
    let (key, version) = (i16::from(*key), i16::from(*version));
    if !guard::response_versions(key).is_some_and(|known| known.contains(&version)) {
        return false;
    }
    if key == messages::MetadataRequest::KEY {
        let response = decode_response::<messages::MetadataRequest>(version, frame);
        return response.is_some_and(|response| Cluster::read(&response).validated().is_ok());
    }
    macro_rules! decode {
        ($($request:ident),*) => {$(
            if key == messages::$request::KEY {
                return decode_response::<messages::$request>(version, frame).is_some();
            }
        )*};
    }
    decode!(
        ApiVersionsRequest,
        SaslHandshakeRequest,
        SaslAuthenticateRequest,
        ProduceRequest,
        InitProducerIdRequest,
        CreateTopicsRequest,
        FetchRequest,
        ListOffsetsRequest,
        OffsetForLeaderEpochRequest,
        DescribeConfigsRequest,
        FindCoordinatorRequest,
        ListGroupsRequest,
        DescribeGroupsRequest,
        ConsumerGroupDescribeRequest,
        OffsetFetchRequest,
        DescribeShareGroupOffsetsRequest,
        ReadShareGroupStateRequest,
        DescribeAclsRequest,
        DescribeUserScramCredentialsRequest,
        DescribeClientQuotasRequest,
        ListConfigResourcesRequest,
        IncrementalAlterConfigsRequest
    );
    unreachable!("add the response of API {key} here")
}

fn decode_response<Q: Request>(version: i16, frame: &[u8]) -> Option<Q::Response> {
    let header_version = Q::Response::header_version(version);
    let (_, body) = guard::split_response(&Bytes::copy_from_slice(frame), header_version).ok()?;
    guard::decode_response::<Q>(version, body, usize::MAX).ok()
}

/// If the batch is accepted, consumers and subscribers must be served its records.
fn record_batch(input: &[u8]) -> bool {
    let (mut wire, mut scratch) = (input.to_vec(), Scratch::new());
    let _ = (
        batch::producer_sequence(input),
        batch::transactional_producer(input),
        batch::BatchHeader::parse(input),
    );
    checksums::kafka_batch(&mut wire);
    let bytes_max = if wire.get(22).is_none_or(|attributes| attributes & 7 == 0) {
        let _ = batch::read(&wire);
        10 * wire.len() + (64 << 10)
    } else {
        16 * wire.len() + 5 * LIMITS.inflated_bytes_max + CODEC_BYTES
    };
    let Ok(decoded) = memory::at_most(bytes_max, || batch::decode(&wire, &LIMITS, &mut scratch))
    else {
        return false;
    };
    let mut staged = decoded.batch;
    staged.assign(crc_seed(), Offset(0), LeaderEpoch(0));
    let stored = StoredBatch::parse(staged.bytes(), Position(0), crc_seed())
        .expect("valid")
        .expect("complete");
    assert_eq!(stored.verify(), Ok(()));
    if decoded.is_original {
        // The journal stores a producer's batch instead of its frames, and does not compare them.
        let (mut original, mut restored) = (wire[..decoded.wire_len].to_vec(), BytesMut::new());
        batch::original::patch(&mut original, Offset(0), LeaderEpoch(0));
        let outline = highwater_record::BatchOutline::of(&stored).expect("it is from Kafka");
        let done = batch::restore(
            &original,
            (outline, crc_seed()),
            staged.len(),
            &mut scratch,
            &mut restored,
        );
        assert!(
            done.is_some() && restored == staged.bytes(),
            "the original has other records"
        );
    }
    for frame in staged.frames() {
        highwater_frontend_mqtt::fuzz::message(&frame);
    }
    let mut served = BytesMut::new();
    batch::encode(&stored, Offset(0), usize::MAX, &mut served).expect("verified");
    assert_eq!(stored.head.facts.wire_len as usize, served.len());
    // As in Kafka, a topic with CreateTime ignores a producer's LogAppendTime flag.
    wire[22] &= !8;
    checksums::kafka_batch(&mut wire);
    let records = |wire| {
        Vec::from_iter(
            batch::read(wire)
                .expect("valid")
                .into_iter()
                .flat_map(|it| it.records),
        )
    };
    assert_eq!(records(&served), records(&wire));
    true
}

fn consumer_protocol(input: &[u8]) -> bool {
    highwater_coordinator::groups::fuzz::consumer_protocol(input)
        | highwater_server::cluster_view::fuzz::assignment(input)
}

/// `NAME=VALUE`, as in AlterConfigs. The stored form of a value must be valid too.
fn setting(input: &[u8]) -> bool {
    let Ok(Some((name, value))) = str::from_utf8(input).map(|it| it.split_once('=')) else {
        return false;
    };
    let mut keys = settings::TOPIC_KEYS
        .iter()
        .chain(settings::group_keys())
        .chain(settings::LISTENER_KEYS);
    let Some(key) = keys
        .find(|it| it.name == name)
        .or_else(|| settings::broker_key(name).ok())
    else {
        return false;
    };
    let check = |value: &str| key.check(value, SettingsLimits::default());
    check(value)
        .inspect(|stored| assert_eq!(check(stored).err(), None))
        .is_ok()
}
