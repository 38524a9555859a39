//! The data for the charts of a run: throughput over time, and latencies by percentile.

use std::time::Duration;

use hdrhistogram::Histogram;

/// The initial length of a slice.
const SLICE: Duration = Duration::from_millis(100);

/// The maximum number of slices. Longer runs get longer slices.
const SLICES_MAX: usize = 300;

/// Number of points of a latency curve per power of ten.
const POINTS_PER_DECADE: u32 = 20;

/// The data for the charts of a run.
#[derive(Clone, Debug)]
pub(crate) struct ChartData {
    /// Completed operations over time.
    pub(crate) timeline: Timeline,
    /// Latencies of the puts.
    pub(crate) puts: Curve,
    /// Latencies of the gets.
    pub(crate) gets: Curve,
}

/// The operations that ended in each slice of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Timeline {
    slice: Duration,
    slices: Vec<Slice>,
}

/// The operations that ended in one slice of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Slice {
    /// Successful operations.
    pub(crate) operations: u64,
    /// Operations that failed.
    pub(crate) errors: u64,
    /// The longest latency of a successful operation, in microseconds.
    pub(crate) slowest_us: u64,
}

impl Slice {
    fn and(self, other: Slice) -> Slice {
        Slice {
            operations: self.operations + other.operations,
            errors: self.errors + other.errors,
            slowest_us: self.slowest_us.max(other.slowest_us),
        }
    }
}

impl Timeline {
    /// Starts an empty timeline.
    pub(super) fn new() -> Timeline {
        Timeline { slice: SLICE, slices: Vec::new() }
    }

    /// Adds an operation that ended at time `at` of the run.
    pub(super) fn add(&mut self, at: Duration, ended: Slice) {
        let mut place = (at.as_nanos() / self.slice.as_nanos()) as usize;
        while place >= SLICES_MAX {
            self.slices =
                self.slices.chunks(2).map(|pair| pair.iter().copied().fold(Slice::default(), Slice::and)).collect();
            self.slice *= 2;
            place /= 2;
        }
        if place >= self.slices.len() {
            self.slices.resize(place + 1, Slice::default());
        }
        if let Some(slice) = self.slices.get_mut(place) {
            *slice = slice.and(ended);
        }
    }

    /// Returns the slices of a run of this length, each with its middle and its length in seconds.
    pub(crate) fn slices(&self, elapsed_s: f64) -> impl Iterator<Item = (f64, f64, Slice)> {
        let length = self.slice.as_secs_f64();
        let count = (elapsed_s / length).ceil() as usize;
        let slices = self.slices.iter().copied().chain(std::iter::repeat(Slice::default())).take(count).enumerate();
        slices.filter_map(move |(place, slice)| {
            let start = place as f64 * length;
            let own = length.min(elapsed_s - start);
            // The rate in a short last slice would be noise.
            (count == 1 || own > length / 2.0).then_some((start + own / 2.0, own, slice))
        })
    }
}

/// Latencies by percentile: pairs of a share of operations and their maximum latency in
/// microseconds.
pub(crate) type Curve = Vec<(f64, u64)>;

/// Returns the curve of a histogram of microseconds. The points are denser at high percentiles.
pub(super) fn curve(histogram: &Histogram<u64>) -> Curve {
    let mut curve = Curve::new();
    for point in 0u32.. {
        let above = 10f64.powf(-f64::from(point) / f64::from(POINTS_PER_DECADE));
        if above * (histogram.len() as f64) < 1.0 {
            break;
        }
        curve.push((1.0 - above, histogram.value_at_quantile(1.0 - above)));
    }
    curve
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Slice = Slice { operations: 1, errors: 0, slowest_us: 5 };

    #[test]
    fn a_long_run_has_longer_slices_with_all_operations() {
        let mut timeline = Timeline::new();
        let seconds = 100;
        (0..seconds * 100).for_each(|at| timeline.add(Duration::from_millis(at * 10), ONE));
        let slices: Vec<_> = timeline.slices(seconds as f64).collect();
        assert_eq!(slices.len(), 250);
        let (middle, length, slice) = slices[3];
        assert!((middle - 1.4).abs() < 1e-9 && (length - 0.4).abs() < 1e-9, "{middle} {length}");
        assert_eq!(slice, Slice { operations: 40, ..ONE });
        assert_eq!(slices.iter().map(|(_, _, slice)| slice.operations).sum::<u64>(), seconds * 100);
    }

    #[test]
    fn idle_time_has_slices_and_a_short_last_slice_is_left_out() {
        let mut timeline = Timeline::new();
        timeline.add(Duration::from_millis(250), ONE);
        let operations =
            |elapsed_s| timeline.slices(elapsed_s).map(|(_, _, slice)| slice.operations).collect::<Vec<_>>();
        assert_eq!(operations(0.52), [0, 0, 1, 0, 0]);
        assert_eq!(operations(0.01), [0]);
    }

    #[test]
    fn a_curve_ends_with_the_slowest_operation() {
        let mut histogram = Histogram::new(3).unwrap();
        (1..=1_000).for_each(|us| histogram.record(us).unwrap());
        let curve = curve(&histogram);
        assert_eq!(curve.len(), 3 * POINTS_PER_DECADE as usize + 1);
        assert_eq!((curve[0], curve[60]), ((0.0, 1), (0.999, 999)));
        assert!(super::curve(&Histogram::new(3).unwrap()).is_empty());
    }
}
