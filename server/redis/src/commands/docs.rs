//! `COMMAND`: the descriptions of all commands for clients. The table describes arguments in the
//! notation of Redis's own help, and the structured form is derived from it.

use super::{Action, Command};
use crate::value::Value;

/// Returns how many arguments a syntax requires, and whether it accepts more.
pub(super) const fn count_arguments(syntax: &[u8]) -> (usize, bool) {
    let (mut required, mut takes_more, mut depth, mut at) = (0, false, 0, 0);
    while at < syntax.len() {
        match syntax[at] {
            b'[' => {
                depth += 1;
                takes_more = true;
            }
            b']' => depth -= 1,
            b' ' => {}
            _ if depth == 0 && (at == 0 || syntax[at - 1] == b' ') => required += 1,
            _ => {}
        }
        at += 1;
    }
    (required, takes_more)
}

impl Command {
    /// Returns the number of arguments as Redis counts them: with the name, and negative for a
    /// minimum.
    pub(super) fn arity(&self) -> i64 {
        let required = self.required as i64 + 1;
        if self.takes_more { -required } else { required }
    }

    pub(super) fn group(&self) -> &'static str {
        match self.name {
            "PING" | "ECHO" | "HELLO" | "AUTH" | "SELECT" | "RESET" | "QUIT" | "CLIENT" => "connection",
            "MULTI" | "EXEC" | "DISCARD" | "WATCH" | "UNWATCH" => "transactions",
            "EVAL" | "EVALSHA" | "EVAL_RO" | "EVALSHA_RO" | "SCRIPT" => "scripting",
            "FCALL" | "FCALL_RO" | "FUNCTION" => "scripting",
            "SUBSCRIBE" | "PSUBSCRIBE" | "UNSUBSCRIBE" | "PUNSUBSCRIBE" | "PUBLISH" | "PUBSUB" => "pubsub",
            "SSUBSCRIBE" | "SUNSUBSCRIBE" | "SPUBLISH" => "pubsub",
            "SCAN" | "KEYS" | "RANDOMKEY" | "MOVE" => "generic",
            "CLUSTER" | "READONLY" | "READWRITE" | "ASKING" => "cluster",
            "SENTINEL" => "sentinel",
            "PFADD" | "PFCOUNT" | "PFMERGE" => "hyperloglog",
            _ if matches!(self.action, Action::Session) => "server",
            _ if super::strings::COMMANDS.iter().chain(super::numbers::COMMANDS).any(|it| it.name == self.name) => {
                "string"
            }
            _ => super::collections::GROUPS
                .iter()
                .find(|(_, commands)| commands.iter().any(|it| it.name == self.name))
                .map_or("generic", |(group, _)| group),
        }
    }

    /// Returns the reply to `COMMAND DOCS`.
    pub(crate) fn docs(&self) -> Value {
        let mut fields = vec![
            ("summary", Value::text(self.summary)),
            ("since", Value::text(self.since)),
            ("group", Value::text(self.group())),
        ];
        let arguments = parse(self.syntax);
        if !arguments.is_empty() {
            fields.push(("arguments", Value::Array(arguments.iter().map(Argument::describe).collect())));
        }
        Value::Map(fields.into_iter().map(|(name, value)| (Value::text(name), value)).collect())
    }
}

/// One argument, or several that belong together.
#[derive(Debug, Default, PartialEq, Eq)]
struct Argument {
    name: String,
    /// A literal word, in front of the argument or instead of it.
    token: Option<String>,
    kind: Kind,
    optional: bool,
    multiple: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Text,
    /// Only the token.
    Token,
    /// One of these.
    OneOf(Vec<Argument>),
    /// All of these, in order.
    Block(Vec<Argument>),
}

impl Argument {
    fn describe(&self) -> Value {
        let (kind, parts): (_, &[_]) = match &self.kind {
            Kind::Text => (self.type_of_text(), &[]),
            Kind::Token => ("pure-token", &[]),
            Kind::OneOf(parts) => ("oneof", parts),
            Kind::Block(parts) => ("block", parts),
        };
        let mut fields = vec![("name", Value::text(self.name.clone())), ("type", Value::text(kind))];
        if kind == "key" {
            fields.push(("key_spec_index", Value::Integer(0)));
        }
        if let Some(token) = &self.token {
            fields.push(("token", Value::text(token.clone())));
        }
        let flags = [("optional", self.optional), ("multiple", self.multiple)];
        let flags: Vec<_> = flags.into_iter().filter(|(_, set)| *set).map(|(name, _)| Value::Simple(name)).collect();
        if !flags.is_empty() {
            fields.push(("flags", Value::Array(flags)));
        }
        if !parts.is_empty() {
            fields.push(("arguments", Value::Array(parts.iter().map(Argument::describe).collect())));
        }
        Value::Map(fields.into_iter().map(|(name, value)| (Value::text(name), value)).collect())
    }

