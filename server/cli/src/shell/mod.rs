//! `drey shell`: runs commands of the Redis protocol and drey's [`own`], from a terminal or a pipe.
//!
//! The shell asks the node for its commands and their arguments (`COMMAND DOCS`), so it always
//! knows the commands of the node's version.

mod commands;
#[cfg(feature = "terminal-ui")]
mod editor;
#[cfg(not(feature = "terminal-ui"))]
#[path = "plain_editor.rs"]
mod editor;
#[cfg(feature = "terminal-ui")]
mod history;
mod own;
mod show;

use std::io::{self, BufRead, IsTerminal, Read, Write};

use bytes::Bytes;
use drey_service::text::words::split_words;
use redis_protocol::resp2::types::OwnedFrame;

use crate::output::confirm;
use crate::resp::{Connection, Lost};
use crate::{CommonArgs, Exit, Failure};
use commands::Commands;
use editor::Editor;
use own::OwnCommands;

/// The longest command that is read from a pipe.
const COMMAND_BYTES_MAX: usize = 8 << 20;

/// The help of `drey shell`, below its options.
pub(crate) const EXAMPLES: &str = "\
Examples:
  drey shell                        Type commands: SET a 1, GET a, ls, help, exit
  echo 'GET a' | drey shell         Run the commands of a pipe, one per line

Where names collide, the Redis command wins, unless the line begins with `drey`.
The shell keeps a history, but no line that has a password or begins with a space.";

/// Runs the shell until its input ends.
pub fn shell(common: &CommonArgs) -> Exit {
    let outcome = common.login().and_then(|login| {
        let mut connection = Connection::new(common.server.clone(), login, common.timeout);
        if io::stdin().is_terminal() { interactive(common, &mut connection) } else { piped(common, &mut connection) }
    });
    outcome.unwrap_or_else(|failure| {
        failure.report();
        failure.exit
    })
}

