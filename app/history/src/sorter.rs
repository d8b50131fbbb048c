//! Sorts the records of many pages in bounded memory. There is no I/O here.
//!
//! Pages are loaded in the order of their lowest keys, and a record is released once no page that is
//! still to be loaded can have a lower one. If the pages that overlap in time exceed the memory, the later
//! half of their records is dropped, and those pages are loaded again.

use std::collections::BTreeSet;

use highwater_protocol_admin::history::{HistoryEntry, HistoryRange};

/// Records are sorted at least this many bytes at a time.
const ROUND_BYTES_MIN: usize = 1 << 20;

/// The order of the result: by timestamp, then by partition, then by offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    timestamp: i64,
    /// The pages of a partition are consecutive.
    page: u32,
    offset: u64,
}

struct Page {
    range: HistoryRange,
    /// Its records from this key on are still to be loaded.
    floor: Option<Key>,
}

/// A record in [`Sorter::bytes`].
#[derive(Clone, Copy)]
struct Slot {
    key: Key,
    start: usize,
    len: usize,
}

/// A page is not a sequence of entries.
#[derive(Debug)]
pub(crate) struct Malformed;

/// Invariant: `pending` has the floors of `pages`, and every released record is below all of them.
#[derive(Default)]
pub(crate) struct Sorter {
    pages: Vec<Page>,
    pending: BTreeSet<Key>,
    slots: Vec<Slot>,
    bytes: Vec<u8>,
    bytes_max: usize,
    /// The size at which the next release is worth its sort.
    due_len: usize,
    last_released: Option<Key>,
}

