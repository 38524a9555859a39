//! The tables of what loads the cluster: the slowest calls, the busiest keys and clients, and the largest keys.

use drey_client::proto::{BusyClient, BusyKey, CallsResponse, KeySize, SlowCall};
use drey_service::text::numbers::{format_bytes, format_count};

use crate::live::{call_text, formats};
use crate::output::printable;
use crate::top::table::{Cell, Column, Row, Table};
use crate::top::theme::{BAD, QUIET};

const SLOW_COLUMNS: &[Column] = &[
    Column::number("TOOK", 8, 0),
    Column::text("TIME", 8, 1),
    Column::name("NODE", 6, 2),
    Column::text("RESULT", 8, 5),
    Column::name("BUCKET", 10, 3),
    Column::text("CLIENT", 30, 4),
    Column::text("SPENT IN", 22, 2),
    Column::name("CALL", 28, 0),
];

const KEY_COLUMNS: &[Column] =
    &[Column::number("CALLS/S", 8, 0), Column::name("BUCKET", 12, 1), Column::name("KEY", 20, 0)];

const CLIENT_COLUMNS: &[Column] = &[
    Column::number("CALLS/S", 8, 0),
    Column::name("BUCKET", 12, 1),
    Column::text("PROTOCOL", 8, 2),
    Column::text("CLIENT", 20, 0),
];

const SIZE_COLUMNS: &[Column] = &[
    Column::number("SIZE", 10, 0),
    Column::number("ELEMENTS", 10, 2),
    Column::text("TYPE", 6, 1),
    Column::name("KEY", 20, 0),
];

fn table<T>(columns: &'static [Column], items: Option<&[T]>, row: impl Fn(&T) -> Option<Row>, empty: &str) -> Table {
    let empty = if items.is_some() { empty } else { "Loading." }.to_owned();
    Table { columns, rows: items.into_iter().flatten().filter_map(row).collect(), empty }
}

fn rate(per_second: f64) -> Cell {
    Cell::number(formats::rate(per_second), per_second)
}

pub(super) fn slowest(calls: Option<&CallsResponse>) -> Table {
    let row = |slow: &SlowCall| {
        let call = slow.call.as_ref()?;
        let cells = vec![
            Cell::number(formats::latency(call.duration_us), call.duration_us as f64),
            Cell::text(formats::clock(slow.at_ms)).style(QUIET),
            Cell::text(&slow.member),
            Cell::text(call.code.replace('_', " ")).style(if call.code == "ok" { QUIET } else { BAD }),
            Cell::text(&call.bucket),
            Cell::text(call_text::client(call)),
            Cell::text(call_text::time_spent(call)),
            Cell::text(call_text::command(call)),
        ];
        Some(Row::new(format!("{} {}", slow.member, slow.number), cells))
    };
    table(SLOW_COLUMNS, calls.map(|calls| &calls.slowest[..]), row, "No call took 10 ms or more in the last hour.")
}

pub(super) fn keys(calls: Option<&CallsResponse>) -> Table {
    let row = |BusyKey { bucket, key, calls_per_second }: &BusyKey| {
        Some(Row::new(format!("{bucket} {key}"), vec![rate(*calls_per_second), Cell::text(bucket), Cell::text(key)]))
    };
    table(KEY_COLUMNS, calls.map(|calls| &calls.keys[..]), row, "No key was used in the last minute.")
}

pub(super) fn clients(calls: Option<&CallsResponse>) -> Table {
    let row = |client @ BusyClient { bucket, protocol, .. }: &BusyClient| {
        let who = call_text::busy_client(client);
        let cells = vec![rate(client.calls_per_second), Cell::text(bucket), Cell::text(protocol), Cell::text(&who)];
        Some(Row::new(format!("{bucket} {protocol} {who}"), cells))
    };
    table(CLIENT_COLUMNS, calls.map(|calls| &calls.clients[..]), row, "No client made a call in the last minute.")
}

pub(super) fn largest(keys: Option<&[KeySize]>) -> Table {
    let row = |key: &KeySize| {
        let elements = if key.r#type == "string" { "–".to_owned() } else { format_count(key.elements) };
        let cells = vec![
            Cell::number(format_bytes(key.bytes), key.bytes as f64),
            Cell::number(elements, key.elements as f64),
            Cell::text(&key.r#type),
            Cell::text(printable(&key.key)),
        ];
        Some(Row::new(key.key.clone(), cells))
    };
    table(SIZE_COLUMNS, keys, row, "The bucket is empty.")
}
