//! The steps that keep a group's clock in sync: a new leader asks the other members for their clock
//! reports before it stamps entries, and then tells them its clock. It also proposes a stamp of its
//! own when keys expire or wall clocks were set, and no write moves the clock.
//!
//! See [`group_clock`](crate::replica::group_clock) for the rules.

use drey_machine::entry::{EntryBuilder, Stamp, format_of, stamp_of};
use drey_types::format::{FORMAT_OLDEST, FORMAT_WITH_BOUNDS};
use drey_types::limits::CLOCK_JUMP_MS_MAX;
use drey_types::placement::{SYSTEM_GROUP, shard_of};
use drey_types::{LogIndex, NodeId, Term, Tick};

use crate::clock_report::ClockReport;
use crate::log::LogEntry;
use crate::output::{Event, Output};
use crate::replica::group_clock::{PATIENCE_TICKS, SURVEY_WANTED, is_wall_change};
use crate::replica::{Replica, Turn};
use crate::wire::envelope::Body;

/// A stamp that is so late may never come: see [`Replica::is_stamp_overdue`].
const OVERDUE_MS: u64 = 1_000;

/// The last entries with a stamp that this leader has proposed.
#[derive(Clone, Copy, Default)]
pub(super) struct ProposedStamps {
    /// The last entry with a stamp.
    last: LogIndex,
    /// The last entry that has nothing but a stamp.
    last_bare: LogIndex,
    /// The clock of the last stamp.
    clock_ms: u64,
}

impl ProposedStamps {
    /// Returns the payload of the next entry. Its stamp is not below the last one, so that the state after an entry
    /// has the stamp of that entry. A backup forks if the state and the log name different times for one index.
    pub(super) fn payload(&mut self, header: EntryHeader, commands: EntryBuilder) -> Vec<u8> {
        self.clock_ms = self.clock_ms.max(header.stamp.clock_ms);
        let stamp = Stamp { clock_ms: self.clock_ms, ..header.stamp };
        let entry = commands.in_cluster_of(header.format);
        let entry = if header.is_fenced { entry.fenced() } else { entry };
        if header.ends_outage { entry.ending_outage() } else { entry }.finish(header.epoch, stamp)
    }

    /// Notes an entry with commands.
    pub(super) fn proposed(&mut self, index: LogIndex) {
        self.last = index;
    }

    /// Notes an entry without commands.
    pub(super) fn proposed_bare(&mut self, index: LogIndex) {
        (self.last_bare, self.last) = (index, index);
    }
}

/// What a leader adds to the commands of an entry.
#[derive(Clone, Copy)]
pub(super) struct EntryHeader {
    epoch: u64,
    stamp: Stamp,
    format: u16,
    ends_outage: bool,
    is_fenced: bool,
}

impl EntryHeader {
    /// Returns this header with an earlier time, if there is one.
    pub(super) fn not_after(self, clock_ms: Option<u64>) -> EntryHeader {
        let clock_ms = clock_ms.map_or(self.stamp.clock_ms, |clock_ms| clock_ms.min(self.stamp.clock_ms));
        EntryHeader { stamp: Stamp { clock_ms, ..self.stamp }, ..self }
    }
}

/// Returns the highest format of these entries. The cluster has reached it.
pub(super) fn highest_format(entries: &[LogEntry]) -> u16 {
    entries.iter().filter(|entry| entry.is_normal()).map(|entry| format_of(&entry.data)).max().unwrap_or_default()
}

/// Returns the last stamp in these entries, and its term.
pub(super) fn last_stamp(entries: &[LogEntry]) -> Option<(Term, Stamp)> {
    entries.iter().rev().find_map(|entry| stamp_of(&entry.data).map(|stamp| (entry.term, stamp)))
}

impl Replica {
    /// As a leader: returns the lower median of the voters' wall clocks, if the group's clock has started.
    pub(crate) fn agreed_wall_ms(&self, now: Tick) -> Option<u64> {
        let clock_ms = Some(self.clock.estimate_ms(now)).filter(|clock_ms| *clock_ms > 0)?;
        Some(clock_ms.saturating_add_signed(self.clock.least_walls_ahead_ms()?))
    }

