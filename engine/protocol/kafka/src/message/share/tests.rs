//! Compares the older versions with `kafka-protocol`, and the newer ones with fixed bytes.

use std::fmt::Debug;

use kafka_protocol::messages as original;

use super::*;
use crate::message::encode_response;
use crate::message::guard::sample::Sample;
use crate::testing::Draw;

fn encoded(message: &impl Encodable, version: i16) -> Bytes {
    let mut out = BytesMut::new();
    message.encode(&mut out, version).unwrap();
    out.freeze()
}

fn assert_layout<M: Encodable + Decodable + PartialEq + Debug>(
    message: &M,
    version: i16,
    expected: &[&[u8]],
) {
    let mut bytes = encoded(message, version);
    assert_eq!(bytes, expected.concat());
    for cut in 0..bytes.len() {
        assert!(
            M::decode(&mut bytes.slice(..cut), version).is_err(),
            "cut at {cut}"
        );
    }
    assert_eq!(&M::decode(&mut bytes, version).unwrap(), message);
}

#[test]
fn older_requests_have_the_fields_of_kafka_protocol() {
    fn compare<Own: Request + Debug, Original: Request + Debug>(key: ApiKey, added: &str) {
        let version = Original::VERSIONS.max;
        for seed in 0..50 {
            let mut draw = Draw::new(seed);
            let mut next = || draw.next();
            let mut sample = Sample::new(&mut next);
            sample.unknown_tags = false;
            let mut body = sample.body(key, version);
            let own = Own::decode(&mut body.clone(), version).unwrap();
            let original = Original::decode(&mut body, version).unwrap();
            let fields =
                |it: &dyn Debug| format!("{it:?}").replace(", unknown_tagged_fields: {}", "");
            assert_eq!(
                fields(&own).replace(added, ""),
                fields(&original),
                "seed {seed}"
            );
            assert_eq!(
                encoded(&own, version),
                encoded(&original, version),
                "seed {seed}"
            );
        }
    }
    compare::<ShareFetchRequest, original::ShareFetchRequest>(
        ApiKey::ShareFetch,
        "share_acquire_mode: 0, is_renew_ack: false, ",
    );
    compare::<ShareAcknowledgeRequest, original::ShareAcknowledgeRequest>(
        ApiKey::ShareAcknowledge,
        "is_renew_ack: false, ",
    );
}

#[test]
fn version_2_has_the_acquire_mode_the_renew_flag_and_the_lock_timeout() {
    let fetch = ShareFetchRequest {
        batch_size: 9,
        share_acquire_mode: 7,
        is_renew_ack: true,
        ..Default::default()
    };
    assert_layout(&fetch, 2, &[&[0; 25], &[9, 7, 1, 1, 1, 0]]);
    let request = ShareAcknowledgeRequest {
        share_session_epoch: 9,
        ..Default::default()
    };
    assert_layout(&request, 2, &[&[0; 5], &[9, 0, 1, 0]]);
    let response = ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: 9,
        ..Default::default()
    };
    assert_layout(&response, 2, &[&[0; 10], &[9, 1, 1, 0]]);
    assert_eq!(
        encoded(&response, 1),
        encoded(&original::ShareAcknowledgeResponse::default(), 1)
    );
}

#[test]
fn the_lag_follows_the_leader_epoch_and_is_unknown_in_version_0() {
    let response = |lag| {
        let partitions = vec![DescribeShareGroupOffsetsResponsePartition {
            leader_epoch: 3,
            lag,
            ..Default::default()
        }];
        let topics = vec![DescribeShareGroupOffsetsResponseTopic {
            partitions,
            ..Default::default()
        }];
        let groups = vec![DescribeShareGroupOffsetsResponseGroup {
            topics,
            ..Default::default()
        }];
        DescribeShareGroupOffsetsResponse {
            throttle_time_ms: 0,
            groups,
        }
    };
    let before = [
        &[0, 0, 0, 0, 2, 1, 2, 1][..],
        &[0; 16],
        &[2],
        &[0; 15],
        &[3],
    ]
    .concat();
    assert_layout(&response(-1), 0, &[&before, &[0; 10]]);
    assert_layout(&response(9), 1, &[&before, &9i64.to_be_bytes(), &[0; 10]]);
}

#[test]
fn a_fetch_response_shares_the_memory_of_large_records() {
    let large = Bytes::from(vec![7; 1000]);
    let records = [
        vec![],
        vec![large.clone(), Bytes::new(), "a".into()],
        vec!["b".into()],
    ];
    let partitions = Vec::from(records.clone().map(|it| PartitionData {
        records: Records(it),
        acquired_records: vec![AcquiredRecords::default().with_last_offset(4)],
        ..Default::default()
    }));
    let responses = vec![ShareFetchableTopicResponse {
        partitions,
        ..Default::default()
    }];
    let response = ShareFetchResponse {
        responses,
        ..Default::default()
    };

    let parts = response.encode_parts(5, 2).unwrap();
    assert!(parts.iter().any(|it| it.as_ptr() == large.as_ptr()));
    assert!(!parts.iter().any(Bytes::is_empty));
    let frame = encode_response(5, ApiKey::ShareFetch, 2, &response).unwrap();
    assert_eq!(frame, parts.concat());
    let decoded = original::ShareFetchResponse::decode(&mut frame.slice(9..), 1).unwrap();
    let got = decoded.responses[0].partitions.iter();
    let got = got.map(|it| (it.records.clone(), it.acquired_records[0].last_offset));
    assert_eq!(
        Vec::from_iter(got),
        records.map(|it| (Some(Bytes::from(it.concat())), 4))
    );
}
