//! Writes appended data to the device early and evenly, so that an fsync finds little to write.
//!
//! A commit of the journal waits for all writes in the device's queue, so that queue is kept short.
//! One thread works in rounds: it submits what was appended during the last round, and waits for it.
//! Producers that wait for their commits thus get rounds of about the size of a commit (ADR 31).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};

use highwater_runtime::Lock;

use super::descriptor::Descriptor;
use crate::blocking::Blocking;
use crate::os::page_bytes;

/// A file is written back whenever it has grown by this much.
const STEP_BYTES: u64 = 256 << 10;

/// A file that grows by less than this between two fsyncs is left to them. Under a load on many
/// partitions, one write then replaces several.
const SLOW_GROWTH_BYTES: u64 = 1 << 20;

/// Steps end where the delayed writes of a log end, so that none splits a large folio.
const STEP_ALIGNMENT: u64 = 64 << 10;

/// A round has at most this many bytes, or a quarter of the backlog. A device that needs a deeper
/// queue to keep up thus gets it.
const ROUND_BYTES: u64 = 2 << 20;

/// A range of a file. A file that nothing else uses any more needs no writeback.
type Write = (Weak<Descriptor>, Range<u64>);

/// The writeback thread of one data directory. It makes nothing durable.
pub(super) struct Writeback {
    thread: Blocking,
    backlog: Arc<Lock<Backlog>>,
}

/// How far one file is written back. The values are only hints.
pub(super) struct Progress {
    /// The end of the bytes that a step or an fsync has covered.
    clean_end: AtomicU64,
    /// The length at the last fsync.
    synced_len: AtomicU64,
    /// Whether the file had grown by [`SLOW_GROWTH_BYTES`] at that fsync.
    was_growing_fast: AtomicBool,
}

impl Progress {
    pub(super) fn new(len: u64) -> Self {
        Self {
            clean_end: AtomicU64::new(len),
            synced_len: AtomicU64::new(len),
            was_growing_fast: AtomicBool::new(false),
        }
    }

    pub(super) fn on_sync(&self, len: u64) {
        self.was_growing_fast.store(self.has_grown(len), Relaxed);
        self.synced_len.store(len, Relaxed);
        self.clean_end.store(len, Relaxed);
    }

    /// Leaves all appends to the next fsync.
    pub(super) fn skip_until_sync(&self) {
        self.clean_end.store(u64::MAX / 2, Relaxed);
    }

    fn has_grown(&self, len: u64) -> bool {
        len >= self.synced_len.load(Relaxed) + SLOW_GROWTH_BYTES
    }

    /// Takes the steps that are due in a file that has grown to `len`.
    fn take_steps(&self, file_id: u64, len: u64) -> Option<Range<u64>> {
        if !self.was_growing_fast.load(Relaxed) && !self.has_grown(len) {
            return None;
        }
        let range = completed_steps(file_id, self.clean_end.load(Relaxed)..len)?;
        self.clean_end.store(range.end, Relaxed);
        Some(range)
    }
}

/// The ranges that have not been submitted, oldest first.
#[derive(Default)]
struct Backlog {
    writes: VecDeque<Write>,
    bytes: u64,
    is_running: bool,
}

impl Writeback {
    /// Creates the queue. No thread is spawned yet.
    pub(super) fn new() -> Self {
        Self {
            thread: Blocking::named("wb", 1),
            backlog: Arc::default(),
        }
    }

    /// Queues the steps that are due in `file`, which has grown to `len`.
    pub(super) fn on_append(&self, file: &Arc<Descriptor>, progress: &Progress, len: u64) {
        let Some(range) = progress.take_steps(file.id(), len) else {
            return;
        };
        let mut backlog = self.backlog.lock();
        backlog.bytes += range.end - range.start;
        backlog.writes.push_back((Arc::downgrade(file), range));
        if !backlog.is_running {
            drop(backlog);
            let backlog = Arc::clone(&self.backlog);
            drop(self.thread.run(move || run(&backlog)));
        }
    }
}

/// The steps of each file begin at other positions. Otherwise partitions that grow at the same rate
/// would all be due at once.
fn completed_steps(file_id: u64, dirty: Range<u64>) -> Option<Range<u64>> {
    let shift = file_id * 7 * STEP_ALIGNMENT.max(page_bytes() as u64) % STEP_BYTES;
    let end = dirty.end.saturating_sub((dirty.end + shift) % STEP_BYTES);
    (end >= dirty.start + STEP_BYTES).then_some(dirty.start..end)
}

fn run(backlog: &Lock<Backlog>) {
    loop {
        let round = backlog.lock().next_round();
        if round.is_empty() {
            return;
        }
        for step in [Descriptor::start_writeback, Descriptor::await_writeback] {
            for (file, range) in &round {
                if let Some(file) = file.upgrade() {
                    step(&file, range.clone());
                }
            }
        }
    }
}

impl Backlog {
    /// Takes the oldest ranges, and merges those that are adjacent.
    fn next_round(&mut self) -> Vec<Write> {
        let left = self.bytes.saturating_sub(ROUND_BYTES.max(self.bytes / 4));
        let mut round = Vec::new();
        while self.bytes > left {
            let (file, range) = self.writes.pop_front().expect("it has bytes");
            self.bytes -= range.end - range.start;
            round.push((file, range));
        }
        round.sort_by_key(|(file, _)| file.as_ptr());
        round.dedup_by(|(file, range), (earlier_file, earlier)| {
            let is_adjacent = file.ptr_eq(earlier_file) && earlier.end == range.start;
            if is_adjacent {
                earlier.end = range.end;
            }
            is_adjacent
        });
        self.is_running = !round.is_empty();
        round
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_due_only_if_no_fsync_has_covered_a_part_of_it() {
        assert_eq!(completed_steps(0, 0..STEP_BYTES + 9), Some(0..STEP_BYTES));
        assert_eq!(completed_steps(0, 5..STEP_BYTES + 9), None);
        assert_eq!(
            completed_steps(0, 5..2 * STEP_BYTES),
            Some(5..2 * STEP_BYTES)
        );
    }

    #[test]
    fn only_a_file_that_grows_fast_is_written_back_before_its_fsync() {
        let (progress, fast) = (Progress::new(0), SLOW_GROWTH_BYTES);
        assert_eq!(progress.take_steps(0, fast - 1), None);
        assert_eq!(progress.take_steps(0, fast), Some(0..fast));
        progress.on_sync(fast);
        let end = fast + STEP_BYTES;
        assert_eq!(progress.take_steps(0, end), Some(fast..end));
        progress.on_sync(end);
        assert_eq!(progress.take_steps(0, end + STEP_BYTES), None);
    }

    #[test]
    fn files_of_the_same_length_have_different_steps() {
        let dirty = 0..4 * STEP_BYTES;
        assert_ne!(completed_steps(1, dirty.clone()), completed_steps(2, dirty));
    }

    #[test]
    fn a_round_merges_adjacent_steps_and_grows_only_with_a_large_backlog() {
        for (bytes, expected) in [
            (STEP_BYTES, STEP_BYTES),
            (3 * ROUND_BYTES, ROUND_BYTES),
            (8 * ROUND_BYTES, 2 * ROUND_BYTES),
        ] {
            let starts = (0..bytes).step_by(STEP_BYTES as usize);
            let writes = starts
                .map(|at| (Weak::new(), at..at + STEP_BYTES))
                .collect();
            let round = Backlog {
                writes,
                bytes,
                is_running: false,
            }
            .next_round();
            assert_eq!((round.len(), &round[0].1), (1, &(0..expected)));
        }
    }
}
