//! Values are scattered in memory, so the first use of one waits for the CPU's cache, unless it is announced.

/// The hardware follows a longer value by itself.
const PREFETCHED_BYTES_MAX: usize = 512;
const CACHE_LINE_BYTES: usize = 64;

/// Begins to load a value into the CPU's cache, and does not wait for it. Rust offers this only on x86.
#[inline]
pub(super) fn prefetch(value: &[u8]) {
    for byte in value.iter().take(PREFETCHED_BYTES_MAX).step_by(CACHE_LINE_BYTES) {
        #[cfg(target_arch = "x86_64")]
        #[allow(unsafe_code)]
        // SAFETY: each such CPU has SSE, and a prefetch has no effect on the program.
        unsafe {
            use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
            _mm_prefetch::<_MM_HINT_T0>(std::ptr::from_ref(byte).cast());
        }
        #[cfg(not(target_arch = "x86_64"))]
        let _ = byte;
    }
}
