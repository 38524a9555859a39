//! `EVAL`: scripts in Lua 5.1, on a view of the bucket.
//!
//! A script runs on the node that receives it ([`lua`]), on one of a few [`threads`]. Its reads and
//! writes become one transaction, as with `MULTI`, so replicas never run Lua. A script may run
//! several times before its writes are applied. [`steps`] and `library.lua` keep it within its time.

mod lua;
mod steps;
mod threads;

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_service::{Call, Overlay};
use sha1::{Digest, Sha1};

use crate::commands::{count_of_keys, is};
use crate::refusal::Refusal;
use crate::shared_cache::SharedCache;
use crate::value::Value;

/// The maximum number of scripts that a process remembers, and their maximum total size.
const SCRIPTS_MAX: usize = 1_000;
const SCRIPT_BYTES_MAX: usize = 8 << 20;

/// The maximum size of a script. The compiler cannot be stopped, and needs many times this memory.
const SOURCE_BYTES_MAX: usize = 512 << 10;

/// The SHA-1 of a script, in small hexadecimal digits.
type Name = [u8; 40];

/// A script with its arguments.
#[derive(Clone, Debug)]
struct Script {
    source: Bytes,
    keys: Vec<Bytes>,
    arguments: Vec<Bytes>,
}

/// `EVAL` and `EVALSHA`, on a view of the bucket.
pub(crate) async fn run(call: &Call, command: &str, arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Refusal> {
    call.may_use_buckets()?;
    let source = match command {
        "EVALSHA" => find(call, &arguments[0]).ok_or(Refusal::new("NOSCRIPT No matching script. Please use EVAL."))?,
        _ => {
            check_size(&arguments[0])?;
            remember(call, &arguments[0]);
            arguments[0].clone()
        }
    };
    let (keys, arguments) = arguments[2..].split_at(count_of_keys(arguments)?);
    let script = Script { source, keys: keys.to_vec(), arguments: arguments.to_vec() };
    threads::run(call.owner(), view, move |interpreter, view| lua::run(interpreter, &script, view)).await
}

/// `SCRIPT`.
pub(crate) async fn manage(call: &Call, subcommand: &Bytes, arguments: &[Bytes]) -> Result<Value, Refusal> {
    match (subcommand.to_ascii_uppercase().as_slice(), arguments) {
        (b"LOAD", [source]) => {
            call.may_use_buckets()?;
            check_size(source)?;
            let checked = source.clone();
            threads::run(call.owner(), &mut (), move |_, ()| lua::check(&checked)).await?;
            Ok(Value::Bytes(Bytes::copy_from_slice(&remember(call, source))))
        }
        (b"EXISTS", [_, ..]) => {
            Ok(Value::Array(arguments.iter().map(|name| Value::Integer(find(call, name).is_some().into())).collect()))
        }
        (b"FLUSH", []) => Ok(flush(call)),
        (b"FLUSH", [option]) if is(option, "SYNC") || is(option, "ASYNC") => Ok(flush(call)),
        (b"FLUSH", _) => Err(Refusal::new("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
        (b"LOAD" | b"EXISTS", _) => Err(Refusal::arity("script")),
        _ => Err(Refusal::unknown_subcommand("SCRIPT", subcommand)),
    }
}

fn check_size(source: &[u8]) -> Result<(), Refusal> {
    match source.len() {
        0..=SOURCE_BYTES_MAX => Ok(()),
        bytes => Err(Refusal::error(format_args!(
            "the script has {bytes} bytes; the maximum is {SOURCE_BYTES_MAX}: pass its data as arguments"
        ))),
    }
}

/// Returns the scripts that were loaded or run.
fn known_scripts() -> MutexGuard<'static, SharedCache<Name, Bytes>> {
    static KNOWN: Mutex<SharedCache<Name, Bytes>> = Mutex::new(SharedCache::new(SCRIPTS_MAX, SCRIPT_BYTES_MAX));
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn remember(call: &Call, source: &[u8]) -> Name {
    let (owner, name) = (call.owner(), sha1_hex(source));
    // Copy the script, because the buffer in which it arrived may be larger.
    known_scripts().insert_with(owner, &name, source.len(), || Bytes::copy_from_slice(source));
    name
}

fn find(call: &Call, name: &[u8]) -> Option<Bytes> {
    let name = Name::try_from(name).ok()?.map(|digit| digit.to_ascii_lowercase());
    known_scripts().get(call.owner(), &name).cloned()
}

/// Forgets the scripts of the caller. An administrator removes those of everybody.
fn flush(call: &Call) -> Value {
    match call.is_administrator() {
        true => known_scripts().clear(),
        false => known_scripts().forget(call.owner()),
    }
    Value::OK
}

fn sha1_hex(bytes: &[u8]) -> Name {
    let digest = Sha1::digest(bytes);
    let nibble = |at: usize| if at.is_multiple_of(2) { digest[at / 2] >> 4 } else { digest[at / 2] & 0xf };
    std::array::from_fn(|at| b"0123456789abcdef"[usize::from(nibble(at))])
}
