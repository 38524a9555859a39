//! Records throughput and latency during a run.
//!
//! Throughput counts the operations that end within the measurement window. Latency covers all
//! operations that are due within the window, whenever they end. Aborted operations, and those that
//! no client was free to start, count with the time that they had waited. A stall of the server is
//! therefore fully visible.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::chart_data::{ChartData, Slice, Timeline, curve};
use super::summary::Latency;

/// The highest recorded latency, in microseconds. It exceeds the longest run.
const LATENCY_US_MAX: u64 = 3_600_000_000;

/// Precision of the histograms: the error is at most 0.1 %.
const SIGNIFICANT_DIGITS: u8 = 3;

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A put of a key.
    Put,
    /// A get of a key.
    Get,
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Success.
    Done,
    /// Success, but the key does not exist.
    NotFound,
    /// An error with this name.
    Failed(&'static str),
}

/// Collects the results of all clients.
pub(super) struct Recorder {
    window: Window,
    puts: Histogram<u64>,
    gets: Histogram<u64>,
    /// Waiting times of operations that never started. Their kind is unknown.
    missed: Histogram<u64>,
    timeline: Timeline,
    /// The outstanding operation of each client, and when it was due.
    outstanding: Vec<Option<(Kind, Instant)>>,
    operations: u64,
    not_found: u64,
    errors: BTreeMap<&'static str, u64>,
}

/// The measurement window.
#[derive(Clone, Copy)]
enum Window {
    Before,
    Open { start: Instant },
    Closed { start: Instant, end: Instant },
}

impl Window {
    fn contains(self, moment: Instant) -> bool {
        match self {
            Self::Before => false,
            Self::Open { start } => moment >= start,
            Self::Closed { start, end } => (start..end).contains(&moment),
        }
    }
}

/// The results of a measurement.
#[derive(Debug)]
pub(super) struct Measured {
    /// Successful operations that ended within the window.
    pub(super) operations: u64,
    /// Length of the window.
    pub(super) elapsed: Duration,
    /// The gets among `operations` whose key did not exist.
    pub(super) not_found: u64,
    /// Operations that were due within the window and never started.
    pub(super) missed: u64,
    /// Errors by name, of operations that were due within the window.
    pub(super) errors: BTreeMap<String, u64>,
    /// Latency of all operations.
    pub(super) latency: Latency,
    /// Latency of the puts, if there were any.
    pub(super) puts: Option<Latency>,
    /// Latency of the gets, if there were any.
    pub(super) gets: Option<Latency>,
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, SIGNIFICANT_DIGITS).expect("the constants are in range")
}

fn record(histogram: &mut Histogram<u64>, due: Instant, now: Instant) {
    let waited = now.saturating_duration_since(due).as_nanos().div_ceil(1_000);
    histogram.saturating_record(u64::try_from(waited).unwrap_or(LATENCY_US_MAX));
}

impl Recorder {
    /// Creates a recorder for `clients` clients. It measures nothing before [`Self::open_window`].
    pub(super) fn new(clients: usize) -> Self {
        Self {
            window: Window::Before,
            puts: histogram(),
            gets: histogram(),
            missed: histogram(),
            timeline: Timeline::new(),
            outstanding: vec![None; clients],
            operations: 0,
            not_found: 0,
            errors: BTreeMap::new(),
        }
    }

    /// Starts the measurement.
    pub(super) fn open_window(&mut self, now: Instant) {
        self.window = Window::Open { start: now };
    }

    /// Ends the measurement. Operations that are due later do not count.
    pub(super) fn close_window(&mut self, now: Instant) {
        if let Window::Open { start } = self.window {
            self.window = Window::Closed { start, end: now };
        }
    }

    /// Records the start of a client's operation.
    pub(super) fn begin(&mut self, client: usize, kind: Kind, due: Instant) {
        self.outstanding[client] = Some((kind, due));
    }

    /// Records the end of a client's operation.
    pub(super) fn end(&mut self, client: usize, outcome: Outcome, now: Instant) {
        let Some((kind, due)) = self.outstanding[client].take() else { return };
        if let Window::Open { start } = self.window {
            let at = now.saturating_duration_since(start);
            if let Outcome::Failed(_) = outcome {
                self.timeline.add(at, Slice { errors: 1, ..Slice::default() });
            } else {
                self.operations += 1;
                self.not_found += u64::from(outcome == Outcome::NotFound);
                let slowest_us = now.saturating_duration_since(due).as_micros() as u64;
                self.timeline.add(at, Slice { operations: 1, slowest_us, errors: 0 });
            }
        }
        if self.window.contains(due) {
            match outcome {
                Outcome::Failed(name) => *self.errors.entry(name).or_default() += 1,
                Outcome::Done | Outcome::NotFound => record(self.histogram(kind), due, now),
            }
        }
    }

