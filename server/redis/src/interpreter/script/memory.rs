//! The memory limit of an interpreter.

use std::sync::LazyLock;

use mlua::Lua;

/// The most memory with which an interpreter runs a further script.
pub(super) const KEPT_BYTES_MAX: usize = 12 << 20;
/// As values of Lua, so many bytes take far less than [`KEPT_BYTES_MAX`].
const SMALL_BYTES_MAX: usize = 16 << 10;
/// The room that a full garbage collection must leave. Otherwise a script near its limit would cause
/// one at each command.
const COLLECTED_ROOM_BYTES_MIN: usize = 2 << 20;

/// Returns the maximum memory of a script's own values. With enough memory, the largest arguments fit.
pub(super) fn bytes_max() -> usize {
    static BYTES: LazyLock<u64> = LazyLock::new(|| (drey_node::memory_budget() / 6).clamp(32 << 20, 128 << 20));
    *BYTES as usize
}

pub(super) fn limit(lua: &Lua) -> mlua::Result<()> {
    lua.set_memory_limit(bytes_max() + KEPT_BYTES_MAX).map(drop)
}

/// Applies `check` to the memory of a script's values. It collects the garbage before it refuses the
/// script, so that the result does not depend on when the collector last ran.
pub(super) fn check_without_garbage<E>(lua: &Lua, check: impl Fn(usize) -> Result<(), E>) -> Result<(), E> {
    check(lua.used_memory()).or_else(|refusal| match lua.gc_collect() {
        Ok(()) => check(lua.used_memory() + COLLECTED_ROOM_BYTES_MIN),
        Err(_) => Err(refusal),
    })
}

/// Lets `create` make values of an input with this size. It must run no code of the script.
///
/// Under a limit, mlua makes a protected call for each string and each field. So the limit is lifted
/// while it cannot be reached.
pub(super) fn convert<T>(lua: &Lua, bytes: usize, create: impl FnOnce() -> T) -> T {
    let has_room = bytes <= SMALL_BYTES_MAX && lua.used_memory() <= bytes_max();
    let _lifted = (has_room && lua.set_memory_limit(0).is_ok()).then(|| Lifted(lua));
    create()
}

struct Lifted<'a>(&'a Lua);

impl Drop for Lifted<'_> {
    fn drop(&mut self) {
        limit(self.0).expect("the limit was set before");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_in_use_count_towards_a_limit() {
        let lua = Lua::new();
        lua.gc_stop();
        let bytes_max = lua.used_memory() + 2 * COLLECTED_ROOM_BYTES_MIN;
        let check = |bytes| if bytes <= bytes_max { Ok(()) } else { Err("too much") };
        let value = lua.create_string(vec![7; 3 * COLLECTED_ROOM_BYTES_MIN]).unwrap();
        assert_eq!(check_without_garbage(&lua, check), Err("too much"));
        drop(value);
        assert_eq!(check(lua.used_memory()), Err("too much"));
        assert_eq!(check_without_garbage(&lua, check), Ok(()));
    }

    #[test]
    fn many_small_conversions_reach_the_limit() {
        let (lua, mut kept) = (Lua::new(), Vec::new());
        limit(&lua).unwrap();
        let create = |number: usize| lua.create_string(number.to_be_bytes().repeat(SMALL_BYTES_MAX / 8));
        let outcome = (0..10_000)
            .try_for_each(|number| convert(&lua, SMALL_BYTES_MAX, || create(number)).map(|string| kept.push(string)));
        assert!(matches!(outcome, Err(mlua::Error::MemoryError(_))), "{outcome:?}");
        assert!(lua.used_memory() <= bytes_max() + KEPT_BYTES_MAX);
    }
}
