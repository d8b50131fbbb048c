//! Random valid packets: round trips, a cut at every byte, and allocation.

use bytes::BytesMut;

use super::generator::with_packet;
use super::{encoded, framed};
use crate::testing::peak_bytes;
use crate::{DecodeError, FixedHeader, Packet};

#[test]
fn random_packets_round_trip_behind_other_bytes() {
    let mut seen_types = 0_u16;
    for seed in 0..5_000 {
        with_packet(seed, |packet, version, sender| {
            let mut out = BytesMut::from("earlier");
            packet.encode(version, &mut out);
            let bytes = out.strip_prefix(b"earlier").expect("encode appends");
            assert_eq!(
                Packet::decode(bytes, version, sender),
                Ok(packet),
                "seed {seed}"
            );
            seen_types |= 1 << (bytes[0] >> 4);
        });
    }
    assert_eq!(
        seen_types, 0xFFFE,
        "the generator covers all 15 packet types"
    );
}

#[test]
fn every_strict_prefix_is_incomplete() {
    for seed in 0..500 {
        with_packet(seed, |packet, version, sender| {
            let bytes = encoded(&packet, version);
            let header = FixedHeader::parse(&bytes).unwrap().unwrap();
            assert_eq!(header.packet_len(), bytes.len(), "seed {seed}");
            assert_eq!(header.packet_type(), packet.packet_type(), "seed {seed}");
            for cut in 0..bytes.len() {
                let expected = (cut >= header.header_len).then_some(header);
                assert_eq!(
                    FixedHeader::parse(&bytes[..cut]),
                    Ok(expected),
                    "seed {seed}, cut {cut}"
                );
                let got = Packet::decode(&bytes[..cut], version, sender);
                assert!(
                    matches!(got, Err(DecodeError::Truncated(_))),
                    "seed {seed}, cut {cut}"
                );
            }
        });
    }
}

/// With a matching remaining length, the cut reaches the decoder of each field.
#[test]
fn a_body_cut_at_any_byte_is_rejected_or_is_another_packet() {
    for seed in 0..500 {
        with_packet(seed, |packet, version, sender| {
            let bytes = encoded(&packet, version);
            let body = &bytes[FixedHeader::parse(&bytes).unwrap().unwrap().header_len..];
            for cut in 0..body.len() {
                let shorter = framed(bytes[0], &body[..cut]);
                if let Ok(got) = Packet::decode(&shorter, version, sender) {
                    let has_fixed_fields = match got {
                        // MQTT 3.1 may omit the user name and the password.
                        Packet::Connect(it) => it.version != crate::Version::V31,
                        _ => matches!(got, Packet::ConnAck(_)),
                    };
                    assert!(!has_fixed_fields, "seed {seed}, cut {cut}: {got:?}");
                    assert_ne!(got, packet, "seed {seed}, cut {cut}");
                }
            }
        });
    }
}

#[test]
fn decoding_and_iterating_allocate_nothing() {
    for seed in 0..500 {
        with_packet(seed, |packet, version, sender| {
            let bytes = encoded(&packet, version);
            let (_, peak) = peak_bytes(|| match Packet::decode(&bytes, version, sender) {
                Ok(Packet::Publish(publish)) => publish.properties.count(),
                Ok(Packet::Subscribe(subscribe)) => subscribe.filters.count(),
                Ok(Packet::Unsubscribe(unsubscribe)) => unsubscribe.filters.count(),
                Ok(_) => 0,
                Err(error) => panic!("seed {seed}: {error}"),
            });
            assert_eq!(peak, 0, "seed {seed}");
        });
    }
}
