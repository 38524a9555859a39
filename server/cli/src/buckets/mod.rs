//! Declares the commands about buckets, and implements `create`, `drop` and `ls`.

pub(crate) mod checkpoint;
pub(crate) mod export;
mod export_format;
mod export_rdb;
pub(crate) mod flags;
pub(crate) mod folders;
pub(crate) mod import;
pub(crate) mod protect;
pub(crate) mod update;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use bytes::Bytes;
use clap::{Args, Subcommand};
use drey_client::proto::{Bucket, CreateBucketRequest};
use drey_client::{Code, Error};
use drey_service::json::history::History;
use drey_service::text::numbers::format_bytes;
use drey_service::text::{duration, moment};
use serde::Serialize;

use crate::habits::elsewhere::Sought;
use crate::habits::homes;
use crate::keys::key_path::implied_bucket;
use crate::keys::scan;
use crate::output::{note, printable, shell_word};
use crate::{Context, Exit, Failure};

/// The commands about buckets, in the order of the help.
#[derive(Debug, Subcommand)]
pub enum BucketCommand {
    /// Create a bucket
    ///
    /// A bucket is a namespace: equal keys in different buckets are different keys. The bucket
    /// `default` always exists.
    Create(CreateArgs),
    /// Delete a bucket and all its keys
    Drop(DropArgs),
    /// List all buckets, or the keys and values of one
    ///
    /// Keys with a slash are listed like files in folders. `drey scan` lists all keys.
    Ls(LsArgs),
    /// Write the rows of a file, or the keys of Redis or etcd, to a bucket
    ///
    /// drey recognizes a file by its content: a table with the columns key, value and ttl_ms; JSON,
    /// such as {"key": "a", "value": "b", "ttl_ms": 60000}; .env; an export of Consul or etcdctl; an RDB
    /// file; a snapshot of etcd. It checks the whole file before it writes the first row. The clients of etcd
    /// and Consul find the keys of an export only if you name their bucket: `etcd` or `consul`.
    ///
    /// A running etcd is copied with its revisions and leases, and followed until Ctrl-C switches to drey.
    /// --follow does the same for Redis, also behind Sentinel or in a cluster.
    #[command(allow_missing_positional = true)]
    Import(import::ImportArgs),
    /// Write a bucket to a file
    ///
    /// The file has JSON lines, or CSV if its name ends with .csv. With .rdb, Redis and Valkey can start
    /// from it. drey compresses it with gzip if its name ends with .gz. Keys that expire, also with a lease,
    /// have their remaining time to live.
    #[command(allow_missing_positional = true)]
    Export(export::ExportArgs),
}

impl BucketCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        match self {
            BucketCommand::Create(args) => create(context, &args).await,
            BucketCommand::Drop(args) => drop(context, &args).await,
            BucketCommand::Ls(args) => ls(context, args).await,
            BucketCommand::Import(args) => import::import(context, args).await,
            BucketCommand::Export(args) => export::export(context, args).await,
        }
    }

    pub(crate) fn makes_many_calls(&self) -> bool {
        matches!(self, BucketCommand::Import(_) | BucketCommand::Export(_))
    }
}

/// Arguments of `drey create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Name of the new bucket
    bucket: String,
    /// Default time to live of its keys: 500ms, 10s, 5m, 2h, 7d, or a number of seconds
    #[arg(long, value_name = "TIME", value_parser = duration::parse_ttl_ms, allow_hyphen_values = true)]
    ttl: Option<u64>,
    /// Approximate limit for all its keys and values: 512KiB, 10GiB, or a number of bytes
    #[arg(long, value_name = "BYTES", value_parser = drey_service::text::size::parse)]
    max_bytes: Option<u64>,
    /// Keep each change for this time, to read the past and to undo mistakes: 10m, 2h, 7d, forever, or until-compacted by an etcd client
    #[arg(long, value_name = "TIME", value_parser = moment::parse_keep_ms)]
    history: Option<u64>,
    /// Succeed if the bucket exists already
    #[arg(long)]
    if_not_exists: bool,
}

/// Arguments of `drey drop`.
#[derive(Debug, Args)]
pub struct DropArgs {
    /// Name of the bucket
    pub(crate) bucket: String,
}

