//! The sessions from which a shard takes the ids of its calls.

use std::collections::{BTreeMap, BTreeSet};

use drey_types::GroupId;
use drey_types::error::Error;
use drey_types::knobs::Knob;
use drey_types::limits::{SESSION_REPLIES_MAX, SESSION_REPLY_BYTES_PER_GROUP_MAX};
use drey_types::name::BucketName;
use drey_types::operation::{Reply, WriteId};

/// Beyond this number of sessions, those without calls are given up.
const IDLE_MAX: usize = 4_096;
/// About how much of a session's replies its group keeps. Too many would push out other sessions.
const KEPT_BYTES_MAX: usize = SESSION_REPLY_BYTES_PER_GROUP_MAX / 16;
/// The window of writes before the size of their replies is known.
const FIRST_WINDOW: u64 = 16;

/// The calls that share a session. They end in about the order in which they began, because a slow
/// one would keep the replies to all later ones, and soon hold them up.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    Writes(GroupId),
    /// The writes that found the session of their group full. A fence in another bucket may hold it.
    Overflow(BucketName),
    Tasks(BucketName),
}

#[derive(Default)]
pub(super) struct Sessions(BTreeMap<Scope, Session>);

enum Session {
    Opening,
    /// It is tried again after the next tick.
    NotOpened(Error),
    Open {
        id: u64,
        next: u64,
        in_progress: BTreeSet<u64>,
        /// How far `next` may be ahead of the oldest call.
        window: u64,
    },
}

/// Why there is no id now.
pub(super) enum NoId {
    /// The caller must open a session.
    Closed,
    Wait,
    /// The oldest call must end first.
    Full,
    Refused(Error),
}

impl Sessions {
    /// Returns whether no id is in use, and no session is being opened.
    pub(super) fn are_idle(&self) -> bool {
        self.0.values().all(|session| matches!(session, Session::Open { in_progress, .. } if in_progress.is_empty()))
    }

    pub(super) fn take_id(&mut self, scope: &Scope) -> Result<WriteId, NoId> {
        match self.0.get_mut(scope) {
            Some(Session::Open { id, next, in_progress, window }) => {
                let (sequence, first_unacked) = (*next, in_progress.first().copied().unwrap_or(*next));
                if sequence - first_unacked < Knob::CallWindow.or(*window as usize) as u64 {
                    in_progress.insert(sequence);
                    *next += 1;
                    return Ok(WriteId { session: *id, sequence, first_unacked });
                }
                return Err(NoId::Full);
            }
            Some(Session::NotOpened(Error::NoLeader | Error::OutcomeUnknown | Error::DeadlineExceeded))
            | Some(Session::Opening) => return Err(NoId::Wait),
            Some(Session::NotOpened(error)) => return Err(NoId::Refused(error.clone())),
            None => {}
        }
        self.0.insert(scope.clone(), Session::Opening);
        Err(NoId::Closed)
    }

    pub(super) fn opened(&mut self, scope: &Scope, answer: Result<Reply, Error>) {
        let session = match answer {
            Ok(Reply::SessionOpened { session }) => {
                // Tasks wait at their executor, where their owners take turns.
                let window = if matches!(scope, Scope::Tasks(_)) { SESSION_REPLIES_MAX } else { FIRST_WINDOW };
                Session::Open { id: session, next: 1, in_progress: BTreeSet::new(), window }
            }
            answer => Session::NotOpened(answer.err().unwrap_or(Error::OutcomeUnknown)),
        };
        self.0.insert(scope.clone(), session);
    }

    /// Lets the group forget the reply to a call.
    pub(super) fn release(&mut self, scope: &Scope, released: Option<WriteId>) {
        if let (Some(released), Some(Session::Open { id, in_progress, .. })) = (released, self.0.get_mut(scope))
            && *id == released.session
        {
            in_progress.remove(&released.sequence);
        }
    }

    /// Adapts the window of a session to the size of a reply.
    pub(super) fn see_reply(&mut self, scope: &Scope, reply: &Reply) {
        let bytes = match reply {
            Reply::Task(reply) => reply.len(),
            Reply::Batch { results, .. } | Reply::Txn { results, .. } => {
                results.iter().flat_map(|result| &result.entry).map(|entry| entry.key.len() + entry.value.len()).sum()
            }
            reply => reply.single_bytes(),
        };
        if let Some(Session::Open { window, .. }) = self.0.get_mut(scope) {
            *window = (*window + 1).min((KEPT_BYTES_MAX / bytes.max(1)) as u64).clamp(1, SESSION_REPLIES_MAX);
        }
    }

    /// Gives up the session of an id that the group has refused.
    pub(super) fn forget(&mut self, scope: &Scope, refused: WriteId) {
        if matches!(self.0.get(scope), Some(Session::Open { id, .. }) if *id == refused.session) {
            self.0.remove(scope);
        }
    }

    pub(super) fn tick(&mut self) {
        let has_room = self.0.len() <= Knob::IdleSessions.or(IDLE_MAX);
        self.0.retain(|_, session| match session {
            Session::Opening => true,
            Session::NotOpened(_) => false,
            Session::Open { in_progress, .. } => has_room || !in_progress.is_empty(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_size_of_replies() {
        let (mut sessions, scope) = (Sessions::default(), Scope::Writes(GroupId(1)));
        sessions.opened(&scope, Ok(Reply::SessionOpened { session: 1 }));
        let windows = [1, 1, KEPT_BYTES_MAX / 4, 1, 1].map(|bytes| {
            let ids: Vec<_> = std::iter::from_fn(|| sessions.take_id(&scope).ok()).collect();
            for id in &ids {
                sessions.see_reply(&scope, &Reply::Task(vec![0; bytes].into()));
                sessions.release(&scope, Some(*id));
            }
            ids.len()
        });
        assert_eq!(windows, [16, 32, 64, 4, 8]);
    }
}
