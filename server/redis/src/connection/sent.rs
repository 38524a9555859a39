//! Describes commands for the records of calls. Those are shown to other people, so they have no values: of a command
//! that may write, only the keys and the options appear, and of one that may have a password, only the name.

use std::time::Duration;

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_service::Call;
use drey_service::live::records::{Commands, printable_key};
use drey_service::text::numbers::format_quantity;

use super::clients::Registration;
use crate::commands::{Action, Command, Invocation, invocation, is};

/// The most arguments that are shown, and the most bytes of them.
const ARGUMENTS_MAX: usize = 16;
const ARGUMENTS_BYTES_MAX: usize = 400;

/// Requests that have run together.
pub(crate) struct Sent<'a> {
    pub requests: &'a [&'a [Bytes]],
    pub bucket: &'a BucketName,
    pub registration: &'a Registration,
}

impl Sent<'_> {
    /// Counts the commands that read or write keys.
    pub(super) fn count_in_rates(&self, call: &Call, took: Duration) {
        for alike in self.requests.chunk_by(|one, next| one.first() == next.first()) {
            let Some(command) = alike[0].first().and_then(|name| Command::find(name)) else { continue };
            let are_writes = match command.action {
                Action::Script => !command.name.ends_with("_RO"),
                Action::Session if !command.writes() && !matches!(command.name, "SCAN" | "KEYS") => continue,
                _ => command.writes(),
            };
            call.backend().metrics().requests.commands_ended(are_writes, alike.len(), took);
        }
    }
}

impl Commands for Sent<'_> {
    fn count(&self) -> usize {
        self.requests.len()
    }

    fn bucket(&self) -> Option<&BucketName> {
        Some(self.bucket)
    }

    fn key(&self, place: usize) -> Option<&[u8]> {
        match invocation(self.requests[place]) {
            // Its operation knows the first key.
            Ok(Invocation { command, .. }) if command.name == "EXEC" => None,
            Ok(Invocation { command, arguments }) => {
                let is_refused = matches!(command.action, Action::Script) && !has_its_keys(arguments);
                Some(command.keys(arguments).next().filter(|_| !is_refused).map_or(&[][..], |key| &key[..]))
            }
            Err(_) => Some(&[]),
        }
    }

    fn words(&self, place: usize) -> Option<(&'static str, Vec<Bytes>)> {
        let request = self.requests[place];
        Some(match invocation(request) {
            Ok(invocation) => (invocation.command.name, shown_arguments(invocation)),
            // An unknown name may be a password in the wrong place.
            Err(_) => (
                request.first().and_then(|name| Command::find(name)).map_or("(unknown)", |known| known.name),
                Vec::new(),
            ),
        })
    }

    fn client_name(&self) -> String {
        self.registration.name()
    }

    fn wait(&self) -> bool {
        invocation(self.requests[0]).is_ok_and(|Invocation { command, arguments }| {
            command.may_block(arguments) || matches!(command.name, "WAIT" | "WAITAOF")
        })
    }
}

fn shown_arguments(Invocation { command, arguments }: Invocation<'_>) -> Vec<Bytes> {
    if matches!(command.name, "AUTH" | "HELLO" | "ACL") {
        return Vec::new();
    }
    let shows_all = (command.only_reads() && !matches!(command.action, Action::Script))
        || matches!(
            command.name,
            "SELECT" | "WATCH" | "SUBSCRIBE" | "PSUBSCRIBE" | "SSUBSCRIBE" | "EXPIRE" | "PEXPIRE"
        );
    let shows_first = command.syntax.contains("subcommand")
        || command.calls_function()
        || matches!(command.name, "EVALSHA" | "EVALSHA_RO" | "PUBLISH" | "SPUBLISH");
    let keys_max = match command.name {
        // Its target can be in another bucket.
        "COPY" if arguments.len() > 2 => 1,
        // With a wrong number of keys, the values would count as keys.
        _ if matches!(command.action, Action::Script) && !has_its_keys(arguments) => 0,
        _ => ARGUMENTS_MAX,
    };
    let keys: Vec<&Bytes> = command.keys(arguments).take(keys_max).collect();
    // A value that looks like an option comes before the options.
    let required = command.syntax.split(' ').take_while(|word| word.starts_with(char::is_lowercase)).count();
    let is_option = |word: &[u8]| {
        let mut names = command.syntax.split(|character: char| !character.is_ascii_alphanumeric());
        names.any(|name| name.starts_with(|first: char| first.is_ascii_uppercase()) && is(word, name))
    };
    let (mut shown, mut bytes) = (Vec::new(), 0);
    for (place, argument) in arguments.iter().enumerate() {
        if place == ARGUMENTS_MAX || bytes >= ARGUMENTS_BYTES_MAX {
            shown.push(format!("({} more)", arguments.len() - place).into());
            break;
        }
        let is_key = keys.iter().any(|key| std::ptr::eq(*key, argument));
        let text =
            match shows_all || is_key || (shows_first && place == 0) || (place >= required && is_option(argument)) {
                true => argument.clone(),
                false => format!("({})", format_quantity(argument.len() as u64, "byte")).into(),
            };
        bytes += printable_key(&text).len();
        shown.push(text);
    }
    shown
}

fn has_its_keys(of_script: &[Bytes]) -> bool {
    let count = of_script.get(1).and_then(|count| str::from_utf8(count).ok()?.parse::<usize>().ok());
    count.is_some_and(|count| count <= of_script.len() - 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(line: &str) -> String {
        let request: Vec<Bytes> = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
        shown_arguments(invocation(&request).unwrap())
            .iter()
            .map(|word| printable_key(word))
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn values_and_passwords_are_left_out() {
        assert_eq!(shown("LRANGE jobs 0 -1"), "jobs 0 -1");
        assert_eq!(shown("SET pin pin ex 60"), "pin (3 bytes) ex (2 bytes)");
        assert_eq!(shown("MSET a secret b secret"), "a (6 bytes) b (6 bytes)");
        assert_eq!(shown("EVAL_RO secret 1 k secret"), "(6 bytes) (1 byte) k (6 bytes)");
        assert_eq!(shown("EVAL return 5 secret"), "(6 bytes) (1 byte) (6 bytes)");
        assert_eq!(shown("SET k nx nx"), "k (2 bytes) nx");
        assert_eq!(shown("COPY k secret DB 2"), "k (6 bytes) DB (1 byte)");
        assert_eq!(shown("CONFIG SET requirepass secret"), "SET (11 bytes) (6 bytes)");
        assert_eq!(shown("AUTH app secret") + &shown("HELLO 3 AUTH app secret"), "");
        assert_eq!(shown("GET \x1b[2J\r\n"), "\\u{1b}[2J\\r\\n");
        assert!(shown(&format!("DEL{}", " k".repeat(100))).ends_with("k (84 more)"));
    }
}
