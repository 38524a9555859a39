//! The operations on one key, with the names and the errors that they have in a transaction.

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::Key;
use drey_core::operation::KeyValue;
use drey_core::operation::keyspace::locks::{Action, Guard, GuardedOp, Locking, Unmet};

use crate::go::quote;
use crate::response::{Failure, Served};
use crate::session_id;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Set,
    Cas,
    Lock,
    Unlock,
    Delete,
    DeleteCas,
    Get,
    GetOrEmpty,
    CheckIndex,
    CheckSession,
    CheckNotExists,
}

/// The arguments of a verb. Each ignores those that it does not need.
#[derive(Default)]
pub(crate) struct Arguments {
    pub key: Bytes,
    pub value: Bytes,
    pub flags: u64,
    pub index: u64,
    pub session: String,
}

impl Verb {
    pub(crate) fn named(name: &str) -> Option<Verb> {
        Some(match name {
            "set" => Verb::Set,
            "cas" => Verb::Cas,
            "lock" => Verb::Lock,
            "unlock" => Verb::Unlock,
            "delete" => Verb::Delete,
            "delete-cas" => Verb::DeleteCas,
            "get" => Verb::Get,
            "get-or-empty" => Verb::GetOrEmpty,
            "check-index" => Verb::CheckIndex,
            "check-session" => Verb::CheckSession,
            "check-not-exists" => Verb::CheckNotExists,
            _ => return None,
        })
    }

    pub(crate) fn is_write(self) -> bool {
        matches!(self, Verb::Set | Verb::Cas | Verb::Lock | Verb::Unlock | Verb::Delete | Verb::DeleteCas)
    }

    pub(crate) fn op(self, Arguments { key, value, flags, index, session }: &Arguments) -> Served<GuardedOp> {
        let put = |locking| Action::Put { value: value.clone(), flags: *flags, locking };
        let held = || Guard::HeldBy(session_id::parse(session.as_bytes()).unwrap_or(session_id::FOREIGN));
        let (guard, action) = match self {
            Verb::Set => (Guard::Always, put(Locking::Keep)),
            Verb::Cas if *index == 0 => (Guard::Exists(false), put(Locking::Keep)),
            Verb::Cas => (Guard::VersionIs(Version(*index)), put(Locking::Keep)),
            Verb::Lock | Verb::Unlock if session.is_empty() => return Err(Failure::internal("missing session")),
            Verb::Lock => (Guard::Always, put(Locking::Acquire(session_id::parse(session.as_bytes())?))),
            Verb::Unlock => (held(), put(Locking::Release)),
            Verb::Delete => (Guard::Always, Action::Delete),
            Verb::DeleteCas => (Guard::MissingOr(Version(*index)), Action::Delete),
            Verb::Get => (Guard::Exists(true), Action::Read),
            Verb::GetOrEmpty => (Guard::Always, Action::Read),
            Verb::CheckIndex => (Guard::VersionIs(Version(*index)), Action::Check),
            Verb::CheckSession if session.is_empty() => (Guard::HeldBy(0), Action::Check),
            Verb::CheckSession => (held(), Action::Check),
            Verb::CheckNotExists => (Guard::Exists(false), Action::Check),
        };
        Ok(GuardedOp { key: Key::new(key.clone())?, guard, action })
    }

    /// Says why an operation has failed. Clients match parts of these texts, so they are those of Consul's replies.
    pub(crate) fn explain(
        self,
        Arguments { key, index, session, .. }: &Arguments,
        found: Option<&KeyValue>,
        unmet: Unmet,
    ) -> String {
        let key = quote(&String::from_utf8_lossy(key));
        let session = quote(session);
        match (self, found) {
            _ if unmet == Unmet::NoSession => format!("invalid session {session}"),
            _ if unmet == Unmet::LockDelay => format!("failed to lock key {key} due to lock delay"),
            (Verb::Set | Verb::Cas, _) => format!("failed to set key {key}, index is stale"),
            (Verb::Delete | Verb::DeleteCas, _) => format!("failed to delete key {key}, index is stale"),
            (Verb::Lock, _) => format!("failed to lock key {key}, lock is already held"),
            (Verb::Unlock, _) => {
                format!("failed to unlock key {key}, lock isn't held, or is held by another session")
            }
            (Verb::Get | Verb::GetOrEmpty, _) => format!("key {key} doesn't exist"),
            (Verb::CheckNotExists, _) => format!("key {key} exists"),
            (Verb::CheckIndex, None) => format!("failed to check index, key {key} doesn't exist"),
            (Verb::CheckIndex, Some(found)) => {
                format!("failed index check for key {key}, current modify index {} != {index}", found.entry.version.0)
            }
            (Verb::CheckSession, None) => format!("failed to check session, key {key} doesn't exist"),
            (Verb::CheckSession, Some(found)) => {
                let holder = quote(&session_id::format(found.lease));
                format!("failed session check for key {key}, current session {holder} != {session}")
            }
        }
    }
}
