//! Writes the report of a run: an HTML page that needs no other file.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::chart::{self, Axis, Chart, Line, axis};
use crate::error::Error;
use crate::figures::grouped;
use crate::generator::chart_data::{ChartData, Slice};
use crate::generator::summary::{Latency, Summary};

const PAGE: &str = include_str!("report.html");

/// The file of a report that is not written yet. An earlier report stays until this one is complete.
pub(crate) struct Report {
    path: PathBuf,
    /// The name of the file until then. Devices and pipes have no draft.
    draft: Option<PathBuf>,
    file: File,
}

impl Report {
    /// Creates the file before the run, so that a wrong path fails at once.
    pub(crate) fn create(path: &Path) -> Result<Report, Error> {
        // A link stays a link.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let draft = (path.is_file() || !path.exists()).then(|| path.with_added_extension("new"));
        let file = File::create(draft.as_ref().unwrap_or(&path));
        let file = file.map_err(|source| Error::io(format!("creating {path:?}"), source))?;
        Ok(Report { path, draft, file })
    }

    /// Writes the page.
    pub(crate) fn write(mut self, summary: &Summary, chart_data: &ChartData) -> Result<(), Error> {
        let written = self.file.write_all(page(summary, chart_data).as_bytes()).and_then(|()| self.rename());
        written.map_err(|source| Error::io(format!("writing {:?}", self.path), source))
    }

    fn rename(&mut self) -> io::Result<()> {
        let Some(draft) = &self.draft else { return Ok(()) };
        if let Ok(earlier) = self.path.metadata() {
            // Some file systems have no modes.
            drop(self.file.set_permissions(earlier.permissions()));
        }
        self.file.sync_all()?;
        fs::rename(draft, &self.path)?;
        self.draft = None;
        Ok(())
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        if let Some(draft) = &self.draft {
            drop(fs::remove_file(draft));
        }
    }
}

fn page(summary: &Summary, chart_data: &ChartData) -> String {
    let slices: Vec<_> = chart_data.timeline.slices(summary.elapsed_s).collect();
    let charts = [throughput(summary, &slices), latency(chart_data), slowest(summary, &slices)];
    let charts: String = charts.iter().map(|chart| format!("<section>\n{}</section>\n", chart.to_svg())).collect();
    let parts = [
        ("{{title}}", format!("{} under load", summary.target.name())),
        ("{{style}}", chart::STYLE.to_owned()),
        ("{{conditions}}", chart::escape(&conditions(summary))),
        ("{{figures}}", figures(summary)),
        ("{{charts}}", charts),
        ("{{table}}", table(summary)),
    ];
    parts.into_iter().fold(PAGE.to_owned(), |page, (name, part)| page.replace(name, &part))
}

fn conditions(summary: &Summary) -> String {
    let load = match summary.puts_percent {
        100 => "puts".to_owned(),
        0 => "gets".to_owned(),
        puts => format!("{puts} % puts and {} % gets", 100 - puts),
    };
    let rate = summary.rate.map_or(String::new(), |rate| format!(" at {} a second", grouped(rate)));
    format!(
        "{} over {} to {}, {load}{rate}, values of {} bytes, {} keys ({}), {:.1} seconds",
        some(summary.clients, "client"),
        some(summary.connections, "connection"),
        some(summary.endpoints, "node"),
        grouped(summary.value_size as f64),
        grouped(summary.key_count as f64),
        summary.keys,
        summary.elapsed_s,
    )
}

fn some(number: usize, thing: &str) -> String {
    format!("{} {thing}{}", grouped(number as f64), if number == 1 { "" } else { "s" })
}

fn figures(summary: &Summary) -> String {
    let errors = summary.errors.values().sum::<u64>();
    let figures = [
        ("operations a second", grouped(summary.ops_per_second)),
        ("median latency", milliseconds(summary.latency.p50_us)),
        ("99th percentile", milliseconds(summary.latency.p99_us)),
        ("slowest", milliseconds(summary.latency.max_us)),
        ("errors", grouped(errors as f64)),
    ];
    figures.iter().map(|(name, figure)| format!("<div><dt>{name}</dt><dd>{figure}</dd></div>")).collect()
}

fn milliseconds(us: u64) -> String {
    let ms = us as f64 / 1e3;
    let digits = if ms < 10.0 { 2 } else { usize::from(ms < 100.0) };
    format!("{ms:.digits$} ms")
}

