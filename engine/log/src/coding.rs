//! Encoding and decoding of small checksummed files: magic, version, body, CRC-32C.
//!
//! ```text
//! magic [4] | version u8 | body | crc u32 (CRC-32C of all before it)
//! ```

use bytes::{BufMut, Bytes, BytesMut};
use highwater_runtime::DiskError;

/// Returns a buffer with the magic and version. The caller appends the body.
pub(crate) fn begin(magic: [u8; 4], version: u8) -> BytesMut {
    let mut out = BytesMut::with_capacity(128);
    out.put_slice(&magic);
    out.put_u8(version);
    out
}

/// Appends the checksum and returns the file's content.
pub(crate) fn finish(mut out: BytesMut) -> Bytes {
    let crc = highwater_record::crc::crc32c(&out);
    out.put_u32(crc);
    out.freeze()
}

/// The result of validating a small file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Opened<'a> {
    /// The body of a valid file of the requested version.
    Body(&'a [u8]),
    /// A valid file of another version.
    OtherVersion(u8),
    /// A torn write, a wrong magic or a checksum mismatch.
    Corrupt,
}

/// Checks magic, checksum and version.
pub(crate) fn open(magic: [u8; 4], version: u8, content: &[u8]) -> Opened<'_> {
    match version_and_body(magic, content) {
        Some((found, body)) if found == version => Opened::Body(body),
        Some((found, _)) => Opened::OtherVersion(found),
        None => Opened::Corrupt,
    }
}

/// Checks magic and checksum, which are the same in every version.
pub(crate) fn version_and_body(magic: [u8; 4], content: &[u8]) -> Option<(u8, &[u8])> {
    let (covered, crc) = content.split_last_chunk()?;
    let (version, body) = covered.strip_prefix(&magic)?.split_first()?;
    (highwater_record::crc::crc32c(covered).to_be_bytes() == *crc).then_some((*version, body))
}

/// Fails if `content`, read from `path`, is a valid file of another version.
pub(crate) fn check_version(
    magic: [u8; 4],
    version: u8,
    path: &str,
    content: &[u8],
) -> Result<(), DiskError> {
    match open(magic, version, content) {
        Opened::OtherVersion(_) => Err(DiskError::unknown_format(path)),
        Opened::Body(_) | Opened::Corrupt => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_truncation_and_bit_flip_is_detected() {
        let mut out = begin(*b"TEST", 3);
        out.put_u64(77);
        let whole = finish(out);
        assert_eq!(
            open(*b"TEST", 3, &whole),
            Opened::Body(&77u64.to_be_bytes())
        );
        assert_eq!(open(*b"TEST", 2, &whole), Opened::OtherVersion(3));
        for cut in 0..whole.len() {
            assert_eq!(
                open(*b"TEST", 3, &whole[..cut]),
                Opened::Corrupt,
                "truncated at {cut}"
            );
        }
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(open(*b"TEST", 3, &flipped), Opened::Corrupt, "bit {bit}");
        }
    }
}
