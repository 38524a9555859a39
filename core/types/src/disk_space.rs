//! The free space on the nodes' disks, and which writes are accepted when it is low.
//!
//! Each node keeps some disk space free for writes that must always succeed: the log's bookkeeping,
//! the data that its store has in memory, and the compaction that frees space. A node with
//! less than this reserve transfers its leadership. If too few members have enough space, leaders
//! refuse writes that add data; deletes still work. A node that has used most of its reserve
//! accepts no writes. When it has space again, it catches up as after any absence.
//!
//! The store's indexes grow with its data, and stay in memory. A node whose indexes outgrow their part of its memory
//! budget has no space for more data either, so it acts and reports to its peers in the same way.

use std::collections::BTreeMap;
use std::fmt;

use crate::error::Error;
use crate::operation::{Command, LimitStatus, SpaceNeeded};
use crate::types::NodeId;

/// How often a node with low disk space reports it to the leaders that it follows.
const REPORT_EVERY_MS: u64 = 1_000;
/// How long a report is valid: the next one, which says that there is enough space, may be lost.
const REPORT_VALID_MS: u64 = 5_000;
/// A node accepts no writes once its indexes take so many times their part of its memory. Deletes must not get there:
/// until a compaction has removed their tombstones, they can triple the indexes.
const INDEX_PARTS_EXHAUSTED: u64 = 4;

/// The free space on the disks of a node. If log and store are on different disks, the smaller one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct DiskSpace {
    /// The free space for a process without privileges.
    pub free_bytes: u64,
    /// The space that the node keeps free. 0 means no limit.
    pub reserve_bytes: u64,
}

/// How a node's free disk space compares to its reserve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DiskSpaceLevel {
    /// More than the reserve is free.
    #[default]
    Enough,
    /// Less than the reserve is free: the node transfers its leadership.
    Low,
    /// Less than a quarter of the reserve is free: the node accepts no data.
    Exhausted,
}

impl DiskSpaceLevel {
    /// The level as a number from 0 to 2, for peers.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// The level of a number.
    pub fn of_number(number: u8) -> Option<DiskSpaceLevel> {
        [DiskSpaceLevel::Enough, DiskSpaceLevel::Low, DiskSpaceLevel::Exhausted]
            .into_iter()
            .find(|level| level.number() == number)
    }
}

impl fmt::Display for DiskSpaceLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DiskSpaceLevel::Enough => "enough",
            DiskSpaceLevel::Low => "low",
            DiskSpaceLevel::Exhausted => "exhausted",
        })
    }
}

impl DiskSpace {
    /// The new level, if the last one was `before`. A level ends a little above the threshold at
    /// which it began, so that it does not change back and forth.
    fn level(self, before: DiskSpaceLevel) -> DiskSpaceLevel {
        let DiskSpace { free_bytes, reserve_bytes } = self;
        let (quarter, is_back) = (reserve_bytes / 4, |level| before >= level);
        if free_bytes < quarter || (is_back(DiskSpaceLevel::Exhausted) && free_bytes < 2 * quarter) {
            DiskSpaceLevel::Exhausted
        } else if free_bytes < reserve_bytes || (is_back(DiskSpaceLevel::Low) && free_bytes < reserve_bytes + quarter) {
            DiskSpaceLevel::Low
        } else {
            DiskSpaceLevel::Enough
        }
    }
}

/// The memory that a node's store keeps for all of its tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexMemory {
    /// What the indexes take now.
    pub used_bytes: u64,
    /// Their part of the memory budget.
    pub max_bytes: u64,
}

impl IndexMemory {
    /// Returns the new level, if the last one was `before`. A level ends a quarter below the size at which it began.
    pub fn level(self, before: DiskSpaceLevel) -> DiskSpaceLevel {
        let has_reached = |level, bytes: u64| self.used_bytes > if before >= level { bytes - bytes / 4 } else { bytes };
        if has_reached(DiskSpaceLevel::Exhausted, self.max_bytes.saturating_mul(INDEX_PARTS_EXHAUSTED)) {
            DiskSpaceLevel::Exhausted
        } else if has_reached(DiskSpaceLevel::Low, self.max_bytes) {
            DiskSpaceLevel::Low
        } else {
            DiskSpaceLevel::Enough
        }
    }
}

/// The disk space of this node, and of the members that this shard leads or follows.
#[derive(Debug, Default)]
pub struct DiskSpaces {
    own: DiskSpace,
    disk_level: DiskSpaceLevel,
    indexes: IndexMemory,
    index_level: DiskSpaceLevel,
    /// The last report to the leaders, and its time.
    last_report: (DiskSpaceLevel, u64),
    /// Peers with low disk space, and until when their report is valid.
    peers: BTreeMap<NodeId, (DiskSpaceLevel, u64)>,
    /// The number of writes that were refused for the disks, and for the indexes.
    refused_for_disks: u64,
    refused_for_indexes: u64,
}

