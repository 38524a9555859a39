//! The Lua interpreter of a thread. It compiles each script once. Only the reply and the effects of
//! a run remain, so a script cannot influence the next one.

use std::cell::{Cell, RefCell};
use std::collections::hash_map::{Entry, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::mem;
use std::rc::Rc;

use bytes::Bytes;
use drey_service::Overlay;
use mlua::{FromLuaMulti, Function, IntoLuaMulti, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, VmState};

use super::codecs::{self, json, msgpack, structs};
use super::compiler::compile;
use super::execution::Execution;
use super::large_request::LargeRequest;
use super::memory::{self, KEPT_BYTES_MAX};
use super::{Check, Name, Script, Start, replies, sha1_hex, steps};
use crate::interpreter::context::Context;
use crate::refusal::Refusal;
use crate::value::{Protocol, Value};

/// The number of compiled scripts with which an interpreter runs a further script.
const COMPILED_MAX: usize = 2_000;

/// The ends of the errors with which Luau reports that a script has met one of its limits.
const LIMITS_OF_LUAU: [&str; 6] =
    ["not enough memory", "table overflow", "length overflow", "block too big", "string too large", "too complex"];
/// The end of the error for too many calls. Redis has it too, so a script may catch it.
const OUT_OF_STACK: &str = "stack overflow";

thread_local! {
    static INTERPRETER: Cell<Option<Interpreter>> = const { Cell::new(None) };
}

/// Checks that a script can be compiled.
pub(super) fn check(source: &[u8]) -> Result<(), Refusal> {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::new()).map_err(Refusal::error)?;
    lua.set_memory_limit(memory::bytes_max()).map_err(Refusal::error)?;
    compile(&lua, source).map(drop)
}

/// Runs a script on a view. After an error, its writes must not count. One that the script itself
/// raises is its reply.
pub(super) fn run(script: &Script<'_>, context: &mut Context, view: &mut Overlay) -> Result<Value, Refusal> {
    let mut interpreter = INTERPRETER.take().map_or_else(Interpreter::new, Ok).map_err(Refusal::limit)?;
    interpreter.execution.replace(Execution::begin(mem::take(view), mem::take(context), script.is_read_only));
    interpreter.execution.borrow_mut().large_request = LargeRequest::of(script.keys, script.arguments);
    let result = interpreter.evaluate(script);
    let ended = interpreter.execution.take();
    (*view, *context) = (ended.view, ended.context);
    let result = ended.stopped.map_or_else(|| result.map_err(|error| Refusal::limit(text_of(error))), Err);
    if result.is_ok() && interpreter.can_continue() {
        INTERPRETER.set(Some(interpreter));
    }
    result
}

struct Interpreter {
    lua: Lua,
    execute: Function,
    /// Makes a script of a library.
    of_library: Function,
    compiled: HashMap<Name, Function>,
    execution: Rc<RefCell<Execution>>,
    /// Whether a script may have left something behind.
    is_retired: Rc<Cell<bool>>,
}

