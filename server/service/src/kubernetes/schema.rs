//! The names and types of the fields of common kinds. `fields.txt` has them, and explains its form.

use std::collections::HashMap;
use std::sync::LazyLock;

/// The fields of a message.
pub(super) type Schema = &'static [Field];

#[derive(Debug)]
pub(super) struct Field {
    pub number: u64,
    pub name: &'static str,
    pub shape: Shape,
    pub element: Type,
    /// Kubernetes writes most fields even if they are not set. This one is there only if it is set.
    pub shows_zero: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Single,
    List,
    Map,
    /// Its fields count as those of the message around it.
    Inline,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Text,
    Int,
    Bool,
    Time,
    Quantity,
    IntOrText,
    Message(&'static str),
}

/// The messages by name. That of a kind begins with its API version.
pub(super) static MESSAGES: LazyLock<HashMap<&str, Vec<Field>>> = LazyLock::new(|| {
    let mut messages = HashMap::<_, Vec<_>>::new();
    let mut name = "";
    for mut line in include_str!("fields.txt").lines().filter(|line| !line.starts_with('#')) {
        if let Some(beginning) = line.split_once(':') {
            (name, line) = beginning;
        }
        let fields = line.split(',').map(str::trim).filter(|field| !field.is_empty());
        messages.entry(name).or_default().extend(fields.map(|field| parse(field).expect("the table is tested")));
    }
    messages
});

pub(super) fn of_message(name: &str) -> Schema {
    MESSAGES.get(name).map_or(&[], Vec::as_slice)
}

/// Returns the fields of a kind. Any kind has metadata.
pub(super) fn of_kind(api_version: &str, kind: &str) -> Schema {
    MESSAGES.get(&*format!("{api_version} {kind}")).map_or_else(|| of_message("AnyKind"), Vec::as_slice)
}

fn parse(field: &'static str) -> Option<Field> {
    let mut words = field.split(' ');
    let number = words.next()?.parse().ok()?;
    let name = words.next()?;
    let written = words.next().unwrap_or("text");
    let shape = match written.chars().next()? {
        '[' => Shape::List,
        '{' => Shape::Map,
        _ if name == "-" => Shape::Inline,
        _ => Shape::Single,
    };
    let element = match written.trim_matches(['[', ']', '{', '}', '!']) {
        "text" => Type::Text,
        "int" => Type::Int,
        "bool" => Type::Bool,
        "time" => Type::Time,
        "quantity" => Type::Quantity,
        "either" => Type::IntOrText,
        message => Type::Message(message),
    };
    Some(Field { number, name, shape, element, shows_zero: written.ends_with('!') })
}
