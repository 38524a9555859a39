//! Runs the `drey` command and checks its output, errors and exit code.

use std::ffi::OsStr;
use std::process::{Child, Command, Stdio};

use crate::support::fake::Cluster;

/// The result of a command.
#[derive(Debug)]
pub(crate) struct CommandResult {
    pub code: Option<i32>,
    pub out: Vec<u8>,
    pub err: String,
}

impl CommandResult {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.out).expect("UTF-8 on stdout")
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.out).unwrap_or_else(|error| panic!("{error} in {self:?}"))
    }

    /// Asserts success, without output on stderr.
    pub(crate) fn done(self) -> CommandResult {
        assert_eq!((self.code, self.err.as_str()), (Some(0), ""), "{self:?}");
        self
    }

    /// Asserts success, with a note on stderr that contains these words.
    pub(crate) fn noted(self, words: &[&str]) -> CommandResult {
        assert_eq!(self.code, Some(0), "{self:?}");
        assert!(self.err.starts_with("note: "), "{self:?}");
        for word in words {
            assert!(self.err.contains(word), "no {word:?} in {self:?}");
        }
        self
    }

    /// Asserts a failure with this exit code. The error must have a reason and a suggestion, and
    /// contain these words. Stdout must be empty.
    pub(crate) fn failed(self, code: i32, words: &[&str]) -> CommandResult {
        assert_eq!(self.code, Some(code), "{self:?}");
        assert_eq!(self.text(), "", "{self:?}");
        assert!(self.err.starts_with("error: "), "{self:?}");
        assert!(self.err.contains("\n  why: ") && self.err.contains("\n  try: drey "), "{self:?}");
        for word in words {
            assert!(self.err.contains(word), "no {word:?} in {self:?}");
        }
        self
    }
}

pub(crate) fn command(servers: &str, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_drey"));
    command.env_clear().env("DREY_SERVER", servers).args(arguments);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

pub(crate) fn finish(child: Child) -> CommandResult {
    let output = child.wait_with_output().expect("it ends");
    let err = String::from_utf8(output.stderr).expect("UTF-8 on stderr");
    CommandResult { code: output.status.code(), out: output.stdout, err }
}

/// Runs a command line, whose words are separated by spaces.
pub(crate) fn drey(cluster: &Cluster, line: &str) -> CommandResult {
    finish(command(&cluster.servers(), line.split_whitespace()).spawn().expect("it starts"))
}

/// A user's home directory, in which commands run without any other variable.
pub(crate) struct Home(tempfile::TempDir);

impl Home {
    pub(crate) fn new() -> Home {
        Home(tempfile::tempdir().unwrap())
    }

    pub(crate) fn path(&self, name: &str) -> std::path::PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).unwrap();
    }

    pub(crate) fn drey(&self, line: &str) -> CommandResult {
        finish(command("", line.split_whitespace()).env("HOME", self.0.path()).current_dir(&self.0).spawn().unwrap())
    }
}
