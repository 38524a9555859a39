//! `drey context`: saves, selects, lists and deletes contexts.

use std::process::ExitCode;

use clap::Subcommand;
use serde::Serialize;

use super::saved::{Connection, Saved};
use super::{Given, NONE, files};
use crate::context::exit_code;
use crate::output::Output;
use crate::{CommonArgs, Failure};

const NAME_BYTES_MAX: usize = 64;

pub(crate) const EXAMPLES: &str = "\
Examples:
  drey context save prod --server n1:9000,n2:9000 --tls-ca ca.crt --token-file token
  drey cluster --context prod       Use it for one command
  drey context use prod             Use it from now on, in all terminals
  drey context use none             Use no context";

#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Save --server and the files of certificates, token and secret under a name
    ///
    /// Their variables count, too. An existing context keeps the options that you leave out.
    #[command(aliases = ["add", "create", "set"])]
    Save {
        /// Name of the context
        #[arg(value_parser = parse_name)]
        name: String,
    },
    /// Make a context the current one
    #[command(alias = "select")]
    Use {
        /// Name of the context, or `none`
        name: String,
    },
    /// List the contexts
    #[command(aliases = ["list", "show"])]
    Ls,
    /// Forget a context; its files stay
    #[command(aliases = ["rm", "remove"])]
    Delete {
        /// Name of the context
        name: String,
    },
}

fn parse_name(name: &str) -> Result<String, String> {
    let is_plain =
        name.starts_with(char::is_alphanumeric) && name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
    if !is_plain || name.len() > NAME_BYTES_MAX || name == NONE {
        return Err(format!(
            "a name has up to {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`, and is not `{NONE}`"
        ));
    }
    Ok(name.to_owned())
}

impl ContextCommand {
    /// Runs the command, and then lists the contexts.
    pub(crate) fn run(self, common: CommonArgs, given: Given) -> Result<(), Failure> {
        let mut output = Output::stdout(common.output);
        match self {
            ContextCommand::Ls => {}
            ContextCommand::Save { name } => Saved::change(|saved| save(saved, name, common, given))?,
            ContextCommand::Use { name } => Saved::change(|saved| {
                saved.current = if name == NONE { None } else { saved.find(&name).map(|_| Some(name))? };
                Ok(())
            })?,
            ContextCommand::Delete { name } => Saved::change(|saved| {
                saved.find(&name)?;
                saved.contexts.remove(&name);
                saved.current.take_if(|current| *current == name);
                Ok(())
            })?,
        }
        list(&mut output, &Saved::read()?)?;
        Ok(output.finish()?)
    }
}

fn save(saved: &mut Saved, name: String, mut common: CommonArgs, given: Given) -> Result<(), Failure> {
    if let Some(before) = saved.contexts.get(&name) {
        Given { is_name_typed: true, ..given }.fill(&mut common, before);
    }
    let login = common.login()?;
    if login.token.is_some() && common.token.token_file.is_none() {
        eprintln!("note: a context does not save DREY_TOKEN, only the path of --token-file");
    }
    let connected = login.client(common.server.clone())?.connect();
    connected.map_err(|error| Failure::usage("invalid --server", &error.message, "--server HOST:PORT"))?;
    // Links stay, since renewals often replace their targets.
    let files = files(&common).map(|(option, file)| Ok((option.to_owned(), std::path::absolute(file)?)));
    let files = files.collect::<Result<_, _>>().map_err(|error| Failure::local("cannot save a path", &error))?;
    saved.contexts.insert(name, Connection { server: common.server, files });
    Ok(())
}

fn list(output: &mut Output, saved: &Saved) -> std::io::Result<()> {
    #[derive(Serialize)]
    struct Line<'a> {
        name: &'a str,
        current: bool,
        #[serde(flatten)]
        connection: &'a Connection,
    }
    let mut lines = saved.contexts.iter().map(|(name, connection)| Line {
        name,
        current: saved.current.as_ref() == Some(name),
        connection,
    });
    if output.is_json() {
        return lines.try_for_each(|line| output.json(&line));
    }
    for Line { name, current, connection } in lines {
        output.line(&format!("{name}{}", if current { " (current)" } else { "" }))?;
        output.line(&format!("  --server {}", connection.server.join(",")))?;
        connection
            .files
            .iter()
            .try_for_each(|(option, file)| output.line(&format!("  --{option} {}", file.display())))?;
    }
    if saved.contexts.is_empty() {
        output.line("There are no contexts. `drey context save NAME --server HOST:PORT` saves one.")
    } else if saved.current.is_none() {
        output.line("No context is current. `drey context use NAME` selects one.")
    } else if ["DREY_SERVER", "DREY_CONTEXT"].iter().any(|name| std::env::var_os(name).is_some_and(|it| !it.is_empty()))
    {
        output.line("In this terminal, DREY_SERVER or DREY_CONTEXT overrides the current context.")
    } else {
        Ok(())
    }
}

/// Runs `drey context`.
pub fn context(common: CommonArgs, given: Given, command: Option<ContextCommand>) -> ExitCode {
    exit_code(command.unwrap_or(ContextCommand::Ls).run(common, given).map(|()| ExitCode::SUCCESS))
}
