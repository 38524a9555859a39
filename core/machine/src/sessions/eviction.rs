//! Makes room when a group has too many sessions, or they keep too many replies.
//!
//! An abandoned session goes first. Otherwise, the tenant that has most makes room. If it has too
//! many bytes, it loses large replies before it loses a session: a node's session serves many
//! clients, whose small replies stay. A repeated write whose reply is lost gets the same error as
//! one of a removed session.

use bytes::Bytes;
use drey_types::encoding::reply;
use drey_types::error::Error;
use drey_types::limits::{SESSION_IDLE_MS_MIN, SESSION_REPLY_BYTES_PER_GROUP_MAX, SESSIONS_PER_GROUP_MAX};

use super::{AppliedEntry, Session, Sessions};
use crate::choices::{self, Choice};
use crate::pending::PendingWrites;
use crate::sessions::shares::Losers;

/// A smaller reply goes only with its session.
const LARGE_REPLY_BYTES_MIN: usize = 1 << 10;

impl Sessions {
    pub(super) fn limit_count(&mut self, entry: AppliedEntry, writes: &mut PendingWrites) {
        while self.by_id.len() > SESSIONS_PER_GROUP_MAX {
            let id = self.removable_by_age(entry).unwrap_or_else(|| {
                let first = self.of(self.counts.losers(SESSIONS_PER_GROUP_MAX)).next();
                first.expect("the losers have sessions").0
            });
            self.remove(id, entry, writes);
        }
    }

    pub(super) fn limit_reply_bytes(&mut self, entry: AppliedEntry, writes: &mut PendingWrites) {
        while self.has_too_many_bytes() && (entry.has_bounds || self.by_id.len() > 1) {
            if let Some(id) = self.removable_by_age(entry) {
                self.remove(id, entry, writes);
                continue;
            }
            let id = self.oldest_large_loser();
            if !self.forget_large_replies(id, entry, writes) {
                self.remove(id, entry, writes);
            }
        }
    }

    fn has_too_many_bytes(&self) -> bool {
        self.reply_bytes.total() > SESSION_REPLY_BYTES_PER_GROUP_MAX
    }

    /// Returns the least recently used session, if it must go whoever has it.
    fn removable_by_age(&self, entry: AppliedEntry) -> Option<u64> {
        let (_, id) = *self.by_use.first()?;
        let is_abandoned = |used_ms: u64| entry.clock_ms.saturating_sub(used_ms) >= SESSION_IDLE_MS_MIN;
        (!entry.has_bounds || self.by_id[&id].used_ms.is_none_or(is_abandoned)).then_some(id)
    }

    /// Returns the sessions of some tenants, the least recently used first.
    fn of(&self, tenants: Losers) -> impl Iterator<Item = (u64, &Session)> {
        let all = self.by_use.iter().map(|(_, id)| (*id, &self.by_id[id]));
        all.filter(move |(_, session)| tenants.include(session.tenant))
    }

    /// Of the sessions that must make room for bytes, returns the least recently used one that has
    /// at least their average size.
    fn oldest_large_loser(&self) -> u64 {
        let losers = self.reply_bytes.losers(SESSION_REPLY_BYTES_PER_GROUP_MAX);
        let sessions = || self.by_id.values().filter(|session| losers.include(session.tenant));
        let average = sessions().map(|session| session.reply_bytes).sum::<usize>().div_ceil(sessions().count());
        let found = self.of(losers).find(|(_, session)| session.reply_bytes >= average);
        found.expect("not all are below their average").0
    }

    /// Replaces the oldest large replies of a session by an error, until there is room or it has
    /// lost half its size. Returns whether it had one.
    fn forget_large_replies(&mut self, id: u64, entry: AppliedEntry, writes: &mut PendingWrites) -> bool {
        let mut lost = Vec::new();
        reply::encode(&Err(Error::SessionExpired), &mut lost);
        let lost = Bytes::from(lost);
        let session = self.by_id.get_mut(&id).expect("it was just found");
        let large = session.replies.iter().filter(|(_, bytes)| **bytes >= LARGE_REPLY_BYTES_MIN);
        let large: Vec<u64> = large.map(|(sequence, _)| *sequence).collect();
        let half = session.reply_bytes / 2;
        for &sequence in &large {
            session.add_reply(sequence, lost.len(), &mut self.reply_bytes);
            writes.insert(entry.generation.session_reply(id, sequence), Some(lost.clone()));
            if self.reply_bytes.total() <= SESSION_REPLY_BYTES_PER_GROUP_MAX || session.reply_bytes <= half {
                break;
            }
        }
        !large.is_empty()
    }

    pub(super) fn remove(&mut self, id: u64, entry: AppliedEntry, writes: &mut PendingWrites) {
        let Some(session) = self.by_id.remove(&id) else { return };
        choices::note(|| Choice::SessionEvicted(id));
        self.by_use.remove(&(session.last_used, id));
        self.counts.remove(session.tenant, 1);
        self.reply_bytes.remove(session.tenant, session.reply_bytes);
        writes.insert(entry.generation.session(id), None);
        for sequence in session.replies.into_keys() {
            writes.insert(entry.generation.session_reply(id, sequence), None);
        }
    }
}
