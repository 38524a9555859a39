//! Medians and percentiles for tables.

/// Returns the median: the middle number, or the mean of the middle two.
pub(crate) fn median(mut numbers: Vec<f64>) -> Option<f64> {
    numbers.sort_unstable_by(f64::total_cmp);
    let (low, high) = (numbers.len().checked_sub(1)? / 2, numbers.len() / 2);
    Some((numbers[low] + numbers[high]) / 2.0)
}

/// Returns the percentile by the nearest-rank method.
pub(crate) fn percentile(mut numbers: Vec<f64>, percent: usize) -> Option<f64> {
    numbers.sort_unstable_by(f64::total_cmp);
    let rank = (numbers.len() * percent).div_ceil(100);
    numbers.get(rank.saturating_sub(1)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_even_odd_and_no_numbers() {
        assert_eq!(median(vec![]), None);
        assert_eq!(median(vec![3.0]), Some(3.0));
        assert_eq!(median(vec![3.0, 1.0]), Some(2.0));
        assert_eq!(median(vec![5.0, 1.0, 2.0]), Some(2.0));
    }

    #[test]
    fn percentiles_are_among_the_numbers() {
        let numbers: Vec<f64> = (1..=20).rev().map(f64::from).collect();
        let shares = [0, 50, 90, 91, 100].map(|percent| percentile(numbers.clone(), percent).unwrap());
        assert_eq!(shares, [1.0, 10.0, 18.0, 19.0, 20.0]);
        assert_eq!(percentile(vec![7.0], 90), Some(7.0));
        assert_eq!(percentile(vec![], 90), None);
    }
}
