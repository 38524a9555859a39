//! `drey scan`, and the printing of key lists for other commands.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;

use bytes::Bytes;
use clap::{ArgAction, Args};
use drey_client::proto::{Entry, KeyRange, Moment};
use drey_client::{Code, Error, ReadMode, Scan};
use drey_service::json::JsonBytes;
use drey_service::json::collections::JsonCollection;
use drey_service::text::duration;
use serde::Serialize;

use super::collection::value_or_summary;
use super::key_path::{KeyPath, implied_bucket};
use super::object;
use crate::habits::elsewhere::Sought;
use crate::habits::words;
use crate::output::{Output, note, printable};
use crate::{Context, Exit, Failure, history};

/// The maximum width of the key and value columns on a terminal, in characters.
const KEY_WIDTH_MAX: usize = 40;
const VALUE_WIDTH_MAX: usize = 60;

/// Arguments of `drey scan`.
#[derive(Debug, Args)]
pub struct ScanArgs {
    /// The bucket [default: default]
    bucket: Option<String>,
    /// Only keys that start with this prefix
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["start", "end"])]
    prefix: Option<OsString>,
    /// Lower bound of the keys, inclusive
    #[arg(long, value_name = "KEY")]
    start: Option<OsString>,
    /// Upper bound of the keys, exclusive
    #[arg(long, value_name = "KEY")]
    end: Option<OsString>,
    /// Only keys that match this pattern, such as '*alice*'
    ///
    /// `*` stands for any bytes, `?` for one, and `[a-z]` for one of these. The node does the search.
    #[arg(long = "match", value_name = "GLOB")]
    glob: Option<OsString>,
    /// Print the number of the keys instead
    #[arg(long)]
    count: bool,
    /// At most this many keys; 0 means all
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    limit: u64,
    /// List from the last key to the first
    #[arg(long)]
    reverse: bool,
    /// List keys without their values
    #[arg(long)]
    keys_only: bool,
    /// Read the state at a version, or at a time such as '10m ago'; the bucket must have history
    #[arg(long, value_name = "WHEN", value_parser = history::parse_moment)]
    at: Option<Moment>,
    #[command(flatten)]
    snapshot: SnapshotOption,
    #[command(flatten)]
    version: VersionOption,
}

/// The option of the commands that read a range of any size.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct SnapshotOption {
    /// Whether all keys must be of one moment
    ///
    /// A node drops a snapshot when it stops, or when the reader pauses for half a minute. With
    /// --consistent=false, the other keys then come from a newer snapshot.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1)]
    #[arg(require_equals = true, default_value_t = true, default_missing_value = "true", hide_possible_values = true)]
    pub(crate) consistent: bool,
}

/// What to do about a scan that has lost its snapshot.
pub(crate) const AFTER_LOST_SNAPSHOT: &str =
    "the same command with a faster reader, or with --consistent=false if the keys may be of several moments";

/// The option of all listings that gives a watch its beginning.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct VersionOption {
    /// End with a line that has the version of the listing, and the one for `drey watch --from`
    ///
    /// A watch from there misses no change. In JSON, the line is {"version":57,"watch_from":58}.
    #[arg(long)]
    pub(crate) show_version: bool,
}

pub(crate) async fn scan(context: &mut Context, args: ScanArgs) -> Result<(), Failure> {
    let bucket = args.bucket.unwrap_or_else(|| implied_bucket().to_owned());
    let bytes = |word: Option<OsString>| word.map(|word| Bytes::from(word.into_vec()));
    let range = KeyRange { start: bytes(args.start), end: bytes(args.end), prefix: bytes(args.prefix) };
    let glob = bytes(args.glob);
    let sought = Sought::Range { range: range.clone(), glob: glob.clone() };
    let scan = Scan::range(range).limit(args.limit).reverse(args.reverse).keys_only(args.keys_only);
    let mut scan = glob.iter().cloned().fold(scan, Scan::matching).consistent(args.snapshot.consistent);
    if let Some(at) = args.at {
        scan = scan.at_version(history::version_at(context, &bucket, at, ReadMode::Linearizable).await?);
    }
    let printed = if args.count {
        print_count(context, &bucket, scan).await
    } else {
        print_entries(context, &bucket, scan, args.keys_only, glob).await
    };
    conclude(context, &bucket, sought, args.version, printed).await
}

