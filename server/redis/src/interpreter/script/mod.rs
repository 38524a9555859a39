//! `EVAL`: scripts that are written for Lua 5.1, and run by Luau at the executor of their bucket.
//!
//! - [`compiler`] checks sources, [`lua`] is the interpreter, and [`execution`] the state of a running
//!   script;
//! - [`libraries`] and `libraries.lua` have the functions that a bucket stores;
//! - [`steps`] and `library.lua` keep a script within its time, and [`memory`] and [`large_request`]
//!   within its space;
//! - [`shebang`], [`numbers`], [`replies`], [`codecs`], `packages.lua` and `prelude.lua` give it
//!   what it finds in Redis.

mod codecs;
mod compiler;
mod execution;
mod large_request;
pub(crate) mod libraries;
mod lua;
mod memory;
mod numbers;
mod replies;
mod shebang;
mod steps;

use std::collections::BTreeMap;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_core::Error;
use drey_core::operation::Owner;
use drey_node::memory::MemoryPlan;
use drey_service::{Call, Overlay};
use sha1::{Digest, Sha1};

use crate::commands::{Command, count_of_keys, is};
use crate::interpreter::context::Context;
use crate::refusal::Refusal;
use crate::shared_cache::SharedCache;
use crate::value::Value;
pub(crate) use execution::kill;
use shebang::Shebang;

const UNKNOWN: Refusal = Refusal::new("NOSCRIPT No matching script. Please use EVAL.");
const WRITES_IN_READ_ONLY: Refusal = Refusal::new("ERR Can not execute a script with write flag using *_ro command.");

/// The maximum number of scripts that a process remembers, and their maximum total size.
const SCRIPTS_MAX: usize = 1_000;
const SCRIPT_BYTES_MAX: usize = 8 << 20;

/// The maximum size of a script. The compiler cannot be stopped, and needs many times this memory.
const SOURCE_BYTES_MAX: usize = 512 << 10;

/// The SHA-1 of a script, in small hexadecimal digits.
type Name = [u8; 40];

/// Fails once the running script must stop.
type Check<'a> = &'a dyn Fn() -> mlua::Result<()>;

/// A script with its arguments.
struct Script<'a> {
    name: Name,
    body: &'a [u8],
    start: Start<'a>,
    is_read_only: bool,
    keys: &'a [Bytes],
    arguments: &'a [Bytes],
}

/// What runs of a script.
#[derive(Clone, Copy)]
enum Start<'a> {
    Body,
    /// The body is a library, and registers a function with this name.
    Function(&'a [u8]),
    /// The body is a library. The reply lists its functions.
    Listing,
}

/// The scripts of a task. The cache may forget them while it runs.
pub(crate) struct Sources(BTreeMap<Name, Bytes>);

impl Sources {
    /// Finds scripts in the cache, or among those that were sent. None if one is missing.
    pub(crate) fn find<'a>(owner: Owner, names: impl Iterator<Item = &'a Bytes>, sent: &[Bytes]) -> Option<Sources> {
        let sent = sent.iter().filter(|source| check_size(source).is_ok());
        let mut sources: BTreeMap<_, _> = sent.map(|source| (remember(owner, source), source.clone())).collect();
        for name in names {
            if !sources.contains_key(&name[..]) {
                sources.extend([find(owner, name)?]);
            }
        }
        Some(Sources(sources))
    }
}

/// Returns the name and the source of the script that a client wants to run.
pub(crate) fn resolve(call: &Call, command: &str, arguments: &[Bytes]) -> Result<(Bytes, Bytes), Refusal> {
    call.may_use_buckets()?;
    count_of_keys(arguments)?;
    let (name, source) = match command.starts_with("EVALSHA") {
        true => find(call.owner(), &arguments[0]).ok_or(UNKNOWN)?,
        false => check_size(&arguments[0]).map(|()| (remember(call.owner(), &arguments[0]), arguments[0].clone()))?,
    };
    Ok((Bytes::copy_from_slice(&name), source))
}

