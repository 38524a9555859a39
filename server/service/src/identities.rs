//! Identities, which are the users of a cluster: the calls that create and revoke them.

use drey_core::Error;
use drey_core::internal::{Command, Operation, Reply};
use drey_core::system::{Grant, Identity, SystemWrite};
use drey_io::runtime;
use drey_tls::{generate_token, hash_token};

use crate::members::Administration;
use crate::{Backend, wrong_reply};

/// A new user of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewIdentity {
    /// The name. It can also be the name in a client certificate.
    pub name: String,
    /// The permissions for buckets.
    pub grants: Vec<Grant>,
    /// Whether it is an administrator, with all permissions.
    pub is_admin: bool,
    /// Whether it has no token, and needs a client certificate with its name instead.
    pub by_certificate: bool,
    /// How long it is valid.
    pub ttl_ms: Option<u64>,
}

impl<B: Backend> Administration<'_, B> {
    /// Creates an identity. Returns its token, which cannot be read later.
    pub async fn create_identity(&self, new: NewIdentity) -> Result<Option<String>, Error> {
        let NewIdentity { name, grants, is_admin, by_certificate, ttl_ms } = new;
        let token = if by_certificate { None } else { Some(generate_token().map_err(no_token)?) };
        let created_ms = runtime::now().wall_ms;
        let action = format!("create identity {name}");
        let identity = Identity {
            name,
            token: token.as_deref().map(|token| hash_token(token.as_bytes())),
            is_admin,
            grants,
            created_ms,
            expires_ms: ttl_ms.map(|ttl_ms| created_ms.saturating_add(ttl_ms)),
        };
        self.change(&action, SystemWrite::CreateIdentity { identity, only_first: false }).await?;
        Ok(token)
    }

    /// Revokes an identity. Returns whether there was one.
    pub async fn revoke_identity(&self, name: String) -> Result<bool, Error> {
        let existed = self.identities().any(|identity| identity.name == name);
        self.change(&format!("revoke identity {name}"), SystemWrite::RevokeIdentity { name }).await?;
        Ok(existed)
    }

    async fn change(&self, action: &str, write: SystemWrite) -> Result<(), Error> {
        let changed = self.call().ask(Operation::Write(Command::system(write))).await;
        let changed = changed.and_then(|reply| match reply {
            Reply::Members { .. } => Ok(()),
            other => Err(wrong_reply(&other)),
        });
        self.audit(action, changed)
    }
}

fn no_token(error: impl std::fmt::Display) -> Error {
    Error::NotReady(format!("no token can be made: {error}"))
}
