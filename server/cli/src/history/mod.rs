//! Declares the commands about history, and implements `history` and `compact`.

mod copy;
mod diff;
mod revert;
mod staged_copy;
mod versions;
mod writer;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use clap::{Args, Subcommand};
use drey_client::proto::{History, Moment, moment::At};
use drey_client::{Code, Error, ReadMode};
use drey_core::operation;
use drey_service::json;
use drey_service::text::moment::{self, format_keep, format_time};
use drey_service::text::numbers::format_bytes;
use serde::Serialize;

use crate::buckets::protect;
use crate::keys::key_path::KeyPath;
use crate::keys::object::SecretsOption;
use crate::output::shell_word;
use crate::{Context, Exit, Failure};

const EXAMPLES: &str = "\
Examples:
  drey history config --keep 7d                 Keep the changes of a bucket for a week
  drey history config color                     List the versions of a key
  drey get config color --at '10m ago'          Read the past
  drey diff config --since '10m ago'            Show what has changed
  drey revert config --to '10m ago'             Undo it

WHEN is a version, `now`, a time such as '10m ago', or one such as 2026-12-24T18:30:00Z.";

#[derive(Debug, Subcommand)]
pub enum HistoryCommand {
    /// List the versions of a key, or show and set the history of a bucket
    #[command(after_help = EXAMPLES)]
    History(HistoryArgs),
    /// Show the keys that differ from an earlier state
    #[command(after_help = EXAMPLES)]
    Diff(diff::DiffArgs),
    /// Give keys the values of an earlier state
    ///
    /// It shows the changes, and asks before it writes them. They get new versions, so you can
    /// revert a revert. Keys that somebody else changes meanwhile stay as they are.
    #[command(after_help = EXAMPLES)]
    Revert(revert::RevertArgs),
    /// Copy a key, a prefix or all keys to another bucket
    ///
    /// Keys that exist there stay, unless you give --replace. Each value or collection is copied
    /// whole, with its time to live.
    #[command(after_help = copy::EXAMPLES)]
    Copy(copy::CopyArgs),
    /// Remove the older part of a bucket's history now
    ///
    /// A bucket removes changes by itself when they are old enough.
    Compact(CompactArgs),
    /// Refuse to drop, replace or empty a bucket
    ///
    /// This holds in all protocols, also for FLUSHALL, until you lift it with --off. Single keys can still be
    /// deleted, and ranges unless they have nearly all keys. `drey ls` shows which buckets are protected.
    Protect(protect::ProtectArgs),
}

impl HistoryCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        match self {
            HistoryCommand::History(args) => history(context, args).await,
            HistoryCommand::Diff(args) => diff::diff(context, args).await,
            HistoryCommand::Revert(args) => revert::revert(context, args).await,
            HistoryCommand::Copy(args) => copy::copy(context, args).await,
            HistoryCommand::Compact(args) => compact(context, args).await,
            HistoryCommand::Protect(args) => protect::protect(context, args).await,
        }
    }

    pub(crate) fn makes_many_calls(&self) -> bool {
        matches!(self, HistoryCommand::Diff(_) | HistoryCommand::Revert(_) | HistoryCommand::Copy(_))
    }
}

#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// The bucket
    bucket: String,
    /// List the versions of this key, newest first
    #[arg(allow_negative_numbers = true)]
    key: Option<OsString>,
    /// Only versions after this version or time, such as '10m ago'
    #[arg(long, value_name = "WHEN", value_parser = parse_moment, requires = "key")]
    since: Option<Moment>,
    /// Only versions up to this version or time
    #[arg(long, value_name = "WHEN", value_parser = parse_moment, requires = "key", alias = "at")]
    until: Option<Moment>,
    /// At most this many versions; 0 means all
    #[arg(long, value_name = "N", requires = "key")]
    limit: Option<usize>,
    /// Keep each change of the bucket for this time: 10m, 2h, 7d, forever, or until-compacted by an etcd client
    #[arg(long, value_name = "TIME", value_parser = moment::parse_keep_ms, conflicts_with = "key")]
    keep: Option<u64>,
    /// Remove the bucket's history, and keep none from now on
    #[arg(long, conflicts_with_all = ["key", "keep"])]
    off: bool,
    #[command(flatten)]
    secrets: SecretsOption,
}

#[derive(Debug, Args)]
pub struct CompactArgs {
    /// The bucket
    bucket: String,
    /// The first state to keep: a version, a time such as '10m ago', or now
    #[arg(long, value_name = "WHEN", value_parser = parse_moment)]
    to: Moment,
}