/// Runs the script or the function that the first argument names.
pub(crate) fn run(
    command: &Command,
    arguments: &[Bytes],
    sources: &Sources,
    context: &mut Context,
    view: &mut Overlay,
) -> Result<Value, Refusal> {
    if command.calls_function() {
        return libraries::call(command.name, arguments, context, view);
    }
    let (&name, source) = sources.0.get_key_value(&arguments[0][..]).ok_or(UNKNOWN)?;
    let (keys, arguments) = arguments[2..].split_at(count_of_keys(arguments)?);
    let Shebang { writes, body } = Shebang::of(source)?;
    let is_read_only = command.name.ends_with("_RO") || writes == Some(false);
    if is_read_only && writes == Some(true) {
        return Err(WRITES_IN_READ_ONLY);
    }
    lua::run(&Script { name, body, start: Start::Body, is_read_only, keys, arguments }, context, view)
}

/// `SCRIPT`. `kill_on_all_nodes` stops the slow scripts of the caller, and returns their number.
pub(crate) async fn manage(
    call: &Call,
    subcommand: &Bytes,
    arguments: &[Bytes],
    kill_on_all_nodes: impl AsyncFnOnce() -> Result<u32, Error>,
) -> Result<Value, Refusal> {
    match (subcommand.to_ascii_uppercase().as_slice(), arguments) {
        (b"LOAD", [source]) => {
            call.may_use_buckets()?;
            check_size(source)?;
            let body = source.slice_ref(Shebang::of(source)?.body);
            call.backend().node().compute(call.owner(), move || lua::check(&body)).await??;
            Ok(Value::Bytes(Bytes::copy_from_slice(&remember(call.owner(), source))))
        }
        (b"EXISTS", [_, ..]) => Ok(Value::Array(
            arguments.iter().map(|name| Value::Integer(find(call.owner(), name).is_some().into())).collect(),
        )),
        (b"FLUSH", []) => Ok(flush(call)),
        (b"FLUSH", [option]) if is(option, "SYNC") || is(option, "ASYNC") => Ok(flush(call)),
        (b"FLUSH", _) => Err(Refusal::new("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
        (b"KILL", []) => match kill_on_all_nodes().await? {
            0 => Err(Refusal::new("NOTBUSY No scripts in execution right now.")),
            _ => Ok(Value::OK),
        },
        (b"LOAD" | b"EXISTS" | b"KILL", _) => Err(Refusal::arity("script")),
        _ => Err(Refusal::unknown_subcommand("SCRIPT", subcommand)),
    }
}

fn check_size(source: &[u8]) -> Result<(), Refusal> {
    match source.len() {
        0..=SOURCE_BYTES_MAX => Ok(()),
        bytes => Err(Refusal::limit(format_args!(
            "the script has {bytes} bytes; the maximum is {SOURCE_BYTES_MAX}: pass its data as arguments"
        ))),
    }
}

/// Returns the scripts that were loaded or run.
fn known_scripts() -> MutexGuard<'static, SharedCache<Name, Bytes>> {
    static KNOWN: LazyLock<Mutex<SharedCache<Name, Bytes>>> = LazyLock::new(|| {
        Mutex::new(SharedCache::new(SCRIPTS_MAX, SCRIPT_BYTES_MAX.min(MemoryPlan::current().protocol_cache_bytes())))
    });
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn remember(owner: Owner, source: &[u8]) -> Name {
    let name = sha1_hex(source);
    // Copy the script, because the buffer in which it arrived may be larger.
    known_scripts().insert_with(owner.number(), &name, source.len(), || Bytes::copy_from_slice(source));
    name
}

fn find(owner: Owner, name: &[u8]) -> Option<(Name, Bytes)> {
    let name = Name::try_from(name).ok()?.map(|digit| digit.to_ascii_lowercase());
    known_scripts().get(owner.number(), &name).map(|source| (name, source.clone()))
}

/// Forgets the scripts of the caller. An administrator removes those of everybody.
fn flush(call: &Call) -> Value {
    match call.is_administrator() {
        true => known_scripts().clear(),
        false => known_scripts().forget(call.owner().number()),
    }
    Value::OK
}

fn sha1_hex(bytes: &[u8]) -> Name {
    let digest = Sha1::digest(bytes);
    let nibble = |at: usize| if at.is_multiple_of(2) { digest[at / 2] >> 4 } else { digest[at / 2] & 0xf };
    std::array::from_fn(|at| b"0123456789abcdef"[usize::from(nibble(at))])
}
