//! Counters: a sum contains each acknowledged increment exactly once, in the order of time, and
//! otherwise only increments with unknown outcomes.
//!
//! An increment by `n` with the resulting sum `s` covers the interval from `s - n` to `s`. If two
//! intervals overlap, an update was lost. If the rest of the final sum is larger than all unknown
//! increments together, an increment was applied twice.

use std::collections::BTreeMap;

use super::Violation;
use crate::workloads::counters::{Count, Counted};

/// The invariant that no acknowledged increment is missing.
pub const LOST: &str = "no increment is lost";
/// The invariant that no increment is applied twice.
pub const TWICE: &str = "no increment is done twice";
/// The invariant that a later read returns no older sum.
pub const STALE: &str = "sums never fall";

/// Checks each counter. `last` has the final sums.
pub fn check(counts: &[Count], last: &[Option<u64>]) -> Result<(), Violation> {
    last.iter().enumerate().try_for_each(|(counter, last)| {
        let counts: Vec<Count> = counts.iter().filter(|count| count.counter == counter).copied().collect();
        let Some(last) = *last else { return Ok(()) };
        check_sum(&counts, last)?;
        check_times(&counts)
    })
}

fn check_sum(counts: &[Count], last: u64) -> Result<(), Violation> {
    let mut made: Vec<(u64, Count)> = Vec::new();
    let mut unknown = 0;
    for count in counts {
        match count.counted {
            Counted::Made(sum) => made.push((sum, *count)),
            Counted::Unknown => unknown += count.by,
            Counted::Nothing | Counted::Read(_) => {}
        }
    }
    made.sort_unstable_by_key(|(sum, count)| (*sum, count.called));
    let mut before: Option<(u64, Count)> = None;
    let mut acknowledged = 0;
    for (sum, count) in made {
        let taken = before.map_or(0, |(sum, _)| sum);
        if sum < taken + count.by {
            return Err(Violation::new(LOST, format!("{before:?} and {count:?} took the same numbers")));
        }
        acknowledged += count.by;
        before = Some((sum, count));
    }
    let greatest = before.map_or(0, |(sum, _)| sum);
    if last < greatest {
        return Err(Violation::new(
            LOST,
            format!("the sum is {last} at the end; it had been {greatest} by {before:?}"),
        ));
    }
    if last - acknowledged.min(last) > unknown {
        let seen = format!("the sum is {last} at the end: {acknowledged} were acknowledged, {unknown} are unknown");
        return Err(Violation::new(TWICE, seen));
    }
    Ok(())
}

/// Checks in the order of time that each operation sees every sum that was returned before its
/// call.
fn check_times(counts: &[Count]) -> Result<(), Violation> {
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (position, count) in counts.iter().enumerate() {
        if matches!(count.counted, Counted::Made(_) | Counted::Read(_)) {
            events.push((count.called, false, position));
            events.push((count.returned, true, position));
        }
    }
    events.sort_unstable();
    let mut greatest = 0;
    let mut floors: BTreeMap<usize, u64> = BTreeMap::new();
    for (_, is_return, position) in events {
        if !is_return {
            floors.insert(position, greatest);
            continue;
        }
        let count = counts[position];
        let floor = floors.remove(&position).unwrap_or_default();
        if let Counted::Made(sum) | Counted::Read(sum) = count.counted {
            if sum < floor + count.by {
                return Err(Violation::new(STALE, format!("{count:?} began when the sum had been seen as {floor}")));
            }
            greatest = sum.max(greatest);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(by: u64, (called, returned): (u64, u64), counted: Counted) -> Count {
        Count { counter: 0, by, called, returned, counted }
    }

    fn broken(counts: &[Count], last: u64) -> Option<&'static str> {
        check(counts, &[Some(last)]).err().map(|violation| violation.law)
    }

    #[test]
    fn acknowledged_increments_count_once() {
        let first = count(2, (1, 4), Counted::Made(2));
        let second = count(3, (2, 3), Counted::Made(5));
        assert_eq!(broken(&[first, second], 5), None);
        assert_eq!(broken(&[first, second], 4), Some(LOST), "it fell");
        assert_eq!(broken(&[first, second], 6), Some(TWICE), "nobody added that");
        assert_eq!(broken(&[first, count(3, (2, 3), Counted::Made(4))], 5), Some(LOST), "both took 2");
        assert_eq!(broken(&[first, count(2, (2, 3), Counted::Made(2))], 2), Some(LOST));
        assert_eq!(broken(&[first, count(3, (5, 6), Counted::Nothing)], 2), None);
        assert_eq!(broken(&[first, count(3, (5, 6), Counted::Nothing)], 5), Some(TWICE), "it was said not to be");
    }

    #[test]
    fn unknown_increments_may_count() {
        let known = count(2, (1, 2), Counted::Made(2));
        let unknown = count(3, (3, 4), Counted::Unknown);
        assert_eq!(broken(&[known, unknown], 2), None);
        assert_eq!(broken(&[known, unknown], 5), None);
        assert_eq!(broken(&[known, unknown], 8), Some(TWICE));
        assert_eq!(broken(&[known, unknown, count(1, (5, 6), Counted::Made(6))], 6), None);
    }

    #[test]
    fn later_sums_are_not_smaller() {
        let first = count(2, (1, 2), Counted::Made(2));
        assert_eq!(broken(&[first, count(0, (3, 4), Counted::Read(2))], 2), None);
        assert_eq!(broken(&[first, count(0, (3, 4), Counted::Read(0))], 2), Some(STALE));
        let unknown = count(5, (1, 9), Counted::Unknown);
        let behind = count(2, (5, 6), Counted::Made(4));
        assert_eq!(broken(&[unknown, first, count(0, (3, 4), Counted::Read(7)), behind], 9), Some(STALE));
    }
}