    /// Records operations that were due and never started.
    pub(super) fn missed(&mut self, due: impl Iterator<Item = Instant>, now: Instant) {
        for due in due.filter(|&due| self.window.contains(due)) {
            record(&mut self.missed, due, now);
        }
    }

    /// Counts the outstanding operations as unfinished.
    pub(super) fn cut_off(&mut self, now: Instant) {
        for client in 0..self.outstanding.len() {
            if let Some((kind, due)) = self.outstanding[client].take()
                && self.window.contains(due)
            {
                record(self.histogram(kind), due, now);
                *self.errors.entry("unfinished").or_default() += 1;
            }
        }
    }

    fn histogram(&mut self, kind: Kind) -> &mut Histogram<u64> {
        match kind {
            Kind::Put => &mut self.puts,
            Kind::Get => &mut self.gets,
        }
    }

    /// Returns the data for the charts.
    pub(super) fn chart_data(&self) -> ChartData {
        ChartData { timeline: self.timeline.clone(), puts: curve(&self.puts), gets: curve(&self.gets) }
    }

    /// Returns the results.
    pub(super) fn measured(&self, now: Instant) -> Measured {
        let elapsed = match self.window {
            Window::Before => Duration::ZERO,
            Window::Open { start } => now.saturating_duration_since(start),
            Window::Closed { start, end } => end.saturating_duration_since(start),
        };
        let mut all = self.puts.clone();
        for part in [&self.gets, &self.missed] {
            all.add(part).expect("all histograms have the same bounds");
        }
        Measured {
            operations: self.operations,
            elapsed,
            not_found: self.not_found,
            missed: self.missed.len(),
            errors: self.errors.iter().map(|(&name, &count)| (name.to_owned(), count)).collect(),
            latency: Latency::of(&all),
            puts: (!self.puts.is_empty()).then(|| Latency::of(&self.puts)),
            gets: (!self.gets.is_empty()).then(|| Latency::of(&self.gets)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn throughput_counts_by_end_and_latency_by_due_time() {
        let start = Instant::now();
        let mut recorder = Recorder::new(3);
        // Due before the window and ended within: counts for throughput, not for latency.
        recorder.begin(0, Kind::Put, start);
        recorder.open_window(start + 10 * MS);
        recorder.end(0, Outcome::Done, start + 500 * MS);
        // Due and ended within the window.
        recorder.begin(0, Kind::Put, start + 500 * MS);
        recorder.end(0, Outcome::Done, start + 503 * MS);
        recorder.begin(1, Kind::Get, start + 500 * MS);
        recorder.end(1, Outcome::NotFound, start + 501 * MS);
        // Due within the window and ended after it: counts for latency, not for throughput.
        recorder.begin(0, Kind::Get, start + 900 * MS);
        recorder.close_window(start + 1_010 * MS);
        recorder.end(0, Outcome::Done, start + 1_100 * MS);
        // Due after the window: does not count.
        recorder.begin(0, Kind::Put, start + 1_100 * MS);
        recorder.end(0, Outcome::Failed("UNAVAILABLE"), start + 1_101 * MS);

        let measured = recorder.measured(start + 2_000 * MS);
        assert_eq!((measured.operations, measured.not_found), (3, 1));
        assert_eq!(measured.elapsed, 1_000 * MS);
        assert!(measured.errors.is_empty());
        assert_eq!(measured.latency.count, 3);
        let (puts, gets) = (measured.puts.unwrap(), measured.gets.unwrap());
        assert_eq!((puts.count, gets.count), (1, 2));
        assert!((2_998..=3_003).contains(&puts.p50_us), "{puts:?}");
        assert!((199_800..=200_200).contains(&gets.max_us), "{gets:?}");
    }

    #[test]
    fn unfinished_and_missed_operations_count_with_their_waiting_time() {
        let start = Instant::now();
        let mut recorder = Recorder::new(2);
        recorder.open_window(start);
        recorder.begin(0, Kind::Put, start + 100 * MS);
        recorder.begin(1, Kind::Put, start + 100 * MS);
        recorder.end(1, Outcome::Failed("ABORTED"), start + 200 * MS);
        recorder.close_window(start + 1_000 * MS);
        let missed = [start + 400 * MS, start + 1_000 * MS].into_iter();
        recorder.missed(missed, start + 1_000 * MS);
        recorder.cut_off(start + 3_100 * MS);

        let measured = recorder.measured(start + 3_100 * MS);
        assert_eq!(measured.missed, 1, "the second is due after the window");
        assert_eq!(measured.puts.unwrap().count, 1, "the kind of a missed operation is unknown");
        assert_eq!(measured.operations, 0);
        let errors = [("ABORTED".to_owned(), 1), ("unfinished".to_owned(), 1)];
        assert_eq!(measured.errors, BTreeMap::from(errors));
        assert_eq!(measured.latency.count, 2);
        assert!((599_000..=601_000).contains(&measured.latency.p50_us));
        assert!((2_997_000..=3_003_000).contains(&measured.latency.max_us));
    }
}
