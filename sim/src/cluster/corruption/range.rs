//! A corrupt range of a file, which is remembered so that its repair can be seen.

use highwater_sim_runtime::SimDisk;

use super::SECTOR;

/// How many bytes before a flipped bit are kept, to tell the file from one that has replaced it.
const CONTEXT_LEN: u64 = 32;

/// Corruption that was injected into one file.
#[derive(Clone, Debug)]
pub struct CorruptRange {
    /// The file.
    pub path: String,
    /// The line for the trace.
    pub description: String,
    at: u64,
    /// The bytes from `at` on, before and after the fault. `None` if only reads are affected.
    change: Option<(Vec<u8>, Vec<u8>)>,
}

impl CorruptRange {
    /// Flips a bit of the byte `at`, if it exists.
    pub fn flip(disk: &SimDisk, path: &str, at: u64, bit: u8) -> Option<Self> {
        let from = at.saturating_sub(CONTEXT_LEN);
        let description = format!("flipped a bit in {path} at byte {at}");
        let flip = || disk.corrupt(path, at, bit);
        Self::changed(
            disk,
            path,
            (from, (at + 1 - from) as usize),
            description,
            flip,
        )
    }

    /// Writes `stray`, a part of the file `other`, at the position `at`, if it fits.
    pub fn misdirect(
        disk: &SimDisk,
        path: &str,
        at: u64,
        other: &str,
        stray: &[u8],
    ) -> Option<Self> {
        let description = format!("wrote a part of {other} into {path} at byte {at}");
        let write = || disk.misdirect_write(path, at, stray);
        Self::changed(disk, path, (at, stray.len()), description, write)
    }

    /// Makes the sector of the byte `at` unreadable, up to the end of the file.
    pub fn unreadable(disk: &SimDisk, path: &str, at: u64) -> Option<Self> {
        let (at, len) = (at / SECTOR * SECTOR, disk.peek(path, <[u8]>::len)? as u64);
        disk.make_unreadable(path, at, SECTOR.min(len - at))
            .then(|| Self {
                path: path.to_owned(),
                description: format!("made {path} unreadable at byte {at}"),
                at,
                change: None,
            })
    }

    /// Makes the next read of the sector of the byte `at` stale. There is nothing to repair.
    pub fn stale(disk: &SimDisk, path: &str, at: u64) -> Option<Self> {
        let at = at / SECTOR * SECTOR;
        disk.inject_stale_read(path, at, SECTOR).then(|| Self {
            path: path.to_owned(),
            description: format!("the next read of {path} at byte {at} is stale"),
            at,
            change: None,
        })
    }

    /// Whether the file still has this corruption: it was not repaired, truncated or deleted.
    pub fn is_present(&self, disk: &SimDisk) -> bool {
        match &self.change {
            Some((_, after)) => {
                read(disk, &self.path, self.at, after.len()).as_ref() == Some(after)
            }
            None => disk.peek(&self.path, |_| ()).is_some() && !disk.is_readable(&self.path),
        }
    }

    /// Whether this change has restored the bytes from before `earlier`.
    pub fn undoes(&self, earlier: &Self) -> bool {
        let both = self.change.as_ref().zip(earlier.change.as_ref());
        (&self.path, self.at) == (&earlier.path, earlier.at)
            && both.is_some_and(|((_, after), (before, _))| after == before)
    }

    fn changed(
        disk: &SimDisk,
        path: &str,
        (at, len): (u64, usize),
        description: String,
        change: impl FnOnce() -> bool,
    ) -> Option<Self> {
        let before = read(disk, path, at, len)?;
        let after = change().then(|| read(disk, path, at, len))??;
        (before != after).then(|| Self {
            path: path.to_owned(),
            description,
            at,
            change: Some((before, after)),
        })
    }
}

fn read(disk: &SimDisk, path: &str, at: u64, len: usize) -> Option<Vec<u8>> {
    disk.peek(path, |bytes| {
        Some(bytes.get(at as usize..)?.get(..len)?.to_vec())
    })?
}
