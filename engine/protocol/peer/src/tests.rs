//! Tests of the frame codec with valid and corrupted input.

mod messages;
mod sample;

use bytes::Bytes;
use highwater_types::{
    BrokerId, FetchResult, LeaderEpoch, Offset, SegmentBoundary, SegmentNo, TopicId,
};

use self::messages::{any_sample, samples};
use super::*;
use crate::testing::{Draw, peak_bytes};

/// Encodes `frame`, checks its length prefix, and returns the bytes after it.
fn without_prefix(frame: EncodedFrame) -> Bytes {
    let mut bytes = Bytes::from(frame.expect("a small frame").concat());
    let prefix = bytes.split_to(PEER_LEN_BYTES);
    let len = peer_frame_len(prefix[..].try_into().expect("4 bytes"));
    assert_eq!(len, Ok(bytes.len()));
    bytes
}

fn decode_fetched(bytes: Bytes) -> Result<Vec<PartitionFetchResponse>, BadReason> {
    Input::decode(bytes, Field::take).map_err(|error| error.reason)
}

#[test]
fn every_message_has_its_golden_bytes() {
    sample::check(
        &samples(),
        "peer-core",
        highwater_types::ClusterLevel::FIRST,
    );
}

#[test]
fn every_kind_of_frame_round_trips_with_the_specified_header() {
    let (id, key) = (7, 6);
    let (version, body) = (1, Bytes::new());
    let stale = PeerRejection::StaleIncarnation;
    let (quorum, progress) = (Notice::Quorum("v".into()), Notice::Progress(Vec::new()));
    let route = crate::Route {
        from: highwater_types::BrokerId(3),
        incarnation: 9,
        to: highwater_types::BrokerId(2),
    };
    let route_hex = format!(
        "0600000000000000000000000300000000000000090000000200002400{}",
        "00".repeat(9_216)
    );
    let cases = [
        (Ok(Frame::encode_ping()), "000000000000000000", Frame::Ping),
        (
            Frame::encode_request(id, &AllocateProducerIds {}),
            "01000000000000000700060001",
            Frame::Request {
                id,
                request: EncodedRequest { key, version, body },
            },
        ),
        (
            Frame::encode_response(id, key, &Ok(Box::new(b'x'))),
            "020000000000000007000678",
            Frame::Response {
                id,
                key,
                response: Ok("x".into()),
            },
        ),
        (
            Frame::encode_response(id, key, &Err(stale.clone())),
            "030000000000000007000602",
            Frame::Response {
                id,
                key,
                response: Err(stale),
            },
        ),
        (
            Frame::encode_notice(&quorum),
            "0400000000000000000000000176",
            Frame::Notice(quorum),
        ),
        (
            Frame::encode_notice(&progress),
            "05000000000000000000000000",
            Frame::Notice(progress),
        ),
        (
            Ok(Frame::encode_route(&route)),
            &route_hex,
            Frame::Route(route),
        ),
    ];
    for (encoded, hex, frame) in cases {
        let bytes = without_prefix(encoded);
        assert_eq!(format!("{bytes:x}"), hex);
        assert!((0..9).all(|len| Frame::decode(bytes.slice(..len)).is_err()));
        assert_eq!(Frame::decode(bytes), Ok(frame));
    }
    let unknown = Frame::decode(Bytes::from_static(&[7; 9]));
    assert_eq!(unknown.map_err(|it| it.reason), Err(BadReason::Tag(7)));
}

#[test]
fn random_messages_round_trip() {
    let samples = samples();
    for seed in 0..2_000 {
        let sample = any_sample(&mut Draw::new(seed), &samples);
        assert!(
            (sample.decode)(sample.bytes).is_ok_and(|round_trips| round_trips()),
            "seed {seed}"
        );
    }
}

#[test]
fn a_declared_length_alone_allocates_nothing() {
    let (got, peak) = peak_bytes(|| decode_fetched(Bytes::from_static(&[0xff; 4])));
    assert_eq!(got, Err(BadReason::Short));
    assert!(peak < 256, "{peak} bytes were allocated");
}

#[test]
fn a_list_of_minimal_items_allocates_a_small_multiple_of_its_size() {
    let one = PartitionFetchResponse {
        is_compressed: false,
        topic: TopicId([1; 16]),
        partition: 0,
        leader_epoch: LeaderEpoch(0),
        result: FetchResult::NotLeader,
    };
    let response = vec![one; 10_000];
    let bytes = sample::encoded(&response);
    let len = bytes.len();
    let (got, peak) = peak_bytes(|| decode_fetched(bytes));
    assert_eq!(got, Ok(response));
    assert!(peak <= 7 * len, "{len} bytes take {peak}");
}