/// A parsed line.
enum Line {
    /// The words of a command for the node.
    Command(Vec<Bytes>),
    /// The words of one of drey's own commands.
    Own(Vec<Bytes>),
    Help(Option<String>),
    Exit,
    Nothing,
    /// The line is invalid, for this reason.
    Invalid(&'static str),
}

fn parse_line(line: &str, commands: &Commands, connection: &Connection) -> Line {
    let Some(mut words) = split_words(line.as_bytes()) else {
        return Line::Invalid("a quote is not closed, or no space follows it");
    };
    let text = |index: usize| words.get(index).map(|word| String::from_utf8_lossy(word).into_owned());
    match text(0).unwrap_or_default().to_ascii_lowercase().as_str() {
        "" => Line::Nothing,
        "exit" | "quit" => Line::Exit,
        "help" | "?" if text(1).is_some_and(|name| commands.is_own(&name)) => {
            Line::Own(vec![words.remove(1), "--help".into()])
        }
        "help" | "?" => Line::Help(text(1)),
        "hello" => Line::Invalid("the shell has said hello already, in version 2 of the protocol"),
        "subscribe" | "psubscribe" | "unsubscribe" | "punsubscribe" => {
            Line::Invalid("the shell cannot wait for notifications: use redis-cli")
        }
        // Redis has no DELETE. A node takes it for DEL, which would delete keys named like the options.
        "delete" if words.iter().any(|word| word.starts_with(b"--")) && !connection.is_in_transaction() => {
            Line::Own(words)
        }
        name if name != "drey" && !commands.is_own(name) => Line::Command(words),
        _ if connection.is_in_transaction() => {
            Line::Invalid("drey's own commands cannot be part of MULTI: EXEC or DISCARD it")
        }
        "drey" => Line::Own(words.split_off(1)),
        _ => Line::Own(words),
    }
}

/// Returns false if a Redis command would empty buckets, and the user does not want that.
fn is_confirmed(words: &[Bytes], connection: &Connection) -> bool {
    match &*words[0].to_ascii_uppercase() {
        b"FLUSHDB" => confirm(&format!("Delete all keys of bucket `{}`?", connection.bucket())),
        b"FLUSHALL" => confirm("Delete all keys of the selected bucket, of `default`, and of `db1` to `db15`?"),
        _ => true,
    }
}

fn interactive(common: &CommonArgs, connection: &mut Connection) -> Result<Exit, Failure> {
    // This command connects, so a wrong address is reported at once.
    let commands = Commands::parse(&connection.run(&["COMMAND".into(), "DOCS".into()])?);
    println!("Connected to {}. Type `help` for the commands, and `exit` to leave.", connection.address());
    let own = OwnCommands::new(common, true)?;
    let mut editor = Editor::new(common, &commands)?;
    while let Some(line) = editor.read(connection.prompt())? {
        match parse_line(&line, &commands, connection) {
            Line::Exit => break,
            Line::Nothing => {}
            Line::Invalid(why) => println!("error: {why}"),
            Line::Help(command) => println!("{}", commands.help(command.as_deref())),
            Line::Own(words) => drop(own.run(&words, &connection.bucket()).inspect_err(Failure::report)),
            Line::Command(words) if !is_confirmed(&words, connection) => {}
            Line::Command(words) => match connection.run(&words) {
                Ok(reply) => {
                    editor.set_bucket(connection.bucket());
                    println!("{}", show::for_people(&reply));
                    if matches!(reply, OwnedFrame::Error(_)) && commands.collides(&String::from_utf8_lossy(&words[0])) {
                        println!("That was the Redis command. For drey's own, begin the line with `drey`.");
                    }
                }
                // The next command reconnects, maybe to another node.
                Err(Lost(failure)) => failure.report(),
            },
        }
    }
    Ok(Exit::Success)
}

/// Runs the commands of a pipe. Errors go to stderr and determine the exit code.
fn piped(common: &CommonArgs, connection: &mut Connection) -> Result<Exit, Failure> {
    let (own, mut commands) = (OwnCommands::new(common, false)?, Commands::parse(&OwnedFrame::Null));
    let mut exit = Exit::Success;
    let (mut input, mut output) = (io::stdin().lock(), io::stdout().lock());
    let (mut command, mut quote) = (Vec::new(), None);
    loop {
        let start = command.len();
        let read = input.by_ref().take((COMMAND_BYTES_MAX + 1 - start) as u64).read_until(b'\n', &mut command);
        let is_end = read.map_err(|error| Failure::local("cannot read stdin", &error))? == 0;
        if command.len() > COMMAND_BYTES_MAX {
            let why = format!("it has more than {COMMAND_BYTES_MAX} bytes");
            return Err(Failure::new(Exit::Usage, "cannot run a command", why, "drey shell --help"));
        }
        quote = open_quote(quote, &String::from_utf8_lossy(&command[start..]));
        if !is_end && quote.is_some() {
            continue;
        }
        let text = std::str::from_utf8(&command);
        let text = text.map_err(|error| Failure::local("cannot read stdin", &io::Error::other(error)))?;
        let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
        if commands.lacks_redis() && !text.trim().is_empty() && !connection.is_in_transaction() {
            commands = Commands::parse(&connection.run(&["COMMAND".into(), "DOCS".into()])?);
        }
        match parse_line(text, &commands, connection) {
            Line::Exit => return Ok(exit),
            Line::Nothing => {}
            Line::Invalid(why) => {
                eprintln!("error: {why}");
                exit = Exit::Usage;
            }
            Line::Help(command) => writeln!(output, "{}", commands.help(command.as_deref()))?,
            Line::Own(words) => {
                output.flush()?;
                exit = Some(own.run(&words, &connection.bucket())?).filter(|own| *own != Exit::Success).unwrap_or(exit);
            }
            Line::Command(words) => match connection.run(&words)? {
                OwnedFrame::Error(error) => {
                    eprintln!("error: {error}");
                    exit = Exit::Refused;
                }
                reply => show::for_programs(&reply, &mut output)?,
            },
        }
        if is_end {
            return Ok(exit);
        }
        command.clear();
    }
}

/// Returns the quote that is open after a line, given the one that was open before it.
fn open_quote(mut quote: Option<char>, line: &str) -> Option<char> {
    let mut before = ' ';
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match quote {
            Some(_) if character == '\\' => drop(characters.next()),
            Some(open) if character == open => quote = None,
            None if matches!(character, '"' | '\'') && before.is_whitespace() => quote = Some(character),
            _ => {}
        }
        before = character;
    }
    quote
}
