//! Proposes the write of a round, and acts on its outcome.

use std::borrow::Cow;

use drey_machine::deletions::RoundDeletions;
use drey_machine::executor::predecessor::Predecessor;
use drey_machine::executor::round::{ExecutorName, Queued, RoundWrite};
use drey_machine::rounds::links::Link;
use drey_machine::rounds::receipts::Receipts;
use drey_types::Tick;
use drey_types::error::Error;
use drey_types::format::{FORMAT_WITH_BOUNDS, FORMAT_WITH_COLLECTIONS, FORMAT_WITH_KEYSPACES, FORMAT_WITH_TASKS};
use drey_types::knobs::Knob;
use drey_types::operation::cost::Cost;
use drey_types::operation::{Command, OpResult, Reply, WriteId};

use super::Purpose;
use super::calls::{Requester, Work};
use super::executors::{LEAD_MS_MAX, Ran};
use crate::output::Output;
use crate::replica::proposals::{Accepted, Waiter};
use crate::shard::Shard;
use crate::shard::requests::Stage;

/// A stand-in has no fence. It rests after so many rounds with effects, so that other nodes win, too.
const ROUNDS_BEFORE_REST: usize = 64;
const REST_MS: u64 = 20;
/// How often a task runs again if its bucket seems to fill up behind its view. A full disk looks the same.
const REFUSALS_BELOW_BOUND_MAX: u8 = 4;

const NO_FENCE: &str = "a script that lists keys and writes needs a leader that runs scripts, and data format 12";
const VALUE_TOO_LARGE: &str = "a value can have at most 1 MiB until all members are upgraded";
pub(super) const WRITE_TOO_LARGE: &str =
    "a write can have at most 4,096 keys and 2 MiB, and a value 1.5 MiB, until all members are upgraded";

/// A round that has run.
pub(super) struct Proposal {
    pub ran: Ran,
    pub write: RoundWrite,
    /// The number of the round on whose effects it has run.
    pub predecessor: Option<u64>,
    /// Its own effects, if the next round may run on them.
    pub effects: Option<Predecessor>,
}

/// A round whose write is under way.
pub(super) struct Commit {
    number: u64,
    began_ms: u64,
    ran: Ran,
    /// Those of its receipts.
    ids: Vec<WriteId>,
    is_below_bound: bool,
    deletions: RoundDeletions,
}

impl Shard {
    pub(super) fn begin_commit(&mut self, now: Tick, name: &ExecutorName, proposal: Proposal, out: &mut Vec<Output>) {
        let Proposal { ran, mut write, predecessor, mut effects } = proposal;
        let Some(executor) = self.execution.executors.get_mut(name) else { return };
        self.execution.proposed_rounds += 1;
        let number = self.execution.proposed_rounds;
        // A stand-in repeats its write, which must end at the deadline. A leader only waits for the outcome.
        let end_ms = |queued: &Queued| if name.term.is_some() { queued.awaited_until_ms() } else { queued.deadline_ms };
        let deadline_ms = ran.iter().map(|(queued, _)| end_ms(queued)).max().unwrap_or_default();
        write.receipts.link = (predecessor.is_some() || effects.is_some()).then_some(Link { number, predecessor });
        effects.iter_mut().for_each(|effects| effects.number = number);
        executor.predecessor = effects;
        executor.proposed = Some((now.mono_ms, ran.len()));
        executor.commits.push(Commit {
            number,
            began_ms: now.mono_ms,
            ran,
            ids: write.receipts.list.iter().map(|receipt| receipt.id).collect(),
            is_below_bound: write.is_below_bound,
            deletions: std::mem::take(&mut write.deletions),
        });
        if let Err(error) = self.commit(now, name, (number, deadline_ms), write, out) {
            self.round_committed(now, (name, number), Err(error), out);
        }
    }

    /// Returns the error of a write that needs a format. Clients repeat it if the format may come.
    pub(super) fn lack_of(&self, format: u16, why: &str) -> Error {
        let may_come = self.cluster_format() < format && !self.is_format_held_back(format);
        if may_come { Error::NotReady(why.to_owned()) } else { Error::invalid(why) }
    }

