//! `drey delete`: deletes one key, a range of keys, or all keys of a bucket.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use bytes::Bytes;
use clap::Args;
use drey_client::proto::{Condition, DeleteRangeRequest, DeleteRequest, KeyRange};
use drey_client::{Cause, Code, Error};
use drey_service::json::JsonBytes;
use drey_service::text::numbers::format_quantity;
use serde::Serialize;

use super::key_path::{KeyPath, Usage, implied_bucket};
use super::{condition_failed, key_not_found};
use crate::habits::elsewhere::Sought;
use crate::habits::words;
use crate::output::progress::Progress;
use crate::output::{note, printable, shell_word};
use crate::{Context, Exit, Failure};

const DELETE: Usage = ("delete", &["BUCKET", "KEY"]);

/// Arguments of `drey delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    #[arg(hide = true, allow_negative_numbers = true)]
    words: Vec<OsString>,
    /// Delete only if the key has this version
    #[arg(long, value_name = "N", conflicts_with_all = ["prefix", "start", "end", "all"])]
    if_version: Option<u64>,
    /// Delete all keys that start with this prefix
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["start", "end", "all"], help_heading = "Many keys at once")]
    prefix: Option<OsString>,
    /// Delete the keys from this one on, inclusive
    #[arg(long, value_name = "KEY", conflicts_with = "all", help_heading = "Many keys at once")]
    start: Option<OsString>,
    /// Delete the keys up to this one, exclusive
    #[arg(long, value_name = "KEY", conflicts_with = "all", help_heading = "Many keys at once")]
    end: Option<OsString>,
    /// Delete all keys of the bucket, and keep the bucket
    #[arg(long, help_heading = "Many keys at once")]
    all: bool,
    /// Delete a range of any size, some thousand keys at a time
    ///
    /// Without it, all keys of the range are deleted at once, or none. Such a range can have 250,000
    /// keys. With it, other clients see the range while a part of it is gone.
    #[arg(long, conflicts_with_all = ["all", "if_version"], help_heading = "Many keys at once")]
    in_steps: bool,
    /// Print the deleted keys
    #[arg(long, conflicts_with_all = ["in_steps", "if_version"], help_heading = "Many keys at once")]
    return_keys: bool,
}

impl DeleteArgs {
    /// Returns whether the command makes many calls.
    pub(crate) fn makes_many_calls(&self) -> bool {
        self.in_steps
    }

    /// Returns the bucket if the command deletes all its keys.
    pub(crate) fn emptied_bucket(&self, implied: &str) -> Option<String> {
        let is_from_first = self.prefix.as_ref().or(self.start.as_ref()).is_some_and(|start| start.is_empty());
        let bucket = self.words.first().map_or(implied.into(), |name| name.to_string_lossy());
        (self.all || (is_from_first && self.end.is_none())).then(|| bucket.into_owned())
    }

    /// Takes the range out of the options. Returns none if the command is about a single key.
    fn range(&mut self) -> Option<KeyRange> {
        let bytes = |word: Option<OsString>| word.map(|word| Bytes::from(word.into_vec()));
        let range = KeyRange {
            start: bytes(self.start.take()),
            end: bytes(self.end.take()),
            prefix: bytes(self.prefix.take()),
        };
        (self.all || range != KeyRange::default()).then_some(range)
    }
}

pub(crate) async fn delete(context: &mut Context, mut args: DeleteArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Deleted<'a> {
        bucket: &'a str,
        key: JsonBytes<'a>,
        deleted: bool,
        version: u64,
    }
    if let Some(range) = args.range() {
        return delete_range(context, args, range).await;
    }
    if args.in_steps || args.return_keys {
        let option = if args.in_steps { "--in-steps" } else { "--return-keys" };
        let what = format!("{option} is for a range of keys");
        return Err(Failure::usage(&what, "the command line has none", "drey delete BUCKET --prefix PREFIX"));
    }
    let (key_path, _) = KeyPath::read(context, &args.words, DELETE)?;
    super::facts::warn_if_locked(context, &key_path).await;
    let condition = args.if_version.map(Condition::version_is);
    let return_previous = condition.is_some();
    let request = DeleteRequest { key: key_path.key.clone(), condition, return_previous, ..DeleteRequest::default() };
    let answer = match context.client.bucket(&key_path.bucket).delete_with(request).await {
        Ok(answer) => answer,
        Err(error) => return Err(key_path.failed_as(context, "delete", "delete {}", &error).await),
    };
    if !answer.applied && args.if_version.is_some() {
        return Err(condition_failed(context, &key_path, answer.previous.as_ref(), "deleted"));
    }
    if !answer.existed {
        return Err(key_not_found(context, "delete {}", &key_path).await);
    }
    if context.output.is_json() {
        let key = JsonBytes(&key_path.key);
        context.output.json(&Deleted { bucket: &key_path.bucket, key, deleted: true, version: answer.version })?;
    } else {
        context.output.line(&format!("deleted `{}`", key_path.key_text()))?;
    }
    Ok(())
}

