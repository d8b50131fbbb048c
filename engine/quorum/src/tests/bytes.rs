//! Tests of the message and Raft log formats: valid bytes round-trip, all others are rejected.

use bytes::Bytes;
use highwater_types::BrokerId;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore, SeedableRng};

use crate::entry::{Body, Entry, HardState, LogId, Snapshot};
use crate::members::{Change, Members};
use crate::message::{CRC_BYTES, Content, Message, VoteKind, seal};
use crate::raft_log::frame::{self, Delta, FullState};

const ROUNDS: u64 = 50_000;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn base() -> Snapshot {
    Snapshot {
        log_id: LogId { index: 4, term: 2 },
        members: Members {
            voters: vec![BrokerId(1), BrokerId(2)],
            learners: vec![BrokerId(3)],
        },
        state: Bytes::from_static(b"state"),
    }
}

/// Entries 5 to 7, one of each kind.
fn entries() -> Vec<Entry> {
    let command = Body::Command {
        ticket: 9,
        payload: Bytes::from_static(b"do"),
    };
    let change = Body::Change(Change::AddVoter(BrokerId(3)));
    (5..)
        .zip([(2, Body::Empty), (2, command), (3, change)])
        .map(|(index, (term, body))| Entry { index, term, body })
        .collect()
}

pub fn messages() -> Vec<Message> {
    let (after, commit) = (LogId { index: 4, term: 2 }, LogId { index: 3, term: 1 });
    let vote = |asks| Content::Vote {
        last: after,
        commit,
        kind: asks,
        incarnation: 0x0102_0304_0506_0708,
    };
    let voted = |is_rehearsal, granted| Content::VoteResponse {
        is_pre_vote: is_rehearsal,
        granted,
        commit,
    };
    let contents = [
        Content::Append {
            after,
            commit: 3,
            entries: entries(),
        },
        Content::AppendAccepted {
            index: 7,
            commit: 4,
        },
        Content::AppendRejected {
            index: 7,
            commit: 3,
            hint: after,
        },
        vote(VoteKind::PreVote),
        vote(VoteKind::Vote),
        vote(VoteKind::Transfer),
        voted(true, true),
        voted(false, false),
        Content::Snapshot(base()),
        Content::Heartbeat {
            commit: 3,
            sent_us: 9,
        },
        Content::HeartbeatResponse { sent_us: 9 },
        Content::TimeoutNow,
    ];
    let message = |content| Message { term: 3, content };
    contents.into_iter().map(message).collect()
}

fn whole() -> FullState {
    FullState {
        hard: HardState {
            term: 3,
            vote: Some(BrokerId(2)),
            commit: 5,
        },
        base: base(),
        entries: entries(),
    }
}

fn step() -> Delta {
    Delta {
        hard: whole().hard,
        first: 5,
        entries: entries(),
    }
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

fn mutate(bytes: &mut Vec<u8>, random: &mut ChaCha8Rng) {
    for _ in 0..1 + random.next_u32() % 3 {
        let at = random.next_u32() as usize % bytes.len();
        match random.next_u32() % 6 {
            0 => bytes[at] ^= 1 << (random.next_u32() % 8),
            1 => bytes[at] = [0, 0xff, 0x7f, 0x80][random.next_u32() as usize % 4],
            2 => bytes.truncate(at.max(1)),
            3 => {
                let end = (at + 4).min(bytes.len());
                let word = [0, u32::MAX, 1 << 30, 9][random.next_u32() as usize % 4];
                bytes[at..end].copy_from_slice(&word.to_be_bytes()[..end - at]);
            }
            4 => bytes.extend_from_slice(&[0; 5]),
            _ => bytes[at] = random.next_u32() as u8,
        }
    }
}

#[test]
fn mutated_messages_and_frames_never_panic_and_accepted_ones_are_canonical() {
    let (messages, mut taken) = (messages(), 0);
    let payload = |bytes: Vec<u8>, from: usize| bytes[from + frame::FRAME_FIXED..].to_vec();
    for round in 0..ROUNDS {
        let mut random = ChaCha8Rng::seed_from_u64(round);
        let mut bytes = messages[random.next_u32() as usize % messages.len()]
            .encode()
            .to_vec();
        // A faulty peer still computes a valid checksum.
        bytes.truncate(bytes.len() - CRC_BYTES);
        mutate(&mut bytes, &mut random);
        let bytes = seal(bytes);
        if let Some(message) = Message::decode(bytes.clone()) {
            assert_eq!(message.encode(), bytes, "round {round}");
            taken += 1;
        }
        let mut bytes = payload(frame::encode_start(1, &whole()), frame::HEADER_LEN);
        mutate(&mut bytes, &mut random);
        if let Some(whole) = frame::read_full_state(bytes.clone().into()) {
            let again = payload(frame::encode_start(1, &whole), frame::HEADER_LEN);
            assert_eq!(again, bytes, "round {round}");
        }
        let mut bytes = payload(frame::encode_delta(0, &step()), 0);
        mutate(&mut bytes, &mut random);
        if let Some(step) = frame::read_delta(bytes.clone().into()) {
            assert_eq!(
                payload(frame::encode_delta(0, &step), 0),
                bytes,
                "round {round}"
            );
        }
    }
    assert!(taken > 1000, "{taken} accepted");
}
