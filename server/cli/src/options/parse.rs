//! Parses the command line, and explains errors in it.

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, CommandFactory, Error, FromArgMatches, Subcommand};

use super::{other_systems, paths};
use crate::buckets::import::CompareCommand;
use crate::config::command::ConfigCommand;
use crate::config::{ConfigFile, Origins, Table, stray_variables, variables};
use crate::contexts::{self, Given};
use crate::habits::lines;
use crate::history::HistoryCommand;
use crate::live::load::LoadCommand;
use crate::output::note;
use crate::{BucketCommand, Cli, ClusterCommand, Exit, Failure, KeyCommand, LiveCommand, StartArgs, version};

/// The start of clap's own hint, which is replaced by a command to try.
const HINT: &str = "For more information, try";

/// The commands that do not connect to a cluster. Their help hides `REMOTE_OPTIONS`.
const LOCAL: [&str; 13] = [
    "start",
    "demo",
    "secret",
    "cert",
    "check",
    "recover",
    "log",
    "config show",
    "config check",
    "config example",
    "completions",
    "man",
    "version",
];
const REMOTE_OPTIONS: [&str; 4] = ["context", "server", "timeout", "token_file"];

/// The commands without a result on stdout. Their help hides `--output`.
const WITHOUT_OUTPUT: [&str; 4] = ["start", "demo", "top", "completions"];

/// Returns the commands in the order of `drey help`, grouped by topic. Commands that are missing in
/// the table are in the last group.
pub fn command_groups(drey: &Command) -> Vec<(&'static str, Vec<String>)> {
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    let mut groups = vec![
        ("Nodes", words(&["start", "demo", "config", "secret", "cert"])),
        ("Keys", [names::<KeyCommand>(), words(&["shell"])].concat()),
        ("Buckets", [names::<BucketCommand>(), words(&["update"]), names::<CompareCommand>()].concat()),
        ("History", names::<HistoryCommand>()),
        (
            "Cluster",
            [names::<ClusterCommand>(), words(&["role", "issuer", "tenant", "admit", "promote", "context", "bench"])]
                .concat(),
        ),
        ("Live", [names::<LiveCommand>(), names::<LoadCommand>()].concat()),
        ("Backups", words(&["backup", "snapshot"])),
        ("Files of a stopped node", words(&["check", "recover", "log"])),
        ("Installation", words(&["completions", "man", "version"])),
    ];
    let is_shown = |command: &&Command| !command.is_hide_set() && command.get_name() != "help";
    let names = drey.get_subcommands().filter(is_shown).map(|command| command.get_name().to_owned());
    let others: Vec<_> = names.filter(|name| !groups.iter().any(|(_, names)| names.contains(name))).collect();
    if !others.is_empty() {
        groups.push(("Others", others));
    }
    groups
}

fn names<C: Subcommand>() -> Vec<String> {
    C::augment_subcommands(Command::new("drey"))
        .get_subcommands()
        .map(|command| command.get_name().to_owned())
        .collect()
}

/// Returns the template for the help of `drey`, which lists the commands in groups.
fn template(drey: &Command) -> String {
    let (header, literal) = (drey.get_styles().get_header(), drey.get_styles().get_literal());
    let is_shown = |command: &&Command| !command.is_hide_set();
    let width = drey.get_subcommands().filter(is_shown).map(|command| command.get_name().len()).max().unwrap_or(0);
    let line = |command: &Command| {
        let (name, about) = (command.get_name(), command.get_about().cloned().unwrap_or_default());
        format!("  {literal}{name:<width$}{literal:#}  {about}\n")
    };
    let group = |(title, names): (&str, Vec<String>)| {
        let lines: String = names.iter().filter_map(|name| drey.find_subcommand(name)).map(line).collect();
        format!("{header}{title}:{header:#}\n{lines}\n")
    };
    let commands: String = command_groups(drey).into_iter().map(group).collect();
    format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{commands}{header}Options:{header:#}\n{{options}}{{after-help}}"
    )
}

/// Returns the definition of the command line. The help of each command shows only the options that
/// the command uses.
pub fn command() -> Command {
    let drey = definition();
    let template = template(&drey);
    let drey = drey.help_template(template);
    let hidden = |names: &[&str]| -> Vec<Arg> {
        let options = drey.get_arguments().filter(|option| names.contains(&option.get_id().as_str()));
        options.map(|option| option.clone().hide(true)).collect()
    };
    let (remote, format) = (hidden(&REMOTE_OPTIONS), hidden(&["output"]));
    let local = LOCAL.iter().map(|path| (*path, &remote)).chain(WITHOUT_OUTPUT.iter().map(|path| (*path, &format)));
    local.fold(drey, |drey, (path, hidden)| change_command(drey, path, |command| command.args(hidden.clone())))
}

