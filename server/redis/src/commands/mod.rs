//! The table of commands. Each command has its arguments, its keys, its action and a line of help.
//!
//! - [`strings`], [`numbers`], [`keys`] and [`expiry`] have the commands on keys: functions of the
//!   entries of these keys, which never wait;
//! - [`hyperloglog`], [`subsequence`] and [`inspection`] have further ones;
//! - [`collections`] has those on hashes, lists, sets, sorted sets, positions, streams and bits;
//! - [`on_view`] runs planned commands in scripts;
//! - [`options`] parses their common options, and [`room`] measures their replies;
//! - [`server`] lists the commands about the connection, the server and whole buckets, which
//!   the session of a connection runs;
//! - [`scan`] has the options and patterns of `SCAN` and its relatives, and [`cursors`] their positions;
//! - [`mod@invocation`] finds the command of a request;
//! - [`docs`], [`properties`] and [`describe`] describe all commands, and [`unsupported`] the refused ones.

pub(crate) mod categories;
pub(crate) mod collections;
pub(crate) mod cursors;
pub(crate) mod describe;
pub(crate) mod docs;
mod expiry;
mod hyperloglog;
mod inspection;
mod invocation;
mod keys;
mod long_double;
mod numbers;
mod on_view;
mod options;
mod properties;
pub(crate) mod room;
pub(crate) mod scan;
mod server;
mod strings;
mod subsequence;
mod unsupported;

use std::sync::LazyLock;

use bytes::Bytes;
use drey_core::executor::TaskView;
use drey_core::limits::BATCH_OPS_MAX;
use drey_core::name::Key;
use drey_core::operation::{BatchOp, Condition, Entry, OpResult};
use drey_core::store::StoreError;
use drey_service::Overlay;
use drey_service::budgets::reserve::USUAL_BYTES_MAX;
use drey_service::collections::Failure;
use drey_service::overlay::Unread;
use rustc_hash::FxHashMap;

use crate::refusal::Refusal;
use crate::value::Value;
pub(crate) use drey_service::programs::Wait;
pub(crate) use invocation::{Invocation, invocation};
pub(crate) use keys::{CopyOptions, type_of};
pub(crate) use options::{integer, is};
pub(crate) use server::time;
pub(crate) use unsupported::{is_unsupported, refuse_unknown};

/// The most arguments of a command that is not about keys, or that can block.
const SMALL_ARGUMENTS_MAX: usize = 16 << 10;

/// The version of Redis with the same commands. Clients use it to decide which commands they send.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

/// A command.
#[derive(Debug)]
pub(crate) struct Command {
    /// In capital letters.
    pub name: &'static str,
    /// The arguments in the notation of Redis's help, such as `key value [EX seconds | PX
    /// milliseconds]`.
    pub syntax: &'static str,
    /// One line of help.
    pub summary: &'static str,
    /// The first version of Redis with this command.
    pub since: &'static str,
    /// Which arguments are keys.
    pub keys: Keys,
    /// What it does.
    pub action: Action,
    /// The number of required arguments, without the name.
    pub required: usize,
    /// Whether it accepts more arguments.
    pub takes_more: bool,
}

/// Which arguments of a command are keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    /// None of them.
    None,
    /// This many at the beginning.
    First(usize),
    /// All of them.
    All,
    /// Every second one, starting with the first.
    Alternate,
    /// Those after the argument at this position, which is their number.
    Counted(usize),
    /// A destination, and then counted ones.
    FirstAndCounted,
    /// The first one, and that after the last `STORE` or `STOREDIST` from this position on.
    FirstAndStored(usize),
    Second,
    AllButFirst,
    AllButLast,
    /// The first half of those after `STREAMS`.
    Streams,
}

/// Makes the reply to a command from its arguments and the entries of its keys.
type Reply = fn(&[Bytes], &[Option<Entry>]) -> Result<Value, Refusal>;

