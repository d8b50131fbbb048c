//! The content of one simulated file: its page cache, its durable state and the dirty ranges.

use std::collections::BTreeMap;

use crate::faults::Tear;
use crate::ranges::Ranges;
use crate::rng::{SimRng, between, chance};

/// A file's content. Reads see `cache`; only the durable copy survives a power loss.
///
/// Length and content become durable independently: if the length grew but the bytes were lost,
/// they read as zeros.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inode {
    /// The content in the page cache.
    pub cache: Vec<u8>,
    /// The durable content. Bytes past its end are zeros.
    durable: Vec<u8>,
    /// The durable file length.
    durable_len: u64,
    /// Counts changes of the cached length. The next field is the latest such change that is
    /// durable.
    version: u64,
    durable_version: u64,
    /// The smallest cached length since a length last became durable.
    low_len: u64,
    /// Ranges that may not be durable yet.
    dirty: Ranges,
    /// Ranges that are marked clean but are not durable, because their sync failed.
    lost: Ranges,
    /// Bytes that the device cannot read until they are written again.
    pub unreadable: Ranges,
    /// Ranges whose next read returns their previous content.
    pub stale: Ranges,
    /// The number of directory entries in the page cache that point to the file.
    pub links: u32,
    /// The number of open handles of the live incarnation.
    pub open: u32,
    /// The live views.
    pub views: BTreeMap<u64, (u64, u64)>,
}

/// The dirty ranges and length that a sync must make durable, captured when it is called.
#[derive(Clone, Debug)]
pub(crate) struct SyncTicket {
    dirty: Ranges,
    len: u64,
    version: u64,
}

impl SyncTicket {
    /// Bytes that this sync writes.
    pub fn bytes(&self) -> u64 {
        self.dirty.bytes()
    }
}

impl Inode {
    /// Creates an empty file with one link.
    pub fn linked() -> Self {
        Self {
            links: 1,
            ..Self::default()
        }
    }

    /// The length that the process sees.
    pub fn len(&self) -> u64 {
        self.cache.len() as u64
    }

    /// The content that survives any power loss, possibly without trailing zeros.
    pub fn durable(&self) -> &[u8] {
        &self.durable[..self.durable.len().min(self.durable_len as usize)]
    }

    /// A clean file with only what survives any power loss of this one.
    pub fn durable_copy(&self) -> Self {
        let mut content = self.durable().to_vec();
        content.resize(self.durable_len as usize, 0);
        Self {
            cache: content.clone(),
            durable: content,
            durable_len: self.durable_len,
            low_len: self.durable_len,
            links: self.links,
            ..Self::default()
        }
    }

    /// Appends to the page cache.
    pub fn append(&mut self, part: &[u8]) {
        if part.is_empty() {
            return;
        }
        let start = self.len();
        self.cache.extend_from_slice(part);
        self.dirty.add(start, self.len());
        self.version += 1;
    }

    /// Marks the bytes at `position` dirty again if they equal `bytes`. Returns whether they do.
    pub fn rewrite(&mut self, position: u64, bytes: &[u8]) -> bool {
        let end = position + bytes.len() as u64;
        let there = self.cache.get(position as usize..end as usize);
        let is_equal = there == Some(bytes);
        if is_equal {
            self.write_at(position, bytes);
        }
        is_equal
    }

    /// Writes to the page cache, and extends the file if necessary.
    pub fn write_at(&mut self, position: u64, bytes: &[u8]) {
        let end = position + bytes.len() as u64;
        if end > self.len() {
            self.cache.resize(end as usize, 0);
            self.version += 1;
        }
        self.cache[position as usize..end as usize].copy_from_slice(bytes);
        self.dirty.add(position, end);
        self.lost.remove(position, end);
        self.unreadable.remove(position, end);
    }

    /// Reads `[start, end)`. Returns `None` if any part is unreadable.
    pub fn read(&mut self, start: u64, end: u64) -> Option<Vec<u8>> {
        if self.unreadable.within(start, end).next().is_some() {
            return None;
        }
        let mut bytes = self.cache[start as usize..end as usize].to_vec();
        // Files are only appended to: before a range was written it held zeros.
        for (from, to) in self.stale.within(start, end) {
            bytes[(from - start) as usize..(to - start) as usize].fill(0);
        }
        self.stale.remove(start, end);
        Some(bytes)
    }

    /// Called when the process dies. The kernel may evict pages that a failed sync marked clean;
    /// reads then return the durable bytes.
    pub fn evict_lost(&mut self, rng: &mut SimRng) {
        if !self.lost.is_empty() && !chance(rng, 500) {
            self.revert();
        }
    }

    /// Reverts the cache to the durable bytes wherever a sync failed.
    fn revert(&mut self) {
        for (start, end) in std::mem::take(&mut self.lost).iter() {
            for at in start as usize..end as usize {
                self.cache[at] = self.durable.get(at).copied().unwrap_or(0);
            }
        }
    }

    /// Truncates the cached file to `len` bytes, which must not exceed its length.
    pub fn truncate(&mut self, len: u64) {
        assert!(
            len <= self.len(),
            "truncating to {len} would grow a file of {} bytes",
            self.len()
        );
        if len == self.len() {
            return;
        }
        self.dirty.remove(len, u64::MAX);
        self.lost.remove(len, u64::MAX);
        self.unreadable.remove(len, u64::MAX);
        self.stale.remove(len, u64::MAX);
        self.cache.truncate(len as usize);
        self.low_len = self.low_len.min(len);
        self.version += 1;
    }

