//! Searches and merges index files. Every call may block on the disk, so it belongs on a thread pool.

use bytes::Bytes;
use highwater_record::crc;
use highwater_runtime::{Disk, File};
use highwater_types::{Knob, Offset, plant};

use super::format::{
    Encoder, Entry, FOOTER_BYTES, FileError, FileName, KEY_BYTES_MAX, Node, Pointer,
};
use super::time_spans::RESERVED;
use super::{KeyFilter, KeyMatch};

/// A search gives up if more than one of this many offsets matches, unless the matches are few.
const DENSITY: u64 = 4;
const FEW_MATCHES: u64 = 64;

/// A search also gives up after this many matches, or after this many seeks.
const MATCHES_MAX: u64 = 1 << 16;
const SEEKS_MAX: u64 = 1 << 20;

/// A merge passes the offsets of a key to the encoder once it has this many.
const MERGED_OFFSETS_MAX: Knob<usize> = Knob::new("key.index.merged.offsets", 4_096);

/// The bytes of an index: a local file, or a download from the object store.
pub(super) enum Source {
    File(File),
    Memory(Bytes),
}

impl Source {
    fn len(&self) -> u64 {
        match self {
            Self::File(file) => file.len(),
            Self::Memory(bytes) => bytes.len() as u64,
        }
    }

    /// A read beyond the end is found by its CRC.
    fn read_at(&self, at: u64, out: &mut [u8]) -> Result<(), FileError> {
        match self {
            Self::File(file) => _ = file.read_at(at, out)?,
            Self::Memory(bytes) => {
                if let Some(found) = bytes.get(at as usize..at as usize + out.len()) {
                    out.copy_from_slice(found);
                }
            }
        }
        Ok(())
    }
}

/// A position in an open index file.
pub(super) struct Cursor {
    name: FileName,
    file: Source,
    root: Pointer,
    /// The node that was last read on each level, from the root down.
    path: Vec<Level>,
    /// The current entry of the leaf.
    index: usize,
    pub(super) seek_count: u64,
}

/// One level of the tree.
#[derive(Default)]
struct Level {
    /// The location of `node`; `None` until a node has been read.
    loaded: Option<Pointer>,
    node: Node,
}

/// Why [`merge`] failed. The caller deletes `input`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MergeError {
    pub(super) input: FileName,
    pub(super) error: FileError,
}

impl Cursor {
    pub(super) fn open(disk: &Disk, name: FileName) -> Result<Self, FileError> {
        Self::new(Source::File(disk.open(&name.path())?), name)
    }

    pub(super) fn new(file: Source, name: FileName) -> Result<Self, FileError> {
        let mut footer = [0; FOOTER_BYTES];
        let at = file.len().saturating_sub(FOOTER_BYTES as u64);
        file.read_at(at, &mut footer)?;
        let (root, height) = name.decode_footer(&footer).ok_or(FileError::Corrupt(at))?;
        let path = (0..height).map(|_| Default::default()).collect();
        Ok(Self {
            name,
            file,
            root,
            path,
            index: 0,
            seek_count: 0,
        })
    }

    /// Returns ascending offsets that include all from `from` on whose keys match `filter`, or
    /// `None` if scanning the log is cheaper.
    pub(super) fn search(
        &mut self,
        filter: &dyn KeyFilter,
        from: Offset,
    ) -> Result<Option<Vec<Offset>>, FileError> {
        let offset_count = self.name.end.since(self.name.start);
        let matches_max = (offset_count / DENSITY).clamp(FEW_MATCHES, MATCHES_MAX) as usize;
        let (mut found, mut key) = (Vec::new(), Vec::new());
        for pattern in 0..filter.pattern_count() {
            let prefix = filter.prefix(pattern);
            let prefix = &prefix[..prefix.len().min(KEY_BYTES_MAX)];
            self.seek(prefix, from)?;
            while let Some(entry) = self.entry().filter(|entry| entry.key.starts_with(prefix))
                && entry.key.first() != Some(&RESERVED)
            {
                // A truncated key may match, whatever its start says.
                let outcome = match entry.key.len() {
                    KEY_BYTES_MAX.. => KeyMatch::Match,
                    _ => filter.compare(pattern, entry.key),
                };
                let mut next = from;
                entry.key.clone_into(&mut key);
                match outcome {
                    KeyMatch::Match => {
                        found.extend(entry.offsets().take_while(|offset| *offset >= from));
                        next = from.max(entry.last.plus(1));
                    }
                    KeyMatch::SkipTo(later) if later > key => {
                        key = later;
                        key.truncate(KEY_BYTES_MAX);
                    }
                    KeyMatch::SkipTo(_) | KeyMatch::Skip => key.push(0),
                    KeyMatch::End => break,
                }
                if found.len() > matches_max || self.seek_count > SEEKS_MAX {
                    return Ok(None);
                }
                self.seek(&key, next)?;
            }
        }
        found.sort_unstable();
        found.dedup();
        Ok(Some(found))
    }

