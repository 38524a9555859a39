//! How a leader brings members up to date whose next entries its log has dropped: it keeps these
//! entries in its [`Spool`], and sends them from there.
//!
//! The spool keeps the entries after each snapshot under way, and those of each member that was
//! taking entries when the log overtook it. It is given up before it endangers the node: when disk
//! space is short, when its disk fails or lags, and when its members make no progress or fall
//! further and further behind. These members then need a new snapshot.

use std::collections::BTreeMap;

use drey_types::disk_space::DiskSpace;
use drey_types::{LogIndex, NodeId, Ticket};

use crate::copies::{CopyProblem, RestartReason, SpoolBlock, SpoolJob};
use crate::raft::Position;
use crate::replica::snapshot::progress::Pace;
use crate::replica::snapshot::spool::Spool;
use crate::replica::{Replica, Turn};

/// The most blocks that are on their way to one member.
const BLOCKS_IN_FLIGHT_MAX: usize = 8;
/// The most bytes of a shard that may wait for the spool's disk for longer than an election timeout.
const UNWRITTEN_BYTES_MAX: u64 = 64 << 20;
/// The least space above the reserve that the spool leaves free.
const MARGIN_BYTES_MIN: u64 = 64 << 20;
/// How many segments of the log a member may lose, beyond doubling the backlog that it began with.
const LOST_SEGMENTS_MAX: u64 = 64;

/// A leader's spool, and the members that get entries from it.
#[derive(Default)]
pub(super) struct CatchUp {
    pub spool: Spool,
    pub members: BTreeMap<NodeId, LaggingMember>,
    /// The block that is being read.
    reading: Option<Ticket>,
}

/// A member that has its snapshot, or needed none, and has not reached the log yet.
pub(super) struct LaggingMember {
    /// It needs the entries after this one.
    pub has: LogIndex,
    /// When `has` last changed, in ms.
    progress_ms: u64,
    /// When it was last asked how far it is, in ms.
    asked_ms: u64,
    /// The most bytes that the spool keeps for it.
    spooled_bytes_max: u64,
    pub begun_ms: u64,
    pub snapshot_bytes: u64,
    pub pace: Pace,
}

impl CatchUp {
    pub(super) fn is_idle(&self) -> bool {
        self.spool.is_empty() && self.members.is_empty()
    }

    /// Begins to send a member the entries after `has`.
    pub(super) fn begin(&mut self, peer: NodeId, has: LogIndex, turn: &Turn) -> &mut LaggingMember {
        let now_ms = turn.now.mono_ms;
        let member = LaggingMember {
            has,
            progress_ms: now_ms,
            asked_ms: now_ms,
            spooled_bytes_max: spooled_bytes_max(self.spool.bytes_after(has), turn),
            begun_ms: now_ms,
            snapshot_bytes: 0,
            pace: Pace::default(),
        };
        self.members.insert(peer, member);
        self.members.get_mut(&peer).expect("it was just inserted")
    }
}

fn spooled_bytes_max(first_bytes: u64, turn: &Turn) -> u64 {
    2 * first_bytes + LOST_SEGMENTS_MAX * turn.config.log.segment_bytes
}

/// Returns why the spool takes no entries now, if it does not.
pub(super) fn why_no_spool(turn: &Turn) -> Option<RestartReason> {
    if !turn.transfers.outputs.has_spool {
        return Some(RestartReason::NoSpool);
    }
    let is_late = |since_ms| turn.now.mono_ms >= since_ms + turn.config.timing.election_ms();
    let unwritten = &turn.transfers.unwritten;
    if unwritten.bytes() > UNWRITTEN_BYTES_MAX && unwritten.since_ms().is_some_and(is_late) {
        return Some(RestartReason::SpoolFailed("the disk is too slow".to_owned()));
    }
    (!has_room_for_spool(turn.disk_spaces.own().0)).then_some(RestartReason::DiskSpace)
}

/// A spool gives way at twice the reserve, so that it is never the reason for refusing a write.
fn has_room_for_spool(space: DiskSpace) -> bool {
    let DiskSpace { free_bytes, reserve_bytes } = space;
    let is_measured = space != DiskSpace::default();
    !is_measured || free_bytes >= reserve_bytes.saturating_add(reserve_bytes.max(MARGIN_BYTES_MIN))
}

