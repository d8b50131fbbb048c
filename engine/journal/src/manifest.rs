//! The manifest: which journal files and which runs replay must read.
//!
//! ```text
//! version u8 (1) | generation u64 | is_corrupt u8 | next_run u64
//!   | file_count u32 | (no u64 | salt u64 | len u32 | committed u32)*
//!   | run_count u32  | (run u64)*
//! ```
//!
//! The file holds two copies, each the body of a frame. They are overwritten in place one after the
//! other, which needs no free space. A change counts once both have it, so losing either is harmless.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};
use highwater_runtime::{DirectFile, Disk, DiskError, DiskErrorKind};
use highwater_types::Knob;

use crate::format::{FrameAddress, HEADER_BYTES, MANIFEST};
use crate::reader::BlockReader;
use crate::runs::RunId;

/// File numbers, run ids and generations are below this, so that incrementing one cannot overflow.
pub(crate) const COUNTER_END: u64 = 1 << 63;

/// The space of one copy.
const COPY_BYTES: usize = 64 << 10;
/// The number of live runs that fit in a copy beside the files.
pub(crate) const RUNS_MAX: Knob<usize> = Knob::new("journal.runs", 8_000);
/// In place of a salt.
const MAGIC: u64 = u64::from_be_bytes(*b"HWJOURNL");
/// The format version of the manifest, and of the files that it lists.
const VERSION: u8 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// Entries were lost, and the loss has not been reported yet.
    pub(crate) is_corrupt: bool,
    /// In the order in which they were written.
    pub(crate) files: Vec<ListedFile>,
    /// The runs from this one on began later, so they are live.
    pub(crate) next_run: RunId,
    /// The live runs below `next_run`.
    pub(crate) runs: BTreeSet<RunId>,
}

/// A journal file that may hold entries of live runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListedFile {
    pub(crate) no: u64,
    pub(crate) salt: u64,
    /// The end of the last commit if the file is sealed, and the file's length otherwise.
    pub(crate) len: u64,
    /// All commits before this position were durable.
    pub(crate) committed: u64,
}

impl Manifest {
    pub(crate) fn is_live(&self, run: RunId) -> bool {
        run >= self.next_run || self.runs.contains(&run)
    }

    /// Whether the number of files is possible, and incrementing a counter cannot overflow.
    fn is_in_range(&self, generation: u64) -> bool {
        let files = self.files.iter().map(|file| file.no);
        self.files.len() <= crate::files::FILES_MAX
            && files
                .chain([generation, self.next_run.0])
                .all(|it| it < COUNTER_END)
    }

    pub(crate) fn encode(&self, generation: u64, copy: usize) -> Bytes {
        let mut out = vec![0; HEADER_BYTES];
        out.put_u8(VERSION);
        out.put_u64(generation);
        out.put_u8(self.is_corrupt.into());
        out.put_u64(self.next_run.0);
        out.put_u32(self.files.len() as u32);
        for file in &self.files {
            out.put_u64(file.no);
            out.put_u64(file.salt);
            out.put_u32(file.len as u32);
            out.put_u32(file.committed as u32);
        }
        out.put_u32(self.runs.len() as u32);
        self.runs.iter().for_each(|run| out.put_u64(run.0));
        assert!(
            out.len() <= COPY_BYTES,
            "the manifest has {} bytes",
            out.len()
        );
        address(copy).finish(out)
    }

    /// Decodes the fields after the version.
    pub(crate) fn decode(mut body: &[u8]) -> Result<(u64, Self), bytes::TryGetError> {
        let generation = body.try_get_u64()?;
        let mut manifest = Self {
            is_corrupt: body.try_get_u8()? != 0,
            next_run: RunId(body.try_get_u64()?),
            ..Self::default()
        };
        for _ in 0..body.try_get_u32()? {
            manifest.files.push(ListedFile {
                no: body.try_get_u64()?,
                salt: body.try_get_u64()?,
                len: body.try_get_u32()?.into(),
                committed: body.try_get_u32()?.into(),
            });
        }
        for _ in 0..body.try_get_u32()? {
            manifest.runs.insert(RunId(body.try_get_u64()?));
        }
        Ok((generation, manifest))
    }
}

pub(crate) fn address(copy: usize) -> FrameAddress {
    FrameAddress {
        salt: MAGIC,
        position: (copy * COPY_BYTES) as u64,
    }
}

/// The open manifest file.
pub(crate) struct ManifestFile {
    file: DirectFile,
    /// The highest generation that either copy may have.
    generation: u64,
    /// The copy to overwrite next. The other one is durable.
    next_copy: usize,
}

impl ManifestFile {
    /// Durably creates the file, with a manifest that lists nothing.
    pub(crate) async fn create(disk: &Disk) -> Result<Self, DiskError> {
        let mut content = Vec::new();
        for copy in 0..2 {
            content.put(Manifest::default().encode(0, copy));
            content.resize((copy + 1) * COPY_BYTES, 0);
        }
        disk.publish(MANIFEST, content.into()).await?;
        Ok(Self {
            file: disk.open_direct(MANIFEST)?,
            generation: 0,
            next_copy: 0,
        })
    }

    /// Reads the newer valid copy; `None` if there is no file. Without a valid copy, the manifest
    /// lists nothing and `is_corrupt`.
    pub(crate) fn open(disk: &Disk) -> Result<Option<(Self, Manifest)>, DiskError> {
        let file = match disk.open_direct(MANIFEST) {
            Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut reader = BlockReader::new(&file, 2 * COPY_BYTES as u64);
        let mut copies = Vec::new();
        for copy in 0..2 {
            let decoded = match reader.frame(address(copy))? {
                Some([VERSION, fields @ ..]) => Manifest::decode(fields).ok(),
                Some([_, ..]) => return Err(DiskError::unknown_format(MANIFEST)),
                _ => None,
            };
            copies.push(decoded.filter(|(generation, it)| it.is_in_range(*generation)));
        }
        // If the previous process was killed during a write, the newer copy may not be durable.
        let next_copy = match &copies[..] {
            [Some((first, _)), Some((second, _))] => usize::from(second > first),
            _ => usize::from(copies[0].is_some()),
        };
        let lost = Manifest {
            is_corrupt: true,
            ..Manifest::default()
        };
        let newest = copies.into_iter().flatten().max_by_key(|copy| copy.0);
        let (generation, manifest) = newest.unwrap_or((0, lost));
        Ok(Some((
            Self {
                file,
                generation,
                next_copy,
            },
            manifest,
        )))
    }

    /// Overwrites both copies. After an error, replay reads either `manifest` or an earlier one
    /// since the last success, and the call may be repeated.
    pub(crate) async fn write(&mut self, manifest: &Manifest) -> Result<(), DiskError> {
        for _ in 0..2 {
            self.generation += 1;
            let frame = manifest.encode(self.generation, self.next_copy);
            self.file
                .write(address(self.next_copy).position, frame)
                .await?;
            self.next_copy ^= 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_manifest_fits_and_round_trips() {
        let file = ListedFile {
            no: 1,
            salt: 2,
            len: 4096,
            committed: 4096,
        };
        let manifest = Manifest {
            is_corrupt: true,
            files: vec![file; crate::files::FILES_MAX],
            next_run: RunId(1 << 40),
            runs: (0..RUNS_MAX.get() as u64).map(RunId).collect(),
        };
        let frame = manifest.encode(5, 1);
        let body = address(1).body(&frame).expect("it is valid");
        assert_eq!(Manifest::decode(&body[1..]), Ok((5, manifest)));
    }
}
