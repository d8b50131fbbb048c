//! A global allocator that measures each thread's peak, to bound what a decoder allocates.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// Runs `step`, and panics if it held more than `bytes_max` additional bytes. Calls may be nested.
#[track_caller]
pub(crate) fn at_most<T>(bytes_max: usize, step: impl FnOnce() -> T) -> T {
    let before = LIVE.get();
    let outer_peak = PEAK.replace(before);
    let result = step();
    let used = PEAK.replace(PEAK.get().max(outer_peak)) - before;
    assert!(
        used <= bytes_max,
        "allocated {used} bytes, more than {bytes_max}"
    );
    result
}

thread_local! {
    static LIVE: Cell<usize> = const { Cell::new(0) };
    static PEAK: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn count(layout: Layout) -> Layout {
    LIVE.set(LIVE.get().saturating_add(layout.size()));
    PEAK.set(PEAK.get().max(LIVE.get()));
    layout
}

// SAFETY: every call is passed to the system allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract is the system allocator's.
        unsafe { System.alloc(count(layout)) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract is the system allocator's.
        unsafe { System.alloc_zeroed(count(layout)) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        LIVE.set(LIVE.get().saturating_sub(layout.size()));
        // SAFETY: the caller's contract is the system allocator's.
        unsafe { System.dealloc(pointer, layout) }
    }
}
