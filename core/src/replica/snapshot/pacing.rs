//! Which snapshots a shard sends at the same time, and how fast.
//!
//! Each peer receives one snapshot at a time: several at once would each take longer, and the log
//! after them would grow. The first few megabytes of a second one may go beside it, so that small
//! snapshots do not wait for a large one. The rate is limited, so that clients hardly notice the
//! load.

use std::collections::{BTreeMap, VecDeque};

use drey_types::{GroupId, NodeId};

use crate::copies::CopyOutputs;
use crate::replica::snapshot::spool::UnwrittenBlocks;

/// How much unused time may be made up for, in microseconds. Turns come a little later than
/// requested.
const BURST_US: u64 = 20_000;

/// The maximum number of snapshots that a peer receives at the same time.
///
/// With many at once, the receiver's store would write to many key ranges in turn. Its tables would
/// overlap, and be compacted again and again.
const PER_PEER_MAX: usize = 2;
/// How many bytes of the second one are sent while the first one is under way.
pub(super) const BESIDE_BYTES_MAX: u64 = 4 << 20;

/// The snapshots that the groups of a shard send.
#[derive(Default)]
pub(crate) struct Transfers {
    /// The groups whose snapshots each peer receives, in the order in which they started.
    to: BTreeMap<NodeId, Vec<GroupId>>,
    /// The groups whose snapshots each peer needs, and the time of the last request, in ms.
    wanted: BTreeMap<(NodeId, GroupId), u64>,
    /// When the last transfer of each group to each peer ended, in ms.
    ended: BTreeMap<(NodeId, GroupId), u64>,
    /// The transfers that wait to read a chunk, in order.
    waiting: VecDeque<(NodeId, GroupId)>,
    /// When the next chunk may be read, in microseconds.
    due_us: u64,
    /// The number of other shards that share the rate.
    other_senders: u32,
    pub unwritten: UnwrittenBlocks,
    pub outputs: CopyOutputs,
}

impl Transfers {
    /// Sets the number of shards that share the rate, including this one.
    pub(crate) fn share_rate(&mut self, senders: u32) {
        self.other_senders = senders.saturating_sub(1);
    }

    /// Returns whether no snapshot is being sent.
    pub(crate) fn is_idle(&self) -> bool {
        self.to.values().all(Vec::is_empty) && self.waiting.is_empty()
    }

    /// Requests to send a group's snapshot to a peer. Returns whether the transfer may start.
    ///
    /// The group whose last transfer to this peer is the oldest comes first. Groups repeat their
    /// request within `wait_ms`.
    pub(crate) fn begin(&mut self, peer: NodeId, group: GroupId, now_ms: u64, wait_ms: u64) -> bool {
        self.wanted.insert((peer, group), now_ms);
        self.wanted.retain(|_, asked_ms| *asked_ms + wait_ms > now_ms);
        let ended = |group| self.ended.get(&(peer, group)).copied();
        let waits = ended(group).is_some_and(|ended_ms| now_ms < ended_ms + wait_ms);
        let of_peer = (peer, GroupId(0))..=(peer, GroupId(u32::MAX));
        let comes_later = self.wanted.range(of_peer).any(|(&(_, other), _)| ended(other) < ended(group));
        let to = self.to.entry(peer).or_default();
        let begins = to.len() < PER_PEER_MAX && !waits && !comes_later && !to.contains(&group);
        if begins {
            to.push(group);
            self.wanted.remove(&(peer, group));
        }
        begins
    }

    /// Returns whether a transfer may continue, of which the peer has received this many `bytes`.
    pub(crate) fn may_continue(&mut self, peer: NodeId, group: GroupId, bytes: u64) -> bool {
        let may_continue = bytes < BESIDE_BYTES_MAX || self.to.get(&peer).and_then(|to| to.first()) == Some(&group);
        if !may_continue {
            self.stop_waiting(peer, group);
        }
        may_continue
    }

    /// A transfer no longer waits to read a chunk.
    pub(crate) fn stop_waiting(&mut self, peer: NodeId, group: GroupId) {
        self.waiting.retain(|waiting| *waiting != (peer, group));
    }

    /// A group's transfer to a peer has ended.
    pub(crate) fn end(&mut self, peer: NodeId, group: GroupId, now_ms: u64) {
        self.stop_waiting(peer, group);
        let Some(to) = self.to.get_mut(&peer) else { return };
        if let Some(at) = to.iter().position(|sent| *sent == group) {
            to.remove(at);
            self.ended.insert((peer, group), now_ms);
        }
    }

    /// Requests to read a chunk of `bytes`, with a limit of `bytes_per_second` (0: none). Earlier
    /// requests come first. If the chunk has to wait, returns the time of the next try, in ms.
    pub(crate) fn take(
        &mut self,
        (peer, group): (NodeId, GroupId),
        bytes: usize,
        bytes_per_second: u64,
        now_ms: u64,
    ) -> Result<(), u64> {
        if bytes_per_second == 0 {
            // It may be waiting because of a former limit.
            self.stop_waiting(peer, group);
            return Ok(());
        }
        let now_us = now_ms * 1000;
        let is_next = self.waiting.front().is_none_or(|first| *first == (peer, group));
        if self.due_us > now_us || !is_next {
            if !self.waiting.contains(&(peer, group)) {
                self.waiting.push_back((peer, group));
            }
            return Err(self.due_us.div_ceil(1000).max(now_ms + 1));
        }
        self.waiting.pop_front();
        self.due_us = self.due_us.max(now_us.saturating_sub(BURST_US)) + self.cost_us(bytes, bytes_per_second);
        Ok(())
    }

