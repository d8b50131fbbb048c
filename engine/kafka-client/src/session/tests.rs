//! Tests of the session logic with scripted bytes.

use bytes::BytesMut;
use kafka_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, MetadataResponse, ProduceRequest};
use kafka_protocol::protocol::Encodable;

use super::*;
use crate::Cluster;

/// ApiVersions version 0: no error, and Produce in the versions 3 to 8.
const VERSIONS: &[u8] = b"\0\0\0\0\0\x01\0\0\0\x03\0\x08";

fn negotiated() -> Session {
    let mut session = Session::new("test");
    assert_eq!(session.versions_request().unwrap().1, API_VERSIONS_MAX);
    session
        .on_versions(Bytes::from_static(b"\0\x23\0\0\0\0"))
        .unwrap();
    assert_eq!(session.versions_request().unwrap().1, 0);
    session.on_versions(Bytes::from_static(VERSIONS)).unwrap();
    assert!(session.versions_request().is_none());
    session
}

#[test]
fn the_highest_common_version_of_an_old_broker_is_chosen() {
    let session = negotiated();
    assert_eq!(session.version::<ProduceRequest>(3..=12), Ok(8));
    assert_eq!(session.version::<ProduceRequest>(0..=7), Ok(7));
    assert_eq!(
        session.version::<ProduceRequest>(9..=12),
        Err(unsupported::<ProduceRequest>())
    );
    assert_eq!(
        session.version::<FetchRequest>(4..=12),
        Err(unsupported::<FetchRequest>())
    );
}

#[test]
fn a_negotiation_ends_after_two_requests_whatever_the_broker_responds() {
    for body in [
        &b"\0\x23\0\0\0\0"[..],
        b"\0\0\0\0\0\0",
        b"\0\0\x7f\xff\xff\xff",
        b"",
    ] {
        let mut session = Session::new("test");
        session.versions_request();
        session.on_versions(Bytes::from_static(b"\0\x23")).unwrap();
        assert!(session.on_versions(Bytes::from_static(body)).is_err());
    }
}

#[test]
fn only_the_first_response_can_be_a_tls_alert() {
    let alert = [0x15, 3, 3, 0];
    assert_eq!(
        Session::new("").response_len(alert, usize::MAX),
        Err(SessionError::Tls)
    );
    assert_eq!(
        negotiated().response_len(alert, usize::MAX),
        Ok(0x1503_0300)
    );
    for len in [0_u32, 3, 101, u32::MAX] {
        assert!(negotiated().response_len(len.to_be_bytes(), 100).is_err());
    }
}

#[test]
fn the_response_to_another_request_is_rejected() {
    let expected = negotiated().next_response(1);
    let body = |frame| expected.body(&Bytes::from_static(frame));
    assert_eq!(body(b"\0\0\0\x01\x01\x07\x01tbody").unwrap(), "body");
    assert!(body(b"\0\0\0\x02\0body").is_err());
    assert!(body(b"\0\0\0\x01\x7f").is_err());
}

#[test]
fn a_login_is_due_after_three_quarters_of_the_session_and_a_second() {
    let (mut session, ms) = (negotiated(), Duration::from_millis);
    assert!(session.is_login_due(ms(0)));
    for (lifetime_ms, due_ms) in [(8_000, 6_100), (10, 1_250)] {
        session.on_login(ms(100), ms(200), Some(ms(lifetime_ms)));
        assert!(!session.is_login_due(ms(due_ms - 1)));
        assert!(session.is_login_due(ms(due_ms)));
    }
    session.on_login(ms(100), ms(200), None);
    assert!(!session.is_login_due(Duration::MAX));
}

#[test]
fn a_server_cannot_demand_any_number_of_scram_iterations() {
    let credentials = Credentials {
        mechanism: highwater_sasl::Mechanism::ALL[1],
        user: "alice",
        secret: &"secret".into(),
        extensions: &[],
    };
    let (mut exchange, _) = Exchange::start(credentials, [0; 24]);
    let challenge = format!("r={}x,s=c2FsdA==,i=2000000000", "A".repeat(32));
    assert!(matches!(
        exchange.respond(challenge.as_bytes()),
        Err(SessionError::Unverified(_))
    ));
}

#[test]
fn a_produce_request_shares_its_large_batches_and_equals_that_of_kafka_protocol() {
    let large = Bytes::from(vec![7; 20_000]);
    let batches = [
        Some(large.clone()),
        None,
        Some(Bytes::from_static(b"small")),
    ];
    let partitions = batches.map(|batch| {
        PartitionProduceData::default()
            .with_index(3)
            .with_records(batch)
    });
    let topic = TopicProduceData::default()
        .with_name(StrBytes::from_static_str("orders").into())
        .with_partition_data(partitions.to_vec());
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(9)
        .with_topic_data(vec![topic; 2]);
    for version in 3..=12 {
        let parts = negotiated().request(&request, version).unwrap().parts;
        let mut body = BytesMut::new();
        request.encode(&mut body, version).unwrap();
        assert!(parts.concat().ends_with(&body), "version {version}");
        assert_eq!(parts[1].as_ptr(), large.as_ptr());
    }
}

#[test]
fn a_topic_with_a_missing_or_repeated_partition_is_unavailable() {
    for (indexes, expected) in [
        ([1, 0], (0, 2)),
        ([0, 2], (5, 0)),
        ([0, 0], (5, 0)),
        ([-1, 0], (5, 0)),
    ] {
        let partitions =
            indexes.map(|index| MetadataResponsePartition::default().with_partition_index(index));
        let topic = MetadataResponseTopic::default()
            .with_name(Some(StrBytes::from_static_str("t").into()))
            .with_partitions(partitions.to_vec());
        let cluster = Cluster::read(&MetadataResponse::default().with_topics(vec![topic]));
        let topic = &cluster.validated().unwrap().topics["t"];
        assert_eq!((topic.error, topic.partitions.len()), expected);
    }
}
