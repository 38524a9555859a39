//! The reference of all metrics, generated from the text of a sample node that reports every
//! metric.

use std::collections::BTreeSet;
use std::fmt::Write;

use drey_service::metrics;

use super::cell;

const INTRODUCTION: &str = "\
# Metrics

Each node serves these at `/metrics`, for Prometheus. This page is made from the program: do not
edit it. [Monitoring](monitoring.md#metrics) says which of them to watch, and what is normal.

A histogram `NAME` has the series `NAME_bucket`, `NAME_sum` and `NAME_count`.

| metric | type | labels | meaning |
| --- | --- | --- | --- |
";

/// Returns the page.
pub(super) fn page() -> String {
    let text = metrics::sample();
    let mut page = INTRODUCTION.to_owned();
    for description in text.split("# HELP ").skip(1) {
        let mut lines = description.lines();
        let (name, help) = lines.next().and_then(|line| line.split_once(' ')).unwrap_or_default();
        let kind = lines.next().and_then(|line| line.rsplit(' ').next()).unwrap_or_default();
        let labels: BTreeSet<_> = lines.flat_map(labels).filter(|label| *label != "le").collect();
        let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
        let _ = writeln!(page, "| `{name}` | {kind} | {} | {} |", labels.join(", "), cell(help.trim_end_matches('.')));
    }
    page
}

/// Returns the names of a sample's labels: `name{label="value",other="value"} 1`.
fn labels(sample: &str) -> Vec<&str> {
    let labels = sample.split_once('{').and_then(|(_, rest)| rest.split_once('}')).map_or("", |(labels, _)| labels);
    labels.split(',').filter_map(|label| label.split_once('=')).map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_found() {
        assert_eq!(labels("a_total{code=\"ok\",operation=\"get\"} 1"), ["code", "operation"]);
        assert!(labels("a 1").is_empty());
    }
}
