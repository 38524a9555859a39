//! Checks the time limit of a script between its instructions.
//!
//! Luau calls its interrupt only at calls and in loops. But one instruction takes milliseconds if
//! it compares, joins or converts a huge string, and a script can have thousands of them in a row.
//! Luau's hook for single steps closes this gap. It slows a script down, so it is only installed
//! when the script has allocated something large enough.

#![allow(unsafe_code, reason = "mlua has no safe interface to these callbacks of Luau")]

use std::cell::Cell;
use std::ffi::{c_int, c_void};

use mlua::{Lua, ffi};

/// The bytes that a script may work through without a check: its size, times that of its largest
/// string. They take a fraction of a second.
const UNCHECKED_BYTES_MAX: usize = 1 << 28;

/// The number of instructions from one check to the next.
const STEPS_PER_CHECK: u32 = 8;

thread_local! {
    /// The size from which on an allocation installs the hook.
    static LARGE_BYTES: Cell<usize> = const { Cell::new(usize::MAX) };
    /// The largest allocation of this thread's interpreter. Luau reuses the strings of earlier
    /// scripts without an allocation.
    static LARGEST_BYTES: Cell<usize> = const { Cell::new(0) };
    static STEPS: Cell<u32> = const { Cell::new(0) };
}

/// Prepares a new interpreter of this thread.
pub(super) fn install(lua: &Lua) -> mlua::Result<()> {
    LARGEST_BYTES.set(0);
    // SAFETY: mlua passes its live state, which runs no script. It does not use this callback.
    unsafe {
        lua.exec_raw((), |state| {
            ffi::lua_singlestep(state, 1);
            (*ffi::lua_callbacks(state)).onallocate = Some(allocated);
        })
    }
}

/// Prepares the interpreter of this thread for a script of this size.
pub(super) fn watch(lua: &Lua, source_bytes: usize) -> mlua::Result<()> {
    LARGE_BYTES.set(UNCHECKED_BYTES_MAX / source_bytes.max(1));
    let has_large = LARGEST_BYTES.get() >= LARGE_BYTES.get();
    // SAFETY: as in `install`.
    unsafe {
        lua.exec_raw((), |state| (*ffi::lua_callbacks(state)).debugstep = if has_large { Some(step) } else { None })
    }
}

unsafe extern "C-unwind" fn allocated(
    state: *mut ffi::lua_State,
    _block: *mut c_void,
    _former_bytes: usize,
    bytes: usize,
    _category: u8,
    _kind: c_int,
    _tag: c_int,
) {
    LARGEST_BYTES.set(LARGEST_BYTES.get().max(bytes));
    if bytes >= LARGE_BYTES.get() {
        // SAFETY: Luau passes its live state on its own thread, and reads the hook before each step.
        unsafe { (*ffi::lua_callbacks(state)).debugstep = Some(step) };
    }
}

unsafe extern "C-unwind" fn step(state: *mut ffi::lua_State, _: *mut ffi::lua_Debug) {
    STEPS.set(STEPS.get().wrapping_add(1));
    if !STEPS.get().is_multiple_of(STEPS_PER_CHECK) {
        return;
    }
    // SAFETY: Luau has made room on the stack for a hook, which may raise an error. This frame has
    // nothing to drop. The argument -1 says that the collector is not the caller.
    unsafe {
        if let Some(interrupt) = (*ffi::lua_callbacks(state)).interrupt {
            interrupt(state, -1);
        }
    }
}
