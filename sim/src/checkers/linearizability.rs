//! Linearizability: searches for an order of an object's operations, each between its call and its
//! return, in which every reply is right.
//!
//! The algorithm is that of Wing and Gong (1993) with the improvements of Lowe (2017): a
//! depth-first search over a linked list of calls and returns, which remembers the pairs of placed
//! operations and state that it has tried. An operation with an unknown outcome has no return. It
//! may be placed anywhere after its call, or nowhere. Such operations are tried last, because most
//! histories need few of them. Two rules limit their combinations:
//!
//! - If a state was reached with fewer of them, that is at least as good.
//! - None is placed if the ones right after it make it irrelevant.

use std::collections::HashMap;

use crate::checkers::history::{Operation, Outcome};
use crate::checkers::model::{self, State, Versions};

/// The result of the search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is such an order.
    Linearizable,
    /// There is none. Contains the operations that the longest attempt placed, as positions in the
    /// history, in the order of the attempt.
    Broken(Vec<usize>),
    /// The search reached its limit.
    Undecided,
}

/// Searches for an order in at most `steps_max` steps. `operations` are those of one object, in the
/// order of their calls.
pub fn check(first: State, operations: &[&Operation], versions: &Versions, steps_max: u64) -> Verdict {
    let mut search = Search::new(first, operations, versions);
    for _ in 0..steps_max {
        if search.definite_left == 0 {
            return Verdict::Linearizable;
        }
        if !search.advance() && !search.back() {
            return Verdict::Broken(search.longest);
        }
    }
    Verdict::Undecided
}

/// A call or a return in the list.
struct Event {
    /// The position of the operation in the history.
    operation: usize,
    is_return: bool,
    before: usize,
    after: usize,
}

/// The head of the list, which is not an event.
const HEAD: usize = 0;
/// The end of the list.
const END: usize = usize::MAX;

/// A placed operation, and what is needed to remove it again.
struct PlacedOperation {
    call: usize,
    state: State,
    /// Whether it was placed in the second pass, which tries operations with unknown outcomes.
    unknown: bool,
}

struct Search<'a> {
    operations: &'a [&'a Operation],
    versions: &'a Versions,
    events: Vec<Event>,
    /// For each operation, the event of its return.
    returns: Vec<Option<usize>>,
    placed: Vec<PlacedOperation>,
    /// For each operation, its bit in the set of its kind: with a known or an unknown outcome.
    bits: Vec<usize>,
    definite_set: BitSet,
    unknown_set: BitSet,
    /// For each set of placed operations with known outcomes and each state: the smallest sets of
    /// unknown ones with which it was reached.
    tried: HashMap<(BitSet, State), Vec<BitSet>>,
    state: State,
    definite_left: usize,
    /// The event at which the search for the next operation continues.
    at: usize,
    unknown_pass: bool,
    longest: Vec<usize>,
}

impl<'a> Search<'a> {
    fn new(first: State, operations: &'a [&'a Operation], versions: &'a Versions) -> Search<'a> {
        let mut order: Vec<(u64, usize, bool)> = Vec::with_capacity(2 * operations.len());
        for (position, operation) in operations.iter().enumerate() {
            match operation.outcome {
                Outcome::Refused => {}
                _ if operation.call.is_local() => {}
                // A read without a reply has no influence.
                Outcome::Unknown if !operation.call.writes() => {}
                Outcome::Unknown => order.push((operation.called, position, false)),
                _ => {
                    order.push((operation.called, position, false));
                    order.push((operation.returned, position, true));
                }
            }
        }
        order.sort_unstable();
        let mut bits = vec![0; operations.len()];
        let (mut definite, mut unknown) = (0, 0);
        for (bit, operation) in bits.iter_mut().zip(operations) {
            let count = if operation.outcome == Outcome::Unknown { &mut unknown } else { &mut definite };
            *bit = *count;
            *count += 1;
        }
        let mut events = vec![Event { operation: usize::MAX, is_return: false, before: END, after: END }];
        let mut returns = vec![None; operations.len()];
        for (_, operation, is_return) in order {
            let number = events.len();
            events[number - 1].after = number;
            events.push(Event { operation, is_return, before: number - 1, after: END });
            if is_return {
                returns[operation] = Some(number);
            }
        }
        Search {
            operations,
            versions,
            at: events[HEAD].after,
            definite_left: returns.iter().flatten().count(),
            events,
            returns,
            placed: Vec::new(),
            bits,
            definite_set: BitSet::new(definite),
            unknown_set: BitSet::new(unknown),
            tried: HashMap::new(),
            state: first,
            unknown_pass: false,
            longest: Vec::new(),
        }
    }

