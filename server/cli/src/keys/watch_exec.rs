//! `drey watch --exec`: runs a command for each change.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, ExitCode, ExitStatus};

use drey_service::json::JsonBytes;

use super::watch::ChangeLine;
use crate::child::{self, Job, Signals};
use crate::output::shell_word;
use crate::{Context, Exit, Failure};

/// The maximum size of a variable. Linux allows twice as much.
const VARIABLE_BYTES_MAX: usize = 64 << 10;

/// Runs the same shell command for changes of a bucket.
pub(crate) struct Runner {
    bucket: String,
    command: [OsString; 3],
    signals: Signals,
}

impl Runner {
    /// From now on, signals no longer end this process: see [`Runner::interrupted`].
    pub(crate) fn new(bucket: &str, command: OsString) -> io::Result<Runner> {
        let command = ["/bin/sh".into(), "-c".into(), command];
        Ok(Runner { bucket: bucket.to_owned(), command, signals: Signals::listen()? })
    }

    /// Waits for a signal that must end this process, and returns the exit code.
    pub(crate) async fn interrupted(&mut self) -> ExitCode {
        exit_code_of_signal(self.signals.next().await)
    }

    /// Runs the command for a change, and waits until it ends. Returns the exit code of this
    /// process if it must end.
    pub(crate) async fn run(
        &mut self,
        context: &Context,
        change: &ChangeLine<'_>,
    ) -> Result<Option<ExitCode>, Failure> {
        let ended = self.run_command(change).await;
        let status = ended.map_err(|error| Failure::local("cannot run the command", &error))?;
        if let Some(signal) = self.signals.last() {
            return Ok(Some(exit_code_of_signal(signal)));
        }
        if status.success() {
            return Ok(None);
        }
        let what = format!("the command failed for a change of version {}", change.version);
        let bucket = shell_word(self.bucket.as_bytes(), "BUCKET");
        let next = context.suggest(&format!("watch {bucket} --from {} --exec COMMAND", change.version));
        Failure::new(Exit::Refused, what, status.to_string(), next).report();
        Ok(Some(child::exit_code(status)))
    }

    async fn run_command(&mut self, change: &ChangeLine<'_>) -> io::Result<ExitStatus> {
        let input = json_file(change)?;
        let mut job = Job::start(&self.command, |command| {
            command.stdin(input).env("DREY_BUCKET", &self.bucket).env("DREY_KIND", change.kind);
            command.env("DREY_VERSION", change.version.to_string());
            set_variable(command, "DREY_KEY", change.key.as_ref());
            set_variable(command, "DREY_VALUE", change.value.as_ref());
        })?;
        job.wait(&mut self.signals).await
    }
}

/// Returns the exit code of shells for a process that was ended by this signal.
fn exit_code_of_signal(signal: i32) -> ExitCode {
    ExitCode::from(u8::try_from(128 + signal).unwrap_or(u8::MAX))
}

/// Returns a file with the change in JSON. Unlike a pipe, it never waits for the command to read.
fn json_file(change: &ChangeLine<'_>) -> io::Result<File> {
    let mut line = serde_json::to_vec(change)?;
    line.push(b'\n');
    let mut file = tempfile::tempfile()?;
    file.write_all(&line)?;
    file.seek(SeekFrom::Start(0))?;
    Ok(file)
}

/// Sets a variable of the command, or removes it if there is no such value, or if the value cannot
/// be in a variable.
fn set_variable(command: &mut Command, name: &str, value: Option<&JsonBytes<'_>>) {
    let is_possible = |value: &[u8]| value.len() <= VARIABLE_BYTES_MAX && !value.contains(&0);
    match value.filter(|JsonBytes(value)| is_possible(value)) {
        Some(JsonBytes(value)) => command.env(name, OsStr::from_bytes(value)),
        None => command.env_remove(name),
    };
}
