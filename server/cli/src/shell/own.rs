//! Runs drey's own commands for the shell.
//!
//! Each runs in a process of its own, with the shell's cluster and bucket in its variables. So
//! Ctrl-C ends a `watch`, and leaves the shell running.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use clap::ValueEnum;
use signal_hook::consts::SIGINT;

use super::confirm;
use crate::config::variables;
use crate::keys::key_path::SELECTED_VARIABLE;
use crate::options::parse::read_or_translate;
use crate::{BucketCommand, ClientCommand, CommonArgs, Exit, Failure, KeyCommand, contexts};

pub(super) struct OwnCommands<'a> {
    common: &'a CommonArgs,
    is_interactive: bool,
    /// Whether Ctrl-C ends the shell itself.
    is_idle: Arc<AtomicBool>,
}

impl<'a> OwnCommands<'a> {
    pub(super) fn new(common: &'a CommonArgs, is_interactive: bool) -> Result<OwnCommands<'a>, Failure> {
        let is_idle = Arc::new(AtomicBool::new(true));
        if is_interactive {
            let registered = signal_hook::flag::register_conditional_default(SIGINT, Arc::clone(&is_idle));
            registered.map_err(|error| Failure::local("cannot handle Ctrl-C", &error))?;
        }
        Ok(OwnCommands { common, is_interactive, is_idle })
    }

    /// Runs a command, given without the word `drey`.
    pub(super) fn run(&self, words: &[Bytes], bucket: &str) -> Result<Exit, Failure> {
        let words = words.iter().map(|word| OsString::from_vec(word.to_vec()));
        let line: Vec<OsString> = std::iter::once("drey".into()).chain(words).collect();
        let question = match read_or_translate(&line).map(|cli| cli.command) {
            Ok(crate::Command::Client(command)) => question_before(&command, bucket),
            Ok(_) => None,
            Err(exit) => return Ok(exit),
        };
        if self.is_interactive && question.is_some_and(|question| !confirm(&question)) {
            return Ok(Exit::Refused);
        }
        self.is_idle.store(false, Ordering::SeqCst);
        let status = self.process(bucket).and_then(|mut process| process.args(&line[1..]).status());
        self.is_idle.store(true, Ordering::SeqCst);
        let code = status.map_err(|error| Failure::local("cannot run the command", &error))?.code();
        let exits = [Exit::Success, Exit::NotFound, Exit::Usage, Exit::ConditionFailed, Exit::Unavailable];
        Ok(exits.into_iter().find(|exit| code == Some(*exit as i32)).unwrap_or(Exit::Refused))
    }

    fn process(&self, bucket: &str) -> std::io::Result<Command> {
        let (mut process, common) = (Command::new(std::env::current_exe()?), self.common);
        if contexts::replaces_variables() {
            // An empty variable counts as unset.
            let names = contexts::FILE_OPTIONS.into_iter().chain(["token", "cluster-secret"]);
            process.envs(names.map(|name| (variables::name(name), "")));
        }
        process.envs(contexts::files(common).map(|(option, file)| (variables::name(option), file)));
        process.envs(common.output.to_possible_value().map(|format| ("DREY_OUTPUT", format.get_name().to_owned())));
        process.env("DREY_SERVER", common.server.join(",")).env("DREY_CONTEXT", contexts::NONE);
        process.env("DREY_TIMEOUT", format!("{}ms", common.timeout.as_millis())).env(SELECTED_VARIABLE, bucket);
        if !self.is_interactive {
            // The pipe has the next commands.
            process.stdin(Stdio::null());
        }
        Ok(process)
    }
}

fn question_before(command: &ClientCommand, selected: &str) -> Option<String> {
    match command {
        ClientCommand::Buckets(BucketCommand::Drop(args)) => {
            Some(format!("Drop bucket `{}` with all its keys?", args.bucket))
        }
        ClientCommand::Keys(KeyCommand::Delete(args)) => {
            args.emptied_bucket(selected).map(|bucket| format!("Delete all keys of bucket `{bucket}`?"))
        }
        _ => None,
    }
}
