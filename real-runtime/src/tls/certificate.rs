//! Parses a certificate from a peer, whose chain may include certificates that no CA has signed.

use x509_cert::Certificate;
use x509_cert::der::{self, AnyRef, Decode, Reader, SliceReader, Tagged};

/// Validates all nested lengths first, because `der` allocates a declared length, of up to 256 MiB,
/// before it compares that with the input.
pub(super) fn parse(bytes: &[u8]) -> der::Result<Certificate> {
    let mut pending = vec![bytes];
    while let Some(content) = pending.pop() {
        let mut reader = SliceReader::new(content)?;
        while !reader.is_finished() {
            let field = AnyRef::decode(&mut reader)?;
            if field.tag().is_constructed() {
                pending.push(field.value());
            }
        }
    }
    Certificate::from_der(bytes)
}
