//! The sparse indexes of a segment; every integer is big-endian.
//!
//! ```text
//! .index      (relative_offset u32 | position u32)*
//! .timeindex  (timestamp i64 | relative_offset u32)*
//! ```
//!
//! The indexes of the active segment are preallocated: after a crash, zeros follow the last entry.

use std::path::Path;

use crate::ReadError;
use crate::window::{Window, take};

const READ_AHEAD_BYTES: usize = 4096;

/// Which of a segment's two indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IndexKind {
    Offset,
    Time,
}

impl IndexKind {
    pub(crate) fn extension(self) -> &'static str {
        match self {
            Self::Offset => "index",
            Self::Time => "timeindex",
        }
    }

    pub(crate) fn entry_len(self) -> u64 {
        match self {
            Self::Offset => 8,
            Self::Time => 12,
        }
    }
}

/// A relative offset with a position, or a timestamp with a relative offset.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    pub(crate) key: i64,
    pub(crate) value: u32,
}

const ZERO: IndexEntry = IndexEntry { key: 0, value: 0 };

/// An index file. Nothing in it is trusted.
pub(crate) struct Index {
    window: Window,
    kind: IndexKind,
}

impl Index {
    pub(crate) fn open(path: &Path, kind: IndexKind) -> Result<Self, ReadError> {
        let window = Window::open(path, READ_AHEAD_BYTES)?;
        Ok(Self { window, kind })
    }

    /// The position of the incomplete entry in which the file ends, if it does.
    pub(crate) fn incomplete_entry(&self) -> Option<u64> {
        let rest = self.window.len() % self.kind.entry_len();
        (rest != 0).then(|| self.window.len() - rest)
    }

    /// The entry with this number. `None` past the end, and in the preallocated part, which a page
    /// of zeros identifies without reading all of its 10 MiB.
    pub(crate) fn entry(&mut self, number: u64) -> Result<Option<IndexEntry>, ReadError> {
        let len = self.kind.entry_len();
        let start = number * len;
        let mut bytes = self.window.read(start, len as usize)?;
        let key = match self.kind {
            IndexKind::Offset => take(&mut bytes).map(|key| u32::from_be_bytes(key).into()),
            IndexKind::Time => take(&mut bytes).map(i64::from_be_bytes),
        };
        let value = take(&mut bytes).map(u32::from_be_bytes);
        let entry = key.zip(value).map(|(key, value)| IndexEntry { key, value });
        if entry == Some(ZERO) && self.window.is_zero(start, start + 4096)? {
            return Ok(None);
        }
        Ok(entry)
    }

    /// The last entry with a key of at most `key_max`, by binary search. If the entries do not
    /// ascend, the result still has such a key, but may not be the last.
    pub(crate) fn floor(&mut self, key_max: i64) -> Result<Option<IndexEntry>, ReadError> {
        let (mut low, mut high) = (0, self.window.len() / self.kind.entry_len());
        let mut found = None;
        while low < high {
            let middle = low + (high - low) / 2;
            match self.entry(middle)?.filter(|entry| entry.key <= key_max) {
                Some(entry) => (found, low) = (Some(entry), middle + 1),
                None => high = middle,
            }
        }
        Ok(found)
    }
}
