//! The libraries of functions that a bucket stores, and `FCALL`.
//!
//! Each call runs the whole library again, and then its function. So no call leaves anything for the next one,
//! and it does not matter which node and thread run it.

use std::collections::BTreeSet;

use bytes::Bytes;
use drey_core::executor::TaskView;
use drey_core::system::Permission;
use drey_service::Overlay;
use prost::Message;

use super::shebang::LibraryHeader;
use super::{Script, Start, WRITES_IN_READ_ONLY, check_size, lua, sha1_hex};
use crate::commands::count_of_keys;
use crate::interpreter::context::Context;
use crate::refusal::{Refusal, repeat};
use crate::value::Value;

/// Each call searches the functions of its bucket.
const FUNCTIONS_MAX: usize = 4_096;

fn too_many() -> Refusal {
    Refusal::limit(format_args!("a bucket can have {FUNCTIONS_MAX} functions"))
}

/// All libraries of a bucket, in the order of their names. Stores and archives have this message.
#[derive(Clone, Message)]
pub(crate) struct Libraries {
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<Library>,
}

#[derive(Clone, Message)]
pub(crate) struct Library {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub code: Bytes,
    /// The SHA-1 of the code.
    #[prost(bytes = "bytes", tag = "3")]
    digest: Bytes,
    #[prost(message, repeated, tag = "4")]
    pub functions: Vec<Function>,
}

#[derive(Clone, Message)]
pub(crate) struct Function {
    /// It is case-insensitive.
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub description: Option<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub flags: Vec<Bytes>,
}

impl Libraries {
    pub(crate) fn of_stored(stored: Bytes) -> Result<Libraries, Refusal> {
        let unreadable = |_| Refusal::limit("the functions of the bucket cannot be read: FUNCTION FLUSH removes them");
        Libraries::decode(stored).map_err(unreadable)
    }

    /// Adds libraries. With `replaces`, they take the place of those with the same names.
    pub(crate) fn add(&mut self, new: &[Library], replaces: bool) -> Result<(), Refusal> {
        let names: BTreeSet<&Bytes> = new.iter().map(|library| &library.name).collect();
        self.all.retain(|library| !replaces || !names.contains(&library.name));
        self.all.extend_from_slice(new);
        self.all.sort_by(|one, other| one.name.cmp(&other.name));
        if let Some(pair) = self.all.windows(2).find(|pair| pair[0].name == pair[1].name) {
            return Err(Refusal::error(format_args!("Library '{}' already exists", repeat(&pair[0].name))));
        }
        let (mut seen, mut functions) = (BTreeSet::new(), self.all.iter().flat_map(|library| &library.functions));
        match functions.find(|function| !seen.insert(function.name.to_ascii_lowercase())) {
            Some(twice) => Err(Refusal::error(format_args!("Function {} already exists", repeat(&twice.name)))),
            None if seen.len() > FUNCTIONS_MAX => Err(too_many()),
            None => Ok(()),
        }
    }
}

impl Library {
    /// Runs the code of a library, to learn its functions. That can take as long as a script.
    pub(crate) fn load(code: Bytes, context: &mut Context) -> Result<Library, Refusal> {
        check_size(&code)?;
        let (LibraryHeader { name, body }, digest) = (LibraryHeader::of(&code)?, sha1_hex(&code));
        let script =
            Script { name: digest, body, start: Start::Listing, is_read_only: true, keys: &[], arguments: &[] };
        let functions = match lua::run(&script, context, &mut Overlay::default())? {
            Value::Array(rows) if rows.len() > FUNCTIONS_MAX => return Err(too_many()),
            Value::Array(rows) if !rows.is_empty() => rows.into_iter().filter_map(Function::of_row).collect(),
            Value::Error(refusal) => return Err(refusal),
            _ => return Err(Refusal::new("ERR No functions registered")),
        };
        let (name, digest) = (Bytes::copy_from_slice(name), Bytes::copy_from_slice(&digest));
        Ok(Library { name, code, digest, functions })
    }
}

impl Function {
    /// Takes a name, a description or null, and flags, as `libraries.lua` lists them.
    fn of_row(row: Value) -> Option<Function> {
        let Value::Array(row) = row else { return None };
        let mut strings = row.into_iter().map(|value| if let Value::Bytes(text) = value { Some(text) } else { None });
        Some(Function { name: strings.next()??, description: strings.next()?, flags: strings.flatten().collect() })
    }
}

/// `FCALL` and `FCALL_RO`.
pub(super) fn call(
    command: &str,
    arguments: &[Bytes],
    context: &mut Context,
    view: &mut Overlay,
) -> Result<Value, Refusal> {
    context.require(Permission::Read)?;
    // The round knows why a read has failed.
    let libraries = Libraries::of_stored(view.functions().unwrap_or_default())?;
    let mut all = libraries.all.iter().flat_map(|library| library.functions.iter().map(move |one| (library, one)));
    let (library, function) = all
        .find(|(_, function)| function.name.eq_ignore_ascii_case(&arguments[0]))
        .ok_or(Refusal::new("ERR Function not found"))?;
    let (keys, arguments) = arguments[2..].split_at(count_of_keys(arguments)?);
    let is_read_only = function.flags.iter().any(|flag| flag == "no-writes");
    if command.ends_with("_RO") && !is_read_only {
        return Err(WRITES_IN_READ_ONLY);
    }
    // A restored digest may be false, so it must not name the compiled code of another bucket. Nor may any
    // script have this name: it has a letter that no SHA-1 has.
    let mut name = sha1_hex(&[context.bucket.as_bytes(), &b" "[..], &library.digest].concat());
    name[0] = b'L';
    let (body, start) = (LibraryHeader::of(&library.code)?.body, Start::Function(&function.name));
    lua::run(&Script { name, body, start, is_read_only, keys, arguments }, context, view)
}
