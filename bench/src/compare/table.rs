//! Collects the runs of a comparison and renders the table of their medians.

use std::collections::BTreeMap;
use std::fmt::Write;

use drey_load::Summary;
use drey_load::grouped;
use serde::Serialize;

use super::row::Row;
use crate::statistics::{median, percentile};

/// One run of the comparison.
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    /// Number of the repetition, from 0.
    pub(super) repetition: u32,
    /// Name of the measured system in the table.
    pub(super) system: &'static str,
    /// The row's name.
    pub(super) row: String,
    /// The results of the run.
    #[serde(flatten)]
    pub(super) summary: Summary,
}

impl Measured {
    /// Returns the run as one line of JSON, without a newline.
    pub(super) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("numbers and text always have a JSON form")
    }
}

/// All runs of a comparison.
pub(super) struct Table {
    rows: Vec<String>,
    systems: Vec<&'static str>,
    runs: Vec<Measured>,
}

/// A column of the table: its heading, the figure of a run, and its format.
type Column = (&'static str, fn(&Summary) -> Option<f64>, fn(f64) -> String);

const COLUMNS: [Column; 7] = [
    ("ops/s", |run| Some(run.ops_per_second), grouped),
    ("p50 ms", |run| Some(run.latency.p50_us as f64 / 1e3), two_digits),
    ("p99 ms", |run| Some(run.latency.p99_us as f64 / 1e3), two_digits),
    ("p99.9 ms", |run| Some(run.latency.p999_us as f64 / 1e3), two_digits),
    ("server CPU µs/op", |run| run.server_cpu_us_per_op, one_digit),
    ("client CPU µs/op", |run| Some(run.client_cpu_us_per_op), one_digit),
    ("servers' memory MiB", |run| run.server_rss_bytes.map(|bytes| bytes as f64 / 1_048_576.0), grouped),
];

fn one_digit(number: f64) -> String {
    format!("{number:.1}")
}

fn two_digits(number: f64) -> String {
    format!("{number:.2}")
}

impl Table {
    /// Returns an empty table with these rows and systems.
    pub(super) fn new(rows: &[Row], systems: Vec<&'static str>) -> Self {
        Self { rows: rows.iter().map(Row::name).collect(), systems, runs: Vec::new() }
    }

    /// Adds a run.
    pub(super) fn add(&mut self, run: Measured) {
        self.runs.push(run);
    }

    /// Returns the median of a figure over all repetitions of a row and a system.
    fn median(&self, row: &str, system: &str, figure: fn(&Summary) -> Option<f64>) -> Option<f64> {
        let runs = self.runs.iter().filter(|run| run.row == row && run.system == system);
        median(runs.filter_map(|run| figure(&run.summary)).collect())
    }

    /// Returns the table in Markdown. Ratios compare each system with the first one. Above 1 is
    /// better: the latency ratio is the first system's latency divided by the other's.
    pub(super) fn to_markdown(&self) -> String {
        let mut headings = vec!["", "system"];
        headings.extend(COLUMNS.iter().map(|(heading, ..)| *heading));
        headings.extend(["throughput ratio", "in half of the alternations", "p99 ratio", "errors"]);
        let mut text = format!("| {} |\n| --- | --- |", headings.join(" | "));
        text.push_str(&" ---: |".repeat(headings.len() - 2));
        text.push('\n');
        for row in &self.rows {
            for &system in &self.systems {
                let cells =
                    COLUMNS.iter().map(|(_, figure, show)| self.median(row, system, *figure).map_or("-".into(), show));
                let cells: Vec<String> =
                    cells.chain(self.ratios(row, system)).chain([self.errors(row, system)]).collect();
                let _ = writeln!(text, "| {row} | {system} | {} |", cells.join(" | "));
            }
        }
        text
    }

    fn ratios(&self, row: &str, system: &str) -> [String; 3] {
        let first = self.systems[0];
        if system == first {
            return Default::default();
        }
        let ratio = |of: Option<f64>, to: Option<f64>| match (of, to) {
            (Some(of), Some(to)) if to > 0.0 => format!("{:.2}", of / to),
            _ => "-".into(),
        };
        let p99 = |system| self.median(row, system, |run| Some(run.latency.p99_us as f64));
        let ratios = self.throughput_ratios(row, system);
        let quartile = |percent| percentile(ratios.clone(), percent);
        let range = match (quartile(25), quartile(75)) {
            (Some(low), Some(high)) if ratios.len() > 1 => format!("{low:.2} to {high:.2}"),
            _ => "-".into(),
        };
        [median(ratios.clone()).map_or("-".into(), two_digits), range, ratio(p99(first), p99(system))]
    }

    /// Returns the throughput ratio of each repetition. If 1 is among the middle half of them, the
    /// difference may be noise.
    fn throughput_ratios(&self, row: &str, system: &str) -> Vec<f64> {
        let runs = |system: &str| {
            let runs = self.runs.iter().filter(move |run| run.row == row && run.system == system);
            runs.map(|run| (run.repetition, run.summary.ops_per_second)).collect::<BTreeMap<_, _>>()
        };
        let first = runs(self.systems[0]);
        let ratio = |(repetition, ops): (u32, f64)| first.get(&repetition).map(|first| ops / first);
        runs(system).into_iter().filter_map(ratio).collect()
    }

    /// Returns the sum of all repetitions' errors. A median would hide errors of a single
    /// repetition.
    fn errors(&self, row: &str, system: &str) -> String {
        let runs = self.runs.iter().filter(|run| run.row == row && run.system == system);
        grouped(runs.flat_map(|run| run.summary.errors.values()).sum::<u64>() as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_load::Latency;
    use drey_load::protocol::{Route, Target};

    fn run(target: Target, repetition: u32, ops_per_second: f64, p99_us: u64) -> Measured {
        let summary = Summary {
            target,
            pipeline: false,
            to: Route::All,
            endpoints: 3,
            clients: 64,
            connections: 3,
            value_size: 256,
            key_count: 1,
            puts_percent: 100,
            keys: "uniform".into(),
            rate: None,
            seed: 1,
            elapsed_s: 1.0,
            operations: ops_per_second as u64,
            ops_per_second,
            latency: Latency { count: 1, p50_us: 500, p99_us, p999_us: p99_us, max_us: p99_us },
            puts: None,
            gets: None,
            not_found: 0,
            missed: 0,
            errors: BTreeMap::from([("ABORTED".into(), u64::from(repetition))]),
            client_cpu_us_per_op: 6.25,
            server_cpu_us_per_op: Some(20.0),
            machine_cpu_us_per_op: 30.0,
            server_rss_bytes: None,
        };
        Measured { repetition, system: target.name(), row: "puts, 64 clients".into(), summary }
    }

    #[test]
    fn the_table_has_medians_and_ratios() {
        let row = Row { puts_percent: 100, clients: 64 };
        let mut table = Table::new(&[row], vec!["etcd", "drey"]);
        for (repetition, (ops, ratio)) in [(9_000.0, 2.5), (10_000.0, 2.5), (90_000.0, 2.0)].into_iter().enumerate() {
            table.add(run(Target::Etcd, repetition as u32, ops, 30_000));
            table.add(run(Target::Drey, repetition as u32, ops * ratio, 10_000));
        }
        let text = table.to_markdown();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 4);
        assert!(lines.iter().all(|line| line.matches('|').count() == 14), "{text}");
        let etcd = "| puts, 64 clients | etcd | 10,000 | 0.50 | 30.00 | 30.00 | 20.0 | 6.2 | - |  |  |  | 3 |";
        let drey = "| puts, 64 clients | drey | 25,000 | 0.50 | 10.00 | 10.00 | 20.0 | 6.2 | - | 2.50 | 2.00 to 2.50 | 3.00 | 3 |";
        assert_eq!(lines[2..], [etcd, drey]);
    }

    #[test]
    fn a_run_is_one_line_of_json_with_row_and_repetition() {
        let line = run(Target::Drey, 2, 100.0, 5).to_json();
        let fields: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!((&fields["repetition"], &fields["row"]), (&2.into(), &"puts, 64 clients".into()));
        assert_eq!((&fields["target"], &fields["p99_us"]), (&"drey".into(), &5.into()));
    }
}