#[test]
fn records_are_not_copied_by_encode_or_decode() {
    let records = Bytes::from(vec![7; 100_000]);
    let update = PartitionFetchResponse {
        is_compressed: false,
        topic: TopicId([1; 16]),
        partition: 0,
        leader_epoch: LeaderEpoch(0),
        result: FetchResult::Records {
            compaction: Default::default(),
            replicas_clean: Default::default(),
            from: Offset(0),
            segment: SegmentBoundary {
                no: SegmentNo(0),
                start: Offset(0),
                created_ms: 0,
            },
            high_watermark: Offset(0),
            log_start: Offset(0),
            bytes: records.clone(),
        },
    };
    let response: AnyResponse = Ok(Box::new(vec![update.clone(), update]));
    let parts = Frame::encode_response(1, ReplicaFetch::KEY, &response).expect("it fits");
    let sent = parts
        .iter()
        .filter(|part| part.as_ptr() == records.as_ptr());
    assert_eq!((parts.len(), sent.count()), (5, 2));

    let bytes = without_prefix(Ok(parts));
    let place = bytes.as_ptr_range();
    let Ok(Frame::Response {
        response: Ok(body), ..
    }) = Frame::decode(bytes.clone())
    else {
        panic!("expected a fetch response");
    };
    for one in decode_fetched(body).expect("it was encoded") {
        let FetchResult::Records { bytes, .. } = one.result else {
            panic!("expected records");
        };
        assert!(bytes == records && place.contains(&bytes.as_ptr()));
    }
}

#[test]
fn a_message_larger_than_a_frame_is_rejected_before_it_is_sent() {
    let notice = |len| Frame::encode_notice(&Notice::Quorum(Bytes::from(vec![0; len])));
    let largest = PEER_FRAME_BYTES_MAX - 13;
    assert!(notice(largest).is_ok());
    let rejected = Err(FrameTooLarge {
        len: PEER_FRAME_BYTES_MAX + 1,
    });
    assert_eq!(notice(largest + 1), rejected);
}

#[test]
fn a_frame_has_at_least_a_kind_and_an_id_and_at_most_128_mib() {
    for len in [9, 128 << 20] {
        assert_eq!(peer_frame_len((len as u32).to_be_bytes()), Ok(len));
    }
    for len in [0, 8, (128 << 20) + 1, u32::MAX] {
        let got = peer_frame_len(len.to_be_bytes()).map_err(|bad| bad.reason);
        assert_eq!(got, Err(BadReason::Len(len)));
    }
}

fn hello() -> Hello {
    Hello {
        version: 3,
        oldest: 2,
        node: BrokerId(0x0405),
        incarnation: 0x0607,
        has_secret: true,
        random: [0xab; 24],
        cluster: 0xcdcd_cdcd_cdcd_cdcd,
    }
}

#[test]
fn a_hello_has_the_same_bytes_in_every_version() {
    let mut expected = b"HWNODES\n\0\x03\0\x02\0\0\x04\x05\0\0\0\0\0\0\x06\x07\x01".to_vec();
    expected.extend([0xab; 24]);
    expected.extend([0xcd; 8]);
    assert_eq!(hello().encode()[..], expected);
    assert_eq!(Hello::decode(&hello().encode()), Some(hello()));
    // A wrong magic, a version below the oldest, a negative node id, an invalid secret flag.
    for (at, byte) in [(0, b'G'), (9, 1), (12, 0x80), (24, 2)] {
        let mut bytes = hello().encode();
        bytes[at] = byte;
        assert_eq!(Hello::decode(&bytes), None, "byte {at}");
    }
    let zero = Hello {
        node: BrokerId(0),
        ..hello()
    };
    assert_eq!(Hello::decode(&zero.encode()), Some(zero));
    assert!(Hello::may_start_with(b"") && Hello::may_start_with(&hello().encode()));
    assert!(!Hello::may_start_with(b"GET / HTTP/1.1"));
}

#[test]
fn two_nodes_use_the_newest_common_version() {
    let speaks = |oldest, version| Hello {
        oldest,
        version,
        ..hello()
    };
    let common = |a: Hello, b: Hello| {
        assert_eq!(a.common_version(&b), b.common_version(&a));
        a.common_version(&b)
    };
    assert_eq!(common(speaks(1, 1), speaks(1, 1)), Some(1));
    assert_eq!(common(speaks(1, 4), speaks(2, 3)), Some(3));
    assert_eq!(common(speaks(1, 2), speaks(3, 4)), None);
}

#[test]
fn only_a_node_that_reports_a_cluster_can_be_of_another_cluster() {
    let is_other = |cluster, mine| {
        let hello = Hello { cluster, ..hello() };
        hello.is_of_other_cluster(mine)
    };
    assert!(is_other(7, 8));
    assert!(!is_other(7, 7) && !is_other(0, 7) && !is_other(7, 0));
}
