//! Checks who makes a call and what they may do. Refusals go to the audit log.

use std::sync::Arc;
use std::time::Duration;

use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::operation::Operation;
use drey_core::system::Permission;
use drey_core::system::access::{BucketRights, Privileges};
use drey_node::metrics::label_of;
use drey_node::{OtherMember, runtime};
use http::{HeaderMap, HeaderValue, header};

use super::Call;
use crate::access::AccessSettings;
use crate::{Permissions, audit};

/// For this time after its start, a node lets calls wait until it knows whether they need credentials.
const CATCHES_UP_WITHIN: Duration = Duration::from_secs(5);
const CATCH_UP_CHECK_INTERVAL: Duration = Duration::from_millis(5);

impl Call {
    /// Waits while a node that has just started asks a quorum whether its cluster still has no identities. The clients
    /// of such a cluster expect to be served at once, and few of them would try again.
    pub async fn await_access_rules(&self) {
        let is_asking = || {
            let rules = self.backend.access();
            let is_starting = |node| drey_node::node::instruments::uptime(node) < CATCHES_UP_WITHIN;
            !rules.is_certain && rules.knows_no_identity && is_starting(self.backend.node())
        };
        while is_asking() {
            Box::pin(runtime::sleep(CATCH_UP_CHECK_INTERVAL)).await;
        }
    }

    /// Returns whether the node serves everybody.
    pub fn is_open(&self) -> bool {
        self.backend.access().is_open()
    }

    /// Returns whether the cluster has identities, such as tokens.
    pub fn has_identities(&self) -> bool {
        !self.backend.access().identities().is_empty()
    }

    /// Authenticates the connection with a token. Fails and changes nothing if the token is
    /// invalid, or if it is not the token of `name`.
    pub fn log_in(&self, name: Option<&[u8]>, token: &[u8]) -> Result<(), Error> {
        let rules = self.backend.access();
        let logged_in = self.caller.log_in(&rules, name, token);
        audit::login(self, name, &logged_in);
        logged_in?;
        self.count_for_caller();
        self.client.check_admitted()
    }

    /// Returns the permissions of the caller. Fails while this node does not know them yet.
    pub fn permissions(&self) -> Result<Permissions, Error> {
        let rules = self.backend.access();
        match self.caller.authenticate(&rules) {
            Err(error @ Error::NotReady(_)) => Err(error),
            _ => Ok(self.caller.permissions(&rules)),
        }
    }

    /// Returns the permissions of a caller with this authorization header.
    pub fn permissions_with(&self, authorization: HeaderValue) -> Result<Permissions, Error> {
        let caller = self.caller.of_request(&HeaderMap::from_iter([(header::AUTHORIZATION, authorization)]));
        let rules = self.backend.access();
        let authenticated = caller.authenticate(&rules);
        authenticated.inspect_err(|error| audit::denied(&caller, &rules, "log in", error))?;
        Ok(caller.permissions(&rules))
    }

    /// Returns whether the host name of a request needs no check. Anybody can own a
    /// domain that resolves to this node, but not have a certificate for it, nor a valid token.
    pub fn is_host_trusted(&self) -> bool {
        let rules = self.backend.access();
        let judges_token = self.caller.has_token() && rules.is_certain && !rules.identities().is_empty();
        self.caller.is_encrypted() || judges_token || !(rules.allows_anonymous || rules.may_be_open)
    }

    /// Returns the addresses of this node and of the other members.
    pub fn own_addresses(&self) -> Vec<String> {
        let mut addresses = AccessSettings::of(&self.client).map(|it| it.addresses.clone()).unwrap_or_default();
        addresses.extend(
            drey_node::node::instruments::members(self.backend.node()).iter().map(|member| member.address.clone()),
        );
        addresses
    }

    /// Fails if this node does not serve the caller.
    pub fn authenticate(&self) -> Result<(), Error> {
        let rules = self.backend.access();
        if rules.is_open() {
            return Ok(());
        }
        self.caller.authenticate(&rules).inspect_err(|error| audit::denied(&self.caller, &rules, "call", error))
    }

    /// Fails if the caller may not see the log and the calls of others. The check uses only what
    /// this node knows, which is enough because watching changes nothing. So it also works without
    /// a quorum.
    pub fn may_watch(&self) -> Result<(), Error> {
        let rules = self.backend.access();
        self.caller.may_administer(&rules).inspect_err(|error| {
            audit::denied(&self.caller, &rules, "watch the node", error);
        })
    }

    /// Returns the member with this name. `None` means this node, for the empty name.
    pub fn other_member(&self, name: &str) -> Result<Option<OtherMember>, Error> {
        if name.is_empty() { Ok(None) } else { self.backend.node().other_member(name, self.caller.token().as_deref()) }
    }

    /// Returns the caller's user with its roles, if it has one.
    pub fn privileges(&self) -> Option<Arc<Privileges>> {
        let rules = self.backend.access();
        if rules.is_open() { None } else { self.caller.privileges(&rules) }
    }

    /// Returns the caller's rights in a bucket. None means that [`Call::may`] says all about them.
    pub fn restrictions(&self, bucket: &BucketName) -> Option<Arc<BucketRights>> {
        let rules = self.backend.access();
        if rules.is_open() { None } else { self.caller.restrictions(&rules, bucket.as_str()) }
    }

    /// Like [`Call::require`], but also succeeds if the caller's restricted rights are enough.
    pub fn require_or(
        &self,
        permission: Permission,
        bucket: &BucketName,
        action: &str,
        suffice: impl FnOnce(&BucketRights) -> bool,
    ) -> Result<(), Error> {
        if self.restrictions(bucket).is_some_and(|it| suffice(&it)) {
            Ok(())
        } else {
            self.require(permission, bucket, action)
        }
    }

    /// Fails if a bucket that the caller's first write would create has a bound quota, which the new bucket would lack.
    pub fn may_create(&self, bucket: &BucketName) -> Result<(), Error> {
        let rules = self.backend.access();
        self.caller.may_change_quota(&rules, bucket).inspect_err(|error| {
            audit::denied(&self.caller, &rules, "create_bucket", error);
        })
    }

    /// Fails if the caller has no permission for this operation. Otherwise, the audit log gets the keys that it reads.
    pub(crate) fn authorize(&self, operation: &Operation) -> Result<(), Error> {
        let rules = self.backend.access();
        if !rules.is_open() {
            self.caller.authorize(&rules, operation).inspect_err(|error| {
                audit::denied(&self.caller, &rules, label_of(operation), error);
            })?;
        }
        self.audit_reads_of(operation);
        Ok(())
    }
}