    /// Captures what a sync called now must make durable.
    pub fn ticket(&self) -> SyncTicket {
        SyncTicket {
            dirty: self.dirty.clone(),
            len: self.len(),
            version: self.version,
        }
    }

    /// Completes a successful sync: everything in `ticket` becomes durable.
    pub fn synced(&mut self, ticket: &SyncTicket) {
        for (start, end) in ticket.dirty.iter() {
            self.write_back(start, end);
        }
        self.persist_len(ticket.len, ticket.version);
    }

    /// Completes a failed sync: the cache keeps the new bytes and marks them clean, while the disk
    /// keeps the old ones. With `reverts`, the cache also returns to the old bytes. The new length
    /// becomes durable at random.
    pub fn sync_failed(&mut self, ticket: &SyncTicket, reverts: bool, rng: &mut SimRng) {
        for (start, end) in ticket.dirty.iter() {
            self.dirty.remove(start, end);
            self.lost.add(start, end.min(self.len()));
        }
        if reverts {
            self.revert();
        }
        if chance(rng, 500) {
            self.persist_len(ticket.len, ticket.version);
        }
    }

    /// Simulates background write-back of some dirty units.
    pub fn write_back_some(&mut self, tear: Tear, rng: &mut SimRng) {
        let ranges: Vec<(u64, u64)> = self.dirty.iter().collect();
        let Some(last) = ranges.len().checked_sub(1) else {
            return;
        };
        let (start, end) = ranges[between(rng, 0, last as u64) as usize];
        let from = between(rng, start, end - 1) / tear.unit * tear.unit;
        let to = from + tear.unit * between(rng, 1, 8);
        let (from, to) = (from.max(start), to.min(end));
        self.write_back(from, to);
        if self.low_len >= self.durable_len && self.durable_len < to && chance(rng, 500) {
            self.durable_len = to;
            self.low_len = to;
        }
    }

    /// Makes the cached bytes in `[start, end)` durable.
    fn write_back(&mut self, start: u64, end: u64) {
        let end = end.min(self.len());
        if start >= end {
            return;
        }
        let (from, to) = (start as usize, end as usize);
        if self.durable.len() < to {
            self.durable.resize(to, 0);
        }
        self.durable[from..to].copy_from_slice(&self.cache[from..to]);
        self.dirty.remove(start, end);
    }

    /// Makes the length of change `version` durable, unless a later length already is.
    fn persist_len(&mut self, len: u64, version: u64) {
        if version <= self.durable_version {
            return;
        }
        self.durable_version = version;
        self.durable_len = len;
        self.low_len = len.min(self.len());
        let kept = len.max(self.len()) as usize;
        self.durable.truncate(kept);
    }

    /// Simulates a power loss: each unsynced unit survives at random. Returns whether anything was
    /// lost.
    pub fn lose_power(&mut self, tear: Tear, rng: &mut SimRng) -> bool {
        let keep = tear.keep_percent * 10;
        let mut lost = false;
        let dirty = std::mem::take(&mut self.dirty);
        for (start, end) in dirty.iter() {
            let mut at = start;
            while at < end {
                let unit_end = ((at / tear.unit + 1) * tear.unit).min(end);
                if chance(rng, keep) {
                    self.write_back(at, unit_end);
                } else {
                    lost = true;
                }
                at = unit_end;
            }
        }
        let mut len = self.durable_len;
        if self.version > self.durable_version {
            let (low, high) = (
                self.low_len.min(self.durable_len),
                self.len().max(self.durable_len),
            );
            len = match between(rng, 0, 3) {
                0 => between(rng, low, high),
                _ if chance(rng, keep) => self.len(),
                _ => self.durable_len,
            };
            lost |= len != self.len();
        }
        self.durable.resize(len as usize, 0);
        self.reload_cache();
        lost
    }

    /// Reloads the page cache from the durable state.
    fn reload_cache(&mut self) {
        self.cache = self.durable.clone();
        self.durable_len = self.cache.len() as u64;
        self.low_len = self.durable_len;
        self.durable_version = self.version;
        self.dirty = Ranges::default();
        self.lost = Ranges::default();
        self.stale = Ranges::default();
        self.views.clear();
        self.open = 0;
    }

    /// Flips one bit, both in the page cache and on disk.
    pub fn flip(&mut self, position: u64, bit: u8) {
        let at = position as usize;
        for bytes in [&mut self.cache, &mut self.durable] {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << (bit % 8);
            }
        }
    }

    /// Overwrites bytes, both in the page cache and on disk. Returns whether `bytes` fit.
    pub fn overwrite(&mut self, position: u64, bytes: &[u8]) -> bool {
        let range = position as usize..position as usize + bytes.len();
        let fits = self.durable.len() >= range.end && self.cache.len() >= range.end;
        if fits {
            self.cache[range.clone()].copy_from_slice(bytes);
            self.durable[range].copy_from_slice(bytes);
        }
        fits
    }

    /// Whether the file has no unsynced changes.
    pub fn is_clean(&self) -> bool {
        self.dirty.is_empty() && self.version == self.durable_version
    }
}
