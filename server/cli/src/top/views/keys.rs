//! The table of a bucket's keys, and the view of one value.

use drey_service::text::duration::format as format_duration;
use drey_service::text::numbers::format_bytes;
use ratatui_core::text::{Line, Span};

use crate::keys::collection::describe;
use crate::output::printable;
use crate::top::queries::{KeyLine, Keys, OpenedKey};
use crate::top::table::{Cell, Column, Row, Table};
use crate::top::theme::QUIET;
use crate::top::value::{self, ValueFormat};

const COLUMNS: &[Column] = &[
    Column::name("KEY", 16, 0),
    Column::number("SIZE", 9, 1),
    Column::number("VERSION", 8, 3),
    Column::number("EXPIRES IN", 10, 2),
    Column::text("VALUE", 10, 0),
];

pub(super) fn table(keys: &Option<Keys>) -> Table {
    let row = |line: &KeyLine| {
        let missing = || Cell::number("–", -1.0).style(QUIET);
        let (size, value) = match &line.value {
            Some((value, size)) => (Cell::number(format_bytes(*size as u64), *size as f64), Cell::text(preview(value))),
            None => (missing(), Cell::text("Enter shows it").style(QUIET)),
        };
        let expires = line.ttl_ms.map(|ttl_ms| Cell::number(format_duration(ttl_ms), ttl_ms as f64));
        let version = Cell::number(line.version.to_string(), line.version as f64);
        let cells = vec![Cell::text(printable(&line.key)), size, version, expires.unwrap_or_else(missing), value];
        Row::new(line.key.clone(), cells)
    };
    let empty =
        if keys.is_some() { "There are no such keys. /*part* finds a part of a name." } else { "Loading the keys." };
    let rows = keys.iter().flat_map(|keys| &keys.keys).map(row).collect();
    Table { columns: COLUMNS, rows, empty: empty.to_owned() }
}

/// Formats the beginning of a value in one line. It may end in the middle of a character.
fn preview(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        Err(error) if error.error_len().is_none() && error.valid_up_to() > 0 => {
            printable(value.get(..error.valid_up_to()).unwrap_or_default())
        }
        _ => printable(value),
    }
}

/// Returns a line about the key, and the lines of its value.
pub(super) fn value(key: Option<&Option<OpenedKey>>, format: Option<ValueFormat>, width: u16) -> Vec<Line<'static>> {
    let OpenedKey { entry, facts: others } = match key {
        None => return vec![Line::styled("Loading the value.", QUIET)],
        Some(None) => return vec![Line::styled("This key does not exist any more.", QUIET)],
        Some(Some(key)) => key,
    };
    let format = format.unwrap_or_else(|| ValueFormat::detect(&entry.value));
    let expires =
        entry.ttl_ms.map_or("never expires".to_owned(), |ttl_ms| format!("expires in {}", format_duration(ttl_ms)));
    let size = entry.collection.as_ref().map_or_else(|| format_bytes(entry.value.len() as u64), describe);
    let facts = format!("{size}   version {}   {expires}   shown as {} (v)", entry.version, format.name());
    let lines = value::lines(&entry.value, format, width.into()).into_iter().map(|line| Line::from(Span::raw(line)));
    let others = others.iter().flat_map(|text| value::lines(text.as_bytes(), ValueFormat::Text, width.into()));
    let head = [facts].into_iter().chain(others).map(|line| Line::styled(line, QUIET));
    head.chain([Line::default()]).chain(lines).collect()
}
