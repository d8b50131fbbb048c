//! Tests of the message and Raft log formats: valid bytes round-trip, all others are rejected.

use bytes::Bytes;
use highwater_golden::{assert_covers, check, line, variant_name};
use highwater_types::BrokerId;

use crate::entry::Body;
use crate::fuzz::{messages, step, whole};
use crate::message::{Content, Message, VoteKind};
use crate::raft_log::frame;

#[test]
fn messages_and_the_raft_log_have_their_golden_bytes() {
    use Content::*;
    assert_covers!(
        messages().into_iter().map(|message| message.content),
        Append { .. },
        AppendAccepted { .. },
        AppendRejected { .. },
        Vote {
            kind: VoteKind::PreVote,
            ..
        },
        Vote {
            kind: VoteKind::Vote,
            ..
        },
        Vote {
            kind: VoteKind::Transfer,
            ..
        },
        VoteResponse { .. },
        Snapshot(_),
        Heartbeat { .. },
        HeartbeatResponse { .. },
        TimeoutNow
    );
    assert_covers!(
        whole().entries.into_iter().map(|entry| entry.body),
        Body::Empty,
        Body::Command { .. },
        Body::Change(_)
    );
    check("quorum", |_| {
        let messages = messages()
            .into_iter()
            .map(|message| line(variant_name(&message.content), &message.encode()));
        let raft_log = [
            line("log start", &frame::encode_start(7, &whole())),
            line("log delta", &frame::encode_delta(99, &step())),
        ];
        messages.chain(raft_log).collect()
    });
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
    assert_eq!(crc_fast::crc32_iscsi(b"123456789"), 0xe306_9283);
}
