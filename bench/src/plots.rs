//! Charts for the documentation: throughput and latency of several systems by the number of
//! clients.
//!
//! The input is the output of `compare --json`, so the charts can be drawn again without new
//! measurements.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;
use drey_load::Error;
use drey_load::Summary;
use drey_load::chart::{Axis, Chart, Line, axis};
use drey_load::grouped;
use serde::Deserialize;

use crate::statistics::median;

/// The input and the output of the charts.
#[derive(Args, Clone, Debug)]
pub struct PlotsArgs {
    /// File with the results of `compare --json`
    pub results: PathBuf,

    /// Directory for the charts
    pub directory: PathBuf,
}

/// The fields of a result that the charts need.
#[derive(Deserialize)]
struct Run {
    system: String,
    #[serde(flatten)]
    summary: Summary,
}

/// A chart: a selection of runs, and the figure to show.
struct Plot {
    file: &'static str,
    title: &'static str,
    puts_percent: u8,
    unit: &'static str,
    figure: fn(&Summary) -> f64,
    /// Whether the y axis is logarithmic, for figures that differ by orders of magnitude.
    is_logarithmic: bool,
}

const PLOTS: [Plot; 4] = [
    Plot {
        file: "puts-throughput.svg",
        title: "Puts: throughput",
        puts_percent: 100,
        unit: "puts a second",
        figure: |summary| summary.ops_per_second,
        is_logarithmic: false,
    },
    Plot {
        file: "puts-latency.svg",
        title: "Puts: 99th percentile of the latency",
        puts_percent: 100,
        unit: "milliseconds",
        figure: |summary| summary.latency.p99_us as f64 / 1e3,
        is_logarithmic: true,
    },
    Plot {
        file: "gets-throughput.svg",
        title: "Gets: throughput",
        puts_percent: 0,
        unit: "gets a second",
        figure: |summary| summary.ops_per_second,
        is_logarithmic: false,
    },
    Plot {
        file: "gets-latency.svg",
        title: "Gets: 99th percentile of the latency",
        puts_percent: 0,
        unit: "milliseconds",
        figure: |summary| summary.latency.p99_us as f64 / 1e3,
        is_logarithmic: true,
    },
];

/// Draws the charts, and returns their paths.
pub fn plots(args: &PlotsArgs) -> Result<Vec<PathBuf>, Error> {
    let runs = read(&args.results)?;
    let mut written = Vec::new();
    for plot in &PLOTS {
        let Some(chart) = chart(plot, &runs) else { continue };
        let path = args.directory.join(plot.file);
        std::fs::write(&path, chart.to_file()).map_err(|source| Error::io(format!("writing {path:?}"), source))?;
        written.push(path);
    }
    if written.is_empty() {
        return Err(Error::Usage(format!("{:?} has no runs with puts or gets alone", args.results)));
    }
    Ok(written)
}

fn read(path: &Path) -> Result<Vec<Run>, Error> {
    let text = std::fs::read_to_string(path).map_err(|source| Error::io(format!("reading {path:?}"), source))?;
    let line = |(number, line): (usize, &str)| {
        let problem = |error| Error::Usage(format!("line {} of {path:?} is not a result: {error}", number + 1));
        serde_json::from_str(line).map_err(problem)
    };
    text.lines().enumerate().map(line).collect()
}

/// Draws the median of all repetitions, with a line for each system.
fn chart(plot: &Plot, runs: &[Run]) -> Option<Chart> {
    let runs = runs.iter().filter(|run| run.summary.puts_percent == plot.puts_percent);
    let mut figures: BTreeMap<(&str, usize), Vec<f64>> = BTreeMap::new();
    for run in runs {
        figures.entry((run.system.as_str(), run.summary.clients)).or_default().push((plot.figure)(&run.summary));
    }
    let medians: BTreeMap<_, _> = figures.into_iter().filter_map(|(at, all)| Some((at, median(all)?))).collect();
    let systems: BTreeSet<&str> = medians.keys().map(|(system, _)| *system).collect();
    let clients: BTreeSet<usize> = medians.keys().map(|(_, clients)| *clients).collect();
    let line = |system: &&str| Line {
        name: (*system).to_owned(),
        points: clients.iter().filter_map(|count| Some((*count as f64, *medians.get(&(*system, *count))?))).collect(),
    };
    let note = |count: &usize| {
        let of = |system: &&str| medians.get(&(*system, *count)).map(|figure| format!("{system} {}", say(*figure)));
        let figures: Vec<_> = systems.iter().filter_map(of).collect();
        (*count as f64, format!("{} clients: {}", grouped(*count as f64), figures.join(", ")))
    };
    let highest = medians.values().copied().fold(0.0, f64::max);
    let lowest = medians.values().copied().fold(f64::MAX, f64::min);
    let y = match plot.is_logarithmic {
        true => Axis::logarithmic(plot.unit, lowest, highest, axis::power_of_ten),
        false => Axis::linear(plot.unit, highest, grouped),
    };
    Some(Chart {
        title: plot.title.to_owned(),
        x: Axis::logarithmic("clients", *clients.first()? as f64, *clients.last()? as f64, grouped),
        y,
        lines: systems.iter().map(line).collect(),
        has_marks: true,
        notes: clients.iter().map(note).collect(),
    })
}

fn say(figure: f64) -> String {
    if figure < 100.0 { format!("{figure:.1}") } else { grouped(figure) }
}
