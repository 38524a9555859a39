//! Decides which links a node accepts.
//!
//! A member is identified by its *incarnation*, the number of its data directory. A member that
//! returns with another incarnation has lost its disk, and must not vote again under its old id.
//! The list of members has the incarnations of those that joined. A node remembers those of the
//! founding members when it first meets them, so no other node must be able to take their place
//! then. Without a cluster secret, a node therefore learns the incarnation of a founding member
//! only from the node that answers at that member's known address. If two founding members do not
//! know each other yet, one refuses the other's link. The refusal has a digest of the refusing
//! node's incarnation, by which the other one recognizes it when it dials.

use std::collections::BTreeMap;

use drey_types::error::LOST_DIRECTORY;
use drey_types::mutation::{Mutation, is_on};
use drey_types::system::PeerStatus;
use drey_types::{Incarnation, NodeId};

use super::handshake::{HandshakeError, Hello, RefusalDuration};

/// The facts about the other end of a link that are known before the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// This node dialed the member's address.
    pub dialed: bool,
    /// The other end has proven that it knows the cluster secret.
    pub authenticated: bool,
}

/// The members that a node has met, each with the incarnation that it had first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownPeers {
    /// Must be durable before a link is answered.
    pub incarnations: BTreeMap<NodeId, Incarnation>,
    /// Digests of incarnations, received from the addresses of these members.
    digests: BTreeMap<NodeId, u64>,
}

impl KnownPeers {
    /// Returns what was known before this process started.
    pub fn recovered(incarnations: BTreeMap<NodeId, Incarnation>) -> KnownPeers {
        KnownPeers { incarnations, digests: BTreeMap::new() }
    }

    /// Checks the peer's `hello` against this node's own. Returns whether it was the first contact
    /// with the peer.
    pub fn judge(
        &mut self,
        own: &Hello,
        peer_status: PeerStatus,
        hello: &Hello,
        origin: Origin,
    ) -> Result<bool, HandshakeError> {
        let mismatch = |text: String| Err(HandshakeError::Mismatch(text));
        if hello.cluster != own.cluster {
            return Err(HandshakeError::OtherCluster(hello.cluster, own.cluster));
        }
        if hello.refused.is_none() && hello.epoch < own.epoch {
            return Err(HandshakeError::Removed(format!(
                "this cluster lost its majority and continued without node {}. Save what only that node has with \
                 `drey recover --save FILE`, then start it with an empty data directory and --join",
                hello.from
            )));
        }
        if hello.to != own.from {
            return mismatch(format!("the peer expects node {}, but this is node {}", hello.to, own.from));
        }
        if origin.dialed && hello.from != own.to {
            return mismatch(format!("the peer is node {}, not node {}", hello.from, own.to));
        }
        match &hello.refused {
            Some(refusal) if origin.dialed => {
                if refusal.duration == RefusalDuration::UntilDialed && matches!(peer_status, PeerStatus::Member(_)) {
                    self.digests.insert(hello.from, hello.incarnation.0);
                }
                return Err(HandshakeError::Refused(refusal.clone()));
            }
            Some(_) => return Err(HandshakeError::Malformed("it refused its own connection")),
            None => {}
        }
        for (one, other) in [(hello, own), (own, hello)] {
            if one.format < other.oldest {
                return Err(HandshakeError::TooOld { who: one.from, newest: one.format, needed: other.oldest });
            }
        }
        if hello.epoch > own.epoch {
            return mismatch("this node is from before its cluster lost its majority: it must join again".to_owned());
        }
        if hello.shards == 0 || hello.shard >= hello.shards {
            return mismatch(format!("invalid shard {} of {}", hello.shard, hello.shards));
        }
        let is_proven =
            origin.dialed || origin.authenticated || self.digests.get(&hello.from) == Some(&hello.incarnation.digest());
        match peer_status {
            PeerStatus::Member(joined_as) if hello.from != own.from => {
                self.judge_incarnation(joined_as, hello, is_proven || is_on(Mutation::OutsidersAreMet))
            }
            PeerStatus::Removed => Err(HandshakeError::Removed(format!(
                "node {} was removed from this cluster: it can join again with an empty data directory",
                hello.from
            ))),
            // The peer knows newer members. It may have joined while this node was away. Its
            // incarnation comes with the list of members.
            PeerStatus::Unknown
                if hello.members > own.members
                    && hello.from != own.from
                    && is_proven
                    && !is_on(Mutation::NewcomersAreStrangers) =>
            {
                Ok(false)
            }
            _ => mismatch(format!("node {} is not another member of this cluster", hello.from)),
        }
    }

