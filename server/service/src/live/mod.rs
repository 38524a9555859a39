//! Live events of this node for its watchers: the lines of its log, and the calls that it serves.
//!
//! The log and the calls never wait for a watcher. Each watcher has a queue, which it empties a few
//! times a second. Events that do not fit are dropped and counted. A call is put into words only if
//! it is watched, slow, or in the sample.
//!
//! - [`log_lines`] keeps the latest lines of the log;
//! - [`tail`] streams the events to a client, and [`mod@activity`] returns recent rates;
//! - [`subject`] says what an operation is about, and [`trace`] joins the operations of a request;
//! - [`calls`] passes each ended call to the watchers, to [`monitor`], [`slowest`] and [`busiest`];
//! - [`records`] returns what those have kept.

mod activity;
mod busiest;
mod calls;
mod log_lines;
mod monitor;
pub mod records;
mod slowest;
mod subject;
mod tail;
mod trace;

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use drey_client::proto::ServedCall;
use drey_core::Error;
use tracing::Level;

pub use activity::activity;
pub(crate) use log_lines::{LineLayer, LogLine, RECENT_LINES_MAX};
pub(crate) use subject::Subject;
pub use tail::{Tail, follow};
pub(crate) use trace::Trace;

/// The most watchers of a node.
const WATCHERS_MAX: usize = 64;

/// The most log lines that wait for a watcher, in addition to the earlier ones that it starts with.
const LINES_WAITING_MAX: usize = RECENT_LINES_MAX + 1_000;

/// The most calls that wait for a watcher. People cannot read more, and a busy node serves many
/// more between two readings.
const CALLS_WAITING_MAX: usize = 200;

static WATCHERS: RwLock<Vec<Arc<Watcher>>> = RwLock::new(Vec::new());

/// Whether any watcher wants calls.
static CALLS_ARE_WATCHED: AtomicBool = AtomicBool::new(false);

/// An event.
#[derive(Clone, Debug)]
pub(crate) enum Item {
    Log(Arc<LogLine>),
    /// A call, and when it ended.
    Call(u64, Box<ServedCall>),
}

/// The events that a watcher wants.
#[derive(Clone, Debug)]
pub(crate) struct Filter {
    pub(crate) logs: bool,
    pub(crate) calls: bool,
    /// The lowest severity of log lines.
    pub(crate) level: Level,
    /// The shortest duration of calls.
    pub(crate) slower_than: Duration,
    /// Only calls on this bucket.
    pub(crate) bucket: Option<String>,
}

impl Filter {
    fn wants_line(&self, line: &LogLine) -> bool {
        self.logs && line.level <= self.level
    }

    fn wants_call(&self, bucket: &str, took: Duration) -> bool {
        self.calls && took >= self.slower_than && self.bucket.as_ref().is_none_or(|wanted| wanted == bucket)
    }
}

/// A client that watches this node.
struct Watcher {
    filter: Filter,
    news: Mutex<News>,
}

/// The events since the watcher last took them.
#[derive(Debug, Default)]
pub(crate) struct News {
    pub(crate) items: VecDeque<Item>,
    calls: usize,
    /// How many events did not fit into the queue.
    pub(crate) dropped: u64,
}

impl Watcher {
    fn news(&self) -> MutexGuard<'_, News> {
        self.news.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl News {
    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty() && self.dropped == 0
    }

    fn push_line(&mut self, line: &Arc<LogLine>) {
        if self.items.len() - self.calls < LINES_WAITING_MAX {
            self.items.push_back(Item::Log(Arc::clone(line)));
        } else {
            self.dropped += 1;
        }
    }

    fn push_call(&mut self, at_ms: u64, call: impl FnOnce() -> ServedCall) {
        if self.calls < CALLS_WAITING_MAX {
            self.calls += 1;
            self.items.push_back(Item::Call(at_ms, Box::new(call())));
        } else {
            self.dropped += 1;
        }
    }
}

/// A registered watcher. Dropping it ends the registration.
pub(crate) struct Watch(Arc<Watcher>);

impl Watch {
    /// Registers a watcher. It starts with the latest `recent` log lines that match the filter.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if too many watch already.
    pub(crate) fn start(filter: Filter, recent: usize) -> Result<Watch, Error> {
        // This holds the lock of the recent lines, so no line is missed or repeated.
        log_lines::with_recent(|lines| {
            let mut watchers = WATCHERS.write().unwrap_or_else(PoisonError::into_inner);
            if watchers.len() >= WATCHERS_MAX {
                return Err(Error::Overloaded(format!("{WATCHERS_MAX} clients watch this node already")));
            }
            let wanted = lines.rev().filter(|line| filter.wants_line(line)).take(recent.min(RECENT_LINES_MAX));
            let items = wanted.fold(VecDeque::new(), |mut items, line| {
                items.push_front(Item::Log(Arc::clone(line)));
                items
            });
            let watcher = Arc::new(Watcher { filter, news: Mutex::new(News { items, ..News::default() }) });
            watchers.push(Arc::clone(&watcher));
            update_calls_are_watched(&watchers);
            Ok(Watch(watcher))
        })
    }

    /// Takes the events since the last call.
    pub(crate) fn take(&self) -> News {
        std::mem::take(&mut self.0.news())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut watchers = WATCHERS.write().unwrap_or_else(PoisonError::into_inner);
        watchers.retain(|watcher| !Arc::ptr_eq(watcher, &self.0));
        update_calls_are_watched(&watchers);
    }
}

fn update_calls_are_watched(watchers: &[Arc<Watcher>]) {
    CALLS_ARE_WATCHED.store(watchers.iter().any(|watcher| watcher.filter.calls), Ordering::Relaxed);
}

/// Calls a function for each watcher.
fn for_each_watcher(notify: impl Fn(&Watcher)) {
    WATCHERS.read().unwrap_or_else(PoisonError::into_inner).iter().for_each(|watcher| notify(watcher));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_calls_are_counted_and_do_not_displace_log_lines() {
        let mut news = News::default();
        (0..CALLS_WAITING_MAX + 3).for_each(|_| news.push_call(0, ServedCall::default));
        news.push_line(&Arc::new(LogLine::new(0, Level::INFO, "drey")));
        assert_eq!((news.items.len(), news.dropped), (CALLS_WAITING_MAX + 1, 3));
        assert!(matches!(news.items.back(), Some(Item::Log(_))));
    }

    #[test]
    fn a_filter_selects_levels_buckets_and_durations() {
        let filter = Filter {
            logs: true,
            calls: true,
            level: Level::WARN,
            slower_than: Duration::from_millis(10),
            bucket: Some("users".to_owned()),
        };
        let levels = [Level::ERROR, Level::WARN, Level::INFO].map(|level| LogLine::new(0, level, "drey"));
        assert_eq!(levels.map(|line| filter.wants_line(&line)), [true, true, false]);
        let calls = [("users", 10), ("users", 9), ("orders", 10)];
        let wants = calls.map(|(bucket, took_ms)| filter.wants_call(bucket, Duration::from_millis(took_ms)));
        assert_eq!(wants, [true, false, false]);
    }
}
