//! Identities, which are the users of a cluster: the released call that creates one.

use drey_client::proto::CreateTokenRequest;
use drey_core::Error;
use drey_core::system::Grant;

use crate::Backend;
use crate::members::Administration;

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
        let NewIdentity { name, grants, is_admin: admin, by_certificate: certificate, ttl_ms } = new;
        let grants = grants.iter().map(ToString::to_string).collect();
        let request = CreateTokenRequest { name, grants, admin, certificate, ttl_ms, password, ..Default::default() };
        Ok(self.create_user(request).await?.token)
    }
}
