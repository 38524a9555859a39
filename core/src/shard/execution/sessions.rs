//! The sessions from which a shard takes the ids of its calls.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::Error;
use crate::limits::SESSION_REPLIES_MAX;
use crate::name::BucketName;
use crate::operation::{Reply, WriteId};
use crate::types::GroupId;

/// Beyond this number of sessions, those without calls are given up.
const IDLE_MAX: usize = 4_096;

/// The calls that share a session. They end in about the order in which they began, because a slow
/// one would keep the replies to all later ones, and soon hold them up.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    Writes(GroupId),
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
    },
}

/// Why there is no id now.
pub(super) enum NoId {
    /// The caller must open a session.
    Closed,
    Wait,
    Refused(Error),
}

impl Sessions {
    pub fn take_id(&mut self, scope: &Scope) -> Result<WriteId, NoId> {
        match self.0.get_mut(scope) {
            Some(Session::Open { id, next, in_progress }) => {
                let (sequence, first_unacked) = (*next, in_progress.first().copied().unwrap_or(*next));
                if sequence - first_unacked < SESSION_REPLIES_MAX {
                    in_progress.insert(sequence);
                    *next += 1;
                    return Ok(WriteId { session: *id, sequence, first_unacked });
                }
                return Err(NoId::Wait);
            }
            Some(Session::NotOpened(Error::NoLeader | Error::OutcomeUnknown | Error::DeadlineExceeded))
            | Some(Session::Opening) => return Err(NoId::Wait),
            Some(Session::NotOpened(error)) => return Err(NoId::Refused(error.clone())),
            None => {}
        }
        self.0.insert(scope.clone(), Session::Opening);
        Err(NoId::Closed)
    }

    pub fn opened(&mut self, scope: &Scope, answer: Result<Reply, Error>) {
        let session = match answer {
            Ok(Reply::SessionOpened { session }) => {
                Session::Open { id: session, next: 1, in_progress: BTreeSet::new() }
            }
            answer => Session::NotOpened(answer.err().unwrap_or(Error::OutcomeUnknown)),
        };
        self.0.insert(scope.clone(), session);
    }

    /// Lets the group forget the reply to a call.
    pub fn release(&mut self, scope: &Scope, released: Option<WriteId>) {
        if let (Some(released), Some(Session::Open { id, in_progress, .. })) = (released, self.0.get_mut(scope))
            && *id == released.session
        {
            in_progress.remove(&released.sequence);
        }
    }

    /// Gives up the session of an id that the group has refused.
    pub fn forget(&mut self, scope: &Scope, refused: WriteId) {
        if matches!(self.0.get(scope), Some(Session::Open { id, .. }) if *id == refused.session) {
            self.0.remove(scope);
        }
    }

    pub fn tick(&mut self) {
        let has_room = self.0.len() <= IDLE_MAX;
        self.0.retain(|_, session| match session {
            Session::Opening => true,
            Session::NotOpened(_) => false,
            Session::Open { in_progress, .. } => has_room || !in_progress.is_empty(),
        });
    }
}
