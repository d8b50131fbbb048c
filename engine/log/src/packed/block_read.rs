//! A read of encoded blocks from a packed file, complete or partial. It does not need the log's lock.

use std::ops::Range;

use highwater_record::CrcSeed;
use highwater_runtime::{BufferPool, File};
use highwater_types::Offset;

use super::format::StoredBlock;
use super::{BatchSelector, EncodedBatch, EncodedLimits, Table};
use crate::Prefetch;

/// Consecutive encoded blocks, at least one.
pub struct BlockRead {
    file: File,
    blocks: Vec<StoredBlock>,
    offsets: Range<Offset>,
    buffers: BufferPool,
}

impl BlockRead {
    /// Finds the blocks for a read of about `max_bytes` of `offsets`. Returns `None` unless the first offset
    /// is in an encoded block that has been written to `file`.
    pub(crate) fn find(
        file: &File,
        table: &Table,
        offsets: Range<Offset>,
        max_bytes: usize,
    ) -> Option<Self> {
        let first = table
            .blocks
            .partition_point(|block| block.entry.end <= offsets.start);
        // The read may start at the end of the first block, so that one does not count.
        let counted_from = table.blocks.get(first)?.end();
        let (position_max, file_len) = (counted_from.saturating_add(max_bytes as u64), file.len());
        let blocks = table.blocks[first..].iter().take_while(|block| {
            block.entry.is_encoded
                && block.entry.base < offsets.end
                && block.at < position_max
                && block.end() <= file_len
        });
        let blocks: Vec<_> = blocks.copied().collect();
        (!blocks.is_empty()).then(|| Self {
            file: file.clone(),
            blocks,
            offsets,
            buffers: BufferPool::default(),
        })
    }

    /// Makes the read take its buffer from `buffers`.
    pub(crate) fn with_buffers(self, buffers: &BufferPool) -> Self {
        let buffers = buffers.clone();
        Self { buffers, ..self }
    }

    /// The read returns no batch that ends after this offset.
    #[must_use]
    pub fn end_max(&self) -> Offset {
        let last = self.blocks.last().expect("there is a block");
        last.entry.end.min(self.offsets.end)
    }

    /// Loads the blocks into the page cache. Returns `None` if they are there.
    pub(crate) fn prefetch(&self) -> Option<Prefetch> {
        prefetch(&self.file, self.blocks[0].at, self.stored_len())
    }

    /// Verifies the blocks, and returns their batches up to the first corrupt or unreadable block. See
    /// [`BatchSelector::finish`].
    #[must_use]
    pub fn read(&self, seed: CrcSeed, limits: EncodedLimits) -> Option<Vec<EncodedBatch>> {
        // A view would be verified and sent at different times, and the page cache may change between them.
        let mut buffer = self.buffers.take_for_overwrite(self.stored_len());
        let mut verified = Vec::new();
        let mut end = 0;
        for StoredBlock { at, entry } in &self.blocks {
            let stored = &mut buffer[end..end + entry.len()];
            let is_read = self.file.read_at(*at, stored) == Ok(entry.len());
            let Some(block) = entry.verified(stored).filter(|_| is_read) else {
                break;
            };
            end += entry.len();
            verified.push((end - block.len()..end, entry.plain_len as usize));
        }
        let buffer = buffer.freeze();
        let mut selector = BatchSelector::new(seed, self.offsets.clone(), limits, buffer.len());
        for (range, plain_len) in verified {
            if !selector.add_block(&buffer.slice(range), plain_len) {
                break;
            }
        }
        selector.finish()
    }

    fn stored_len(&self) -> usize {
        self.blocks.iter().map(|block| block.entry.len()).sum()
    }
}

/// Loads stored blocks into the page cache. Returns `None` if they are there.
pub(super) fn prefetch(file: &File, at: u64, len: usize) -> Option<Prefetch> {
    let load = file.prefetch(at, len)?;
    Some(Box::pin(async move {
        // The read falls back to the frames, and reports any error of those.
        let _ = load.await;
        Ok(())
    }))
}
