//! Histograms of durations: one thread writes them, and any thread can read them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The upper bounds of the classes, in microseconds. The last class has none.
const BOUNDS_US: [u64; 17] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000,
];

/// A number that one thread increments.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds to the number. Only its own thread may call this: it costs less than an atomic
    /// addition.
    pub fn add(&self, count: u64) {
        self.0.store(self.0.load(Relaxed) + count, Relaxed);
    }

    /// Returns the present number.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A histogram of the durations that one thread records. It has its own cache lines, so that no
/// other thread waits for them.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct Histogram {
    classes: [Counter; BOUNDS_US.len() + 1],
    total_ns: Counter,
}

impl Histogram {
    /// Records a duration. Only one thread at a time may call this.
    pub fn record(&self, took: Duration) {
        self.record_many(took, 1);
    }

    /// Records the same duration several times.
    pub(super) fn record_many(&self, took: Duration, count: u64) {
        let took_us = took.as_micros() as u64;
        // A duration that is a bound belongs to that bound's class.
        let class = BOUNDS_US.partition_point(|bound| *bound < took_us);
        self.classes[class].add(count);
        self.total_ns.add((took.as_nanos() as u64).saturating_mul(count));
    }

    /// Returns the durations that were recorded so far.
    pub fn durations(&self) -> Durations {
        let classes = std::array::from_fn(|class| self.classes[class].get());
        Durations { classes, total: Duration::from_nanos(self.total_ns.get()) }
    }
}

/// The durations that one or more histograms recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Durations {
    classes: [u64; BOUNDS_US.len() + 1],
    /// The sum of all durations.
    pub total: Duration,
}

impl Durations {
    /// Returns the number of durations.
    pub fn count(&self) -> u64 {
        self.classes.iter().sum()
    }

    /// Returns the number of durations in each class, with the upper bound of the class. The last
    /// class has none.
    pub fn classes(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let bounds = BOUNDS_US.into_iter().map(|bound| Some(Duration::from_micros(bound))).chain([None]);
        bounds.zip(self.classes)
    }

    /// Returns the durations since `earlier`, which are those of the same histograms at an earlier
    /// time.
    pub fn since(&self, earlier: &Durations) -> Durations {
        let classes = std::array::from_fn(|class| self.classes[class].saturating_sub(earlier.classes[class]));
        Durations { classes, total: self.total.saturating_sub(earlier.total) }
    }

    /// Estimates a quantile: the duration that this part of all durations, such as 0.99, does not
    /// exceed. Zero if nothing was recorded.
    pub fn quantile(&self, part: f64) -> Duration {
        let wanted = part * self.count() as f64;
        let (mut below, mut lower_us) = (0.0, 0);
        for (bound, count) in self.classes() {
            let upper_us = bound.map_or(lower_us, |bound| bound.as_micros() as u64);
            let count = count as f64;
            if count > 0.0 && below + count >= wanted {
                // This assumes that the durations are spread evenly over their class.
                let within = (upper_us - lower_us) as f64 * (wanted - below) / count;
                return Duration::from_micros(lower_us + within as u64);
            }
            (below, lower_us) = (below + count, upper_us);
        }
        Duration::ZERO
    }
}

impl std::iter::Sum for Durations {
    fn sum<I: Iterator<Item = Durations>>(all: I) -> Durations {
        all.fold(Durations::default(), |mut sum, one| {
            sum.classes.iter_mut().zip(one.classes).for_each(|(sum, count)| *sum += count);
            sum.total += one.total;
            sum
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_in_the_class_that_ends_with_them() {
        let histogram = Histogram::default();
        for took_us in [50, 51, 100, 20_000_000] {
            histogram.record(Duration::from_micros(took_us));
        }
        let durations = [histogram.durations(), histogram.durations()].into_iter().sum::<Durations>();
        let counted: Vec<_> = durations.classes().filter(|(_, count)| *count > 0).collect();
        let bound = |us| Some(Duration::from_micros(us));
        assert_eq!(counted, [(bound(50), 2), (bound(100), 4), (None, 2)]);
        assert_eq!((durations.count(), durations.total), (8, Duration::from_micros(40_000_402)));
    }

    #[test]
    fn quantiles_are_estimated_within_a_class() {
        let histogram = Histogram::default();
        assert_eq!(histogram.durations().quantile(0.5), Duration::ZERO);
        let earlier = {
            histogram.record(Duration::from_secs(9));
            histogram.durations()
        };
        (0..10).for_each(|_| histogram.record(Duration::from_micros(150)));
        let durations = histogram.durations().since(&earlier);
        assert_eq!(durations.count(), 10);
        assert_eq!([0.5, 1.0].map(|part| durations.quantile(part).as_micros()), [175, 250]);
        histogram.record(Duration::from_secs(99));
        assert_eq!(histogram.durations().quantile(1.0), Duration::from_secs(10), "the last bound that there is");
    }
}