impl Replica {
    /// Drops the entries up to `index` from the log. Those that other members still need go to the
    /// spool.
    pub(crate) fn truncate_log(&mut self, index: LogIndex, turn: &mut Turn) {
        let refusal = why_no_spool(turn);
        if refusal.is_none() {
            self.spool_up_to(index, turn);
        }
        self.raft.truncate(index);
        if let Some(reason) = refusal {
            self.give_up_spool(&reason, turn);
        }
    }

    fn spool_up_to(&mut self, index: LogIndex, turn: &mut Turn) {
        let truncated = self.raft.truncated().0;
        let start = self.first_index_for_copies();
        for peer in self.raft.active_peers() {
            let is_known = self.snapshots.catch_up.members.contains_key(&peer);
            if let Some(Position { has, .. }) = self.raft.position_of(peer)
                && (start..index).contains(&has)
                && !is_known
                && turn.peers_up.contains(&peer)
                && !self.snapshots.sending.is_needed_by(peer)
            {
                self.snapshots.catch_up.begin(peer, has, turn);
            }
        }
        let needed = self.needed_by_copies().unwrap_or(index);
        let spool = &mut self.snapshots.catch_up.spool;
        spool.release(needed, turn);
        let after = needed.max(truncated);
        if after < index {
            let entries = self.raft.entries(LogIndex(after.0 + 1), index);
            spool.add(self.group, (after, self.raft.term_at(after)), &entries, turn);
        }
    }

    /// The index after which the spool and the log have all entries.
    pub(super) fn first_index_for_copies(&self) -> LogIndex {
        self.snapshots.catch_up.spool.start().unwrap_or(self.raft.truncated().0)
    }

    /// The index after which a copy needs the entries.
    fn needed_by_copies(&self) -> Option<LogIndex> {
        let members = self.snapshots.catch_up.members.values().map(|member| member.has);
        members.chain(self.snapshots.sending.indexes()).chain(self.snapshots.standby.indexes()).min()
    }

    /// Returns whether a member needs no snapshot, although Raft has missed its next entry.
    pub(super) fn is_served_by_spool(&self, peer: NodeId) -> bool {
        let is_lagging = self.snapshots.catch_up.members.contains_key(&peer);
        self.raft.position_of(peer).is_some_and(|position| is_lagging || position.sent >= self.raft.truncated().0)
    }

    /// Follows the members that catch up, deletes what they have, and reads what they need next.
    pub(in crate::replica) fn continue_catching_up(&mut self, turn: &mut Turn) {
        if !self.snapshots.standby.is_idle() {
            self.forget_stale_copies(turn);
        }
        if self.snapshots.catch_up.is_idle() {
            return;
        }
        if let Some(reason) = why_no_spool(turn) {
            self.give_up_spool(&reason, turn);
        }
        for peer in self.snapshots.catch_up.members.keys().copied().collect::<Vec<_>>() {
            match self.follow_member(peer, turn) {
                Ok(Some(position)) => self.serve_member(peer, position, turn),
                Ok(None) => drop(self.snapshots.catch_up.members.remove(&peer)),
                Err(reason) => self.abandon_member(peer, reason, turn),
            }
        }
        let needed = self.needed_by_copies().unwrap_or(LogIndex(u64::MAX));
        self.snapshots.catch_up.spool.release(needed, turn);
    }

    /// Returns the position of a member if it still catches up, or why it must begin again.
    fn follow_member(&mut self, peer: NodeId, turn: &Turn) -> Result<Option<Position>, RestartReason> {
        let truncated = self.raft.truncated().0;
        let is_installing = self.snapshots.sending.to(peer).is_some();
        let CatchUp { spool, members, .. } = &mut self.snapshots.catch_up;
        let Some((member, position)) = members.get_mut(&peer).zip(self.raft.position_of(peer)) else { return Ok(None) };
        if position.has >= truncated && !is_installing {
            return Ok(None);
        }
        if position.has < spool.start().unwrap_or(truncated) {
            return Err(RestartReason::Refused);
        }
        if position.has != member.has || is_installing {
            member.has = position.has;
            member.progress_ms = turn.now.mono_ms;
        }
        let spooled_bytes = spool.bytes_after(member.has);
        if is_installing {
            member.spooled_bytes_max = spooled_bytes_max(spooled_bytes, turn);
        }
        if turn.now.mono_ms > member.progress_ms + turn.config.timing.snapshot_resume_timeout_ms {
            return Err(RestartReason::NoProgress);
        }
        if spooled_bytes > member.spooled_bytes_max { Err(RestartReason::TooSlow) } else { Ok(Some(position)) }
    }

