//! A lookup by timestamp in a column block, which decompresses no keys, headers or values.

use highwater_record::columns;
use highwater_runtime::File;
use highwater_types::Offset;

use super::Table;
use super::block_read::prefetch;
use super::codec::decompress_to_bodies;
use super::format::{StoredBlock, read};
use crate::{Prefetch, TimestampAndOffset};

/// The first block that may have a record since `timestamp`, from offset `from` on.
pub(crate) struct ColumnSearch {
    file: File,
    block: StoredBlock,
    timestamp: i64,
    from: Offset,
}

impl ColumnSearch {
    /// Returns `None` unless that is a column block of at most `plain_len_max` bytes.
    pub(crate) fn find(
        file: &File,
        table: &Table,
        timestamp: i64,
        from: Offset,
        plain_len_max: usize,
    ) -> Option<Self> {
        let block = *table.first_since(timestamp, from)?;
        let is_searched =
            !block.entry.is_encoded && block.entry.plain_len as usize <= plain_len_max;
        is_searched.then(|| Self {
            file: file.clone(),
            block,
            timestamp,
            from,
        })
    }

    /// Loads the block into the page cache. Returns `None` if it is there.
    pub(crate) fn prefetch(&self) -> Option<Prefetch> {
        prefetch(&self.file, self.block.at, self.block.entry.len())
    }

    /// Returns `None` if the block is corrupt or unreadable, or has no such record.
    pub(crate) fn run(&self) -> Option<TimestampAndOffset> {
        let StoredBlock { at, entry } = self.block;
        let stored = read(&*self.file, at, entry.len()).ok()?;
        let columns = decompress_to_bodies(entry.verified(&stored)?, entry.plain_len as usize)?;
        let (prefix, columns) = columns.split_first_chunk()?;
        let (offset, timestamp, epoch) =
            columns::first_since(prefix, columns, self.from, self.timestamp)?;
        Some(TimestampAndOffset {
            offset,
            timestamp,
            epoch,
        })
    }
}
