//! `drey watch`: prints the changes of keys, or runs a command for each one.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use drey_client::proto::KeyRange;
use drey_client::{Change, ChangeKind, Code, Error, Watch};
use drey_service::json::JsonBytes;
use drey_service::json::collections::JsonCollection;
use serde::Serialize;
use tokio::time::timeout;

use super::collection::value_or_summary;
use super::key_path::implied_bucket;
use super::scan::{EntryLine, shortened};
use super::watch_exec::Runner;
use crate::habits::elsewhere::{Search, Sought};
use crate::habits::words;
use crate::output::{printable, shell_word};
use crate::{Context, Exit, Failure};

/// The time without a sign of any node after which the user learns of it. A node sends one at least
/// every 20 seconds, and the client needs up to 30 to give up a silent one.
const SILENCE_MAX: Duration = Duration::from_secs(45);

/// The help of `drey watch`, below its options.
pub(crate) const EXAMPLES: &str = "\
Examples:
  drey watch                                    All changes of the bucket `default`
  drey watch users alice                        Those of one key
  drey watch users --prefix a --previous        With the values before the changes
  drey watch users alice --count 1              Wait until a key changes
  drey watch users --from 58                    From the version of `drey scan --show-version`
  drey watch --exec 'echo \"$DREY_KEY: $DREY_VALUE\"'

The command of --exec gets the change as JSON on stdin, and in the variables DREY_BUCKET, DREY_KIND
(put, delete, expire, clear or drop), DREY_KEY, DREY_VALUE and DREY_VERSION. A variable is missing
if the change has no such part, or if it has more than 64 KiB or a zero byte.";

/// Arguments of `drey watch`.
#[derive(Debug, Args)]
pub struct WatchArgs {
    /// The bucket [default: default]
    bucket: Option<String>,
    /// Only this key
    #[arg(conflicts_with_all = ["prefix", "start", "end"])]
    key: Option<OsString>,
    /// Only keys that start with this prefix
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["start", "end"])]
    prefix: Option<OsString>,
    /// Lower bound of the keys, inclusive
    #[arg(long, value_name = "KEY")]
    start: Option<OsString>,
    /// Upper bound of the keys, exclusive
    #[arg(long, value_name = "KEY")]
    end: Option<OsString>,
    /// Start with the changes of this version, which must be recent or in the bucket's history
    /// [default: the next change]
    #[arg(long, value_name = "VERSION")]
    from: Option<u64>,
    /// Stop after this many changes
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Show the previous value of each key, if the nodes still have it
    #[arg(long)]
    previous: bool,
    /// Run this shell command for each change, one after the other
    ///
    /// If the command fails, drey ends with its exit code, and names the version to continue from.
    #[arg(long, value_name = "COMMAND")]
    exec: Option<OsString>,
}

/// A change in JSON.
#[derive(Serialize)]
pub(crate) struct ChangeLine<'a> {
    pub(crate) kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<JsonBytes<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<JsonBytes<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    collection: Option<JsonCollection>,
    #[serde(skip)]
    shown: Option<Bytes>,
    #[serde(skip)]
    shown_previous: Option<Bytes>,
    pub(crate) version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<EntryLine<'a>>,
}