    /// The first key that is not less than `key`.
    pub(super) fn key_from(&mut self, key: &[u8]) -> Result<Option<&[u8]>, FileError> {
        self.seek(key, Offset::ZERO)?;
        Ok(self.entry().map(|entry| entry.key))
    }

    /// The current entry; `None` at the end of the file.
    fn entry(&self) -> Option<Entry<'_>> {
        self.path.last()?.node.entry(self.index)
    }

    /// Moves to the first entry that has an offset of `key` from `from` on, or a greater key.
    fn seek(&mut self, key: &[u8], from: Offset) -> Result<(), FileError> {
        self.seek_count += 1;
        let is_before = |entry: Entry<'_>| (entry.key, entry.last) < (key, from);
        if self.entry().is_some_and(is_before) {
            self.index += 1;
            if !self.entry().is_none_or(is_before) {
                return Ok(());
            }
        }
        let (mut pointer, height) = (self.root, self.path.len());
        for (level, Level { loaded, node }) in (1..).zip(&mut self.path) {
            let position = u64::from(pointer.position);
            let corrupt = FileError::Corrupt(position);
            if loaded.replace(pointer) != Some(pointer) {
                node.bytes
                    .resize(self.file.len().min(pointer.len.into()) as usize, 0);
                self.file.read_at(position, &mut node.bytes)?;
                if crc::crc32c(&node.bytes) != pointer.crc || node.decode(&self.name).is_none() {
                    return Err(corrupt);
                }
            }
            self.index = node.lower_bound((key, from));
            let Some(entry) = node.entry(self.index) else {
                self.index = usize::MAX;
                break;
            };
            // The entries are not sorted. A merge that follows them would never end.
            if is_before(entry) {
                return Err(corrupt);
            }
            if level < height {
                pointer = Pointer::decode(entry.value).ok_or(corrupt)?;
            }
        }
        Ok(())
    }
}

/// Encodes the file `name` from `inputs`, whose ranges are consecutive.
///
/// # Errors
/// [`MergeError`] if an input is unusable.
pub(super) fn merge(
    disk: &Disk,
    inputs: &[FileName],
    name: FileName,
) -> Result<Vec<u8>, Box<MergeError>> {
    plant!("key-index-merge-drops-file" => let inputs = &inputs[1..]);
    let mut cursors = Vec::new();
    for input in inputs {
        let mut cursor = Cursor::open(disk, *input).map_err(|error| MergeError {
            input: *input,
            error,
        })?;
        cursor.seek(&[], Offset::ZERO).map_err(|error| MergeError {
            input: *input,
            error,
        })?;
        cursors.push(cursor);
    }
    let (mut encoder, mut key, mut offsets) = (Encoder::new(name), Vec::new(), Vec::new());
    while let Some(lowest) = cursors
        .iter()
        .filter_map(|cursor| Some(cursor.entry()?.key))
        .min()
    {
        lowest.clone_into(&mut key);
        for cursor in &mut cursors {
            while let Some(entry) = cursor.entry().filter(|entry| entry.key == key) {
                let (before, next) = (offsets.len(), entry.last.plus(1));
                offsets.extend(entry.offsets());
                offsets[before..].reverse();
                if offsets.len() >= MERGED_OFFSETS_MAX.get() {
                    encoder.push(&key, &offsets);
                    offsets.clear();
                }
                cursor.seek(&key, next).map_err(|error| MergeError {
                    input: cursor.name,
                    error,
                })?;
            }
        }
        encoder.push(&key, &offsets);
        offsets.clear();
    }
    Ok(encoder.finish())
}
