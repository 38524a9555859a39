//! The members of a cluster, and what is known about each of them. `changes` has the ways in which
//! they change.

use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use crate::error::Error;
use crate::format::FORMAT_OLDEST;
use crate::limits::{ADDRESS_BYTES_MAX, NODE_NAME_BYTES_MAX};
use crate::placement::SYSTEM_GROUP;
use crate::system::fencing::Fencing;
use crate::system::regions::Regions;
use crate::system::{BackupSetting, BackupState, Identities};
use crate::types::{GroupId, Incarnation, NodeId};

/// A member that a cluster is founded with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founder {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// Where the other members reach it.
    pub address: String,
}

impl Founder {
    /// Returns a founder with a name and an address made from its id, for tests and benchmarks.
    pub fn numbered(id: u64) -> Founder {
        Founder { id: NodeId(id), name: format!("n{id}"), address: format!("host{id}:9000") }
    }
}

/// Whether a member votes. Members without a vote are read replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Vote {
    /// It votes in each group as soon as it has caught up there.
    #[default]
    Has,
    /// It gets a vote when there are fewer voters than allowed.
    Waits,
    /// The operator keeps it from voting.
    Never,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    /// Its id, never used again.
    pub id: NodeId,
    /// Its name, unique among the members.
    pub name: String,
    /// Where the other members reach it, `host:port`, unique among the members.
    pub address: String,
    /// The incarnation of its data directory, if it was known when the member joined.
    pub incarnation: Option<Incarnation>,
    /// Whether its place is reserved for a node that has not joined yet.
    pub expected: bool,
    /// While the member leaves, the groups that have not removed it yet.
    pub leaving: Option<BTreeSet<GroupId>>,
    /// Whether it votes.
    pub vote: Vote,
}

/// All members of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Members {
    pub changes: u64,
    pub next_id: u64,
    pub(super) by_id: BTreeMap<NodeId, Member>,
    /// The incarnations of the members that were removed last, oldest first. A delayed request to
    /// join must not give one of them another place.
    pub removed: VecDeque<Incarnation>,
    /// The cluster's format; 0 until it is raised for the first time.
    pub(super) format: u16,
    pub identities: Identities,
    pub(super) backup: Option<Box<BackupSetting>>,
    pub backup_state: BackupState,
    pub regions: Regions,
    pub fencing: Fencing,
    /// Whether some members are known only from a peer. Not stored.
    has_unconfirmed: bool,
}

impl Members {
    /// Returns these members, and newer ones that a peer has named.
    pub fn with_unconfirmed(&self, heard: &Members) -> Members {
        let mut members = Members { has_unconfirmed: true, ..self.clone() };
        for member in heard.iter().filter(|member| member.id.0 >= self.next_id) {
            members.by_id.insert(member.id, member.clone());
        }
        members
    }

    /// Whether some members are known only from a peer. That is good enough to find members, but
    /// not to change groups.
    pub fn has_unconfirmed(&self) -> bool {
        self.has_unconfirmed
    }

    /// Returns the members that a cluster begins with.
    pub fn bootstrap(founders: &[Founder]) -> Members {
        let member = |founder: &Founder| Member {
            id: founder.id,
            name: founder.name.clone(),
            address: founder.address.clone(),
            incarnation: None,
            expected: false,
            leaving: None,
            vote: Vote::Has,
        };
        let by_id: BTreeMap<_, _> = founders.iter().map(|founder| (founder.id, member(founder))).collect();
        let next_id = by_id.last_key_value().map_or(1, |(last, _)| last.0 + 1);
        Members { changes: 0, next_id, by_id, ..Members::default() }
    }

    /// The number of changes so far. It identifies a version of the members.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The format that the cluster uses (see [`crate::format`]).
    pub fn format(&self) -> u16 {
        self.format.max(FORMAT_OLDEST)
    }

    /// The identities that may use the cluster.
    pub fn identities(&self) -> &Identities {
        &self.identities
    }

