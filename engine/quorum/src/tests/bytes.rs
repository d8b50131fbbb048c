//! Tests of the message and Raft log formats: valid bytes round-trip, all others are rejected.

use bytes::Bytes;
use highwater_types::BrokerId;

use crate::fuzz::{messages, step, whole};
use crate::message::Message;
use crate::raft_log::frame;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn messages_have_their_golden_bytes() {
    let bytes: Vec<String> = messages().iter().map(|one| hex(&one.encode())).collect();
    let append = concat!(
        "0301",
        "0000000000000003",
        "0000000000000004",
        "0000000000000002",
        "0000000000000003",
        "00000003",
        "000000000000000200",
        "000000000000000201",
        "0000000000000009",
        "00000002646f",
        "000000000000000302",
        "0200000003",
        "c8823ef6"
    );
    assert_eq!(bytes[0], append);
    let snapshot = concat!(
        "0306",
        "0000000000000003",
        "0000000000000004",
        "0000000000000002",
        "00020000000100000002",
        "000100000003",
        "000000057374617465",
        "b7fb54fc"
    );
    assert_eq!(bytes[8], snapshot);
    assert_eq!(bytes[11], "03090000000000000003e4d6dd5e");
}

#[test]
fn messages_round_trip_and_truncated_or_extended_ones_are_rejected() {
    for message in messages() {
        let bytes = message.encode();
        assert_eq!(Message::decode(bytes.clone()), Some(message.clone()));
        for cut in 0..bytes.len() {
            assert_eq!(Message::decode(bytes.slice(..cut)), None, "{message:?}");
        }
        let longer = [&bytes[..], &[0]].concat();
        assert_eq!(Message::decode(longer.into()), None, "{message:?}");
    }
}

#[test]
fn a_message_with_a_flipped_bit_is_rejected() {
    for message in messages() {
        let bytes = message.encode();
        for bit in 0..bytes.len() * 8 {
            let mut corrupt = bytes.to_vec();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                Message::decode(corrupt.into()),
                None,
                "bit {bit} of {message:?}"
            );
        }
    }
}

#[test]
fn a_raft_log_has_its_golden_bytes() {
    let begun = frame::encode_start(7, &whole());
    let entries = concat!(
        "00000003",
        "000000000000000200",
        "0000000000000002010000000000000009",
        "00000002646f",
        "0000000000000003020200000003"
    );
    let hard = "0000000000000003000000020000000000000005";
    let base = concat!(
        "00000000000000040000000000000002",
        "00020000000100000002000100000003",
        "000000057374617465"
    );
    let header = "485751554f524d0a000200000000000000000007";
    let crc = hex(&crc32c::crc32c(&begun[..20]).to_be_bytes());
    assert_eq!(hex(&begun[..24]), [header, &crc].concat());
    let frame_crc = hex(&frame::frame_crc(&begun[24..]).to_be_bytes());
    let fixed = ["485771660000006f", &frame_crc, "0000000000000000"].concat();
    assert_eq!(hex(&begun[24..]), [&fixed, hard, base, entries].concat());
    let step = frame::encode_delta(99, &step());
    let frame_crc = hex(&frame::frame_crc(&step).to_be_bytes());
    let fixed = ["485771660000004e", &frame_crc, "0000000000000063"].concat();
    let first = "0000000000000005";
    assert_eq!(hex(&step), [&fixed, hard, first, entries].concat());
}

#[test]
fn a_vote_for_node_0_is_distinct_from_no_vote() {
    for vote in [None, Some(BrokerId(0))] {
        let mut state = whole();
        state.hard.vote = vote;
        let file = Bytes::from(frame::encode_start(7, &state));
        let payload = file.slice(frame::HEADER_LEN + frame::FRAME_FIXED..);
        assert_eq!(frame::read_full_state(payload), Some(state));
    }
}

#[test]
fn the_checksum_is_crc32c() {
    assert_eq!(crc32c::crc32c(b"123456789"), 0xe306_9283);
}
