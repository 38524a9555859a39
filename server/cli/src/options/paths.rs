//! Expands `~` in paths. A shell does not do that in `--option=~/file`, in quotes, or in a file.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser, ValueParser};
use clap::{Arg, Command};

/// Makes all options and arguments with a path expand it.
pub(super) fn expand_in(command: Command) -> Command {
    let change = |arg: Arg| if is_path(&arg) { arg.value_parser(PathBufValueParser::new().map(expand)) } else { arg };
    command.mut_args(change).mut_subcommands(expand_in)
}

fn is_path(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == ValueParser::path_buf().type_id()
}

/// A path that exists as it is written stays so: a node may have its data in a folder named `~`.
pub(crate) fn expand(path: PathBuf) -> PathBuf {
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) if !path.exists() => home.join(rest),
        _ => path,
    }
}
