//! A simulated direct file: a write and an fsync of an ordinary file, with the faults of both.

use bytes::Bytes;
use highwater_runtime::{BLOCK_BYTES, DirectFileBackend, DiskError, DiskFuture, File};

pub(crate) struct SimDirectFile(pub(crate) File);

impl DirectFileBackend for SimDirectFile {
    fn write(&self, position: u64, blocks: Bytes) -> DiskFuture {
        assert_aligned(position, blocks.len());
        let sync = self.0.write_at(position, &blocks).map(|()| self.0.sync());
        Box::pin(async move { sync?.await })
    }

    fn read(&self, position: u64, len: usize) -> Result<Bytes, DiskError> {
        assert_aligned(position, len);
        let mut bytes = vec![0; len];
        let found = self.0.read_at(position, &mut bytes)?;
        Ok(Bytes::from(bytes).slice(..found))
    }
}

fn assert_aligned(position: u64, len: usize) {
    let is_aligned = (position as usize | len).is_multiple_of(BLOCK_BYTES);
    assert!(is_aligned, "direct I/O of {len} bytes at {position}");
}
