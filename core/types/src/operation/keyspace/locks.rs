//! What Consul's API needs beyond etcd's: flags, sessions that lock keys, and operations with a condition of their own.
//!
//! A session is a lease with a [`LockSession`] beside it. It holds the lock of each key that has this lease.

use bytes::Bytes;

use crate::codec::codec;
use crate::name::Key;
use crate::operation::KeyValue;
use crate::types::Version;

/// The most leases with which a keyspace takes another session.
pub const SESSIONS_MAX: u64 = 100_000;
/// The maximum size of [`LockSession::description`].
pub const DESCRIPTION_BYTES_MAX: usize = 8 << 10;
/// The longest lock delay, as in Consul.
pub const LOCK_DELAY_MS_MAX: u64 = 60_000;
/// The largest value with which a lock can be released in a full bucket.
const RELEASED_BYTES_MAX: usize = 4 << 10;

/// The metadata that a key has only through Consul's API. Other puts keep it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Attributes {
    /// A number of the client's choice.
    pub flags: u64,
    /// How often the lock was acquired.
    pub lock_index: u64,
    /// The behavior of the session that holds the lock.
    pub lock: Option<Behavior>,
}

/// What happens to the keys of a session when it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Behavior {
    /// They stay, without their locks.
    Release,
    /// They are deleted, like those of any other lease.
    Delete,
}

/// The part of a session that a lease lacks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LockSession {
    /// The id of its lease.
    pub id: u64,
    /// The index of the keyspace's sessions after its creation. The group sets it.
    pub index: u64,
    /// What happens to its keys when it ends.
    pub behavior: Behavior,
    /// For how long nobody can lock these keys then.
    pub lock_delay_ms: u64,
    /// What the protocol shows about it, such as its name.
    pub description: Bytes,
}

/// An operation whose guard sees the operations before it. If any guard fails, the transaction changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct GuardedOp {
    /// The key.
    pub key: Key,
    /// The condition.
    pub guard: Guard,
    /// The effect.
    pub action: Action,
}

/// The condition of a [`GuardedOp`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Guard {
    /// There is none.
    Always,
    /// The key exists, or does not.
    Exists(bool),
    /// The key exists with this version.
    VersionIs(Version),
    /// The key has this version, if it exists.
    MissingOr(Version),
    /// The key exists with this lease, or with none for 0.
    HeldBy(u64),
}

/// The effect of a [`GuardedOp`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// There is none.
    Check,
    /// The result has the value.
    Read,
    /// Deletes the key.
    Delete,
    /// Sets the key, unless that would change nothing.
    Put {
        /// The value.
        value: Bytes,
        /// See [`Attributes::flags`].
        flags: u64,
        /// What happens to its lock.
        locking: Locking,
    },
    /// Changes only the flags, if the key exists.
    SetFlags(u64),
}

/// What a put does to the lock of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Locking {
    /// It stays. As in Consul, [`Attributes::lock_index`] returns to 0.
    Keep,
    /// This session gets it, or the operation fails.
    Acquire(u64),
    /// It is released, without a lock delay.
    Release,
}

/// Why a [`GuardedOp`] has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unmet {
    /// Its guard does not hold, or another session has the lock.
    Guard,
    /// The session does not exist.
    NoSession,
    /// The lock delay of the key's last holder has not passed.
    LockDelay,
}

impl Attributes {
    pub const NONE: Attributes = Attributes { flags: 0, lock_index: 0, lock: None };
}

impl LockSession {
    pub fn is_valid(&self) -> bool {
        self.id != 0 && self.lock_delay_ms <= LOCK_DELAY_MS_MAX && self.description.len() <= DESCRIPTION_BYTES_MAX
    }
}

impl Guard {
    /// Returns whether it holds for this state of its key.
    pub fn holds(self, found: Option<&KeyValue>) -> bool {
        match self {
            Guard::Always => true,
            Guard::Exists(exists) => found.is_some() == exists,
            Guard::VersionIs(version) => found.is_some_and(|found| found.entry.version == version),
            Guard::MissingOr(version) => found.is_none_or(|found| found.entry.version == version),
            Guard::HeldBy(id) => found.is_some_and(|found| found.lease == id),
        }
    }
}

impl GuardedOp {
    /// Returns whether a full bucket takes it although it is a put. Each lock is released only once.
    pub fn is_small_release(&self) -> bool {
        matches!((self.guard, &self.action), (Guard::HeldBy(1..), Action::Put { value, locking: Locking::Release, .. }) if value.len() <= RELEASED_BYTES_MAX)
    }
}

impl Action {
    /// Returns whether it can change its key.
    pub fn is_write(&self) -> bool {
        !matches!(self, Action::Check | Action::Read)
    }
}

codec! { struct Attributes { flags, lock_index, lock } }
codec! { enum Behavior { 0: Release, 1: Delete } }
codec! { struct LockSession { id, index, behavior, lock_delay_ms, description } }
codec! { struct GuardedOp { key, guard, action } }
codec! { enum Guard { 0: Always, 1: Exists(exists), 2: VersionIs(version), 3: MissingOr(version), 4: HeldBy(id) } }
codec! { enum Action { 0: Check, 1: Read, 2: Delete, 3: Put { value, flags, locking }, 4: SetFlags(flags) } }
codec! { enum Locking { 0: Keep, 1: Acquire(id), 2: Release } }
codec! { enum Unmet { 0: Guard, 1: NoSession, 2: LockDelay } }
