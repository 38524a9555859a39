//! The reference of all commands, generated from the definition of the command line.

use std::fmt::Write;

use clap::builder::StyledStr;
use clap::{Arg, Command};

use super::cell;

const INTRODUCTION: &str = "\
# Commands

This page lists every command of `drey` with its options. It is made from the program: do not edit
it. `drey help` prints the same list, and `drey COMMAND --help` explains one command.
[The command line](command-line.md) shows how to use them for common tasks.
";

/// The commands whose options are documented on another page.
const ELSEWHERE: [(&str, &str); 2] = [
    ("drey start", "Its options are the [settings of a node](configuration.md#all-settings)."),
    ("drey config show", "They are the [settings of a node](configuration.md#all-settings)."),
];

/// Returns the page.
pub(super) fn page() -> String {
    let mut drey = drey_cli::command();
    // This adds the global options to each command, and sets the full name of each subcommand.
    drey.build();
    let mut page = INTRODUCTION.to_owned();
    for (title, names) in drey_cli::command_groups(&drey) {
        let _ = write!(page, "\n## {title}\n");
        for command in names.iter().filter_map(|name| drey.find_subcommand(name)) {
            write_command(&mut page, command);
        }
    }
    page += "\n## Options of all commands\n\n\
             Commands that ask no cluster ignore those that name one.\n";
    write_arguments(&mut page, drey.get_arguments().filter(|arg| arg.is_global_set()));
    page
}

fn write_command(page: &mut String, command: &Command) {
    let path = command.get_bin_name().unwrap_or_default().to_owned();
    let text = |text: Option<&StyledStr>| text.map(StyledStr::to_string).unwrap_or_default();
    let about = text(command.get_long_about().or(command.get_about()));
    let _ = write!(page, "\n### {path}\n\n{}\n", wrap(&about));
    let subcommands = || command.get_subcommands().filter(|part| !part.is_hide_set() && part.get_name() != "help");
    if subcommands().next().is_none() || !command.is_subcommand_required_set() {
        let usage = command.clone().render_usage().to_string();
        let usage: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
        let _ = write!(page, "\n```text\n{}\n```\n", usage.join("\n"));
    }
    match ELSEWHERE.iter().find(|(name, _)| *name == path) {
        Some((_, place)) => {
            let _ = write!(page, "\n{place}\n");
        }
        None => write_arguments(page, command.get_arguments().filter(|arg| !arg.is_global_set())),
    }
    let examples = text(command.get_after_help());
    if !examples.is_empty() {
        let _ = write!(page, "\n```text\n{}\n```\n", examples.trim());
    }
    subcommands().for_each(|part| write_command(page, part));
}

fn write_arguments<'a>(page: &mut String, arguments: impl Iterator<Item = &'a Arg>) {
    let is_shown = |arg: &&Arg| !arg.is_hide_set() && !["help", "version"].contains(&arg.get_id().as_str());
    let mut arguments = arguments.filter(is_shown).peekable();
    if arguments.peek().is_none() {
        return;
    }
    *page += "\n| argument | meaning |\n| --- | --- |\n";
    for arg in arguments {
        let _ = writeln!(page, "| `{}` | {} |", name(arg).replace('|', "\\|"), cell(&meaning(arg)));
    }
}

/// Returns the argument as the help shows it: `--ttl <TIME>`.
fn name(arg: &Arg) -> String {
    let values: Vec<_> = arg.get_value_names().unwrap_or_default().iter().map(|name| format!("<{name}>")).collect();
    let takes_value = arg.get_action().takes_values();
    match arg.get_long() {
        Some(long) if takes_value => format!("--{long} {}", values.join(" ")),
        Some(long) => format!("--{long}"),
        None => values.join(" "),
    }
}

/// Returns the description of an argument, with its values, its default and its environment
/// variable.
fn meaning(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help()).map(StyledStr::to_string).unwrap_or_default();
    let mut sentences: Vec<String> = help.split("\n\n").map(|part| part.trim_end_matches('.').to_owned()).collect();
    let values = arg.get_possible_values();
    let values: Vec<_> =
        values.iter().filter(|value| !value.is_hide_set()).map(|value| format!("`{}`", value.get_name())).collect();
    if !values.is_empty() && arg.get_action().takes_values() {
        sentences.push(format!("Values: {}", values.join(", ")));
    }
    let default: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    if !default.is_empty() && arg.get_action().takes_values() {
        sentences.push(format!("Default: `{}`", default.join(",")));
    }
    if let Some(variable) = arg.get_env() {
        sentences.push(format!("Variable: `{}`", variable.to_string_lossy()));
    }
    sentences.join(". ")
}

/// Wraps paragraphs at 100 columns.
fn wrap(text: &str) -> String {
    let paragraphs = text.split("\n\n").map(|paragraph| {
        let mut lines = vec![String::new()];
        for word in paragraph.split_whitespace() {
            match lines.last_mut() {
                Some(line) if line.is_empty() => *line = word.to_owned(),
                Some(line) if line.len() + 1 + word.len() <= 100 => *line += &format!(" {word}"),
                _ => lines.push(word.to_owned()),
            }
        }
        lines.join("\n")
    });
    paragraphs.collect::<Vec<_>>().join("\n\n")
}