impl Sorter {
    /// It holds about `bytes_max` bytes of records, and one more page.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    fn len(&self) -> usize {
        self.bytes.len() + size_of_val(&self.slots[..])
    }

    /// Whether the next page should come with its records, which saves reading it twice.
    pub(crate) fn has_room(&self) -> bool {
        self.len() < self.bytes_max / 2
    }

    /// Adds a page whose lowest timestamp is `lowest_ms`, with its `entries` if it has them. All pages are
    /// added before the first release, in the order of partitions and offsets.
    pub(crate) fn add(
        &mut self,
        range: HistoryRange,
        lowest_ms: i64,
        entries: &[u8],
    ) -> Result<(), Malformed> {
        assert_eq!(self.last_released, None, "a page is added after a release");
        let floor = Key {
            timestamp: lowest_ms,
            page: self.pages.len() as u32,
            offset: 0,
        };
        self.pages.push(Page {
            range,
            floor: Some(floor),
        });
        self.pending.insert(floor);
        if entries.is_empty() {
            return Ok(());
        }
        self.load_page(floor, entries)
    }

    /// The page to load next.
    pub(crate) fn wanted(&self) -> Option<HistoryRange> {
        self.pending.first().map(|floor| self.range_of(floor))
    }

    fn range_of(&self, key: &Key) -> HistoryRange {
        self.pages[key.page as usize].range
    }

    /// The pages that are still to be loaded, in the order in which they are wanted. Between them, pages
    /// whose records were dropped may be wanted again.
    pub(crate) fn pending(&self) -> Vec<HistoryRange> {
        Vec::from_iter(self.pending.iter().map(|floor| self.range_of(floor)))
    }

    /// The number of pages that are still to be loaded, and of all.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.pending.len(), self.pages.len())
    }

    /// Takes all `entries` of [`Sorter::wanted`].
    pub(crate) fn load(&mut self, entries: &[u8]) -> Result<(), Malformed> {
        self.load_page(*self.pending.first().expect("a page is wanted"), entries)
    }

    fn load_page(&mut self, floor: Key, entries: &[u8]) -> Result<(), Malformed> {
        self.pending.remove(&floor);
        self.pages[floor.page as usize].floor = None;
        let (mut rest, mut start) = (entries, self.bytes.len());
        self.bytes.extend_from_slice(entries);
        while !rest.is_empty() {
            let entry = HistoryEntry::take(&mut rest).ok_or(Malformed)?;
            let key = Key {
                timestamp: entry.timestamp,
                page: floor.page,
                offset: entry.offset.0,
            };
            let len = entry.encoded_len();
            if key >= floor {
                self.slots.push(Slot { key, start, len });
            }
            start += len;
        }
        Ok(())
    }

    /// Passes the records that are next in order to `visit`, with their partition numbers. While few are
    /// loaded and more are wanted, it passes none.
    pub(crate) fn release<E>(
        &mut self,
        visit: &mut dyn FnMut(u32, HistoryEntry<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let bound = self.pending.first().copied();
        if bound.is_some() && self.len() < self.due_len {
            return Ok(());
        }
        self.slots.sort_by_key(|slot| slot.key);
        let is_next = |slot: &Slot| bound.is_none_or(|bound| slot.key < bound);
        let count = self.slots.partition_point(is_next);
        for Slot { key, start, .. } in &self.slots[..count] {
            let last = self.last_released.replace(*key);
            assert!(last < Some(*key), "{key:?} is released after {last:?}");
            let entry =
                HistoryEntry::take(&mut &self.bytes[*start..]).expect("it was taken before");
            visit(self.range_of(key).partition.partition, entry)?;
        }
        self.slots.drain(..count);
        self.shrink();
        self.due_len = (2 * self.len()).max(ROUND_BYTES_MIN).min(self.bytes_max);
        Ok(())
    }

    /// Frees the bytes of released records, and drops the latest ones if too many remain.
    fn shrink(&mut self) {
        let cost = |slot: &Slot| slot.len + size_of::<Slot>();
        if self.slots.iter().map(cost).sum::<usize>() > self.bytes_max / 4 * 3 {
            let mut kept_len = 0;
            let kept = self.slots.iter().take_while(|slot| {
                kept_len += cost(slot);
                kept_len <= self.bytes_max / 2
            });
            let kept_count = kept.count().max(1);
            for Slot { key, .. } in self.slots.drain(kept_count..) {
                let floor = &mut self.pages[key.page as usize].floor;
                if floor.is_none_or(|floor| key < floor) {
                    floor.replace(key).map(|old| self.pending.remove(&old));
                    self.pending.insert(key);
                }
            }
        }
        let mut bytes = Vec::with_capacity(self.slots.iter().map(|slot| slot.len).sum());
        for slot in &mut self.slots {
            let start = std::mem::replace(&mut slot.start, bytes.len());
            bytes.extend_from_slice(&self.bytes[start..start + slot.len]);
        }
        self.bytes = bytes;
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::{Offset, TopicId, TopicIdPartition};

    use super::*;

    const PAGE_RECORDS: u64 = 20;

    fn entries(range: HistoryRange, time: &dyn Fn(u32, u64) -> i64) -> Vec<u8> {
        let mut out = Vec::new();
        for offset in range.from.0..range.end.0 {
            let entry = HistoryEntry {
                offset: Offset(offset),
                timestamp: time(range.partition.partition, offset),
                name: None,
                value: Some(b"0123456789"),
                headers: &[],
            };
            entry.put(&mut out);
        }
        out
    }

    /// Sorts three partitions of 2,000 records in 16 KiB. Returns how many pages were loaded.
    fn sort(time: &dyn Fn(u32, u64) -> i64) -> usize {
        let (mut sorter, mut expected) = (Sorter::new(16 << 10), Vec::new());
        for partition in 0..3 {
            expected.extend((0..2_000).map(|offset| (time(partition, offset), partition, offset)));
            for from in (0..2_000).step_by(PAGE_RECORDS as usize) {
                let range = HistoryRange {
                    partition: TopicIdPartition::new(TopicId([1; 16]), partition),
                    from: Offset(from),
                    end: Offset(from + PAGE_RECORDS),
                    planned_end: Offset(2_000),
                };
                let times = (from..range.end.0).map(|offset| time(partition, offset));
                let bytes = sorter.has_room().then(|| entries(range, time));
                let bytes = bytes.unwrap_or_default();
                sorter.add(range, times.min().unwrap(), &bytes).unwrap();
            }
        }
        let (mut sorted, mut load_count) = (Vec::new(), 0);
        loop {
            let mut visit = |partition, entry: HistoryEntry<'_>| {
                sorted.push((entry.timestamp, partition, entry.offset.0));
                Ok::<_, ()>(())
            };
            sorter.release(&mut visit).unwrap();
            let Some(range) = sorter.wanted() else { break };
            sorter.load(&entries(range, time)).unwrap();
            load_count += 1;
            assert!(sorter.len() < 20 << 10, "it holds {} bytes", sorter.len());
        }
        expected.sort_unstable();
        assert_eq!(sorted, expected);
        load_count
    }

    #[test]
    fn pages_in_any_order_are_loaded_once_unless_many_overlap() {
        let backlog = |offset| match offset {
            1_500..1_700 => offset - 1_400,
            _ => offset,
        };
        assert!(sort(&|_, offset| offset as i64) <= 300);
        assert!(sort(&|_, _| 5) <= 300);
        assert!(sort(&|_, offset| -(offset as i64)) <= 310);
        assert!(sort(&|_, offset| backlog(offset as i64)) <= 300);
    }

    #[test]
    fn random_timestamps_are_sorted_within_the_memory() {
        let random = |partition: u32, offset: u64| {
            ((offset + 7 * u64::from(partition)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 52) as i64
        };
        assert!(sort(&random) > 300);
    }
}
