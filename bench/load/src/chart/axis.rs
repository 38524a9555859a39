//! The axes of a chart: scaling values to positions, and choosing and labelling ticks.

use crate::figures::grouped;

/// One axis.
pub struct Axis {
    /// The title, with the unit.
    pub title: String,
    /// The tick values and their labels. Each has a line across the chart.
    pub ticks: Vec<(f64, String)>,
    from: f64,
    to: f64,
    scale: fn(f64) -> f64,
}

impl Axis {
    /// An axis from 0 to at least `max`, in equal steps.
    pub fn linear(title: &str, max: f64, name: impl Fn(f64) -> String) -> Axis {
        let step = round_step(max / 4.0);
        let steps = (max / step).ceil().max(1.0);
        let ticks = (0..=steps as u32).map(|place| f64::from(place) * step).map(|value| (value, name(value)));
        Axis { title: title.to_owned(), ticks: ticks.collect(), from: 0.0, to: steps * step, scale: |value| value }
    }

    /// An axis of time that ends at `end`, not at the next tick.
    pub fn time(title: &str, end: f64) -> Axis {
        let name = |value: f64| format!("{}", (value * 100.0).round() / 100.0);
        let mut axis = Axis::linear(title, end, name);
        axis.ticks.retain(|(value, _)| *value <= end);
        Axis { to: end, ..axis }
    }

    /// An axis whose ticks are powers of ten, from below `min` to above `max`.
    pub fn logarithmic(title: &str, min: f64, max: f64, name: impl Fn(f64) -> String) -> Axis {
        let (from, to) = (min.log10().floor() as i32, max.log10().ceil() as i32);
        let to = to.max(from + 1);
        let ticks = (from..=to).map(|power| 10f64.powi(power)).map(|value| (value, name(value))).collect();
        Axis { title: title.to_owned(), ticks, from: from.into(), to: to.into(), scale: f64::log10 }
    }

    /// An axis of percentiles. Each further nine (90 %, 99 %, 99.9 %) takes the same width.
    pub fn percentiles(title: &str, last: f64) -> Axis {
        let scale = |share: f64| -(1.0 - share).log10();
        let names = [
            (0.0, "0 %"),
            (0.5, "50 %"),
            (0.9, "90 %"),
            (0.99, "99 %"),
            (0.999, "99.9 %"),
            (0.9999, "99.99 %"),
            (0.99999, "99.999 %"),
        ];
        let ticks = names
            .into_iter()
            .filter(|(share, _)| *share <= last.max(0.9))
            .map(|(share, name)| (share, name.to_owned()));
        Axis { title: title.to_owned(), ticks: ticks.collect(), from: 0.0, to: scale(last).max(1.0), scale }
    }

    /// Returns the position of a value on the axis, from 0 to 1.
    pub fn place(&self, value: f64) -> f64 {
        (((self.scale)(value) - self.from) / (self.to - self.from)).clamp(0.0, 1.0)
    }
}

/// Formats a power of ten: 0.01, 1, 1,000.
pub fn power_of_ten(value: f64) -> String {
    if value < 1.0 { value.to_string() } else { grouped(value) }
}

/// Rounds a step up to 1, 2 or 5 times a power of ten.
fn round_step(step: f64) -> f64 {
    let power = 10f64.powf(step.max(1e-9).log10().floor());
    [1.0, 2.0, 5.0].into_iter().map(|digit| digit * power).find(|round| *round >= step * 0.999).unwrap_or(10.0 * power)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(axis: &Axis) -> Vec<&str> {
        axis.ticks.iter().map(|(_, name)| name.as_str()).collect()
    }

    #[test]
    fn linear_ticks_are_round_numbers() {
        let axis = Axis::linear("", 23_400.0, |value| value.to_string());
        assert_eq!(names(&axis), ["0", "10000", "20000", "30000"]);
        assert_eq!(axis.place(15_000.0), 0.5);
        assert_eq!(names(&Axis::linear("", 0.0, |value| format!("{value:.0}"))).len(), 2);
    }

    #[test]
    fn a_time_axis_ends_at_the_last_value() {
        let axis = Axis::time("", 10.4);
        assert_eq!(names(&axis), ["0", "5", "10"]);
        assert_eq!(axis.place(10.4), 1.0);
    }

    #[test]
    fn percentile_ticks_are_evenly_spaced() {
        let axis = Axis::percentiles("", 0.999);
        assert_eq!(names(&axis), ["0 %", "50 %", "90 %", "99 %", "99.9 %"]);
        assert!((axis.place(0.9) - 1.0 / 3.0).abs() < 1e-9 && (axis.place(0.99) - 2.0 / 3.0).abs() < 1e-9);
    }

    #[test]
    fn logarithmic_ticks_are_evenly_spaced() {
        let axis = Axis::logarithmic("", 1.0, 1_000.0, |value| value.to_string());
        assert_eq!(names(&axis), ["1", "10", "100", "1000"]);
        assert!((axis.place(10.0) - 1.0 / 3.0).abs() < 1e-9);
    }
}
