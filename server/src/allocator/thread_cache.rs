//! Each thread keeps the small blocks that it has freed last, and uses them first.
//!
//! mimalloc reuses a block only after all other free blocks of its page. So the short-lived values
//! of a call would go to memory that has left the CPU's cache.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::NonNull;

use mimalloc::MiMalloc;

use super::large_blocks::{BySize, move_block};

const WORD_BYTES: usize = 8;
/// The sizes of mimalloc's blocks, so that rounding up to them wastes nothing.
const SIZES: [usize; 25] = [
    8, 16, 32, 48, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320, 384, 448, 512, 640, 768, 896, 1024, 1280, 1536, 1792,
    2048,
];
/// The most memory that a thread keeps in blocks of one size.
const KEPT_BYTES_MAX: usize = 8 << 10;

/// The index in [`SIZES`] for each number of words.
static CLASSES: [u8; SIZES[SIZES.len() - 1] / WORD_BYTES + 1] = {
    let (mut classes, mut words, mut class) = ([0; _], 0, 0);
    while words < classes.len() {
        if words * WORD_BYTES > SIZES[class] {
            class += 1;
        }
        classes[words] = class as u8;
        words += 1;
    }
    classes
};

thread_local! {
    static FREE: FreeLists = const { FreeLists([const { Cell::new((None, 0)) }; _]) };
}

/// A free block begins with the next one.
type Next = Option<NonNull<u8>>;

/// For each size: the first block, and the memory of all.
struct FreeLists([Cell<(Next, usize)>; SIZES.len()]);

impl FreeLists {
    #[inline(always)]
    fn pop(&self, class: usize) -> Next {
        let (first, bytes) = self.0[class].get();
        // SAFETY: the list owns the block, and `push` has written its first word.
        self.0[class].set((unsafe { first?.cast::<Next>().read() }, bytes - SIZES[class]));
        first
    }

    /// Returns whether the list has taken the block.
    ///
    /// # Safety
    /// The block must have the layout of its class, and nothing else may use it.
    #[inline(always)]
    unsafe fn push(&self, class: usize, block: *mut u8) -> bool {
        let (first, bytes) = self.0[class].get();
        if bytes >= KEPT_BYTES_MAX {
            return false;
        }
        // SAFETY: each class has at least one aligned word.
        unsafe { block.cast::<Next>().write(first) };
        self.0[class].set((NonNull::new(block), bytes + SIZES[class]));
        true
    }
}

impl Drop for FreeLists {
    fn drop(&mut self) {
        for class in 0..SIZES.len() {
            while let Some(block) = self.pop(class) {
                // SAFETY: it was allocated with this layout, and the list has owned it.
                unsafe { MiMalloc.dealloc(block.as_ptr(), layout_of(class)) };
            }
        }
    }
}

#[inline(always)]
fn class_of(size: usize, align: usize) -> Option<usize> {
    let words = size.div_ceil(WORD_BYTES);
    if words < CLASSES.len() && align <= WORD_BYTES { Some(CLASSES[words] as usize) } else { None }
}

#[inline(always)]
fn layout_of(class: usize) -> Layout {
    // SAFETY: the alignment is a power of two, and the sizes are small.
    unsafe { Layout::from_size_align_unchecked(SIZES[class], WORD_BYTES) }
}

/// mimalloc, behind the lists of the calling thread. A thread that is ending has none.
pub(super) struct Cached;

// SAFETY: mimalloc gets the layout of a block's class, if it has one, and otherwise its own. So each
// block of a class serves any layout of that class. `thread_local!` does not call
// the global allocator.
unsafe impl GlobalAlloc for Cached {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(class) = class_of(layout.size(), layout.align()) else { return unsafe { BySize.alloc(layout) } };
        match FREE.try_with(|free| free.pop(class)) {
            Ok(Some(block)) => block.as_ptr(),
            _ => unsafe { BySize.alloc(layout_of(class)) },
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { BySize.alloc_zeroed(class_of(layout.size(), layout.align()).map_or(layout, layout_of)) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        match class_of(layout.size(), layout.align()) {
            Some(class) if matches!(FREE.try_with(|free| unsafe { free.push(class, block) }), Ok(true)) => {}
            Some(class) => unsafe { MiMalloc.dealloc(block, layout_of(class)) },
            None => unsafe { BySize.dealloc(block, layout) },
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        match (class_of(layout.size(), layout.align()), class_of(size, layout.align())) {
            (None, None) => unsafe { BySize.realloc(block, layout, size) },
            (former, new) if former == new => block,
            _ => unsafe { move_block(self, block, layout, size) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_layout_gets_the_smallest_class_that_holds_it() {
        for size in 1..3_000 {
            assert_eq!(class_of(size, WORD_BYTES), SIZES.iter().position(|of_class| size <= *of_class));
            assert_eq!(class_of(size, 2 * WORD_BYTES), None);
        }
    }

    #[test]
    fn a_thread_reuses_its_last_block_and_keeps_few() {
        let address = |size| {
            let block = std::hint::black_box(vec![1_u8; size]);
            block.as_ptr().addr()
        };
        assert_eq!(address(100), address(110));
        drop(std::thread::spawn(|| vec![vec![1_u8; 64]; 10_000]).join());
        assert_eq!(FREE.with(|free| free.0[class_of(64, 1).unwrap()].get().1), KEPT_BYTES_MAX);
        assert_eq!(vec![0_u8; 64], [0; 64]);
    }

    #[test]
    fn a_block_keeps_its_content_through_all_sizes() {
        let (all, mut bytes) = ((0..3_000).map(|number| number as u8).collect::<Vec<_>>(), Vec::new());
        for byte in &all {
            bytes.reserve_exact(1);
            bytes.push(*byte);
        }
        while bytes.pop().is_some() {
            bytes.shrink_to_fit();
            assert!(all.starts_with(&bytes));
        }
    }
}