    /// Whether an identity has this name, or had it until it was revoked in format 17 or later.
    pub fn has_or_had_identity(&self, name: &str) -> bool {
        !self.identities.is_empty()
            && (self.identities.get(name).is_some() || self.identities.revoked_names.contains(name))
    }

    /// Returns all members in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.by_id.values()
    }

    /// Returns the member with this id.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        self.by_id.get(&id)
    }

    /// Whether the member with this id was removed.
    pub fn is_gone(&self, id: NodeId) -> bool {
        id.0 < self.next_id && !self.by_id.contains_key(&id)
    }

    /// Returns what a node is to the cluster.
    pub fn peer_status(&self, id: NodeId) -> PeerStatus {
        match self.by_id.get(&id) {
            Some(member) => PeerStatus::Member(member.incarnation),
            None if self.is_gone(id) => PeerStatus::Removed,
            None => PeerStatus::Unknown,
        }
    }

    /// Whether this is a member that is not leaving.
    pub fn stays(&self, id: NodeId) -> bool {
        self.by_id.get(&id).is_some_and(|member| member.leaving.is_none())
    }

    /// Counts the members with a vote. A leaving member keeps its vote until all groups have
    /// removed it.
    pub fn votes(&self) -> usize {
        self.by_id.values().filter(|member| member.vote == Vote::Has).count()
    }

    /// Returns whether a member stays, and has a vote or can get one without the removal of a voter.
    pub fn will_vote(&self, id: NodeId, voters_max: usize) -> bool {
        let gets_vote = |member: &Member| match member.vote {
            Vote::Has => true,
            Vote::Waits => self.votes() < voters_max && self.regions.allow_vote(id),
            Vote::Never => false,
        };
        self.stays(id) && self.get(id).is_some_and(gets_vote)
    }

    /// Whether a group should remove a member now. The system group removes it last, since the
    /// member learns from it that it is leaving.
    pub fn is_to_go(&self, id: NodeId, group: GroupId) -> bool {
        let Some(member) = self.by_id.get(&id) else { return true };
        let only_here = |groups: &BTreeSet<GroupId>| groups.iter().all(|&other| other == SYSTEM_GROUP);
        member.leaving.as_ref().is_some_and(|groups| group != SYSTEM_GROUP || only_here(groups))
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, member) in self.by_id.values().enumerate() {
            let comma = if place > 0 { ", " } else { "" };
            let state = match (&member.leaving, member.vote) {
                (Some(_), _) => " leaving",
                (None, Vote::Has) => "",
                (None, Vote::Waits | Vote::Never) => " without a vote",
            };
            write!(f, "{comma}{} {}{state}", member.id, member.name)?;
        }
        Ok(())
    }
}

/// Refuses invalid names of nodes.
pub fn check_name(name: &str) -> Result<(), Error> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if !name.is_empty() && name.len() <= NODE_NAME_BYTES_MAX && name.chars().all(plain) {
        return Ok(());
    }
    let start: String = name.chars().take(NODE_NAME_BYTES_MAX).collect();
    Err(Error::invalid(format!("invalid node name {start:?}: use 1 to {NODE_NAME_BYTES_MAX} of a-z A-Z 0-9 . _ -")))
}

/// Refuses addresses at which other nodes cannot reach a node.
pub fn check_address(address: &str) -> Result<(), Error> {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let plain = address.len() <= ADDRESS_BYTES_MAX && address.chars().all(|c| c.is_ascii_graphic());
    if address.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified()) {
        return Err(Error::invalid(format!(
            "other nodes cannot connect to {address}: use an address that they can reach"
        )));
    }
    if plain && !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0) {
        return Ok(());
    }
    let start: String = address.chars().take(ADDRESS_BYTES_MAX).collect();
    Err(Error::invalid(format!("invalid address {start:?}: use HOST:PORT")))
}

/// Whether a node is a member of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerStatus {
    /// A member. The incarnation is that with which it joined; initial members have none.
    Member(Option<Incarnation>),
    /// A former member.
    Removed,
    /// Not a member, as far as this node knows.
    Unknown,
}
