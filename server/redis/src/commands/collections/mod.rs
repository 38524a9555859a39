//! Commands on [collections](drey_core::collection). All run at the executor of their bucket.
//!
//! A command opens its collections, changes them, and saves them last. So one that fails has no
//! effect. A key that does not exist opens as an empty collection.

mod algebra;
mod arguments;
mod bit_fields;
mod bitmaps;
mod browse;
mod consumer_groups;
mod deliveries;
mod dump;
mod field_expiry;
mod geo;
mod hashes;
mod lists;
pub(crate) mod operations;
mod pops;
mod sets;
mod sort;
mod sorted_ranges;
mod sorted_sets;
mod stream_info;
mod stream_reads;
mod streams;
pub(super) mod subcommands;
pub(super) mod text;

use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use drey_core::collection::field_expiry::FieldExpiry;
use drey_core::executor::ViewPages;
use drey_core::name::Key;
use drey_service::Overlay;
use drey_service::collections::{Collection, Kind, check_count};

use super::{Action, Command, Keys, Stop, Update, key};
use crate::refusal::Refusal;
use crate::value::Value;

/// The tables of commands, each with its group in the help of Redis.
pub(super) static GROUPS: &[(&str, &[Command])] = &[
    ("hash", hashes::COMMANDS),
    ("hash", field_expiry::COMMANDS),
    ("list", lists::COMMANDS),
    ("set", sets::COMMANDS),
    ("sorted-set", sorted_sets::COMMANDS),
    ("sorted-set", sorted_ranges::COMMANDS),
    ("geo", geo::COMMANDS),
    ("stream", streams::COMMANDS),
    ("bitmap", bitmaps::COMMANDS),
    ("generic", sort::COMMANDS),
    ("generic", dump::COMMANDS),
];

/// The events of changes for which Redis sends no notification.
pub(crate) const SILENT_EVENTS: [&str; 3] = ["xack", "xclaim", "xreadgroup"];

/// How much of a collection `COPY` and `DUMP` read at once.
const COPIED_BYTES_MAX: usize = 256 << 10;

type Answer = Result<Value, Stop>;

/// A collection with its key.
struct Open {
    key: Key,
    collection: Collection<ViewPages>,
}

impl Deref for Open {
    type Target = Collection<ViewPages>;

    fn deref(&self) -> &Self::Target {
        &self.collection
    }
}

impl DerefMut for Open {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.collection
    }
}

impl Open {
    /// Writes the changes, if there are any.
    fn save(&mut self, view: &mut Overlay, event: &'static str) -> Result<(), Stop> {
        Ok(view.save(&self.key, &mut self.collection, event)?)
    }

    /// Writes the result of a command in place of its key's value. Returns its length.
    fn store(mut self, view: &mut Overlay, event: &'static str) -> Answer {
        if self.is_empty() {
            view.delete(&self.key)?;
        }
        self.save(view, event).map(|()| number(self.len()))
    }
}

const fn query(
    name: &'static str,
    syntax: &'static str,
    since: &'static str,
    summary: &'static str,
    run: Update,
) -> Command {
    Command::new(name, syntax, since, summary, Keys::First(1), Action::Query(run))
}

const fn update(
    name: &'static str,
    syntax: &'static str,
    since: &'static str,
    summary: &'static str,
    run: Update,
) -> Command {
    Command::new(name, syntax, since, summary, Keys::First(1), Action::Update(run))
}

fn open(view: &mut Overlay, name: &Bytes, kind: Kind) -> Result<Open, Stop> {
    open_any(view, name, &[kind])
}

fn open_any(view: &mut Overlay, name: &Bytes, kinds: &[Kind]) -> Result<Open, Stop> {
    let key = key(name)?;
    match view.collection(&key)? {
        // A hash ends with its last field, so a new field must not inherit its time to live.
        Some(hash) if kinds == [Kind::Hash] && hash.kind() == Kind::Hash && hash.live_len()? == 0 => {
            create(view, name, Kind::Hash)
        }
        Some(collection) if kinds.contains(&collection.kind()) => Ok(Open { key, collection }),
        None if view.entry(&key)?.is_none() => create(view, name, kinds[0]),
        _ => Err(Refusal::WRONG_TYPE.into()),
    }
}

/// Returns an empty collection that will replace the value of a key.
fn create(view: &Overlay, name: &Bytes, kind: Kind) -> Result<Open, Stop> {
    Ok(Open { key: key(name)?, collection: view.new_collection(kind)? })
}

fn length(arguments: &[Bytes], view: &mut Overlay, kind: Kind) -> Answer {
    Ok(number(open(view, &arguments[0], kind)?.live_len()?))
}

/// Removes the fields or members that follow the key.
fn remove_members(arguments: &[Bytes], view: &mut Overlay, kind: Kind, event: &'static str) -> Answer {
    let (mut found, mut removed) = (open(view, &arguments[0], kind)?, 0);
    for member in &arguments[1..] {
        removed +=
            u64::from(if kind == Kind::SortedSet { found.remove_scored(member)? } else { found.remove(member)? });
    }
    found.save(view, event).map(|()| number(removed))
}

/// Copies a collection. Returns whether `from` has one.
pub(super) fn copy(view: &mut Overlay, from: &Key, to: &Key) -> Result<bool, Stop> {
    let Some(source) = view.collection(from)? else { return Ok(false) };
    check_count(source.len())?;
    if source.kind() == Kind::Hash && source.live_len()? == 0 {
        return Ok(view.delete(to).map(|_| true)?);
    }
    let mut target = create(view, to.as_bytes(), source.kind())?;
    // In parts, so that a copy that is too large stops early.
    let (mut position, mut next) = (0, Some(0));
    while let Some(rank) = next {
        let elements;
        (elements, next) = source.live_elements(rank, COPIED_BYTES_MAX)?;
        target.load(position, &elements)?;
        position += elements.len() as u64;
    }
    target.save(view, "copy_to").map(|()| true)
}

fn number(number: u64) -> Value {
    Value::Integer(number as i64)
}

fn strings(strings: impl IntoIterator<Item = Bytes>) -> Vec<Value> {
    strings.into_iter().map(Value::Bytes).collect()
}