/// Returns [`Cli`] with what is known only when the program runs.
pub(crate) fn definition() -> Command {
    paths::expand_in(Cli::command().arg(contexts::option()).version(version::text()))
}

/// Changes the command with this path, such as `config show`.
fn change_command(command: Command, path: &str, change: impl FnOnce(Command) -> Command) -> Command {
    match path.split_once(' ') {
        Some((name, rest)) => command.mut_subcommand(name, |command| change_command(command, rest, change)),
        None => command.mut_subcommand(path, change),
    }
}

/// Why a command line was refused.
enum Refusal {
    /// clap's error.
    Line(Error),
    /// The command line is valid, but a variable or the configuration file is not.
    Settings(Failure),
}

fn read(words: &[OsString]) -> Result<Cli, Refusal> {
    let mut command = variables::prepare(command());
    let mut matches = matches(&mut command, words)?;
    let given = Given::of(&matches);
    let mut origins = None;
    if let Some((path, options)) = start_options(&matches) {
        let table = Table::new(self::command());
        let file = options.get_one::<PathBuf>("config").map(|file| read_file(file, &table)).transpose()?;
        if let Some(file) = &file {
            command =
                change_command(file.apply(variables::prepare(self::command())), path, |command| file.apply(command));
            matches = self::matches(&mut command, words)?;
        }
        let options = start_options(&matches).map(|(_, options)| options);
        let read = options.map(|options| Origins::new(words, &table, options, file.as_ref())).unwrap_or_default();
        if let Some((one, other)) = read.conflict(&table) {
            let why = format!("{one} and {other} exclude each other");
            return Err(Refusal::Settings(Failure::usage(
                "the settings of the node are wrong",
                &why,
                "drey config show",
            )));
        }
        origins = Some(read);
    }
    let mut cli = Cli::from_arg_matches_mut(&mut matches).map_err(|error| Refusal::Line(error.format(&mut command)))?;
    if let (Some(args), Some(origins)) = (start_args(&mut cli), origins) {
        args.origins = origins;
    }
    cli.given = given;
    Ok(cli)
}

fn matches(command: &mut Command, words: &[OsString]) -> Result<ArgMatches, Refusal> {
    command.try_get_matches_from_mut(words).map_err(|error| match variables::blame(&error, command, words) {
        Some((variable, value, why)) => {
            let why = format!("`{value}` is not valid: {why}");
            Refusal::Settings(Failure::usage(&format!("the variable {variable} is wrong"), &why, &help(words)))
        }
        None => Refusal::Line(error),
    })
}

/// Returns the options of a node, and the path of the command that has them.
fn start_options(matches: &ArgMatches) -> Option<(&'static str, &ArgMatches)> {
    match matches.subcommand()? {
        ("start", options) => Some(("start", options)),
        ("config", config) => config.subcommand_matches("show").map(|options| ("config show", options)),
        _ => None,
    }
}

fn start_args(cli: &mut Cli) -> Option<&mut StartArgs> {
    match &mut cli.command {
        crate::Command::Start(args) | crate::Command::Config(ConfigCommand::Show(args)) => Some(args),
        _ => None,
    }
}

fn read_file(path: &Path, table: &Table) -> Result<ConfigFile, Refusal> {
    ConfigFile::read(path, table).map_err(|error| Refusal::Settings(crate::config::command::invalid_file(path, &error)))
}

/// Parses the options of `drey start` again. The environment variables are the same, but the
/// configuration file may have changed.
pub fn parse_start_args(words: &[OsString]) -> Result<StartArgs, String> {
    let mut cli = read(words).map_err(|refusal| match refusal {
        Refusal::Line(error) => error.to_string(),
        Refusal::Settings(failure) => failure.reason(),
    })?;
    start_args(&mut cli).cloned().ok_or_else(|| "the command does not start a node".to_owned())
}

/// Parses the command line, with the program's name first. If it is invalid or asks for help, this
/// prints the message and returns the exit code.
pub fn parse(words: Vec<OsString>) -> Result<Cli, Exit> {
    let mut cli = read_or_translate(&words)?;
    // A node writes its warnings to its log.
    if !matches!(cli.command, crate::Command::Start(_)) {
        stray_variables::of_drey(false)
            .iter()
            .for_each(|warning| drop(writeln!(std::io::stderr(), "warning: {warning}")));
    }
    note::report(lines::put_without_bucket(&words));
    apply_context(&mut cli).map_err(|failure| report(Refusal::Settings(failure), &words))?;
    Ok(cli)
}

