//! The Redis commands that the node supports, and drey's own, for help, hints and completion.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use clap::Subcommand;
use redis_protocol::resp2::types::OwnedFrame;

/// The maximum width of the list of commands.
const WIDTH: usize = 78;

/// drey's own commands that work with a cluster.
static OWN: LazyLock<Vec<Command>> = LazyLock::new(|| {
    let drey = crate::command();
    let is_of_cluster = |name: &str| {
        // In the shell, `copy` is that of Redis.
        (crate::ClientCommand::has_subcommand(name) && name != "copy") || name == "bench"
    };
    let own = drey.get_subcommands().filter(|own| is_of_cluster(own.get_name())).map(|own| Command {
        name: own.get_name().to_owned(),
        summary: own.get_about().map(ToString::to_string).unwrap_or_default(),
        ..Command::default()
    });
    own.collect()
});

/// One command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Command {
    pub(super) name: String,
    pub(super) summary: String,
    group: String,
    pub(super) arguments: Vec<Argument>,
}

/// An argument in readable form, such as `[EX seconds]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Argument {
    pub(super) text: String,
    pub(super) is_key: bool,
    pub(super) is_multiple: bool,
}

/// All commands, by name.
#[derive(Clone, Debug, Default)]
pub(super) struct Commands(BTreeMap<String, Command>);

/// Returns the fields of a map, which the protocol sends as an array of names and values.
fn fields(frame: &OwnedFrame) -> impl Iterator<Item = (String, &OwnedFrame)> {
    items(frame).as_chunks().0.iter().map(|[name, value]| (text(name), value))
}

fn items(frame: &OwnedFrame) -> &[OwnedFrame] {
    if let OwnedFrame::Array(items) = frame { items } else { &[] }
}

fn text(frame: &OwnedFrame) -> String {
    match frame {
        OwnedFrame::SimpleString(bytes) | OwnedFrame::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        _ => String::new(),
    }
}

impl Commands {
    /// Parses the reply to `COMMAND DOCS`. Unknown fields are ignored.
    pub(super) fn parse(docs: &OwnedFrame) -> Commands {
        let command = |(name, docs): (String, &OwnedFrame)| {
            let mut command = Command { name: name.to_uppercase(), ..Command::default() };
            for (field, value) in fields(docs) {
                match field.as_str() {
                    "summary" => command.summary = text(value),
                    "group" => command.group = text(value),
                    "arguments" => command.arguments = items(value).iter().map(argument).collect(),
                    _ => {}
                }
            }
            (command.name.clone(), command)
        };
        Commands(fields(docs).map(command).collect())
    }

    pub(super) fn find(&self, name: &str) -> Option<&Command> {
        self.0.get(&name.to_uppercase())
    }

    /// Returns whether the node has not named its commands, as before a login.
    pub(super) fn lacks_redis(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether drey has a command of this name.
    pub(super) fn collides(&self, name: &str) -> bool {
        OWN.iter().any(|own| own.name.eq_ignore_ascii_case(name))
    }

    /// Returns whether only drey has a command of this name.
    pub(super) fn is_own(&self, name: &str) -> bool {
        !self.lacks_redis() && self.find(name).is_none() && self.collides(name)
    }

    /// Returns the commands whose names start with this text. After the word `drey`, these are only
    /// its own.
    pub(super) fn starting_with(&self, start: &str, only_own: bool) -> impl Iterator<Item = &Command> {
        let start = start.to_uppercase();
        let own = OWN.iter().filter(move |own| only_own || self.is_own(&own.name));
        let all = self.0.values().filter(move |_| !only_own).chain(own);
        all.filter(move |command| command.name.to_uppercase().starts_with(&start))
    }

    /// Returns the help of one command, or a list of all commands.
    pub(super) fn help(&self, name: Option<&str>) -> String {
        let Some(name) = name else { return self.list() };
        match self.find(name) {
            Some(command) => format!("{}\n  {}", command.usage(), command.summary),
            None => format!("There is no command `{name}`. Type `help` for a list."),
        }
    }

    fn list(&self) -> String {
        let mut groups = BTreeMap::<&str, Vec<&str>>::new();
        for command in self.0.values() {
            groups.entry(&command.group).or_default().push(&command.name);
        }
        let mut lines = Vec::new();
        for (group, names) in groups.into_iter().chain([("drey", OWN.iter().map(|own| own.name.as_str()).collect())]) {
            let mut line = format!("{group:<13}");
            for name in names {
                if line.len() + 1 + name.len() > WIDTH {
                    lines.push(std::mem::replace(&mut line, " ".repeat(13)));
                }
                line.push(' ');
                line.push_str(name);
            }
            lines.push(line);
        }
        lines.push("\nType `help COMMAND` for its arguments. Quote words with spaces: SET a \"b c\"".to_owned());
        lines.push("If Redis has a command of the same name, begin drey's with `drey`.".to_owned());
        lines.push("SELECT changes the bucket. `exit` or Ctrl-D leaves the shell.".to_owned());
        lines.join("\n")
    }
}

impl Command {
    /// Returns the command with its arguments: `SET key value [seconds] …`.
    fn usage(&self) -> String {
        let arguments = self.arguments.iter().map(|argument| argument.text.as_str());
        std::iter::once(self.name.as_str()).chain(arguments).collect::<Vec<_>>().join(" ")
    }

