//! A file or a pipe as the source of an import.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use drey_rows::{Notes, Row, Rows};
use serde::{Deserialize, Serialize};

use super::binary::{Pipe, open_file};
use super::visibility::Store;
use super::{Losses, Source, SourceArgs};
use crate::Failure;
use crate::buckets::checkpoint;
use crate::habits::homes::CONSUL;
use crate::output::note::Note;
use crate::output::{printable, without_login};

/// The progress of an import.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Checkpoint {
    bucket: String,
    /// The number of rows that are in the cluster. They are the first ones of the file.
    rows: u64,
    /// The size and the modification time of the file, to recognize it.
    bytes: u64,
    modified_ms: u64,
    /// Other options may find other rows.
    #[serde(default)]
    options: Option<String>,
}

/// What a file is read for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    Import,
    DryRun,
    Comparison,
}

pub(super) struct Input<'a> {
    args: &'a SourceArgs,
    purpose: Use,
    /// Whether the bucket stores the flags of Consul's rows.
    pub keeps_flags: bool,
    /// Whether the first row that does not arrive whole ends a pass.
    pub stops_at_loss: bool,
    /// The options that reach the same cluster, for suggestions.
    connection: String,
    file: File,
    /// What was read from a pipe to recognize it.
    taken: Vec<u8>,
    /// Where the rows begin, unless this is a pipe.
    start: Option<u64>,
    state: Checkpoint,
}

/// One pass through an [`Input`].
pub(super) struct Pass<'a> {
    input: &'a Input<'a>,
    rows: Rows<'a>,
    /// The key and the position of the part of a collection that must come next.
    expected: Option<(Bytes, u64)>,
}

impl<'a> Input<'a> {
    pub(super) fn open(
        args: &'a SourceArgs,
        pipe: Option<Pipe>,
        purpose: Use,
        bucket: &str,
        connection: String,
    ) -> Result<Input<'a>, Failure> {
        let open = || {
            let Pipe { start: taken, rest: mut file } = match pipe {
                Some(pipe) => pipe,
                None => Pipe { start: Vec::new(), rest: open_file(&args.file)? },
            };
            let metadata = file.metadata()?;
            let modified = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
            let modified_ms = u64::try_from(modified.unwrap_or_default().as_millis()).unwrap_or_default();
            let options = Some(args.typed_options(""));
            let state = Checkpoint { bucket: bucket.to_owned(), rows: 0, bytes: metadata.len(), modified_ms, options };
            let start = metadata.is_file().then(|| file.stream_position()).transpose()?;
            Ok(Input { args, purpose, keeps_flags: false, stops_at_loss: false, connection, file, taken, start, state })
        };
        open().map_err(|error| unreadable(args, &error))
    }

    pub(super) fn can_be_read_twice(&self) -> bool {
        self.start.is_some()
    }

    fn is_resumable(&self) -> bool {
        self.can_be_read_twice() && self.args.file.as_os_str() != "-" && super::consul::url(self.args).is_none()
    }

    /// Returns the rows, from the first one.
    pub(super) fn rows(&self) -> Result<Pass<'_>, Failure> {
        if let Some(start) = self.start {
            (&self.file).seek(SeekFrom::Start(start)).map_err(|error| unreadable(self.args, &error))?;
        }
        let mut options = self.args.options();
        options.keeps_flags = self.keeps_flags;
        options.is_for_consul = self.state.bucket == CONSUL;
        let rows =
            Rows::open(self.taken.as_slice().chain(&self.file), &options).map_err(|error| self.invalid(&error))?;
        Ok(Pass { input: self, rows, expected: None })
    }

    /// Returns how many rows of this file an interrupted import has written.
    pub(super) fn rows_done(&self) -> Result<u64, Failure> {
        let (path, state) = (&self.args.file, &self.state);
        let refused = |why: &str| {
            let what = format!("cannot continue the import of {}", path.display());
            Err(Failure::usage(&what, why, "the same command without --resume"))
        };
        if !self.is_resumable() {
            return refused("only a file with a name can be continued, not stdin or a pipe");
        }
        match checkpoint::load::<Checkpoint>(path)? {
            None => Ok(0),
            Some(before) if before.bucket != state.bucket => {
                refused(&format!("it was into bucket `{}`", before.bucket))
            }
            Some(before) if (before.bytes, before.modified_ms) != (state.bytes, state.modified_ms) => {
                refused("the file was changed since")
            }
            Some(before) if before.options.is_some() && before.options != state.options => {
                refused("it had other options")
            }
            Some(before) => Ok(before.rows),
        }
    }

    pub(super) fn forget_progress(&self) -> Result<(), Failure> {
        let has_progress = self.is_resumable() && checkpoint::path_of(&self.args.file).exists();
        if has_progress { checkpoint::remove(&self.args.file) } else { Ok(()) }
    }

    fn invalid(&self, error: &drey_rows::Error) -> Failure {
        let verb = if self.purpose == Use::Comparison { "compare" } else { "import" };
        let dry_run = if self.purpose == Use::DryRun { "--dry-run " } else { "" };
        let with = |options| {
            format!("drey{} {verb} {}", self.connection, self.args.typed_with(&format!("{dry_run}{options}")))
        };
        let next = match error.advice.as_deref() {
            _ if super::consul::url(self.args).is_some() => {
                "consul kv get -keys -separator= lists the keys: mend that one, or name a prefix".to_owned()
            }
            Some(options) if options.starts_with("--") => with(options),
            Some(advice) => advice.to_owned(),
            None if error.line.is_some() => with("").trim_end().to_owned() + ", when that line is mended",
            None => "drey import --help".to_owned(),
        };
        Failure::usage(&format!("cannot {verb} {}", self.args.file.display()), &error.to_string(), &next)
    }
}

