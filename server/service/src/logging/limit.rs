//! Limits the number of log lines per minute for each cause.
//!
//! The cause of a line is the log statement in the source code, which the name of a `tracing` event
//! identifies. Lines beyond the limit are suppressed, and one line a minute reports how many.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use drey_core::operation::LimitStatus;
use drey_core::printable::printable;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use crate::audit::ADMINISTERED;

/// The period that the limit applies to.
const WINDOW: Duration = Duration::from_secs(60);

/// The target of the reports about suppressed lines. There is at most one report per cause and
/// minute, so they are not limited.
const REPORT_TARGET: &str = "drey::left_out";

/// The limit, and the number of lines of each cause.
pub(super) struct CauseLimit {
    lines_max: AtomicU64,
    /// By the event's name. The map is bounded, because each key is a log statement in the program.
    causes: Mutex<HashMap<&'static str, Window>>,
    suppressed: AtomicU64,
}

/// The lines of one cause in the current minute.
struct Window {
    began: Instant,
    lines: u64,
    suppressed: u64,
    /// The message of the first suppressed line.
    example: String,
}

/// How many similar lines were suppressed.
#[derive(Debug, PartialEq, Eq)]
struct Suppressed {
    lines: u64,
    example: String,
}

impl CauseLimit {
    pub(super) fn new(lines_max: u64) -> CauseLimit {
        CauseLimit { lines_max: lines_max.into(), causes: Mutex::default(), suppressed: AtomicU64::new(0) }
    }

    /// Changes the limit of each cause.
    pub(super) fn set_lines_max(&self, lines_max: u64) {
        self.lines_max.store(lines_max, Ordering::Relaxed);
    }

    fn causes(&self) -> MutexGuard<'_, HashMap<&'static str, Window>> {
        self.causes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a line, and returns whether it may be logged. `message` is only called for the first
    /// line that is suppressed.
    fn admits(&self, cause: &'static str, now: Instant, message: impl FnOnce() -> String) -> bool {
        let mut causes = self.causes();
        let window = causes.entry(cause).or_insert_with(|| Window::new(now));
        // A window with suppressed lines is kept until it is reported.
        if window.suppressed == 0 && now.duration_since(window.began) >= WINDOW {
            *window = Window::new(now);
        }
        if window.lines < self.lines_max.load(Ordering::Relaxed) {
            window.lines += 1;
            return true;
        }
        if window.suppressed == 0 {
            window.example = message();
        }
        window.suppressed += 1;
        self.suppressed.fetch_add(1, Ordering::Relaxed);
        false
    }

    /// Returns the suppressed lines of all causes whose window is at least `window` old, and starts
    /// new windows for them.
    fn take_suppressed(&self, now: Instant, window: Duration) -> Vec<Suppressed> {
        let mut causes = self.causes();
        let over =
            causes.values_mut().filter(|cause| cause.suppressed > 0 && now.duration_since(cause.began) >= window);
        over.map(|cause| {
            let over = std::mem::replace(cause, Window::new(now));
            Suppressed { lines: over.suppressed, example: over.example }
        })
        .collect()
    }

    /// Reports the suppressed lines of complete minutes.
    pub(super) fn report(&self) {
        log_suppressed(self.take_suppressed(Instant::now(), WINDOW));
    }

    /// Reports all suppressed lines, before the process ends.
    pub(super) fn report_now(&self) {
        log_suppressed(self.take_suppressed(Instant::now(), Duration::ZERO));
    }

    /// Returns the lines of the busiest cause, and the total of suppressed lines.
    pub(super) fn status(&self) -> LimitStatus {
        let used = self.causes().values().map(|cause| cause.lines).max().unwrap_or_default();
        LimitStatus {
            name: "log_lines",
            used,
            max: self.lines_max.load(Ordering::Relaxed),
            refused: self.suppressed.load(Ordering::Relaxed),
        }
    }
}

impl Window {
    fn new(began: Instant) -> Window {
        Window { began, lines: 0, suppressed: 0, example: String::new() }
    }
}

/// Logs the reports. The caller must not hold the lock of `causes`, because logging takes it.
fn log_suppressed(suppressed: Vec<Suppressed>) {
    for Suppressed { lines, example } in suppressed {
        tracing::warn!(target: REPORT_TARGET, lines, example, "similar log lines were suppressed");
    }
}

/// Applies the limit, as a layer of the tracing subscriber.
pub(super) struct LimitLayer(pub(super) Arc<CauseLimit>);

impl<S: Subscriber> Layer<S> for LimitLayer {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        matches!(event.metadata().target(), REPORT_TARGET | ADMINISTERED | "audit")
            || self.0.admits(event.metadata().name(), Instant::now(), || message(event))
    }
}

fn message(event: &Event<'_>) -> String {
    #[derive(Default)]
    struct Message(String);

    impl Visit for Message {
        fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
            if field.name() == "message" {
                self.0 = printable(&format!("{value:?}"), super::VALUE_CHARS_MAX);
            }
        }
    }

    let mut message = Message::default();
    event.record(&mut message);
    message.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_its_own_limit_and_suppressed_lines_are_reported() {
        let limit = CauseLimit::new(2);
        let start = Instant::now();
        let admits = |cause: &'static str, after_s| {
            limit.admits(cause, start + Duration::from_secs(after_s), || "refused".to_owned())
        };
        assert_eq!([0, 1, 2, 59].map(|after_s| admits("handshake", after_s)), [true, true, false, false]);
        assert!(admits("connection", 59), "it is another cause");
        let status = limit.status();
        assert_eq!((status.used, status.max, status.refused), (2, 2, 2));
        let reported = |after_s| limit.take_suppressed(start + Duration::from_secs(after_s), WINDOW);
        assert_eq!(reported(59), []);
        assert_eq!(reported(60), [Suppressed { lines: 2, example: "refused".to_owned() }]);
        assert_eq!(reported(200), []);
        assert!(admits("handshake", 60), "its next minute has begun");
    }
}
