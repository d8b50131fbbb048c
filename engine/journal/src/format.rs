//! The on-disk form of commits and entries; every integer is big-endian.
//!
//! ```text
//! frame: crc u32 | salt u64 | position u32 | body_len u32 | body | zeros up to a block boundary
//! entry: run u64 | position u64 | path_len u16 | is_encoded: 1 bit | bytes_len: 31 bits | path | bytes
//! ```
//!
//! A commit is a frame whose body is a sequence of entries. `crc` is the CRC-32C of the rest of the
//! header and the body. A file gets a new random `salt` whenever it is reused, so neither its earlier
//! commits nor a client's payload can pass for a commit.

use std::borrow::Cow;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use highwater_runtime::BLOCK_BYTES;
use highwater_types::plant;

use crate::runs::RunId;

/// The directory of the journal files.
pub const DIR: &str = "journal";
/// The file that lists the journal files. It is outside [`DIR`], so that their loss is detected.
pub const MANIFEST: &str = "journal.manifest";

pub(crate) const HEADER_BYTES: usize = 20;
/// The largest frame, including its header.
pub(crate) const FRAME_BYTES_MAX: usize = 16 << 20;

/// The bit of `bytes_len` that marks an encoded entry.
const ENCODED: u32 = 1 << 31;

/// The position of an entry whose bytes are the whole content of its file.
pub(crate) const WHOLE_FILE: u64 = u64::MAX;

/// Restores the bytes of an encoded entry; `None` if it is malformed. Any input is safe.
pub type Decode = fn(&[u8]) -> Option<Vec<u8>>;

pub(crate) fn file_path(no: u64) -> String {
    format!("{DIR}/{no}.wal")
}

/// Where a frame belongs. A frame that names another place is invalid.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameAddress {
    pub(crate) salt: u64,
    pub(crate) position: u64,
}

impl FrameAddress {
    /// Fills in the first [`HEADER_BYTES`] of `frame`, and pads it to whole blocks.
    pub(crate) fn finish(self, frame: impl Into<Bytes>) -> Bytes {
        let mut frame = BytesMut::from(frame.into());
        let len = frame.len();
        assert!(len <= FRAME_BYTES_MAX, "a frame has {len} bytes");
        let mut header = &mut frame[4..HEADER_BYTES];
        header.put_u64(self.salt);
        header.put_u32(u32::try_from(self.position).expect("a journal file is below 4 GiB"));
        header.put_u32((len - HEADER_BYTES) as u32);
        let crc = crc_fast::crc32_iscsi(&frame[4..]);
        frame[..4].copy_from_slice(&crc.to_be_bytes());
        frame.resize(len.next_multiple_of(BLOCK_BYTES), 0);
        frame.into()
    }

    /// The length without padding of the frame that `bytes` begins with, if it belongs here.
    pub(crate) fn frame_len(self, bytes: &[u8]) -> Option<usize> {
        let mut header = bytes.get(4..HEADER_BYTES)?;
        let (salt, position) = (header.get_u64(), u64::from(header.get_u32()));
        plant!("recycled-commit-accepted" => let salt = if salt == 0 { 0 } else { self.salt });
        let len = HEADER_BYTES + header.get_u32() as usize;
        ((salt, position) == (self.salt, self.position) && len <= FRAME_BYTES_MAX).then_some(len)
    }

    /// The body of the frame that `bytes` begins with, if it is valid.
    pub(crate) fn body(self, bytes: &[u8]) -> Option<&[u8]> {
        let frame = bytes.get(..self.frame_len(bytes)?)?;
        (crc_fast::crc32_iscsi(&frame[4..]).to_be_bytes() == frame[..4])
            .then(|| &frame[HEADER_BYTES..])
    }
}

/// Bytes that belong at `position` of the file `path`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    pub(crate) run: RunId,
    pub(crate) path: &'a str,
    pub(crate) position: u64,
    /// Whether `bytes` must be passed to [`Decode`] first.
    pub(crate) is_encoded: bool,
    pub(crate) bytes: &'a [u8],
}

impl<'a> Entry<'a> {
    pub(crate) const FIXED_BYTES: usize = 22;

    pub(crate) fn encode(&self, out: &mut impl BufMut) {
        out.put_u64(self.run.0);
        out.put_u64(self.position);
        out.put_u16(u16::try_from(self.path.len()).expect("a path has two file names"));
        let len = u32::try_from(self.bytes.len()).expect("an entry fits in a frame");
        out.put_u32(if self.is_encoded { len | ENCODED } else { len });
        out.put_slice(self.path.as_bytes());
        out.put_slice(self.bytes);
    }

    /// Takes one entry off the front of `body`; `None` if no whole entry is left.
    pub(crate) fn decode(body: &mut &'a [u8]) -> Option<Self> {
        let (mut fixed, rest) = body.split_at_checked(Self::FIXED_BYTES)?;
        let (run, position) = (RunId(fixed.get_i64().try_into().ok()?), fixed.get_u64());
        let (path, rest) = rest.split_at_checked(fixed.get_u16().into())?;
        let len = fixed.get_u32();
        let (bytes, rest) = rest.split_at_checked((len & !ENCODED) as usize)?;
        let path = std::str::from_utf8(path).ok()?;
        *body = rest;
        Some(Self {
            run,
            path,
            position,
            is_encoded: len & ENCODED != 0,
            bytes,
        })
    }

    /// The bytes that belong in the file; `None` if they cannot be decoded.
    pub(crate) fn restored(&self, decode: Decode) -> Option<Cow<'a, [u8]>> {
        if self.is_encoded {
            decode(self.bytes).map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(self.bytes))
        }
    }
}

/// The directory of the file `path`, which identifies its owner.
pub(crate) fn dir_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: FrameAddress = FrameAddress {
        salt: 7,
        position: 4096,
    };
    const ENTRY: Entry<'_> = Entry {
        run: RunId(2),
        path: "a/b",
        position: 9,
        is_encoded: false,
        bytes: b"xy",
    };

    fn commit() -> Bytes {
        let mut frame = vec![0; HEADER_BYTES];
        ENTRY.encode(&mut frame);
        ADDRESS.finish(frame)
    }

    #[test]
    fn a_commit_has_the_specified_bytes() {
        let commit = commit();
        let golden = b"\0\0\0\0\0\0\0\x07\0\0\x10\0\0\0\0\x1b\
                       \0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x09\0\x03\0\0\0\x02a/bxy";
        assert_eq!((commit.len(), &commit[4..47]), (BLOCK_BYTES, &golden[..]));
        let mut body = ADDRESS.body(&commit).expect("it is valid");
        assert_eq!(Entry::decode(&mut body), Some(ENTRY));
    }

    #[test]
    fn a_truncated_flipped_or_misplaced_commit_is_invalid() {
        for at in 0..47 {
            let mut bytes = commit().to_vec();
            assert_eq!(ADDRESS.body(&bytes[..at]), None, "truncated at {at}");
            bytes[at] ^= 1;
            assert_eq!(ADDRESS.body(&bytes), None, "flipped at {at}");
        }
        assert_eq!(FrameAddress { salt: 8, ..ADDRESS }.body(&commit()), None);
        assert_eq!(
            FrameAddress {
                position: 0,
                ..ADDRESS
            }
            .body(&commit()),
            None
        );
    }
}