/// Arguments of `drey ls`.
#[derive(Debug, Args)]
pub struct LsArgs {
    /// List the keys and values of this bucket
    bucket: Option<String>,
    /// List only keys that start with this prefix, such as photos/
    prefix: Option<OsString>,
    /// List keys and values instead of buckets; without BUCKET, those of `default`
    #[arg(short = 'd', long)]
    data: bool,
    /// List keys with this text behind the prefix as one folder; '' lists them all
    #[arg(long, value_name = "TEXT", default_value = "/")]
    delimiter: OsString,
    #[command(flatten)]
    version: scan::VersionOption,
}

/// Returns the text for a bucket's number of keys or bytes. `about` precedes a number that is complete.
pub(crate) fn measured(bucket: &Bucket, about: &str, number: String) -> String {
    match (bucket.is_size_hidden, bucket.is_lower_bound) {
        (true, _) => "hidden".to_owned(),
        (false, true) => format!("over {number}"),
        (false, false) => format!("{about}{number}"),
    }
}

/// A bucket in JSON.
#[derive(Serialize)]
struct BucketLine<'a> {
    name: &'a str,
    group: u32,
    keys_estimate: u64,
    bytes_estimate: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    is_lower_bound: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    is_size_hidden: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    is_quota_bound: Option<bool>,
    created_ms: u64,
    created_version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    default_ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<History>,
    #[serde(skip_serializing_if = "Option::is_none")]
    is_protected: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    evicts: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    evicted_keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    importing: Option<ImportLine<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<bool>,
}

#[derive(Serialize)]
struct ImportLine<'a> {
    source: &'a str,
    idle_ms: u64,
    is_abandoned: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    staged_for: Option<&'a str>,
}

impl<'a> From<&'a Bucket> for BucketLine<'a> {
    fn from(bucket: &'a Bucket) -> BucketLine<'a> {
        BucketLine {
            name: &bucket.name,
            group: bucket.group,
            keys_estimate: bucket.keys_estimate,
            bytes_estimate: bucket.bytes_estimate,
            is_lower_bound: bucket.is_lower_bound.then_some(true),
            is_size_hidden: bucket.is_size_hidden.then_some(true),
            is_quota_bound: bucket.is_quota_bound.then_some(true),
            created_ms: bucket.created_ms,
            created_version: bucket.created_version,
            default_ttl_ms: bucket.default_ttl_ms,
            max_bytes: bucket.max_bytes,
            history: bucket.history.map(History::from),
            is_protected: bucket.is_protected.then_some(true),
            evicts: bucket.evicts.then_some(true),
            evicted_keys: bucket.evicts.then_some(bucket.evicted_keys),
            importing: bucket.importing.as_ref().map(|import| ImportLine {
                source: &import.source,
                idle_ms: import.idle_ms,
                is_abandoned: import.is_abandoned,
                staged_for: import.staged_for.as_deref(),
            }),
            created: None,
        }
    }
}

pub(crate) async fn create(context: &mut Context, args: &CreateArgs) -> Result<(), Failure> {
    let request = CreateBucketRequest {
        name: args.bucket.clone(),
        default_ttl_ms: args.ttl,
        max_bytes: args.max_bytes,
        history_ms: args.history,
        if_not_exists: args.if_not_exists,
        ..CreateBucketRequest::default()
    };
    let (bucket, created) =
        context.client.create_bucket_with(request).await.map_err(|error| {
            failed(context, &format!("cannot create bucket `{}`", args.bucket), &args.bucket, &error)
        })?;
    if context.output.is_json() {
        context.output.json(&BucketLine { created: Some(created), ..BucketLine::from(&bucket) })?;
    } else if created {
        context.output.line(&format!("created bucket `{}`", bucket.name))?;
    } else {
        let lacks = if args.history.is_some() && bucket.history.is_none() { ", without history" } else { "" };
        context.output.line(&format!("bucket `{}` already exists{lacks}", bucket.name))?;
    }
    if bucket.history.is_none() {
        context.output.finish()?;
        note::report(homes::without_history(context, &bucket.name));
    }
    Ok(())
}

