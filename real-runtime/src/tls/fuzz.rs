//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

use std::task::Poll;

use super::records::{HEADER_BYTES, requested_len, separate_messages};
use super::session::RECORD_BYTES;

/// Formats the subject of a certificate in DER.
pub fn subject(input: &[u8]) -> bool {
    super::subject::subject_of(input).is_ok() && super::subject::openssl_subject_of(input).is_ok()
}

/// Reads the record size limit from a client's first bytes. Returns whether it has one.
///
/// # Panics
/// If rustls would reject the limit, or the limit depends on how the bytes arrive.
pub fn client_hello(input: &[u8]) -> bool {
    let Poll::Ready(len) = requested_len(input) else {
        return false;
    };
    // The range of `ServerConfig::max_fragment_size`.
    let sizes = 32..=HEADER_BYTES + RECORD_BYTES;
    assert!(sizes.contains(&(HEADER_BYTES + len)), "the limit is {len}");
    if let Poll::Ready(early) = requested_len(&input[..input.len() / 2]) {
        assert_eq!(early, len, "more input changed the limit");
    }
    // The same messages in other records.
    let separated = separate_messages(input, len);
    if len < RECORD_BYTES {
        assert_eq!(requested_len(&separated), Poll::Ready(len));
    }
    len < RECORD_BYTES
}