    fn type_of_text(&self) -> &'static str {
        match self.name.as_str() {
            "key" | "newkey" | "source" | "destination" => "key",
            "pattern" => "pattern",
            name if name.starts_with("unix-time") => "unix-time",
            "seconds" | "milliseconds" | "increment" | "decrement" | "start" | "end" | "offset" | "count"
            | "cursor" | "numkeys" | "protover" => "integer",
            _ => "string",
        }
    }
}

/// Parses the arguments in a syntax.
fn parse(syntax: &str) -> Vec<Argument> {
    let spaced = syntax.replace('[', "[ ").replace(']', " ]");
    parse_until_end(&mut spaced.split_whitespace().peekable())
}

/// Parses up to the closing bracket, or to the end.
fn parse_until_end<'a>(words: &mut std::iter::Peekable<impl Iterator<Item = &'a str>>) -> Vec<Argument> {
    let (mut alternatives, mut arguments) = (Vec::new(), Vec::<Argument>::new());
    while let Some(word) = words.next() {
        match word {
            "]" => break,
            "|" => alternatives.push(std::mem::take(&mut arguments)),
            "[" => {
                let inner = parse_until_end(words);
                // `key [key ...]` is one argument that may be repeated.
                if inner.last().is_some_and(|last| last.name == "...") {
                    let repeated = inner.len() - 1;
                    let repeats_all = arguments.len() >= repeated
                        && arguments[arguments.len() - repeated..].iter().zip(&inner).all(|(a, b)| a.name == b.name);
                    let mut parts = if repeats_all { arguments.split_off(arguments.len() - repeated) } else { inner };
                    parts.retain(|part| part.name != "...");
                    arguments.push(Argument { multiple: true, optional: !repeats_all, ..joined(parts) });
                } else {
                    arguments.push(Argument { optional: true, ..joined(inner) });
                }
            }
            token if token.chars().all(|c| c.is_ascii_uppercase()) => {
                let has_value = words.peek().is_some_and(|next| next.starts_with(|c: char| c.is_ascii_lowercase()));
                let name = if has_value { words.next().unwrap_or_default() } else { token };
                let kind = if has_value { Kind::Text } else { Kind::Token };
                let token = Some(token.to_owned());
                arguments.push(Argument { name: name.to_lowercase(), token, kind, ..Argument::default() });
            }
            name => arguments.push(Argument { name: name.to_owned(), ..Argument::default() }),
        }
    }
    if alternatives.is_empty() {
        return arguments;
    }
    alternatives.push(arguments);
    let alternatives: Vec<_> = alternatives.into_iter().map(joined).collect();
    let name = alternatives.iter().map(|argument| argument.name.as_str()).collect::<Vec<_>>().join("-or-");
    vec![Argument { name, kind: Kind::OneOf(alternatives), ..Argument::default() }]
}

/// Combines several arguments into one.
fn joined(mut arguments: Vec<Argument>) -> Argument {
    if arguments.len() == 1 {
        return arguments.remove(0);
    }
    let name = arguments.iter().map(|argument| argument.name.as_str()).collect::<Vec<_>>().join("-");
    Argument { name, kind: Kind::Block(arguments), ..Argument::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats arguments as Redis's clients do.
    fn show(arguments: &[Argument]) -> String {
        let show_one = |argument: &Argument| {
            let text = match &argument.kind {
                Kind::Text => argument.name.clone(),
                Kind::Token => String::new(),
                Kind::OneOf(parts) => {
                    parts.iter().map(|part| show(std::slice::from_ref(part))).collect::<Vec<_>>().join("|")
                }
                Kind::Block(parts) => show(parts),
            };
            let text = [argument.token.clone().unwrap_or_default(), text].join(" ").trim().to_owned();
            let text = if argument.multiple { format!("{text} [{text} ...]") } else { text };
            if argument.optional { format!("[{text}]") } else { text }
        };
        arguments.iter().map(show_one).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn arguments_are_parsed_as_they_are_written() {
        let shown = |name: &[u8]| show(&parse(Command::find(name).unwrap().syntax));
        assert_eq!(shown(b"MSET"), "key value [key value ...]");
        assert_eq!(shown(b"EXPIRE"), "key seconds [NX|XX|GT|LT]");
        assert_eq!(shown(b"HELLO"), "[protover [AUTH username password] [SETNAME clientname]]");
        assert_eq!(
            shown(b"GETEX"),
            "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]"
        );
    }

    #[test]
    fn arity_is_that_of_redis() {
        let arities = [("GET", 2), ("SET", -3), ("MGET", -2), ("MSET", -3), ("PING", -1), ("EXEC", 1), ("AUTH", -2)];
        for (name, arity) in arities {
            assert_eq!(Command::find(name.as_bytes()).unwrap().arity(), arity, "{name}");
        }
    }
}
