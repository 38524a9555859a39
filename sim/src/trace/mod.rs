//! Records what happens in a run, in order, as a running hash, and counts it ([`coverage`]). Two
//! runs of a seed are compared by their hashes.
//!
//! The text of the events costs far more than the run itself. So a run keeps only the hash, and a
//! mark of it now and then. To read the text, run the seed again with another [`Text`].

pub mod coverage;
pub mod fingerprint;
mod operations;

use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::xxh3_64;

use crate::timeline::{Event, Filter, Recorder, Timeline};

/// How much text a trace keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Text {
    /// Nothing but the hash.
    None,
    /// The given number of last lines.
    Last(usize),
    /// Nothing: each line is printed at once.
    Print,
    /// A timeline of the events that pass a filter.
    Timeline(Filter),
}

/// The record of a run.
pub struct Trace {
    hash: u64,
    events: u64,
    marks: Vec<Mark>,
    text: Text,
    lines: VecDeque<String>,
    recorder: Option<Recorder>,
    /// The messages of the timeline that have waited for their frames.
    pub(crate) waited: std::collections::BTreeSet<crate::timeline::MessageId>,
    now_ms: u64,
}

/// The state of the hash at some time. The first mark that differs between two runs shows where to
/// look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Simulated time.
    pub now_ms: u64,
    /// The number of events so far.
    pub events: u64,
    /// The hash of all events so far.
    pub hash: u64,
}

impl Trace {
    /// Creates an empty trace.
    pub fn new(text: Text) -> Trace {
        let recorder = match text {
            Text::Timeline(filter) => Some(Recorder::new(filter)),
            Text::None | Text::Last(_) | Text::Print => None,
        };
        Trace {
            hash: 0,
            events: 0,
            marks: Vec::new(),
            text,
            lines: VecDeque::new(),
            recorder,
            waited: Default::default(),
            now_ms: 0,
        }
    }

    /// Sets the simulated time of the next events.
    pub fn at(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
    }

    /// Records an event, and hashes its text. For events with a short text.
    pub fn event(&mut self, event: fmt::Arguments<'_>) {
        let mut hasher = TextHasher::new(fold(self.hash, self.events));
        hasher.write_fmt(event).expect("a hash takes all text");
        self.hash = hasher.end();
        self.note(event);
    }

    /// Records an event, but hashes `fingerprint` instead of the text. Formatting the text would be
    /// slow, and it is needed only if somebody reads the trace.
    pub fn event_hashed_as(&mut self, fingerprint: &impl Hash, text: fmt::Arguments<'_>) {
        self.hash_only(fingerprint);
        self.note(text);
    }

    /// Adds a value to the hash without recording an event.
    pub fn hash_only(&mut self, fingerprint: &impl Hash) {
        let mut values = ValueHasher(fold(self.hash, self.events));
        fingerprint.hash(&mut values);
        self.hash = values.finish();
    }

    /// Adds an event to the timeline, if there is one. Timelines have no influence on the hash.
    pub fn timeline_event(&mut self, event: impl FnOnce() -> Option<Event>) {
        if let Some(recorder) = &mut self.recorder
            && let Some(event) = event()
        {
            recorder.add(Event { at_ms: self.now_ms, ..event });
        }
    }

    /// Returns whether this trace has a timeline.
    pub fn has_timeline(&self) -> bool {
        self.recorder.is_some()
    }

    /// Returns the timeline.
    pub fn timeline(&self) -> Timeline {
        self.recorder.as_ref().map_or_else(Timeline::default, Recorder::timeline)
    }

    fn note(&mut self, text: fmt::Arguments<'_>) {
        self.events += 1;
        let now_ms = self.now_ms;
        match self.text {
            Text::None | Text::Timeline(_) => {}
            Text::Last(kept) => {
                if self.lines.len() == kept {
                    self.lines.pop_front();
                }
                self.lines.push_back(shorten(format!("{:>9.3} {text}", now_ms as f64 / 1000.0)));
            }
            Text::Print => println!("{}", shorten(format!("{:>9.3} {text}", now_ms as f64 / 1000.0))),
        }
    }

    /// Adds a mark with the current hash.
    pub fn mark(&mut self) {
        self.marks.push(Mark { now_ms: self.now_ms, events: self.events, hash: self.hash });
    }

    /// Returns the marks in order.
    pub fn marks(&self) -> &[Mark] {
        &self.marks
    }

    /// Returns the kept lines in order.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().map(String::as_str)
    }

    /// Returns the number of events.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the hash of all events.
    pub fn hash(&self) -> u64 {
        self.hash
    }
}

