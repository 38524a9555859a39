//! Explains command lines that are written as for etcdctl, `consul kv` or redis-cli.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use clap::Command;
use drey_core::name::BucketName;

use super::homes::{CONSUL, DEFAULT, ETCD};
use super::spellings::{COMMANDS, OPTIONS, Spelling};
use crate::Failure;
use crate::keys::key_path::implied_bucket;
use crate::options::other_systems::{own_command, own_option};
use crate::options::parse::definition;
use crate::output::note::Note;
use crate::output::{shell_word, without_login};
use crate::resp::bucket_of_database;

/// The commands whose arguments are keys, and which the other programs have in some form.
const ABOUT_KEYS: [&str; 9] = ["get", "set", "delete", "expire", "scan", "watch", "ls", "import", "export"];

/// A command line, in parts. Its words are quoted for a suggestion.
#[derive(Default)]
struct Line {
    /// The command as it was typed, in small letters.
    typed_command: String,
    /// Whether `kv` precedes the command, as for Consul.
    has_kv: bool,
    arguments: Vec<String>,
    /// The options of other programs, with their values.
    foreign: Vec<(String, String)>,
    /// drey's options for all commands, each after a space.
    common: String,
    /// drey's options for this command, each after a space.
    own: String,
}

/// Returns the name of an option, and the value behind its equals sign.
fn option(word: &OsString) -> Option<(&str, Option<&str>)> {
    let rest = word.to_str()?.strip_prefix('-')?;
    let rest = rest.strip_prefix('-').unwrap_or(rest);
    if !rest.starts_with(|first: char| first.is_ascii_alphabetic()) {
        return None;
    }
    Some(rest.split_once('=').map_or((rest, None), |(name, value)| (name, Some(value))))
}

fn takes_value(command: &Command, name: &str) -> Option<bool> {
    let found = command.get_arguments().find(|argument| argument.get_long() == Some(name))?;
    Some(found.get_action().takes_values())
}

impl Line {
    fn of(drey: &Command, words: &[OsString]) -> Line {
        let mut line = Line::default();
        let mut words = words.iter().skip(1).peekable();
        while let Some(word) = words.next() {
            if word == "--" {
                words.by_ref().for_each(|word| line.add_word(word));
                break;
            }
            let Some((name, attached)) = option(word) else {
                line.add_word(word);
                continue;
            };
            let common = takes_value(drey, own_option(name));
            let own = drey.find_subcommand(line.command()).and_then(|command| takes_value(command, name));
            let spelling = OPTIONS.iter().find(|spelling| spelling.names.contains(&name));
            let has_value = common.or(own).or(spelling.map(|spelling| spelling.has_value)).unwrap_or(false);
            let value = match attached {
                Some(value) => Some(value.as_bytes()),
                None if has_value => words.next_if(|next| option(next).is_none()).map(|next| next.as_bytes()),
                None => None,
            };
            let value = value.map(|value| shell_word(value, "VALUE"));
            match (common, own, value) {
                (Some(_), _, value) => {
                    line.common += &format!(" --{} {}", own_option(name), without_login(&value.unwrap_or_default()));
                }
                (None, Some(false), _) => line.own += &format!(" --{name}"),
                (None, Some(true), Some(value)) => line.own += &format!(" --{name} {value}"),
                // In etcdctl, `--prefix` has no value.
                (None, _, value) => line.foreign.push((name.to_owned(), value.unwrap_or_else(|| "VALUE".to_owned()))),
            }
        }
        line
    }

    fn add_word(&mut self, word: &OsString) {
        if !self.typed_command.is_empty() {
            self.arguments.push(shell_word(word.as_bytes(), "WORD"));
        } else if word == "kv" {
            self.has_kv = true;
        } else {
            self.typed_command = word.to_string_lossy().to_ascii_lowercase();
        }
    }

    /// Returns the command by its name in drey.
    fn command(&self) -> &str {
        own_command(&self.typed_command)
    }

