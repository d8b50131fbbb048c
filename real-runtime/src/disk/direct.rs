//! A file whose writes are durable when they complete, and bypass the page cache if possible.

use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use highwater_runtime::{BLOCK_BYTES, DirectFileBackend, DiskError, DiskFuture, block_buffer};

use super::error::disk_error;
use super::{RealDisk, lost_job};
use crate::os;

pub(super) struct RealDirectFile(Arc<Inner>);

struct Inner {
    file: fs::File,
    path: String,
    /// Keeps the data directory locked until the last write has run.
    disk: RealDisk,
}

impl RealDirectFile {
    pub(super) fn open(disk: &RealDisk, path: &str) -> Result<Self, DiskError> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(!disk.is_read_only());
        let file = os::open_direct(&options, &disk.absolute(path));
        Ok(Self(Arc::new(Inner {
            file: file.map_err(|error| disk_error("open", path, &error))?,
            path: path.to_owned(),
            disk: disk.clone(),
        })))
    }
}

impl DirectFileBackend for RealDirectFile {
    fn write(&self, position: u64, blocks: Bytes) -> DiskFuture {
        let inner = Arc::clone(&self.0);
        let done = self.0.disk.inner.direct.run(move || {
            let written = os::write_durably(&inner.file, &aligned(blocks), position);
            written.map_err(|error| disk_error("write", &inner.path, &error))
        });
        Box::pin(async move {
            done.await
                .unwrap_or_else(|lost| Err(lost_job("write", lost)))
        })
    }

    fn read(&self, position: u64, len: usize) -> Result<Bytes, DiskError> {
        let mut buffer = block_buffer(len);
        let mut filled = 0;
        buffer.resize(len, 0);
        // A partial block is the end of the file.
        while filled < len && filled.is_multiple_of(BLOCK_BYTES) {
            match (self.0.file).read_at(&mut buffer[filled..], position + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(disk_error("read", &self.0.path, &error)),
            }
        }
        Ok(buffer.freeze().slice(..filled))
    }
}

/// Copies `blocks` unless they start at a block boundary in memory, as `O_DIRECT` requires.
fn aligned(blocks: Bytes) -> Bytes {
    if blocks.as_ptr().addr().is_multiple_of(BLOCK_BYTES) {
        return blocks;
    }
    let mut buffer = block_buffer(blocks.len());
    buffer.extend_from_slice(&blocks);
    buffer.freeze()
}
