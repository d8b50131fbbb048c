//! The broker's allocator: that of the C library, without `posix_memalign` for large blocks.
//!
//! For an aligned block, glibc looks for a free chunk of its size plus the alignment, and splits off
//! the excess. Once a long-lived allocation has taken that excess, the freed block is too small for
//! the next such request, and the heap grows instead (glibc bug 14581). Each gzip batch allocates
//! an aligned block of at least 46 KiB.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr;

/// The alignment of the blocks of `malloc`.
const MALLOC_ALIGN: usize = 16;
/// Smaller gaps are soon filled by other allocations.
const PADDED_BYTES_MIN: usize = 4096;

/// A global allocator that aligns large blocks itself, so that freed ones can be reused.
#[derive(Debug)]
pub struct Allocator;

/// The layout of the block that contains one of `layout`, if that needs padding.
#[inline]
fn padded(layout: Layout) -> Option<Layout> {
    if layout.align() <= MALLOC_ALIGN || layout.size() < PADDED_BYTES_MIN {
        return None;
    }
    Layout::from_size_align(layout.size() + layout.align(), MALLOC_ALIGN).ok()
}

/// Gets a block from `allocate`. A padded one is preceded by the pointer that must be freed.
///
/// # Safety
/// `allocate` must return null, or a new block of the layout that it is given.
#[inline]
unsafe fn aligned(layout: Layout, allocate: impl FnOnce(Layout) -> *mut u8) -> *mut u8 {
    let Some(outer) = padded(layout) else {
        return allocate(layout);
    };
    let start = allocate(outer);
    if start.is_null() {
        return start;
    }
    // SAFETY: the padding has between `MALLOC_ALIGN` and `layout.align()` bytes. So a pointer fits
    // before the block, and the block ends within `outer`.
    unsafe {
        let block = start.add(layout.align() - start.addr() % layout.align());
        block.cast::<*mut u8>().sub(1).write_unaligned(start);
        block
    }
}

// SAFETY: all memory comes from `System`. Whether a block is padded depends only on its layout, so
// it is returned with the pointer and the layout of its allocation.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller guarantees that the size is not zero.
        unsafe { aligned(layout, |it| System.alloc(it)) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        unsafe { aligned(layout, |it| System.alloc_zeroed(it)) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: `aligned` has returned `block` for this layout.
        unsafe {
            match padded(layout) {
                Some(outer) => {
                    System.dealloc(block.cast::<*mut u8>().sub(1).read_unaligned(), outer);
                }
                None => System.dealloc(block, layout),
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that `block` has `layout`, and that `size` is valid for its
        // alignment.
        unsafe {
            if layout.align() <= MALLOC_ALIGN {
                return System.realloc(block, layout, size);
            }
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_keeps_its_alignment_and_content_when_it_is_resized() {
        let sizes = [1, PADDED_BYTES_MIN - 1, PADDED_BYTES_MIN, 1 << 20];
        for align in [1, 16, 32, 64, 4096] {
            for (from, to) in sizes.iter().flat_map(|from| sizes.map(|to| (*from, to))) {
                let layout = |size| Layout::from_size_align(size, align).unwrap();
                // SAFETY: each block is used within its size, and freed with its layout.
                unsafe {
                    let block = Allocator.alloc_zeroed(layout(from));
                    assert_eq!(block.addr() % align, 0);
                    assert_eq!(std::slice::from_raw_parts(block, from), vec![0; from]);
                    block.write_bytes(7, from);
                    let block = Allocator.realloc(block, layout(from), to);
                    let kept = from.min(to);
                    assert_eq!(block.addr() % align, 0);
                    assert_eq!(std::slice::from_raw_parts(block, kept), vec![7; kept]);
                    block.write_bytes(8, to);
                    Allocator.dealloc(block, layout(to));
                }
            }
        }
    }
}