pub(crate) async fn drop(context: &mut Context, args: &DropArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Dropped<'a> {
        name: &'a str,
        dropped: bool,
    }
    let existed = context
        .client
        .drop_bucket(&args.bucket)
        .await
        .map_err(|error| failed(context, &format!("cannot drop bucket `{}`", args.bucket), &args.bucket, &error))?;
    if !existed {
        let what = format!("bucket `{}` does not exist", args.bucket);
        return Err(Failure::new(Exit::NotFound, what, "there is nothing to drop", context.suggest("ls")));
    }
    if context.output.is_json() {
        context.output.json(&Dropped { name: &args.bucket, dropped: true })?;
    } else {
        context.output.line(&format!("dropped bucket `{}`", args.bucket))?;
    }
    Ok(())
}

pub(crate) async fn ls(context: &mut Context, args: LsArgs) -> Result<(), Failure> {
    if args.data || args.bucket.is_some() {
        let bucket = args.bucket.unwrap_or_else(|| implied_bucket().to_owned());
        let prefix = Bytes::from(args.prefix.unwrap_or_default().into_vec());
        let printed = folders::list(context, &bucket, prefix.clone(), args.delimiter.into_vec().into()).await;
        return scan::conclude(context, &bucket, Sought::prefix(prefix), args.version, printed).await;
    }
    if args.version.show_version {
        let why = "each bucket has its own versions";
        return Err(Failure::usage("--show-version needs a bucket", why, &context.suggest("ls BUCKET --show-version")));
    }
    let mut buckets = context
        .client
        .list_buckets("")
        .await
        .map_err(|error| failed(context, "cannot list the buckets", "", &error))?;
    buckets.sort_by(|left, right| left.name.cmp(&right.name));
    if context.output.is_json() {
        for bucket in &buckets {
            context.output.json(&BucketLine::from(bucket))?;
        }
        return Ok(());
    }
    let row = |bucket: &Bucket| {
        let bound = if bucket.is_quota_bound { ", bound" } else { "" };
        vec![
            bucket.name.clone(),
            measured(bucket, "~", bucket.keys_estimate.to_string()),
            measured(bucket, "~", format_bytes(bucket.bytes_estimate)),
            bucket.max_bytes.map_or("-".to_owned(), format_bytes) + bound + if bucket.evicts { ", evicts" } else { "" },
            bucket.default_ttl_ms.map_or("-".to_owned(), duration::format),
            bucket.group.to_string(),
            bucket.history.map_or("-".to_owned(), |history| moment::format_keep(history.keep_ms)),
            if bucket.is_protected { "yes" } else { "-" }.to_owned(),
        ]
    };
    let header = ["BUCKET", "KEYS", "SIZE", "MAX SIZE", "TTL", "GROUP", "HISTORY", "PROTECTED"];
    let unused = match buckets.iter().any(|bucket| bucket.is_protected) {
        true => 0,
        false => 1 + usize::from(buckets.iter().all(|bucket| bucket.history.is_none())),
    };
    let shown = header.len() - unused;
    let rows = buckets.iter().map(|bucket| row(bucket)[..shown].to_vec()).collect();
    context.output.table(&header[..shown], &[1, 2, 3, 4, 5, 6], rows)?;
    for Bucket { name, importing, .. } in &buckets {
        let Some(import) = importing else { continue };
        let source = printable(import.source.as_bytes());
        let line = match &import.staged_for {
            Some(bucket) => format!("`{name}` is the new copy that an import makes for `{bucket}`"),
            None if import.is_abandoned => format!(
                "`{name}` takes no writes: its import from {source} was abandoned {} ago\n  run it again, or end it: {}",
                duration::format(import.idle_ms / 1_000 * 1_000),
                context.suggest(&format!("import --abort {name}"))
            ),
            None => format!("`{name}` is importing from {source}, and takes no other writes"),
        };
        line.lines().try_for_each(|line| context.output.line(line))?;
    }
    Ok(())
}

/// Returns the error of a failed call about buckets, with a command that helps.
fn failed(context: &Context, what: &str, bucket: &str, error: &Error) -> Failure {
    let bucket = shell_word(bucket.as_bytes(), "BUCKET");
    Failure::of_call(what, error, |code| match code {
        Code::BucketExists => context.suggest(&format!("ls {bucket}")),
        Code::BucketNotFound | Code::Refused => context.suggest("ls"),
        Code::InvalidArgument => "drey create --help".to_owned(),
        code if code.outcome_is_unknown() => context.suggest("ls"),
        code => context.suggest_for(code),
    })
}
