//! The formats of a log line: text for people, or one JSON object for programs.
//!
//! The JSON object has the field names that log collectors expect: `timestamp` (RFC 3339, UTC),
//! `level`, `message` and `target`. The event's own fields are between `message` and `target`, in
//! the order of the text.

use std::fmt;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use drey_core::printable::printable;
use serde::ser::{SerializeMap, Serializer};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::VALUE_CHARS_MAX;

/// The format of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Lines for people
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// Formats events as the operator chose.
pub(super) struct EventFormat {
    pub(super) format: LogFormat,
    pub(super) text: Format,
    /// `None` if the user wants all details.
    pub(super) started: Option<Instant>,
}

impl EventFormat {
    /// Returns whether an event only says that one of the groups has found its leader or its
    /// members after the start. These would bury the summary. `drey tail` still has them.
    fn is_routine_of_start(&self, event: &Event<'_>) -> bool {
        const START: Duration = Duration::from_secs(10);
        let has = |field| event.metadata().fields().field(field).is_some();
        let is_routine = *event.metadata().level() == Level::INFO && has("group") && (has("term") || has("voters"));
        is_routine && self.started.is_some_and(|started| started.elapsed() < START)
    }
}

impl<S, N> FormatEvent<S, N> for EventFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'writer> FormatFields<'writer> + 'static,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        match self.format {
            LogFormat::Text if self.is_routine_of_start(event) => Ok(()),
            LogFormat::Text => self.text.format_event(context, writer, event),
            LogFormat::Json => writeln!(writer, "{}", json_of(event)?),
        }
    }
}

/// Formats an event as a JSON object.
pub(super) fn json_of(event: &Event<'_>) -> Result<String, fmt::Error> {
    let metadata = event.metadata();
    object(*metadata.level(), |fields| {
        event.record(fields);
        fields.text("target", metadata.target());
    })
}

/// Formats a message that is not a tracing event, with a newline at its end.
pub(super) fn message(format: LogFormat, level: Level, text: &str) -> String {
    match format {
        LogFormat::Text => format!("{}\n", text.trim_end()),
        // Writing to memory does not fail.
        LogFormat::Json => object(level, |fields| fields.text("message", text.trim_end())).unwrap_or_default() + "\n",
    }
}

/// Creates a JSON object with the time, the level, and the fields that `fill` adds.
fn object(level: Level, fill: impl FnOnce(&mut Fields<'_>)) -> Result<String, fmt::Error> {
    let mut timestamp = String::new();
    SystemTime.format_time(&mut Writer::new(&mut timestamp))?;
    let mut line = Vec::with_capacity(256);
    let mut serializer = serde_json::Serializer::new(&mut line);
    let mut fields = Fields { map: serializer.serialize_map(None).map_err(|_| fmt::Error)?, outcome: Ok(()) };
    fields.text("timestamp", &timestamp);
    fields.text("level", level.as_str());
    fill(&mut fields);
    fields.outcome.and_then(|()| fields.map.end()).map_err(|_| fmt::Error)?;
    String::from_utf8(line).map_err(|_| fmt::Error)
}

/// Writes the fields of a JSON object. After an error, it writes no more.
struct Fields<'a> {
    map: serde_json::ser::Compound<'a, &'a mut Vec<u8>, serde_json::ser::CompactFormatter>,
    outcome: serde_json::Result<()>,
}

impl Fields<'_> {
    fn add(&mut self, name: &str, value: &impl serde::Serialize) {
        if self.outcome.is_ok() {
            self.outcome = self.map.serialize_entry(name, value);
        }
    }

    fn text(&mut self, name: &str, value: &str) {
        self.add(name, &value);
    }
}

impl Visit for Fields<'_> {
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field.name(), &value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field.name(), &value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field.name(), &value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field.name(), &value);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.text(field.name(), &printable(value, VALUE_CHARS_MAX));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.text(field.name(), &printable(&format!("{value:?}"), VALUE_CHARS_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_one_line_in_both_formats() {
        assert_eq!(message(LogFormat::Text, Level::INFO, "joining\n"), "joining\n");
        let line = message(LogFormat::Json, Level::ERROR, "error: no\n  why: \"full\"\n");
        let object: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(object["level"], "ERROR");
        assert_eq!(object["message"], "error: no\n  why: \"full\"");
        assert!(object["timestamp"].as_str().unwrap().ends_with('Z'));
        assert_eq!(line.lines().count(), 1);
    }
}
