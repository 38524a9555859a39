//! The table of buckets with their sizes.

use drey_client::proto::Bucket;
use drey_service::text::duration::format as format_duration;
use drey_service::text::numbers::{format_bytes, format_count};

use crate::buckets::measured;
use crate::output::printable;
use crate::top::table::{Cell, Column, Row, Table};
use crate::top::theme::QUIET;

const COLUMNS: &[Column] = &[
    Column::name("BUCKET", 12, 0),
    Column::number("KEYS", 10, 0),
    Column::number("SIZE", 10, 0),
    Column::number("LIMIT", 10, 2),
    Column::number("DEFAULT TTL", 11, 2),
    Column::number("GROUP", 5, 1),
    Column::text("IMPORTING FROM", 14, 1),
];

pub(super) fn table(buckets: &Option<Vec<Bucket>>) -> Table {
    let row = |bucket: &Bucket| {
        let or_none = |text: Option<String>, number: Option<u64>| match text {
            Some(text) => Cell::number(text, number.unwrap_or_default() as f64),
            None => Cell::number("–", -1.0).style(QUIET),
        };
        Row::new(
            bucket.name.clone(),
            vec![
                Cell::text(&bucket.name),
                Cell::number(measured(bucket, "", format_count(bucket.keys_estimate)), bucket.keys_estimate as f64),
                Cell::number(measured(bucket, "", format_bytes(bucket.bytes_estimate)), bucket.bytes_estimate as f64),
                or_none(bucket.max_bytes.map(format_bytes), bucket.max_bytes),
                or_none(bucket.default_ttl_ms.map(format_duration), bucket.default_ttl_ms),
                Cell::number(bucket.group.to_string(), bucket.group.into()),
                bucket.importing.as_ref().map_or(Cell::text("–").style(QUIET), |import| {
                    let state = if import.is_abandoned { " (abandoned)" } else { "" };
                    Cell::text(format!("{}{state}", printable(import.source.as_bytes())))
                }),
            ],
        )
    };
    let empty = if buckets.is_some() { "You may see no bucket." } else { "Loading the buckets." };
    Table { columns: COLUMNS, rows: buckets.iter().flatten().map(row).collect(), empty: empty.to_owned() }
}