impl DiskSpaces {
    /// Updates the disk space of this node. Returns the level if it has changed.
    pub fn update(&mut self, space: DiskSpace) -> Option<DiskSpaceLevel> {
        let level = space.level(self.disk_level);
        self.own = space;
        (std::mem::replace(&mut self.disk_level, level) != level).then_some(level)
    }

    /// Updates the memory of this node's indexes.
    pub fn update_indexes(&mut self, indexes: IndexMemory) {
        self.index_level = indexes.level(self.index_level);
        self.indexes = indexes;
    }

    /// Returns how much space this node has for data, by its disks and by its indexes.
    fn level(&self) -> DiskSpaceLevel {
        self.disk_level.max(self.index_level)
    }

    /// Counts a write that was [refused](Verdict::Refuse).
    pub fn count_refusal(&mut self) {
        if self.index_level > self.disk_level {
            self.refused_for_indexes += 1;
        } else {
            self.refused_for_disks += 1;
        }
    }

    /// The disk space of this node.
    pub fn own(&self) -> (DiskSpace, DiskSpaceLevel) {
        (self.own, self.disk_level)
    }

    /// Records the report of a peer.
    pub fn reported(&mut self, peer: NodeId, level: DiskSpaceLevel, now_ms: u64) {
        match level {
            DiskSpaceLevel::Enough => _ = self.peers.remove(&peer),
            level => _ = self.peers.insert(peer, (level, now_ms + REPORT_VALID_MS)),
        }
    }

    /// Returns the level to report to the leaders now, if a report is due.
    pub fn tick(&mut self, now_ms: u64) -> Option<DiskSpaceLevel> {
        self.peers.retain(|_, (_, until_ms)| now_ms < *until_ms);
        let (level, at_ms) = self.last_report;
        let is_due = self.level() != DiskSpaceLevel::Enough && now_ms >= at_ms + REPORT_EVERY_MS;
        if self.level() == level && !is_due {
            return None;
        }
        self.last_report = (self.level(), now_ms);
        Some(self.level())
    }

    /// The last known level of a peer.
    pub fn of_peer(&self, peer: NodeId) -> DiskSpaceLevel {
        self.peers.get(&peer).map_or(DiskSpaceLevel::Enough, |(level, _)| *level)
    }

    /// Returns whether this node has too little disk space to accept writes.
    pub fn is_exhausted(&self) -> bool {
        self.level() == DiskSpaceLevel::Exhausted
    }

    /// Returns whether this node has less free disk space than its reserve.
    pub fn is_short(&self) -> bool {
        self.level() != DiskSpaceLevel::Enough
    }

    /// The used part of the reserve, and the number of refused writes.
    pub fn limit(&self) -> LimitStatus {
        let DiskSpace { free_bytes, reserve_bytes } = self.own;
        let used = reserve_bytes.saturating_sub(free_bytes);
        LimitStatus { name: "disk_reserve", used, max: reserve_bytes, refused: self.refused_for_disks }
    }

    /// The memory of the indexes, and the number of writes that were refused for it.
    pub fn index_limit(&self) -> LimitStatus {
        let IndexMemory { used_bytes, max_bytes } = self.indexes;
        LimitStatus { name: "index_bytes", used: used_bytes, max: max_bytes, refused: self.refused_for_indexes }
    }

    /// Decides about a write to a group that `own` leads, by the disk space of the group's voters.
    pub fn judge(&self, command: &Command, own: NodeId, voters: impl FnOnce() -> Vec<NodeId>) -> Verdict {
        if self.level() == DiskSpaceLevel::Enough && self.peers.is_empty() {
            return Verdict::Accept;
        }
        let worst = match command.write.space_needed() {
            SpaceNeeded::Nothing => return Verdict::Accept,
            SpaceNeeded::Little => DiskSpaceLevel::Low,
            SpaceNeeded::OnDisk | SpaceNeeded::InBucket => DiskSpaceLevel::Enough,
        };
        let voters = voters();
        let is_short = |voter: NodeId| if voter == own { self.level() > worst } else { self.of_peer(voter) > worst };
        let short: Vec<NodeId> = voters.iter().copied().filter(|voter| is_short(*voter)).collect();
        let have_majority = 2 * (voters.len() - short.len()) > voters.len();
        if have_majority {
            return if is_short(own) { Verdict::WaitForOtherLeader } else { Verdict::Accept };
        }
        if self.index_level > worst.max(self.disk_level) {
            return Verdict::Refuse(self.refusal_for_indexes(own));
        }
        let short: Vec<String> = short.iter().map(NodeId::to_string).collect();
        let names = format!("{} {}", if short.len() == 1 { "node" } else { "nodes" }, short.join(", "));
        let have = match (short.len(), self.own) {
            (1, own) if self.disk_level > worst => {
                let (free, reserve) = (Bytes(own.free_bytes), Bytes(own.reserve_bytes));
                format!("{free} of free disk space, less than its reserve of {reserve}")
            }
            _ if self.disk_level > worst => "less free disk space than their reserve".to_owned(),
            _ => "too little memory for indexes (--memory), or less free disk space than the reserve".to_owned(),
        };
        let verb = if short.len() == 1 { "has" } else { "have" };
        let kept = match worst {
            DiskSpaceLevel::Enough => {
                "writes that need disk space are refused until more is free; reads and deletes still work"
            }
            _ => "all writes are refused until more is free; reads still work",
        };
        Verdict::Refuse(Error::QuotaExceeded(format!("{names} {verb} {have} (--min-free-disk): {kept}")))
    }

