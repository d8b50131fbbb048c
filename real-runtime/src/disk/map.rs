//! One read-only memory map of a file, with room for the file to grow.
//!
//! The map extends past the end of the file. Touching a page there would raise SIGBUS, and bytes
//! above the committed length may still change. References are therefore created only for the
//! requested range, which is below the committed length and immutable: the log is append-only and
//! never truncates bytes that a view covers.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::ops::{Deref, Range};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_runtime::Lock;
use memmap2::{MmapOptions, MmapRaw, UncheckedAdvice};

use super::descriptor::Descriptor;
use super::files::Inode;
use super::unmapper;
use crate::os::{self, page_bytes};

/// The minimum map size for a growing file. Untouched pages cost only address space.
const GROWING_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// Pages that one call of `mincore` reports on.
const RESIDENT_PAGES: usize = 512;

/// How long a range counts as cached after a check. One response reads each of its bytes in four calls.
const RESIDENT_TIME: Duration = Duration::from_millis(10);

/// A map through which less was read costs little to keep, and little to remove.
const LARGE_BYTES_MIN: u64 = 1024 * 1024;

/// Pages are removed in steps of this size, because other threads cannot map or unmap memory during one.
const UNMAP_STEP_BYTES: usize = 16 * 1024 * 1024;

/// A map of a prefix of a file. Clones share it.
#[derive(Clone)]
pub(super) struct Map {
    raw: Arc<Mapping>,
    prefers_huge_pages: Arc<AtomicBool>,
}

impl Map {
    /// Maps `file`, whose committed length is `len`, with room to grow unless it is `sealed`.
    pub(super) fn new(file: &File, len: u64, sealed: bool) -> io::Result<Self> {
        let bytes = if sealed {
            len
        } else {
            len.saturating_mul(2).max(GROWING_BYTES_MIN)
        };
        let bytes = usize::try_from(bytes).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let raw = MmapOptions::new().len(bytes).map_raw_read_only(file)?;
        Ok(Self {
            raw: Arc::new(Mapping::new(raw, file)?),
            prefers_huge_pages: Arc::default(),
        })
    }

    /// The size of the map in bytes.
    pub(super) fn capacity(&self) -> u64 {
        self.raw.len() as u64
    }

    /// Returns the bytes `[start, start + len)`. The result keeps the map alive.
    ///
    /// The caller has checked that the range is below the committed length.
    pub(super) fn view(&self, start: u64, len: usize) -> Bytes {
        self.raw.count_read(len);
        Bytes::from_owner(View {
            raw: Arc::clone(&self.raw),
            start: self.checked(start, len),
            len,
        })
    }

    /// Whether all pages of `[start, start + len)` are in the page cache. Also returns true if
    /// `mincore` fails: a view then blocks on the device, as it would without this check.
    pub(super) fn is_resident(&self, start: u64, len: usize) -> bool {
        let start = self.checked(start, len);
        if let Some((range, at)) = &*self.raw.resident.lock()
            && range.start <= start
            && start + len <= range.end
            && at.elapsed() < RESIDENT_TIME
        {
            return true;
        }
        let is_resident = self.mincore(start, len);
        // The probe for readahead must not displace the range that is being read.
        if is_resident && len > page_bytes() {
            *self.raw.resident.lock() = Some((start..start + len, Instant::now()));
        }
        is_resident
    }

    fn mincore(&self, start: usize, len: usize) -> bool {
        let page_bytes = page_bytes();
        let first = start / page_bytes;
        let pages = (start + len).div_ceil(page_bytes) - first;
        let mut states = [0; RESIDENT_PAGES];
        (first..first + pages).step_by(RESIDENT_PAGES).all(|page| {
            let count = (first + pages - page).min(RESIDENT_PAGES);
            let place = self.raw.as_ptr().wrapping_add(page * page_bytes);
            // SAFETY: the pages belong to the live map, and `states` has an entry for each.
            let reported = unsafe {
                libc::mincore(
                    place.cast_mut().cast(),
                    count * page_bytes,
                    states.as_mut_ptr(),
                )
            };
            reported != 0 || states[..count].iter().all(|state| state & 1 == 1)
        })
    }

    /// Waits until all pages of `[start, start + len)` are in the page cache.
    ///
    /// The caller has checked that the range is below the committed length.
    pub(super) fn populate(
        &self,
        file: &Arc<Descriptor>,
        start: u64,
        len: usize,
    ) -> io::Result<()> {
        let start = self.checked(start, len);
        self.raw.count_read(len);
        os::populate(&self.raw, start..start + len, || file.get())
    }

