//! The sessions of the dashboard that their users have logged out of. A session is stored nowhere else: each node can
//! check it by itself until it expires.

use super::users::{check_count, check_name_and_grants};
use crate::codec::codec;
use crate::error::Error;

/// The most sessions in the record of one user.
const SESSIONS_MAX: usize = 32;

/// The sessions of one user that are refused although they have not expired.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Logouts {
    /// The name of the user.
    pub user: String,
    /// The sessions, in the order of their expiry.
    sessions: Vec<Session>,
    /// All sessions that expire up to this time are refused. It stands for those that did not fit into the list.
    until_ms: u64,
}

/// A session of the dashboard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Session {
    /// The time from which on it is refused in any case.
    pub expires_ms: u64,
    /// A hash of the text in which it is sent.
    pub id: u64,
}

codec! { struct Logouts { user, sessions, until_ms } }
codec! { struct Session { expires_ms, id } }

impl Logouts {
    /// Returns the record of a user who has not logged out yet.
    pub fn new(user: String) -> Logouts {
        Logouts { user, sessions: Vec::new(), until_ms: 0 }
    }

    /// Returns whether a session is refused.
    pub fn contains(&self, session: Session) -> bool {
        session.expires_ms <= self.until_ms || self.sessions.contains(&session)
    }

    /// Adds a session. If the list is full, the user's other sessions that expire before all listed ones are refused,
    /// too.
    pub fn add(&mut self, session: Session) {
        if let Err(place) = self.sessions.binary_search(&session) {
            self.sessions.insert(place, session);
        }
        if self.sessions.len() > SESSIONS_MAX {
            self.until_ms = self.until_ms.max(self.sessions.remove(0).expires_ms);
        }
    }

    /// Returns the time from which on the record is not needed.
    pub fn expires_ms(&self) -> u64 {
        self.sessions.last().map_or(0, |last| last.expires_ms).max(self.until_ms)
    }

    pub(super) fn validate(&self) -> Result<(), Error> {
        check_name_and_grants(&self.user, &[])?;
        check_count(&self.user, "logouts", self.sessions.len(), SESSIONS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_number_of_logouts_brings_a_session_back() {
        let session = |number: u64| Session { expires_ms: 1_000 + number, id: number };
        let mut logouts = Logouts::new("app".to_owned());
        (0..100).for_each(|number| logouts.add(session(number)));
        assert_eq!(logouts.validate(), Ok(()));
        assert!((0..100).all(|number| logouts.contains(session(number))));
        assert!(!logouts.contains(session(100)));
        assert!(!logouts.contains(Session { id: 0, ..session(99) }));
        assert_eq!(logouts.expires_ms(), session(99).expires_ms);
    }
}
