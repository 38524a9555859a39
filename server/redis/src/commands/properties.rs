//! What `COMMAND INFO` says about a command: its flags, its categories, and where its keys are.
//! Clients of a cluster and proxies route by these.

use super::{Action, Command, Keys};
use crate::value::Value;

/// Where some keys begin, and how to find them from there.
enum KeySpec {
    /// From this position to the `last` one after it, or from the end if that is negative.
    Range { first: i64, last: i64, step: i64 },
    /// The argument at this position is their number.
    Counted(i64),
    /// One after this word, which is searched from a position on.
    After(&'static str, i64),
    /// The first half of the arguments after `STREAMS`.
    Streams,
}

impl Command {
    /// Returns the reply to `COMMAND INFO`.
    pub(crate) fn info(&self) -> Value {
        let specs = self.key_specs();
        let (first, last, step) = match specs.first() {
            Some(&KeySpec::Range { first, last, step }) => (first, if last < 0 { last } else { first + last }, step),
            _ => (0, 0, 0),
        };
        Value::Array(vec![
            self.lowercase_name(),
            Value::Integer(self.arity()),
            Value::Set(self.flags().map(Value::Simple).collect()),
            Value::Integer(first),
            Value::Integer(last),
            Value::Integer(step),
            Value::Set(self.categories(&[]).map(|category| Value::Status(format!("@{category}"))).collect()),
            Value::Set(Vec::new()),
            Value::Set(specs.iter().map(|spec| spec.describe(self.key_flags(None))).collect()),
            Value::Set(Vec::new()),
        ])
    }

    pub(crate) fn only_reads(&self) -> bool {
        matches!(self.action, Action::Read(_) | Action::Query(_))
            || matches!(self.name, "SCAN" | "KEYS" | "RANDOMKEY" | "DBSIZE" | "EVAL_RO" | "EVALSHA_RO" | "FCALL_RO")
    }

    pub(crate) fn writes(&self) -> bool {
        matches!(self.action, Action::Plan(_) | Action::Update(_))
            || matches!(self.name, "MOVE" | "FLUSHDB" | "FLUSHALL")
    }

    fn flags(&self) -> impl Iterator<Item = &'static str> {
        let is_movable = self.key_specs().iter().any(|spec| !matches!(spec, KeySpec::Range { .. }));
        let flags = [
            ("write", self.writes()),
            ("readonly", self.only_reads()),
            ("denyoom", self.writes() && !self.takes() && !matches!(self.action, Action::Session)),
            ("pubsub", self.group() == "pubsub"),
            ("noscript", matches!(self.action, Action::Script)),
            ("blocking", self.can_block()),
            ("movablekeys", is_movable || self.name == "SORT_RO"),
        ];
        flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag)
    }

    /// Returns what the command may do to the key at this place among its keys, or to any of them.
    pub(super) fn key_flags(&self, place: Option<usize>) -> Value {
        let moves = matches!(self.name, "LMOVE" | "BLMOVE" | "RPOPLPUSH" | "BRPOPLPUSH" | "SMOVE");
        let flags: &[&'static str] = match self.group() {
            "pubsub" => &["not_key"],
            _ if moves && place == Some(0) => &["RW", "access", "delete"],
            _ if moves && place == Some(1) => &["RW", "insert"],
            _ if self.only_reads() || self.name == "WATCH" => &["RO", "access"],
            _ if matches!(self.name, "MSET" | "SETEX" | "PSETEX") => &["OW", "update"],
            _ if matches!(self.name, "DEL" | "UNLINK") => &["RM", "delete"],
            _ => &["RW", "access", "update"],
        };
        Value::Set(flags.iter().copied().map(Value::Simple).collect())
    }

    fn key_specs(&self) -> Vec<KeySpec> {
        let range = |first, last| KeySpec::Range { first, last, step: 1 };
        match self.keys {
            Keys::None => Vec::new(),
            Keys::First(count) => vec![range(1, count as i64 - 1)],
            Keys::All => vec![range(1, -1)],
            Keys::Alternate => vec![KeySpec::Range { first: 1, last: -1, step: 2 }],
            Keys::Counted(at) => vec![KeySpec::Counted(at as i64 + 1)],
            Keys::FirstAndCounted => vec![range(1, 0), KeySpec::Counted(2)],
            Keys::FirstAndStored(from) => {
                let words = ["STORE", "STOREDIST"].into_iter().filter(|word| self.syntax.contains(word));
                [range(1, 0)].into_iter().chain(words.map(|word| KeySpec::After(word, from as i64 + 1))).collect()
            }
            Keys::Second => vec![range(2, 0)],
            Keys::AllButFirst => vec![range(2, -1)],
            Keys::AllButLast => vec![range(1, -2)],
            Keys::Streams => vec![KeySpec::Streams],
        }
    }
}

impl KeySpec {
    fn describe(&self, flags: Value) -> Value {
        let typed = |kind, spec| Value::fields([("type", Value::text(kind)), ("spec", spec)]);
        let numbers = |fields: &[(&'static str, i64)]| {
            Value::fields(fields.iter().map(|(name, number)| (*name, Value::Integer(*number))))
        };
        let index = |index| typed("index", numbers(&[("index", index)]));
        let keyword = |word, from| {
            typed("keyword", Value::fields([("keyword", Value::text(word)), ("startfrom", Value::Integer(from))]))
        };
        let range =
            |last, step, limit| typed("range", numbers(&[("lastkey", last), ("keystep", step), ("limit", limit)]));
        let (begin, find) = match *self {
            KeySpec::Range { first, last, step } => (index(first), range(last, step, 0)),
            KeySpec::Counted(at) => {
                (index(at), typed("keynum", numbers(&[("keynumidx", 0), ("firstkey", 1), ("keystep", 1)])))
            }
            KeySpec::After(word, from) => (keyword(word, from), range(0, 1, 0)),
            KeySpec::Streams => (keyword("STREAMS", 1), range(-1, 1, 2)),
        };
        Value::fields([("flags", flags), ("begin_search", begin), ("find_keys", find)])
    }
}
