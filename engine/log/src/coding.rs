//! Encoding and decoding of small checksummed files: magic, version, body, CRC-32C.
//!
//! ```text
//! magic [4] | version u8 | body | crc u32 (CRC-32C of all before it)
//! ```

use bytes::{BufMut, Bytes, BytesMut};
use highwater_runtime::DiskError;
use highwater_types::{Offset, SegmentNo};

/// Returns a buffer with the magic and version. The caller appends the body.
pub(crate) fn begin(magic: [u8; 4], version: u8) -> BytesMut {
    let mut out = BytesMut::with_capacity(128);
    out.put_slice(&magic);
    out.put_u8(version);
    out
}

/// Appends the checksum and returns the file's content.
pub(crate) fn finish(mut out: BytesMut) -> Bytes {
    let crc = crc32c::crc32c(&out);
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
    (crc32c::crc32c(covered).to_be_bytes() == *crc).then_some((*version, body))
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

/// A cursor that decodes big-endian numbers. Its methods return `None` if the input is too short.
pub(crate) struct Decoder<'a>(pub(crate) &'a [u8]);

impl<'a> Decoder<'a> {
    pub(crate) fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(head)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    pub(crate) fn id(&mut self) -> Option<[u8; 16]> {
        self.array()
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub(crate) fn offset(&mut self) -> Option<Offset> {
        Offset::from_wire(self.i64()?)
    }

    /// Rejects a number from 2^63, so that incrementing it cannot overflow.
    pub(crate) fn segment_no(&mut self) -> Option<SegmentNo> {
        self.i64()?.try_into().ok().map(SegmentNo)
    }

    pub(crate) fn i16(&mut self) -> Option<i16> {
        self.array().map(i16::from_be_bytes)
    }

    pub(crate) fn i32(&mut self) -> Option<i32> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_be_bytes)
    }

    /// Returns `None` if bytes remain: this version never writes trailing bytes.
    pub(crate) fn done(self) -> Option<()> {
        self.0.is_empty().then_some(())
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
