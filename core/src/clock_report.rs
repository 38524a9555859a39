//! The reports between the replicas of a group about the group's clock.
//!
//! `replica::group_clock` has the rules by which they use it.

use drey_machine::entry::Stamp;
use drey_types::Term;

/// A replica's report about its group's clock. Times are in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReport {
    /// The replica's wall clock.
    pub wall_ms: u64,
    /// The last stamp in its log. The group's clock shows at least this time.
    pub logged: ClockReading,
    /// The time that it has counted since a leader's report, or since another replica's report of
    /// such a count. `None` after a restart. The group's clock shows hardly more.
    pub counted: Option<ClockReading>,
}

/// A time of a group's clock, as set by one leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// The leader's term.
    pub term: Term,
    /// The time in milliseconds. 0 means that the clock has not started.
    pub clock_ms: u64,
    /// The maximum time in milliseconds by which wall clocks were ahead of the group's clock, as
    /// that leader knows.
    pub walls_ahead_ms: i64,
    /// Since the leader of this term, the time has been counted without a gap: all later leaders
    /// started from a count.
    pub counted_since: Term,
}

impl ClockReading {
    /// The reading in the stamp of an entry.
    pub(crate) fn of(term: Term, Stamp { clock_ms, walls_ahead_ms, counted_since }: Stamp) -> ClockReading {
        ClockReading { term, clock_ms, walls_ahead_ms, counted_since }
    }
}
