//! The rounds of a shard that wait for a view or a thread.
//!
//! They can wait for long, behind slow scripts or a hanging disk. A request that times out returns its
//! reservation of memory, so its task must not stay here.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use drey_core::executor::{Round, drop_abandoned_tasks};
use drey_core::operation::Owner;

const SWEEP_EVERY_MS: u64 = 250;

/// Rounds in the order of their numbers.
type Rounds = VecDeque<(u64, Round)>;

#[derive(Default)]
pub(crate) struct WaitingRounds {
    rounds: Arc<Mutex<Rounds>>,
    last_number: u64,
    sweep_at_ms: u64,
}

/// The right to run one of the [`WaitingRounds`].
pub(crate) struct WaitingRound {
    rounds: Arc<Mutex<Rounds>>,
    number: u64,
    pub owner: Owner,
}

impl WaitingRounds {
    pub(crate) fn add(&mut self, round: Round) -> WaitingRound {
        let owner = round.owner();
        self.last_number += 1;
        lock(&self.rounds).push_back((self.last_number, round));
        WaitingRound { rounds: Arc::clone(&self.rounds), number: self.last_number, owner }
    }

    /// Drops the tasks for which nobody waits any more.
    pub(crate) fn sweep(&mut self, now_ms: u64) {
        if now_ms >= self.sweep_at_ms {
            self.sweep_at_ms = now_ms + SWEEP_EVERY_MS;
            lock(&self.rounds).iter_mut().for_each(|(_, round)| drop_abandoned_tasks(round, now_ms));
        }
    }
}

impl WaitingRound {
    pub(crate) fn take(self) -> Round {
        let mut rounds = lock(&self.rounds);
        let place = rounds.partition_point(|(number, _)| *number < self.number);
        rounds.remove(place).expect("only this call removes its round").1
    }
}

fn lock(rounds: &Mutex<Rounds>) -> MutexGuard<'_, Rounds> {
    rounds.lock().unwrap_or_else(PoisonError::into_inner)
}