impl<'a> ChangeLine<'a> {
    fn new(change: &'a Change) -> ChangeLine<'a> {
        let (kind, entry) = match &change.kind {
            ChangeKind::Put(entry) => ("put", Some(entry)),
            ChangeKind::Delete(_) => ("delete", None),
            ChangeKind::Expire(_) => ("expire", None),
            ChangeKind::Clear => ("clear", None),
            ChangeKind::Drop => ("drop", None),
        };
        ChangeLine {
            kind,
            key: change.key().map(|key| JsonBytes(key)),
            value: entry.filter(|entry| entry.collection.is_none()).map(|entry| JsonBytes(&entry.value)),
            collection: entry.and_then(|entry| entry.collection.clone()).map(Into::into),
            shown: entry.map(value_or_summary),
            shown_previous: change.previous.as_ref().map(value_or_summary),
            version: change.version,
            ttl_ms: entry.and_then(|entry| entry.ttl_ms),
            previous: change.previous.as_ref().map(|entry| EntryLine::new(entry, false)),
        }
    }

    /// Returns the change as a line of text. Long values are shortened for a terminal.
    fn text(&self, is_terminal: bool) -> String {
        let value = |value: &Bytes| if is_terminal { shortened(value) } else { printable(value) };
        let key = self.key.as_ref().map(|JsonBytes(key)| printable(key)).unwrap_or_default();
        let new = self.shown.as_ref().map(|new| format!("  {}", value(new))).unwrap_or_default();
        let previous = self.shown_previous.as_ref();
        let previous = previous.map(|previous| format!("  (before: {})", value(previous))).unwrap_or_default();
        format!("{:>10}  {:<6}  {key}{new}{previous}", self.version, self.kind)
    }
}

pub(crate) async fn watch(context: &mut Context, args: WatchArgs) -> Result<ExitCode, Failure> {
    let bucket = args.bucket.unwrap_or_else(|| implied_bucket().to_owned());
    let bytes = |word: Option<OsString>| word.map(|word| Bytes::from(word.into_vec()));
    let range = KeyRange { start: bytes(args.start), end: bytes(args.end), prefix: bytes(args.prefix) };
    let (watch, sought) = match bytes(args.key) {
        // No key is empty, so this is a mistake, such as a variable that is not set.
        Some(key) if key.is_empty() => {
            return Err(Failure::usage("cannot watch a key without a name", "the key is empty", "drey watch --help"));
        }
        Some(key) => (Watch::key(key.clone()), Sought::Key(key)),
        None => (Watch::range(range.clone()), Sought::range(range)),
    };
    // For the client, 0 means the next change. There is no change of version 0.
    let from = args.from.map_or(0, |version| version.max(1));
    let watch = watch.from(from).with_previous(args.previous);
    let runner = args.exec.map(|command| Runner::new(&bucket, command)).transpose();
    let mut runner = runner.map_err(|error| Failure::local("cannot receive signals", &error))?;
    let failed = |context: &Context, error: &Error| watch_failed(context, &bucket, error);
    let mut changes = match context.client.bucket(&bucket).watch(watch).await {
        Ok(changes) => changes,
        Err(error) => {
            let note = words::failed_call(context, "watch {}", &bucket, sought, &error).await;
            return Err(failed(context, &error).with(note));
        }
    };
    let mut search = Search::new(context, "watch {}", sought).beside_watch(&bucket);
    if !context.output.is_json() && runner.is_none() {
        context.output.line(&format!("{:>10}  {:<6}  KEY", "VERSION", "CHANGE"))?;
        context.output.finish()?;
    }
    let mut is_silent = false;
    let mut left = args.count.unwrap_or(u64::MAX);
    while left > 0 {
        let received = timeout(SILENCE_MAX, changes.next_changes());
        let received = match &mut runner {
            Some(runner) => tokio::select! {
                received = received => received,
                exit = runner.interrupted() => return Ok(exit),
            },
            None => received.await,
        };
        let Ok(received) = received else {
            if !is_silent {
                // Continue if stderr is closed.
                drop(io::stderr().write_all(b"no node answers; the watch continues when one does\n"));
            }
            is_silent = true;
            continue;
        };
        is_silent = false;
        let received = received.map_err(|error| failed(context, &error))?.changes;
        if !received.is_empty() {
            // The watch is in the right bucket.
            drop(search.take());
        }
        for change in received.iter().take(usize::try_from(left).unwrap_or(usize::MAX)) {
            left -= 1;
            let line = ChangeLine::new(change);
            match &mut runner {
                Some(runner) => {
                    if let Some(exit) = runner.run(context, &line).await? {
                        return Ok(exit);
                    }
                }
                None if context.output.is_json() => context.output.json(&line)?,
                None => {
                    let text = line.text(context.output.is_terminal());
                    context.output.line(&text)?;
                }
            }
        }
        context.output.finish()?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the error of a watch that cannot begin or continue.
fn watch_failed(context: &Context, bucket: &str, error: &Error) -> Failure {
    let word = shell_word(bucket.as_bytes(), "BUCKET");
    match error.code {
        Code::BucketNotFound => {
            let what = format!("bucket `{bucket}` does not exist");
            Failure::new(Exit::NotFound, what, "it was never created, or it was dropped", context.suggest("ls"))
        }
        code => Failure::of_call(format!("cannot watch bucket `{bucket}`"), error, |_| match code {
            Code::Compacted => context.suggest(&format!("scan {word} --show-version")),
            _ => context.suggest_for(code),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_client::proto::Entry;

    #[test]
    fn changes_are_lines_of_text_or_json() {
        let entry =
            |value: &'static str| Entry { key: "k".into(), value: value.into(), version: 7, ..Entry::default() };
        let put = Change { version: 8, kind: ChangeKind::Put(entry("new")), previous: Some(entry("old")) };
        let clear = Change { version: 9, kind: ChangeKind::Clear, previous: None };
        let [put, clear] = [&put, &clear].map(ChangeLine::new);
        assert_eq!(put.text(true).trim(), "8  put     k  new  (before: old)");
        assert_eq!(clear.text(true).trim(), "9  clear");
        let json = |line: &ChangeLine<'_>| serde_json::to_string(line).expect("it can be written");
        let previous = r#"{"key":"k","value":"old","version":7}"#;
        assert_eq!(
            json(&put),
            format!(r#"{{"kind":"put","key":"k","value":"new","version":8,"previous":{previous}}}"#)
        );
        assert_eq!(json(&clear), r#"{"kind":"clear","version":9}"#);
    }
}
