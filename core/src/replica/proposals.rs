//! The writes that a leader has accepted. Those of a turn become one entry of the log. Each write
//! is followed until it is applied, or its outcome is unknown.

use std::borrow::Cow;
use std::collections::VecDeque;

use drey_machine::entry::{COMMAND_HEADER_BYTES, ENTRY_HEADER_BYTES, EntryBuilder};
use drey_machine::pieces::PIECE_HEADER_BYTES;
use drey_machine::rounds::receipts::Receipts;
use drey_types::error::Error;
use drey_types::format::FORMAT_WITH_BOUNDS;
use drey_types::knobs::Knob;
use drey_types::limits::BATCH_BYTES_MAX;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::cost::Cost;
use drey_types::operation::{Command, Reply};
use drey_types::{GroupId, LogIndex, NodeId, RequestId, Term};

use crate::raft::ProposeError;
use crate::replica::clock_sync::EntryHeader;
use crate::replica::large_writes::LargeWrites;
use crate::replica::{Replica, Turn};

/// The size of a piece of a large write. A larger record would slow the store's reads of the keys before it.
const PIECE_BYTES: usize = 128 << 10;
/// The size of a group's large writes above which the leader accepts no further ones.
const LARGE_WRITES_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;

/// The requester of a write or read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiter {
    /// A request of this node.
    Local(RequestId),
    /// A peer that forwarded the request to this group, and its number for the request.
    Peer(GroupId, NodeId, u64),
    /// There is none: the leader itself decided on the write.
    Nobody,
}

/// An answer, and its recipient.
pub(crate) type Answer = (Waiter, Result<Reply, Error>);

/// The writes of one group that this node has accepted as leader.
#[derive(Default)]
pub(super) struct Proposals {
    /// The largest entry that the log can hold.
    entry_bytes_max: usize,
    /// The highest format of an entry that the log has had since the start.
    pub logged_format: u16,
    /// Entries to propose at the end of the turn. New writes go to the last one.
    gathered: VecDeque<GatheredEntry>,
    large: LargeWrites,
    /// Entries that wait for their commit.
    proposed: VecDeque<ProposedEntry>,
    /// Committed entries that wait until they are applied.
    applying: VecDeque<ProposedEntry>,
    /// After a transfer of the leadership: until when `proposed` wait for the next leader.
    handed_over_until_ms: Option<u64>,
}

#[derive(Default)]
struct GatheredEntry {
    entry: EntryBuilder,
    waiters: Vec<Waiter>,
    is_long: bool,
    /// The time at which its only write takes effect, if that is not the time of its proposal.
    stamp_ms: Option<u64>,
}

struct ProposedEntry {
    index: LogIndex,
    term: Term,
    waiters: Vec<Waiter>,
}

/// A write on its way into the log.
pub(crate) struct Accepted<'a> {
    pub command: Command,
    pub cost: Cost,
    pub receipts: Cow<'a, Receipts>,
    pub waiter: Waiter,
}

impl Accepted<'_> {
    pub(super) fn bytes_in_entry(&self) -> usize {
        COMMAND_HEADER_BYTES + self.cost.bytes + self.receipts.encoded_len()
    }
}

/// Returns whether a write may be proposed in pieces.
pub(super) fn can_be_split(command: &Command, cluster_format: u16) -> bool {
    cluster_format >= FORMAT_WITH_BOUNDS && !command.write.is_of_system_group()
}

impl Proposals {
    /// `entry_bytes_max` limits the size of an entry.
    pub(super) fn new(entry_bytes_max: usize, logged_format: u16) -> Proposals {
        Proposals { entry_bytes_max, logged_format, ..Proposals::default() }
    }

    /// Returns whether no requester waits for a write.
    pub(super) fn is_idle(&self) -> bool {
        self.gathered.iter().all(|gathered| gathered.waiters.is_empty())
            && self.large.is_idle()
            && self.proposed.is_empty()
            && self.applying.is_empty()
    }