/// Runs a command on a view of the bucket.
type Update = fn(&[Bytes], &mut Overlay) -> Result<Value, Stop>;

/// Adds the operations of a command to a write.
type Plan = fn(&[Bytes], &mut Direct) -> Result<Outcome, Refusal>;

/// What a command does.
#[derive(Debug)]
pub(crate) enum Action {
    /// It reads its keys.
    Read(Reply),
    /// It reads a view of the bucket.
    Query(Update),
    /// It changes its keys with operations of core, so it needs no executor.
    Plan(Plan),
    /// It computes its changes on a view of the bucket.
    Update(Update),
    /// It runs a script, which may use any key.
    Script,
    /// It concerns the connection, the server or a whole bucket.
    Session,
}

/// The reason why a command stopped before its end.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The view cannot read a key.
    Unread,
    /// It fails.
    Refused(Refusal),
    /// It finds no element. Where it cannot wait, it has this reply.
    Blocked(Box<(Wait, Value)>),
    /// A collection cannot read its pages. The view must learn it.
    Store(StoreError),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        match failure {
            Failure::Refused(error) => error.into(),
            Failure::Store(error) => Stop::Store(error),
        }
    }
}

impl From<Unread> for Stop {
    fn from(_: Unread) -> Stop {
        Stop::Unread
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Stop {
        Stop::Refused(refusal)
    }
}

impl From<drey_core::Error> for Stop {
    fn from(error: drey_core::Error) -> Stop {
        Stop::Refused(error.into())
    }
}

/// Writes that need no read before them: the operations of one or several commands.
#[derive(Debug, Default)]
pub(crate) struct Direct {
    /// The conditions for `success`. Only a single command can have conditions.
    pub compare: Vec<(Key, Condition)>,
    /// The operations if all conditions are met.
    pub success: Vec<BatchOp>,
    /// The operations if a condition is not met.
    pub failure: Vec<BatchOp>,
    /// The entry of the command's key, after [`Outcome::NeedsRead`].
    first_entry: Option<Option<Entry>>,
    /// The Unix time from which its times to live count, on a view.
    unix_ms: Option<u64>,
}

impl Direct {
    /// Returns the present time for a unit, unless that needs [`Outcome::NeedsView`].
    fn unix_ms_for(&self, unit: options::Unit) -> Option<u64> {
        if unit.is_absolute { self.unix_ms } else { Some(0) }
    }
}

/// The way in which the reply to a command follows from the results of its operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// These arguments need a read first.
    NeedsRead,
    /// These arguments have a Unix time, which only the leader's view converts exactly.
    NeedsView,
    /// `OK`, or null if the comparison failed.
    Done,
    /// Whether the comparison was true.
    Applied,
    /// The number of keys that existed.
    Count,
    /// The value that was read first.
    Value,
    /// The new number.
    Number,
    /// The length of the value that was read last.
    Length,
    /// The reply that [`Action::Read`] makes from the entries.
    Read,
}

impl Outcome {
    /// Returns the reply to a command that writes.
    pub(crate) fn reply(self, succeeded: bool, results: &[OpResult]) -> Value {
        let entry = |result: Option<&OpResult>| result.and_then(|result| result.entry.clone());
        match self {
            Outcome::Done if succeeded => Value::OK,
            Outcome::Done | Outcome::NeedsRead | Outcome::NeedsView | Outcome::Read => Value::Null,
            Outcome::Applied => Value::Integer(succeeded.into()),
            Outcome::Count => Value::Integer(results.iter().map(|result| result.affected as i64).sum()),
            Outcome::Value => Value::of_bytes(entry(results.first()).map(|entry| entry.value)),
            Outcome::Number => {
                let value = entry(results.first()).map(|entry| entry.value).unwrap_or_default();
                options::integer(&value).map_or(Value::Null, Value::Integer)
            }
            Outcome::Length => Value::Integer(entry(results.last()).map_or(0, |entry| entry.value.len() as i64)),
        }
    }
}

