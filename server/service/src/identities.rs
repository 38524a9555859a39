//! Identities, which are the users of a cluster: the calls that create and revoke them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drey_core::Error;
use drey_core::internal::{Command, Operation, Reply};
use drey_core::name::BucketName;
use drey_core::printable::printable;
use drey_core::system::{Grant, Identity, Members, SystemWrite};
use drey_io::runtime;
use drey_tls::{generate_token, hash_token};
use futures_lite::future;
use futures_util::future::join_all;

use crate::members::Administration;
use crate::{Backend, wrong_reply};

/// How long the creation of an identity waits for a member that lags.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(2);

/// How often that member is asked.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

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
    /// Creates an identity. Returns its token, which cannot be read later. The members that
    /// are in reach accept it by then.
    pub async fn create_identity(&self, new: NewIdentity) -> Result<Option<String>, Error> {
        self.create_identity_with(new, None).await
    }

    /// Like [`Self::create_identity`]. With a password, the identity can also log in with that.
    #[doc(hidden)]
    pub async fn create_identity_with(
        &self,
        new: NewIdentity,
        password: Option<String>,
    ) -> Result<Option<String>, Error> {
        let NewIdentity { name, grants, is_admin, by_certificate, ttl_ms } = new;
        grants.iter().try_for_each(check_can_match)?;
        let created_ms = runtime::now().wall_ms;
        let token = match (by_certificate, password) {
            (true, None) => None,
            (true, Some(_)) => return Err(Error::invalid("an identity has a certificate or a password, not both")),
            (false, None) => Some(generate_token().map_err(no_token)?),
            (false, Some(password)) => Some(self.call().token_of_password(password, &name, created_ms).await?),
        };
        let action = format!("create identity {name}");
        let identity = Identity {
            name,
            token: token.as_deref().map(|token| hash_token(token.as_bytes())),
            is_admin,
            grants,
            created_ms,
            expires_ms: ttl_ms.map(|ttl_ms| created_ms.saturating_add(ttl_ms)),
        };
        let began = Instant::now();
        let members = self.change(&action, SystemWrite::CreateIdentity { identity, only_first: false }).await?;
        // The first identity ends the access of its anonymous creator.
        let own_token = self.call().caller().token().filter(|_| self.identities().next().is_some());
        // The token must reach its caller, because it cannot be read later.
        let patience = LAG_MAX.min(Duration::from_millis(self.call().left_ms() / 2).saturating_sub(began.elapsed()));
        self.wait_until_known(&members, own_token.or(token.clone()), patience).await;
        Ok(token)
    }

    /// Revokes an identity. Returns whether there was one.
    pub async fn revoke_identity(&self, name: String) -> Result<bool, Error> {
        let existed = self.identities().any(|identity| identity.name == name);
        self.change(&format!("revoke identity {name}"), SystemWrite::RevokeIdentity { name }).await?;
        Ok(existed)
    }

    async fn change(&self, action: &str, write: SystemWrite) -> Result<Arc<Members>, Error> {
        let changed = self.call().ask(Operation::Write(Command::system(write))).await;
        let changed = changed.and_then(|reply| match reply {
            Reply::Members { members, .. } => Ok(members),
            other => Err(wrong_reply(&other)),
        });
        self.audit(action, changed)
    }

    /// Waits until each member in reach has applied a change. Even this node may learn of it after
    /// the leader's reply.
    pub(crate) async fn wait_until_known(&self, members: &Members, token: Option<String>, patience: Duration) {
        future::or(self.poll_members(members, token), runtime::sleep(patience)).await;
    }

    async fn poll_members(&self, members: &Members, token: Option<String>) {
        let backend = self.call().backend();
        let (Ok(node), Ok(status)) = (backend.node(), backend.status().await) else { return };
        let in_reach = members.iter().filter(|it| it.id == status.node || status.reachable.contains(&it.id));
        let others = in_reach.filter_map(|member| node.other_member(&member.name, token.as_deref()).ok());
        join_all(others.map(async |other| {
            loop {
                let known = match &other {
                    Some(other) => other.ask(async |client| Ok(client.status().await?.member_changes)).await,
                    None => Ok(backend.member_changes()),
                };
                if !known.is_ok_and(|changes| changes < members.changes()) {
                    return;
                }
                runtime::sleep(POLL_INTERVAL).await;
            }
        }))
        .await;
    }
}

/// Users of etcd and Redis are used to grants for prefixes of keys. Such a grant would allow nothing.
fn check_can_match(grant: &Grant) -> Result<(), Error> {
    let name = grant.buckets.strip_suffix('*').unwrap_or(&grant.buckets);
    if !grant.buckets.is_empty() && BucketName::new(name.to_owned()).is_ok() {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the grant {:?} matches no bucket: a grant is for whole buckets, such as app:write or app-*:read, and not \
         for a prefix of keys",
        printable(&grant.to_string(), 200)
    )))
}

fn no_token(error: impl std::fmt::Display) -> Error {
    Error::NotReady(format!("no token can be made: {error}"))
}
