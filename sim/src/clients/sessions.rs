//! The sessions of the simulated clients. In most seeds, some or all clients give their writes ids.
//! They repeat a write with the same id through any node until they know its outcome. The checkers
//! see it as one operation. If it was applied twice, an old value would replace a newer one.

use std::collections::BTreeMap;

use drey_core::operation::keyspace::Refusal;
use drey_core::operation::{Operation, Reply, WriteId};
use drey_core::{Error, GroupId};

/// The most attempts of a write. After that, its outcome is unknown.
const ATTEMPTS_MAX: u32 = 4;

/// One in this many writes has an idempotency key instead of a session's number.
const KEYED_EVERY: u64 = 4;

/// The sessions of one client, by group.
#[derive(Default)]
pub struct Sessions(BTreeMap<GroupId, Session>);

struct Session {
    id: u64,
    next: u64,
}

/// A write with an id, which is repeated until its outcome is known.
#[derive(Clone, Debug)]
pub struct RetryableWrite {
    /// The write with its id.
    pub operation: Operation,
    /// How long the client waits for each reply.
    pub deadline_in_ms: u64,
    attempts: u32,
}

/// What a reply to a write with an id means.
#[derive(Debug, PartialEq, Eq)]
pub enum Settled {
    /// The outcome is known.
    Known,
    /// The outcome is unknown, and the write is repeated.
    Again,
    /// The outcome is unknown, and this was the last attempt.
    Unknown,
}

/// Returns whether an error means that this attempt was not proposed, and never will be.
pub fn was_not_proposed(error: &Error) -> bool {
    matches!(
        error,
        Error::NoLeader
            | Error::NotReady(_)
            | Error::Overloaded(_)
            | Error::QuotaExceeded(_)
            | Error::Refused(_)
            | Error::FutureVersion(_)
            | Error::NoHistory(_)
            | Error::Importing(_)
            | Error::Keyspace(Refusal::LeaseExists)
            | Error::SessionExpired
    )
}

impl Sessions {
    /// Gives a write an id. Returns `None` if there is no session in its group.
    pub fn identify(
        &mut self,
        group: GroupId,
        operation: &mut Operation,
        deadline_in_ms: u64,
    ) -> Option<RetryableWrite> {
        let Operation::Write(command) = operation else { return None };
        let session = self.0.get_mut(&group)?;
        // A client sends one request at a time, so all earlier ones are complete.
        command.id = Some(match session.next.is_multiple_of(KEYED_EVERY) {
            true => WriteId::from_idempotency_key(format!("{}-{}", session.id, session.next).as_bytes(), b"write"),
            false => WriteId { session: session.id, sequence: session.next, first_unacked: session.next },
        });
        session.next += 1;
        Some(RetryableWrite { operation: operation.clone(), deadline_in_ms, attempts: 1 })
    }

    /// Returns whether a write to this group needs a session first.
    pub fn are_missing(&self, group: GroupId) -> bool {
        !self.0.contains_key(&group)
    }

    /// Adds a session.
    pub fn opened(&mut self, group: GroupId, id: u64) {
        self.0.insert(group, Session { id, next: 1 });
    }

    /// Removes the session of this group, which has expired.
    pub fn forget(&mut self, group: GroupId) {
        self.0.remove(&group);
    }
}

impl RetryableWrite {
    /// Interprets a reply, or a missing one.
    pub fn settle(&mut self, answer: Option<&Result<Reply, Error>>) -> Settled {
        let known = match answer {
            Some(Ok(_)) => true,
            None | Some(Err(Error::OutcomeUnknown | Error::DeadlineExceeded)) => false,
            // This attempt was not applied, but earlier ones may have been.
            Some(Err(error)) if was_not_proposed(error) => self.attempts == 1,
            // The state machine returned this error, and would have done so for each attempt.
            Some(Err(_)) => true,
        };
        if known {
            return Settled::Known;
        }
        // Another attempt would get the same reply: while a member runs an older version, the
        // cluster's format stays as it is.
        let is_final = matches!(
            answer,
            Some(Err(Error::SessionExpired
                | Error::Refused(_)
                | Error::FutureVersion(_)
                | Error::NoHistory(_)
                | Error::Importing(_)
                | Error::Keyspace(Refusal::LeaseExists)))
        );
        if self.attempts == ATTEMPTS_MAX || is_final {
            return Settled::Unknown;
        }
        self.attempts += 1;
        Settled::Again
    }
}
