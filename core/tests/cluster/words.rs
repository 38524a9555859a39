//! The words of a script's commands.

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::{BucketName, Key};
use drey_core::operation::Condition;

use super::network::Pair;

/// The deadline of requests that name none: longer than any test.
pub(crate) const DEADLINE_MS: u64 = 3_600_000;

/// The words of a command. Those with `=` are options.
pub(crate) struct Words<'a> {
    pub plain: Vec<&'a str>,
    pub options: Vec<(&'a str, &'a str)>,
}

impl<'a> Words<'a> {
    pub(crate) fn parse(line: &'a str) -> Words<'a> {
        let mut words = Words { plain: Vec::new(), options: Vec::new() };
        for word in line.split_whitespace() {
            match word.split_once('=') {
                Some((name, value)) if !name.contains(':') => words.options.push((name, value)),
                _ => words.plain.push(word),
            }
        }
        words
    }

    pub(crate) fn at(&self, place: usize) -> &'a str {
        self.plain.get(place).unwrap_or_else(|| panic!("a word is missing behind {:?}", self.plain))
    }

    pub(crate) fn number(&self, place: usize) -> u64 {
        number(self.at(place))
    }

    pub(crate) fn numbers(&self, from: usize) -> Vec<u64> {
        self.plain[from..].iter().map(|word| number(word)).collect()
    }

    pub(crate) fn has(&self, word: &str) -> bool {
        self.plain.contains(&word)
    }

    pub(crate) fn option(&self, name: &str) -> Option<&'a str> {
        self.options.iter().find(|(option, _)| *option == name).map(|(_, value)| *value)
    }

    pub(crate) fn bucket(&self, place: usize) -> BucketName {
        BucketName::new(Bytes::from(self.at(place).to_owned())).expect("a bucket's name")
    }

    pub(crate) fn deadline_ms(&self) -> u64 {
        self.option("deadline").map_or(DEADLINE_MS, number)
    }

    pub(crate) fn condition(&self) -> Option<Condition> {
        self.option("if").map(condition)
    }
}

pub(crate) fn condition(word: &str) -> Condition {
    match word.split_once(':') {
        None if word == "exists" => Condition::Exists(true),
        None if word == "absent" => Condition::Exists(false),
        Some(("version", version)) => Condition::VersionIs(Version(number(version))),
        Some(("value", value)) => Condition::ValueIs(Bytes::from(value.to_owned())),
        _ => panic!("no condition: {word}"),
    }
}

pub(crate) fn number(word: &str) -> u64 {
    word.parse().unwrap_or_else(|_| panic!("no number: {word}"))
}

pub(crate) fn pair(word: &str) -> Pair {
    let (from, to) = word.split_once("->").unwrap_or_else(|| panic!("no direction: {word}"));
    (number(from), number(to))
}

pub(crate) fn key(word: &str) -> Key {
    Key::new(Bytes::from(word.to_owned())).expect("a key")
}

/// Parses a duration, such as 50ms, 3s or 2h.
pub(crate) fn duration_ms(word: &str) -> u64 {
    let digits = word.find(|c: char| !c.is_ascii_digit()).unwrap_or(word.len());
    let unit_ms = match &word[digits..] {
        "ms" => 1,
        "s" => 1000,
        "h" => 3_600_000,
        _ => panic!("no duration: {word}"),
    };
    number(&word[..digits]) * unit_ms
}
