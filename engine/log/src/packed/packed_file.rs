//! Reads a packed file by the positions of the plain one.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use highwater_record::{BatchHead, Corrupt, CorruptReason, FIXED_BYTES};
use highwater_runtime::task::oneshot;
use highwater_runtime::{DiskError, File, Runtime};
use highwater_types::{Offset, Position, plant};

use super::block_cache::BlockKey;
use super::format::{PREAMBLE_BYTES, StoredBlock, decode_preamble, read};
use super::{BLOCK_COPIES, BlockCache, BlockRead, Table};
use crate::Prefetch;
use crate::segment::FIRST_BATCH_AT;

/// What the bytes of a corrupt block read as. No frame starts with them, so readers treat the block
/// like corruption in a plain file: they serve the batches before it, and report its position.
const CORRUPT_FILL: u8 = 0xbd;

/// The size of the block table of a 1 GiB segment, with a margin.
const TABLE_BYTES: u64 = 128 << 10;

/// If `bytes`, read from a packed file, start inside a corrupt block: the distance to the next
/// intact one, or to their end.
#[must_use]
pub fn corrupt_blocks_len(bytes: &[u8]) -> Option<usize> {
    let len = bytes
        .iter()
        .take_while(|byte| **byte == CORRUPT_FILL)
        .count();
    (len >= FIXED_BYTES).then_some(len)
}

/// The form in which a read takes its batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadFormat {
    /// Stored frames, for which every block is unpacked.
    Frames,
    /// v2 batches, for which an encoded block is only loaded into the page cache.
    Encoded,
}

/// An open packed file. It never changes.
pub(crate) struct PackedFile {
    pub(crate) file: File,
    pub(super) path: String,
    pub(super) plain_len: u64,
    pub(crate) cache: BlockCache,
    id: u64,
    /// Loaded on first use, so that startup reads only the first page of the file.
    table: OnceLock<Arc<Table>>,
}

impl PackedFile {
    pub(super) fn new(file: File, path: &str, plain_len: u64, cache: &BlockCache) -> Self {
        Self {
            file,
            path: path.to_owned(),
            plain_len,
            cache: cache.clone(),
            id: cache.new_file_id(),
            table: OnceLock::new(),
        }
    }

    /// The same file with a cache of its own, which holds one block.
    pub(super) fn with_own_cache(&self) -> Self {
        let cache = BlockCache::default();
        Self {
            table: self.table.clone(),
            ..Self::new(self.file.clone(), &self.path, self.plain_len, &cache)
        }
    }

    pub(crate) fn table(&self) -> Result<Arc<Table>, DiskError> {
        if let Some(table) = self.table.get() {
            return Ok(Arc::clone(table));
        }
        let table = Arc::new(Table::load(&self.file)?);
        Ok(Arc::clone(self.table.get_or_init(|| table)))
    }

    /// Returns the corruption in the preamble or the block table, which reads tolerate.
    pub(super) fn layout_corruption(&self) -> Result<Option<Corrupt>, DiskError> {
        let (table, preamble) = (self.table()?, read(&*self.file, 0, PREAMBLE_BYTES)?);
        let is_intact = !table.is_rebuilt && decode_preamble(&preamble) == Some(table.plain_end());
        Ok((!is_intact).then_some(Corrupt {
            at: Position(0),
            reason: CorruptReason::BlockTable,
        }))
    }

    /// The plain bytes at `range`. They are copied unless they lie in one block.
    pub(super) fn view(&self, range: Range<u64>) -> Result<Bytes, DiskError> {
        let len = (range.end - range.start) as usize;
        let mut out = BytesMut::new();
        if range.start < FIRST_BATCH_AT {
            let wanted = len.min((FIRST_BATCH_AT - range.start) as usize);
            let at = PREAMBLE_BYTES as u64 + range.start;
            out.extend_from_slice(&read(&*self.file, at, wanted)?);
            out.resize(wanted, CORRUPT_FILL);
        }
        if out.len() < len {
            let table = self.table()?;
            for index in table.overlapping(range.clone()) {
                let plain = table.blocks[index].entry.plain();
                let from = range.start.saturating_sub(plain.start) as usize;
                let to = (range.end.min(plain.end) - plain.start) as usize;
                match self.block(&table, index)? {
                    Some(block) if to - from == len => return Ok(block.slice(from..to)),
                    Some(block) => {
                        out.reserve(len - out.len());
                        out.extend_from_slice(&block[from..to]);
                    }
                    None => out.resize(out.len() + to - from, CORRUPT_FILL),
                }
            }
        }
        out.resize(len, CORRUPT_FILL);
        Ok(out.freeze())
    }

    /// The position and length in the packed file of the blocks at the plain positions `range`.
    /// `None` if there are none, or the table is not loaded.
    pub(super) fn stored_range(&self, range: Range<u64>) -> Option<(u64, usize)> {
        let table = self.table.get()?;
        self.stored_range_of(&table.blocks[table.overlapping(range)])
    }