    fn judge_incarnation(
        &mut self,
        joined_as: Option<Incarnation>,
        hello: &Hello,
        is_proven: bool,
    ) -> Result<bool, HandshakeError> {
        match joined_as.as_ref().or(self.incarnations.get(&hello.from)) {
            None if is_proven => {
                self.digests.remove(&hello.from);
                self.incarnations.insert(hello.from, hello.incarnation);
                Ok(true)
            }
            None => Err(HandshakeError::Unverified(hello.from)),
            Some(known) if *known == hello.incarnation => Ok(false),
            Some(_) => Err(HandshakeError::Removed(format!(
                "node {} {LOST_DIRECTORY} and must not vote again under its id: remove it with `drey remove`, then \
                 start it with an empty data directory and --join",
                hello.from
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::handshake::{Refusal, RefusalDuration};
    use drey_types::ClusterId;
    use drey_types::format::{FORMAT, FORMAT_OLDEST};

    const ACCEPTED: Origin = Origin { dialed: false, authenticated: false };
    const DIALED: Origin = Origin { dialed: true, authenticated: false };
    const AUTHENTICATED: Origin = Origin { dialed: false, authenticated: true };
    const MEMBER: PeerStatus = PeerStatus::Member(None);

    fn hello(from: u64, to: u64) -> Hello {
        Hello {
            format: FORMAT,
            oldest: FORMAT_OLDEST,
            cluster: ClusterId(7),
            epoch: 0,
            from: NodeId(from),
            incarnation: Incarnation(from * 100),
            to: NodeId(to),
            shard: 0,
            shards: 2,
            link: 3,
            members: 5,
            process: from * 1_000,
            address: format!("n{from}:9000"),
            refused: None,
        }
    }

    #[test]
    fn unknown_nodes_and_other_disks_are_refused() {
        let own = hello(2, 1);
        let mut known = KnownPeers::default();
        assert_eq!(known.judge(&own, MEMBER, &hello(1, 2), AUTHENTICATED), Ok(true));
        assert_eq!(known.judge(&own, MEMBER, &hello(1, 2), ACCEPTED), Ok(false));
        let other_disk = Hello { incarnation: Incarnation(1), ..hello(1, 2) };
        for bad in [other_disk.clone(), hello(2, 2), hello(1, 1)] {
            assert!(known.judge(&own, MEMBER, &bad, AUTHENTICATED).is_err(), "{bad:?}");
        }
        assert!(matches!(known.judge(&own, MEMBER, &other_disk, DIALED), Err(HandshakeError::Removed(_))));
        let of = |peer_status| KnownPeers::default().judge(&own, peer_status, &hello(3, 2), AUTHENTICATED);
        assert!(matches!(of(PeerStatus::Unknown), Err(HandshakeError::Mismatch(_))));
        assert!(matches!(of(PeerStatus::Removed), Err(HandshakeError::Removed(_))));
        assert!(matches!(of(PeerStatus::Member(Some(Incarnation(7)))), Err(HandshakeError::Removed(_))));
        assert_eq!(of(PeerStatus::Member(Some(Incarnation(300)))), Ok(false));
    }

    #[test]
    fn members_from_before_a_lost_quorum_are_refused_for_good() {
        let own = Hello { epoch: 7, ..hello(2, 1) };
        let judge = |own: &Hello, hello: &Hello| KnownPeers::default().judge(own, MEMBER, hello, AUTHENTICATED);
        let before = hello(1, 2);
        assert!(matches!(judge(&own, &before), Err(HandshakeError::Removed(_))));
        // It may be looking for another member at the survivor's address.
        assert!(matches!(judge(&own, &Hello { to: NodeId(9), ..before.clone() }), Err(HandshakeError::Removed(_))));
        assert!(matches!(judge(&before, &Hello { to: NodeId(1), ..own.clone() }), Err(HandshakeError::Mismatch(_))));
        assert_eq!(judge(&own, &Hello { epoch: 7, ..before }), Ok(true));
    }

    #[test]
    fn a_version_that_cannot_read_the_clusters_format_is_refused() {
        let own = Hello { oldest: 6, ..hello(2, 1) };
        let judge = |own: &Hello, hello: &Hello| KnownPeers::default().judge(own, MEMBER, hello, AUTHENTICATED);
        assert_eq!(judge(&own, &Hello { format: 6, ..hello(1, 2) }), Ok(true));
        let older = Hello { format: 5, ..hello(1, 2) };
        let too_old = |who| Err(HandshakeError::TooOld { who: NodeId(who), newest: 5, needed: 6 });
        assert_eq!(judge(&own, &older), too_old(1));
        assert_eq!(judge(&Hello { to: NodeId(2), ..older }, &Hello { to: NodeId(1), ..own }), too_old(1));
    }

    #[test]
    fn only_a_node_that_was_dialed_can_refuse() {
        let own = hello(2, 1);
        let refusal = Refusal { reason: "bye".into(), duration: RefusalDuration::Permanent };
        let refusing = Hello { refused: Some(refusal), ..hello(1, 2) };
        let judge = |hello: &Hello, origin| KnownPeers::default().judge(&own, MEMBER, hello, origin);
        assert!(matches!(judge(&refusing, DIALED), Err(HandshakeError::Refused(_))));
        for origin in [ACCEPTED, AUTHENTICATED] {
            assert!(matches!(judge(&refusing, origin), Err(HandshakeError::Malformed(_))));
        }
        let foreign = Hello { cluster: ClusterId(8), ..refusing };
        assert!(matches!(judge(&foreign, DIALED), Err(HandshakeError::OtherCluster(..))));
    }

    #[test]
    fn an_outsider_cannot_take_a_founders_place() {
        let (own, founder) = (hello(1, 2), hello(2, 1));
        let mut known = KnownPeers::default();
        let outsider = Hello { incarnation: Incarnation(666), process: 667, ..founder.clone() };
        for _ in 0..3 {
            assert_eq!(known.judge(&own, MEMBER, &outsider, ACCEPTED), Err(HandshakeError::Unverified(NodeId(2))));
        }
        assert_eq!(known.incarnations.len(), 0);
        assert_eq!(known.judge(&own, MEMBER, &founder, DIALED), Ok(true));
        assert_eq!(known.judge(&own, MEMBER, &founder, ACCEPTED), Ok(false));
        assert!(matches!(known.judge(&own, MEMBER, &outsider, ACCEPTED), Err(HandshakeError::Removed(_))));
    }

    #[test]
    fn two_founders_meet_though_neither_knows_the_other() {
        let (mut one, mut other) = (KnownPeers::default(), KnownPeers::default());
        let (first, second) = (hello(1, 2), hello(2, 1));
        let unproven = other.judge(&second, MEMBER, &first, ACCEPTED);
        assert_eq!(unproven, Err(HandshakeError::Unverified(NodeId(1))));
        // The refusal reaches the first node, because it has dialed.
        let refusal = Refusal { reason: String::new(), duration: RefusalDuration::UntilDialed };
        let refused = one.judge(&first, MEMBER, &second.refuse(&first, refusal), DIALED);
        assert!(matches!(refused, Err(HandshakeError::Refused(_))));
        let outsider = Hello { incarnation: Incarnation(666), ..second.clone() };
        assert!(one.judge(&first, MEMBER, &outsider, ACCEPTED).is_err());
        assert_eq!(one.judge(&first, MEMBER, &second, ACCEPTED), Ok(true));
        // The answer to the second node's link identifies the first one.
        assert_eq!(other.judge(&second, MEMBER, &first, DIALED), Ok(true));
    }

    #[test]
    fn a_node_that_answers_for_another_one_is_not_remembered() {
        let mut known = KnownPeers::default();
        assert!(known.judge(&hello(1, 2), MEMBER, &hello(3, 1), DIALED).is_err());
        let stranger = Hello { members: 99, ..hello(9, 1) };
        assert!(known.judge(&hello(1, 2), PeerStatus::Unknown, &stranger, ACCEPTED).is_err());
        assert_eq!(known.judge(&hello(1, 9), PeerStatus::Unknown, &stranger, AUTHENTICATED), Ok(false));
        assert_eq!(known, KnownPeers::default());
    }
}
