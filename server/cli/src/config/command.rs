//! `drey config`: shows, checks and reloads the settings of a node.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use drey_client::proto::ReloadConfigResponse;
use drey_service::text::numbers::format_quantity;
use serde::Serialize;

use super::example::{self, Language};
use super::file::FileError;
use super::rehearsal::{Machine, rehearse};
use super::{ConfigFile, Origin, Table};
use crate::access::secret;
use crate::output::Output;
use crate::{ClientCommand, CommonArgs, Context, Failure, StartArgs, command, run};

/// The commands about settings.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Print all settings, and where each value comes from
    ///
    /// It takes the options of `drey start`, and prints what a node would use that is started with
    /// them here.
    Show(Box<StartArgs>),
    /// Check a configuration file, and the files that it names
    ///
    /// It refuses what `drey start` would refuse for a new node, whatever options were added. It opens no port, and
    /// leaves the data directory alone.
    Check(CheckFileArgs),
    /// Print an example of a configuration file, with all settings
    Example(ExampleArgs),
    /// Have a running node read its configuration file again
    ///
    /// It prints what has changed, and what needs a restart. If the file is wrong, nothing changes.
    /// SIGHUP does the same, and the report is in the log.
    Reload,
    /// Print the page with all settings
    #[command(hide = true)]
    Reference,
}

/// Arguments of `drey config check`.
#[derive(Debug, Args)]
pub struct CheckFileArgs {
    /// The file; its name ends in .toml, .yaml or .yml
    file: PathBuf,
    /// Do not look for the files and hosts that it names, because the node runs on another machine
    #[arg(long)]
    no_files: bool,
}

/// Arguments of `drey config example`.
#[derive(Debug, Args)]
pub struct ExampleArgs {
    /// Language of the file
    #[arg(value_enum, default_value = "toml")]
    language: Language,
}

/// Runs a command about settings.
pub fn config(common: &CommonArgs, asked: ConfigCommand) -> ExitCode {
    let mut output = Output::stdout(common.output);
    let table = || Table::new(command());
    let printed = match asked {
        ConfigCommand::Reload => {
            // `run` locks stdout itself.
            drop(output);
            return run(common, ClientCommand::ReloadConfig);
        }
        ConfigCommand::Show(args) => show(&mut output, &args),
        ConfigCommand::Check(args) => check(&mut output, &args, &table()),
        ConfigCommand::Example(args) => print(&mut output, &example::file(&table(), args.language)),
        ConfigCommand::Reference => print(&mut output, &example::reference(&table())),
    };
    match printed.and_then(|()| Ok(output.finish()?)) {
        Err(failure) if !failure.is_closed_pipe() => {
            failure.report();
            failure.exit.into()
        }
        _ => ExitCode::SUCCESS,
    }
}

fn print(output: &mut Output, text: &str) -> Result<(), Failure> {
    Ok(output.bytes(text.as_bytes())?)
}

fn show(output: &mut Output, args: &StartArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Row {
        setting: String,
        value: String,
        source: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String>,
    }
    let file = args.origins.file.as_ref().map(|file| file.display().to_string());
    let mut rows: Vec<Row> = Vec::new();
    for value in &args.origins.values {
        let (source, name) = match &value.origin {
            Origin::Flag => ("option", Some(format!("--{}", value.key))),
            Origin::Variable(name) => ("variable", Some(name.clone())),
            Origin::File => ("file", file.clone()),
            Origin::Default => ("default", None),
        };
        rows.push(Row { setting: value.key.clone(), value: value.text.clone(), source, name });
    }
    if std::env::var_os(secret::VARIABLE).is_some_and(|secret| !secret.is_empty()) {
        let (setting, value) = ("cluster-secret".to_owned(), "(not shown)".to_owned());
        rows.push(Row { setting, value, source: "variable", name: Some(secret::VARIABLE.to_owned()) });
    }
    if output.is_json() {
        return rows.iter().try_for_each(|row| Ok(output.json(row)?));
    }
    let source = |row: &Row| row.name.as_ref().map_or(row.source.to_owned(), |name| format!("{} {name}", row.source));
    let rows = rows.into_iter().map(|row| vec![row.setting.clone(), row.value.clone(), source(&row)]);
    Ok(output.table(&["SETTING", "VALUE", "SOURCE"], &[], rows.collect())?)
}

fn check(
    output: &mut Output,
    CheckFileArgs { file: path, no_files }: &CheckFileArgs,
    table: &Table,
) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Checked {
        file: String,
        settings: usize,
    }
    let file = ConfigFile::read(path, table).map_err(|error| invalid_file(path, &error))?;
    let unreadable = if *no_files { Vec::new() } else { file.unreadable_files(table) };
    if !unreadable.is_empty() {
        let what = format!("{} names files that cannot be read", path.display());
        let next = "drey config check FILE as the node's user and in its directory; elsewhere, with --no-files";
        return Err(Failure::usage(&what, &unreadable.join("\n"), next));
    }
    let machine = if *no_files { Machine::Other } else { Machine::This };
    rehearse(&file, table, machine).map_err(|why| {
        let what = format!("a new node would not start with {}", path.display());
        let failure = Failure::usage(&what, &why, "drey start --help, which explains each setting");
        match machine {
            Machine::This => failure.or("the same command with --no-files, if the node runs on another machine"),
            Machine::Other => failure,
        }
    })?;
    let checked = Checked { file: path.display().to_string(), settings: file.values.len() };
    if output.is_json() {
        return Ok(output.json(&checked)?);
    }
    Ok(output.line(&format!("{} is valid: {}", checked.file, format_quantity(checked.settings as u64, "setting")))?)
}

/// Returns the error for a configuration file that cannot be used.
pub(crate) fn invalid_file(path: &Path, error: &FileError) -> Failure {
    let what = format!("cannot use the configuration file {}", path.display());
    Failure::usage(&what, &error.to_string(), "drey config example, for a file with all settings")
}

/// Runs `drey config reload`.
pub(crate) async fn reload(context: &mut Context) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Row<'a> {
        setting: &'a str,
        from: &'a str,
        to: &'a str,
        needs_restart: bool,
    }
    let ReloadConfigResponse { changes, member, other_members } =
        context.client.reload_member().await.map_err(|error| {
            Failure::of_call("the node has not changed its settings", &error, |code| match code {
                drey_client::Code::InvalidArgument => "drey config check FILE, on the machine of the node".to_owned(),
                code => context.suggest_for(code),
            })
        })?;
    if !other_members.is_empty() {
        let others = other_members.join(", ");
        drop(writeln!(
            std::io::stderr(),
            "only {member} has read its file again: repeat this with --server for {others}"
        ));
    }
    let output = &mut context.output;
    if output.is_json() {
        return changes.iter().try_for_each(|change| {
            let (setting, from, to) = (&change.setting, &change.from, &change.to);
            Ok(output.json(&Row { setting, from, to, needs_restart: change.needs_restart })?)
        });
    }
    if changes.is_empty() {
        return Ok(output.line("nothing has changed")?);
    }
    let rows = changes.into_iter().map(|change| {
        let state = if change.needs_restart { "needs a restart" } else { "changed" };
        vec![change.setting, change.from, change.to, state.to_owned()]
    });
    Ok(output.table(&["SETTING", "FROM", "TO", "STATE"], &[], rows.collect())?)
}
