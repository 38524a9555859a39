//! The sessions from which a shard takes the ids of its calls, one for each group.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::Error;
use crate::limits::SESSION_REPLIES_MAX;
use crate::operation::{Reply, WriteId};
use crate::types::GroupId;

#[derive(Default)]
pub(super) struct Sessions(BTreeMap<GroupId, Session>);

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
    pub fn take_id(&mut self, group: GroupId) -> Result<WriteId, NoId> {
        match self.0.get_mut(&group) {
            Some(Session::Open { id, next, in_progress }) => {
                let (sequence, first_unacked) = (*next, in_progress.first().copied().unwrap_or(*next));
                if sequence - first_unacked < SESSION_REPLIES_MAX {
                    in_progress.insert(sequence);
                    *next += 1;
                    return Ok(WriteId { session: *id, sequence, first_unacked });
                }
                // If few calls hold the others up, they keep this session for themselves.
                if in_progress.len() as u64 > SESSION_REPLIES_MAX / 4 {
                    return Err(NoId::Wait);
                }
            }
            Some(Session::NotOpened(Error::NoLeader | Error::OutcomeUnknown | Error::DeadlineExceeded))
            | Some(Session::Opening) => return Err(NoId::Wait),
            Some(Session::NotOpened(error)) => return Err(NoId::Refused(error.clone())),
            None => {}
        }
        self.0.insert(group, Session::Opening);
        Err(NoId::Closed)
    }

    pub fn opened(&mut self, group: GroupId, answer: Result<Reply, Error>) {
        let session = match answer {
            Ok(Reply::SessionOpened { session }) => {
                Session::Open { id: session, next: 1, in_progress: BTreeSet::new() }
            }
            answer => Session::NotOpened(answer.err().unwrap_or(Error::OutcomeUnknown)),
        };
        self.0.insert(group, session);
    }

    /// Lets the group forget the reply to a call.
    pub fn release(&mut self, group: GroupId, released: Option<WriteId>) {
        if let (Some(released), Some(Session::Open { id, in_progress, .. })) = (released, self.0.get_mut(&group))
            && *id == released.session
        {
            in_progress.remove(&released.sequence);
        }
    }

    /// Gives up the session of an id that the group has refused.
    pub fn forget(&mut self, group: GroupId, refused: WriteId) {
        if matches!(self.0.get(&group), Some(Session::Open { id, .. }) if *id == refused.session) {
            self.0.remove(&group);
        }
    }

    pub fn tick(&mut self) {
        self.0.retain(|_, session| !matches!(session, Session::NotOpened(_)));
    }
}
