//! Under a small `RLIMIT_DATA`, mimalloc gets an arena of which only the used parts count.
//!
//! That limit counts all writable mappings, also those whose pages were returned. By itself, mimalloc maps
//! 128 MiB at a time and never unmaps them, so its highest use would be lost for [large blocks](super::large_blocks).

use std::ffi::{c_int, c_void};
use std::ptr;

use rustix::mm::{Advice, MapFlags, MprotectFlags, ProtFlags, madvise, mmap_anonymous, mprotect};
use rustix::process::{Resource, getrlimit};

/// Above this, the loss is small. And the parts of 64 KiB could be more mappings than a process may have.
const LIMIT_BYTES_MAX: u64 = 1 << 30;
const ARENA_BYTES: usize = 2 << 30;

type Commit = unsafe extern "C" fn(bool, *mut c_void, usize, *mut bool, *mut c_void) -> bool;

unsafe extern "C" {
    fn mi_manage_memory(
        start: *mut c_void,
        size: usize,
        is_committed: bool,
        is_pinned: bool,
        is_zero: bool,
        numa_node: c_int,
        exclusive: bool,
        commit: Commit,
        argument: *mut c_void,
        arena: *mut *mut c_void,
    ) -> bool;
}

/// Does nothing without such a limit. If it fails, mimalloc maps its own arenas.
pub(super) fn add_arena() {
    if getrlimit(Resource::Data).current.is_none_or(|limit| limit > LIMIT_BYTES_MAX) {
        return;
    }
    super::large_blocks::map_sparse_blocks();
    let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
    // SAFETY: the mapping is new, and stays mimalloc's until the process ends.
    unsafe {
        if let Ok(start) = mmap_anonymous(ptr::null_mut(), ARENA_BYTES, ProtFlags::empty(), flags) {
            let (argument, arena) = (ptr::null_mut(), ptr::null_mut());
            mi_manage_memory(start, ARENA_BYTES, false, false, true, -1, false, commit, argument, arena);
        }
    }
}

/// Makes a part of the arena usable, or returns it. Returns whether it has changed its protection.
unsafe extern "C" fn commit(is_needed: bool, start: *mut c_void, size: usize, _: *mut bool, _: *mut c_void) -> bool {
    let page = rustix::param::page_size();
    // SAFETY: mimalloc names a part of the arena, and uses none that it returns.
    unsafe {
        if is_needed {
            let before = start.addr() % page;
            return mprotect(start.byte_sub(before), size + before, MprotectFlags::READ | MprotectFlags::WRITE).is_ok();
        }
        let is_whole = start.addr().is_multiple_of(page) && size.is_multiple_of(page);
        is_whole && madvise(start, size, Advice::LinuxDontNeed).is_ok() && {
            // A failure may have changed a part. So mimalloc must ask for all of it again.
            let _ = mprotect(start, size, MprotectFlags::empty());
            true
        }
    }
}