    fn refusal_for_indexes(&self, own: NodeId) -> Error {
        let used = Bytes(self.indexes.used_bytes);
        let max = Bytes(self.indexes.max_bytes);
        let kept = match self.index_level {
            DiskSpaceLevel::Exhausted => "all writes are refused until the node has more --memory; reads still work",
            DiskSpaceLevel::Enough | DiskSpaceLevel::Low => {
                "writes that add data are refused until the node has more --memory or fewer keys; reads and deletes \
                 still work"
            }
        };
        Error::QuotaExceeded(format!("the indexes of node {own} take {used} of memory, and may take {max}: {kept}"))
    }
}

/// The decision about a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Propose it.
    Accept,
    /// Wait for another leader: this one has too little disk space, but a majority has enough.
    WaitForOtherLeader,
    /// Refuse it: no majority has enough disk space.
    Refuse(Error),
}

/// Formats a number of bytes for people.
struct Bytes(u64);

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            small @ 0..1_048_576 => write!(f, "{} KiB", small >> 10),
            large => write!(f, "{} MiB", large >> 20),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::BucketName;
    use crate::name::Key;
    use crate::operation::Write;

    const MIB: u64 = 1 << 20;
    const OWN: NodeId = NodeId(1);

    fn space(free: u64) -> DiskSpace {
        DiskSpace { free_bytes: free * MIB, reserve_bytes: 100 * MIB }
    }

    fn write(write: Write) -> Command {
        Command { bucket: BucketName::DEFAULT, id: None, write }
    }

    fn key() -> Key {
        Key::new("k").expect("a key")
    }

    fn put() -> Command {
        let (key, value) = (key(), "v".into());
        write(Write::Put { key, value, ttl_ms: None, condition: None, return_previous: false })
    }

    fn delete() -> Command {
        write(Write::Delete { key: key(), condition: None, return_previous: false })
    }

    fn member() -> Command {
        Command::system(crate::system::SystemWrite::Leave { member: NodeId(3) })
    }

    #[test]
    fn a_level_ends_above_the_threshold_where_it_began() {
        let mut disk_spaces = DiskSpaces::default();
        let seen: Vec<_> = [500, 101, 99, 110, 124, 125, 99, 24, 49, 50, 100, 24, 200]
            .map(|free| disk_spaces.update(space(free)))
            .into();
        use DiskSpaceLevel::{Enough, Exhausted, Low};
        let changed = |level| Some(level);
        let expected = [
            None,
            None,
            changed(Low),
            None,
            None,
            changed(Enough),
            changed(Low),
            changed(Exhausted),
            None,
            changed(Low),
            None,
            changed(Exhausted),
            changed(Enough),
        ];
        assert_eq!(seen, expected);
        assert_eq!(disk_spaces.update(DiskSpace { free_bytes: 0, reserve_bytes: 0 }), None, "no limit");
    }

    fn judged(disk_spaces: &DiskSpaces, voters: &[u64]) -> [&'static str; 3] {
        [put(), delete(), member()].map(|write| {
            match disk_spaces.judge(&write, OWN, || voters.iter().copied().map(NodeId).collect()) {
                Verdict::Accept => "accept",
                Verdict::WaitForOtherLeader => "wait",
                Verdict::Refuse(_) => "refuse",
            }
        })
    }

    #[test]
    fn a_single_node_with_low_space_refuses_writes_that_need_it() {
        let mut disk_spaces = DiskSpaces::default();
        assert_eq!(judged(&disk_spaces, &[1]), ["accept"; 3]);
        disk_spaces.update(space(60));
        assert_eq!(judged(&disk_spaces, &[1]), ["refuse", "accept", "accept"]);
        let Verdict::Refuse(error) = disk_spaces.judge(&put(), OWN, || vec![OWN]) else { panic!("its space is low") };
        let expected = "quota exceeded: node 1 has 60 MiB of free disk space, less than its reserve of 100 MiB \
                        (--min-free-disk): writes that need disk space are refused until more is free; reads and deletes still work";
        assert_eq!(error.to_string(), expected);
        disk_spaces.update(space(10));
        assert_eq!(judged(&disk_spaces, &[1]), ["refuse", "refuse", "accept"]);
    }

    #[test]
    fn indexes_that_outgrow_their_memory_act_like_a_disk_with_low_space() {
        let mut disk_spaces = DiskSpaces::default();
        let mut judged_at = |used: u64| {
            disk_spaces.update_indexes(IndexMemory { used_bytes: used * MIB, max_bytes: 32 * MIB });
            assert_eq!(disk_spaces.own().1, DiskSpaceLevel::Enough);
            (judged(&disk_spaces, &[1]), judged(&disk_spaces, &[1, 2, 3])[0], disk_spaces.tick(0))
        };
        let low = ["refuse", "accept", "accept"];
        assert_eq!(judged_at(32), (["accept"; 3], "accept", None));
        assert_eq!(judged_at(33), (low, "wait", Some(DiskSpaceLevel::Low)));
        assert_eq!(judged_at(25), (low, "wait", None));
        assert_eq!(judged_at(24), (["accept"; 3], "accept", Some(DiskSpaceLevel::Enough)));
        assert_eq!(judged_at(129), (["refuse", "refuse", "accept"], "wait", Some(DiskSpaceLevel::Exhausted)));
        let Verdict::Refuse(error) = disk_spaces.judge(&put(), OWN, || vec![OWN]) else { panic!("they are too large") };
        assert!(error.to_string().contains("take 129 MiB of memory, and may take 32 MiB"), "{error}");
    }

    #[test]
    fn a_majority_and_the_leader_must_have_space() {
        let mut disk_spaces = DiskSpaces::default();
        let three = |disk_spaces: &DiskSpaces| judged(disk_spaces, &[1, 2, 3]);
        disk_spaces.reported(NodeId(2), DiskSpaceLevel::Exhausted, 0);
        assert_eq!(three(&disk_spaces), ["accept"; 3]);
        disk_spaces.reported(NodeId(3), DiskSpaceLevel::Low, 1_000);
        assert_eq!(three(&disk_spaces), ["refuse", "accept", "accept"]);
        disk_spaces.reported(NodeId(3), DiskSpaceLevel::Exhausted, 2_000);
        assert_eq!(three(&disk_spaces), ["refuse", "refuse", "accept"]);
        disk_spaces.reported(NodeId(2), DiskSpaceLevel::Enough, 2_000);
        assert_eq!(three(&disk_spaces), ["accept"; 3]);
        disk_spaces.reported(NodeId(2), DiskSpaceLevel::Low, 2_000);
        disk_spaces.tick(2_000 + REPORT_VALID_MS);
        assert_eq!(three(&disk_spaces), ["accept"; 3], "the reports are no longer valid");
        disk_spaces.update(space(60));
        assert_eq!(three(&disk_spaces), ["wait", "accept", "accept"]);
        disk_spaces.update(space(10));
        assert_eq!(three(&disk_spaces), ["wait", "wait", "accept"]);
        disk_spaces.reported(NodeId(3), DiskSpaceLevel::Low, 2_000);
        assert_eq!(three(&disk_spaces), ["refuse", "wait", "accept"]);
    }

    #[test]
    fn changes_are_reported_once_and_low_space_repeatedly() {
        let mut disk_spaces = DiskSpaces::default();
        assert_eq!(disk_spaces.tick(5_000), None);
        disk_spaces.update(space(60));
        assert_eq!(disk_spaces.tick(5_100), Some(DiskSpaceLevel::Low));
        assert_eq!(disk_spaces.tick(5_200), None);
        assert_eq!(disk_spaces.tick(6_100), Some(DiskSpaceLevel::Low));
        disk_spaces.update(space(600));
        assert_eq!(disk_spaces.tick(6_200), Some(DiskSpaceLevel::Enough));
        assert_eq!(disk_spaces.tick(60_000), None);
    }

    #[test]
    fn levels_have_numbers() {
        let levels = [DiskSpaceLevel::Enough, DiskSpaceLevel::Low, DiskSpaceLevel::Exhausted];
        assert_eq!(levels.map(|level| DiskSpaceLevel::of_number(level.number())), levels.map(Some));
        assert_eq!(DiskSpaceLevel::of_number(3), None);
    }
}