/// Returns the bucket of a command about a range.
fn bucket_of(words: Vec<OsString>) -> Result<String, Failure> {
    let usage = |why: &str| {
        Failure::usage("`drey delete` takes a key or a range, not both", why, "drey delete BUCKET --prefix PREFIX")
    };
    let mut words = words.into_iter();
    let (bucket, None) = (words.next(), words.next()) else {
        return Err(usage("with a range, the only argument is the bucket"));
    };
    match bucket.map(OsString::into_string) {
        None => Ok(implied_bucket().to_owned()),
        Some(Ok(bucket)) => Ok(bucket),
        Some(Err(_)) => Err(usage("the only argument is the bucket, whose name is UTF-8")),
    }
}

async fn delete_range(context: &mut Context, args: DeleteArgs, range: KeyRange) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Deleted<'a> {
        bucket: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        deleted: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        keys: Option<Vec<JsonBytes<'a>>>,
        version: u64,
    }
    let bucket = bucket_of(args.words)?;
    let is_empty = |bound: &Option<Bytes>| bound.as_ref().is_none_or(Bytes::is_empty);
    if !args.all && is_empty(&range.prefix) && is_empty(&range.start) && range.end.is_none() {
        // In a script, the cause is probably a variable that was never set.
        let next = context.suggest(&format!("delete {} --all", shell_word(bucket.as_bytes(), "BUCKET")));
        return Err(Failure::usage("the range is the whole bucket", "its bounds are empty", &next));
    }
    let request = DeleteRangeRequest {
        range: Some(range.clone()),
        in_steps: args.in_steps,
        return_keys: args.return_keys,
        ..DeleteRangeRequest::default()
    };
    let progress = Progress::count(args.in_steps, "keys deleted");
    let mut deleted = 0;
    let answer = loop {
        let answer = context.client.bucket(&bucket).delete_range_with(request.clone()).await;
        let answer = answer.map_err(|error| failed(context, &bucket, &request, deleted, &error))?;
        deleted += answer.deleted.unwrap_or_default();
        progress.set(deleted);
        if !answer.more {
            break answer;
        }
    };
    progress.finish();
    let count = answer.deleted.map(|_| deleted);
    if count == Some(0) && !args.all {
        note::report(words::empty_range(context, "delete {}", &bucket, Sought::range(range)).await);
    }
    if context.output.is_json() {
        let keys = args.return_keys.then(|| answer.keys.iter().map(|key| JsonBytes(key)).collect());
        context.output.json(&Deleted { bucket: &bucket, deleted: count, keys, version: answer.version })?;
        return Ok(());
    }
    for key in &answer.keys {
        context.output.line(&printable(key))?;
    }
    let what = count.map_or_else(|| "all keys".to_owned(), |count| format_quantity(count, "key"));
    context.output.line(&format!("deleted {what} of bucket `{bucket}`"))?;
    Ok(())
}

fn failed(context: &Context, bucket: &str, request: &DeleteRangeRequest, deleted: u64, error: &Error) -> Failure {
    let bucket_word = shell_word(bucket.as_bytes(), "BUCKET");
    if error.code == Code::BucketNotFound {
        let what = format!("bucket `{bucket}` does not exist");
        return Failure::new(Exit::NotFound, what, "it was never created, or it was dropped", context.suggest("ls"));
    }
    let what = match deleted {
        0 => format!("cannot delete the keys of bucket `{bucket}`"),
        _ => format!("the range of bucket `{bucket}` is not empty yet: deleted {}", format_quantity(deleted, "key")),
    };
    Failure::of_call(what, error, |code| match code {
        Code::InvalidArgument if Cause::of(error) == Some(Cause::NeedsSteps) => {
            let range = Sought::range(request.range.clone().unwrap_or_default()).arguments();
            context.suggest(&format!("delete {bucket_word}{range} --in-steps"))
        }
        code if code.outcome_is_unknown() => {
            format!("{} (some of it may have happened)", context.suggest(&format!("scan {bucket_word}")))
        }
        code => context.suggest_for(code),
    })
}
