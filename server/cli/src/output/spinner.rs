//! A line on stderr that shows what the command is waiting for, and for how long. It appears after
//! a second, and only on a terminal.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use drey_service::text::numbers::format_count;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// How long to wait before the line appears.
const SHOW_AFTER: Duration = Duration::from_secs(1);

const DRAW_INTERVAL: Duration = Duration::from_millis(100);

/// Shows the line until this is dropped.
pub(crate) struct Spinner {
    done: Arc<AtomicU64>,
    // Dropping the sender stops the thread.
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Spinner {
    /// Shows what happens, such as `checking the files of n1`.
    pub(crate) fn new(what: impl Into<String>) -> Spinner {
        Spinner::counting(what, "")
    }

    /// Also shows a count, for example of `keys`.
    pub(crate) fn counting(what: impl Into<String>, things: &'static str) -> Spinner {
        let done = Arc::new(AtomicU64::new(0));
        if !io::stderr().is_terminal() {
            return Spinner { done, stop: None, thread: None };
        }
        let (stop, stopped) = mpsc::channel();
        let (what, counted) = (what.into(), Arc::clone(&done));
        let work = move || show(&what, things, &counted, &stopped);
        // If the thread cannot start, nothing is shown.
        let thread = thread::Builder::new().name("drey-waiting".to_owned()).spawn(work).ok();
        Spinner { done, stop: Some(stop), thread }
    }

    /// Adds one to the count.
    pub(crate) fn add(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Spinner {
    fn drop(&mut self) {
        self.stop = None;
        // Wait until the line is removed, because the result is printed next.
        self.thread.take().map(JoinHandle::join);
    }
}

fn show(what: &str, things: &str, done: &AtomicU64, stopped: &Receiver<()>) {
    let began = Instant::now();
    if !matches!(stopped.recv_timeout(SHOW_AFTER), Err(RecvTimeoutError::Timeout)) {
        return;
    }
    let line = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}") {
        line.set_style(style);
    }
    while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(DRAW_INTERVAL) {
        let count = match things {
            "" => String::new(),
            things => format!(", {} {things}", format_count(done.load(Ordering::Relaxed))),
        };
        line.set_message(format!("{what}{count}, {} s", began.elapsed().as_secs()));
        line.tick();
    }
    line.finish_and_clear();
}