impl Interpreter {
    fn new() -> mlua::Result<Interpreter> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::BIT, LuaOptions::new())?;
        memory::limit(&lua)?;
        let (execution, is_retired) = (Rc::new(RefCell::new(Execution::default())), Rc::default());
        let checked = Rc::clone(&execution);
        lua.set_interrupt(move |_| checked.borrow_mut().check().map(|()| VmState::Continue));
        let load = |name: &str, source: &'static str| lua.load(source).set_name(name);
        let meet_limit = limit_marker(&lua, &execution)?;
        let natives = (codecs(&lua, &execution)?, mlua::Value::NULL, &meet_limit);
        load("=packages", include_str!("packages.lua")).call::<()>(natives)?;
        let find = lua.create_function(|_, search| Ok(find_text(search)))?;
        load("=library", include_str!("library.lua")).call::<()>((find, meet_limit))?;
        let (execute, metatable) =
            load("=prelude", include_str!("prelude.lua")).call(host(&lua, &execution, &is_retired)?)?;
        let of_library = load("=libraries", include_str!("libraries.lua")).call(loading_flag(&lua, &execution)?)?;
        steps::install(&lua)?;
        // This freezes the libraries, and makes a table for the variables of scripts.
        lua.sandbox(true)?;
        lua.globals().set_metatable(metatable)?;
        Ok(Interpreter { lua, execute, of_library, compiled: HashMap::new(), execution, is_retired })
    }

    /// An error means that the script is stopped.
    fn evaluate(&mut self, script: &Script<'_>) -> mlua::Result<Value> {
        let lua = &self.lua;
        steps::watch(lua, script.body.len())?;
        let function = match self.compiled.entry(script.name) {
            Entry::Occupied(compiled) => compiled.into_mut(),
            Entry::Vacant(place) => match compile(lua, script.body) {
                Ok(function) => place.insert(function),
                Err(refusal) => {
                    if refusal.is_limit() {
                        self.execution.borrow_mut().stop(refusal.clone());
                    }
                    return Ok(Value::Error(refusal));
                }
            },
        };
        let strings = |strings: &[Bytes]| {
            let bytes = strings.iter().map(|string| string.len() + 1).sum();
            memory::convert(lua, bytes, || lua.create_sequence_from(strings.iter().map(LuaString::wrap)))
        };
        let seed = RandomState::new().hash_one(()) as i32;
        let (keys, arguments) = (strings(script.keys)?, strings(script.arguments)?);
        let of_library = match script.start {
            Start::Body => None,
            Start::Function(name) => {
                Some(self.of_library.call((&*function, LuaString::wrap(name), &keys, &arguments))?)
            }
            Start::Listing => Some(self.of_library.call(&*function)?),
        };
        let inputs = (of_library.as_ref().unwrap_or(function), lua.globals(), keys, arguments, seed);
        let (result, error): (mlua::Value, Option<LuaString>) = self.execute.call(inputs)?;
        if let Some(error) = error.map(|error| error.to_string_lossy()) {
            let first_line = error.lines().next().unwrap_or_default();
            return match first_line.ends_with(OUT_OF_STACK) {
                true => Err(mlua::Error::runtime(first_line)),
                false => Ok(Value::Error(Refusal::error(error))),
            };
        }
        let protocol = self.execution.borrow().protocol;
        // This creates only the names of a few fields.
        memory::convert(lua, 0, || replies::from_lua(&result, protocol, &|| self.execution.borrow_mut().check()))
    }

    fn can_continue(&self) -> bool {
        let has_memory = || self.lua.used_memory() <= KEPT_BYTES_MAX;
        let frees_memory = || self.lua.gc_collect().is_ok() && self.lua.used_memory() <= KEPT_BYTES_MAX * 3 / 4;
        !self.is_retired.get() && self.compiled.len() < COMPILED_MAX && (has_memory() || frees_memory())
    }
}

/// Returns the arguments of `prelude.lua`.
fn host(lua: &Lua, execution: &Rc<RefCell<Execution>>, is_retired: &Rc<Cell<bool>>) -> mlua::Result<impl IntoLuaMulti> {
    let ([called, checked, changed], retired) = ([execution; 3].map(Rc::clone), Rc::clone(is_retired));
    let call = move |lua: &Lua, arguments: MultiValue| {
        let reply = called.borrow_mut().call(lua, &arguments)?;
        let protocol = called.borrow().protocol;
        memory::convert(lua, reply.bytes(), || replies::to_lua(lua, reply, protocol))
    };
    let use_resp3 = move |_: &Lua, is_resp3: bool| {
        changed.borrow_mut().protocol = if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        Ok(())
    };
    Ok((
        lua.create_function(call)?,
        lua.create_function(move |_, error: mlua::Value| check_caught(&mut checked.borrow_mut(), error))?,
        limit_marker(lua, execution)?,
        lua.create_function(|lua, text: LuaString| lua.create_string(sha1_hex(&text.as_bytes())))?,
        lua.create_function(move |_, ()| Ok(retired.replace(true)))?,
        lua.create_function(use_resp3)?,
        crate::commands::REDIS_VERSION,
    ))
}

/// Returns the arguments of `libraries.lua`.
fn loading_flag(lua: &Lua, execution: &Rc<RefCell<Execution>>) -> mlua::Result<(Function, Function)> {
    let [set, read] = [execution; 2].map(Rc::clone);
    Ok((
        lua.create_function(move |_, is_loading| Ok(mem::replace(&mut set.borrow_mut().is_loading, is_loading)))?,
        lua.create_function(move |_, ()| Ok(read.borrow().is_loading))?,
    ))
}

/// Returns a function with which Lua code says that its next error is that of a limit.
fn limit_marker(lua: &Lua, execution: &Rc<RefCell<Execution>>) -> mlua::Result<Function> {
    let execution = Rc::clone(execution);
    lua.create_function(move |_, ()| {
        execution.borrow_mut().has_met_limit = true;
        Ok(())
    })
}

