//! The layout of a packed file; integers are big-endian. Specified in `docs/format/packed.md`.
//!
//! ```text
//! file:     preamble | segment header | (entry | block)... | entry... | entry_count u32
//! preamble: "HWPACKED" | version u8 | plain_len u32 | crc u32
//! entry:    plain_at u32 | plain_len u32 | stored_len u32 | stored_crc u32
//!           | base_offset u64 | end_offset u64 | max_timestamp i64 | crc u32
//! ```
//! The entries at the end, the block table, repeat those before the blocks. A corrupt table is
//! rebuilt from these.

use std::ops::Range;

use bytes::BufMut;
use highwater_codec::Input;
use highwater_record::crc;
use highwater_runtime::{DiskError, File, FileBackend};
use highwater_types::Offset;

use super::decompress_batches;
use crate::index::{IndexEntry, PositionIndex, delta};
use crate::segment::FIRST_BATCH_AT;

const MAGIC: &[u8; 8] = b"HWPACKED";
/// A file has the first version unless it has an encoded block.
const VERSIONS: [u8; 2] = [1, 2];
/// The bit of an entry's `stored_len` that marks an encoded block.
const ENCODED: u32 = 1 << 31;

pub(super) const PREAMBLE_BYTES: usize = 17;
pub(super) const ENTRY_BYTES: usize = 44;
/// The position of the first block's entry.
pub(super) const FIRST_BLOCK_AT: u64 = PREAMBLE_BYTES as u64 + FIRST_BATCH_AT;

/// Whether a file that starts with `bytes` is packed. One byte of the magic number may be corrupt.
/// A plain file starts with its first offset, which is far below such a number.
#[must_use]
pub fn is_packed(bytes: &[u8]) -> bool {
    let equal = bytes
        .iter()
        .zip(MAGIC)
        .filter(|(found, expected)| found == expected);
    equal.count() >= MAGIC.len() - 1
}

/// The plain bytes of the packed file `stored`, up to its first corrupt block.
#[must_use]
pub fn unpack_intact_prefix(stored: &[u8]) -> Vec<u8> {
    let mut at = FIRST_BLOCK_AT as usize;
    let mut plain = stored.get(PREAMBLE_BYTES..at).unwrap_or_default().to_vec();
    while let Some(entry) = stored.get(at..).and_then(BlockEntry::decode)
        && entry.plain().start == plain.len() as u64
        && let Some(block) = stored[at..].get(..entry.len())
        && let Some(batches) = entry.unpack(block)
    {
        plain.extend_from_slice(&batches);
        at += entry.len();
    }
    plain
}

pub(super) fn encode_preamble(plain_len: u64, has_encoded: bool) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    out.put_u8(VERSIONS[usize::from(has_encoded)]);
    out.put_u32(u32::try_from(plain_len).expect("a segment is below 4 GiB"));
    out.put_u32(crc::crc32c(&out));
    out
}

/// The length of the plain file; `None` if the preamble is corrupt.
pub(super) fn decode_preamble(bytes: &[u8]) -> Option<u64> {
    let plain_len = Input::new(bytes.get(MAGIC.len() + 1..)?).u32().ok()?.into();
    let expected = encode_preamble(plain_len, bytes[MAGIC.len()] == VERSIONS[1]);
    let is_valid = bytes.starts_with(&expected) && plain_len >= FIRST_BATCH_AT;
    is_valid.then_some(plain_len)
}

/// Whether `preamble` is intact, but has another version. Its size and checksum never change.
pub(super) fn has_other_version(preamble: &[u8]) -> bool {
    preamble
        .split_at_checked(PREAMBLE_BYTES - 4)
        .is_some_and(|(covered, crc)| {
            !VERSIONS.contains(&covered[MAGIC.len()]) && crc::crc32c(covered).to_be_bytes() == crc
        })
}

/// Describes one block, which holds complete batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockEntry {
    pub(super) plain_at: u32,
    pub(super) plain_len: u32,
    /// The length and CRC of the compressed block, without this entry.
    pub(super) stored_len: u32,
    pub(super) stored_crc: u32,
    /// Whether it is an encoded block, which a fetch need not unpack.
    pub(super) is_encoded: bool,
    pub(super) base: Offset,
    pub(super) end: Offset,
    pub(super) max_timestamp: i64,
}

