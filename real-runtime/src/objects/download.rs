//! Reads an object into memory that returns to the kernel when it is freed.
//!
//! glibc gives each thread an arena, and `malloc_trim` does not release the free memory at the end
//! of one. So each of a store's threads would keep up to twice the size of the largest download.

use std::io::{self, ErrorKind, Read};

use bytes::Bytes;
use memmap2::MmapMut;

/// A smaller download is not worth the system calls.
const MAPPED_BYTES_MIN: usize = 128 << 10;

/// Reads `source` to its end. `len` is its length in bytes, or 0 if that is unknown.
pub(super) fn read_to_end(mut source: impl Read, len: usize) -> io::Result<Bytes> {
    if len < MAPPED_BYTES_MIN {
        let mut bytes = Vec::with_capacity(len);
        source.read_to_end(&mut bytes)?;
        return Ok(bytes.into());
    }
    let mut map = MmapMut::map_anon(len)?;
    source.read_exact(&mut map)?;
    // An HTTP connection is reused only after a read has found the end of the body.
    if io::copy(&mut source.take(1), &mut io::sink())? > 0 {
        let why = format!("the object has more than {len} bytes");
        return Err(io::Error::new(ErrorKind::InvalidData, why));
    }
    Ok(Bytes::from_owner(map))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(len: usize) -> Vec<u8> {
        (0..=250).cycle().take(len).collect()
    }

    #[test]
    fn a_download_has_all_bytes_whether_or_not_its_length_is_known() {
        for len in [0, MAPPED_BYTES_MIN - 1, MAPPED_BYTES_MIN, 1_000_001] {
            let object = object(len);
            for known_len in [0, len] {
                let found = read_to_end(&object[..], known_len).expect("it reads");
                assert!(found == object, "{known_len} of {len} bytes were known");
            }
        }
    }

    #[test]
    fn a_large_download_has_pages_of_its_own() {
        let object = object(MAPPED_BYTES_MIN);
        let found = read_to_end(&object[..], object.len()).expect("it reads");
        assert_eq!(found.as_ptr().addr() % 4096, 0);
    }

    #[test]
    fn a_large_download_of_another_length_fails() {
        let object = object(MAPPED_BYTES_MIN + 1);
        let error_of = |len| {
            read_to_end(&object[..], len)
                .err()
                .map(|error| error.kind())
        };
        assert_eq!(error_of(object.len() + 1), Some(ErrorKind::UnexpectedEof));
        assert_eq!(error_of(object.len() - 1), Some(ErrorKind::InvalidData));
    }
}
