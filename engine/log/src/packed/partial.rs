//! The packed file of a segment while it grows beside the plain one, as `{no}.packed`.
//!
//! It holds only committed batches, and serves fetches. Nothing else depends on it before its rename, so it
//! is removed after any error, and at startup.

use std::sync::{Arc, OnceLock, Weak};

use highwater_runtime::{File, Lock};
use highwater_types::Offset;

use super::Table;
use crate::log::TempFile;
use crate::segment::FIRST_BATCH_AT;

/// A partial file. Dropping it removes the file.
#[derive(Default)]
pub(crate) struct PartialFile {
    pub(super) blocks: Arc<Blocks>,
    /// `None` until the file is created.
    pub(super) temporary: Option<TempFile>,
    pub(super) synced_len: u64,
}

/// The first batch of a segment that is in no block yet.
pub(super) struct PackedEnd {
    /// Its position in the plain file.
    pub(super) position: u64,
    pub(super) offset: Offset,
}

/// What the packer shares with readers.
#[derive(Default)]
pub(super) struct Blocks {
    pub(super) file: OnceLock<File>,
    /// The last entries may describe blocks that are not written yet.
    pub(super) table: Lock<Table>,
}

/// The partial file of one segment, and how far it has to be extended.
#[derive(Default)]
pub(crate) struct PartialState {
    /// The position after the last batch that a block would hold encoded; estimated after a restart.
    pub(crate) wanted_len: u64,
    /// A pass is running, or the last one has failed or saved too little space.
    is_taken: bool,
    /// The file between two passes. During a pass the packer owns it.
    idle: Option<PartialFile>,
    blocks: Weak<Blocks>,
}

impl PartialState {
    /// Whether at least `len_min` plain bytes up to the last wanted batch are not in the file yet, and the
    /// first of them, in a segment that starts at `start`, is below `committed`.
    pub(crate) fn is_behind(&self, len_min: u64, start: Offset, committed: Offset) -> bool {
        if self.is_taken || self.wanted_len == 0 {
            return false;
        }
        let end = self.idle.as_ref().and_then(PartialFile::end);
        let end = end.unwrap_or(PackedEnd {
            position: FIRST_BATCH_AT,
            offset: start,
        });
        self.wanted_len >= end.position + len_min && end.offset < committed
    }

    /// Returns the file for a pass.
    pub(crate) fn take(&mut self) -> PartialFile {
        let file = self.idle.take().unwrap_or_default();
        (self.is_taken, self.blocks) = (true, Arc::downgrade(&file.blocks));
        file
    }

    /// Keeps the file of a pass whose blocks are all written.
    pub(crate) fn put_back(&mut self, file: PartialFile) {
        (self.is_taken, self.idle) = (false, Some(file));
    }

    /// Removes the file, unless a pass is running.
    pub(crate) fn discard(&mut self) {
        self.idle = None;
    }

    /// Calls `read` with the file and its blocks, if it exists.
    pub(crate) fn with_blocks<T>(
        &self,
        read: impl FnOnce(&File, &Table) -> Option<T>,
    ) -> Option<T> {
        let blocks = self.blocks.upgrade()?;
        let table = blocks.table.lock();
        read(blocks.file.get()?, &table)
    }
}

impl PartialFile {
    /// The end of the last block; `None` without any.
    pub(super) fn end(&self) -> Option<PackedEnd> {
        let table = self.blocks.table.lock();
        Some(PackedEnd {
            position: table.plain_end(),
            offset: table.end_offset()?,
        })
    }

    /// Whether the file exists.
    pub(crate) fn is_created(&self) -> bool {
        self.temporary.is_some()
    }

    /// Adopts the file that was just created.
    pub(crate) fn set_created(&mut self, temporary: TempFile, file: File) {
        assert!(
            self.blocks.file.set(file).is_ok(),
            "the file is created once"
        );
        self.temporary = Some(temporary);
    }
}
