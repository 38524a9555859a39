//! The results of a measurement of watches.

use std::fmt::Write;

use drey_load::grouped;
use drey_load::{Latency, Summary};
use serde::Serialize;

use crate::statistics::median;

/// A measurement with a number of watchers.
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    pub(super) watchers: usize,
    /// The number of changes that arrived at all watchers.
    pub(super) changes: u64,
    /// The time from the acknowledgement of a put to its arrival at a watcher on another node.
    pub(super) delay: Latency,
    #[serde(flatten)]
    pub(super) summary: Summary,
}

impl Measured {
    /// Returns the measurement as one line of JSON, without a newline.
    pub(super) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("numbers and text always have a JSON form")
    }
}

/// A column of the table: its heading, the figure of a measurement, and the number of decimals.
type Column = (&'static str, fn(&Measured) -> f64, usize);

const COLUMNS: [Column; 7] = [
    ("changes seen", |run| run.changes as f64, 0),
    ("server CPU µs/put", |run| run.summary.server_cpu_us_per_op.unwrap_or_default(), 0),
    ("put p50 ms", |run| ms(run.summary.latency.p50_us), 2),
    ("put p99 ms", |run| ms(run.summary.latency.p99_us), 2),
    ("acknowledged to seen p50 ms", |run| ms(run.delay.p50_us), 2),
    ("p99 ms", |run| ms(run.delay.p99_us), 2),
    ("p99.9 ms", |run| ms(run.delay.p999_us), 2),
];

fn ms(us: u64) -> f64 {
    us as f64 / 1e3
}

/// Returns a table with the medians for each number of watchers.
pub(super) fn to_markdown(watchers: &[usize], runs: &[Measured]) -> String {
    let headings = COLUMNS.map(|(heading, ..)| format!(" {heading} |")).concat();
    let mut text = format!("| watchers |{headings}\n|{}\n", " ---: |".repeat(1 + COLUMNS.len()));
    for &count in watchers {
        let _ = write!(text, "| {} |", grouped(count as f64));
        for (_, figure, decimals) in COLUMNS {
            let figures = runs.iter().filter(|run| run.watchers == count).map(figure).collect();
            let _ = write!(text, " {:.decimals$} |", median(figures).unwrap_or_default());
        }
        text.push('\n');
    }
    text
}