    fn commit(
        &mut self,
        now: Tick,
        name: &ExecutorName,
        (number, deadline_ms): (u64, u64),
        mut round: RoundWrite,
        out: &mut Vec<Output>,
    ) -> Result<(), Error> {
        let (write, RoundWrite { receipts, has_scanned, stamp_ms, .. }) = (round.take_write()?, round);
        let command = Command { bucket: name.bucket.clone(), id: None, write };
        let group = command.group(self.config.groups);
        command.validate()?;
        // This error makes the tasks run again one by one, so that only the one with that size fails.
        if !self.is_readable_by_all(&command) {
            match command.format() {
                FORMAT_WITH_KEYSPACES => return Err(self.lack_of(FORMAT_WITH_KEYSPACES, VALUE_TOO_LARGE)),
                FORMAT_WITH_BOUNDS => return Err(self.lack_of(FORMAT_WITH_BOUNDS, WRITE_TOO_LARGE)),
                _ => {}
            }
        }
        if name.term.is_none() {
            if has_scanned {
                // If the format was raised while the round ran, the next attempt goes to the leader.
                let is_outdated = self.has_executors() && !self.execution.calls.has_own_task(&name.bucket);
                return Err(if is_outdated { Error::NoLeader } else { self.lack_of(FORMAT_WITH_TASKS, NO_FENCE) });
            }
            self.execution.calls.push(
                Requester::Executor(name.clone(), number),
                group,
                deadline_ms,
                Work::Write(command),
            );
            return Ok(());
        }
        if command.format() == FORMAT_WITH_COLLECTIONS && !self.is_readable_by_all(&command) {
            return Err(
                self.lack_of(FORMAT_WITH_COLLECTIONS, "there are no collections until all members are upgraded")
            );
        }
        self.propose_round(
            now,
            (Purpose::Commit(name.clone(), number), deadline_ms),
            (command, receipts),
            stamp_ms,
            out,
        )
    }

    /// Proposes the write of a round at its leader, where no fence holds it.
    pub(super) fn propose_round(
        &mut self,
        now: Tick,
        (purpose, deadline_ms): (Purpose, u64),
        (command, receipts): (Command, Receipts),
        stamp_ms: Option<u64>,
        out: &mut Vec<Output>,
    ) -> Result<(), Error> {
        self.preflight(now, &command)?;
        let group = command.group(self.config.groups);
        let cost = Cost::of(&command);
        let mut write = Accepted { command, cost, receipts: Cow::Owned(receipts), waiter: Waiter::Nobody };
        let (replicas, mut turn) = self.replicas_and_turn(now, out);
        replicas.get_mut(&group).ok_or(Error::NoLeader)?.admit(&write, &mut turn)?;
        let id = self.request_for(purpose, deadline_ms, Stage::Here);
        write.waiter = Waiter::Local(id);
        self.with_replica(now, group, out, |replica, turn| replica.write_admitted(write, stamp_ms, turn));
        Ok(())
    }

    /// Takes the answer to the write of a round.
    pub(super) fn round_committed(
        &mut self,
        now: Tick,
        (name, number): (&ExecutorName, u64),
        answer: Result<Reply, Error>,
        out: &mut Vec<Output>,
    ) {
        use Error::{BucketNotFound, InvalidArgument, QuotaExceeded};
        let Some(executor) = self.execution.executors.get_mut(name) else { return };
        let commit = executor.commits.extract_if(.., |commit| commit.number == number).next();
        let Commit { mut ran, ids, began_ms, is_below_bound, deletions, .. } =
            commit.expect("each write has one answer");
        executor.commit_ms = now.mono_ms.saturating_sub(began_ms);
        let has_won = matches!(answer, Ok(Reply::Txn { succeeded: true, .. }));
        executor.predecessor.take_if(|predecessor| predecessor.number == number || !has_won);
        // The bucket may have filled up since the round's view, in which a task could not ask for its reserve.
        let refusals_max = if is_below_bound { REFUSALS_BELOW_BOUND_MAX } else { 1 };
        match answer {
            _ if has_won => {
                deletions.keep();
                executor.size.won();
                executor.look_ahead.won();
                executor.writing_rounds = executor.writing_rounds.wrapping_add(1);
                if name.term.is_none()
                    && executor.writing_rounds.is_multiple_of(Knob::RoundsBeforeRest.or(ROUNDS_BEFORE_REST))
                {
                    executor.rests_until_ms = now.mono_ms + REST_MS;
                }
                self.end_tasks(now, ran, out);
            }
            Ok(Reply::Txn { results, .. }) => {
                // A stand-in loses against other nodes, whatever its size.
                if name.term.is_some() {
                    executor.size.lost(ran.len());
                    executor.look_ahead.lost(ran.len(), LEAD_MS_MAX);
                }
                let id_of = |result: &OpResult| ids.get(result.affected as usize).copied();
                let used: Vec<WriteId> = results.iter().filter_map(id_of).collect();
                let refused =
                    ran.extract_if(.., |(queued, _)| queued.id.is_some_and(|id| used.contains(&id))).collect();
                executor.run_again_behind_fence(ran);
                self.fail_tasks(now, refused, &Error::SessionExpired, out);
            }
            Err(
                BucketNotFound(_) | InvalidArgument(_) | Error::NotReady(_) | Error::Refused(_) | Error::Importing(_),
            ) if ran.len() > 1 => {
                executor.run_again(ran, true);
            }
            Err(QuotaExceeded(_)) if ran.iter().any(|(queued, _)| queued.refusals < refusals_max) => {
                executor.run_again(ran, true);
            }
            answer => self.fail_tasks(now, ran, &answer.err().unwrap_or(Error::OutcomeUnknown), out),
        }
    }
}
