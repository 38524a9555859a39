//! Time in a shard: ticks, the tasks that follow them, and turns between ticks.

use drey_types::Tick;
use drey_types::error::Error;

use crate::output::Output;
use crate::raft::highest_term;
use crate::replica::proposals::Waiter;
use crate::shard::Shard;
use crate::shard::requests::Stage;

const NEEDS_NEWER_FORMAT: &str = "this needs a newer data format, which the cluster uses once all members are \
                                  reachable and can read it: `drey cluster` shows what is missing";

impl Shard {
    /// Lets a tick pass if it is time. Never more than one at once: a node that got no processor
    /// time must not take this for silence of its leader. Returns whether a tick has passed.
    pub(super) fn tick(&mut self, now: Tick) -> bool {
        let tick_ms = self.config.timing.tick_ms;
        let passed_ms = now.mono_ms.saturating_sub(self.last_tick_ms);
        if passed_ms < tick_ms {
            return false;
        }
        self.last_tick_ms = if passed_ms < 2 * tick_ms { self.last_tick_ms + tick_ms } else { now.mono_ms };
        self.tick_replicas(now);
        self.requests.tick();
        self.refuse_cut_off();
        self.read_unanswered(now);
        self.answer_late_requests(now);
        true
    }

    fn tick_replicas(&mut self, now: Tick) {
        let timing = &self.config.timing;
        let is_stalled = self.log_disk.is_stalled(now, timing);
        let (earliest, highest) = (timing.earliest_term(now), highest_term(now));
        self.replicas.values_mut().for_each(|replica| replica.raft.see_time(earliest, highest));
        for replica in self.replicas.values_mut() {
            // A replica must not campaign during an installation, when its log and its state do not
            // match. While its disk is stalled, it would campaign in vain.
            if !replica.is_installing() && (!is_stalled || replica.raft.is_leader()) {
                replica.tick(timing);
            } else {
                replica.update_reachability(timing);
            }
            replica.measure_lag(timing);
        }
    }

    /// Answers the requests whose deadline has passed, or that have waited too long for a leader.
    fn answer_late_requests(&mut self, now: Tick) {
        let late = self.requests.late(now.mono_ms, self.config.timing.tick_ms);
        if !late.is_empty() {
            self.replicas.values_mut().for_each(|replica| replica.forget_reads(&late));
        }
        for id in late {
            if let Some(Stage::Watching { .. }) = self.requests.get(id).map(|pending| &pending.stage) {
                self.expire_watch(id, now.mono_ms);
                continue;
            }
            let error = match self.requests.get(id).map(|pending| &pending.stage) {
                Some(Stage::Leader { command, .. }) if !self.is_readable_by_all(command) => {
                    let why = NEEDS_NEWER_FORMAT.to_owned();
                    if self.is_format_held_back(command.format()) { Error::Refused(why) } else { Error::NotReady(why) }
                }
                Some(Stage::Leader { .. }) => Error::NoLeader,
                _ => Error::DeadlineExceeded,
            };
            self.answers.push((Waiter::Local(id), Err(error)));
        }
    }

    /// The tasks that follow a tick.
    pub(super) fn do_periodic_tasks(&mut self, now: Tick, out: &mut Vec<Output>) {
        self.for_each_replica(now, out, |replica, turn| replica.probe(turn));
        self.drop_wrong_members(now);
        self.reconcile(now, out);
        self.measure_standby_lag(now, out);
        self.remove_absent_member(now, out);
        self.raise_format(now, out);
        self.give_vote(now, out);
        self.balance_leaders(now);
        self.yield_stalled_leadership(now, out);
        self.manage_disk_space(now, out);
        self.scrub(now, out);
    }

    /// Requests a turn from the caller if a replica wants one before the next tick, and none is
    /// requested for an earlier time.
    pub(super) fn request_wake(&mut self, now: Tick, out: &mut Vec<Output>) {
        self.next_wake_ms.take_if(|at_ms| *at_ms <= now.mono_ms);
        if let Some(at_ms) = self.wake_ms.take()
            && self.next_wake_ms.is_none_or(|next_ms| at_ms < next_ms)
            && at_ms < self.last_tick_ms + self.config.timing.tick_ms
        {
            self.next_wake_ms = Some(at_ms);
            out.push(Output::Wake(at_ms.saturating_sub(now.mono_ms)));
        }
    }
}
