//! Seeds of the messages between brokers.

use highwater_protocol_kafka::message::messages::produce_response::*;
use highwater_protocol_kafka::message::{ApiKey, api, encode_response};
use highwater_protocol_peer::{Discover, Frame, Hello, Notice, PeerRejection};
use highwater_types::BrokerId;

use crate::Seeds;

pub fn add(seeds: &mut Seeds) {
    let hello = Hello {
        version: 2,
        oldest: 1,
        node: BrokerId(1),
        incarnation: 2,
        has_secret: true,
        random: [3; 24],
        cluster: 4,
    };
    seeds.add("peer-hello", hello.encode());
    for frame in [
        Frame::encode_request(1, &Discover {}),
        Frame::encode_response(1, 1, &Ok(Box::new(7_u8))),
        Frame::encode_response(1, 1, &Err(PeerRejection::unavailable("why"))),
        Frame::encode_notice(&Notice::Quorum("message".into())),
        Frame::encode_notice(&Notice::Progress(Vec::new())),
    ] {
        seeds.add("peer-frame", frame.expect("it fits").concat());
    }
    seeds.add(
        "admin-frame",
        &highwater_protocol_admin::encode_request(&Discover {}, 1).concat()[4..],
    );
    for line in include_str!(concat!(env!("OUT_DIR"), "/golden.txt")).lines() {
        if let [_, key, _, "request" | "response", hex] = Vec::from_iter(line.split(' '))[..] {
            let mut input = key.parse::<u16>().expect("a key").to_be_bytes().to_vec();
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal");
            input.extend((1..hex.len() - 1).step_by(2).map(byte));
            seeds.add("peer-message", input);
        }
    }
    for message in highwater_quorum::fuzz::message_samples() {
        seeds.add("raft-message", message);
    }
    let produce = api::of(ApiKey::Produce);
    for version in produce.served_min..=produce.served_max {
        let frame = encode_response(1, ApiKey::Produce, version, &produce_response(version))
            .expect("valid");
        seeds.add("produce-response", [&[version as u8], &frame[..]].concat());
    }
}

/// A response with every array and tagged field of `version`.
fn produce_response(version: i16) -> ProduceResponse {
    let (mut response, mut partition) = (
        ProduceResponse::default(),
        PartitionProduceResponse::default(),
    );
    if version >= 8 {
        partition.record_errors.push(Default::default());
        partition.error_message = Some("why".into());
    }
    if version >= 10 {
        partition.current_leader.leader_epoch = 1;
        response.node_endpoints.push(Default::default());
    }
    response.with_responses(vec![
        TopicProduceResponse::default().with_partition_responses(vec![partition; 2]),
    ])
}
