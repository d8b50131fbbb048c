//! Reads the frames of a journal file, and tells a torn write from corruption.

use bytes::Bytes;
use highwater_runtime::{BLOCK_BYTES, DirectFile, Disk, DiskError, DiskErrorKind};
use highwater_types::Knob;

use crate::format::{Entry, FrameAddress, HEADER_BYTES, file_path};
use crate::manifest::ListedFile;

/// Direct reads have no readahead, so they are large.
const READ_BYTES: Knob<usize> = Knob::new("journal.read.bytes", 4 << 20);
const BLOCK: u64 = BLOCK_BYTES as u64;

/// Passes the entries of all valid commits of `listed` to `visit`. Returns false if commits are
/// missing. An invalid last commit that the manifest does not record is a torn write.
///
/// # Errors
/// No part of the file can be read; retry later.
pub(crate) fn scan(
    disk: &Disk,
    listed: ListedFile,
    mut visit: impl FnMut(Entry<'_>),
) -> Result<bool, DiskError> {
    let file = match disk.open_direct(&file_path(listed.no)) {
        Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(false),
        file => file?,
    };
    let mut reader = BlockReader::new(&file, listed.len);
    let (mut position, mut has_gap, mut is_intact) = (0, false, true);
    while position < listed.len {
        let salt = listed.salt;
        let Some(mut body) = reader.frame(FrameAddress { salt, position })? else {
            has_gap = true;
            is_intact &= position >= listed.committed;
            position += BLOCK;
            continue;
        };
        position += (HEADER_BYTES + body.len()).next_multiple_of(BLOCK_BYTES) as u64;
        while let Some(entry) = Entry::decode(&mut body) {
            visit(entry);
        }
        is_intact &= !has_gap && body.is_empty();
    }
    Ok(is_intact && !reader.is_short)
}

/// A forward reader of the first `len` bytes of a file. Unreadable blocks read as zeros.
pub(crate) struct BlockReader<'a> {
    file: &'a DirectFile,
    len: u64,
    /// The bytes from `start` on.
    buffer: Bytes,
    start: u64,
    /// Whether the file ended before `len`.
    is_short: bool,
}

impl<'a> BlockReader<'a> {
    pub(crate) fn new(file: &'a DirectFile, len: u64) -> Self {
        Self {
            file,
            len,
            buffer: Bytes::new(),
            start: 0,
            is_short: false,
        }
    }

    /// The body of the frame at `address`, if there is a valid one.
    pub(crate) fn frame(&mut self, address: FrameAddress) -> Result<Option<&[u8]>, DiskError> {
        match address.frame_len(self.read(address.position, HEADER_BYTES)?) {
            Some(len) => Ok(address.body(self.read(address.position, len)?)),
            None => Ok(None),
        }
    }

    /// At least `len` bytes from `position` on, or all up to the end.
    fn read(&mut self, position: u64, len: usize) -> Result<&[u8], DiskError> {
        if position + len as u64 > self.start + self.buffer.len() as u64 {
            let len = (len.max(READ_BYTES.get()) as u64).min(self.len - position);
            let len = (len as usize).next_multiple_of(BLOCK_BYTES);
            let whole = self.file.read(position, len);
            self.buffer = whole.or_else(|_| self.read_each_block(position, len))?;
            self.start = position;
            self.is_short |= self.buffer.len() < len;
        }
        Ok(&self.buffer[(position - self.start) as usize..])
    }

    fn read_each_block(&self, position: u64, len: usize) -> Result<Bytes, DiskError> {
        let read = |position| self.file.read(position, BLOCK_BYTES);
        let mut bytes = Vec::with_capacity(len);
        for at in (position..position + len as u64).step_by(BLOCK_BYTES) {
            let block = read(at).or_else(|error| {
                // The device may fail all reads for a while. A block is lost only if it fails again
                // after another one was read.
                let mut others = [0, BLOCK, 3 * BLOCK, self.len / 2 / BLOCK * BLOCK].into_iter();
                if others.any(|other| read(other).is_ok()) {
                    Ok(read(at).unwrap_or_else(|_| vec![0; BLOCK_BYTES].into()))
                } else {
                    Err(error)
                }
            });
            bytes.extend_from_slice(&block?);
        }
        Ok(bytes.into())
    }
}