/// Gives a command that talks to a cluster the options of its context.
fn apply_context(Cli { common, command, given }: &mut Cli) -> Result<(), Failure> {
    match command {
        crate::Command::Bench(args) => {
            common.server = args.endpoints.iter().flat_map(|it| super::address::parse(it)).collect();
            given.apply(common)?;
            args.endpoints.clone_from(&common.server);
            Ok(())
        }
        crate::Command::Client(_) | crate::Command::Shell | crate::Command::Config(ConfigCommand::Reload) => {
            given.apply(common)
        }
        _ => Ok(()),
    }
}

/// Like [`parse`], but applies no context.
pub(crate) fn read_or_translate(words: &[OsString]) -> Result<Cli, Exit> {
    let error = match read(words) {
        Ok(parsed) => return Ok(parsed),
        Err(Refusal::Line(error)) => error,
        Err(refusal) => return Err(report(refusal, words)),
    };
    if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
        let exit = print_message(&error, words);
        note::report(lines::host_for_help(words));
        return Err(exit);
    }
    let may_be_foreign = matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand);
    let translated = if may_be_foreign { other_systems::translate(words) } else { Ok(words.to_vec()) };
    let (refusal, ours) = match translated {
        Ok(ours) if ours == words => (Refusal::Line(error), ours),
        Ok(ours) => match read(&ours) {
            Ok(parsed) => return Ok(parsed),
            Err(Refusal::Line(error)) if !error.use_stderr() => return Err(print_message(&error, &ours)),
            Err(refusal) => (refusal, ours),
        },
        Err(failure) => (Refusal::Settings(failure), words.to_vec()),
    };
    Err(report(lines::explain(words).map_or(refusal, Refusal::Settings), &ours))
}

fn report(refusal: Refusal, words: &[OsString]) -> Exit {
    match refusal {
        Refusal::Line(error) => print_message(&error, words),
        Refusal::Settings(failure) => {
            failure.report();
            failure.exit
        }
    }
}

/// Prints clap's error with a command to try, or the help that the user asked for.
fn print_message(error: &Error, words: &[OsString]) -> Exit {
    if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) {
        let is_main_help = error.kind() == ErrorKind::DisplayHelp && subcommand(words).is_none();
        // stdout may be closed.
        drop(if is_main_help { command().print_help() } else { error.print() });
        return Exit::Success;
    }
    let rendered = match error.kind() {
        ErrorKind::MissingSubcommand if subcommand(words).is_none() => command().render_help(),
        _ => error.render(),
    };
    let text = if std::io::stderr().is_terminal() { rendered.ansi().to_string() } else { rendered.to_string() };
    let urls = words.iter().filter_map(|word| word.to_str()).filter(|word| word.contains("://"));
    let text = urls.fold(text, |text, url| text.replace(url, &crate::output::without_login(url)));
    let text = match text.split_once(HINT) {
        Some((message, _)) => format!("{}\n  try: {}\n", message.trim_end(), help(words)),
        // The text is the help, not an error.
        None => text,
    };
    drop(std::io::stderr().write_all(text.as_bytes()));
    Exit::Usage
}

/// Returns the command in this command line, if there is one.
fn subcommand(words: &[OsString]) -> Option<&str> {
    let drey = definition();
    words.iter().skip(1).filter_map(|word| word.to_str()).find(|word| drey.find_subcommand(word).is_some())
}

/// Returns the command that prints the help for this command line.
fn help(words: &[OsString]) -> String {
    subcommand(words).map_or_else(|| "drey --help".to_owned(), |command| format!("drey {command} --help"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_of_the_command_line_is_valid() {
        command().debug_assert();
    }

    #[test]
    fn local_commands_accept_hidden_options() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        for line in ["drey --server a:1 check", "drey check --server a:1", "drey log dump --server a:1"] {
            assert_eq!(parse(words(line)).expect(line).common.server, ["a:1"], "{line}");
        }
    }

    #[test]
    fn the_help_of_the_command_is_suggested() {
        let help = |line: &str| help(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        assert_eq!(help("drey --output json set k"), "drey set --help");
        assert_eq!(help("drey sett k v"), "drey --help");
        assert_eq!(help("drey"), "drey --help");
    }
}
