//! Declares the commands about keys, and implements those about a single key.
//!
//! To add a command, add a variant to [`KeyCommand`], its arguments and its function.

pub(crate) mod collection;
pub(crate) mod delete;
pub(crate) mod facts;
pub(crate) mod flags;
pub(crate) mod key_path;
pub(crate) mod lock;
pub(crate) mod object;
pub(crate) mod scan;
pub(crate) mod txn;
pub(crate) mod watch;
pub(crate) mod watch_exec;

use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;

use bytes::Bytes;
use clap::{Args, Subcommand};
use drey_client::proto::{Condition, Entry, ExpireRequest, KeyFacts, Moment, PutRequest};
use drey_client::{Code, ReadMode};
use drey_service::json::JsonBytes;
use drey_service::json::facts::JsonFacts;
use drey_service::kubernetes::Object;
use drey_service::text::duration;
use serde::Serialize;

use crate::habits::{values, words};
use crate::output::{note, printable, printable_lines, shell_word};
use crate::{Context, Exit, Failure, history};
use key_path::{KeyPath, Usage, set_without_bucket};
use object::SecretsOption;
use scan::EntryLine;

/// The largest value that is read from stdin. The cluster's own limit is lower.
const STDIN_BYTES_MAX: u64 = 64 << 20;

const SET: Usage = ("set", &["BUCKET", "KEY", "VALUE"]);
const GET: Usage = ("get", &["BUCKET", "KEY"]);
const EXPIRE: Usage = ("expire", &["BUCKET", "KEY", "TIME"]);

/// The commands about keys, in the order of the help.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Write a key
    ///
    /// The bucket is `default` if you omit it. The value `-` reads the value from stdin.
    #[command(override_usage = "drey set [OPTIONS] [BUCKET] <KEY> <VALUE|->")]
    Set(SetArgs),
    /// Print the value of a key, or the elements of a collection
    ///
    /// The bucket is `default` if you omit it. A terminal shows an object of Kubernetes by its fields, and a
    /// pipe gets its bytes. A terminal and `--output json` also show the key's lease, lock and flags.
    #[command(override_usage = "drey get [OPTIONS] [BUCKET] <KEY>")]
    Get(GetArgs),
    /// Delete a key, or a range of keys
    ///
    /// The bucket is `default` if you omit it.
    #[command(
        override_usage = "drey delete [OPTIONS] [BUCKET] <KEY>\n       drey delete [OPTIONS] [BUCKET] <--prefix PREFIX | --start KEY --end KEY | --all>"
    )]
    Delete(delete::DeleteArgs),
    /// Change the time to live of a key
    ///
    /// drey deletes the key after TIME: 500ms, 10s, 5m, 2h, 7d, or a number of seconds. The bucket
    /// is `default` if you omit it.
    #[command(override_usage = "drey expire [OPTIONS] [BUCKET] <KEY> <TIME|never>")]
    Expire(ExpireArgs),
    /// List the keys and values of a bucket, in order
    Scan(scan::ScanArgs),
    /// Print the changes of a bucket or a key as they happen
    ///
    /// It continues with another node if the first one fails, and misses no change.
    #[command(after_help = watch::EXAMPLES)]
    Watch(watch::WatchArgs),
    /// Compare keys, and apply one of two lists of operations
    ///
    /// It reads the transaction from stdin, and prints the result, both in JSON. All operations are
    /// applied at once. The exit code is 3 if a comparison was not true.
    #[command(after_help = txn::EXAMPLES)]
    Txn(txn::TxnArgs),
    /// Run a command while it holds a lock
    ///
    /// All commands under the same lock run one after the other, on any machine. The exit code is
    /// that of the command. If the lock is lost, drey stops the command.
    #[command(override_usage = "drey lock [OPTIONS] <NAME> -- <COMMAND>...", after_help = lock::EXAMPLES)]
    Lock(lock::LockArgs),
}

impl KeyCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<ExitCode, Failure> {
        match self {
            KeyCommand::Set(args) => set(context, args).await,
            KeyCommand::Get(args) => get(context, args).await,
            KeyCommand::Delete(args) => delete::delete(context, args).await,
            KeyCommand::Expire(args) => expire(context, args).await,
            KeyCommand::Scan(args) => scan::scan(context, args).await,
            KeyCommand::Watch(args) => return watch::watch(context, args).await,
            KeyCommand::Txn(args) => return txn::txn(context, args).await.map(ExitCode::from),
            KeyCommand::Lock(args) => return lock::lock(context, args).await,
        }
        .map(|()| ExitCode::SUCCESS)
    }

    pub(crate) fn makes_many_calls(&self) -> bool {
        match self {
            KeyCommand::Delete(args) => args.makes_many_calls(),
            KeyCommand::Lock(_) | KeyCommand::Watch(_) => true,
            _ => false,
        }
    }
}

