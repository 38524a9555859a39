//! Reads one collection of a running Redis, in steps of a bounded size.

use std::collections::VecDeque;

use bytes::Bytes;
use drey_core::name::Key;
use drey_service::collections::stream::Id;
use drey_service::collections::{Element, Kind, Part};
use redis_protocol::resp2::types::OwnedFrame::{self, Array, BulkString, Integer};

const ELEMENTS_PER_STEP: usize = 100;
pub(super) const PART_BYTES: usize = 256 << 10;

/// A command to send.
enum Step {
    Scan(Bytes),
    /// The elements of a list, or the bytes of a string, from this one on.
    Range(usize),
    Entries(Id),
    State,
    Groups,
    Consumers(Bytes),
    Pending(Bytes, Id),
}

pub(super) struct Reading {
    pub splitter: Splitter,
    steps: VecDeque<Step>,
}

/// Makes the parts of one collection.
pub(super) struct Splitter {
    pub key: Key,
    pub kind: Kind,
    position: u64,
}

fn text(value: impl ToString) -> Bytes {
    value.to_string().into()
}

fn items(frame: &OwnedFrame) -> Option<&[OwnedFrame]> {
    if let Array(items) = frame { Some(items) } else { None }
}

fn string(frame: &OwnedFrame) -> Option<Bytes> {
    match frame {
        BulkString(bytes) => Some(bytes.clone().into()),
        Integer(number) => Some(text(number)),
        _ => None,
    }
}

fn strings(frame: &OwnedFrame) -> Option<Element> {
    items(frame)?.iter().map(string).collect()
}

fn each(frame: &OwnedFrame, element: impl Fn(&OwnedFrame) -> Option<Element>) -> Option<Vec<Element>> {
    items(frame)?.iter().map(element).collect()
}

/// Returns a field of a reply to `XINFO`. Older versions lack some.
fn field(frame: &OwnedFrame, name: &str, default: &'static str) -> Bytes {
    let found = items(frame)
        .unwrap_or_default()
        .as_chunks()
        .0
        .iter()
        .find(|[own, _]| string(own).is_some_and(|own| own == name));
    found.and_then(|[_, value]| string(value)).unwrap_or(default.into())
}

/// Returns the Unix time so many milliseconds ago, or -1 for never.
fn ago(elapsed_ms: &[u8]) -> Bytes {
    let elapsed_ms = str::from_utf8(elapsed_ms).ok().and_then(|text| text.parse().ok());
    elapsed_ms.map_or(text(-1), |elapsed_ms| text(drey_node::runtime::now().wall_ms.saturating_sub(elapsed_ms)))
}

/// Returns where to continue after a full step, whose ids are in this column.
fn next_id(elements: &[Element], column: usize) -> Option<Id> {
    Id::parse(&elements.get(ELEMENTS_PER_STEP - 1)?[column], 0)?.0.checked_add(1).map(Id)
}

impl Reading {
    pub(super) fn new(key: Key, kind: Kind) -> Reading {
        let steps = match kind {
            Kind::List | Kind::Bitmap => vec![Step::Range(0)],
            Kind::Stream => vec![Step::Entries(Id(0)), Step::State, Step::Groups],
            _ => vec![Step::Scan(text(0))],
        };
        Reading { splitter: Splitter::new(key, kind), steps: steps.into() }
    }

    pub(super) fn name(&self) -> Bytes {
        self.splitter.key.as_bytes().clone()
    }

    pub(super) fn is_done(&self) -> bool {
        self.steps.is_empty()
    }

    /// See [`Splitter::abandon`].
    pub(super) fn abandon(&mut self, unsent: &[Part]) -> Option<Part> {
        self.steps.clear();
        self.splitter.abandon(unsent)
    }

    /// Returns the next command, unless the collection is complete.
    pub(super) fn command(&self) -> Option<Vec<Bytes>> {
        let count = text(ELEMENTS_PER_STEP);
        let (name, arguments) = match (self.steps.front()?, self.splitter.kind) {
            (Step::Scan(cursor), kind) => {
                let name = match kind {
                    Kind::Hash => "HSCAN",
                    Kind::Set => "SSCAN",
                    _ => "ZSCAN",
                };
                (name, vec![cursor.clone(), text("COUNT"), count])
            }
            (Step::Range(first), Kind::List) => ("LRANGE", vec![text(first), text(first + ELEMENTS_PER_STEP - 1)]),
            (Step::Range(first), _) => ("GETRANGE", vec![text(first), text(first + PART_BYTES - 1)]),
            (Step::Entries(first), _) => ("XRANGE", vec![text(first), text("+"), text("COUNT"), count]),
            (Step::State, _) => ("XINFO STREAM", Vec::new()),
            (Step::Groups, _) => ("XINFO GROUPS", Vec::new()),
            (Step::Consumers(group), _) => ("XINFO CONSUMERS", vec![group.clone()]),
            (Step::Pending(group, first), _) => ("XPENDING", vec![group.clone(), text(first), text("+"), count]),
        };
        Some(name.split(' ').map(Bytes::from).chain([self.splitter.key.as_bytes().clone()]).chain(arguments).collect())
    }