/// Longer lines are truncated.
const LINE_CHARS_MAX: usize = 400;

fn shorten(mut line: String) -> String {
    if line.len() > LINE_CHARS_MAX {
        let mut end = LINE_CHARS_MAX;
        while !line.is_char_boundary(end) {
            end -= 1;
        }
        line.truncate(end);
        line.push('…');
    }
    line
}

fn fold(hash: u64, word: u64) -> u64 {
    (hash.rotate_left(5) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Hashes formatted text in chunks, because most pieces from the formatter are only a few bytes
/// long.
struct TextHasher {
    hash: u64,
    buffer: [u8; 256],
    filled: usize,
}

impl TextHasher {
    fn new(hash: u64) -> TextHasher {
        TextHasher { hash, buffer: [0; 256], filled: 0 }
    }

    fn empty(&mut self) {
        self.hash = fold(self.hash, xxh3_64(&self.buffer[..self.filled]));
        self.filled = 0;
    }

    fn end(mut self) -> u64 {
        self.empty();
        self.hash
    }
}

/// Hashes values one by one, without formatting them.
struct ValueHasher(u64);

impl Hasher for ValueHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = fold(self.0, xxh3_64(bytes));
    }

    fn write_u8(&mut self, value: u8) {
        self.0 = fold(self.0, value.into());
    }

    fn write_u32(&mut self, value: u32) {
        self.0 = fold(self.0, value.into());
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = fold(self.0, value);
    }

    fn write_usize(&mut self, value: usize) {
        self.0 = fold(self.0, value as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl fmt::Write for TextHasher {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for piece in text.as_bytes().chunks(self.buffer.len()) {
            if self.filled + piece.len() > self.buffer.len() {
                self.empty();
            }
            self.buffer[self.filled..self.filled + piece.len()].copy_from_slice(piece);
            self.filled += piece.len();
        }
        Ok(())
    }
}

/// Returns the first mark in which two runs of the same seed differ, if any.
pub fn first_difference(one: &[Mark], other: &[Mark]) -> Option<(Option<Mark>, Option<Mark>)> {
    let length = one.len().max(other.len());
    (0..length).map(|at| (one.get(at).copied(), other.get(at).copied())).find(|(one, other)| one != other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_depends_on_values_and_their_order_but_not_on_text() {
        let run = |silent: bool, values: &[(u64, &str)]| {
            let mut trace = Trace::new(if silent { Text::None } else { Text::Last(9) });
            values.iter().for_each(|value| trace.event_hashed_as(value, format_args!("{silent}")));
            trace.hash()
        };
        assert_eq!(run(true, &[(1, "a"), (2, "b")]), run(false, &[(1, "a"), (2, "b")]));
        assert_ne!(run(true, &[(1, "a"), (2, "b")]), run(true, &[(2, "b"), (1, "a")]));
        assert_ne!(run(true, &[(1, "ab")]), run(true, &[(1, "a")]));
        assert_ne!(run(true, &[(1, "a"), (1, "a")]), run(true, &[(1, "a")]));
    }

    #[test]
    fn the_hash_depends_on_text_and_order() {
        let run = |events: &[&str]| {
            let mut trace = Trace::new(Text::None);
            events.iter().for_each(|event| trace.event(format_args!("{event}")));
            trace.hash()
        };
        assert_eq!(run(&["a", "b"]), run(&["a", "b"]));
        assert_ne!(run(&["a", "b"]), run(&["b", "a"]));
        assert_ne!(run(&["a", "b"]), run(&["a", "c"]));
        assert_ne!(run(&["a", "b"]), run(&["ab"]));
    }

    #[test]
    fn the_first_different_mark_is_found() {
        let mark = |now_ms, hash| Mark { now_ms, events: now_ms, hash };
        let one = [mark(1, 10), mark(2, 20), mark(3, 30)];
        assert_eq!(first_difference(&one, &one), None);
        let other = [mark(1, 10), mark(2, 21), mark(3, 31)];
        assert_eq!(first_difference(&one, &other), Some((Some(mark(2, 20)), Some(mark(2, 21)))));
        assert_eq!(first_difference(&one, &one[..2]), Some((Some(mark(3, 30)), None)));
    }

    #[test]
    fn only_the_last_lines_are_kept() {
        let mut trace = Trace::new(Text::Last(2));
        trace.at(1500);
        ["a", "b", "c"].iter().for_each(|event| trace.event(format_args!("{event}")));
        assert_eq!(trace.lines().collect::<Vec<_>>(), ["    1.500 b", "    1.500 c"]);
    }
}
