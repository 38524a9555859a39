//! A shard's part in [continuous backups](crate::shipping): it keeps the entries that are not shipped, and
//! gives them out.

use bytes::Bytes;
use drey_machine::apply::Committed;
use drey_machine::entry::stamp_of;
use drey_machine::entry::{Position, wall_time_ms};
use drey_types::{GroupId, LogIndex, Term, Tick};

use crate::log::LogEntry;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::shipping::Tail;

/// How many entries are taken from the log at a time.
const ENTRIES_PER_STEP: u64 = 256;
/// The most entries of a segment. The shard does nothing else while it collects them.
const ENTRIES_MAX: usize = 16_384;

impl Shard {
    /// Keeps the entries of each group after the index that `shipped` returns, within
    /// [`catch_up_bytes_max`](crate::config::LogLimits::catch_up_bytes_max). 0 keeps all that the log has.
    pub fn hold_for_backup(&mut self, shipped: impl Fn(GroupId) -> Option<LogIndex>) {
        self.retention.shipped = self.replicas.keys().filter_map(|&group| Some((group, shipped(group)?))).collect();
    }

    /// Returns the groups that this shard leads, with their terms, and the size of the entries that it holds for
    /// their backups.
    pub fn groups_to_ship(&self) -> Vec<(GroupId, Term, u64)> {
        let led = self.replicas.iter().filter(|(_, replica)| replica.leads_since().is_some());
        let with_backlog = |(group, replica): (&GroupId, &Replica)| {
            let shipped = self.retention.shipped.get(group);
            (*group, replica.raft.term(), shipped.map_or(0, |index| estimate_bytes(replica, *index)))
        };
        led.map(with_backlog).collect()
    }

    /// See [`Leader::tail`](crate::shipping::Leader::tail). Returns None unless this shard leads the group in `term`.
    pub fn tail(&self, group: GroupId, term: Term, after: Option<Position>, bytes_max: usize) -> Option<Tail> {
        self.replicas.get(&group).filter(|it| it.leads_since().is_some() && it.raft.term() == term)?;
        self.applied_tail(group, after, bytes_max)
    }

    /// As a leader: returns the wall time by the median of the voters' clocks, unless the group has had no write.
    pub fn agreed_wall_ms(&self, group: GroupId, now: Tick) -> Option<u64> {
        self.replicas.get(&group)?.agreed_wall_ms(now)
    }

    /// Like [`Shard::tail`], for any replica. One that lags takes a later position for a divergence.
    pub fn applied_tail(&self, group: GroupId, after: Option<Position>, bytes_max: usize) -> Option<Tail> {
        let replica = self.replicas.get(&group).filter(|replica| !replica.is_installing())?;
        let (index, time_ms) = (replica.applied_index(), wall_time_ms(replica.applied_stamp()));
        let applied = position_in_log(replica, index, time_ms)?;
        let (truncated_index, truncated_term) = replica.raft.truncated();
        // Terms never fall within a log, so no dropped entry had a higher term than the last of them.
        let may_be_dropped = |after: &Position| after.index < truncated_index && after.term <= truncated_term;
        let Some(after) = after.filter(|after| !may_be_dropped(after)) else { return Some(Tail::Truncated(applied)) };
        if !(truncated_index..=replica.raft.committed()).contains(&after.index)
            || position_in_log(replica, after.index, after.time_ms) != Some(after)
        {
            return Some(Tail::Diverged(applied));
        }
        let (mut entries, mut last, mut bytes) = (Vec::new(), after, 0);
        while last.index < applied.index && entries.len() < ENTRIES_MAX {
            let end = applied.index.min(LogIndex(last.index.0 + ENTRIES_PER_STEP));
            for entry in replica.raft.entries(LogIndex(last.index.0 + 1), end) {
                bytes += entry.data.len();
                // The first entry of a term gets its own segment, so the name of a segment tells the term of each
                // entry. A plan needs that to recognize a base whose last entry was rolled back.
                let changes_term = entry.term != after.term;
                if (bytes > bytes_max || changes_term) && !entries.is_empty() {
                    return Some(Tail::Follows { entries, last, has_more: true });
                }
                last = position_of(&entry, last.time_ms);
                let commands = if entry.is_normal() { entry.data } else { Bytes::new() };
                let Position { index, term, .. } = last;
                entries.push(Committed { index, term, commands, wants_replies: false, configuration: None });
            }
            assert_eq!(last.index, end, "the log has all entries between its beginning and the applied one");
        }
        Some(Tail::Follows { entries, last, has_more: last.index < applied.index })
    }
}

/// Returns about how many bytes the entries after an index have. After an outage, there are too many to count.
fn estimate_bytes(replica: &Replica, after: LogIndex) -> u64 {
    let after = after.max(replica.raft.truncated().0);
    let entries = replica.raft.last_index().0.saturating_sub(after.0);
    let counted = entries.clamp(1, ENTRIES_PER_STEP);
    replica.raft.bytes_between(after, LogIndex(after.0 + counted)) * entries / counted
}

/// `time_ms` is for an entry that has no stamp, or that the log has just dropped.
fn position_in_log(replica: &Replica, index: LogIndex, time_ms: u64) -> Option<Position> {
    match replica.raft.truncated() {
        (truncated, term) if truncated == index => Some(Position { index, term, time_ms }),
        _ => replica.raft.entries(index, index).first().map(|entry| position_of(entry, time_ms)),
    }
}

fn position_of(entry: &LogEntry, time_ms: u64) -> Position {
    let stamp = if entry.is_normal() { stamp_of(&entry.data) } else { None };
    Position { index: entry.index, term: entry.term, time_ms: stamp.map_or(time_ms, wall_time_ms) }
}