    /// Reads the next block for a member, unless enough is on its way.
    fn serve_member(&mut self, peer: NodeId, position: Position, turn: &mut Turn) {
        let CatchUp { spool, members, reading } = &mut self.snapshots.catch_up;
        let Some((member, block)) = members.get_mut(&peer).zip(spool.block_after(position.sent)) else { return };
        let in_flight = spool.blocks_between(position.has, position.sent);
        if in_flight < BLOCKS_IN_FLIGHT_MAX {
            if !position.is_paused && reading.is_none() && block.is_written && turn.peers_up.contains(&peer) {
                *reading = Some(block.ticket);
                turn.transfers.outputs.jobs.push(SpoolJob::Read(block.ticket));
            }
        } else if turn.now.mono_ms >= member.progress_ms.max(member.asked_ms) + turn.config.timing.tick_ms {
            // The member may have dropped these blocks. Then it rejects an append after them.
            member.asked_ms = turn.now.mono_ms;
            self.raft.send_truncated(peer, block.after, &[]);
        }
    }

    /// A block is written. Returns whether this replica needs it.
    pub(crate) fn spool_written(&mut self, ticket: Ticket) -> bool {
        self.snapshots.catch_up.spool.written(ticket)
    }

    /// A block is read: sends it to the members that continue in it.
    pub(crate) fn spool_read(&mut self, ticket: Ticket, read: &SpoolBlock) {
        let CatchUp { spool, members, reading } = &mut self.snapshots.catch_up;
        let Some(block) = reading.take_if(|reading| *reading == ticket).and_then(|ticket| spool.block(ticket)) else {
            return;
        };
        let entries = read.entries();
        assert_eq!(entries[0].index.0, block.after.0.0 + 1, "the spool returns the block that was written");
        for &peer in members.keys() {
            let Some(Position { sent, is_paused: false, .. }) = self.raft.position_of(peer) else { continue };
            if spool.block_after(sent).is_some_and(|next| next.ticket == ticket) {
                let (had, lacking) = entries.split_at((sent.0 - block.after.0.0) as usize);
                let after = had.last().map_or(block.after, |entry| (entry.index, entry.term));
                self.raft.send_truncated(peer, after, lacking);
            }
        }
    }

    /// A block cannot be written or read.
    pub(crate) fn spool_failed(&mut self, ticket: Ticket, why: &str, turn: &mut Turn) {
        self.snapshots.catch_up.reading.take_if(|reading| *reading == ticket);
        if self.snapshots.catch_up.spool.block(ticket).is_some() {
            self.give_up_spool(&RestartReason::SpoolFailed(why.to_owned()), turn);
        }
    }

    /// Deletes the spool, and ends the copies that need entries which the log no longer has.
    fn give_up_spool(&mut self, reason: &RestartReason, turn: &mut Turn) {
        let truncated = self.raft.truncated().0;
        self.snapshots.catch_up.spool.release(LogIndex(u64::MAX), turn);
        self.forget_stale_copies(turn);
        let members = self.snapshots.catch_up.members.iter().filter(|(_, member)| member.has < truncated);
        for peer in members.map(|(&peer, _)| peer).collect::<Vec<_>>() {
            self.abandon_member(peer, reason.clone(), turn);
        }
        for peer in self.snapshots.sending.peers_with(|_, _, index| index < truncated) {
            self.abandon_snapshot(peer, reason.clone(), turn);
        }
    }

    fn abandon_member(&mut self, peer: NodeId, reason: RestartReason, turn: &mut Turn) {
        self.snapshots.catch_up.members.remove(&peer);
        if self.snapshots.sending.to(peer).is_some() {
            return self.abandon_snapshot(peer, reason, turn);
        }
        turn.transfers.outputs.warn(self.group, peer, CopyProblem::BeginsAgain(reason));
    }
}