    /// Requests the clock reports that this replica needs. As soon as a new leader has those of a
    /// quorum, it starts to stamp entries, and tells all members its clock.
    pub(super) fn settle_clock(&mut self, turn: &mut Turn) {
        if self.knows_clock() {
            return;
        }
        let (own, now, round) = (turn.config.node, turn.now, self.raft.term());
        let voters = self.raft.voters();
        let peers: Vec<NodeId> = voters.iter().copied().filter(|&voter| voter != own).collect();
        // A follower needs the clock of its leader only.
        let leader = self.raft.leader().filter(|&leader| leader != own);
        let to_ask = leader.map_or_else(|| peers.clone(), |leader| vec![leader]);
        for peer in self.clock.ask(&to_ask, now, turn.config.timing.tick_ms) {
            self.send(peer, Body::ClockRequest { round }, turn);
        }
        self.clock.take(own, round, self.clock.report(now), now);
        let patience_ms = PATIENCE_TICKS * turn.config.timing.tick_ms;
        let settled = self.clock.settle(now, &voters, patience_ms, |reported| self.raft.is_quorum(reported));
        let Some(settled) = settled else { return };
        for peer in peers.into_iter().chain(self.raft.learners()) {
            self.send_clock_report(peer, round, turn);
        }
        if settled.is_jump() {
            let event = Event::ClockJumped { group: self.group, from_ms: settled.from_ms, to_ms: settled.to_ms };
            turn.out.push(Output::Report(event));
        }
    }

    /// Keeps the leader's knowledge of the voters' wall clocks up to date.
    pub(super) fn survey_wall_clocks(&mut self, turn: &mut Turn) {
        let (own, now, timing) = (self.node, turn.now, &turn.config.timing);
        self.clock.see_wall(now);
        if self.clock.is_surveying(now) {
            let voters = self.raft.voters();
            let begun = self.clock.survey(own, now, &voters, timing, |answered| self.raft.is_quorum(answered));
            let Some(round) = begun else { return };
            for peer in voters.into_iter().filter(|&voter| voter != own) {
                self.send(peer, Body::ClockRequest { round }, turn);
            }
        } else if let Some(leader) = self.raft.leader().filter(|&leader| leader != own)
            && self.clock.asks_for_survey(now, timing.election_ms())
            && self.raft.voters().contains(&own)
        {
            self.send_clock_report(leader, SURVEY_WANTED, turn);
        }
    }

    /// Returns whether a key expired long ago, but is still in the store because no stamp has moved
    /// the clock. The leader's next stamp will remove it.
    ///
    /// A read that meets such a key [waits for that stamp](drey_machine::expiry::due_reads) anyway. Once
    /// it is overdue, all linearizable reads do, also those that only describe buckets.
    pub(super) fn is_stamp_overdue(&self, now: Tick) -> bool {
        let applied = self.store.clock();
        // While the last stamp has left work behind, the next expiry is not known.
        let due_ms = applied.next_due_ms.map(|due_ms| due_ms.max(applied.stamp.clock_ms));
        due_ms.is_some_and(|due_ms| self.clock.estimate_ms(now) >= due_ms.saturating_add(OVERDUE_MS))
    }

    /// Returns whether this replica knows the clock as well as its leader, so that it can tell how
    /// much of a time to live is left.
    pub(super) fn knows_clock(&self) -> bool {
        self.clock.is_known(self.raft.leader().map(|_| self.raft.term()))
    }

    /// Answers a peer's request for a clock report.
    pub(crate) fn answer_clock_request(&mut self, from: NodeId, round: Term, turn: &mut Turn) {
        // The request of a new leader arrives before its first append.
        let elected = self.log.hard_state().vote.filter(|_| round == self.raft.term());
        if self.raft.leader().or(elected) == Some(from) {
            self.clock.was_surveyed();
        }
        self.send_clock_report(from, round, turn);
    }

    /// Sends a clock report to a peer that asked for it, or that needs it anyway.
    fn send_clock_report(&self, peer: NodeId, round: Term, turn: &mut Turn) {
        self.send(peer, Body::ClockReport { round, told: self.clock.report(turn.now) }, turn);
    }

    /// Takes a peer's clock report. It cannot know the clock of leaders after its own term, so a
    /// report from a later term than this replica's is wrong, or too early. In the second case,
    /// this replica asks again.
    pub(crate) fn receive_clock_report(&mut self, from: NodeId, round: Term, report: ClockReport, now: Tick) {
        let newest = report.logged.term.max(report.counted.unwrap_or_default().term);
        if newest > self.raft.term() {
            return;
        }
        self.clock.take(from, round, report, now);
    }

