//! Very large blocks come from the system's allocator, which maps each of them by itself.
//!
//! mimalloc keeps the space of a freed block for later ones, and a larger block needs new space. So the
//! copies of a large write would add up, also for a limit on the size of the process's data.

use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::c_void;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{ptr, thread};

use mimalloc::MiMalloc;

/// Smaller blocks are too frequent for a system call each.
const LARGE_BYTES_MIN: usize = 6 << 20;
/// mimalloc keeps blocks of these sizes in pages of 4 MiB, each for one size and one thread. A limit on the
/// process's data counts the whole pages, so a few such blocks in each of 40 threads can use it up.
const SPARSE_BYTES: RangeInclusive<usize> = 80 << 10..=512 << 10;
/// Before a block of this size is allocated, mimalloc returns what is free.
const HUGE_BYTES_MIN: usize = 24 << 20;
/// A failed allocation ends the node. Another thread may be about to free memory, or to return it.
const ATTEMPTS_MAX: usize = 16;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(20);

static MAPS_SPARSE: AtomicBool = AtomicBool::new(false);

unsafe extern "C" {
    fn mi_is_in_heap_region(block: *const c_void) -> bool;
}

/// Takes the blocks of [`SPARSE_BYTES`] from the system, too.
#[cfg(target_os = "linux")]
pub(super) fn map_sparse_blocks() {
    MAPS_SPARSE.store(true, Ordering::Relaxed);
}

/// Keeps glibc from raising the size from which it maps blocks, which it does when one is freed.
pub(super) fn always_map() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        use std::ffi::c_int;
        const M_MMAP_THRESHOLD: c_int = -3;
        unsafe extern "C" {
            fn mallopt(parameter: c_int, value: c_int) -> c_int;
        }
        // SAFETY: any thread may call it at any time.
        unsafe { mallopt(M_MMAP_THRESHOLD, *SPARSE_BYTES.start() as c_int) };
    }
}

/// Gives each block to the allocator for its size.
pub(super) struct BySize;

#[inline(always)]
fn is_for_system(size: usize) -> bool {
    size >= LARGE_BYTES_MIN || (SPARSE_BYTES.contains(&size) && MAPS_SPARSE.load(Ordering::Relaxed))
}

#[inline(always)]
fn is_of_system(block: *mut u8, layout: Layout) -> bool {
    // SAFETY: it takes any address.
    layout.size() >= *SPARSE_BYTES.start() && !unsafe { mi_is_in_heap_region(block.cast()) }
}

/// Allocates a large block, or one for which mimalloc had no room. If the system has none, mimalloc may.
///
/// # Safety
/// As for [`GlobalAlloc::alloc`].
#[cold]
#[inline(never)]
unsafe fn allocate_rare(layout: Layout, is_zeroed: bool) -> *mut u8 {
    let of_system = || match layout.size() {
        size if !is_for_system(size) => ptr::null_mut(),
        _ if is_zeroed => unsafe { System.alloc_zeroed(layout) },
        _ => unsafe { System.alloc(layout) },
    };
    let mut block = if layout.size() < HUGE_BYTES_MIN { of_system() } else { ptr::null_mut() };
    for attempt in 0..ATTEMPTS_MAX {
        if !block.is_null() {
            break;
        }
        if attempt > 0 {
            thread::sleep(ATTEMPT_PAUSE);
        }
        // SAFETY: any thread may call it at any time.
        unsafe { super::mi_collect(true) };
        block = match of_system() {
            block if !block.is_null() => block,
            _ if is_zeroed => unsafe { MiMalloc.alloc_zeroed(layout) },
            _ => unsafe { MiMalloc.alloc(layout) },
        };
    }
    block
}

// SAFETY: each block returns to the allocator that it came from. The system's has no small ones.
unsafe impl GlobalAlloc for BySize {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let block = if is_for_system(layout.size()) { ptr::null_mut() } else { unsafe { MiMalloc.alloc(layout) } };
        if block.is_null() { unsafe { allocate_rare(layout, false) } } else { block }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let block =
            if is_for_system(layout.size()) { ptr::null_mut() } else { unsafe { MiMalloc.alloc_zeroed(layout) } };
        if block.is_null() { unsafe { allocate_rare(layout, true) } } else { block }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe {
            if is_of_system(block, layout) { System.dealloc(block, layout) } else { MiMalloc.dealloc(block, layout) }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let resized = match (is_of_system(block, layout), is_for_system(size)) {
            (false, false) => unsafe { MiMalloc.realloc(block, layout, size) },
            (true, true) => unsafe { System.realloc(block, layout, size) },
            _ => ptr::null_mut(),
        };
        if resized.is_null() { unsafe { move_block(self, block, layout, size) } } else { resized }
    }
}

/// Resizes a block by copying it.
///
/// # Safety
/// As for [`GlobalAlloc::realloc`].
unsafe fn move_block(allocator: &BySize, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
    unsafe {
        let moved = allocator.alloc(Layout::from_size_align_unchecked(size, layout.align()));
        if !moved.is_null() {
            ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
            allocator.dealloc(block, layout);
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_keeps_its_bytes_when_it_changes_its_allocator() {
        let mut bytes = vec![7_u8; 1 << 20];
        for (size, is_large) in [(LARGE_BYTES_MIN, true), (3 * LARGE_BYTES_MIN, true), (2 << 20, false)] {
            bytes.resize(size, 7);
            bytes.shrink_to_fit();
            assert_eq!(is_of_system(bytes.as_mut_ptr(), Layout::for_value(&bytes[..])), is_large);
            assert!(bytes == vec![7; size]);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn sparse_blocks_come_from_the_system_and_earlier_ones_stay_valid() {
        let is_mapped = |bytes: &mut Vec<u8>| is_of_system(bytes.as_mut_ptr(), Layout::for_value(&bytes[..]));
        let mut bytes = vec![7_u8; 200 << 10];
        assert!(!is_mapped(&mut bytes));
        map_sparse_blocks();
        for (size, is_sparse) in
            [(512 << 10, true), (80 << 10, true), (1 << 20, false), (1 << 17, true), (9_000, false)]
        {
            bytes.resize(size, 7);
            bytes.shrink_to_fit();
            assert_eq!(is_mapped(&mut bytes), is_sparse, "{size}");
            assert!(bytes == vec![7; size]);
        }
    }
}
