//! Checks a command against the rights of a user that may use only some commands, keys or channels.
//!
//! This gives the errors of Redis. The service and the executor also check each key that a command really uses.

pub(crate) mod channels;
pub(crate) mod dry_run;
mod keys;
pub(crate) mod log;

use drey_core::system::access::BucketRights;
use drey_service::programs::Denial;

use crate::commands::categories::CATEGORIES;
use crate::commands::{Command, Invocation, is, is_unsupported};
use crate::refusal::{Refusal, repeat};
pub(crate) use keys::read_keys;

/// Returns whether a rule may name this command, subcommand or category.
pub(crate) fn is_known(name: &str) -> bool {
    let exists = |name: &str| Command::find(name.as_bytes()).is_some() || is_unsupported(name.as_bytes());
    match (name.strip_prefix('@'), name.split_once('|')) {
        (Some(category), _) => CATEGORIES.contains(&category),
        (None, Some((name, first))) => exists(name) && !first.is_empty() && !first.contains('|'),
        (None, None) => exists(name),
    }
}

/// Checks the name, the declared keys and the channels of a command.
pub(crate) fn check(rights: &BucketRights, invocation: Invocation<'_>) -> Result<(), Box<Denial>> {
    let Invocation { command, arguments } = invocation;
    let first = arguments.first().map_or(&[][..], |first| first);
    let denial =
        |reason: &str, object| Box::new(Denial { reason: reason.to_owned(), object, user: rights.user.clone() });
    if !rights.commands.as_ref().is_none_or(|rules| may_run(rules, command, first)) {
        let subcommand =
            if command.has_subcommands() && !first.is_empty() { format!("|{}", repeat(first)) } else { String::new() };
        return Err(denial("command", format!("{}{subcommand}", command.name).to_lowercase()));
    }
    let denied = match command.name {
        "PUBLISH" | "SPUBLISH" => arguments[..1].iter().find(|name| !channels::may_publish(rights, name)),
        "SUBSCRIBE" | "SSUBSCRIBE" | "PSUBSCRIBE" => {
            arguments.iter().find(|name| !channels::may_subscribe(rights, name, command.name == "PSUBSCRIBE"))
        }
        "SUNSUBSCRIBE" => None,
        _ => return keys::denied(rights, invocation).map_or(Ok(()), |key| Err(denial("key", repeat(key)))),
    };
    denied.map_or(Ok(()), |channel| Err(denial("channel", repeat(channel))))
}

/// Returns whether the rules of a user allow any command that writes. A script can only run commands that they allow.
pub fn allows_writes(rules: &[String]) -> bool {
    let subcommands = rules.iter().filter_map(|rule| rule.split_once('|')).map(|(_, first)| first);
    let firsts: Vec<&str> = ["", "LOAD"].into_iter().chain(subcommands).collect();
    Command::all().any(|command| {
        let writes = |first: &[u8]| command.categories(first).any(|category| category == "write");
        firsts.iter().map(|first| first.as_bytes()).any(|first| writes(first) && may_run(rules, command, first))
    })
}

/// The last rule that applies decides.
fn may_run(rules: &[String], command: &Command, first: &[u8]) -> bool {
    let is_named = |name: &str| is(name.as_bytes(), command.name) || (name == "del" && command.name == "DELETE");
    let applies = |name: &str| match (name.strip_prefix('@'), name.split_once('|')) {
        (Some(category), _) => category == "all" || command.categories(first).any(|own| own == category),
        (None, Some((name, subcommand))) => is_named(name) && first.eq_ignore_ascii_case(subcommand.as_bytes()),
        (None, None) => is_named(name),
    };
    // As in Redis, these need no login. Neither does a Sentinel.
    matches!(command.name, "AUTH" | "HELLO" | "QUIT" | "RESET" | "SENTINEL")
        // Libraries probe for this on each connection. It fails as unknown, and must not fill the log of denials.
        || (command.name == "CLIENT" && is(first, "MAINT_NOTIFICATIONS"))
        || rules.iter().rfind(|rule| rule.get(1..).is_some_and(applies)).is_some_and(|rule| rule.starts_with('+'))
}

/// Returns the text of a denial. Only the verbose one names a key or a channel.
pub(crate) fn explain(Denial { reason, object, user }: &Denial, is_verbose: bool) -> String {
    match reason.as_str() {
        "command" => format!("User {user} has no permissions to run the '{object}' command"),
        _ if is_verbose => format!("User {user} has no permissions to access the '{object}' {reason}"),
        _ => format!("No permissions to access a {reason}"),
    }
}

/// Returns the reply to a denied command.
pub(crate) fn refusal(denial: &Denial) -> Refusal {
    Refusal::of_text(format!("NOPERM {}", explain(denial, false)))
}