impl BlockEntry {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(ENTRY_BYTES);
        out.put_u32(self.plain_at);
        out.put_u32(self.plain_len);
        assert!(self.stored_len < ENCODED, "a block is below 2 GiB");
        out.put_u32(self.stored_len | (u32::from(self.is_encoded) * ENCODED));
        out.put_u32(self.stored_crc);
        out.put_u64(self.base.0);
        out.put_u64(self.end.0);
        out.put_i64(self.max_timestamp);
        out.put_u32(crc::crc32c(&out));
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut input = Input::new(bytes);
        let (plain_at, plain_len) = (input.u32().ok()?, input.u32().ok()?);
        let stored_len = input.u32().ok()?;
        let entry = Self {
            plain_at,
            plain_len,
            stored_len: stored_len & !ENCODED,
            is_encoded: stored_len & ENCODED != 0,
            stored_crc: input.u32().ok()?,
            base: input.offset().ok()?,
            end: input.offset().ok()?,
            max_timestamp: input.i64().ok()?,
        };
        let is_intact = input.u32().ok()? == crc::crc32c(&bytes[..ENTRY_BYTES - 4]);
        (is_intact && entry.plain_len > 0).then_some(entry)
    }

    /// The positions of the batches in the plain file.
    pub(super) fn plain(&self) -> Range<u64> {
        self.plain_at.into()..u64::from(self.plain_at) + u64::from(self.plain_len)
    }

    /// The length of the entry and its block.
    pub(super) fn len(&self) -> usize {
        ENTRY_BYTES + self.stored_len as usize
    }

    /// Returns the block in `stored`; `None` unless that is exactly this entry and its block.
    pub(super) fn verified<'found>(&self, stored: &'found [u8]) -> Option<&'found [u8]> {
        let block = stored.strip_prefix(&self.encode()[..])?;
        (crc::crc32c(block) == self.stored_crc).then_some(block)
    }

    /// Returns the batches of [`BlockEntry::verified`].
    pub(super) fn unpack(&self, stored: &[u8]) -> Option<Vec<u8>> {
        let batches = decompress_batches(self.verified(stored)?, self.plain_len as usize)?;
        (batches.len() == self.plain_len as usize).then_some(batches)
    }
}

/// A block's entry, and the position of that entry in the packed file.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredBlock {
    pub(super) at: u64,
    pub(super) entry: BlockEntry,
}

impl StoredBlock {
    /// The position after the block in the packed file.
    pub(super) fn end(&self) -> u64 {
        self.at + self.entry.len() as u64
    }
}

/// The block table of a file.
///
/// Invariant: from the first batch on, the blocks are contiguous in the packed file, in the plain
/// file and in their offsets. [`Table::push`] rejects any other entry.
#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(super) blocks: Vec<StoredBlock>,
    /// The stored table is corrupt. If an entry before a block is too, later blocks are missing.
    pub(super) is_rebuilt: bool,
}

impl Table {
    /// Reads the table of `file`, or rebuilds it.
    pub(super) fn load(file: &File) -> Result<Self, DiskError> {
        let stored = Self::read(file);
        if let Ok(Some(table)) = stored {
            return Ok(table);
        }
        let mut table = Self {
            blocks: Vec::new(),
            is_rebuilt: true,
        };
        while let Some(entry) = BlockEntry::decode(&read(&**file, table.stored_end(), ENTRY_BYTES)?)
            && table.push(entry)
        {}
        Ok(table)
    }

    /// The base offset of the first encoded block that starts `distance` plain bytes after the last byte
    /// of the block with `from`.
    pub(crate) fn next_encoded(&self, from: Offset, distance: Range<u64>) -> Option<Offset> {
        let first = self.blocks.partition_point(|block| block.entry.end <= from);
        let mut entries = self.blocks[first..].iter().map(|block| &block.entry);
        let last_at = entries.next()?.plain().end - 1;
        let distance_of = |entry: &BlockEntry| entry.plain().start - last_at;
        entries
            .take_while(|entry| distance_of(entry) < distance.end)
            .find(|entry| entry.is_encoded && distance_of(entry) >= distance.start)
            .map(|entry| entry.base)
    }