/// What a listing has printed.
pub(crate) struct Printed {
    pub(crate) has_keys: bool,
    /// The version of the listing's first view. Later views are newer, so a watch from there may repeat a change that
    /// the listing has, but it misses none.
    pub(crate) version: Option<u64>,
}

/// Why a listing has ended early.
pub(crate) enum Stopped {
    Call(Error),
    Output(io::Error),
}

impl From<Error> for Stopped {
    fn from(error: Error) -> Stopped {
        Stopped::Call(error)
    }
}

impl From<io::Error> for Stopped {
    fn from(error: io::Error) -> Stopped {
        Stopped::Output(error)
    }
}

async fn print_count(context: &mut Context, bucket: &str, scan: Scan) -> Result<Printed, Stopped> {
    let (count, version) = context.client.bucket(bucket).count_with_version(scan).await?;
    // As with `get`, a script gets the plain result.
    let line = if context.output.is_json_explicit() { format!("{{\"count\":{count}}}") } else { count.to_string() };
    context.output.line(&line)?;
    Ok(Printed { has_keys: count > 0, version: Some(version) })
}

async fn print_entries(
    context: &mut Context,
    bucket: &str,
    scan: Scan,
    keys_only: bool,
    glob: Option<Bytes>,
) -> Result<Printed, Stopped> {
    let mut stream = context.client.bucket(bucket).scan(scan).await?;
    let mut lines = EntryLines::new(keys_only);
    let mut version = None;
    // Show each chunk before waiting for the next.
    while let Some(chunk) = stream.next_chunk().await? {
        version.get_or_insert(chunk.version);
        let entries: Vec<Listed> = chunk.entries.into_iter().map(Listed::Entry).collect();
        lines.write(&mut context.output, &entries)?;
        context.output.finish()?;
        if chunk.more && !context.output.is_json() {
            context.output.line(&format!(
                "There {} more keys: use a higher --limit.",
                if glob.is_some() { "may be" } else { "are" }
            ))?;
        }
    }
    if lines.is_empty() && !context.output.is_json() {
        let lacks_stars = glob.is_some_and(|glob| !glob.contains(&b'*'));
        context.output.line(if lacks_stars {
            "no keys; to find a part of a name: --match '*PART*'"
        } else {
            "no keys"
        })?;
    }
    Ok(Printed { has_keys: !lines.is_empty(), version })
}

/// Ends a listing. If it has failed or is empty, the user learns where the keys may be.
pub(crate) async fn conclude(
    context: &mut Context,
    bucket: &str,
    sought: Sought,
    option: VersionOption,
    printed: Result<Printed, Stopped>,
) -> Result<(), Failure> {
    let printed = match printed {
        Ok(printed) => printed,
        Err(Stopped::Output(error)) => return Err(error.into()),
        Err(Stopped::Call(error)) => {
            let note = words::failed_call(context, "scan {}", bucket, sought, &error).await;
            return Err(scan_failed(context, bucket, &error).with(note));
        }
    };
    if option.show_version {
        print_version(context, printed.version)?;
    }
    context.output.finish()?;
    if !printed.has_keys {
        note::report(words::empty_range(context, "scan {}", bucket, sought).await);
    }
    Ok(())
}

fn print_version(context: &mut Context, version: Option<u64>) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct VersionLine {
        version: u64,
        watch_from: u64,
    }
    let version = version.ok_or_else(|| {
        Failure::new(Exit::Refused, "the listing has no version", "the node has sent none", context.suggest("node"))
    })?;
    let watch_from = version.saturating_add(1);
    if context.output.is_json() {
        return Ok(context.output.json(&VersionLine { version, watch_from })?);
    }
    Ok(context.output.line(&format!("version {version}; to watch the changes after it: --from {watch_from}"))?)
}

/// Returns the error for a bucket that cannot be read.
fn scan_failed(context: &Context, bucket: &str, error: &Error) -> Failure {
    if error.code == Code::BucketNotFound {
        let key_path = KeyPath { bucket: bucket.to_owned(), key: Bytes::new() };
        return key_path.failed(context, "scan", error);
    }
    Failure::of_call(format!("cannot scan bucket `{bucket}`"), error, |code| match code {
        Code::Compacted if error.message.starts_with("the scan ended") => AFTER_LOST_SNAPSHOT.to_owned(),
        code => context.suggest_for(code),
    })
}

