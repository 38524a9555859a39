//! Decides whether a program still keeps a lease alive. A renewal makes no revision, but it moves the lease's end.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use crate::buckets::import::quiet::QUIET_MAX;

/// etcd tells the remaining time in whole seconds.
const ROUNDING: Duration = Duration::from_secs(1);
/// A client's renewal may be late by so much.
const SLACK: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Renewals {
    leases: BTreeMap<u64, Seen>,
    /// When the programs were said to have stopped.
    pub requested_at: Option<Instant>,
    /// A lease that was renewed after that.
    pub alive: Option<u64>,
}

struct Seen {
    at: Instant,
    /// The latest end that fits all readings since the last renewal.
    end: Instant,
    was_renewed: bool,
    /// How much older it must get until its holder has missed a renewal.
    doubt: Duration,
}

impl Renewals {
    /// Takes the seconds that a lease was granted for, and that it had left at some moment of `read`.
    pub(super) fn see(&mut self, id: u64, granted_s: i64, left_s: i64, read: &Range<Instant>) {
        let before = self.leases.remove(&id);
        let Ok(left_s) = u32::try_from(left_s) else { return };
        let left = Duration::from_secs(left_s.into());
        let granted = Duration::from_secs(granted_s.max(0).cast_unsigned());
        let mut seen =
            Seen { at: read.start, end: read.end + left + ROUNDING, was_renewed: false, doubt: Duration::ZERO };
        match before {
            Some(before) if read.start + left > before.end => {
                seen.was_renewed = true;
                if self.requested_at.is_some_and(|requested_at| before.at >= requested_at) {
                    self.alive = Some(id);
                }
            }
            Some(before) => seen = Seen { at: seen.at, end: seen.end.min(before.end), ..before },
            None => {}
        }
        // etcd's own client renews after a third of the time, and some others after half of it.
        let period = granted / if seen.was_renewed { 2 } else { 3 };
        seen.doubt = (period + SLACK).saturating_sub(granted.saturating_sub(left + ROUNDING));
        self.leases.insert(id, seen);
    }

    /// Returns the leases whose next renewal the switch waits for.
    pub(super) fn awaited(&self) -> impl Iterator<Item = u64> {
        let is_in_time = |seen: &Seen| Some(seen.at + seen.doubt) <= self.requested_at.map(|at| at + QUIET_MAX);
        self.leases.iter().filter(move |(_, seen)| !seen.doubt.is_zero() && is_in_time(seen)).map(|(id, _)| *id)
    }

    /// Returns a warning if there are leases whose next renewal would come later.
    pub(super) fn warning(&self) -> Option<String> {
        let doubtful = || self.leases.iter().filter(|(_, seen)| !seen.doubt.is_zero());
        let (id, _) = doubtful().max_by_key(|(_, seen)| seen.was_renewed)?;
        Some(format!(
            "warning: leases that are too fresh to tell whether a program still renews them: {}, such as {id:x}",
            doubtful().count()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a lease of nine seconds once a second, from the request for the switch on.
    fn after(readings: &[i64]) -> (Option<u64>, usize) {
        let start = Instant::now();
        let mut renewals = Renewals { requested_at: Some(start), ..Renewals::default() };
        for (second, left_s) in (0..).zip(readings) {
            let now = start + Duration::from_secs(second);
            renewals.see(7, 9, *left_s, &(now..now));
        }
        (renewals.alive, renewals.awaited().count())
    }

    #[test]
    fn a_lease_is_awaited_until_it_is_renewed_or_has_missed_a_renewal() {
        assert_eq!(after(&[8, 7, 6, 5]), (None, 1));
        assert_eq!(after(&[8, 7, 6, 5, 4]), (None, 0));
        assert_eq!(after(&[8, -1]), (None, 0));
        assert_eq!(after(&[7, 6, 8]).0, Some(7));
    }
}
