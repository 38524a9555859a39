//! Explains arguments that drey takes for a bucket or a key, and other programs for something else.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use drey_client::proto::KeyRange;
use drey_client::{Code, Error};
use drey_core::name::BucketName;

use super::elsewhere::{Search, Sought};
use super::homes::{self, CONSUL, DEFAULT};
use crate::Context;
use crate::keys::key_path::KeyPath;
use crate::output::note::Note;
use crate::output::shell_word;

/// Returns the note for a command with too few or too many arguments.
pub(crate) fn wrong_count(context: &Context, command: &str, words: &[OsString]) -> Option<Note> {
    let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    if let Some(note) = words.iter().find_map(|word| json_for_key(context, word)) {
        return Some(note);
    }
    match (command, &words[..]) {
        ("set", [key]) => {
            let note = Note::new("drey reads the value from stdin only if it is given as `-`");
            Some(note.suggest(context.suggest(&format!("set {} -", shell_word(key, "KEY")))))
        }
        ("set", [key, value, options @ ..]) => {
            let options = options_of_set(options)?;
            let next = format!("set {} {}{options}", shell_word(key, "KEY"), shell_word(value, "VALUE"));
            Some(
                Note::new("the words that follow the value in Redis are options in drey")
                    .suggest(context.suggest(&next)),
            )
        }
        ("get" | "delete", [_, _, _, ..]) => {
            let each = context.suggest(command);
            Some(Note::new(format!("`drey {command}` takes one key")).suggest(format!("xargs -n 1 {each}")))
        }
        _ => None,
    }
}

/// Translates the words behind the value of Redis's `SET`, if drey has an option for each.
fn options_of_set(words: &[&[u8]]) -> Option<String> {
    let mut options = String::new();
    let mut words = words.iter().map(|word| String::from_utf8_lossy(word).to_ascii_uppercase());
    while let Some(word) = words.next() {
        options += &match word.as_str() {
            "NX" => " --if-absent".to_owned(),
            "EX" => format!(" --ttl {}s", words.next()?.parse::<u64>().ok()?),
            "PX" => format!(" --ttl {}ms", words.next()?.parse::<u64>().ok()?),
            _ => return None,
        };
    }
    Some(options)
}

/// Returns the note for a key that is a line of `drey scan`. xargs removes the quotes of such a line.
pub(crate) fn json_for_key(context: &Context, key: &[u8]) -> Option<Note> {
    let is_line = (key.starts_with(b"{\"key\":") || key.starts_with(b"{key:")) && key.ends_with(b"}");
    is_line.then(|| {
        let note = Note::new("the key looks like a line of `drey scan`, which prints JSON into a pipe");
        note.suggest(format!("{} | jq -r .key", context.suggest("scan --keys-only")))
    })
}

/// Returns the note for a key or a prefix that has found nothing, if it looks like a pattern.
fn pattern_for_key(context: &Context, bucket: &str, key: &[u8]) -> Option<Note> {
    key.contains(&b'*').then(|| {
        let next = format!("scan {} --match {}", shell_word(bucket.as_bytes(), "BUCKET"), shell_word(key, "GLOB"));
        Note::new("`*` is an ordinary character in a key or a prefix: only --match takes a pattern")
            .suggest(context.suggest(&next))
    })
}

/// Returns the note for a key of Consul's bucket that `consul kv` cannot name.
pub(crate) fn slash_for_consul(key_path: &KeyPath) -> Option<Note> {
    let has_slash = key_path.bucket == CONSUL && key_path.key.starts_with(b"/");
    has_slash.then(|| Note::new("`consul kv` drops the slash at the beginning of a key, and drey keeps it"))
}

/// Returns the note for a key that does not exist. `command` is as for [`Search::new`].
pub(crate) async fn missing_key(context: &Context, command: &'static str, key_path: &KeyPath) -> Option<Note> {
    let KeyPath { bucket, key } = key_path;
    let elsewhere = Search::new(context, command, Sought::Key(key.clone())).after_miss(bucket).await;
    elsewhere
        .or_else(|| json_for_key(context, key))
        .or_else(|| pattern_for_key(context, bucket, key))
        .or_else(|| slash_for_consul(key_path))
}

/// Returns the note for a range without keys. `command` is as for [`Search::new`].
pub(crate) async fn empty_range(
    context: &Context,
    command: &'static str,
    bucket: &str,
    sought: Sought,
) -> Option<Note> {
    let pattern = match &sought {
        Sought::Range { range: KeyRange { prefix: Some(prefix), .. }, .. } => pattern_for_key(context, bucket, prefix),
        _ => None,
    };
    Search::new(context, command, sought).after_miss(bucket).await.or(pattern)
}