    /// Corrects the account for a chunk that has another size than was expected.
    pub(crate) fn correct(&mut self, expected: usize, bytes: usize, bytes_per_second: u64) {
        if bytes_per_second > 0 {
            self.due_us += self.cost_us(bytes, bytes_per_second);
            self.due_us = self.due_us.saturating_sub(self.cost_us(expected, bytes_per_second));
        }
    }

    fn cost_us(&self, bytes: usize, bytes_per_second: u64) -> u64 {
        (bytes as u64).saturating_mul(1_000_000 * (u64::from(self.other_senders) + 1)) / bytes_per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_send_to_a_peer_in_turns() {
        let (peer, other) = (NodeId(2), NodeId(3));
        let mut transfers = Transfers::default();
        assert!(transfers.begin(peer, GroupId(1), 1000, 200) && transfers.begin(peer, GroupId(2), 1000, 200));
        assert!(!transfers.begin(peer, GroupId(3), 1000, 200));
        assert!(transfers.begin(other, GroupId(3), 1000, 200), "peers do not wait for each other");
        assert!(
            transfers.may_continue(peer, GroupId(1), u64::MAX) && transfers.may_continue(other, GroupId(3), u64::MAX)
        );
        assert!(
            transfers.may_continue(peer, GroupId(2), 1000)
                && !transfers.may_continue(peer, GroupId(2), BESIDE_BYTES_MAX)
        );
        transfers.end(peer, GroupId(3), 1500);
        assert!(!transfers.begin(peer, GroupId(3), 1500, 200), "it had not started, so its end changes nothing");
        transfers.end(peer, GroupId(1), 2000);
        assert!(transfers.may_continue(peer, GroupId(2), BESIDE_BYTES_MAX), "it is the first now");
        assert!(!transfers.begin(peer, GroupId(1), 2100, 200), "other groups come first");
        assert!(transfers.begin(peer, GroupId(3), 2100, 200));
        transfers.end(peer, GroupId(3), 2200);
        assert!(transfers.begin(peer, GroupId(1), 2200, 200));
    }

    #[test]
    fn the_group_with_the_oldest_transfer_comes_first() {
        let peer = NodeId(2);
        let mut transfers = Transfers::default();
        let mut now_ms = 1000;
        let mut turns = Vec::new();
        // Five groups request a transfer again and again, in the order of their numbers.
        for _ in 0..40 {
            for group in (1..=5).map(GroupId) {
                if transfers.begin(peer, group, now_ms, 200) {
                    turns.push(group.0);
                    transfers.end(peer, group, now_ms);
                }
            }
            now_ms += 100;
        }
        for group in 1..=5 {
            let count = turns.iter().filter(|turn| **turn == group).count();
            assert!(count >= turns.len() / 6, "{group}: {turns:?}");
        }
    }

    /// The bytes that each peer gets within a second.
    fn bytes_per_second(transfers: &mut Transfers, peers: &[u64], from_ms: u64) -> Vec<usize> {
        let mut taken = vec![0; peers.len()];
        let mut now_ms = from_ms;
        while now_ms < from_ms + 1000 {
            let mut next_ms = u64::MAX;
            for (at, &peer) in peers.iter().enumerate() {
                match transfers.take((NodeId(peer), GroupId(1)), 1000, 100_000, now_ms) {
                    Ok(()) => taken[at] += 1000,
                    Err(at_ms) => next_ms = next_ms.min(at_ms),
                }
            }
            // Turns come late.
            now_ms = if next_ms == u64::MAX { now_ms } else { next_ms + 3 };
        }
        taken
    }

    #[test]
    fn the_rate_is_limited() {
        let mut transfers = Transfers::default();
        let taken = bytes_per_second(&mut transfers, &[2], 10_000)[0];
        assert!((99_000..=103_000).contains(&taken), "{taken}");
        // Long unused time is not made up for.
        let one = (NodeId(2), GroupId(1));
        let at_once = (0..).take_while(|_| transfers.take(one, 1000, 100_000, 80_000).is_ok()).count();
        assert_eq!(at_once, 3);
        assert_eq!(transfers.take(one, usize::MAX, 0, 80_000), Ok(()));
        transfers.correct(1000, 100_000, 100_000);
        assert!(transfers.take(one, 1000, 100_000, 80_900).is_err(), "the chunk was a hundred times as large");
        assert!(transfers.take(one, 1000, 100_000, 81_100).is_ok());
    }

    #[test]
    fn only_shards_that_send_share_the_rate() {
        let mut transfers = Transfers::default();
        transfers.share_rate(4);
        let taken = bytes_per_second(&mut transfers, &[2], 10_000)[0];
        assert!((25_000..=27_000).contains(&taken), "{taken}");
        transfers.share_rate(1);
        let taken = bytes_per_second(&mut transfers, &[2], 20_000)[0];
        assert!((99_000..=103_000).contains(&taken), "{taken}");
    }

    #[test]
    fn waiting_transfers_take_turns() {
        let mut transfers = Transfers::default();
        let taken = bytes_per_second(&mut transfers, &[2, 3, 4], 10_000);
        assert!(taken.iter().all(|taken| (30_000..=37_000).contains(taken)), "{taken:?}");
        // A transfer that stops waiting does not hold up the others.
        let (first, second) = ((NodeId(2), GroupId(1)), (NodeId(3), GroupId(1)));
        let mut transfers = Transfers::default();
        while transfers.take(first, 1000, 100_000, 1000).is_ok() {}
        assert!(transfers.take(second, 1000, 100_000, 2000).is_err(), "the first one is next");
        transfers.stop_waiting(first.0, first.1);
        assert!(transfers.take(second, 1000, 100_000, 2000).is_ok());
    }
}