/// Arguments of `drey set`.
#[derive(Debug, Args)]
pub struct SetArgs {
    #[arg(hide = true, allow_negative_numbers = true)]
    words: Vec<OsString>,
    /// Delete the key after this time: 500ms, 10s, 5m, 2h, 7d, or a number of seconds
    ///
    /// Without it, the bucket's own time to live applies (`drey create --ttl`), if it has one.
    #[arg(long, value_name = "TIME", value_parser = duration::parse_ttl_ms, allow_hyphen_values = true)]
    ttl: Option<u64>,
    /// Write only if the key does not exist
    #[arg(long, conflicts_with = "if_version")]
    if_absent: bool,
    /// Write only if the key has this version
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
}

/// Arguments of `drey get`.
#[derive(Debug, Args)]
pub struct GetArgs {
    #[arg(hide = true, allow_negative_numbers = true)]
    words: Vec<OsString>,
    /// Read the node's own copy, which may be out of date
    #[arg(long)]
    local: bool,
    /// Read the state at a version, or at a time such as '10m ago'; the bucket must have history
    #[arg(long, value_name = "WHEN", value_parser = history::parse_moment)]
    at: Option<Moment>,
    #[command(flatten)]
    secrets: SecretsOption,
}

/// Arguments of `drey expire`.
#[derive(Debug, Args)]
pub struct ExpireArgs {
    #[arg(hide = true, allow_negative_numbers = true)]
    words: Vec<OsString>,
    /// Change it only if the key has this version
    #[arg(long, value_name = "N")]
    if_version: Option<u64>,
}

pub(crate) async fn set(context: &mut Context, args: SetArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Written<'a> {
        bucket: &'a str,
        key: JsonBytes<'a>,
        version: u64,
    }
    let (key_path, value) = KeyPath::read(context, &args.words, SET)?;
    let typed = value.unwrap_or_default();
    let value = if typed == "-" { stdin()? } else { Bytes::copy_from_slice(typed.as_bytes()) };
    let is_value_empty = value.is_empty();
    facts::warn_if_locked(context, &key_path).await;
    let condition = if args.if_absent { Some(Condition::absent()) } else { args.if_version.map(Condition::version_is) };
    let request = PutRequest {
        key: key_path.key.clone(),
        value,
        ttl_ms: args.ttl,
        // The error message names the version that was found.
        return_previous: condition.is_some(),
        condition,
        ..PutRequest::default()
    };
    let answer = context.client.bucket(&key_path.bucket).put_with(request).await;
    let answer = answer.map_err(|error| match error.code {
        Code::BucketNotFound => set_without_bucket(context, &key_path, &typed),
        Code::InvalidArgument if !key_path.has_valid_bucket_name() => set_without_bucket(context, &key_path, &typed),
        _ => key_path.failed(context, "write", &error),
    })?;
    if !answer.applied {
        return Err(condition_failed(context, &key_path, answer.previous.as_ref(), "written"));
    }
    if context.output.is_json() {
        let key = JsonBytes(&key_path.key);
        context.output.json(&Written { bucket: &key_path.bucket, key, version: answer.version })?;
    } else {
        context.output.line(&format!(
            "wrote `{}` to bucket `{}` (version {})",
            key_path.key_text(),
            key_path.bucket,
            answer.version
        ))?;
    }
    context.output.finish()?;
    let is_bucket_named = args.words.len() == SET.1.len();
    note::report(
        values::Written { key_path: &key_path, is_bucket_named, typed: &typed, is_value_empty }.note(context).await,
    );
    Ok(())
}

pub(crate) async fn get(context: &mut Context, args: GetArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Found<'a> {
        #[serde(flatten)]
        entry: EntryLine<'a>,
        #[serde(flatten)]
        facts: JsonFacts,
    }
    let (key_path, _) = KeyPath::read(context, &args.words, GET)?;
    let is_current = args.at.is_none();
    let read = if args.local { ReadMode::Local } else { ReadMode::Linearizable };
    let bucket = context.client.bucket(&key_path.bucket);
    let entry = if let Some(at) = args.at {
        let failed = |error| key_path.failed(context, "read", &error);
        let version = history::version_at(context, &key_path.bucket, at, read).await?;
        let found = bucket.get_many_at(vec![key_path.key.clone()], version, read).await.map_err(failed)?.pop();
        found.flatten().ok_or_else(|| history::key_not_found(context, &key_path, version))?
    } else {
        match bucket.get_with(key_path.key.clone(), read).await {
            Ok(Some(entry)) => entry,
            Ok(None) => return Err(key_not_found(context, "get {}", &key_path).await),
            Err(error)
                if error.code == Code::InvalidArgument && collection::print(context, &key_path, read).await? =>
            {
                return Ok(());
            }
            Err(error) => return Err(key_path.failed_as(context, "read", "get {}", &error).await),
        }
    };
    if context.output.is_json_explicit() {
        let found = if is_current { facts::read(&bucket, &key_path.key, read).await } else { KeyFacts::default() };
        return Ok(context.output.json(&Found { entry: EntryLine::new(&entry, false), facts: found.into() })?);
    }
    if !context.output.is_terminal() {
        return Ok(context.output.bytes(&entry.value)?);
    }
    if let Some(object) = Object::of(&entry.value) {
        object::print(&mut context.output, &object, args.secrets)?;
    } else {
        context.output.bytes(printable_lines(entry.value.strip_suffix(b"\n").unwrap_or(&entry.value)).as_bytes())?;
        context.output.bytes(b"\n")?;
    }
    if is_current {
        facts::print(context, &key_path, read).await?;
    }
    Ok(())
}