/// Returns the note for a call that has failed. `command` is as for [`Search::new`].
pub(crate) async fn failed_call(
    context: &Context,
    command: &'static str,
    bucket: &str,
    sought: Sought,
    error: &Error,
) -> Option<Note> {
    if error.code == Code::PermissionDenied {
        return Search::new(context, command, sought).after_denial(bucket).await;
    }
    let has_invalid_name = error.code == Code::InvalidArgument && BucketName::new(bucket.to_owned()).is_err();
    let is_missing = error.code == Code::BucketNotFound && !homes::all().iter().any(|home| home == bucket);
    if !is_missing && !has_invalid_name {
        return None;
    }
    let first = Bytes::copy_from_slice(bucket.as_bytes());
    if let Some(note) = json_for_key(context, &first) {
        return Some(note);
    }
    let is_watch = command.starts_with("watch");
    match sought {
        Sought::Key(second) => Some(two_keys(context, is_watch, first, second)),
        Sought::Range { ref range, .. } if is_watch && *range == KeyRange::default() => {
            Some(key_for_watch(context, &first))
        }
        Sought::Range { .. } if is_watch => has_invalid_name.then(|| command_for_watch(context, &sought)),
        Sought::Range { .. } => prefix_for_bucket(context, &first, has_invalid_name),
    }
}

/// etcdctl takes two keys for a range, and redis-cli for a list.
fn two_keys(context: &Context, is_watch: bool, first: Bytes, second: Bytes) -> Note {
    let mut note = Note::new("two arguments mean BUCKET KEY, and neither a range nor two keys");
    if first < second {
        // The name of the bucket may just be mistyped, so no command that deletes the range is suggested.
        let command = if is_watch { "watch" } else { "scan" };
        let range = Sought::range(KeyRange::between(first.clone(), second));
        note = note.suggest(context.suggest(&format!("{command}{}", range.arguments())));
    }
    if is_watch {
        note = note.suggest(context.suggest(&format!("watch {DEFAULT} {} --exec COMMAND", shell_word(&first, "KEY"))));
    }
    note
}

fn key_for_watch(context: &Context, key: &[u8]) -> Note {
    let note = Note::new("a single argument is the bucket, and a key follows its bucket");
    note.suggest(context.suggest(&format!("watch {DEFAULT} {}", shell_word(key, "KEY"))))
}

/// `etcdctl watch --prefix PREFIX -- COMMAND` runs a command for each change.
fn command_for_watch(context: &Context, range: &Sought) -> Note {
    let next = context.suggest(&format!("watch{} --exec COMMAND", range.arguments()));
    Note::new("the argument is the bucket, and a command follows --exec").suggest(next)
}

fn prefix_for_bucket(context: &Context, word: &[u8], has_invalid_name: bool) -> Option<Note> {
    if word == b"0" {
        let note = Note::new("the argument is the bucket: `drey scan` lists all keys without a cursor");
        return Some(note.suggest(context.suggest("scan")));
    }
    has_invalid_name.then(|| {
        let option = if word.contains(&b'*') { "--match" } else { "--prefix" };
        let next = context.suggest(&format!("scan {option} {}", shell_word(word, "PREFIX")));
        Note::new("the argument is the bucket, and neither a prefix nor a pattern").suggest(next)
    })
}

/// Returns the note for an invalid transaction that has lines and no JSON.
pub(crate) fn text_for_json(input: &[u8]) -> Option<Note> {
    let is_text = input.contains(&b'\n') && !input.trim_ascii_start().starts_with(b"{");
    is_text.then(|| Note::new("`drey txn` reads JSON, and not the text that etcdctl reads"))
}

/// Returns the note for `drey export FILE`, if the name of the file is a prefix of keys, as for `consul kv export`.
pub(crate) async fn prefix_for_file(context: &Context, bucket: &str, file: &[u8]) -> Option<Note> {
    let has_extension = file.contains(&b'.');
    if has_extension || file == b"-" {
        return None;
    }
    let folder = Bytes::from([file.strip_suffix(b"/").unwrap_or(file), b"/"].concat());
    for bucket in [bucket, CONSUL] {
        let sought = Sought::prefix(folder.clone());
        let next = format!("scan {}{} --output json", shell_word(bucket.as_bytes(), "BUCKET"), sought.arguments());
        if Search::new(context, "scan {}", sought).finds_in(bucket).await == Some(true) {
            let note = Note::new("the argument is the file to write, and not a prefix: an export has a whole bucket");
            return Some(note.suggest(context.suggest(&next)));
        }
    }
    None
}