fn throughput(summary: &Summary, slices: &[(f64, f64, Slice)]) -> Chart {
    let line = |name: &str, count: fn(&Slice) -> u64| Line {
        name: name.to_owned(),
        points: slices.iter().map(|(at, length, slice)| (*at, count(slice) as f64 / length)).collect(),
    };
    let mut lines = vec![line("operations", |slice| slice.operations)];
    if slices.iter().any(|(_, _, slice)| slice.errors > 0) {
        lines.push(line("errors", |slice| slice.errors));
    }
    let highest = lines.iter().flat_map(|line| &line.points).map(|(_, rate)| *rate).fold(0.0, f64::max);
    let notes = slices.iter().map(|(at, length, slice)| {
        let errors = if slice.errors > 0 {
            format!(", {} errors", grouped(slice.errors as f64 / length))
        } else {
            String::new()
        };
        (*at, format!("at {at:.1} s: {} operations{errors}", grouped(slice.operations as f64 / length)))
    });
    Chart {
        title: "Throughput over time".to_owned(),
        x: Axis::time("seconds", summary.elapsed_s),
        y: Axis::linear("operations a second", highest, grouped),
        notes: notes.collect(),
        lines,
        has_marks: false,
    }
}

fn slowest(summary: &Summary, slices: &[(f64, f64, Slice)]) -> Chart {
    let points: Vec<_> = slices.iter().map(|(at, _, slice)| (*at, slice.slowest_us as f64 / 1e3)).collect();
    let highest = points.iter().map(|(_, ms)| *ms).fold(0.0, f64::max);
    Chart {
        title: "Slowest operation over time".to_owned(),
        x: Axis::time("seconds", summary.elapsed_s),
        y: Axis::linear("milliseconds", highest, |ms| format!("{}", (ms * 100.0).round() / 100.0)),
        notes: points.iter().map(|(at, ms)| (*at, format!("at {at:.1} s: {ms:.1} ms"))).collect(),
        lines: vec![Line { name: "slowest".to_owned(), points }],
        has_marks: false,
    }
}

fn latency(chart_data: &ChartData) -> Chart {
    let curves = [("puts", &chart_data.puts), ("gets", &chart_data.gets)];
    let curves: Vec<_> = curves.into_iter().filter(|(_, curve)| !curve.is_empty()).collect();
    let all = || curves.iter().flat_map(|(_, curve)| curve.iter());
    let (mut lowest, mut highest, mut last) = (f64::MAX, 0.0, 0.9);
    for (share, us) in all() {
        let ms = (*us).max(1) as f64 / 1e3;
        (lowest, highest, last) = (ms.min(lowest), ms.max(highest), share.max(last));
    }
    let longest = curves.iter().map(|(_, curve)| *curve).max_by_key(|curve| curve.len());
    let notes = longest.into_iter().flatten().enumerate().map(|(place, (share, _))| {
        let of = |(name, curve): &(&str, &Vec<(f64, u64)>)| {
            curve.get(place).map(|(_, us)| format!("{name} {}", milliseconds(*us)))
        };
        let latencies: Vec<_> = curves.iter().filter_map(of).collect();
        let percent = format!("{:.3}", share * 100.0);
        (*share, format!("{} % within: {}", percent.trim_end_matches('0').trim_end_matches('.'), latencies.join(", ")))
    });
    Chart {
        title: "Latency by percentile".to_owned(),
        x: Axis::percentiles("of the operations are at least as fast", last),
        y: Axis::logarithmic("milliseconds", lowest.min(1.0), highest.max(1.0), axis::power_of_ten),
        notes: notes.collect(),
        lines: curves.iter().map(|(name, curve)| line(name, curve)).collect(),
        has_marks: false,
    }
}

fn line(name: &str, curve: &[(f64, u64)]) -> Line {
    Line { name: name.to_owned(), points: curve.iter().map(|(share, us)| (*share, *us as f64 / 1e3)).collect() }
}

fn table(summary: &Summary) -> String {
    let mut table = String::from(
        "<table><tr><th></th><th>count</th><th>median</th><th>99 %</th><th>99.9 %</th><th>slowest</th></tr>",
    );
    for (name, latency) in [("puts", summary.puts), ("gets", summary.gets)] {
        let Some(Latency { count, p50_us, p99_us, p999_us, max_us }) = latency else { continue };
        let cells: String =
            [p50_us, p99_us, p999_us, max_us].map(|us| format!("<td>{}</td>", milliseconds(us))).concat();
        let _ = write!(table, "<tr><td>{name}</td><td>{}</td>{cells}</tr>", grouped(count as f64));
    }
    table += "</table>";
    for (error, count) in &summary.errors {
        let _ = write!(table, "<p>{} errors: {}</p>", grouped(*count as f64), chart::escape(error));
    }
    table
}