    /// Returns whether an entry can hold the write.
    pub(super) fn fits(&self, write: &Accepted) -> bool {
        ENTRY_HEADER_BYTES + write.bytes_in_entry() <= self.entry_bytes_max
    }

    /// Returns whether a write would wait behind too many large ones.
    pub(super) fn has_no_room_for(&self, write: &Accepted) -> bool {
        self.large.bytes > LARGE_WRITES_BYTES_MAX && (self.large.holds_up(&write.command) || !self.fits(write))
    }

    /// Adds a write. With `stamp_ms`, its time has come since the last turn.
    pub(super) fn push(&mut self, write: Accepted, stamp_ms: Option<u64>, cluster_format: u16) {
        let bytes = write.bytes_in_entry();
        let is_large = bytes > Knob::PieceBytes.or(self.entry_bytes_max - ENTRY_HEADER_BYTES);
        let needs_pieces = is_large && can_be_split(&write.command, cluster_format);
        if needs_pieces || self.large.holds_up(&write.command) {
            return self.large.push(write, stamp_ms);
        }
        // With one expensive write in an entry, the entries of other groups can go between them.
        let is_long = write.cost.is_expensive();
        let has_room = |last: &GatheredEntry| {
            last.stamp_ms.is_none() && last.entry.len() + bytes <= self.entry_bytes_max && !(is_long && last.is_long)
        };
        let place = match stamp_ms {
            // Its entry precedes those with later stamps.
            Some(_) => self.gathered.partition_point(|other| other.stamp_ms.is_some() && other.stamp_ms <= stamp_ms),
            None => self.gathered.len() - usize::from(self.gathered.back().is_some_and(has_room)),
        };
        if stamp_ms.is_some() || place == self.gathered.len() {
            self.gathered.insert(place, GatheredEntry { stamp_ms, ..GatheredEntry::default() });
        }
        let gathered = &mut self.gathered[place];
        gathered.entry.push_with_receipts(&write.command, &write.receipts);
        gathered.is_long |= is_long;
        gathered.waiters.push(write.waiter);
    }

    /// The size of the entries that are not proposed yet.
    pub(super) fn gathered_bytes(&self) -> usize {
        self.gathered.iter().map(|gathered| gathered.entry.len()).sum()
    }

    /// Returns the requesters of an applied entry, in the order of its commands.
    pub(super) fn applied(&mut self, index: LogIndex) -> Vec<Waiter> {
        self.applying.pop_front_if(|first| first.index == index).map_or(Vec::new(), |entry| entry.waiters)
    }

    /// Answers the writes that are not committed, because this node is no longer the leader: those
    /// that were proposed may or may not survive. Committed writes are answered when they are
    /// applied.
    ///
    /// A transferee has all entries, and soon commits them. So after a transfer, proposed writes
    /// wait for that until `handed_over_until_ms`.
    pub(super) fn lose_leadership(&mut self, handed_over_until_ms: Option<u64>, answers: &mut Vec<Answer>) {
        let gathered = self.gathered.drain(..).flat_map(|gathered| gathered.waiters);
        answers.extend(gathered.chain(self.large.abandon()).map(|waiter| (waiter, Err(Error::NoLeader))));
        self.handed_over_until_ms = Some(handed_over_until_ms.unwrap_or(0));
        self.end_hand_over(0, answers);
    }

    /// Answers the writes that wait for the next leader, if their time has passed at `now_ms`.
    pub(super) fn end_hand_over(&mut self, now_ms: u64, answers: &mut Vec<Answer>) {
        if self.handed_over_until_ms.take_if(|until_ms| *until_ms <= now_ms).is_some() {
            let proposed = self.proposed.drain(..).flat_map(|proposed| proposed.waiters);
            let error = if is_on(Mutation::NoLeaderForProposed) { Error::NoLeader } else { Error::OutcomeUnknown };
            answers.extend(proposed.map(|waiter| (waiter, Err(error.clone()))));
        }
    }
}