pub(crate) fn parse_moment(text: &str) -> Result<Moment, String> {
    Ok(match moment::parse(text)? {
        operation::Moment::Version(version) => Moment::version(version.0),
        operation::Moment::TimeMs(time_ms) => Moment { at: Some(At::TimeMs(time_ms)) },
        operation::Moment::AgoMs(ago_ms) => Moment { at: Some(At::AgoMs(ago_ms)) },
        _ => Moment::now(),
    })
}

/// Returns the version of a moment, if it can be read.
pub(crate) async fn version_at(context: &Context, bucket: &str, at: Moment, read: ReadMode) -> Result<u64, Failure> {
    context.client.bucket(bucket).version_at(at, read).await.map_err(|error| failed(context, "read", bucket, &error))
}

pub(crate) fn key_not_found(context: &Context, key_path: &KeyPath, version: u64) -> Failure {
    let (bucket, key) = (shell_word(key_path.bucket.as_bytes(), "BUCKET"), shell_word(&key_path.key, "KEY"));
    let what = format!("key `{}` did not exist", key_path.key_text());
    let why = format!("bucket `{}` had no such key at version {version}", key_path.bucket);
    Failure::new(Exit::NotFound, what, why, context.suggest(&format!("history {bucket} {key}")))
}

/// Returns the error of a failed call about a history, with a command that helps.
fn failed(context: &Context, verb: &str, bucket: &str, error: &Error) -> Failure {
    let word = shell_word(bucket.as_bytes(), "BUCKET");
    Failure::of_call(format!("cannot {verb} the history of bucket `{bucket}`"), error, |code| match code {
        Code::BucketNotFound => context.suggest("ls"),
        _ if error.name() == "no_history" => context.suggest(&format!("history {word} --keep 7d")),
        _ if code == Code::Compacted || error.name() == "future_version" => context.suggest(&format!("history {word}")),
        code => context.suggest_for(code),
    })
}

async fn history(context: &mut Context, args: HistoryArgs) -> Result<(), Failure> {
    let HistoryArgs { bucket, key, since, until, limit, keep, off, secrets } = args;
    if let Some(key) = key {
        let (key_path, limit) = (KeyPath { bucket, key: key.into_vec().into() }, limit.filter(|limit| *limit > 0));
        return versions::list(context, &key_path, since, until, limit.unwrap_or(usize::MAX), secrets).await;
    }
    let history = if keep.is_some() || off {
        let changed = context.client.bucket(&bucket).set_history(keep.map(Duration::from_millis)).await;
        changed.map_err(|error| failed(context, "change", &bucket, &error))?
    } else {
        context.client.describe_bucket(&bucket).await.map_err(|error| failed(context, "read", &bucket, &error))?.history
    };
    if off && !context.output.is_json() {
        return Ok(context.output.line(&format!("bucket `{bucket}` keeps no history any more"))?);
    }
    show(context, &bucket, history)
}

async fn compact(context: &mut Context, CompactArgs { bucket, to }: CompactArgs) -> Result<(), Failure> {
    let compacted = context.client.bucket(&bucket).compact(to).await;
    let history = compacted.map_err(|error| failed(context, "compact", &bucket, &error))?;
    if context.output.is_json() {
        return show(context, &bucket, Some(history));
    }
    Ok(context
        .output
        .line(&format!("the history of bucket `{bucket}` begins with version {}", history.first_version))?)
}

fn show(context: &mut Context, bucket: &str, history: Option<History>) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Line<'a> {
        bucket: &'a str,
        history: Option<json::history::History>,
    }
    if context.output.is_json() {
        return Ok(context.output.json(&Line { bucket, history: history.map(Into::into) })?);
    }
    let Some(History { keep_ms, first_version, first_ms, version, bytes, .. }) = history else {
        let command = context.suggest(&format!("history {} --keep 7d", shell_word(bucket.as_bytes(), "BUCKET")));
        return Ok(context.output.line(&format!("bucket `{bucket}` has no history; to keep one: {command}"))?);
    };
    let rows = [
        ("bucket", bucket.to_owned()),
        ("changes are kept", format_keep(keep_ms)),
        ("first version", format!("{first_version}, of {}", format_time(first_ms))),
        ("current version", version.to_string()),
        ("size of the changes", format_bytes(bytes)),
    ];
    Ok(rows.iter().try_for_each(|(name, value)| context.output.line(&format!("{name:<21}{value}")))?)
}