    /// Places one more operation. Returns false if none is possible.
    fn advance(&mut self) -> bool {
        loop {
            // No operation may be placed whose call is after the first return.
            if self.at == END || self.events[self.at].is_return {
                if self.unknown_pass {
                    return false;
                }
                self.unknown_pass = true;
                self.at = self.events[HEAD].after;
                continue;
            }
            let operation = self.events[self.at].operation;
            let is_unknown = self.returns[operation].is_none();
            if is_unknown == self.unknown_pass
                && let Some(next) = model::step(self.state, self.operations[operation], self.versions)
                && !(is_unknown && self.makes_redundant(operation, next))
                && self.is_new(operation, next)
            {
                self.place(operation, next);
                return true;
            }
            self.at = self.events[self.at].after;
        }
    }

    /// Returns whether one of the unknown operations that were placed last, with no known one after
    /// them, could be omitted without a difference to what follows.
    fn makes_redundant(&self, operation: usize, next: State) -> bool {
        let run = self.placed.iter().rev().take_while(|placed| placed.unknown).count();
        let run = &self.placed[self.placed.len() - run..];
        (0..run.len()).any(|left_out| {
            let others = run.iter().enumerate().filter(|(at, _)| *at != left_out);
            let others = others.map(|(_, placed)| self.events[placed.call].operation).chain([operation]);
            let mut state = run[0].state;
            for other in others {
                match model::step(state, self.operations[other], self.versions) {
                    Some(next) => state = next,
                    None => return false,
                }
            }
            state == next
        })
    }

    /// Marks the operation as placed. Returns false, and does not mark it, if something as good was
    /// tried before.
    fn is_new(&mut self, operation: usize, next: State) -> bool {
        self.mark(operation, true);
        let reached = self.tried.entry((self.definite_set.clone(), next)).or_default();
        if reached.iter().any(|set| set.is_within(&self.unknown_set)) {
            self.mark(operation, false);
            return false;
        }
        reached.retain(|set| !self.unknown_set.is_within(set));
        reached.push(self.unknown_set.clone());
        true
    }

    fn mark(&mut self, operation: usize, placed: bool) {
        let set = if self.returns[operation].is_none() { &mut self.unknown_set } else { &mut self.definite_set };
        set.set(self.bits[operation], placed);
    }

    fn place(&mut self, operation: usize, next: State) {
        let call = self.at;
        self.unlink(call);
        if let Some(event) = self.returns[operation] {
            self.unlink(event);
            self.definite_left -= 1;
        }
        self.placed.push(PlacedOperation { call, state: self.state, unknown: self.unknown_pass });
        if self.placed.len() > self.longest.len() {
            self.longest = self.placed.iter().map(|placed| self.events[placed.call].operation).collect();
        }
        self.state = next;
        self.unknown_pass = false;
        self.at = self.events[HEAD].after;
    }

    /// Removes the last operation and continues after it. Returns false if there is none.
    fn back(&mut self) -> bool {
        let Some(PlacedOperation { call, state, unknown }) = self.placed.pop() else { return false };
        let operation = self.events[call].operation;
        if let Some(event) = self.returns[operation] {
            self.relink(event);
            self.definite_left += 1;
        }
        self.relink(call);
        self.mark(operation, false);
        self.state = state;
        self.unknown_pass = unknown;
        self.at = self.events[call].after;
        true
    }

    fn unlink(&mut self, event: usize) {
        let Event { before, after, .. } = self.events[event];
        self.events[before].after = after;
        if after != END {
            self.events[after].before = before;
        }
    }

    /// Undoes the latest `unlink` that was not undone.
    fn relink(&mut self, event: usize) {
        let Event { before, after, .. } = self.events[event];
        self.events[before].after = event;
        if after != END {
            self.events[after].before = event;
        }
    }
}

/// A set of small numbers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct BitSet(Box<[u64]>);

impl BitSet {
    fn new(bound: usize) -> BitSet {
        BitSet(vec![0; bound.div_ceil(64)].into())
    }

    fn set(&mut self, bit: usize, value: bool) {
        let mask = 1 << (bit % 64);
        let word = &mut self.0[bit / 64];
        *word = if value { *word | mask } else { *word & !mask };
    }

    fn is_within(&self, other: &BitSet) -> bool {
        self.0.iter().zip(&other.0).all(|(one, other)| one & !other == 0)
    }
}