impl Command {
    /// Creates a line of the table.
    const fn new(
        name: &'static str,
        syntax: &'static str,
        since: &'static str,
        summary: &'static str,
        keys: Keys,
        action: Action,
    ) -> Command {
        let (required, takes_more) = docs::count_arguments(syntax.as_bytes());
        Command { name, syntax, summary, since, keys, action, required, takes_more }
    }

    const fn with_keys(self, keys: Keys) -> Command {
        Command { keys, ..self }
    }

    /// Returns the command with this name, which is case-insensitive.
    pub(crate) fn find(name: &[u8]) -> Option<&'static Command> {
        static BY_NAME: LazyLock<FxHashMap<&'static [u8], &'static Command>> =
            LazyLock::new(|| Command::all().map(|command| (command.name.as_bytes(), command)).collect());
        let mut capitals = [0; NAME_BYTES_MAX];
        let capitals = capitals.get_mut(..name.len())?;
        capitals.copy_from_slice(name);
        capitals.make_ascii_uppercase();
        BY_NAME.get(&*capitals).copied()
    }

    /// Returns all commands.
    pub(crate) fn all() -> impl Iterator<Item = &'static Command> {
        let on_keys = [strings::COMMANDS, numbers::COMMANDS, keys::COMMANDS, expiry::COMMANDS].into_iter();
        let on_keys = on_keys.chain([hyperloglog::COMMANDS, inspection::COMMANDS]);
        on_keys.chain(collections::GROUPS.iter().map(|(_, commands)| *commands)).chain([server::COMMANDS]).flatten()
    }

    /// Returns the name in the form that clients expect.
    pub(crate) fn lowercase_name(&self) -> Value {
        Value::text(self.name.to_lowercase())
    }

    /// Returns whether the command changes keys.
    pub(crate) fn is_write(&self) -> bool {
        matches!(self.action, Action::Plan(_) | Action::Update(_) | Action::Script)
    }

    /// Returns whether the command is an [`Action::Script`] whose code the bucket has.
    pub(crate) fn calls_function(&self) -> bool {
        matches!(self.name, "FCALL" | "FCALL_RO")
    }

    /// Returns whether the command takes something out of a bucket, now or later, or hands it to a worker.
    pub(crate) fn takes(&self) -> bool {
        matches!(self.name, "DEL" | "DELETE" | "UNLINK" | "GETDEL" | "RENAME" | "RENAMENX" | "HDEL")
            || matches!(self.name, "HEXPIRE" | "HPEXPIRE" | "HEXPIREAT" | "HPEXPIREAT")
            || self.is_pop()
            || matches!(self.name, "LREM" | "LTRIM")
            || matches!(self.name, "LMOVE" | "BLMOVE" | "RPOPLPUSH" | "BRPOPLPUSH" | "SREM" | "SMOVE")
            || matches!(self.name, "ZREM" | "ZREMRANGEBYRANK" | "ZREMRANGEBYSCORE" | "ZREMRANGEBYLEX")
            || matches!(self.name, "XDEL" | "XTRIM" | "XACK" | "XREADGROUP" | "XCLAIM" | "XAUTOCLAIM")
    }

    /// Returns whether the command removes elements that are then only in its reply.
    pub(crate) fn is_pop(&self) -> bool {
        matches!(self.name, "LPOP" | "RPOP" | "BLPOP" | "BRPOP" | "LMPOP" | "BLMPOP" | "SPOP")
            || matches!(self.name, "ZPOPMIN" | "ZPOPMAX" | "BZPOPMIN" | "BZPOPMAX" | "ZMPOP" | "BZMPOP")
    }

    /// Returns whether the command only reads, and does no more work than it takes to find and copy its reply. The
    /// commands that combine, sort, match or draw elements can do much more.
    pub(crate) fn is_lookup(&self) -> bool {
        matches!(self.action, Action::Read(_))
            || matches!(self.name, "HGET" | "HMGET" | "HEXISTS" | "HLEN" | "HSTRLEN" | "HGETALL" | "HKEYS" | "HVALS")
            || matches!(self.name, "SISMEMBER" | "SMISMEMBER" | "SCARD" | "SMEMBERS" | "LLEN" | "LINDEX" | "LRANGE")
            || matches!(self.name, "ZSCORE" | "ZMSCORE" | "ZCARD" | "ZRANK" | "ZREVRANK" | "ZCOUNT" | "ZLEXCOUNT")
            || matches!(self.name, "ZRANGE" | "ZREVRANGE" | "ZRANGEBYSCORE" | "ZREVRANGEBYSCORE")
            || matches!(self.name, "XLEN" | "XRANGE" | "XREVRANGE" | "GETBIT")
    }

    /// Returns whether the command needs the values of its keys, and not only their existence.
    pub(crate) fn needs_values(&self) -> bool {
        !matches!(self.name, "EXISTS" | "TOUCH")
    }

    /// Returns whether the command is an [`Action::Read`] that needs no more of a value than its type and its size.
    pub(crate) fn reads_outlines(&self) -> bool {
        matches!(self.name, "TYPE" | "STRLEN" | "MEMORY" | "TTL" | "PTTL") || !self.needs_values()
    }

    /// Returns whether the command is an [`Action::Read`] that only strings have.
    pub(crate) fn reads_strings(&self) -> bool {
        matches!(self.name, "GET" | "MGET" | "STRLEN" | "GETRANGE" | "SUBSTR")
    }

    /// Returns whether the command may wait for elements.
    pub(crate) fn may_block(&self, arguments: &[Bytes]) -> bool {
        self.can_block() && (self.keys != Keys::Streams || arguments.iter().any(|argument| is(argument, "BLOCK")))
    }

    fn can_block(&self) -> bool {
        matches!(self.name, "BLPOP" | "BRPOP" | "BLMOVE" | "BRPOPLPUSH" | "BLMPOP" | "BZPOPMIN" | "BZPOPMAX" | "BZMPOP")
            || self.keys == Keys::Streams
    }

    /// Checks the number of arguments, without the name.
    pub(crate) fn check_arity(&self, arguments: &[Bytes]) -> Result<(), Refusal> {
        if unsupported::has_unsupported_subcommands(self.name)
            && let Some(refusal) = unsupported::find(self.name.as_bytes(), arguments)
        {
            return Err(refusal);
        }
        // These run on the thread of their connection, or keep their arguments while they wait.
        let size = || arguments.iter().map(Bytes::len).sum::<usize>();
        let is_large = arguments.len() > SMALL_ARGUMENTS_MAX || size() > USUAL_BYTES_MAX;
        let publishes = || matches!(self.name, "PUBLISH" | "SPUBLISH");
        if is_large && (matches!(self.action, Action::Session) || self.can_block()) && !publishes() {
            return Err(Refusal::limit(format_args!(
                "{} has {} arguments with {} bytes; the maximum is {SMALL_ARGUMENTS_MAX} with {USUAL_BYTES_MAX} bytes",
                self.name,
                arguments.len(),
                size()
            )));
        }
        let has_enough = match self.takes_more {
            true => arguments.len() >= self.required,
            false => arguments.len() == self.required,
        };
        let fits = has_enough && (self.keys != Keys::Alternate || arguments.len().is_multiple_of(2));
        if fits && arguments.len() > BATCH_OPS_MAX && self.keys(arguments).count() > BATCH_OPS_MAX {
            return Err(Refusal::limit(format_args!(
                "{} has too many keys: the maximum is {BATCH_OPS_MAX}",
                self.name
            )));
        }
        if fits { collections::subcommands::check(self.name, arguments) } else { Err(Refusal::arity(self.name)) }
    }

    /// Returns the keys among the arguments.
    pub(crate) fn keys<'a>(&self, arguments: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        let counted = |at: usize| (at + 1, integer(&arguments[at]).unwrap_or_default().max(0) as usize, 1);
        let (first, count, step) = match self.keys {
            Keys::None => (0, 0, 1),
            Keys::First(count) => (0, count, 1),
            Keys::All => (0, arguments.len(), 1),
            Keys::Alternate => (0, arguments.len(), 2),
            Keys::Counted(at) => counted(at),
            Keys::FirstAndCounted => counted(1),
            Keys::FirstAndStored(from) => {
                let stores = |pair: &[Bytes]| is(&pair[0], "STORE") || is(&pair[0], "STOREDIST");
                arguments[from..].windows(2).rposition(stores).map_or((0, 0, 1), |at| (from + at + 1, 1, 1))
            }
            Keys::Second => (1, 1, 1),
            Keys::AllButFirst => (1, arguments.len(), 1),
            Keys::AllButLast => (0, arguments.len() - 1, 1),
            Keys::Streams => {
                // A group or a consumer can be named STREAMS.
                let mut at = 0;
                while let Some(option) = arguments.get(at).filter(|option| !is(option, "STREAMS")) {
                    at += if is(option, "GROUP") { 3 } else { 1 };
                }
                let first = arguments.len().min(at + 1);
                (first, (arguments.len() - first) / 2, 1)
            }
        };
        let leading = usize::from(matches!(self.keys, Keys::FirstAndCounted | Keys::FirstAndStored(_)));
        arguments[..leading].iter().chain(arguments.iter().skip(first).take(count).step_by(step))
    }

    /// Runs the command on a view of the bucket.
    pub(crate) fn run(&self, arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
        match &self.action {
            Action::Plan(plan) => on_view::run(*plan, arguments, view),
            Action::Query(run) | Action::Update(run) => run(arguments, view),
            Action::Read(_) if !self.needs_values() => {
                let exists = |name| {
                    view.spend(1)?;
                    Ok(i64::from(view.outline(&key(name)?)?.is_some()))
                };
                self.keys(arguments).map(exists).sum::<Result<_, Stop>>().map(Value::Integer)
            }
            Action::Read(reply) => {
                let read = if self.reads_outlines() { Overlay::outline } else { Overlay::entry };
                let found = self.keys(arguments).map(|name| Ok(read(view, &key(name)?)?.cloned()));
                let found = found.collect::<Result<Vec<_>, Stop>>()?;
                if self.reads_strings() && found.iter().flatten().any(|entry| entry.collection().is_some()) {
                    return strings::read_texts(self.name, arguments, view);
                }
                Ok(reply(arguments, &found)?)
            }
            Action::Script | Action::Session => {
                Err(Refusal::error(format_args!("{} does not work on keys", self.name)).into())
            }
        }
    }
}

/// The maximum length of a command's name.
const NAME_BYTES_MAX: usize = 24;

/// Returns the number of keys for a script, which is the second argument.
pub(crate) fn count_of_keys(arguments: &[Bytes]) -> Result<usize, Refusal> {
    let count = usize::try_from(integer(&arguments[1])?);
    let count = count.map_err(|_| Refusal::new("ERR Number of keys can't be negative"))?;
    if count > arguments.len() - 2 {
        return Err(Refusal::new("ERR Number of keys can't be greater than number of args"));
    }
    Ok(count)
}

/// Converts an argument into a key. Fails if it is not a valid one.
pub(crate) fn key(bytes: &Bytes) -> Result<Key, Refusal> {
    Ok(Key::new(bytes.clone())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_by_its_name() {
        for command in Command::all() {
            let found = Command::find(command.name.to_lowercase().as_bytes()).unwrap();
            assert!(std::ptr::eq(found, command), "{} is there twice", command.name);
        }
        assert!(Command::find(b"NOTHING").is_none());
        assert!(Command::find(&[b'x'; 1000]).is_none());
    }
}