    /// Returns the header of an entry that is proposed now. `None` if this replica must not propose.
    pub(super) fn entry_header(&self, turn: &Turn) -> Option<EntryHeader> {
        let stamp = self.clock.stamp(turn.now)?;
        // After a start, the system group may know the format later than this one has a leader.
        let format = turn.cluster_format.max(self.proposals.logged_format).min(turn.config.format);
        let ends_outage = self.clock.ends_outage(stamp, turn.now, &turn.config.timing);
        Some(EntryHeader { epoch: turn.config.epoch, stamp, format, ends_outage, is_fenced: self.is_fenced })
    }

    /// Notes the stamps and formats of new entries at the end of the log.
    pub(super) fn see_stamps(&mut self, entries: &[LogEntry], now: Tick) {
        self.proposals.logged_format = self.proposals.logged_format.max(highest_format(entries));
        if let Some((term, stamp)) = last_stamp(entries) {
            self.clock.saw(term, stamp, now);
        }
    }

    /// Proposes an entry with nothing but a stamp if a key has expired and no write moves the
    /// clock; and again while the last one left expired keys behind.
    ///
    /// The clock of an idle group moves now and then, too: a restarted replica does not believe a
    /// leader whose clock is far ahead of the last stamp. And it moves at once if wall clocks were
    /// set: a restart of all members would take that for time that has passed.
    ///
    /// If anything can expire, it also moves as soon as the group serves again. Leases get more time
    /// from that stamp on.
    pub(super) fn stamp_when_due(&mut self, turn: &Turn) {
        let term = self.raft.term();
        self.clock.see_leader(self.raft.leader().map(|_| term), turn.now, &turn.config.timing);
        let Some(header @ EntryHeader { stamp, .. }) = self.entry_header(turn) else { return };
        let has_bounds = header.format >= FORMAT_WITH_BOUNDS;
        // At a start, most shards learn the cluster's format from another one.
        let is_new = |since_ms: u64| turn.now.mono_ms < since_ms + turn.config.timing.election_ms();
        let may_learn =
            header.format <= FORMAT_OLDEST && shard_of(SYSTEM_GROUP, turn.config.shards) != turn.config.shard;
        if header.ends_outage && may_learn && self.led_since_ms().is_some_and(is_new) {
            return;
        }
        let clock = self.store.clock();
        let resumes =
            has_bounds && clock.next_due_ms.is_some() && (header.ends_outage || !self.clock.is_stamped_in(term));
        let stamped_ms = clock.stamp.clock_ms;
        let is_outdated = is_wall_change(clock.stamp.walls_ahead_ms, stamp.walls_ahead_ms);
        let lasts_ms = if is_outdated { 1 } else { CLOCK_JUMP_MS_MAX / 2 };
        let old_ms = (stamped_ms > 0).then_some(stamped_ms + lasts_ms);
        let Some(due_ms) = clock.next_due_ms.into_iter().chain(old_ms).min() else { return };
        let applied = self.applied_index();
        let has_leftovers = due_ms <= stamped_ms;
        let is_under_way = self.stamps.last_bare > applied || (self.stamps.last > applied && !has_leftovers);
        if (due_ms > stamp.clock_ms && !resumes) || is_under_way || self.is_clock_held() {
            return;
        }
        // If Raft refuses the entry, the next turn tries again.
        if let Ok((_, index)) = self.raft.propose(self.stamps.payload(header, EntryBuilder::new())) {
            self.stamps.proposed_bare(index);
        }
    }

    /// Starts the clock of a new leader.
    pub(super) fn lead_clock(&mut self, term: Term, now: Tick) {
        self.clock.lead(term, now);
        // Proposals of an earlier leadership may be lost.
        self.stamps = ProposedStamps::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_with_an_earlier_time_gets_no_lower_stamp_than_its_predecessor() {
        let stamp = Stamp { clock_ms: 5_000, ..Stamp::default() };
        let header = EntryHeader { epoch: 0, stamp, format: FORMAT_WITH_BOUNDS, ends_outage: false, is_fenced: false };
        let mut stamps = ProposedStamps::default();
        let clocks_ms = [Some(4_000), None, Some(4_500)].map(|own_ms| {
            let payload = stamps.payload(header.not_after(own_ms), EntryBuilder::new());
            stamp_of(&payload).expect("it has a stamp").clock_ms
        });
        assert_eq!(clocks_ms, [4_000, 5_000, 5_000]);
    }
}
