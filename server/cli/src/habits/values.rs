//! Explains a `drey set` that has succeeded, and for which another program would have written something else.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bytes::Bytes;
use drey_core::name::BucketName;
use rustix::fs::{FileType, fstat};

use super::elsewhere::{Search, Sought};
use super::homes::DEFAULT;
use super::words;
use crate::Context;
use crate::keys::key_path::KeyPath;
use crate::output::note::Note;
use crate::output::shell_word;

/// The words that can follow the value of Redis's `SET` alone. `GET` is left out, because it is also a common value.
const WORDS_OF_SET: [&str; 3] = ["NX", "XX", "KEEPTTL"];

/// A key that `drey set` has written.
pub(crate) struct Written<'a> {
    pub(crate) key_path: &'a KeyPath,
    pub(crate) is_bucket_named: bool,
    /// The last argument, which is the value or `-`.
    pub(crate) typed: &'a OsStr,
    pub(crate) is_value_empty: bool,
}

fn stdin_type() -> FileType {
    fstat(io::stdin()).map_or(FileType::Unknown, |stat| FileType::from_raw_mode(stat.st_mode))
}

impl Written<'_> {
    /// Returns the note for the write, if it needs one.
    pub(crate) async fn note(&self, context: &Context) -> Option<Note> {
        let of_words = self
            .file_for_value(context)
            .or_else(|| self.dash_for_value(context))
            .or_else(|| self.option_for_value())
            .or_else(|| words::json_for_key(context, &self.key_path.key))
            .or_else(|| words::slash_for_consul(self.key_path));
        if of_words.is_some() || self.is_bucket_named {
            return of_words;
        }
        if let Some(note) = self.bucket_for_key(context).await {
            return Some(note);
        }
        // The keys of etcd and Consul are paths. Other writes are spared the search.
        if self.key_path.bucket != DEFAULT || !self.key_path.key.contains(&b'/') {
            return None;
        }
        Search::new(context, "set {} VALUE", Sought::Key(self.key_path.key.clone())).after_write().await
    }

    /// `consul kv put KEY @FILE` writes the content of the file.
    fn file_for_value(&self, context: &Context) -> Option<Note> {
        let file = self.typed.as_bytes().strip_prefix(b"@")?;
        let path = Path::new(OsStr::from_bytes(file));
        let is_file = path.metadata().is_ok_and(|metadata| !metadata.is_dir());
        is_file.then(|| {
            let set = context.suggest(&format!("set {} -", self.key_path.arguments()));
            Note::new("the value is the text that begins with `@`, and not the content of that file")
                .suggest(format!("{set} < {}", shell_word(file, "FILE")))
        })
    }

    /// etcdctl and redis-cli write the dash itself.
    fn dash_for_value(&self, context: &Context) -> Option<Note> {
        let has_read_nothing = self.typed == "-" && self.is_value_empty && stdin_type() != FileType::RegularFile;
        has_read_nothing.then(|| {
            let set = context.suggest(&format!("set {} -", self.key_path.arguments()));
            Note::new("the value is empty, because `-` stands for stdin, which had nothing")
                .suggest(format!("printf %s - | {set}, to write a dash"))
        })
    }

    /// `SET KEY VALUE NX` has as many words as `set BUCKET KEY VALUE`.
    fn option_for_value(&self) -> Option<Note> {
        let word = WORDS_OF_SET.iter().find(|word| self.is_bucket_named && self.typed.eq_ignore_ascii_case(word))?;
        let text = format!("three arguments mean BUCKET KEY VALUE, so `{word}` is the value, and no option of Redis");
        Some(Note::new(text).suggest("drey set --help"))
    }

    /// etcdctl reads a value that is missing from stdin, so `set BUCKET KEY` behind a pipe looks complete.
    async fn bucket_for_key(&self, context: &Context) -> Option<Note> {
        let has_input = matches!(stdin_type(), FileType::Fifo | FileType::RegularFile);
        if !has_input || self.typed == "-" {
            return None;
        }
        let bucket = str::from_utf8(&self.key_path.key).ok()?;
        BucketName::new(bucket.to_owned()).ok()?;
        let key = Bytes::copy_from_slice(self.typed.as_bytes());
        let next = format!("set {} {} -", shell_word(bucket.as_bytes(), "BUCKET"), shell_word(&key, "KEY"));
        // The search has a result if the bucket exists, with or without this key.
        Search::new(context, "set {} -", Sought::Key(key)).finds_in(bucket).await?;
        let text = format!(
            "two arguments mean KEY VALUE, so `{bucket}` is a key of bucket `{}` here, and stdin was not read",
            self.key_path.bucket
        );
        Some(Note::new(text).suggest(context.suggest(&next)))
    }
}