pub(crate) async fn expire(context: &mut Context, args: ExpireArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Expires<'a> {
        bucket: &'a str,
        key: JsonBytes<'a>,
        #[serde(skip_serializing_if = "Option::is_none")]
        ttl_ms: Option<u64>,
        version: u64,
    }
    let (key_path, time) = KeyPath::read(context, &args.words, EXPIRE)?;
    let ttl_ms = parse_time_or_never(&time.unwrap_or_default())?;
    facts::warn_if_locked(context, &key_path).await;
    let condition = args.if_version.map(Condition::version_is);
    let request = ExpireRequest { key: key_path.key.clone(), ttl_ms, condition, ..ExpireRequest::default() };
    let answer = context.client.bucket(&key_path.bucket).expire_with(request).await;
    let answer = answer.map_err(|error| key_path.failed(context, "change the time to live of", &error))?;
    if !answer.existed && args.if_version.is_none_or(|version| version != 0) {
        return Err(key_not_found(context, "expire {} TIME", &key_path).await);
    }
    if !answer.applied && args.if_version.is_some() {
        return Err(condition_failed(context, &key_path, None, "changed"));
    }
    if context.output.is_json() {
        let key = JsonBytes(&key_path.key);
        context.output.json(&Expires { bucket: &key_path.bucket, key, ttl_ms, version: answer.version })?;
    } else {
        context.output.line(&format!("changed `{}` (version {})", key_path.key_text(), answer.version))?;
    }
    Ok(())
}

fn parse_time_or_never(word: &OsStr) -> Result<Option<u64>, Failure> {
    if word == "never" {
        return Ok(None);
    }
    let parsed = word.to_str().ok_or_else(|| "it is not UTF-8".to_owned()).and_then(duration::parse_ttl_ms);
    parsed.map(Some).map_err(|why| {
        let what = format!("invalid time to live `{}`", printable(word.as_bytes()));
        Failure::usage(&what, &format!("{why}, or never"), "drey expire KEY 5m")
    })
}

/// If another bucket has the key, the error suggests `command` with that bucket and the key in place of `{}`.
pub(crate) async fn key_not_found(context: &Context, command: &'static str, key_path: &KeyPath) -> Failure {
    let bucket = shell_word(key_path.bucket.as_bytes(), "BUCKET");
    let what = format!("key `{}` does not exist", key_path.key_text());
    let why = format!("bucket `{}` has no such key", key_path.bucket);
    Failure::new(Exit::NotFound, what, why, context.suggest(&format!("ls {bucket}")))
        .with(words::missing_key(context, command, key_path).await)
}

pub(crate) fn condition_failed(context: &Context, key_path: &KeyPath, found: Option<&Entry>, verb: &str) -> Failure {
    let what = format!("key `{}` of bucket `{}` was not {verb}", key_path.key_text(), key_path.bucket);
    let why = match found {
        Some(entry) => format!("the condition failed: the key has version {}", entry.version),
        None => "the condition failed".to_owned(),
    };
    let next = context.suggest(&format!("get {} --output json", key_path.arguments()));
    Failure::new(Exit::ConditionFailed, what, why, next)
}

fn stdin() -> Result<Bytes, Failure> {
    let mut value = Vec::new();
    io::stdin().lock().take(STDIN_BYTES_MAX + 1).read_to_end(&mut value).map_err(|error| {
        Failure::new(Exit::Refused, "cannot read the value from stdin", error.to_string(), "drey set KEY VALUE")
    })?;
    if value.len() as u64 > STDIN_BYTES_MAX {
        let what = format!("the value on stdin has more than {STDIN_BYTES_MAX} bytes");
        return Err(Failure::usage(&what, "a value can have at most 16 MiB", "drey set KEY VALUE"));
    }
    Ok(Bytes::from(value))
}
