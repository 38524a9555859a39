//! Binds the session or the idempotency key of a write to the identity of its caller.
//!
//! Every write of every protocol passes here. Callers without an identity may use all buckets, and
//! their sessions have no owner. Neither have those from before the cluster had
//! [`FORMAT_WITH_OWNERS`]. An identity may continue such a session only if it may write everywhere,
//! because the session can hold the reply about any bucket.

use std::cell::RefCell;
use std::collections::HashMap;

use drey_core::format::FORMAT_WITH_OWNERS;
use drey_core::operation::cost::Cost;
use drey_core::operation::{Command, Operation, Owner, Reply, Write, WriteId};
use drey_core::{Error, GroupId};
use drey_node::node::instruments::identity_connections_max;

use crate::Call;
use crate::budgets::Tenant;

/// The maximum number of sessions that a connection remembers. Beyond it, it forgets all of them.
const KNOWN_MAX: usize = 256;

/// A session as a caller names it.
type SessionName = (Owner, GroupId, u64);

/// The stored numbers of the sessions that a caller has used, so that a write needs one attempt.
#[derive(Debug, Default)]
pub(crate) struct KnownSessions(RefCell<HashMap<SessionName, u64>>);

impl KnownSessions {
    fn remember(&self, name: SessionName, stored: u64) {
        let mut known = self.0.borrow_mut();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(name, stored);
    }
}

/// A write in a session that is the caller's own, or has no owner.
pub(crate) struct UncertainSession {
    name: SessionName,
    owned: WriteId,
    /// The write for a session without an owner.
    unowned: Command,
}

impl Call {
    /// Returns the owner of what the caller makes.
    pub fn owner(&self) -> Owner {
        self.caller().owner(&self.backend().access())
    }

    /// Lets what the connection takes from the budgets count for the caller's identity. A request
    /// without credentials does not change an identity, which could otherwise take a second share.
    pub(crate) fn count_for_caller(&self) {
        let (rules, before) = (self.backend().access(), self.client().tenant());
        let tenant = if rules.identities().is_empty() {
            Tenant::Everybody
        } else {
            match self.caller().owner(&rules) {
                Owner::ANONYMOUS if self.caller().authenticate(&rules).is_err() => match before {
                    Tenant::Everybody => Tenant::Strangers,
                    before => before,
                },
                owner => Tenant::Identity(owner),
            }
        };
        if tenant != before {
            self.client().serve(tenant, Some(identity_connections_max(self.backend().node())));
        }
    }

    /// Returns whether the caller may see and remove what others have made.
    pub fn is_administrator(&self) -> bool {
        self.caller().may_administer(&self.backend().access()).is_ok()
    }

    /// Fails if the caller has no permission for any bucket.
    pub fn may_use_buckets(&self) -> Result<(), Error> {
        self.caller().may_use_buckets(&self.backend().access())
    }

    /// Binds a write to its caller. If this returns a session, [`Call::settle`] must get the reply.
    pub(crate) fn bind(&self, operation: &mut Operation) -> Option<Box<UncertainSession>> {
        let Operation::Write(command) = operation else { return None };
        let opens_session = matches!(command.write, Write::OpenSession);
        if command.id.is_none_or(|id| id == WriteId::AUTOMATIC) && !opens_session {
            return None;
        }
        let rules = self.backend().access();
        if rules.is_open() || rules.format() < FORMAT_WITH_OWNERS {
            return None;
        }
        let owner = self.caller().owner(&rules);
        match command.id {
            Some(id) if id.is_keyed() => command.id = Some(id.owned_by(owner)),
            _ if owner == Owner::ANONYMOUS => {}
            None => *command = Command::open_session_for(owner, command.bucket.clone()),
            Some(id) if self.caller().may_write_everywhere(&rules) => {
                let name = (owner, command.group(self.groups()), id.session);
                if let Some(&session) = self.caller().sessions().0.borrow().get(&name) {
                    command.id = Some(WriteId { session, ..id });
                    return None;
                }
                let (owned, unowned) = (id.owned_by(owner), command.clone());
                command.id = Some(owned);
                return Some(Box::new(UncertainSession { name, owned, unowned }));
            }
            Some(id) => command.id = Some(id.owned_by(owner)),
        }
        None
    }

    /// Takes the reply to a write in the caller's own session. If there is no such session, the
    /// write was not applied, and goes to the session without an owner.
    pub(crate) async fn settle(
        &self,
        UncertainSession { name, owned, unowned }: UncertainSession,
        answer: Result<Reply, Error>,
    ) -> Result<Reply, Error> {
        let (stored, answer) = match answer {
            Err(Error::SessionExpired) => {
                let cost = Cost::of(&unowned);
                (name.2, self.reserve_and_ask(Operation::Write(unowned), cost, self.left_ms()).await)
            }
            answer => (owned.session, answer),
        };
        if answer.is_ok() {
            self.caller().sessions().remember(name, stored);
        }
        answer
    }
}
