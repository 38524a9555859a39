//! The sessions of an embedded node's writes, one for each group.
//!
//! A write in a session has an id, and is applied only once, however often it is sent. The cluster
//! keeps the replies of writes that are still in progress here, and forgets all others.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use drey_core::GroupId;
use drey_core::limits::SESSION_REPLIES_MAX;
use drey_core::operation::WriteId;

use crate::threads::mailbox::{Reply, ReplySender, reply};

/// The sessions by group, including the system group. Each has its own lock, which is only held for
/// a moment.
pub(crate) struct Sessions(Vec<Mutex<State>>);

#[derive(Default)]
enum State {
    #[default]
    Closed,
    /// A write opens the session, and the others wait.
    OpenSession(Vec<ReplySender<()>>),
    Open(Session),
}

struct Session {
    id: u64,
    /// The sequence number of the next write.
    next: u64,
    in_progress: BTreeSet<u64>,
}

/// What a write has to do next.
pub(crate) enum NextStep {
    /// It has an id, and can be sent.
    Write(SessionWrite),
    /// It has to open the session.
    Open(OpenSession),
    /// It has to wait until another write has opened the session, and begin again.
    Wait(Reply<()>),
    /// It is sent without an id: the session already has as many writes in progress as a group
    /// keeps replies for.
    Full,
}

impl Sessions {
    /// Returns the closed sessions of a node. `groups` is the number of groups that hold buckets.
    pub(crate) fn new(groups: u32) -> Sessions {
        Sessions((0..=groups).map(|_| Mutex::default()).collect())
    }

    /// Begins a write.
    pub(crate) fn begin(self: &Arc<Self>, group: GroupId) -> NextStep {
        let mut state = self.of(group);
        match &mut *state {
            State::Closed => {
                *state = State::OpenSession(Vec::new());
                NextStep::Open(OpenSession { sessions: Arc::clone(self), group })
            }
            State::OpenSession(waiting) => {
                let (sender, opened) = reply();
                waiting.push(sender);
                NextStep::Wait(opened)
            }
            State::Open(session) => {
                let first = session.in_progress.first().copied().unwrap_or(session.next);
                if session.next - first >= SESSION_REPLIES_MAX {
                    return NextStep::Full;
                }
                let sequence = session.next;
                session.next += 1;
                session.in_progress.insert(sequence);
                NextStep::Write(SessionWrite { sessions: Arc::clone(self), group, session: session.id, sequence })
            }
        }
    }

    /// Closes the session of a write, because it has expired. The next write opens another one.
    pub(crate) fn forget(&self, write: &SessionWrite) {
        let mut state = self.of(write.group);
        if matches!(&*state, State::Open(session) if session.id == write.session) {
            *state = State::Closed;
        }
    }

    fn of(&self, group: GroupId) -> MutexGuard<'_, State> {
        // Nothing panics while the lock is held.
        self.0[group.0 as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The task of opening a group's session. If it is dropped, another write tries.
pub(crate) struct OpenSession {
    sessions: Arc<Sessions>,
    group: GroupId,
}

impl OpenSession {
    /// Records that the session is open under this id.
    pub(crate) fn opened(self, id: u64) {
        *self.sessions.of(self.group) = State::Open(Session { id, next: 1, in_progress: BTreeSet::new() });
    }
}

impl Drop for OpenSession {
    fn drop(&mut self) {
        let mut state = self.sessions.of(self.group);
        // This drops the senders of the waiting writes, which also wakes these.
        if matches!(&*state, State::OpenSession(_)) {
            *state = State::Closed;
        }
    }
}

/// A write in a session. The cluster keeps the reply to the write until this is dropped.
pub(crate) struct SessionWrite {
    sessions: Arc<Sessions>,
    group: GroupId,
    session: u64,
    sequence: u64,
}

impl SessionWrite {
    /// Returns the write's id.
    pub(crate) fn id(&self) -> WriteId {
        let first_unacked = match &*self.sessions.of(self.group) {
            State::Open(session) if session.id == self.session => session.in_progress.first().copied(),
            _ => None,
        };
        let first_unacked = first_unacked.unwrap_or(self.sequence);
        WriteId { session: self.session, sequence: self.sequence, first_unacked }
    }
}

impl Drop for SessionWrite {
    fn drop(&mut self) {
        if let State::Open(session) = &mut *self.sessions.of(self.group)
            && session.id == self.session
        {
            session.in_progress.remove(&self.sequence);
        }
    }
}