    /// Returns the argument at this position, counted from 0.
    pub(super) fn argument(&self, index: usize) -> Option<&Argument> {
        self.arguments.get(index).or_else(|| self.arguments.last().filter(|last| last.is_multiple))
    }
}

fn argument(docs: &OwnedFrame) -> Argument {
    let (mut name, mut kind, mut token) = (String::new(), String::new(), String::new());
    let (mut is_optional, mut is_multiple, mut parts) = (false, false, Vec::new());
    for (field, value) in fields(docs) {
        match field.as_str() {
            "name" => name = text(value),
            "type" => kind = text(value),
            "token" => token = text(value),
            "flags" => {
                is_optional = items(value).iter().any(|flag| text(flag) == "optional");
                is_multiple = items(value).iter().any(|flag| text(flag) == "multiple");
            }
            "arguments" => parts = items(value).iter().map(argument).collect(),
            _ => {}
        }
    }
    let parts = |separator| parts.iter().map(|part| part.text.as_str()).collect::<Vec<_>>().join(separator);
    let own = match kind.as_str() {
        "pure-token" => String::new(),
        "oneof" => parts("|"),
        "block" => parts(" "),
        _ => name,
    };
    let mut shown = [token, own].join(" ").trim().to_owned();
    if is_multiple {
        shown = format!("{shown} [{shown} ...]");
    }
    if is_optional {
        shown = format!("[{shown}]");
    }
    Argument { text: shown, is_key: kind == "key", is_multiple }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redis_protocol::resp2::decode::decode;

    #[test]
    fn the_help_comes_from_the_node() {
        // `SET key value [EX seconds]`
        let docs = "*2\r\n$3\r\nset\r\n*6\r\n$7\r\nsummary\r\n$5\r\nSets.\r\n$5\r\ngroup\r\n$6\r\nstring\r\n\
                    $9\r\narguments\r\n*3\r\n\
                    *4\r\n$4\r\nname\r\n$3\r\nkey\r\n$4\r\ntype\r\n$3\r\nkey\r\n\
                    *4\r\n$4\r\nname\r\n$5\r\nvalue\r\n$4\r\ntype\r\n$6\r\nstring\r\n\
                    *8\r\n$4\r\nname\r\n$7\r\nseconds\r\n$4\r\ntype\r\n$7\r\ninteger\r\n$5\r\ntoken\r\n$2\r\nEX\r\n\
                    $5\r\nflags\r\n*1\r\n+optional\r\n";
        let (frame, _) = decode(docs.as_bytes()).expect("it is valid").expect("it is complete");
        let commands = Commands::parse(&frame);
        assert_eq!(commands.help(Some("set")), "SET key value [EX seconds]\n  Sets.");
        assert!(commands.help(None).starts_with("string        SET\n"), "{}", commands.help(None));
        assert!(commands.help(Some("nothing")).contains("no command `nothing`"));
        assert!(commands.find("Set").is_some_and(|set| set.argument(0).is_some_and(|key| key.is_key)));
    }
}