fn unreadable(args: &SourceArgs, error: &io::Error) -> Failure {
    let name = without_login(&args.file.to_string_lossy());
    let failure = Failure::usage(&format!("cannot read {name}"), &error.to_string(), "drey import [BUCKET] FILE");
    failure.with(name.starts_with('@').then(|| Note::new("unlike `consul kv import`, drey takes a file without `@`")))
}

impl Pass<'_> {
    /// Returns the store that has exported the rows so far.
    pub(super) fn store(&self) -> Option<Store> {
        if self.rows.is_of_etcd() { Some(Store::Etcd) } else { self.rows.is_of_consul().then_some(Store::Consul) }
    }

    /// Fails if a part of a collection is missing before this row, or before the end.
    fn check_order(&mut self, row: Option<&Row>) -> Result<(), Failure> {
        let found = row.map(|row| (&row.key, row.part.as_ref().map_or(0, |part| part.position)));
        let missing = match self.expected.take() {
            // A resumed export begins its last key again.
            Some((key, position)) if found == Some((&key, position)) || found == Some((&key, 0)) => None,
            None => found.filter(|(_, position)| *position > 0).map(|(key, _)| (key.clone(), 0)),
            expected => expected,
        };
        self.expected = row.and_then(|row| row.part.as_ref()?.next().map(|position| (row.key.clone(), position)));
        let Some((key, position)) = missing else { return Ok(()) };
        let what = format!("cannot import {}", self.input.args.file.display());
        let why = format!("the collection `{}` lacks its line with position {position}", printable(&key));
        Err(Failure::usage(&what, &why, "drey export again, or remove the lines of that key"))
    }
}

impl Source for Pass<'_> {
    fn next_row(&mut self) -> Result<Option<Row>, Failure> {
        let row = self.rows.next_row().map_err(|error| self.input.invalid(&error))?;
        if self.input.stops_at_loss && self.rows.notes().has_losses() {
            self.take_losses().check()?;
        }
        self.check_order(row.as_ref()).map(|()| row)
    }

    fn take_losses(&mut self) -> Losses {
        Losses::of_lines(self.rows.notes().losses())
    }

    fn flags(&self) -> Option<u64> {
        if self.input.keeps_flags { self.rows.flags() } else { None }
    }

    fn describe(&self) -> (String, &Notes) {
        (self.rows.recognized(), self.rows.notes())
    }

    fn bytes(&self) -> Option<(u64, u64)> {
        self.input.start.and((&self.input.file).stream_position().ok()).map(|read| (read, self.input.state.bytes))
    }

    /// The file's directory may be read-only. That only rules out `--resume`.
    fn save_progress(&self, rows: u64) -> Option<String> {
        let Input { args, state, .. } = self.input;
        let is_saved =
            self.input.is_resumable() && checkpoint::save(&args.file, &Checkpoint { rows, ..state.clone() }).is_ok();
        is_saved.then(|| format!("import {}", args.typed_with("--resume")))
    }
}
