//! A second writer: the copy of a member, which runs for a while as a cluster of its own. It keeps its backup for
//! only a second, and no restore accepts its bases.

use drey_core::internal::shipping::{Base, Destination, Leader, ObjectError, Origin, Position, Tail};
use drey_core::placement::all_groups;
use drey_core::{LogIndex, Term};

use super::checks::ONE_WRITER;
use super::member::{Member, Memory};
use super::{Backups, true_ms};
use crate::checkers::{Violation, ensure};
use crate::node::process::Process;

const RUNS_MS: u64 = 8_000;
/// It is higher than any term of the original.
const TERM: Term = Term(1 << 50);

pub(super) struct Staging {
    /// The last entry of each group that it shares with the original.
    shared: Vec<LogIndex>,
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
        destination.setting.keep_ms = 1_000;
        self.staging = Some(Staging {
            shared: all_groups(self.groups).map(|group| original.state_for_backups(group).0.index).collect(),
            epoch,
            is_copy: self.rng.chance(500),
            until_ms: self.now_ms + RUNS_MS,
            destination,
            memory: Memory::new(self.groups),
        });
    }

    pub(super) fn step_staging(&mut self) -> Result<(), Violation> {
        let Some(mut staging) = self.staging.take().filter(|it| self.now_ms < it.until_ms) else { return Ok(()) };
        let wall_ms = true_ms(self.now_ms);
        for group in all_groups(self.groups) {
            let Staging { ref destination, ref memory, epoch, is_copy, .. } = staging;
            let own = Position { index: LogIndex(staging.shared[group.0 as usize].0 + 1), term: TERM, time_ms: 0 };
            let member = &Member {
                leader: &Replica { own, epoch, wall_ms },
                group,
                term: TERM,
                memory,
                destination,
                is_copy,
                process: None,
            };
            let published = self.publish(member);
            if published == Ok(true) {
                let fork = destination.fork;
                ensure(!is_copy || fork != self.fork, ONE_WRITER, || format!("a copied directory writes fork {fork}"))?;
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
