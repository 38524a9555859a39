//! Shows what a command waits for. It prints whole lines on stderr, so that the log of a script has them, too.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use crate::output::printable;

/// A shorter wait needs no explanation.
const FIRST_AFTER: Duration = Duration::from_secs(3);
/// The shortest time between two lines.
const INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Waiting {
    what: String,
    next_at: Instant,
    shown: String,
}

impl Waiting {
    /// Begins a wait, such as `waiting to remove n3`.
    pub(super) fn new(what: String) -> Waiting {
        Waiting { what, next_at: Instant::now() + FIRST_AFTER, shown: String::new() }
    }

    pub(super) fn is_due(&self) -> bool {
        Instant::now() >= self.next_at
    }

    /// Shows the reasons if a line is due, and they have changed.
    pub(super) fn show(&mut self, reasons: &[String]) {
        if !self.is_due() {
            return;
        }
        self.next_at = Instant::now() + INTERVAL;
        let reasons = reasons.join("; ");
        if reasons != self.shown && !reasons.is_empty() {
            // A closed stderr is no reason to stop waiting.
            let _ = writeln!(io::stderr(), "{}", printable(format!("{}: {reasons}", self.what).as_bytes()));
            self.shown = reasons;
        }
    }
}
