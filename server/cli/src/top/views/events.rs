//! The live tables of log lines and of calls.

use drey_client::proto::{LogLine, ServedCall, tail_item::Item};
use ratatui_core::style::Style;

use crate::live::{call_text, formats};
use crate::top::events::{Event, Events};
use crate::top::table::{Cell, Column, Row, Table};
use crate::top::theme::{BAD, QUIET, WARNING};

const LOG_COLUMNS: &[Column] = &[
    Column::text("TIME", 8, 0),
    Column::name("NODE", 6, 1),
    Column::text("LEVEL", 5, 1),
    Column::text("MESSAGE", 20, 0),
];

const CALL_COLUMNS: &[Column] = &[
    Column::text("TIME", 8, 1),
    Column::name("NODE", 6, 2),
    Column::number("TOOK", 8, 0),
    Column::text("RESULT", 8, 0),
    Column::name("BUCKET", 10, 3),
    Column::text("CLIENT", 30, 4),
    Column::text("PROTOCOL", 8, 5),
    Column::name("CALL", 28, 0),
];

pub(super) fn logs(events: &Events) -> Table {
    let row = |event: &Event| {
        let Some(Item::Log(line)) = &event.item.item else { return None };
        let cells = vec![
            Cell::text(formats::clock(event.item.at_ms)).style(QUIET),
            Cell::text(&event.member),
            Cell::text(&line.level).style(style_of(&line.level)),
            Cell::text(format_line(line)),
        ];
        Some(Row::new(event.id(), cells))
    };
    let rows = events.iter().filter_map(row).collect();
    Table { columns: LOG_COLUMNS, rows, empty: "No line yet. New ones appear here.".to_owned() }
}

pub(super) fn calls(events: &Events) -> Table {
    let row = |event: &Event| {
        let Some(Item::Call(call)) = &event.item.item else { return None };
        let ServedCall { protocol, bucket, duration_us, code, .. } = call;
        let cells = vec![
            Cell::text(formats::clock(event.item.at_ms)).style(QUIET),
            Cell::text(&event.member),
            Cell::number(formats::latency((*duration_us).max(1)), *duration_us as f64),
            Cell::text(code.replace('_', " ")).style(if code == "ok" { QUIET } else { BAD }),
            Cell::text(bucket),
            Cell::text(call_text::client(call)),
            Cell::text(protocol),
            Cell::text(call_text::command(call)),
        ];
        Some(Row::new(event.id(), cells))
    };
    let rows = events.iter().filter_map(row).collect();
    Table { columns: CALL_COLUMNS, rows, empty: "No call yet. New ones appear here.".to_owned() }
}

/// Returns the color of a log level.
pub(super) fn style_of(level: &str) -> Style {
    match level {
        "error" => BAD,
        "warn" => WARNING,
        _ => QUIET,
    }
}

/// Formats a line like the log itself: the message, then the fields.
fn format_line(line: &LogLine) -> String {
    let fields = line.fields.iter().map(|field| format!(" {}={}", field.name, field.value));
    std::iter::once(line.message.clone()).chain(fields).collect()
}