/// Takes an error that was caught, or nil. Fails if the script must stop, as it must at a limit.
fn check_caught(execution: &mut Execution, error: mlua::Value) -> mlua::Result<()> {
    /// The texts of limits are shorter, and those of a script can be huge.
    const TEXT_BYTES_MAX: usize = 1_024;
    let text = match error {
        mlua::Value::String(text) if text.as_bytes().len() <= TEXT_BYTES_MAX => text.to_string_lossy(),
        mlua::Value::Error(error) => text_of(*error),
        _ => String::new(),
    };
    let first_line = text.lines().next().unwrap_or_default();
    if execution.has_met_limit || LIMITS_OF_LUAU.iter().any(|end| first_line.ends_with(end)) {
        execution.stop(Refusal::limit(first_line));
    }
    execution.check()
}

/// Returns the native functions of `packages.lua`.
fn codecs(lua: &Lua, execution: &Rc<RefCell<Execution>>) -> mlua::Result<Table> {
    type Encode = fn(&mlua::Value, usize, Check<'_>, &mut Vec<u8>) -> mlua::Result<()>;
    let encoder = |encode: Encode| {
        native(lua, execution, move |lua, value, check| {
            let mut out = Vec::new();
            encode(&value, 0, check, &mut out).and_then(|()| lua.create_string(out))
        })
    };
    let decode = native(lua, execution, |lua, text: LuaString, check| json::decode(lua, &text.as_bytes(), check))?;
    let unpack = native(lua, execution, |lua, (text, offset): (LuaString, usize), check| {
        let text = text.as_bytes();
        let mut rest = text.get(offset..).unwrap_or_default();
        Ok((memory::convert(lua, rest.len(), || msgpack::unpack(lua, &mut rest, 0, check))?, text.len() - rest.len()))
    })?;
    let (encode, pack) = (encoder(json::encode)?, encoder(msgpack::pack)?);
    let pack_struct = native(lua, execution, |lua, (format, values): (LuaString, MultiValue), check| {
        lua.create_string(structs::pack(lua, &format.as_bytes(), values, check)?)
    })?;
    let unpack_struct = native(lua, execution, |lua, arguments: (LuaString, LuaString, _), check| {
        memory::convert(lua, arguments.1.as_bytes().len(), || structs::unpack(lua, arguments, check))
    })?;
    let struct_size = native(lua, execution, |_, format: LuaString, check| structs::size(&format.as_bytes(), check))?;
    let of_structs = [("pack_struct", pack_struct), ("unpack_struct", unpack_struct), ("struct_size", struct_size)];
    lua.create_table_from(
        [("encode", encode), ("decode", decode), ("pack", pack), ("unpack", unpack)].into_iter().chain(of_structs),
    )
}

/// Makes a function that returns its error as a text, which Lua code raises with the script's line.
fn native<A: FromLuaMulti, R: IntoLuaMulti>(
    lua: &Lua,
    execution: &Rc<RefCell<Execution>>,
    function: impl Fn(&Lua, A, Check<'_>) -> mlua::Result<R> + 'static,
) -> mlua::Result<Function> {
    let execution = Rc::clone(execution);
    lua.create_function(move |lua, arguments| match function(lua, arguments, &|| execution.borrow_mut().check()) {
        Ok(results) => (mlua::Nil, results).into_lua_multi(lua),
        Err(error) => {
            execution.borrow_mut().has_met_limit |= error.downcast_ref::<codecs::Limit>().is_some();
            text_of(error).into_lua_multi(lua)
        }
    })
}

fn text_of(error: mlua::Error) -> String {
    match error {
        mlua::Error::RuntimeError(text) | mlua::Error::MemoryError(text) => {
            text.lines().next().unwrap_or_default().to_owned()
        }
        mlua::Error::CallbackError { cause, .. } => text_of((*cause).clone()),
        error => error.to_string(),
    }
}

/// Returns the first and the last position of `wanted` in a text, from a position on. Positions
/// count from 1.
fn find_text((text, wanted, start): (LuaString, LuaString, usize)) -> (Option<usize>, Option<usize>) {
    let (text, wanted) = (text.as_bytes(), wanted.as_bytes());
    let found = text.get(start.saturating_sub(1)..).and_then(|rest| memchr::memmem::find(rest, &wanted));
    found.map(|at| (start + at, start + at + wanted.len() - 1)).unzip()
}
