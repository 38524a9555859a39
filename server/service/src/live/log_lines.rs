//! Keeps the latest lines of the log, which a new watcher gets first.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use drey_core::printable::printable;
use drey_node::runtime;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::for_each_watcher;
use crate::logging::VALUE_CHARS_MAX;

/// The most lines that are kept.
///
/// Calls are not kept for later watchers, because a node would have to record them all the time.
pub(crate) const RECENT_LINES_MAX: usize = 1_000;

/// The most bytes of text in the lines that are kept.
const RECENT_BYTES_MAX: usize = 512 << 10;

static RECENT: Mutex<Recent> = Mutex::new(Recent { lines: VecDeque::new(), bytes: 0 });

/// A line of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogLine {
    /// In milliseconds since 1970.
    pub(crate) at_ms: u64,
    pub(crate) level: Level,
    /// The part of the program.
    pub(crate) target: &'static str,
    pub(crate) message: String,
    pub(crate) fields: Vec<(&'static str, String)>,
}

impl LogLine {
    pub(crate) fn new(at_ms: u64, level: Level, target: &'static str) -> LogLine {
        LogLine { at_ms, level, target, message: String::new(), fields: Vec::new() }
    }

    fn bytes(&self) -> usize {
        self.message.len() + self.fields.iter().map(|(_, value)| value.len()).sum::<usize>()
    }

    fn add(&mut self, field: &Field, value: &str) {
        let value = printable(value, VALUE_CHARS_MAX);
        match field.name() {
            "message" => self.message = value,
            name => self.fields.push((name, value)),
        }
    }
}

impl Visit for LogLine {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, &format!("{value:?}"));
    }
}

struct Recent {
    lines: VecDeque<Arc<LogLine>>,
    bytes: usize,
}

impl Recent {
    fn push(&mut self, line: Arc<LogLine>) {
        self.bytes += line.bytes();
        self.lines.push_back(line);
        while self.lines.len() > RECENT_LINES_MAX || self.bytes > RECENT_BYTES_MAX {
            let Some(oldest) = self.lines.pop_front() else { return };
            self.bytes -= oldest.bytes();
        }
    }
}

/// Calls a function with the kept lines, oldest first. No line is added meanwhile.
pub(super) fn with_recent<T>(read: impl FnOnce(std::collections::vec_deque::Iter<'_, Arc<LogLine>>) -> T) -> T {
    read(RECENT.lock().unwrap_or_else(PoisonError::into_inner).lines.iter())
}

/// Receives the lines of the log, as a layer of the tracing subscriber.
pub(crate) struct LineLayer;

impl<S: Subscriber> Layer<S> for LineLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let mut line = LogLine::new(runtime::now().wall_ms, *metadata.level(), metadata.target());
        event.record(&mut line);
        let line = Arc::new(line);
        let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
        recent.push(Arc::clone(&line));
        // The lock of the recent lines is held here, so all watchers get the lines in the same
        // order.
        for_each_watcher(|watcher| {
            if watcher.filter.wants_line(&line) {
                watcher.news().push_line(&line);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_lines_are_dropped() {
        let mut recent = Recent { lines: VecDeque::new(), bytes: 0 };
        let line = |at_ms, length| LogLine { message: "x".repeat(length), ..LogLine::new(at_ms, Level::INFO, "drey") };
        (0..RECENT_LINES_MAX as u64 + 2).for_each(|at_ms| recent.push(Arc::new(line(at_ms, 1))));
        assert_eq!((recent.lines.len(), recent.bytes, recent.lines[0].at_ms), (RECENT_LINES_MAX, RECENT_LINES_MAX, 2));
        recent.push(Arc::new(line(9_999, RECENT_BYTES_MAX)));
        assert_eq!((recent.lines.len(), recent.bytes), (1, RECENT_BYTES_MAX));
    }
}
