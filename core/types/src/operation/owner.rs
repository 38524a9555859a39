//! The owners of sessions and idempotency keys.
//!
//! Callers name a session by a small number, and choose idempotency keys freely. So a group stores
//! both under a hash of the owner and the name. Another owner who uses the same name finds nothing.

use sha2::{Digest, Sha256};

use crate::name::BucketName;
use crate::operation::{Command, Write, WriteId};
use crate::system::Identity;

/// An identity, as the owner of something that callers name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner(pub u64);

impl Owner {
    /// All callers without an identity. It is the lowest owner: see [`WriteId::key_owner`].
    pub const ANONYMOUS: Owner = Owner(2);

    /// Returns the owner that an identity is. A later identity with the same name is another one.
    pub fn of(identity: &Identity) -> Owner {
        let (token, created_ms) = (identity.token.unwrap_or_default(), identity.created_ms.to_le_bytes());
        Owner(hash(&[&token, &created_ms, identity.name.as_bytes()]).max(Owner::ANONYMOUS.0 + 1))
    }

    /// Returns a number that stands for the owner on all nodes.
    pub fn number(self) -> u64 {
        self.0
    }

    /// Returns the number under which a group stores this owner's session or idempotency key.
    pub fn stored_number(self, number: u64) -> u64 {
        hash(&[&self.0.to_le_bytes(), &number.to_le_bytes()])
    }
}

/// Returns 63 bits of a cryptographic hash, so that nobody can choose a name that leads to the
/// record of another owner. The highest bit is left to mark idempotency keys.
fn hash(parts: &[&[u8]]) -> u64 {
    let digest = parts.iter().fold(Sha256::new(), |hasher, part| hasher.chain_update(part)).finalize();
    u64::from_le_bytes(std::array::from_fn(|at| digest[at])) >> 1
}

impl WriteId {
    /// Returns this id within the sessions or the idempotency keys of an owner.
    pub fn owned_by(self, owner: Owner) -> WriteId {
        match self.is_keyed() {
            true => WriteId { first_unacked: owner.0, ..self },
            false => WriteId { session: owner.stored_number(self.session), ..self },
        }
    }

    /// Returns the owner of an idempotency key. A key acknowledges no replies, so `first_unacked`
    /// holds its owner, or 1 if it has none.
    pub fn key_owner(self) -> Option<Owner> {
        Some(Owner(self.first_unacked)).filter(|owner| self.is_keyed() && *owner >= Owner::ANONYMOUS)
    }
}

impl Command {
    /// Returns a write that opens a session for an owner. Only ids that went through
    /// [`WriteId::owned_by`] with this owner reach the session.
    pub fn open_session_for(owner: Owner, bucket: BucketName) -> Command {
        let id = WriteId::in_session(owner.0, 1, 1);
        Command { bucket, id: Some(id), write: Write::OpenSession }
    }

    /// Returns the owner of the session that this command opens. The write belongs to no session
    /// itself, so its id holds the owner.
    pub fn session_owner(&self) -> Option<Owner> {
        let id = self.id.filter(|id| matches!(self.write, Write::OpenSession) && !id.is_keyed())?;
        Some(Owner(id.session))
    }
}
