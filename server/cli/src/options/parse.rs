//! Parses the command line, and explains errors in it.

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, Error, FromArgMatches, Subcommand};

use super::{other_systems, paths};
use crate::buckets::import::CompareCommand;
use crate::cluster::can_stop::CanStop;
use crate::config::command::ConfigCommand;
use crate::config::{ConfigFile, Origins, Table, stray_variables, variables};
use crate::contexts::command::ContextCommand;
use crate::contexts::{self, Given};
use crate::habits::lines;
use crate::history::HistoryCommand;
use crate::live::load::LoadCommand;
use crate::manage::ManageCommand;
use crate::output::note;
use crate::{
    BucketCommand, Cli, ClusterCommand, CommonArgs, Exit, Failure, KeyCommand, LiveCommand, StartArgs, version,
};
use drey_service::findings::finding_kinds;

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

/// Returns [`Cli`] with the parts that its types cannot get, because programs match them
/// exhaustively.
pub(crate) fn definition() -> Command {
    let check = Arg::new("check").long("check").action(ArgAction::SetTrue).help_heading(None);
    let check = check.help("Exit with 0 if the cluster is healthy, 3 if it is degraded, and 4 if it is unavailable");
    let strict = Arg::new("strict").long("strict").action(ArgAction::SetTrue).help_heading(None);
    let strict = strict.help("Like --check, and also exit with 3 if there is a finding");
    let except = Arg::new("except").long("except").value_name("KIND").requires("strict").help_heading(None);
    let except =
        except.action(ArgAction::Append).value_delimiter(',').value_parser(finding_kinds()).hide_possible_values(true);
    let except = except.help("A kind of finding that --strict accepts, such as no_backup; can be repeated");
    let can_stop = Arg::new("can-stop").long("can-stop").value_name("NAME").help_heading(None);
    let can_stop = can_stop.conflicts_with_all(["check", "strict"]);
    let can_stop = can_stop.help("Exit with 0 if every group keeps its quorum without this member, and with 4 if not");
    let wait = Arg::new("wait").long("wait").action(ArgAction::SetTrue).requires("can-stop").help_heading(None);
    let wait = wait.conflicts_with_all(["check", "strict"]);
    let wait = wait.help("With --can-stop, wait until the member can stop, however long that takes");
    let drey = Cli::command().arg(contexts::option()).subcommand(contexts::command::definition());
    let drey = CompareCommand::augment_subcommands(HistoryCommand::augment_subcommands(drey));
    let drey = version::add_to(ManageCommand::add_to(LoadCommand::augment_subcommands(drey)));
    paths::expand_in(drey.mut_subcommand("cluster", |cluster| cluster.args([check, strict, except, can_stop, wait])))
}

/// A valid command line.
enum Parsed {
    Cli(Box<Cli>, Given),
    /// With `--strict`, it has the kinds of findings that are accepted.
    CheckCluster(CommonArgs, Given, Option<Vec<String>>),
    CanStop(CommonArgs, Given, CanStop),
    Load(CommonArgs, Given, LoadCommand),
    Context(CommonArgs, Given, ContextCommand),
    History(CommonArgs, Given, HistoryCommand),
    Compare(CommonArgs, Given, CompareCommand),
    Manage(CommonArgs, Given, ManageCommand),
    Version(CommonArgs),
}

