//! Writes of an embedded node, which are repeated while that is safe and there is time.
//!
//! If the leader fails during a write, the write may or may not be applied. So it has an id (see
//! [`crate::node::sessions`]), and is repeated under the same id, which applies it only once. A
//! node that is the only member leads all groups, and needs no ids.

use std::time::Instant;

use drey_core::Error;
use drey_core::operation::{Command, Operation, Reply, Write};

use crate::calls::requests::{FromReply, SessionReply};
use crate::config::whole_ms;
use crate::node::handle::NodeHandle;
use crate::node::sessions::{NextStep, SessionWrite};

/// The maximum number of attempts. There is no pause in between, because each attempt waits for a
/// leader.
const ATTEMPTS_MAX: u32 = 4;

impl NodeHandle {
    /// Performs an operation within this handle's time limit.
    pub(crate) async fn perform(&self, operation: Operation) -> Result<Reply, Error> {
        match operation {
            Operation::Write(command) if may_have_id(&command) && !self.shared.roster.is_alone() => {
                // Boxed, so that the futures of other operations stay small.
                Box::pin(self.write_once(command)).await
            }
            operation => self.call(operation, whole_ms(self.timeout())).await,
        }
    }

    /// Writes, and repeats the write if it was not proposed, or if its outcome is unknown.
    async fn write_once(&self, command: Command) -> Result<Reply, Error> {
        let until = Instant::now() + self.timeout();
        let mut id = None;
        let mut may_be_applied = false;
        let mut attempts = 0;
        loop {
            let error = match self.attempt(command.clone(), &mut id, until).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            attempts += 1;
            let may_repeat = match error.plain() {
                Error::NoLeader => true,
                Error::OutcomeUnknown => {
                    may_be_applied = true;
                    id.is_some()
                }
                // The session was not used for too long. The next attempt opens another one.
                Error::SessionExpired if !may_be_applied => {
                    id.take().iter().for_each(|expired| self.shared.sessions.forget(expired));
                    true
                }
                _ => false,
            };
            if !may_repeat || attempts == ATTEMPTS_MAX || left_ms(until) == 0 {
                return Err(if may_be_applied { unless_denied(error) } else { error });
            }
        }
    }

    async fn attempt(&self, command: Command, id: &mut Option<SessionWrite>, until: Instant) -> Result<Reply, Error> {
        if id.is_none() {
            *id = self.begin(&command, until).await?;
        }
        let id = id.as_ref().map(SessionWrite::id);
        self.call(Operation::Write(Command { id, ..command }), left_ms(until)).await
    }

    /// Gives the write an id in the session of its group, which is opened if necessary. Returns
    /// `None` if the write goes without an id. It is then not repeated.
    async fn begin(&self, command: &Command, until: Instant) -> Result<Option<SessionWrite>, Error> {
        loop {
            match self.shared.sessions.begin(command.group(self.groups())) {
                NextStep::Write(write) => return Ok(Some(write)),
                NextStep::Full => return Ok(None),
                // The next iteration checks whether the session was opened.
                NextStep::Wait(opened) => drop(opened.await),
                NextStep::Open(opening) => {
                    let open = Command { bucket: command.bucket.clone(), id: None, write: Write::OpenSession };
                    match self.call(Operation::Write(open), left_ms(until)).await {
                        Ok(reply) => opening.opened(SessionReply::from_reply(reply)?.session),
                        // The write itself was not sent.
                        Err(Error::OutcomeUnknown) => return Err(Error::NoLeader),
                        Err(error) => return Err(error),
                    }
                }
            }
        }
    }
}

/// Returns whether a write can have an id. Changes of the members can be repeated without one, and
/// so can the opening of a session.
fn may_have_id(command: &Command) -> bool {
    command.id.is_none() && !command.write.is_of_system_group() && !matches!(command.write, Write::OpenSession)
}

fn left_ms(until: Instant) -> u64 {
    whole_ms(until.saturating_duration_since(Instant::now()))
}

/// Returns the error of a write after an attempt with an unknown outcome. An error that means "not
/// applied" is only true for its own attempt, so the outcome of the write remains unknown.
fn unless_denied(error: Error) -> Error {
    match error.plain() {
        Error::NoLeader
        | Error::NotReady(_)
        | Error::SessionExpired
        | Error::Overloaded(_)
        | Error::QuotaExceeded(_) => Error::OutcomeUnknown,
        _ => error,
    }
}