    fn read(file: &File) -> Result<Option<Self>, DiskError> {
        let count_at = file.len().saturating_sub(4);
        let count = Input::new(&read(&**file, count_at, 4)?[..])
            .u32()
            .unwrap_or(0);
        // Each entry is in the file twice.
        let len = u64::from(count) * ENTRY_BYTES as u64;
        if count == 0 || 2 * len > count_at {
            return Ok(None);
        }
        let (mut table, bytes) = (
            Self::default(),
            read(&**file, count_at - len, len as usize)?,
        );
        let mut entries = bytes.chunks(ENTRY_BYTES).map(BlockEntry::decode);
        let is_valid = entries.all(|entry| entry.is_some_and(|entry| table.push(entry)));
        Ok((is_valid && table.stored_end() == count_at - len).then_some(table))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out: Vec<u8> = self
            .blocks
            .iter()
            .flat_map(|block| block.entry.encode())
            .collect();
        out.put_u32(u32::try_from(self.blocks.len()).expect("a block is not empty"));
        out
    }

    /// Adds `entry` if it continues the previous block. Returns whether it does.
    pub(super) fn push(&mut self, entry: BlockEntry) -> bool {
        let is_next = entry.plain().start == self.plain_end()
            && self.end_offset().is_none_or(|end| end == entry.base);
        if is_next {
            self.blocks.push(StoredBlock {
                at: self.stored_end(),
                entry,
            });
        }
        is_next
    }

    /// The position after the last block in the packed file.
    pub(super) fn stored_end(&self) -> u64 {
        let last = self.blocks.last();
        last.map_or(FIRST_BLOCK_AT, StoredBlock::end)
    }

    /// The position after the last block in the plain file.
    pub(super) fn plain_end(&self) -> u64 {
        let last = self.blocks.last();
        last.map_or(FIRST_BATCH_AT, |block| block.entry.plain().end)
    }

    /// The offset after the last block.
    pub(crate) fn end_offset(&self) -> Option<Offset> {
        self.blocks.last().map(|block| block.entry.end)
    }

    /// The indexes of the blocks that overlap the plain positions `range`.
    pub(super) fn overlapping(&self, range: Range<u64>) -> Range<usize> {
        let blocks = &self.blocks;
        let first = blocks.partition_point(|block| block.entry.plain().end <= range.start);
        first
            ..first + blocks[first..].partition_point(|block| block.entry.plain().start < range.end)
    }

    /// The offsets from `from` on, and the plain length, of the first block that may have a record there
    /// since `timestamp`.
    pub(crate) fn block_since(
        &self,
        timestamp: i64,
        from: Offset,
    ) -> Option<(Range<Offset>, usize)> {
        let first = self.first_since(timestamp, from)?.entry;
        Some((first.base.max(from)..first.end, first.plain_len as usize))
    }

    pub(super) fn first_since(&self, timestamp: i64, from: Offset) -> Option<&StoredBlock> {
        let mut blocks = self.blocks.iter();
        blocks.find(|block| block.entry.max_timestamp >= timestamp && block.entry.end > from)
    }

    /// The position index of the blocks that start at `offsets`, and their largest timestamp.
    pub(crate) fn index(&self, offsets: Range<Offset>) -> (PositionIndex, i64) {
        let (mut index, mut max_before) = (PositionIndex::default(), i64::MIN);
        let blocks = self.blocks.iter().map(|block| &block.entry);
        for block in blocks.take_while(|block| offsets.contains(&block.base)) {
            let entry = IndexEntry {
                offset_delta: delta(block.base, offsets.start),
                position: block.plain_at,
                max_before,
            };
            index.maybe_append(entry, 0);
            max_before = max_before.max(block.max_timestamp);
        }
        (index, max_before)
    }
}

/// Reads `len` bytes at `at`, or fewer at the end of the file.
pub(super) fn read(file: &dyn FileBackend, at: u64, len: usize) -> Result<Vec<u8>, DiskError> {
    let mut bytes = vec![0; file.len().saturating_sub(at).min(len as u64) as usize];
    let found = file.read_at(at, &mut bytes)?;
    bytes.truncate(found);
    Ok(bytes)
}
