//! Operations: the most common commands on collections, which the log can have as they are.
//!
//! A [`Verb`] is the only implementation of its command, whether a script, a round or the applier runs it.
//! Its meaning is a part of the cluster's format. A task with operations has this program:
//!
//! ```text
//! operation  verb u8 | key string | count number | count x argument string
//! ```

use std::iter;

use bytes::{Buf, Bytes};

use super::field_expiry::FieldExpiry;
use super::fields::{Fields, put_number, put_string};
use super::{Collection, Kind, Pages, Result};
use crate::codec::{Codec, Cursor, DecodeError, codec};
use crate::error::Error;
use crate::name::Key;
use crate::types::LogIndex;
use crate::types::Version;

/// The most keys and arguments of a program, and its largest size.
pub const ITEMS_MAX: usize = 1_024;
pub const PROGRAM_BYTES_MAX: usize = 128 << 10;
/// Larger arguments would make large pages.
const ARGUMENT_BYTES_MAX: usize = 6 << 10;
/// The most bytes of elements that a program pops. A reply of this size needs no reservation.
pub const POPPED_BYTES_MAX: usize = 16 << 10;

/// What an operation does with its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Adds elements to the front of a list, and returns its length.
    PushFront,
    /// Adds elements to the back of a list, and returns its length.
    PushBack,
    /// Removes and returns the first element of a list.
    PopFront,
    /// Removes and returns the last element of a list.
    PopBack,
    /// Takes fields that are each followed by a value. Returns how many are new.
    SetFields,
    /// Takes members of a set. Returns how many are new.
    AddMembers,
    /// Takes scores of eight big-endian bytes that are each followed by a member. Returns how many members are new.
    SetScores,
}

/// The result of a [`Verb`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Returned {
    /// A length, or the number of new elements.
    Count(u64),
    /// The popped element, unless the list was empty.
    Element(Option<Bytes>),
}

/// The answer to an operation. The reply to a task has one for each of its first operations. The others did not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Its result.
    pub returned: Returned,
    /// The origin of the element, if one was popped.
    pub origin: Option<Origin>,
}

/// What it takes to put a popped element back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The data version of its bucket.
    pub data_version: Version,
    /// The position of the pop.
    pub position: TaskPosition,
    /// The time to live that its list had.
    pub ttl_ms: Option<u64>,
}

codec! { enum Returned { 0: Count(count), 1: Element(element) } }
codec! { struct Answer { returned, origin } }
codec! { struct Origin { data_version, position, ttl_ms } }
codec! { struct TaskPosition { applied, predecessor, writes } }

impl Verb {
    /// All verbs, in the order of their numbers.
    const ALL: [Verb; 7] = {
        use Verb::{AddMembers, PopBack, PopFront, PushBack, PushFront, SetFields, SetScores};
        [PushFront, PushBack, PopFront, PopBack, SetFields, AddMembers, SetScores]
    };

    /// Returns the type of its collection.
    pub fn kind(self) -> Kind {
        match self {
            Verb::PushFront | Verb::PushBack | Verb::PopFront | Verb::PopBack => Kind::List,
            Verb::SetFields => Kind::Hash,
            Verb::AddMembers => Kind::Set,
            Verb::SetScores => Kind::SortedSet,
        }
    }

    /// Returns the event for watchers, which is also the name of its command.
    pub fn event(self) -> &'static str {
        ["lpush", "rpush", "lpop", "rpop", "hset", "sadd", "zadd"][self as usize]
    }

    /// Returns whether it removes an element. All other verbs add some.
    pub fn is_pop(self) -> bool {
        matches!(self, Verb::PopFront | Verb::PopBack)
    }

    /// Changes a collection of its [type](Verb::kind).
    pub fn run<P: Pages>(
        self,
        target: &mut Collection<P>,
        mut arguments: impl Iterator<Item = Bytes>,
    ) -> Result<Returned> {
        if self.is_pop() {
            let rank = if self == Verb::PopFront { 0 } else { target.len().saturating_sub(1) };
            let ranks = rank..target.len().min(rank + 1);
            let element = target.cells(ranks.clone())?.pop().map(|cell| cell.value);
            target.remove_ranks(ranks)?;
            return Ok(Returned::Element(element));
        }
        let mut added = 0;
        while let Some(mut first) = arguments.next() {
            let mut second = || arguments.next().ok_or_else(|| Error::invalid("an argument is missing"));
            match self {
                Verb::SetFields => added += u64::from(target.set(first, second()?)?),
                Verb::AddMembers => {
                    added += u64::from(target.get(&first)?.is_none() && target.set(first, Bytes::new())?)
                }
                Verb::SetScores => {
                    let score = first.try_get_f64().ok().filter(|score| !score.is_nan());
                    let score = score.ok_or_else(|| Error::invalid("a score is not a number"))?;
                    target.update_score(second()?, |former| {
                        added += u64::from(former.is_none());
                        (former != Some(score)).then_some(score)
                    })?;
                }
                _ => target.insert(if self == Verb::PushFront { 0 } else { target.len() }, first)?,
            }
        }
        Ok(Returned::Count(if self.kind() == Kind::List { target.len() } else { added }))
    }
}

