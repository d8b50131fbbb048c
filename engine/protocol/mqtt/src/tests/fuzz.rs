//! Fuzzes decoding: a corrupted packet causes no panic and no allocation, and if it decodes, it
//! encodes to a packet that decodes equal.
//!
//! `HIGHWATER_FUZZ_ROUNDS` sets the number of corrupted packets and `HIGHWATER_FUZZ_SEED` the
//! first seed. A failure prints the seed of its round.

use bytes::BytesMut;

use super::generator::with_packet;
use super::{VERSIONS, encoded, encoded_properties, framed};
use crate::testing::{Draw, peak_bytes};
use crate::{Connect, FixedHeader, Packet, Sender, SubscribeFilters, Version};

/// The default number of rounds. Set `HIGHWATER_FUZZ_ROUNDS` for a longer run.
const ROUNDS: u64 = 20_000;

#[test]
fn corrupt_packets_are_rejected_or_round_trip() {
    let seed = number("HIGHWATER_FUZZ_SEED", 0);
    let rounds = number("HIGHWATER_FUZZ_ROUNDS", ROUNDS);
    let mut decoded_count = 0;
    for round in seed..seed + rounds {
        let Ok(count) = std::panic::catch_unwind(|| run(round)) else {
            panic!("HIGHWATER_FUZZ_SEED={round} HIGHWATER_FUZZ_ROUNDS=1 fails");
        };
        decoded_count += count;
    }
    assert!(
        decoded_count >= rounds / 100,
        "only {decoded_count} corrupted packets decoded"
    );
}

#[expect(
    clippy::disallowed_methods,
    reason = "the environment selects the seed to replay"
)]
fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name)
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(otherwise)
}

/// Returns for how many versions and senders the corrupted packet decoded.
fn run(round: u64) -> u64 {
    let mut bytes = Vec::new();
    with_packet(round, |packet, version, _| {
        bytes = encoded(&packet, version)
    });
    let mut draw = Draw::new(!round);
    // Usually correct the remaining length: a wrong one is rejected immediately.
    if draw.one_in(10) {
        corrupt(&mut bytes, &mut draw);
    } else {
        let header = FixedHeader::parse(&bytes).unwrap().unwrap();
        let mut body = bytes.split_off(header.header_len);
        corrupt(&mut body, &mut draw);
        let first_byte = if draw.one_in(8) {
            draw.next() as u8
        } else {
            bytes[0]
        };
        bytes = framed(first_byte, &body);
    }
    let mut decoded_count = 0;
    let peeked = Connect::peek_version(&bytes);
    for version in VERSIONS {
        for sender in [Sender::Client, Sender::Server] {
            let (result, peak) = peak_bytes(|| Packet::decode(&bytes, version, sender));
            assert_eq!(peak, 0);
            if let Ok(packet) = result {
                let again = encoded(&packet, version);
                assert_eq!(Packet::decode(&again, version, sender), Ok(packet));
                assert!(again.len() <= bytes.len());
                check_views(packet, peeked);
                decoded_count += 1;
            }
        }
    }
    decoded_count
}

/// Checks that the iterators yield all that was validated, and the result of `peek_version`.
fn check_views(packet: Packet<'_>, peeked: Option<Version>) {
    let properties = match packet {
        Packet::Connect(connect) => {
            assert_eq!(peeked, Some(connect.version));
            connect.properties
        }
        Packet::Subscribe(subscribe) => {
            let mut out = BytesMut::new();
            for (filter, options) in subscribe.filters {
                SubscribeFilters::put(filter, options, &mut out);
            }
            assert_eq!(SubscribeFilters::from_encoded(&out), subscribe.filters);
            subscribe.properties
        }
        Packet::ConnAck(connack) => connack.properties,
        Packet::Publish(publish) => publish.properties,
        _ => return,
    };
    assert_eq!(
        encoded_properties(&properties.collect::<Vec<_>>()),
        properties.as_bytes()
    );
}

/// Corrupts `bytes` in a few places.
fn corrupt(bytes: &mut Vec<u8>, draw: &mut Draw) {
    for _ in 0..=draw.below(3) {
        if bytes.is_empty() {
            bytes.push(draw.next() as u8);
            continue;
        }
        let at = draw.below(bytes.len() as u64) as usize;
        match draw.below(7) {
            0 => bytes[at] ^= 1 << draw.below(8),
            1 => bytes[at] = [0, 1, 0x7F, 0x80, 0xFF][draw.below(5) as usize],
            // A property identifier, a wildcard or a short length.
            2 => bytes[at] = draw.below(0x2C) as u8,
            3 => bytes.truncate(at),
            4 => bytes.insert(at, draw.next() as u8),
            5 => {
                bytes.remove(at);
            }
            _ => {
                let end = (at + draw.below(16) as usize).min(bytes.len());
                let copied = bytes[at..end].to_vec();
                bytes.splice(at..at, copied);
            }
        }
    }
}