/// An entry in JSON.
#[derive(Serialize)]
pub(crate) struct EntryLine<'a> {
    key: JsonBytes<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<JsonBytes<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    collection: Option<JsonCollection>,
    version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

impl<'a> EntryLine<'a> {
    pub(crate) fn new(entry: &'a Entry, keys_only: bool) -> EntryLine<'a> {
        EntryLine {
            key: JsonBytes(&entry.key),
            value: (!keys_only && entry.collection.is_none()).then_some(JsonBytes(&entry.value)),
            collection: entry.collection.clone().map(Into::into),
            version: entry.version,
            ttl_ms: entry.ttl_ms,
        }
    }
}

/// An item of a list.
pub(crate) enum Listed {
    Entry(Entry),
    /// The common prefix of several keys.
    Folder(Bytes),
}

/// Prints a list while it arrives, since it may be larger than memory. The first part determines
/// the width of the columns.
pub(crate) struct EntryLines {
    keys_only: bool,
    key_width: Option<usize>,
    is_empty: bool,
}

impl EntryLines {
    pub(crate) fn new(keys_only: bool) -> EntryLines {
        EntryLines { keys_only, key_width: None, is_empty: true }
    }

    /// Returns whether nothing was printed yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.is_empty
    }

    pub(crate) fn write(&mut self, output: &mut Output, part: &[Listed]) -> io::Result<()> {
        #[derive(Serialize)]
        struct FolderLine<'a> {
            prefix: JsonBytes<'a>,
        }
        self.is_empty &= part.is_empty();
        if output.is_json() {
            return part.iter().try_for_each(|listed| match listed {
                Listed::Entry(entry) => output.json(&EntryLine::new(entry, self.keys_only)),
                Listed::Folder(folder) => output.json(&FolderLine { prefix: JsonBytes(folder) }),
            });
        }
        let key = |listed: &Listed| match listed {
            Listed::Entry(entry) => printable(&entry.key),
            Listed::Folder(folder) => printable(folder),
        };
        let keys: Vec<String> = part.iter().map(key).collect();
        let key_width = match self.key_width {
            Some(width) => width,
            None if keys.is_empty() => return Ok(()),
            None => {
                let widest = keys.iter().map(|key| key.chars().count()).max().unwrap_or(0);
                let width = widest.clamp("KEY".len(), KEY_WIDTH_MAX);
                self.key_width = Some(width);
                let value = if self.keys_only { "" } else { "VALUE" };
                output.line(&format!("{:<width$}  {:>10}  {:>8}  {value}", "KEY", "VERSION", "TTL"))?;
                width
            }
        };
        for (key, listed) in keys.iter().zip(part) {
            let Listed::Entry(entry) = listed else {
                output.line(key)?;
                continue;
            };
            let value = match (self.keys_only, output.is_terminal()) {
                (true, _) => String::new(),
                (false, true) => shortened(&value_or_summary(entry)),
                (false, false) => printable(&value_or_summary(entry)),
            };
            let ttl = entry.ttl_ms.map_or("-".to_owned(), duration::format);
            output.line(&format!("{key:<key_width$}  {:>10}  {ttl:>8}  {value}", entry.version))?;
        }
        Ok(())
    }
}

/// Shortens a value that is too long for one line, and adds its length. Of an object of Kubernetes,
/// which may be a Secret, only the name is left.
pub(crate) fn shortened(value: &[u8]) -> String {
    if let Some(label) = object::label(value) {
        return label;
    }
    // A character has at most four bytes.
    let text = printable(&value[..value.len().min(VALUE_WIDTH_MAX * 4)]);
    if text.chars().count() <= VALUE_WIDTH_MAX && value.len() <= VALUE_WIDTH_MAX * 4 {
        return text;
    }
    let start: String = text.chars().take(VALUE_WIDTH_MAX).collect();
    format!("{start}… ({} bytes)", value.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_values_are_shortened_on_a_terminal() {
        assert_eq!(shortened(b"short"), "short");
        let cut = shortened("\u{e4}".repeat(1_000).as_bytes());
        assert_eq!(cut, format!("{}… (2000 bytes)", "\u{e4}".repeat(60)));
    }
}