    /// Takes the reply to that command. None if it does not fit.
    pub(super) fn take(&mut self, reply: &OwnedFrame) -> Option<Vec<Element>> {
        let (next, elements) = match self.steps.pop_front()? {
            Step::Scan(_) => {
                let [cursor, found] = items(reply)? else { return None };
                let elements = strings(found)?
                    .chunks(if self.splitter.kind == Kind::Set { 1 } else { 2 })
                    .map(Vec::from)
                    .collect();
                (string(cursor).filter(|cursor| cursor != "0").map(Step::Scan), elements)
            }
            Step::Range(first) if self.splitter.kind == Kind::List => {
                let elements = each(reply, |value| Some(vec![string(value)?]))?;
                ((elements.len() == ELEMENTS_PER_STEP).then_some(Step::Range(first + ELEMENTS_PER_STEP)), elements)
            }
            Step::Range(first) => {
                let bytes = string(reply)?;
                ((bytes.len() == PART_BYTES).then_some(Step::Range(first + PART_BYTES)), vec![vec![text(first), bytes]])
            }
            step => self.take_of_stream(step, reply)?,
        };
        next.into_iter().for_each(|next| self.steps.push_front(next));
        Some(elements)
    }

    fn take_of_stream(&mut self, step: Step, reply: &OwnedFrame) -> Option<(Option<Step>, Vec<Element>)> {
        Some(match step {
            Step::Entries(_) => {
                let entries = each(reply, |entry| {
                    let [id, fields] = items(entry)? else { return None };
                    Some([vec![string(id)?], strings(fields)?].concat())
                })?;
                (next_id(&entries, 0).map(Step::Entries), entries)
            }
            Step::Groups => {
                let groups = each(reply, |group| {
                    Some(vec![
                        text("group"),
                        field(group, "name", ""),
                        field(group, "last-delivered-id", "0"),
                        field(group, "entries-read", "-1"),
                    ])
                })?;
                self.steps.extend(groups.iter().map(|group| Step::Consumers(group[1].clone())));
                (None, groups)
            }
            Step::Consumers(group) => {
                let consumers = each(reply, |consumer| {
                    let [seen, active] = ["idle", "inactive"].map(|name| ago(&field(consumer, name, "-1")));
                    Some(vec![text("consumer"), group.clone(), field(consumer, "name", ""), seen, active])
                })?;
                (Some(Step::Pending(group, Id(0))), consumers)
            }
            Step::Pending(group, _) => {
                let pending = each(reply, |delivery| {
                    let [id, consumer, idle, count] = strings(delivery)?.try_into().ok()?;
                    Some(vec![text("pending"), group.clone(), id, consumer, ago(&idle), count])
                })?;
                (next_id(&pending, 2).map(|next| Step::Pending(group, next)), pending)
            }
            _ => {
                let [last, added, deleted] =
                    ["last-generated-id", "entries-added", "max-deleted-entry-id"].map(|name| field(reply, name, "0"));
                (None, vec![vec![text("state"), last, added, deleted]])
            }
        })
    }

    /// Returns the parts for the elements of a step.
    pub(super) fn parts(&mut self, elements: Vec<Element>) -> Vec<Part> {
        self.splitter.parts(elements, !self.steps.is_empty())
    }
}

impl Splitter {
    pub(super) fn new(key: Key, kind: Kind) -> Splitter {
        Splitter { key, kind, position: 0 }
    }

    /// Returns the parts for the next elements, after which there may be `more`.
    pub(super) fn parts(&mut self, elements: Vec<Element>, more: bool) -> Vec<Part> {
        let (mut rest, mut parts) = (VecDeque::from(elements), Vec::new());
        while parts.is_empty() || !rest.is_empty() {
            let (mut part, mut bytes) = (Part::new(self.key.clone(), self.kind, Vec::new()), 0);
            while let Some(element) = rest.pop_front_if(|next| bytes == 0 || bytes + Part::size_of(next) <= PART_BYTES)
            {
                bytes += Part::size_of(&element);
                part.elements.push(element);
            }
            (part.position, part.more) = (self.position, !rest.is_empty() || more);
            self.position += part.elements.len() as u64;
            parts.push(part);
        }
        parts
    }

    /// Ends the collection before its `unsent` parts. Returns the part that removes what was copied so far, if there is anything.
    pub(super) fn abandon(&self, unsent: &[Part]) -> Option<Part> {
        (unsent.first().map_or(self.position, |part| part.position) > 0)
            .then(|| Part::new(self.key.clone(), Kind::List, Vec::new()))
    }
}
