//! The syntax of the subcommands of `XGROUP`, `XINFO`, `OBJECT` and `MEMORY`.

use bytes::Bytes;

use crate::commands::docs::count_arguments;
use crate::commands::is;
use crate::refusal::{Refusal, repeat};
use crate::value::Value;

fn usage(command: &str) -> &'static [&'static str] {
    match command {
        "XGROUP" => &[
            "CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]",
            "SETID key group id|$ [ENTRIESREAD count]",
            "DESTROY key group",
            "CREATECONSUMER key group consumer",
            "DELCONSUMER key group consumer",
            "HELP",
        ],
        "XINFO" => &["STREAM key [FULL [COUNT count]]", "GROUPS key", "CONSUMERS key group", "HELP"],
        "OBJECT" => &["ENCODING key", "REFCOUNT key", "HELP"],
        "MEMORY" => &["USAGE key [SAMPLES count]", "HELP"],
        _ => &[],
    }
}

/// Checks the name of a subcommand and the number of its arguments. A mistake in them discards a
/// transaction, so this happens before the command runs.
pub(crate) fn check(command: &str, arguments: &[Bytes]) -> Result<(), Refusal> {
    let (lines @ [_, ..], [name, ..]) = (usage(command), arguments) else { return Ok(()) };
    let line = lines.iter().find(|line| line.split(' ').next().is_some_and(|word| is(name, word)));
    let unknown = || Refusal::error(format_args!("unknown subcommand '{}'. Try {command} HELP.", repeat(name)));
    let (required, takes_more) = count_arguments(line.ok_or_else(unknown)?.as_bytes());
    let fits = arguments.len() == required || (takes_more && arguments.len() > required);
    if fits { Ok(()) } else { Err(Refusal::arity(&format!("{command}|{}", repeat(name)))) }
}

pub(crate) fn help(command: &str) -> Value {
    Value::Array(usage(command).iter().copied().map(Value::Simple).collect())
}

/// Returns the error for a subcommand with the wrong options.
pub(super) fn bad_options(command: &str, subcommand: &[u8]) -> Refusal {
    let subcommand = repeat(subcommand);
    Refusal::error(format_args!(
        "unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP."
    ))
}
