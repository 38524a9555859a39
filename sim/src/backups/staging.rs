//! A second writer: the copy of a member, which runs for a while as a cluster of its own. It may keep its backup for
//! only a second, and no restore accepts its bases.

use drey_core::machine::entry::Position;
use drey_core::placement::all_groups;
use drey_core::shipping::{Base, Leader, ObjectError, Origin, Tail};
use drey_core::system::Destination;
use drey_core::{LogIndex, Term};

use super::checks::ONE_WRITER;
use super::member::{Member, Memory};
use super::{Backups, true_ms};
use crate::checkers::{Violation, ensure};
use crate::node::process::Process;

/// A busy copy has added so many entries to each log.
const BUSY_ENTRIES: u64 = 100_000;

pub(super) struct Staging {
    /// The last entry of each group, which the original lacks.
    own: Vec<Position>,
    epoch: u64,
    /// Whether its files were copied. The image of a disk shows no sign of that.
    is_copy: bool,
    until_ms: u64,
    destination: Destination,
    memory: Memory,
}

struct Replica {
    own: Position,
    epoch: u64,
    wall_ms: u64,
}

impl Leader for Replica {
    fn now_ms(&self) -> u64 {
        self.wall_ms
    }

    fn epoch(&self) -> u64 {
        self.epoch
    }

    fn confirm(&self) -> Option<()> {
        Some(())
    }

    fn tail(&self, after: Option<Position>, _: usize) -> Option<Tail> {
        Some(match after {
            Some(last) if last == self.own => Tail::Follows { entries: Vec::new(), last, has_more: false },
            Some(after) if after.index >= self.own.index => Tail::Diverged(self.own),
            _ => Tail::Truncated(self.own),
        })
    }

    fn base(&self) -> Option<Base> {
        Some(Base { position: self.own, next_part: Box::new(|_| Ok(("staging".into(), true))) })
    }
}

impl Backups {
    pub(super) fn start_staging(&mut self, original: &Process, epoch: u64, mut destination: Destination) {
        destination.setting.keep_ms = *self.rng.pick(&[1_000, 1_000, 60_000]);
        let is_idle = self.rng.chance(500);
        let rise = self.rng.between(1, 3);
        let last_second = true_ms(self.now_ms) / 1_000 - 1;
        let own = |group| {
            let shared = original.state_for_backups(group).0;
            let term = original.term(group).unwrap_or(shared.term.0) + rise;
            // An idle copy took its term from the clock, in a second in which the original held no election. Otherwise
            // the two would have the same entry. The original can overtake the term of either kind of copy.
            let (entries, term) = if is_idle && last_second > term { (1, last_second) } else { (BUSY_ENTRIES, term) };
            Position { index: LogIndex(shared.index.0 + entries), term: Term(term), time_ms: 0 }
        };
        self.staging = Some(Staging {
            own: all_groups(self.groups).map(own).collect(),
            epoch,
            is_copy: self.rng.chance(500),
            until_ms: self.now_ms + self.rng.between(1_000, 16_000),
            destination,
            memory: Memory::new(self.groups),
        });
    }

    pub(super) fn step_staging(&mut self) -> Result<(), Violation> {
        let Some(mut staging) = self.staging.take().filter(|it| self.now_ms < it.until_ms) else { return Ok(()) };
        let wall_ms = true_ms(self.now_ms);
        for group in all_groups(self.groups) {
            let Staging { ref destination, ref memory, epoch, is_copy, .. } = staging;
            let own = staging.own[group.0 as usize];
            let member = &Member {
                leader: &Replica { own, epoch, wall_ms },
                group,
                term: own.term,
                memory,
                destination,
                is_copy,
                process: None,
            };
            let published = self.publish(member);
            if published == Ok(true) {
                let fork = destination.fork;
                ensure(!is_copy || fork != self.fork, ONE_WRITER, || format!("a copied directory writes fork {fork}"))?;
                self.has_lost_fork |= fork == self.fork;
                self.has_outlived_staging &= self.forks_of_staging.contains(&fork);
                self.forks_of_staging.insert(fork);
            }
            if let Err(ObjectError::MustFork(cause)) = published.and_then(|_| self.ship(member)) {
                staging.destination.fork =
                    Origin::reserve(&self.store, destination, cause, wall_ms).unwrap_or(destination.fork);
            }
        }
        self.staging = Some(staging);
        Ok(())
    }
}
