//! Decides which of a shard's groups is scrubbed next.

use drey_types::Tick;

use crate::output::Output;
use crate::shard::Shard;

impl Shard {
    /// Lets leaders compare their replicas: one group at a time, because scrubbing is never urgent.
    pub(super) fn scrub(&mut self, now: Tick, out: &mut Vec<Output>) {
        let mut is_scrubbing = false;
        self.for_each_replica(now, out, |replica, turn| {
            replica.end_scrubbed_part(turn);
            replica.heal(turn);
            is_scrubbing |= replica.is_scrubbing();
        });
        let mut groups: Vec<_> = self.replicas.iter().map(|(&group, replica)| (replica.scrub_rank(), group)).collect();
        groups.sort();
        for (_, group) in groups {
            self.with_replica(now, group, out, |replica, turn| {
                is_scrubbing = is_scrubbing || replica.scrub_next_part(turn);
            });
        }
    }
}
