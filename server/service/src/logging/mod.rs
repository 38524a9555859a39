//! The log of a node. No caller ever waits for the stream that the log is written to.
//!
//! A pipe without a reader, a closed stream and a full disk are mistakes of an operator that must
//! not stop a node. So a line is only queued where it is logged, and a thread writes it (see
//! [`queue`]). Lines that do not fit into the queue, or that cannot be written, are lost and
//! counted.
//!
//! Clients can cause log lines, for example with a bad handshake or with too many connections.
//! Therefore [`limit`] bounds the lines of each cause, and every value is escaped and truncated
//! before it is written ([`drey_core::printable`]). Both apply to every line, so new log statements
//! are covered automatically.
//!
//! `drey node` shows the use of both bounds, as `log_lines` and `log_queue`.
//!
//! - [`mod@format`] formats lines as text or as JSON;
//! - [`levels`] decides which events are logged;
//! - [`audit_file`] gives the audit log a file of its own.

pub mod audit_file;
mod format;
mod levels;
mod limit;
mod queue;

use std::fmt::{self, Write as _};
use std::io::{IsTerminal, Write};
use std::panic::PanicHookInfo;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use drey_core::operation::LimitStatus;
use tracing::Level;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{Format, Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt;

pub use format::LogFormat;
pub use levels::Levels;

use audit_file::AuditLayer;
use format::EventFormat;
use limit::{CauseLimit, LimitLayer};
use queue::LineQueue;

use crate::audit;
use crate::live::LineLayer;
use drey_core::printable::Escaped;

/// The most characters of one value in the log. The rest is cut off.
pub(crate) const VALUE_CHARS_MAX: usize = 1_024;

/// How long a process that ends waits until its last lines are written.
const FLUSH_WITHIN: Duration = Duration::from_secs(1);

/// The log of this process. A program that embeds a node has none, and uses its own subscriber.
static LOG: OnceLock<Log> = OnceLock::new();

struct Log {
    queue: LineQueue,
    limit: Arc<CauseLimit>,
    format: LogFormat,
    change_levels: Box<dyn Fn(Levels) + Send + Sync>,
}

/// Starts the log, which goes to stderr, with at most `lines_max` lines a minute for each cause.
/// Panics are logged, too.
pub fn start(levels: Levels, format: LogFormat, lines_max: u64) -> std::io::Result<()> {
    let limit = Arc::new(CauseLimit::new(lines_max));
    let reports = Arc::clone(&limit);
    let queue = LineQueue::start(std::io::stderr(), move || {
        reports.report();
        audit::report_repeats(false);
    })?;
    let started = (!levels.filter().would_enable("drey_node::shard", &Level::DEBUG)).then(Instant::now);
    let (levels, handle) = reload::Layer::new(levels.filter());
    // `reload` fails if the embedding program's subscriber is in use.
    let change_levels = Box::new(move |levels: Levels| drop(handle.reload(levels.filter())));
    if LOG.set(Log { queue: queue.clone(), limit: Arc::clone(&limit), format, change_levels }).is_err() {
        // This process has a log already, which stays in use.
        return Ok(());
    }
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::TRACE)
        .fmt_fields(fields())
        .with_writer(move || queue.clone())
        .with_ansi(std::io::stderr().is_terminal())
        // tracing-subscriber reports these errors with `eprintln!`, which panics if stderr is
        // closed.
        .log_internal_errors(false)
        .event_format(EventFormat { format, text: Format::default().with_target(false), started })
        .finish();
    // This fails if the embedding program has set a subscriber already. Then that one stays in use.
    let _ = subscriber.with(LineLayer).with(LimitLayer(limit)).with(AuditLayer).with(levels).try_init();
    std::panic::set_hook(Box::new(log_panic));
    Ok(())
}

/// Returns whether the process has this log.
pub(crate) fn is_started() -> bool {
    LOG.get().is_some()
}

/// Changes the log levels, and the limit of lines per minute and cause.
pub fn change(levels: Levels, lines_max: u64) {
    if let Some(log) = LOG.get() {
        (log.change_levels)(levels);
        log.limit.set_lines_max(lines_max);
    }
}

/// Formats the fields of a text line as `message name=value name=value`. Each value is escaped and
/// truncated.
fn fields() -> impl for<'writer> FormatFields<'writer> + Send + Sync + 'static {
    debug_fn(|writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug| {
        if field.name() != "message" {
            write!(writer, "{}=", field.name())?;
        }
        write!(Escaped::new(writer, VALUE_CHARS_MAX), "{value:?}")
    })
    .delimited(" ")
}

/// Logs a panic. The default hook writes to stderr itself, and would block forever if nothing reads
/// that.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    let why = panic.payload_as_str().unwrap_or("it gave no reason");
    match panic.location() {
        Some(location) => tracing::error!(thread, %location, why, "a thread panicked"),
        None => tracing::error!(thread, why, "a thread panicked"),
    }
}

/// Prints a message to stderr at any log level.
pub fn print(level: Level, text: &str) {
    match LOG.get() {
        Some(log) => log.queue.push(format::message(log.format, level, text).as_bytes()),
        None => drop(std::io::stderr().write_all(format::message(LogFormat::Text, level, text).as_bytes())),
    }
}

/// Prints one line to stdout, for example for a script that waits for it. Never blocks.
pub fn announce(line: &str) {
    let format = LOG.get().map_or(LogFormat::Text, |log| log.format);
    let line = format::message(format, Level::INFO, line);
    let write = move || drop(std::io::stdout().write_all(line.as_bytes()));
    // If the thread cannot start, the line is lost: writing it here could block.
    let _ = std::thread::Builder::new().name("drey-stdout".to_owned()).spawn(write);
}

/// Waits until all queued lines are written, for at most one second. Call it before the process
/// ends.
pub fn flush() {
    if let Some(log) = LOG.get() {
        log.limit.report_now();
        audit::report_repeats(true);
        audit_file::flush();
        log.queue.flush(FLUSH_WITHIN);
    }
}

/// Returns the limits of the log and their use, for the status of the node.
pub fn limits() -> Vec<LimitStatus> {
    LOG.get().map_or_else(Vec::new, |log| {
        [log.limit.status(), log.queue.status()].into_iter().chain(audit_file::status()).collect()
    })
}
