//! The cluster's members, as known to the shard with the system group: from the group's state on
//! this node, and from peers.
//!
//! While a node was down, all members that it knew may have been replaced. So it has to believe a
//! peer that knows of later changes. But a faulty peer could claim a number of changes that is
//! never reached, and then the node would ignore all others. So it drops the members from a peer
//! when its own state is up to date and does not confirm them.

use std::sync::Arc;

use drey_types::mutation::{Mutation, is_on};
use drey_types::system::Members;

/// How long a peer may know more changes than an up-to-date state, in milliseconds. The time adds
/// up: each write leaves the state behind for a moment, and must not start the wait again.
const AHEAD_MS_MAX: u64 = 5_000;

#[derive(Default)]
pub(super) struct KnownMembers {
    /// The members from the system group's state.
    own: Option<Arc<Members>>,
    heard: Option<UnconfirmedMembers>,
}

/// The members from a peer that knows of later changes.
struct UnconfirmedMembers {
    members: Arc<Members>,
    /// How long the own state has been up to date without these changes.
    unconfirmed_ms: u64,
    checked_at_ms: u64,
}

impl KnownMembers {
    /// Starts with the members from the state on disk.
    pub(super) fn new(own: Option<Arc<Members>>) -> KnownMembers {
        KnownMembers { own, heard: None }
    }

    /// The members from the current state. The shards learn them a turn later.
    pub(super) fn own(&self) -> Option<&Members> {
        self.own.as_deref()
    }

    /// Takes the members from a new state. Returns them if the shards need to know.
    pub(super) fn applied(&mut self, members: Arc<Members>) -> Option<Arc<Members>> {
        let heard = self.heard.take_if(|heard| heard.members.changes() <= members.changes());
        // If there was no state, the shards got the peer's members as they are.
        let was_known = self.own.is_none() && heard.is_some_and(|heard| heard.members == members);
        self.own = Some(Arc::clone(&members));
        (self.heard.is_none() && !was_known).then_some(members)
    }

    /// Takes the members from a peer. Returns the members that the shards need to know, if they
    /// have changed.
    pub(super) fn take_from_peer(&mut self, members: Arc<Members>, now_ms: u64) -> Option<Arc<Members>> {
        let known = self.heard.as_ref().map(|heard| &heard.members).or(self.own.as_ref());
        let is_news = known.is_none_or(|known| known.changes() < members.changes());
        is_news.then(|| {
            self.heard =
                Some(UnconfirmedMembers { members: Arc::clone(&members), unconfirmed_ms: 0, checked_at_ms: now_ms });
            match &self.own {
                Some(own) => Arc::new(own.with_unconfirmed(&members)),
                // Without a state, the peer is the only source.
                None => members,
            }
        })
    }

    /// Drops the members from a peer if an up-to-date state has not confirmed them for long. Then
    /// returns those from the state.
    pub(super) fn drop_unconfirmed(
        &mut self,
        now_ms: u64,
        is_up_to_date: impl FnOnce() -> bool,
    ) -> Option<Arc<Members>> {
        let heard = self.heard.as_mut()?;
        if self.own.is_some() && is_up_to_date() {
            heard.unconfirmed_ms += now_ms.saturating_sub(heard.checked_at_ms);
        } else if is_on(Mutation::WritesProlongFalseMembers) {
            heard.unconfirmed_ms = 0;
        }
        heard.checked_at_ms = now_ms;
        if heard.unconfirmed_ms < AHEAD_MS_MAX {
            return None;
        }
        self.heard = None;
        self.own.clone()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use drey_types::system::Founder;

    /// The members after this number of changes.
    fn members(changes: u64) -> Arc<Members> {
        let mut members = Members::bootstrap(&[Founder::numbered(1)]);
        for change in 0..changes {
            members.join(&format!("m{change}"), &format!("member{change}:1"), None).unwrap();
        }
        assert_eq!(members.changes(), changes);
        Arc::new(members)
    }

    #[test]
    fn members_from_a_peer_are_dropped_if_the_state_does_not_confirm_them() {
        let mut known = KnownMembers::new(Some(members(1)));
        assert_eq!(known.take_from_peer(members(1), 0), None);
        let heard = known.take_from_peer(members(5), 0).unwrap();
        assert_eq!((heard.changes(), heard.iter().count(), heard.has_unconfirmed()), (1, 6, true));
        assert_eq!(known.applied(members(2)), None, "the state is still behind");
        assert_eq!(known.drop_unconfirmed(60_000, || false), None);
        assert_eq!(known.drop_unconfirmed(64_999, || true), None);
        assert_eq!(known.drop_unconfirmed(65_000, || true), Some(members(2)));
        assert_eq!(known.applied(members(3)), Some(members(3)));
    }

    #[test]
    fn frequent_writes_do_not_keep_the_members_from_a_peer() {
        let mut known = KnownMembers::new(Some(members(1)));
        known.take_from_peer(members(5), 0).unwrap();
        let is_up_to_date = |now_ms: u64| !now_ms.is_multiple_of(1_000);
        let mut ticks = (100..60_000).step_by(100);
        assert_eq!(
            ticks.find(|&now_ms| known.drop_unconfirmed(now_ms, || is_up_to_date(now_ms)).is_some()),
            Some(5_500)
        );
    }

    #[test]
    fn members_that_the_shards_know_are_not_told_again() {
        let mut known = KnownMembers::new(None);
        assert_eq!(known.take_from_peer(members(2), 0), Some(members(2)));
        assert_eq!(known.drop_unconfirmed(60_000, || true), None, "there is no state to compare with");
        assert_eq!(known.applied(members(2)), None);
        assert_eq!(known.applied(members(1)), Some(members(1)), "the leader's state has replaced a wrong one");
    }
}
