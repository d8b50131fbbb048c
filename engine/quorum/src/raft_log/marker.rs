//! The sync marker: an empty file whose name says how much of the Raft log is durable.
//!
//! ```text
//! quorum/{file number}-{durable bytes}.synced
//! ```
//! A corrupt or missing last frame looks like a torn write, but a node that dropped it would forget
//! a vote or an acknowledged entry. So the marker is renamed after each fsync of the Raft log, and
//! is durable before the frame is acknowledged. A crash in between leaves a marker that is too low,
//! which is harmless. As a directory entry, it shares no block with the frame and needs no space.

use highwater_runtime::{DirEntry, Disk, DiskError};

use super::DIR_NAME;

const SUFFIX: &str = ".synced";

/// The durable length of a Raft log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SyncMarker {
    /// The file's number.
    pub number: u64,
    /// The number of durable bytes.
    pub len: u64,
}

impl SyncMarker {
    /// The newest marker among the `entries` of the Raft log's directory.
    pub fn find(entries: &[DirEntry]) -> Option<Self> {
        let parse = |entry: &DirEntry| {
            let (number, len) = entry.name.strip_suffix(SUFFIX)?.split_once('-')?;
            let (number, len) = (number.parse().ok()?, len.parse().ok()?);
            Some(Self { number, len })
        };
        entries.iter().filter_map(parse).max()
    }

    /// Durably replaces the current marker.
    ///
    /// # Errors
    /// [`DiskError`]; either marker may survive a crash, so the new bytes must not be acknowledged.
    pub async fn write(self, disk: &Disk) -> Result<(), DiskError> {
        match Self::find(&disk.list(DIR_NAME)?) {
            Some(current) => disk.rename(&current.path(), &self.path())?,
            None => drop(disk.create(&self.path())?),
        }
        disk.sync_dir(DIR_NAME).await
    }

    pub fn path(self) -> String {
        format!("{DIR_NAME}/{}-{}{SUFFIX}", self.number, self.len)
    }
}