    /// Whether much was read through this map, but little since the last call.
    pub(super) fn is_idle(&self) -> bool {
        let read_len = self.raw.read_len.load(Ordering::Relaxed);
        let before = self.raw.checked_len.swap(read_len, Ordering::Relaxed);
        read_len >= LARGE_BYTES_MIN && read_len - before < LARGE_BYTES_MIN
    }

    /// Makes page faults in this map read whole huge pages. Best effort.
    pub(super) fn prefer_huge_pages(&self) {
        if !self.prefers_huge_pages.swap(true, Ordering::Relaxed) {
            os::prefer_huge_pages(&self.raw);
        }
    }

    /// Whether [`Map::prefer_huge_pages`] was called.
    pub(super) fn prefers_huge_pages(&self) -> bool {
        self.prefers_huge_pages.load(Ordering::Relaxed)
    }

    /// Converts `start` to an index into the map, asserting that `len` bytes follow it.
    fn checked(&self, start: u64, len: usize) -> usize {
        let start = usize::try_from(start).expect("a position below the map's end");
        let end = start.checked_add(len).expect("a range below the map's end");
        assert!(
            end <= self.raw.len(),
            "range end {end} is past the map's {}",
            self.raw.len()
        );
        start
    }
}

/// The file and the address of every map of this process.
static MAPPED: Lock<BTreeSet<(Inode, usize)>> = Lock::new(BTreeSet::new());

/// Whether this process has a map of the file, or a view. On overlayfs the kernel does not tell.
pub(super) fn is_mapped(inode: Inode) -> bool {
    MAPPED
        .lock()
        .range((inode, 0)..=(inode, usize::MAX))
        .next()
        .is_some()
}

/// A range of addresses that is listed in [`MAPPED`]. Dropping it unmaps it.
pub(super) struct Region {
    raw: MmapRaw,
    inode: Inode,
}

impl Region {
    /// Unmaps it without holding the lock of the address space for long.
    pub(super) fn unmap_in_steps(self) {
        for at in (0..self.raw.len()).step_by(UNMAP_STEP_BYTES) {
            let len = UNMAP_STEP_BYTES.min(self.raw.len() - at);
            // SAFETY: no view of the region is left, and a read-only map has no changes to lose.
            let _ = unsafe {
                self.raw
                    .unchecked_advise_range(UncheckedAdvice::DontNeed, at, len)
            };
        }
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        MAPPED
            .lock()
            .remove(&(self.inode, self.raw.as_ptr().addr()));
    }
}

/// What the clones and the views of a [`Map`] share.
struct Mapping {
    /// `None` only while it is dropped.
    region: Option<Region>,
    /// The last range that was found in the page cache, and when.
    resident: Lock<Option<(Range<usize>, Instant)>>,
    /// The bytes read so far, and at the last [`Map::is_idle`]. A read counts as at least a page.
    read_len: AtomicU64,
    checked_len: AtomicU64,
}

impl Mapping {
    fn new(raw: MmapRaw, file: &File) -> io::Result<Self> {
        let facts = file.metadata()?;
        let inode = (facts.dev(), facts.ino());
        MAPPED.lock().insert((inode, raw.as_ptr().addr()));
        Ok(Self {
            region: Some(Region { raw, inode }),
            resident: Lock::default(),
            read_len: AtomicU64::new(0),
            checked_len: AtomicU64::new(0),
        })
    }

    fn count_read(&self, len: usize) {
        let len = len.max(4096) as u64;
        if self.read_len.fetch_add(len, Ordering::Relaxed) + len >= LARGE_BYTES_MIN {
            unmapper::start();
        }
    }
}

impl Deref for Mapping {
    type Target = MmapRaw;

    fn deref(&self) -> &MmapRaw {
        &self.region.as_ref().expect("it is not dropped").raw
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        let is_large = *self.read_len.get_mut() >= LARGE_BYTES_MIN;
        if let Some(region) = self.region.take_if(|_| is_large) {
            unmapper::unmap(region);
        }
    }
}

struct View {
    raw: Arc<Mapping>,
    start: usize,
    len: usize,
}

impl AsRef<[u8]> for View {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: `Map::view` checked that the range lies inside the map, and its caller that it
        // lies below the committed length of the file, so the pages exist. These bytes do not
        // change while the view lives: files are appended only, and `File::truncate` demands that
        // no view covers what it removes. The map lives as long as `self.raw`.
        unsafe { std::slice::from_raw_parts(self.raw.as_ptr().add(self.start), self.len) }
    }
}