impl Parsed {
    /// Applies the context. Runs the commands that [`Cli`] does not have, and returns their exit code.
    fn finish(self) -> Result<Result<Cli, Exit>, Failure> {
        match self {
            Parsed::Cli(mut cli, given) => {
                let Cli { common, command } = &mut *cli;
                match command {
                    crate::Command::Bench(args) => {
                        common.server = args.endpoints.iter().flat_map(|it| super::address::parse(it)).collect();
                        given.apply(common)?;
                        args.endpoints.clone_from(&common.server);
                    }
                    crate::Command::Client(_)
                    | crate::Command::Shell
                    | crate::Command::Config(ConfigCommand::Reload) => given.apply(common)?,
                    _ => {}
                }
                Ok(Ok(*cli))
            }
            Parsed::CheckCluster(mut common, given, accepted) => {
                given.apply(&mut common)?;
                let check = async |it: &mut _| crate::cluster::status::cluster(it, accepted.as_deref()).await;
                crate::context::run_with(&common, false, check).map(Err)
            }
            Parsed::CanStop(mut common, given, question) => {
                given.apply(&mut common)?;
                crate::context::run_with(&common, false, async |it| question.answer(it).await).map(Err)
            }
            Parsed::Load(mut common, given, command) => {
                given.apply(&mut common)?;
                match crate::context::run_with(&common, false, async |it| command.run(it).await) {
                    Err(failure) if !failure.is_closed_pipe() => Err(failure),
                    _ => Ok(Err(Exit::Success)),
                }
            }
            Parsed::History(mut common, given, command) => {
                given.apply(&mut common)?;
                // A revert whose output was cut off has not written its changes.
                let only_prints = !matches!(command, HistoryCommand::Revert(_) | HistoryCommand::Copy(_));
                match crate::context::run_with(&common, command.makes_many_calls(), async |it| command.run(it).await) {
                    Err(failure) if !(failure.is_closed_pipe() && only_prints) => Err(failure),
                    _ => Ok(Err(Exit::Success)),
                }
            }
            Parsed::Compare(mut common, given, command) => {
                given.apply(&mut common)?;
                crate::context::run_with(&common, true, async |it| Box::pin(command.run(it)).await)
                    .map(|()| Err(Exit::Success))
            }
            Parsed::Manage(mut common, given, command) => {
                given.apply(&mut common)?;
                crate::context::run_with(&common, false, async |it| command.run(it).await).map(|()| Err(Exit::Success))
            }
            Parsed::Version(common) => match version::print(&common) {
                Err(failure) if !failure.is_closed_pipe() => Err(failure),
                _ => Ok(Err(Exit::Success)),
            },
            Parsed::Context(common, given, command) => command.run(common, given).map(|()| Err(Exit::Success)),
        }
    }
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

fn read(words: &[OsString]) -> Result<Parsed, Refusal> {
    let mut command = variables::prepare(command());
    let mut matches = matches(&mut command, words)?;
    let (given, common) = (Given::of(&matches), || CommonArgs::from_arg_matches(&matches).map_err(Refusal::Line));
    if let Some(asked) = ManageCommand::find(&matches) {
        return Ok(Parsed::Manage(common()?, given, asked.map_err(Refusal::Line)?));
    }
    match matches.subcommand() {
        Some(("cluster", options)) if options.get_flag("check") || options.get_flag("strict") => {
            let accepted = options.get_many("except").into_iter().flatten().cloned();
            return Ok(Parsed::CheckCluster(common()?, given, options.get_flag("strict").then(|| accepted.collect())));
        }
        Some(("cluster", options)) if options.contains_id("can-stop") => {
            let name = options.get_one::<String>("can-stop").cloned().unwrap_or_default();
            return Ok(Parsed::CanStop(common()?, given, CanStop { name, waits: options.get_flag("wait") }));
        }
        Some((name, _)) if LoadCommand::has_subcommand(name) => {
            let asked = LoadCommand::from_arg_matches(&matches).map_err(Refusal::Line)?;
            return Ok(Parsed::Load(common()?, given, asked));
        }
        Some((name, _)) if HistoryCommand::has_subcommand(name) => {
            let asked = HistoryCommand::from_arg_matches(&matches).map_err(Refusal::Line)?;
            return Ok(Parsed::History(common()?, given, asked));
        }
        Some((name, _)) if CompareCommand::has_subcommand(name) => {
            let asked = CompareCommand::from_arg_matches(&matches).map_err(Refusal::Line)?;
            return Ok(Parsed::Compare(common()?, given, asked));
        }
        Some(("version", _)) => return Ok(Parsed::Version(common()?)),
        Some(("context", options)) => {
            let asked =
                options.subcommand().map_or(Ok(ContextCommand::Ls), |_| ContextCommand::from_arg_matches(options));
            return Ok(Parsed::Context(common()?, given, asked.map_err(Refusal::Line)?));
        }
        _ => {}
    }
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
    Ok(Parsed::Cli(Box::new(cli), given))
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
    let parsed = read(words).map_err(|refusal| match refusal {
        Refusal::Line(error) => error.to_string(),
        Refusal::Settings(failure) => failure.reason(),
    })?;
    let args = if let Parsed::Cli(mut cli, _) = parsed { start_args(&mut cli).cloned() } else { None };
    args.ok_or_else(|| "the command does not start a node".to_owned())
}

/// Parses the command line, with the program's name first. If it is invalid or asks for help, this
/// prints the message and returns the exit code. It does the same for `drey context` and
/// `drey cluster --check`, after it has run them.
pub fn parse(words: Vec<OsString>) -> Result<Cli, Exit> {
    let parsed = read_or_translate(&words)?;
    // A node writes its warnings to its log.
    if !matches!(&parsed, Parsed::Cli(cli, _) if matches!(cli.command, crate::Command::Start(_))) {
        stray_variables::of_drey(false)
            .iter()
            .for_each(|warning| drop(writeln!(std::io::stderr(), "warning: {warning}")));
    }
    note::report(lines::put_without_bucket(&words));
    parsed.finish().unwrap_or_else(|failure| Err(report(Refusal::Settings(failure), &words)))
}

/// Like [`parse`], but runs nothing, and applies no context.
pub(crate) fn parse_command(words: &[OsString]) -> Result<Option<crate::Command>, Exit> {
    Ok(if let Parsed::Cli(cli, _) = read_or_translate(words)? { Some(cli.command) } else { None })
}

fn read_or_translate(words: &[OsString]) -> Result<Parsed, Exit> {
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
