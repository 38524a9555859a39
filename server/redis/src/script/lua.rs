//! Runs scripts. Only the reply and the pending writes of a run remain.

use std::cell::{Cell, RefCell};
use std::hash::{BuildHasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_service::Overlay;
use drey_service::budgets::settings::REQUEST_BYTES_MAX;
use mlua::chunk::{ChunkMode, Compiler};
use mlua::{IntoLua, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, VmState};

use super::{Script, sha1_hex, steps};
use crate::commands::{Action, Command, Stop};
use crate::refusal::Refusal;
use crate::value::Value;

/// The time limit of a run.
const RUN_MAX: Duration = Duration::from_secs(2);

/// The maximum memory of an interpreter.
const MEMORY_BYTES_MAX: usize = 32 << 20;

/// If an interpreter uses more memory after a run, the next script gets a new one.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The maximum size of a script's reply, and the maximum depth of its tables.
const REPLY_BYTES_MAX: usize = 3 << 20;
const REPLY_DEPTH_MAX: usize = 32;

const LIBRARY: &str = include_str!("library.lua");
const PRELUDE: &str = include_str!("prelude.lua");

/// The state of a run: the view of the bucket, and the reason to stop, if there is one.
struct Run {
    view: Overlay,
    stopped: Option<&'static str>,
    end: Instant,
}

impl Run {
    fn on(view: Overlay) -> Run {
        Run { view, stopped: None, end: Instant::now() + RUN_MAX }
    }

    /// Fails once the script must stop, even if the script catches errors.
    fn check(&mut self) -> mlua::Result<()> {
        if self.stopped.is_none() && Instant::now() >= self.end {
            self.stopped = Some("ERR the script was stopped: it may run for 2 seconds");
        }
        self.stopped.map_or(Ok(()), |why| Err(mlua::Error::runtime(why)))
    }
}

/// Checks that a script can be compiled.
pub(super) fn check(source: &[u8]) -> Result<(), Refusal> {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::new()).map_err(Refusal::error)?;
    lua.set_memory_limit(MEMORY_BYTES_MAX).map_err(Refusal::error)?;
    compile(&lua, source).map(drop)
}

fn compile(lua: &Lua, source: &[u8]) -> Result<mlua::Function, Refusal> {
    // Redis accepts options in a first line such as `#!lua flags=no-writes`. Keep the end of that
    // line, so that errors have the right line numbers.
    let first_line = source.iter().position(|byte| *byte == b'\n').unwrap_or(source.len());
    let source = if source.starts_with(b"#!lua") { &source[first_line..] } else { source };
    // Accept only text, because compiled code could do anything.
    let chunk = lua.load(source).set_name("=user_script").set_mode(ChunkMode::Text);
    // No limit applies to the compiler. Its optimizer copies a constant string to each use of it,
    // which can take minutes and gigabytes.
    let function = chunk.set_compiler(Compiler::new().set_optimization_level(0)).into_function();
    function.map_err(|error| Refusal::error(format_args!("Error compiling script: {error}")))
}

/// A Lua interpreter that runs one script after another. A script cannot influence the next one.
pub(super) struct Interpreter {
    lua: Lua,
    execute: mlua::Function,
    run: Rc<RefCell<Run>>,
    /// Whether a script may have left something behind.
    is_retired: Rc<Cell<bool>>,
}

impl Interpreter {
    fn new() -> mlua::Result<Interpreter> {
        let run = Rc::new(RefCell::new(Run::on(Overlay::default())));
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        let checked = Rc::clone(&run);
        lua.set_interrupt(move |_| checked.borrow_mut().check().map(|()| VmState::Continue));
        let (called, checked) = (Rc::clone(&run), Rc::clone(&run));
        let call = lua.create_function(move |_, arguments: MultiValue| call(&arguments, &called))?;
        let check = lua.create_function(move |_, ()| checked.borrow_mut().check())?;
        let sha1 = lua.create_function(|lua, text: LuaString| lua.create_string(sha1_hex(&text.as_bytes())))?;
        lua.load(LIBRARY).set_name("=library").call::<()>(lua.create_function(|_, search| Ok(find_text(search)))?)?;
        let is_retired = Rc::new(Cell::new(false));
        let retired = Rc::clone(&is_retired);
        let retire = lua.create_function(move |_, ()| Ok(retired.replace(true)))?;
        let execute = lua.load(PRELUDE).set_name("=prelude").call((call, check, sha1, retire))?;
        steps::install(&lua)?;
        Ok(Interpreter { lua, execute, run, is_retired })
    }