    /// Returns the command to try, from a template of [`spellings`](super::spellings).
    fn suggest(&self, template: &str, value: &str) -> String {
        let fill = |part: &str| match part {
            "{command}" if self.command().is_empty() => "COMMAND".to_owned(),
            "{command}" => self.command().to_owned(),
            "{words}" => self.arguments.join(" "),
            "{key}" => self.arguments.last().map_or("KEY", String::as_str).to_owned(),
            "{bucket}" => self.arguments.iter().rev().nth(1).cloned().unwrap_or_default(),
            "{value}" => value.to_owned(),
            "{database}" => value.parse().ok().and_then(bucket_of_database).unwrap_or_else(|| "BUCKET".to_owned()),
            word => word.to_owned(),
        };
        let parts: Vec<String> = template.split(' ').map(fill).filter(|part| !part.is_empty()).collect();
        let own =
            if template.starts_with("{command}") || template.starts_with(self.command()) { &self.own } else { "" };
        format!("drey {}{own}{}", parts.join(" "), self.common)
    }

    fn explain_option(&self) -> Option<Failure> {
        let command = self.command();
        if !command.is_empty() && !ABOUT_KEYS.contains(&command) {
            return None;
        }
        // In `drey delete BUCKET --prefix $EMPTY`, the argument is no prefix. The suggestion would delete other keys.
        let may_name_bucket = self.arguments.last().is_some_and(|word| BucketName::new(word.clone()).is_ok());
        if self.typed_command == "delete" && may_name_bucket && self.foreign.iter().any(|(name, _)| name == "prefix") {
            return None;
        }
        let applies = |spelling: &&Spelling| spelling.commands.is_empty() || spelling.commands.contains(&command);
        OPTIONS.iter().filter(applies).find_map(|spelling| {
            let (name, value) = self.foreign.iter().find(|(name, _)| spelling.names.contains(&name.as_str()))?;
            let dashes = if name.len() == 1 { "-" } else { "--" };
            let what = format!("drey does not understand `{dashes}{name}` in this command line");
            Some(Failure::usage(&what, spelling.why, &self.suggest(spelling.next, value)))
        })
    }

    fn explain_command(&self) -> Option<Failure> {
        let command = self.command();
        let first = self.arguments.first().map(String::as_str);
        let (why, next) = match (command, first) {
            ("export", _) if self.has_kv || first.is_none() => {
                ("an export has a whole bucket, and needs a file, or `-` for stdout", "export BUCKET -")
            }
            ("snapshot", Some("save")) => ("a backup is a file with the data of the cluster", "backup save {key}"),
            ("scan", Some("0")) => ("`drey scan` lists all keys without a cursor", "scan --match GLOB"),
            _ if self.has_kv => ("drey's commands about keys need no `kv`", "{command} {words}"),
            _ => COMMANDS.iter().find(|(names, ..)| names.contains(&command)).map(|(_, why, next)| (*why, *next))?,
        };
        Some(Failure::usage("drey does not understand this command line", why, &self.suggest(next, "")))
    }
}

/// Returns the error for a command line that drey refuses, if another program would understand it.
pub(crate) fn explain(words: &[OsString]) -> Option<Failure> {
    let line = Line::of(&definition(), words);
    line.explain_option().or_else(|| line.explain_command())
}

/// Returns the note for a command line that asks for the help with `-h`, and names a host as for redis-cli.
pub(crate) fn host_for_help(words: &[OsString]) -> Option<Note> {
    let host = words.iter().skip_while(|word| *word != "-h").nth(1)?;
    if host.as_bytes().starts_with(b"-") || definition().find_subcommand(host).is_some() {
        return None;
    }
    let next = format!("drey COMMAND --server {}:PORT", shell_word(host.as_bytes(), "HOST"));
    Some(Note::new("`-h` prints the help, and no command has run: --server names a host").suggest(next))
}

/// Returns the note for a valid `put KEY VALUE`. That is the command of etcdctl and Consul, whose clients will not see
/// the key.
pub(crate) fn put_without_bucket(words: &[OsString]) -> Option<Note> {
    if !words.iter().any(|word| word.eq_ignore_ascii_case("put")) || implied_bucket() != DEFAULT {
        return None;
    }
    let line = Line::of(&definition(), words);
    let ("put", [key, _]) = (line.typed_command.as_str(), &line.arguments[..]) else { return None };
    let text = format!(
        "`put` is `drey set`, which writes to bucket `{DEFAULT}`; etcd's clients read bucket `{ETCD}`, \
         and Consul's `{CONSUL}`"
    );
    Some(Note::new(text).suggest(format!("drey set BUCKET {key} VALUE{}", line.common)))
}
