//! Shows the progress of a long command on stderr. Nothing is shown if stderr is not a terminal.

use std::time::Instant;

use drey_service::text::numbers::format_count;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// The highest number of updates per second.
const DRAWS_PER_SECOND: u8 = 10;

/// A progress display. Dropping this removes it.
pub(crate) struct Progress {
    bar: ProgressBar,
    what: &'static str,
    started: Instant,
    /// The count at the start of this run, which the rate excludes. It is above zero with
    /// `--resume`.
    done_before: u64,
}

impl Progress {
    /// Creates a display without a known end. `what` is counted, such as `keys deleted`.
    pub(crate) fn count(is_shown: bool, what: &'static str) -> Progress {
        Progress::new(is_shown, None, what, 0)
    }

    /// Creates a count, and a bar for a file with this many bytes if the size is known.
    pub(crate) fn new(is_shown: bool, bytes: Option<u64>, what: &'static str, done_before: u64) -> Progress {
        let target =
            if is_shown { ProgressDrawTarget::stderr_with_hz(DRAWS_PER_SECOND) } else { ProgressDrawTarget::hidden() };
        let bar = ProgressBar::with_draw_target(bytes, target);
        let template = match bytes {
            Some(_) => "{percent:>3}% [{bar:25}] {msg}, {eta} left",
            None => "{spinner} {msg}",
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.progress_chars("=> "));
        }
        Progress { bar, what, started: Instant::now(), done_before }
    }

    /// Sets the total count.
    pub(crate) fn set(&self, done: u64) {
        if self.bar.is_hidden() {
            return;
        }
        let seconds = self.started.elapsed().as_secs_f64().max(0.001);
        let rate = done.saturating_sub(self.done_before) as f64 / seconds;
        self.bar.set_message(format!("{} {}, {}/s", format_count(done), self.what, format_count(rate as u64)));
        self.bar.tick();
    }

    /// Sets the number of bytes that were read to reach the position of an earlier run. The
    /// remaining time is estimated without them.
    pub(crate) fn skip_bytes(&self, bytes: u64) {
        self.bar.set_position(bytes);
        self.bar.reset_eta();
    }

    /// Sets the number of bytes of the file that were read.
    pub(crate) fn set_bytes(&self, bytes: u64) {
        self.bar.set_position(bytes);
    }

    /// Removes the display from the terminal, before the result is printed.
    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        // Also remove it before an error message.
        self.finish();
    }
}