    /// Starts to unpack the blocks of a read of `max_bytes` at offset `from` into the cache, on the
    /// compute pool. Returns `None` if they are cached.
    pub(crate) fn unpack_ahead(
        self: &Arc<Self>,
        rt: &Runtime,
        from: Offset,
        max_bytes: usize,
        format: ReadFormat,
    ) -> Option<Prefetch> {
        if let Some(table) = self.table.get()
            && self.uncached(table, from, max_bytes).is_empty()
        {
            return None;
        }
        // A task of its own, so that the partitions of one fetch are unpacked concurrently.
        let unpacking = Arc::clone(self).unpack(rt.clone(), from, max_bytes, format);
        let (done, result) = oneshot::channel();
        rt.spawn("unpack", async move {
            // The reader may be gone.
            let _ = done.send(unpacking.await);
        });
        Some(Box::pin(async move { result.await.unwrap_or(Ok(())) }))
    }

    /// Whether [`PackedFile::table`] returns without reading.
    pub(crate) fn has_table(&self) -> bool {
        self.table.get().is_some()
    }

    /// Fails only if the table cannot be loaded. The read that follows reports any other error.
    async fn unpack(
        self: Arc<Self>,
        rt: Runtime,
        from: Offset,
        max_bytes: usize,
        format: ReadFormat,
    ) -> Result<(), DiskError> {
        let table = match self.table.get() {
            Some(table) => Arc::clone(table),
            None => {
                let (len, this) = (self.file.len(), Arc::clone(&self));
                let at = len.saturating_sub(TABLE_BYTES);
                if let Some(load) = self.file.prefetch(at, (len - at) as usize) {
                    // The table is rebuilt if it is unreadable.
                    let _ = load.await;
                }
                rt.compute(move || this.table()).await?
            }
        };
        if format == ReadFormat::Encoded
            && let Some(read) = BlockRead::find(&self.file, &table, from..Offset::MAX, max_bytes)
        {
            if let Some(load) = read.prefetch() {
                let _ = load.await;
            }
            return Ok(());
        }
        let blocks = self.uncached(&table, from, max_bytes);
        let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else {
            return Ok(());
        };
        rt.mark("packed.read");
        if let Some((at, len)) = self.stored_range_of(&table.blocks[*first..=*last])
            && let Some(load) = self.file.prefetch(at, len)
        {
            let _ = load.await;
        }
        let lens = blocks
            .iter()
            .map(|index| table.blocks[*index].entry.plain_len);
        let largest = lens.max().unwrap_or(0) as usize;
        let account = self.cache.account();
        let _permit = account.admit_batch(&rt, None, largest, BLOCK_COPIES).await;
        let start = |index| {
            let (this, table) = (Arc::clone(&self), Arc::clone(&table));
            rt.compute(move || drop(this.block(&table, index)))
        };
        let jobs: Vec<_> = blocks.into_iter().map(start).collect();
        for job in jobs {
            job.await;
        }
        Ok(())
    }

    fn uncached(&self, table: &Table, from: Offset, max_bytes: usize) -> Vec<usize> {
        let first = table
            .blocks
            .partition_point(|block| block.entry.end <= from);
        let Some(block) = table.blocks.get(first) else {
            return Vec::new();
        };
        // The batch is somewhere in this block, and the read probes the header after its last one. For a
        // short read, unpacking the next block too would double the cost, so the position is estimated.
        let (entry, probe) = (&block.entry, 8 * BatchHead::PROBE_BYTES as u64);
        let (plain, plain_len) = (entry.plain(), u64::from(entry.plain_len));
        let skipped = from.0.saturating_sub(entry.base.0);
        let start = if (max_bytes as u64) < plain_len {
            plain.start + plain_len.saturating_mul(skipped) / entry.end.since(entry.base).max(1)
        } else {
            plain.end
        };
        let end = (start + probe).saturating_add(max_bytes as u64);
        let blocks = table.overlapping(plain.start..end);
        let is_missing = |index: &usize| self.cache.get(self.cache_key(*index)).is_none();
        blocks.filter(is_missing).collect()
    }

    fn cache_key(&self, index: usize) -> BlockKey {
        BlockKey {
            file_id: self.id,
            index,
        }
    }

    fn stored_range_of(&self, blocks: &[StoredBlock]) -> Option<(u64, usize)> {
        let (start, last) = (blocks.first()?.at, blocks.last()?);
        let end = self.file.len().min(last.end());
        Some((start, end.checked_sub(start)? as usize))
    }

    /// The batches of a block; `None` if it is corrupt. That is not cached, since the next read
    /// from the device may differ.
    fn block(&self, table: &Table, index: usize) -> Result<Option<Bytes>, DiskError> {
        if let Some(block) = self.cache.get(self.cache_key(index)) {
            return Ok(Some(block));
        }
        let StoredBlock { at, entry } = table.blocks[index];
        let stored = read(&*self.file, at, entry.len())?;
        let block = entry.unpack(&stored);
        plant!("packed-block-unchecked" => let block = unpack_unchecked(&entry, &stored));
        let block = block.filter(|block| block.len() == entry.plain_len as usize);
        let block = block.map(Bytes::from);
        if let Some(block) = &block {
            self.cache.insert(self.cache_key(index), block.clone());
        }
        Ok(block)
    }
}

/// Planted bug: unpacks a block without verifying a CRC.
#[cfg(debug_assertions)]
fn unpack_unchecked(entry: &super::format::BlockEntry, stored: &[u8]) -> Option<Vec<u8>> {
    let block = stored.get(super::format::ENTRY_BYTES..).unwrap_or_default();
    Some(super::codec::decompress_unchecked(block, entry.plain_len as usize)?.batches)
}
