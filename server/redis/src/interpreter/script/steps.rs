//! Checks the time limit of a script between its instructions.
//!
//! Luau calls its interrupt only at calls and in loops. But one instruction takes milliseconds if
//! it compares, joins or converts a huge string, and a script can have thousands of them in a row.
//! Luau's hook for single steps closes this gap. It slows a script down, so it is only installed
//! when the script has allocated something large enough.
//!
//! mlua's interrupt takes longer than most calls of a script. So it only runs once a check is due.

#![allow(unsafe_code, reason = "mlua has no safe interface to these callbacks of Luau")]

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::time::Duration;

use mlua::{Lua, ffi};
use rustix::time::{ClockId, clock_gettime};

type Interrupt = unsafe extern "C-unwind" fn(*mut ffi::lua_State, c_int);

/// This clock moves in steps of at most 10 ms, and is read several times as fast as the exact one.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::MonotonicCoarse;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// The bytes that a script may work through without a check: its size, times that of its largest
/// string. They take a fraction of a second.
const UNCHECKED_BYTES_MAX: usize = 1 << 28;

/// A value in a table or on the stack has this size, and counts as one byte of a string.
const VALUE_BYTES: usize = 16;

/// The number of instructions from one check to the next.
const STEPS_PER_CHECK: u32 = 8;

thread_local! {
    /// The size from which on an allocation installs the hook.
    static LARGE_BYTES: Cell<usize> = const { Cell::new(usize::MAX) };
    /// The largest allocation of this thread's interpreter. Luau reuses the strings of earlier
    /// scripts without an allocation.
    static LARGEST_BYTES: Cell<usize> = const { Cell::new(0) };
    static STEPS: Cell<u32> = const { Cell::new(0) };
    static CHECK: Cell<Option<Interrupt>> = const { Cell::new(None) };
    static DUE_AT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Lets the script of this thread run without checks for about this long.
pub(super) fn check_after(pause: Duration) {
    DUE_AT.set(now() + pause);
}

pub(super) fn is_check_due() -> bool {
    now() >= DUE_AT.get()
}

fn now() -> Duration {
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}

/// Prepares a new interpreter of this thread, after its interrupt was set.
pub(super) fn install(lua: &Lua) -> mlua::Result<()> {
    LARGEST_BYTES.set(0);
    // SAFETY: mlua passes its live state, which runs no script. It does not use `onallocate`, and never
    // reads `interrupt`.
    unsafe {
        lua.exec_raw((), |state| {
            ffi::lua_singlestep(state, 1);
            (*ffi::lua_callbacks(state)).onallocate = Some(allocated);
            CHECK.set((*ffi::lua_callbacks(state)).interrupt.replace(interrupt));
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
    kind: c_int,
    _tag: c_int,
) {
    let bytes = if kind == ffi::LUA_TSTRING { bytes } else { bytes / VALUE_BYTES };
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
    unsafe { interrupt(state, -1) }
}

unsafe extern "C-unwind" fn interrupt(state: *mut ffi::lua_State, collector: c_int) {
    if let Some(check) = CHECK.get().filter(|_| is_check_due()) {
        // SAFETY: these are the arguments that it would get from Luau. This frame has nothing to drop.
        unsafe { check(state, collector) }
    }
}