impl Answer {
    /// Decodes the reply to a task with operations.
    pub fn all_of(reply: Bytes) -> std::result::Result<Vec<Answer>, DecodeError> {
        let mut input = Cursor::new(reply);
        iter::from_fn(|| (input.remaining() > 0).then(|| Answer::take(&mut input, 0))).collect()
    }
}

/// Builds the program of a task with operations.
#[derive(Debug, Default)]
pub struct ProgramBuilder {
    bytes: Vec<u8>,
    items: usize,
}

impl ProgramBuilder {
    /// Adds an operation. Returns None if the program would be too large.
    pub fn with(mut self, verb: Verb, key: &Key, arguments: &[Bytes]) -> Option<ProgramBuilder> {
        self.items += 1 + arguments.len();
        if self.items > ITEMS_MAX || arguments.iter().any(|argument| argument.len() > ARGUMENT_BYTES_MAX) {
            return None;
        }
        // No number has more than three bytes.
        let bytes_max = 4 + arguments.iter().chain([key.as_bytes()]).map(|string| 3 + string.len()).sum::<usize>();
        if self.bytes.len() + bytes_max > PROGRAM_BYTES_MAX {
            return None;
        }
        self.bytes.reserve(bytes_max);
        self.bytes.push(verb as u8);
        put_string(key.as_bytes(), &mut self.bytes);
        put_number(arguments.len() as u64, &mut self.bytes);
        arguments.iter().for_each(|argument| put_string(argument, &mut self.bytes));
        Some(self)
    }

    /// Returns the program.
    pub fn finish(self) -> Bytes {
        self.bytes.into()
    }
}

/// An operation in its program.
pub struct Operation<'a> {
    /// What it does.
    pub verb: Verb,
    /// The number of its arguments, plus one for its key.
    pub items: usize,
    program: &'a Bytes,
    key: &'a [u8],
    arguments: &'a [u8],
}

impl<'a> Operation<'a> {
    /// Returns the operations of a program, up to the first one that cannot be read or exceeds its limits.
    pub fn all_of(program: &'a Bytes) -> impl Iterator<Item = Operation<'a>> {
        let mut input = Fields { record: &program[..program.len().min(PROGRAM_BYTES_MAX)], position: 0 };
        let mut items_left = ITEMS_MAX;
        iter::from_fn(move || {
            let verb = *Verb::ALL.get(usize::from(input.byte().ok()?))?;
            let key = input.string().ok()?;
            let items = input.length().ok()?.checked_add(1)?;
            items_left = items_left.checked_sub(items)?;
            if verb.is_pop() != (items == 1) {
                return None;
            }
            let start = input.position;
            (1..items).try_for_each(|_| input.string().map(drop)).ok()?;
            Some(Operation { verb, items, program, key, arguments: &program[start..input.position] })
        })
    }

    /// Returns the key of its collection.
    pub fn key(&self) -> std::result::Result<Key, Error> {
        Key::new(self.program.slice_ref(self.key))
    }

    pub fn arguments(&self) -> impl Iterator<Item = Bytes> {
        let mut input = Fields { record: self.arguments, position: 0 };
        iter::from_fn(move || Some(self.program.slice_ref(input.string().ok()?)))
    }

    /// Returns the size of its largest argument.
    pub fn largest_element(&self) -> usize {
        self.arguments().map(|argument| argument.len()).max().unwrap_or(0)
    }

    /// Runs the operation, and adds to the bytes that its program has popped. It refuses all cases that only its
    /// command handles. The changes of the collection must then be dropped.
    pub fn run<P: Pages>(&self, target: &mut Collection<P>, popped_bytes: &mut usize) -> Result<Returned> {
        // A hash whose fields have all expired must be replaced.
        if target.kind() != self.verb.kind() || (target.head.has_deadlines() && target.live_len()? == 0) {
            return Err(Error::invalid("the key has no collection of this type").into());
        }
        let returned = self.verb.run(target, self.arguments())?;
        if let Returned::Element(Some(element)) = &returned {
            *popped_bytes += element.len();
        }
        if *popped_bytes > POPPED_BYTES_MAX {
            return Err(Error::invalid("the popped elements are too large").into());
        }
        Ok(returned)
    }
}

/// Orders the commands of a bucket's tasks among each other, and among the entries of its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskPosition {
    /// The last entry in the view of the round.
    pub applied: LogIndex,
    /// The number of the round on whose effects the round runs, or 0. The writes of the next entry have higher ones.
    pub predecessor: u64,
    /// The writes of the round so far.
    pub writes: u64,
}
