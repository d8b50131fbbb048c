//! The framing of unencrypted handshake records, for clients with small buffers.
//!
//! ```text
//! record:  type u8 | version u16 | len u16 | fragment
//! message: type u8 | len u24 | body             (in the concatenated fragments)
//! ```
//!
//! rustls ignores the extensions that limit the record size, and sends a whole flight in one
//! record. Record boundaries are not part of the handshake's transcript, so they can be changed.

use std::task::Poll;

use bytes::{BufMut, BytesMut};

use super::session::RECORD_BYTES;

pub(super) const HEADER_BYTES: usize = 5;

const HANDSHAKE: u8 = 22;
/// Source: RFC 6066, section 4.
const MAX_FRAGMENT_LENGTH: usize = 1;
/// Source: RFC 8449, section 4.
const RECORD_SIZE_LIMIT: usize = 28;

/// The most plaintext per record that the ClientHello at the start of `input` allows. Malformed
/// input has no limit, and is left for rustls to reject.
pub(super) fn requested_len(mut input: &[u8]) -> Poll<usize> {
    let messages = take_handshake_records(&mut input);
    match take_message(&mut &messages[..]) {
        Some(hello) => Poll::Ready(limit_of(hello).unwrap_or(RECORD_BYTES)),
        None if matches!(input, [] | [HANDSHAKE] | [HANDSHAKE, 3, ..]) => Poll::Pending,
        None => Poll::Ready(RECORD_BYTES),
    }
}

/// Rewrites the server's first `flight` so that each unencrypted message starts a record. Only a
/// message above `record_len` is split, because mbedTLS 2 cannot reassemble one.
pub(super) fn separate_messages(flight: &[u8], record_len: usize) -> BytesMut {
    let mut rest = flight;
    let messages = take_handshake_records(&mut rest);
    let mut messages = &messages[..];
    let mut records = BytesMut::new();
    while let Some(message) = take_message(&mut messages) {
        for fragment in message.chunks(record_len) {
            records.put_slice(&flight[..3]);
            records.put_u16(fragment.len() as u16);
            records.put_slice(fragment);
        }
    }
    records.put_slice(rest);
    records
}

/// Source: RFC 8446, 4.1.2.
fn limit_of(hello: &[u8]) -> Option<usize> {
    // The message header, the version and the random.
    let mut rest = hello.get(4 + 2 + 32..)?;
    // The session id, the cipher suites and the compression methods.
    for width in [1, 2, 1] {
        take_vector(&mut rest, width)?;
    }
    let mut extensions = take_vector(&mut rest, 2)?;
    let mut limit = RECORD_BYTES;
    while let Some(kind) = take_number(&mut extensions, 2) {
        let mut value = take_vector(&mut extensions, 2)?;
        limit = limit.min(match kind {
            MAX_FRAGMENT_LENGTH => 256 << take_number(&mut value, 1)?.clamp(1, 6),
            // In TLS 1.3, this limit includes one byte for the content type.
            RECORD_SIZE_LIMIT => take_number(&mut value, 2)?.max(64) - 1,
            _ => continue,
        });
    }
    Some(limit)
}

/// Concatenates the fragments of the complete handshake records at the front of `input`.
fn take_handshake_records(input: &mut &[u8]) -> Vec<u8> {
    let mut messages = Vec::new();
    while let Some(([HANDSHAKE, 3, _], mut rest)) = input.split_first_chunk::<3>()
        && let Some(fragment) = take_vector(&mut rest, 2)
    {
        messages.extend_from_slice(fragment);
        *input = rest;
    }
    messages
}

/// Takes a handshake message with its header.
fn take_message<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_number(&mut input.get(1..)?, 3)?;
    input.split_off(..4 + len)
}

/// Takes a length of `width` bytes, and returns that many bytes.
fn take_vector<'a>(input: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let len = take_number(input, width)?;
    input.split_off(..len)
}

fn take_number(input: &mut &[u8], width: usize) -> Option<usize> {
    let bytes = input.split_off(..width)?.iter();
    Some(bytes.fold(0, |number, byte| (number << 8) | usize::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(messages: &[u8], len: usize) -> Vec<u8> {
        let record = |it: &[u8]| [&[HANDSHAKE, 3, 3, 0, it.len() as u8], it].concat();
        messages.chunks(len).flat_map(record).collect()
    }

    #[test]
    fn the_limit_is_known_exactly_when_a_fragmented_client_hello_is_complete() {
        for (extensions, expected) in [
            (&[0, 9, 0, 0][..], RECORD_BYTES),
            (&[0, 9, 0, 0, 0, 1, 0, 1, 2], 1_024),
            (&[0, 1, 0, 1, 255], RECORD_BYTES),
            (&[0, 28, 0, 2, 2, 1, 0, 1, 0, 1, 4], 512),
            (&[0, 28, 0, 2, 0, 0], 63),
            (&[0, 28, 0, 2, 255, 255], RECORD_BYTES),
            (&[0, 28, 0, 9, 0], RECORD_BYTES),
        ] {
            let len = extensions.len() as u8;
            let hello = [&[1, 0, 0, 40 + len][..], &[0; 39], &[len], extensions].concat();
            let input = records(&hello, 7);
            assert!((0..input.len()).all(|cut| requested_len(&input[..cut]).is_pending()));
            assert_eq!(
                requested_len(&input),
                Poll::Ready(expected),
                "{extensions:?}"
            );
        }
    }

    #[test]
    fn each_message_starts_a_record_until_encryption_begins() {
        let short = [2, 0, 0, 1, 7];
        let long = [11, 0, 0, 6, 1, 2, 3, 4, 5, 6];
        let encrypted = [vec![20, 3, 3, 0, 1, 1], records(&[0; 8], 8)].concat();
        let flight = [records(&[&short[..], &long].concat(), 8), encrypted.clone()].concat();
        let expected = [records(&short, 8), records(&long, 8), encrypted].concat();
        assert_eq!(separate_messages(&flight, 8), expected);
    }
}
