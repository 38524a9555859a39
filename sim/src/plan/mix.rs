//! Which features a seed combines, and the small sizes that it gives to core.

use drey_core::knobs::Knob;

use super::Plan;
use super::overrides::Feature;
use crate::drills::Drill;
use crate::rng::Rng;

/// The workloads on tasks, collections, histories and leases. A seed draws each by itself, so that any
/// of them meet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mix {
    pub collections: bool,
    pub queues: bool,
    pub witnesses: bool,
    pub history: bool,
    pub keyspace: bool,
    /// Whether faults aim at the rounds of executors.
    pub round_faults: bool,
    pub expiring_fields: bool,
    pub imports: bool,
    pub returned_pops: bool,
    /// Whether clients send writes of every kind.
    pub random_writes: bool,
    /// Whether sessions compete for the locks of Consul's API.
    pub lock_sessions: bool,
}

/// The knobs of this thread. Dropping this restores the values of production.
pub(crate) struct Knobs(());

impl Plan {
    pub(crate) fn mix(&self) -> Mix {
        let rng = &mut Rng::stream(self.plan_seed, "mix", 0);
        // Dense seeds take the longest, and their stores could not keep up with more.
        let is_dense = self.is_dense();
        let mut draw = |per_mille, feature| {
            rng.chance(if is_dense { per_mille / 4 } else { per_mille }) && !self.overrides.without.contains(&feature)
        };
        Mix {
            collections: draw(450, Feature::Owners),
            queues: draw(450, Feature::Journals),
            witnesses: draw(450, Feature::Counters),
            history: draw(300, Feature::Txns) || self.workloads.has_history(),
            keyspace: draw(350, Feature::Locks) || self.workloads.has_leases(),
            round_faults: draw(500, Feature::Hunts),
            expiring_fields: draw(300, Feature::Owners) && self.older == 0,
            imports: draw(300, Feature::Owners) && self.older == 0,
            returned_pops: draw(300, Feature::Journals) && self.older == 0,
            random_writes: draw(750, Feature::Txns) && self.older == 0,
            lock_sessions: draw(250, Feature::Locks) && self.older == 0,
        }
    }

    /// Returns the value of a knob in this run. None: that of production.
    pub(crate) fn knob(&self, knob: Knob) -> Option<usize> {
        let has_real_sizes = self.drill.is_some_and(Drill::has_large_state)
            || self.is_dense()
            || self.workloads.large_writes + self.workloads.tables + self.clients.floods > 0;
        let per_mille = *Rng::stream(self.plan_seed, "knobs", 0).pick(&[0, 400, 400, 600, 600, 800, 800, 1_000]);
        let rng = &mut Rng::stream(self.plan_seed, &format!("{knob:?}"), 0);
        let may_turn = !(has_real_sizes && slows_large_work(knob));
        // A member must catch up beside these writes, which it cannot if each has a hundred entries.
        let is_race = knob == Knob::PieceBytes && self.drill == Some(Drill::SlowSnapshot);
        // Rounds overlap only where all of these are small.
        let is_of_overlaps =
            matches!(knob, Knob::OverlappingTasks | Knob::SlowCommitMs | Knob::WritingRounds | Knob::FencedRounds);
        if is_of_overlaps && Rng::stream(self.plan_seed, "overlaps", 0).chance(400) {
            return Some(1);
        }
        let value = (may_turn && rng.chance(per_mille)).then(|| *rng.pick(small_values(knob)))?;
        Some(match knob {
            _ if is_race => 2_000,
            // With fewer bytes for each round trip, a group could not take what its clients write. A real write in
            // pieces is expensive, so it waits in the scheduler's queue, which drops it at its deadline. These do not.
            Knob::PiecesUnderWay => {
                let round_trip_bytes = (self.clients.value_bytes_max as usize / 2).max(400);
                value * (round_trip_bytes / self.knob(Knob::PieceBytes).unwrap_or(round_trip_bytes)).max(1)
            }
            _ => value,
        })
    }

    pub(crate) fn turn_knobs(&self) -> Knobs {
        Knob::ALL.iter().for_each(|knob| knob.set(self.knob(*knob)));
        Knobs(())
    }
}

impl Drop for Knobs {
    fn drop(&mut self) {
        Knob::ALL.iter().for_each(|knob| knob.set(None));
    }
}

/// Returns whether thousands of keys or calls would take too long with a small value.
fn slows_large_work(knob: Knob) -> bool {
    use Knob::*;
    matches!(knob, ExpiredPerEntry | PendingBytes | AppliedChangesBytes | CountedBytes | ExaminedChanges | PastPageKeys)
        || matches!(knob, PieceBytes | SlicesPerPortion | PiecesUnderWay | FragmentBytes | ExpensiveBytes | WindowWork)
        || knob == LinkWindowBytes
}

fn small_values(knob: Knob) -> &'static [usize] {
    match knob {
        Knob::TreePageBytes => &[80, 128, 256],
        Knob::TreeBufferBytes => &[24, 64],
        Knob::BufferedEditBytes => &[40, 400],
        Knob::GarbageListPages | Knob::ChangesPerRecord | Knob::CompactionScanKeys => &[1, 2, 5],
        Knob::PreparedReadBytes | Knob::ElementPageBytes => &[300, 2_000],
        Knob::InnerScanKeys | Knob::ScannedKeys | Knob::PastPageKeys | Knob::CountBlockKeys => &[1, 2, 5],
        Knob::RoundTasks | Knob::BalancedTasks | Knob::FencedRounds | Knob::WritingRounds => &[1, 2],
        Knob::RoundsBeforeRest | Knob::CallWindow | Knob::EmptyingsKept => &[1, 2],
        Knob::RoundOperations => &[4, 12],
        Knob::IdleSessions | Knob::OverlappingTasks | Knob::SlowCommitMs => &[1],
        Knob::IndexedPuts => &[2, 3],
        Knob::ExpiredPerEntry | Knob::CompactedPerEntry => &[2, 5],
        Knob::CountedBytes => &[100, 1_000],
        Knob::PendingBytes | Knob::AppliedChangesBytes => &[1_000, 8_000],
        Knob::FetchedChanges | Knob::EventsPerReply | Knob::ExaminedChanges => &[4, 16],
        Knob::KeyVersions | Knob::LeasePageItems => &[1, 3],
        Knob::QueryCost => &[1, 20_000],
        Knob::RemovedKeys => &[2, 6],
        Knob::PieceBytes => &[64, 128, 400],
        Knob::PiecesUnderWay | Knob::SlicesPerPortion => &[1, 2, 4],
        Knob::ExpensiveBytes => &[400, 4_000],
        Knob::WindowWork => &[256, 4_000],
        Knob::FragmentBytes => &[300, 3_000],
        Knob::LinkWindowBytes => &[1_000, 4_000],
        Knob::BatchedKeys => &[1],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_knob_is_small_in_some_seeds_and_restored_after_them() {
        for &knob in Knob::ALL {
            let values: Vec<_> = (0..100).map(|seed| Plan::draw(seed).knob(knob)).collect();
            assert!(values.contains(&None), "{knob:?}");
            let seed = values.iter().position(Option::is_some).expect("a seed turns it");
            let knobs = Plan::draw(seed as u64).turn_knobs();
            assert_eq!(Some(knob.or(usize::MAX)), values[seed]);
            drop(knobs);
            assert_eq!(knob.or(usize::MAX), usize::MAX);
        }
    }
}
