//! Tests of the codec through its public API, and the notation in which they write packets.

mod generator;
mod golden;
mod rejections;
mod round_trip;
mod topics;

use bytes::BytesMut;

use crate::{Packet, Property, Version};

const VERSIONS: [Version; 3] = [Version::V31, Version::V311, Version::V5];

/// Parses words: hexadecimal digits are bytes, and `'text'` is a string with its length prefix.
fn bytes(words: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for word in words.split_ascii_whitespace() {
        if word.starts_with('\'') {
            let text = word.trim_matches('\'');
            bytes.extend((text.len() as u16).to_be_bytes());
            bytes.extend(text.bytes());
        } else {
            let byte_at = |at| u8::from_str_radix(&word[at..at + 2], 16).expect("hexadecimal");
            bytes.extend((0..word.len()).step_by(2).map(byte_at));
        }
    }
    bytes
}

/// `body` behind a fixed header with the correct remaining length.
fn framed(first_byte: u8, body: &[u8]) -> Vec<u8> {
    let mut packet = vec![first_byte];
    crate::write::put_varint(body.len(), &mut packet);
    packet.extend(body);
    packet
}

fn encoded(packet: &Packet<'_>, version: Version) -> Vec<u8> {
    let mut out = BytesMut::new();
    packet.encode(version, &mut out);
    out.into()
}

fn encoded_properties(properties: &[Property<'_>]) -> Vec<u8> {
    let mut out = BytesMut::new();
    for property in properties {
        property.encode(&mut out);
    }
    out.into()
}
