//! Commands that estimate how many different elements they were given. The [`sketch`] is a string.

mod sketch;

use std::collections::BTreeSet;

use bytes::Bytes;
use drey_core::executor::TaskView;
use drey_service::Overlay;

use super::collections::text::Text;
use super::{Action, Command, Keys, Stop, key};
use crate::value::Value;
use sketch::Sketch;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    Command::new(
        "PFADD",
        "key [element [element ...]]",
        "2.8.9",
        "Adds elements to a HyperLogLog. Returns whether its estimate may have changed.",
        Keys::First(1),
        Action::Update(add),
    ),
    Command::new(
        "PFCOUNT",
        "key [key ...]",
        "2.8.9",
        "Estimates the number of different elements in HyperLogLogs.",
        Keys::All,
        Action::Query(|names, view| Ok(Value::Integer(union(names, view)?.count()))),
    ),
    Command::new(
        "PFMERGE",
        "destination [source [source ...]]",
        "2.8.9",
        "Adds the elements of HyperLogLogs to another one.",
        Keys::All,
        Action::Update(merge),
    ),
];

/// The work of one pass over the registers.
const STEPS_PER_SKETCH: u64 = 256;

fn read(name: &Bytes, view: &mut Overlay) -> Result<Option<Sketch>, Stop> {
    let Some(value) = Text::get(view, name)? else { return Ok(None) };
    view.spend(STEPS_PER_SKETCH)?;
    Ok(Some(Sketch::decode(&value)?))
}

fn add(arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let found = read(&arguments[0], view)?;
    let mut has_changed = found.is_none();
    let mut sketch = found.unwrap_or_default();
    for element in &arguments[1..] {
        has_changed |= sketch.add(element);
    }
    if has_changed {
        view.replace(&key(&arguments[0])?, sketch.encode())?;
    }
    Ok(Value::Integer(has_changed.into()))
}

fn union(names: &[Bytes], view: &mut Overlay) -> Result<Sketch, Stop> {
    let mut union = read(&names[0], view)?.unwrap_or_default();
    for name in names.iter().filter(|name| **name != names[0]).collect::<BTreeSet<_>>() {
        read(name, view)?.inspect(|sketch| union.merge(sketch));
    }
    Ok(union)
}

fn merge(names: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
    let merged = union(names, view)?.encode();
    view.replace(&key(&names[0])?, merged)?;
    Ok(Value::OK)
}
