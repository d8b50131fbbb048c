//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

use highwater_runtime::BLOCK_BYTES;

use crate::format::{Entry, FrameAddress, HEADER_BYTES, MANIFEST, file_path};
use crate::manifest::{ListedFile, Manifest};
use crate::runs::RunId;

/// Returns the paths and contents of a journal with valid checksums, given the bodies of its
/// manifest and of the frames of its first file.
pub fn files(manifest: &[u8], bodies: &[&[u8]]) -> Option<[(String, Vec<u8>); 2]> {
    let (generation, mut manifest) = Manifest::decode(manifest).ok()?;
    // Replay visits every block up to the listed length.
    manifest
        .files
        .iter_mut()
        .for_each(|file| file.len %= 1 << 16);
    let (encoded, first) = (manifest.encode(generation, 0), *manifest.files.first()?);
    assert_eq!(
        Manifest::decode(&encoded[HEADER_BYTES + 1..]),
        Ok((generation, manifest))
    );
    let mut content = Vec::new();
    for body in bodies {
        let (mut rest, mut again) = (*body, Vec::new());
        while let Some(entry) = Entry::decode(&mut rest) {
            entry.encode(&mut again);
        }
        assert_eq!([&again, rest].concat(), *body);
        let address = FrameAddress {
            salt: first.salt,
            position: content.len() as u64,
        };
        content.extend_from_slice(&address.finish([&[0; HEADER_BYTES], *body].concat()));
    }
    Some([
        (MANIFEST.to_owned(), encoded.into()),
        (file_path(first.no), content),
    ])
}

/// Returns the bodies of a manifest and of two frames that append to `path`.
pub fn sample(path: &str) -> [Vec<u8>; 3] {
    let (run, len) = (RunId(1), 2 * BLOCK_BYTES as u64);
    let manifest = Manifest {
        is_corrupt: false,
        files: vec![ListedFile {
            no: 0,
            salt: 7,
            len,
            committed: len,
        }],
        next_run: RunId(2),
        runs: [run].into(),
    };
    let frame = |position| {
        let (mut body, bytes) = (Vec::new(), b"batch");
        Entry {
            run,
            path,
            position,
            is_encoded: false,
            bytes,
        }
        .encode(&mut body);
        body
    };
    [
        manifest.encode(1, 0)[HEADER_BYTES + 1..][..96].to_vec(),
        frame(0),
        frame(5),
    ]
}