    fn evaluate(&self, script: &Script) -> mlua::Result<Result<Value, Refusal>> {
        // Only this script sees its changes to the environment, until the sandbox ends.
        self.lua.sandbox(true)?;
        steps::watch(&self.lua, script.source.len())?;
        let strings = |strings: &[Bytes]| self.lua.create_sequence_from(strings.iter().cloned().map(Value::Bytes));
        self.lua.globals().set("KEYS", strings(&script.keys)?)?;
        self.lua.globals().set("ARGV", strings(&script.arguments)?)?;
        let function = match compile(&self.lua, &script.source) {
            Ok(function) => function,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let reply: mlua::Value = self.execute.call((function, RandomState::new().hash_one(()) as i32))?;
        let reply = reply_of(&reply, &mut REPLY_BYTES_MAX.clone(), REPLY_DEPTH_MAX);
        // After this error, the client must be able to run the script again. So its writes are
        // dropped.
        if reply == Err(Refusal::new(TOO_LARGE)) {
            self.run.borrow_mut().stopped = Some(TOO_LARGE);
        }
        Ok(reply)
    }

    /// Returns whether the interpreter can run another script, for which it must have enough free
    /// memory.
    fn renew(&self) -> bool {
        !self.is_retired.get() && self.lua.sandbox(false).is_ok() && self.lua.used_memory() <= KEPT_BYTES_MAX
    }
}

/// Runs a script on a view. The view gets its writes, unless it was stopped.
pub(super) fn run(
    interpreter: &mut Option<Interpreter>,
    script: &Script,
    view: &mut Overlay,
) -> Result<Value, Refusal> {
    let current = interpreter.take().map_or_else(Interpreter::new, Ok).map_err(Refusal::error)?;
    let before = view.pending();
    *current.run.borrow_mut() = Run::on(std::mem::take(view));
    let result = catch_unwind(AssertUnwindSafe(|| current.evaluate(script)));
    let ended = current.run.replace(Run::on(Overlay::default()));
    *view = ended.view;
    let why = match (ended.stopped, result) {
        (Some(why), _) => why,
        (None, Err(_)) => "ERR the script was stopped by a defect in drey: see the node's log",
        (None, Ok(reply)) => {
            *interpreter = Some(current).filter(Interpreter::renew);
            return reply.unwrap_or_else(|error| Err(Refusal::error(error)));
        }
    };
    view.set_pending(before);
    Err(Refusal::new(why))
}

/// Returns the first and the last position of `wanted` in a text, from a position on. Positions
/// count from 1.
fn find_text((text, wanted, start): (LuaString, LuaString, usize)) -> (Option<usize>, Option<usize>) {
    let (text, wanted) = (text.as_bytes(), wanted.as_bytes());
    let found = text.get(start.saturating_sub(1)..).and_then(|rest| memchr::memmem::find(rest, &wanted));
    found.map(|at| (start + at, start + at + wanted.len() - 1)).unzip()
}

/// `redis.pcall`.
fn call(arguments: &MultiValue, run: &RefCell<Run>) -> mlua::Result<Value> {
    let mut run = run.borrow_mut();
    run.check()?;
    let reply = match strings(arguments) {
        Ok(strings) => match run_command(&strings, &mut run.view) {
            // One value can be in a reply thousands of times.
            Ok(reply) if reply.bytes() > MEMORY_BYTES_MAX => {
                Value::Error(Refusal::new("ERR the reply is larger than the memory of a script"))
            }
            Ok(reply) => reply,
            Err(Stop::Refused(refusal)) => Value::Error(refusal),
            Err(Stop::Unread) => {
                run.stopped = Some("ERR the script needs a key that is being read");
                return Err(mlua::Error::runtime("a key is being read"));
            }
        },
        Err(refusal) => Value::Error(refusal),
    };
    if run.view.is_too_large() {
        run.stopped = Some("ERR the script writes too much: the maximum is 4096 keys and 2 MiB");
        run.check()?;
    }
    Ok(reply)
}

/// Copies the arguments of a command. They are measured first, because Lua can pass one large string
/// thousands of times.
fn strings(arguments: &MultiValue) -> Result<Vec<Bytes>, Refusal> {
    let bytes: usize = arguments.iter().filter_map(mlua::Value::as_string).map(|text| text.as_bytes().len()).sum();
    if bytes > REQUEST_BYTES_MAX {
        return Err(Refusal::error(format_args!("the command has {bytes} bytes; the maximum is {REQUEST_BYTES_MAX}")));
    }
    let string = |argument: &mlua::Value| match argument {
        mlua::Value::String(string) => Ok(Bytes::copy_from_slice(&string.as_bytes())),
        mlua::Value::Integer(number) => Ok(number.to_string().into()),
        mlua::Value::Number(number) => Ok(number.to_string().into()),
        _ => Err(Refusal::new("ERR Lua redis lib command arguments must be strings or integers")),
    };
    arguments.iter().map(string).collect()
}

fn run_command(strings: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let Some((name, arguments)) = strings.split_first() else {
        return Err(Refusal::new("ERR Please specify at least one argument for this redis.call()").into());
    };
    let command = Command::find(name).ok_or_else(|| Refusal::unknown_command(name, arguments))?;
    command.check_arity(arguments)?;
    match (command.name, &command.action) {
        (_, Action::Read(_) | Action::Write { .. }) => command.run(arguments, view),
        ("TIME", _) => Ok(crate::session::time()),
        ("PING", _) => Ok(Value::Simple("PONG")),
        ("ECHO", _) => Ok(Value::Bytes(arguments[0].clone())),
        _ => Err(Refusal::new("ERR This Redis command is not allowed from script").into()),
    }
}

impl IntoLua for Value {
    fn into_lua(self, lua: &Lua) -> mlua::Result<mlua::Value> {
        let table = |name: &str, text: String| {
            let table = lua.create_table()?;
            table.raw_set(name, text)?;
            Ok(mlua::Value::Table(table))
        };
        match self {
            // Lua 5.1 has no other numbers.
            Value::Integer(number) => Ok(mlua::Value::Number(number as f64)),
            Value::Bytes(bytes) => Ok(mlua::Value::String(lua.create_string(bytes)?)),
            Value::Text(text) => Ok(mlua::Value::String(lua.create_string(text)?)),
            Value::Null | Value::NullArray => Ok(mlua::Value::Boolean(false)),
            Value::Simple(text) => table("ok", text.to_owned()),
            Value::Status(text) => table("ok", text),
            Value::Error(refusal) => table("err", refusal.to_string()),
            Value::Array(values) | Value::Push(values) => Ok(mlua::Value::Table(lua.create_sequence_from(values)?)),
            Value::Map(pairs) => {
                let values = pairs.into_iter().flat_map(|(name, value)| [name, value]);
                Ok(mlua::Value::Table(lua.create_sequence_from(values)?))
            }
        }
    }
}

const TOO_LARGE: &str = "ERR the script's reply is too large: it may have 3 MiB and 32 levels";

/// Converts the result of a script into a reply, with the rules of Redis. Size and depth are
/// limited, because a table can contain itself, or the same large table many times.
fn reply_of(value: &mlua::Value, bytes_left: &mut usize, depth_left: usize) -> Result<Value, Refusal> {
    let mut count = |bytes: usize| {
        *bytes_left = bytes_left.checked_sub(bytes + size_of::<Value>()).ok_or(Refusal::new(TOO_LARGE))?;
        Ok::<_, Refusal>(())
    };
    match value {
        mlua::Value::String(string) => {
            let string = string.as_bytes();
            count(string.len())?;
            Ok(Value::Bytes(Bytes::copy_from_slice(&string)))
        }
        mlua::Value::Integer(number) => Ok(Value::Integer(*number)),
        mlua::Value::Number(number) => Ok(Value::Integer(*number as i64)),
        mlua::Value::Boolean(true) => Ok(Value::Integer(1)),
        mlua::Value::Table(table) => {
            count(0)?;
            if let Some(text) = text_of(table, "err") {
                count(text.as_bytes().len())?;
                return Err(Refusal::of_text(text.to_string_lossy()));
            }
            if let Some(text) = text_of(table, "ok") {
                count(text.as_bytes().len())?;
                return Ok(Value::Status(text.to_string_lossy()));
            }
            let depth_left = depth_left.checked_sub(1).ok_or(Refusal::new(TOO_LARGE))?;
            let mut values = Vec::new();
            for index in 1.. {
                match table.raw_get::<mlua::Value>(index) {
                    Ok(mlua::Value::Nil) | Err(_) => break,
                    Ok(value) => {
                        *bytes_left = bytes_left.checked_sub(size_of::<Value>()).ok_or(Refusal::new(TOO_LARGE))?;
                        // An error inside a table is one of its values.
                        values.push(reply_of(&value, bytes_left, depth_left).or_else(|refusal| {
                            if refusal == Refusal::new(TOO_LARGE) { Err(refusal) } else { Ok(Value::Error(refusal)) }
                        })?);
                    }
                }
            }
            Ok(Value::Array(values))
        }
        _ => Ok(Value::Null),
    }
}

fn text_of(table: &Table, name: &str) -> Option<LuaString> {
    table.raw_get(name).ok().flatten()
}
