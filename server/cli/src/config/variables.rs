//! The environment variables of the command line.

use std::env;
use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, Error};
use drey_service::logging::Levels;

use super::table::valid_values;

/// The variable for the log level that other Rust programs use. Its value may be one that only they
/// understand.
const RUST_LOG: &str = "RUST_LOG";

/// Makes empty variables count as unset, and former variables as those of the renamed options.
pub fn prepare(drey: Command) -> Command {
    drey.mut_args(prepare_one).mut_subcommands(prepare)
}

fn prepare_one(arg: Arg) -> Arg {
    match arg.get_env().and_then(|_| find_set(&arg)) {
        Some(variable) => arg.env(variable),
        None => arg.env(None::<&'static str>),
    }
}

/// Returns the variable that sets this option now.
pub fn find_set(arg: &Arg) -> Option<String> {
    // The table of settings has options without variables.
    let own = arg.get_env().map(|own| own.to_string_lossy().into_owned()).or_else(|| arg.get_long().map(name));
    let is_set = |name: &String| env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_usable = || env::var(RUST_LOG).is_ok_and(|levels| Levels::parse(&levels).is_ok());
    let of_others = || (arg.get_id() == "log_level" && is_usable()).then(|| RUST_LOG.to_owned());
    own.filter(is_set).or_else(of_others)
}

/// Returns the name of the variable for an option.
pub fn name(option: &str) -> String {
    format!("DREY_{}", option.replace('-', "_").to_uppercase())
}

/// Returns the variable that caused this error, its value, and what would be valid. Returns `None`
/// if an option caused the error.
pub fn blame(error: &Error, command: &Command, words: &[OsString]) -> Option<(String, String, String)> {
    let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) else { return None };
    let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue) else { return None };
    let arg = find(command, option.split_whitespace().next()?.strip_prefix("--")?)?;
    let variable = arg.get_env()?;
    let flag = format!("--{}", arg.get_long()?);
    let is_typed = words.iter().filter_map(|word| word.to_str()).any(|word| word.split('=').next() == Some(&flag));
    let has_value = env::var_os(variable).is_some_and(|set| set.to_string_lossy().contains(value.as_str()));
    let is_cause = has_value && !is_typed;
    is_cause.then(|| (variable.to_string_lossy().into_owned(), value.clone(), valid_values(error)))
}

/// Returns the option with this name.
fn find<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    let own = command.get_arguments().find(|arg| arg.get_long() == Some(name));
    own.or_else(|| command.get_subcommands().find_map(|command| find(command, name)))
}
