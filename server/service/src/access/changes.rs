//! Stores changes of users and roles, and waits until the members know them.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drey_core::Error;
use drey_core::format::{FORMAT_WITH_HOMES, FORMAT_WITH_LOGOUTS};
use drey_core::name::BucketName;
use drey_core::operation::{Command, Operation, Reply, Write};
use drey_core::system::access::AccessChange;
use drey_core::system::{Identities, Members};
use drey_node::auth::last_uses::LastUses;
use drey_node::runtime;
use futures_lite::future;
use futures_util::future::join_all;

use super::users::UNCONFIRMED;
use crate::members::Administration;
use crate::wrong_reply;
use drey_core::printable::printable;

/// How long a change waits for a member that lags.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(2);
/// How often that member is asked.
const POLL_INTERVAL: Duration = Duration::from_millis(3);
const ACTION_CHARS_MAX: usize = 2_000;

impl Administration<'_> {
    /// Returns the members and users of the cluster, as a quorum has them.
    pub async fn current_members(&self) -> Result<Arc<Members>, Error> {
        self.call().read_members().await
    }

    /// Stores the change that `plan` computes from the present users and roles. It runs again if another administrator
    /// has changed one of the same records meanwhile. `action` is for the audit log.
    pub async fn change_access<T, E: From<Error>>(
        &self,
        action: &str,
        plan: impl AsyncFnMut(&Identities, &mut AccessChange) -> Result<T, E>,
    ) -> Result<T, E> {
        Ok(self.change_access_and_confirm(action, plan).await?.0)
    }

    /// Like [`Self::change_access`]. If callers need credentials from this change on, it also returns the names of the
    /// members that have not confirmed it.
    pub(super) async fn change_access_and_confirm<T, E: From<Error>>(
        &self,
        action: &str,
        mut plan: impl AsyncFnMut(&Identities, &mut AccessChange) -> Result<T, E>,
    ) -> Result<(T, Vec<String>), E> {
        let began = Instant::now();
        loop {
            let mut change = AccessChange::default();
            let members = self.current_members().await?;
            let planned = plan(members.identities(), &mut change).await?;
            if change.is_empty() {
                return Ok((planned, Vec::new()));
            }
            if let Some(name) = change.new_users().find(|name| members.identities().is_admitted(name)) {
                let why =
                    format!("{name} is admitted as the certificate of a member, so no identity can have that name");
                return Err(Error::Refused(why).into());
            }
            if members.format() >= FORMAT_WITH_HOMES {
                self.note_users_without_certificates(members.identities(), &mut change).await;
            }
            if members.format() >= FORMAT_WITH_LOGOUTS {
                change.note_grant_times(members.identities(), runtime::now().wall_ms);
            }
            let is_first = change.enforces && members.identities().is_empty();
            match self.store_access(action, Write::ChangeAccess(change.into()), began, is_first).await {
                Err(Error::ConditionFailed) if began.elapsed().as_millis() < self.call().left_ms().into() => {}
                Err(Error::ConditionFailed) => {
                    return Err(Error::Overloaded("others keep changing the same user".into()).into());
                }
                stored => return Ok((planned, stored?)),
            }
        }
    }

    /// Any user of etcd's API can log in with a certificate, but most never have one. If the cluster remembered all their
    /// names for ever, short-lived users would fill that list. In doubt, a user counts as having had a certificate.
    async fn note_users_without_certificates(&self, identities: &Identities, change: &mut AccessChange) {
        let removed = change.removed_users().filter_map(|name| identities.user(name));
        let of_etcd: Vec<_> = removed.filter(|user| user.by_certificate && user.has_expiring_logins).collect();
        let node = self.call().backend().node();
        if of_etcd.is_empty() {
            return;
        }
        let (uses, is_complete) = LastUses::of_members(node).await;
        let verifies_certificates = drey_node::node::instruments::verifies_certificates(node);
        for user in of_etcd {
            let was_seen = uses.contains_key(&user.owner.number());
            let may_be_unseen = verifies_certificates && (user.secrets.is_empty() || !is_complete);
            if !was_seen && !may_be_unseen {
                change.note_without_certificate(user.name.clone());
            }
        }
    }

    /// Sends a write to the system group, and waits for the members in reach. If the write `is_first` to require
    /// credentials, returns the names of the members that have not confirmed it.
    pub(super) async fn store_access(
        &self,
        action: &str,
        write: Write,
        began: Instant,
        is_first: bool,
    ) -> Result<Vec<String>, Error> {
        let command = Command { bucket: BucketName::DEFAULT, id: None, write };
        command.validate()?;
        let changes = match self.call().ask(Operation::Write(command)).await {
            Ok(Reply::Put { version, .. }) => Ok(version.0),
            Ok(Reply::Members { members, .. }) => Ok(members.changes()),
            Ok(other) => Err(wrong_reply(&other)),
            Err(Error::ConditionFailed) => return Err(Error::ConditionFailed),
            Err(error) => Err(error),
        };
        let changes = self.audit(&printable(action, ACTION_CHARS_MAX), changes)?;
        // A new token must reach its caller, because it cannot be read later.
        let patience = LAG_MAX.min(Duration::from_millis(self.call().left_ms() / 2).saturating_sub(began.elapsed()));
        let confirmed = self.wait_until_known(changes, patience).await;
        let mut unconfirmed = Vec::new();
        if is_first {
            let node = self.call().backend().node();
            let members = drey_node::node::instruments::members(node);
            unconfirmed.extend(members.iter().map(|it| it.name.clone()).filter(|name| !confirmed.contains(name)));
        }
        if !unconfirmed.is_empty() {
            let members = unconfirmed.join(", ");
            tracing::warn!(members, "these members have not confirmed that callers need credentials: {UNCONFIRMED}");
        }
        Ok(unconfirmed)
    }

    /// Waits until each member in reach has applied so many changes. Even this node may learn of one after the leader's
    /// reply. Returns the names of those that have confirmed it.
    pub(crate) async fn wait_until_known(&self, changes: u64, patience: Duration) -> Vec<String> {
        let confirmed = RefCell::default();
        future::or(self.poll_members(changes, &confirmed), runtime::sleep(patience)).await;
        confirmed.into_inner()
    }

    async fn poll_members(&self, changes: u64, confirmed: &RefCell<Vec<String>>) {
        let backend = self.call().backend();
        let node = backend.node();
        let Ok(status) = backend.status().await else { return };
        let in_reach = status.members.iter().filter(|it| it.id == status.node || status.reachable.contains(&it.id));
        let token = self.call().caller().token();
        let others = in_reach.filter_map(|it| Some((&it.name, node.other_member(&it.name, token.as_deref()).ok()?)));
        join_all(others.map(async |(name, other)| {
            loop {
                let known = match &other {
                    Some(other) => other.ask(async |client| Ok(client.status().await?.member_changes)).await,
                    None => Ok(backend.member_changes()),
                };
                match known {
                    Ok(known) if known < changes => runtime::sleep(POLL_INTERVAL).await,
                    // If the change has ended the access of its author, a refusal shows that the member knows it.
                    Ok(_) | Err(Error::PermissionDenied(_)) => return confirmed.borrow_mut().push(name.clone()),
                    Err(_) => return,
                }
            }
        }))
        .await;
    }
}
