//! Parses TOML and YAML. Each value keeps the text that was typed: as a name, `1.10` is not `1.1`.
//!
//! No error quotes a line, because it might be a secret.

use std::fmt;
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value as Json;
use toml_edit::{Document, Item, TableLike};

/// The maximum size of a file. All settings with their explanations take a tenth of this.
const BYTES_MAX: usize = 1 << 20;
/// The maximum number of values after YAML's aliases are expanded.
const YAML_NODES_MAX: usize = 10_000;
/// The maximum number of lists and groups inside each other, as for YAML.
const TOML_DEPTH_MAX: usize = 64;
/// The parser allows 80 tables inside each other, and a key of 80 parts in each. It drops them
/// recursively.
const TOML_STACK_BYTES: usize = 16 << 20;

pub(super) type Group = Vec<(String, Value)>;

pub(super) enum Value {
    Scalar { meaning: String, typed: String },
    List(Vec<Value>),
    Group(Group),
}

pub(super) fn parse(path: &Path) -> Result<Group, String> {
    let text = drey_text::read_file(path, BYTES_MAX).map_err(|error| error.to_string())?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    match path.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
        Some("toml") => thread::scope(|scope| {
            let parser = thread::Builder::new().stack_size(TOML_STACK_BYTES).spawn_scoped(scope, || toml(&text));
            parser.map_err(|error| error.to_string())?.join().unwrap_or_else(|panic| resume_unwind(panic))
        }),
        // Without a space after the colon, YAML reads a text.
        Some("yaml" | "yml") => yaml(&text)
            .map_err(|error| error.to_string().replace("expected mapping start", "expected `setting: value`")),
        _ => Err("the name of the file must end in .toml, .yaml or .yml".to_owned()),
    }
}

fn toml(text: &str) -> Result<Group, String> {
    let document = Document::parse(text).map_err(|error| {
        // The message shows the line after a bar.
        error.to_string().lines().filter(|line| !line.contains('|')).map(str::trim).collect::<Vec<_>>().join(", ")
    })?;
    toml_group(document.as_table(), text, 0)
}

fn deeper(depth: usize) -> Result<usize, String> {
    if depth < TOML_DEPTH_MAX { Ok(depth + 1) } else { Err(format!("it has more than {TOML_DEPTH_MAX} levels")) }
}

fn toml_group(table: &dyn TableLike, text: &str, depth: usize) -> Result<Group, String> {
    let depth = deeper(depth)?;
    let group = |table| toml_group(table, text, depth).map(Value::Group);
    let entries = table.iter().map(|(key, item)| {
        let value = match item {
            Item::Value(value) => toml_value(value, text, depth)?,
            Item::Table(table) => group(table)?,
            Item::ArrayOfTables(tables) => {
                Value::List(tables.iter().map(|table| group(table)).collect::<Result<_, _>>()?)
            }
            Item::None => Value::List(Vec::new()),
        };
        Ok((key.to_owned(), value))
    });
    entries.collect()
}

fn toml_value(value: &toml_edit::Value, text: &str, depth: usize) -> Result<Value, String> {
    let typed = value.as_str().or_else(|| text.get(value.span()?)).unwrap_or_default().to_owned();
    Ok(match value {
        toml_edit::Value::Array(values) => {
            let depth = deeper(depth)?;
            Value::List(values.iter().map(|value| toml_value(value, text, depth)).collect::<Result<_, _>>()?)
        }
        toml_edit::Value::InlineTable(table) => Value::Group(toml_group(table, text, depth)?),
        toml_edit::Value::Integer(number) => Value::Scalar { meaning: number.value().to_string(), typed },
        toml_edit::Value::Float(number) => Value::Scalar { meaning: number.value().to_string(), typed },
        _ => Value::Scalar { meaning: typed.clone(), typed },
    })
}

/// Parses YAML 1.2, where `off` and `no` are texts. A first pass finds the meaning of each value. A
/// second one asks for the text of those that are scalars.
fn yaml(text: &str) -> Result<Group, serde_saphyr::Error> {
    let options = || {
        serde_saphyr::options! {
            strict_booleans: true,
            leading_zero_numbers_as_strings: true,
            with_snippet: false,
            budget: serde_saphyr::budget! {
                max_nodes: YAML_NODES_MAX,
                max_total_scalar_bytes: 2 * BYTES_MAX,
                max_recorded_anchor_bytes: 2 * BYTES_MAX,
            },
        }
    };
    let settings: serde_json::Map<String, Json> = serde_saphyr::from_str_with_options(text, options())?;
    if settings.is_empty() {
        return Ok(Group::new());
    }
    let meaning = Json::Object(settings);
    match serde_saphyr::with_deserializer_from_str_with_options(text, options(), |yaml| {
        Known(&meaning).deserialize(yaml)
    })? {
        Value::Group(group) => Ok(group),
        _ => unreachable!("the first pass has found a mapping"),
    }
}

/// Reads a value whose meaning is known.
struct Known<'a>(&'a Json);

impl<'de> DeserializeSeed<'de> for Known<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, yaml: D) -> Result<Value, D::Error> {
        let meaning = match self.0 {
            Json::Null => return IgnoredAny::deserialize(yaml).map(|_| Value::List(Vec::new())),
            Json::Array(_) | Json::Object(_) => return yaml.deserialize_any(self),
            Json::String(text) => text.clone(),
            scalar => scalar.to_string().trim_end_matches(".0").to_owned(),
        };
        Ok(Value::Scalar { meaning, typed: String::deserialize(yaml)? })
    }
}

impl<'de> Visitor<'de> for Known<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list, or a group of settings")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let values = (0..).map_while(|place| items.next_element_seed(Known(&self.0[place])).transpose());
        values.collect::<Result<_, _>>().map(Value::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut group = Group::new();
        while let Some(key) = map.next_key::<String>()? {
            let value = map.next_value_seed(Known(&self.0[&key]))?;
            group.push((key, value));
        }
        Ok(Value::Group(group))
    }
}