impl Replica {
    /// Returns whether a requester waits for the entry that was committed at `index`. If another
    /// leader's entry took the place of one from here, the outcome of its writes is unknown.
    pub(super) fn committed(&mut self, index: LogIndex, term: Term, turn: &mut Turn) -> bool {
        while let Some(first) = self.proposals.proposed.pop_front_if(|first| first.index <= index) {
            let is_committed = (first.index, first.term) == (index, term);
            self.window.decided(&first.waiters, is_committed.then_some((index, turn.now.mono_ms)));
            if is_committed {
                self.proposals.applying.push_back(first);
                return true;
            }
            turn.answers.extend(first.waiters.into_iter().map(|waiter| (waiter, Err(Error::OutcomeUnknown))));
        }
        false
    }

    /// Returns the index up to which the log has all accepted writes of a bucket, once they are proposed.
    pub(crate) fn index_of_accepted_writes(&self, bucket: &BucketName) -> Option<LogIndex> {
        (self.proposals.gathered.is_empty() && !self.proposals.large.has(bucket)).then(|| self.raft.last_index())
    }

    /// Returns whether only the pieces of a large write may be proposed.
    pub(super) fn is_clock_held(&self) -> bool {
        self.proposals.large.stamp_ms().is_some()
    }

    /// Proposes the writes of this turn. They wait while the group's clock is not settled, because
    /// each entry needs a stamp.
    pub(super) fn propose(&mut self, turn: &mut Turn) {
        if self.proposals.gathered.is_empty() && self.proposals.large.is_idle() {
            return;
        }
        let Some(header) = self.entry_header(turn) else { return };
        // The writes that were held behind a large one come before the next large one.
        loop {
            if !self.is_clock_held() {
                self.propose_gathered(header, turn);
            }
            if !self.propose_pieces(header, turn) {
                break;
            }
        }
    }

    /// Returns whether the last piece of a write was proposed.
    fn propose_pieces(&mut self, header: EntryHeader, turn: &Turn) -> bool {
        let (applied, proposals) = (self.applied_index(), &mut self.proposals);
        let room = proposals.entry_bytes_max - ENTRY_HEADER_BYTES - PIECE_HEADER_BYTES;
        let piece_bytes = Knob::PieceBytes.or(PIECE_BYTES).min(room);
        while let Some(piece) = proposals.large.next_piece(piece_bytes, self.raft.committed(), applied) {
            let header = header.not_after(proposals.large.stamp_ms());
            let payload = self.stamps.payload(header, EntryBuilder::of_piece(&piece));
            // If Raft refuses it, a later turn tries again.
            let Ok((term, index)) = self.raft.propose(payload) else { break };
            self.stamps.proposed(index);
            if let Some((waiter, held)) = proposals.large.proposed(&piece, index) {
                proposals.proposed.push_back(ProposedEntry { index, term, waiters: vec![waiter] });
                held.into_iter().for_each(|write| proposals.push(write, None, turn.cluster_format));
                return true;
            }
        }
        false
    }

    fn propose_gathered(&mut self, header: EntryHeader, turn: &mut Turn) {
        for GatheredEntry { entry, waiters, is_long, stamp_ms } in self.proposals.gathered.drain(..) {
            let entry = if is_long { entry.long() } else { entry };
            let error = match self.raft.propose(self.stamps.payload(header.not_after(stamp_ms), entry)) {
                Ok((term, index)) => {
                    self.stamps.proposed(index);
                    self.proposals.proposed.push_back(ProposedEntry { index, term, waiters });
                    continue;
                }
                Err(ProposeError::NotLeader) => Error::NoLeader,
                Err(ProposeError::TooMuchUncommitted) => {
                    self.refused.uncommitted += 1;
                    Error::Overloaded("too many writes are waiting for a majority of the members".into())
                }
            };
            self.window.decided(&waiters, None);
            turn.answers.extend(waiters.into_iter().map(|waiter| (waiter, Err(error.clone()))));
        }
    }
}
