//! Adds the identities of an archive to a cluster, so that its programs can log in again.
//!
//! A restore never changes an identity, and never brings back a name that the cluster has revoked.

use std::collections::BTreeSet;
use std::sync::Arc;

use drey_core::Error;
use drey_core::format::FORMAT_WITH_LOGOUTS;
use drey_core::name::BucketName;
use drey_core::operation::{Command, Operation, Write};
use drey_core::system::access::{AccessChange, Record, User};
use drey_core::system::{Identities, Members, SystemWrite};
use drey_core::unfinished_buckets::is_unfinished;

use super::repeat::{PATIENCE, START_PATIENCE, is_temporary, repeat};
use crate::calls::members::members_now;
use crate::node::handle::NodeHandle;
use crate::runtime;

/// When a restore adds identities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WithIdentities {
    /// In any cluster.
    Always,
    /// In none.
    Never,
    /// If it restores all buckets into another cluster, which has no data, and at most its first administrator.
    InNewCluster,
}

impl From<Option<bool>> for WithIdentities {
    fn from(asked: Option<bool>) -> WithIdentities {
        match asked {
            Some(true) => WithIdentities::Always,
            Some(false) => WithIdentities::Never,
            None => WithIdentities::InNewCluster,
        }
    }
}

/// What became of the identities of an archive.
#[derive(Clone, Debug, Default)]
pub struct RestoredIdentities {
    /// The number of those that were added.
    pub added: u64,
    /// The names of those that cannot log in as they did, although they have not expired. It is empty
    /// if the caller has asked only for buckets.
    pub omitted: Vec<String>,
    /// The members afterwards, if any were added.
    pub members: Option<Arc<Members>>,
}

/// What a restore will do with the identities. It is decided before the cluster gets the buckets.
pub(super) struct Plan {
    archived: Identities,
    /// Those that have not expired. The first identity of a cluster must be a permanent administrator.
    identities: Vec<Arc<User>>,
    adds: bool,
}

impl Plan {
    pub(super) async fn new(
        node: &NodeHandle,
        archived_cluster: &str,
        archived: Identities,
        with: WithIdentities,
        takes_all_buckets: bool,
    ) -> Result<Plan, Error> {
        let (is_wanted, adds) = match with {
            WithIdentities::Always if !archived.has_any() => {
                let why =
                    "the archive has no identities: only a backup of all buckets has them, if its cluster has any";
                return Err(Error::NotFound(why.to_owned()));
            }
            WithIdentities::Always => (true, true),
            WithIdentities::InNewCluster if takes_all_buckets && archived.has_any() => {
                (true, repeat(START_PATIENCE, is_temporary, || is_new(node, archived_cluster)).await?)
            }
            WithIdentities::InNewCluster | WithIdentities::Never => (false, false),
        };
        let now_ms = runtime::now().wall_ms;
        let mut identities: Vec<_> = archived
            .users()
            .filter(|it| is_wanted && it.expires_ms.is_none_or(|at_ms| at_ms > now_ms))
            .cloned()
            .collect();
        identities.sort_by_key(|identity| !identity.is_permanent_administrator());
        Ok(Plan { archived, identities, adds })
    }

    pub(super) async fn apply(self, node: &NodeHandle) -> Result<RestoredIdentities, Error> {
        let mut restored = RestoredIdentities::default();
        let Err(error) = self.add(node, &mut restored).await else { return Ok(restored) };
        let (added, all) = (restored.added, self.identities.len());
        let why = format!(
            "all buckets are restored, but only {added} of {all} identities were added: to add the others, restore one \
             bucket under another name, with `--identities`"
        );
        Err(Error::Explained { error: Box::new(error.plain().clone()), why })
    }

    async fn add(&self, node: &NodeHandle, restored: &mut RestoredIdentities) -> Result<(), Error> {
        if self.identities.is_empty() && !self.adds {
            return Ok(());
        }
        let current = || repeat(PATIENCE, is_temporary, || members_now(node));
        let mut members = current().await?;
        let writes = if self.adds { self.writes(&members) } else { Vec::new() };
        let has_writes = !writes.is_empty();
        for (write, users) in writes {
            let add = Operation::Write(Command { bucket: BucketName::DEFAULT, id: None, write });
            repeat(PATIENCE, is_temporary, || node.perform(add.clone())).await?;
            restored.added += users;
        }
        if has_writes {
            members = current().await?;
            restored.members = Some(Arc::clone(&members));
        }
        let present = members.identities();
        let omitted = self
            .identities
            .iter()
            .filter(|user| !can_log_in(user, present) || !self.has_same_roles(&user.roles, present));
        restored.omitted = omitted.map(|user| user.name.clone()).collect();
        let lacking = self.archived.issuers().filter(|issuer| present.issuer(&issuer.name).is_none());
        restored.omitted.extend(lacking.map(|issuer| format!("issuer {}", issuer.name)));
        Ok(())
    }

    /// Returns the writes that add what the cluster lacks, each with its number of users.
    fn writes(&self, members: &Members) -> Vec<(Write, u64)> {
        let present = members.identities();
        let users =
            self.identities.iter().filter(|user| is_free(user, members) && self.has_same_roles(&user.roles, present));
        // The names come first, so that a restore which fails halfway leaves no revoked certificate with all rights.
        let added: BTreeSet<&str> = users.clone().map(|user| user.name.as_str()).collect();
        let will_exist = |user: &User| added.contains(user.name.as_str()) || present.user(&user.name).is_some();
        let names = AccessChange::of_revoked_names(&self.archived, will_exist);
        let mut writes: Vec<_> = names.into_iter().map(|change| (Write::ChangeAccess(change.into()), 0)).collect();
        let has_grant_times = members.format() >= FORMAT_WITH_LOGOUTS;
        if !self.archived.has_records() && !has_grant_times {
            let create = |user: &User| SystemWrite::CreateIdentity { identity: user.identity(), only_first: false };
            writes.extend(users.map(|user| (Write::System(create(user)), 1)));
            return writes;
        }
        let others = self.archived.records().filter(|record| self.adds_other(record, present));
        let mut records = others.chain(users.cloned().map(Record::User)).peekable();
        while records.peek().is_some() {
            let mut change = AccessChange::default();
            let mut users = 0;
            while !change.is_full()
                && let Some(record) = records.next()
            {
                users += u64::from(matches!(record, Record::User(_)));
                if has_grant_times {
                    change.put_restored(present, record, runtime::now().wall_ms);
                } else {
                    change.put(present, record);
                }
            }
            change.enforces = records.peek().is_none() && !self.archived.is_empty();
            writes.push((Write::ChangeAccess(change.into()), users));
        }
        writes
    }

    /// Returns whether a record is no user, and is added.
    fn adds_other(&self, record: &Record, present: &Identities) -> bool {
        let fits = match record {
            Record::User(_) | Record::GrantTime(_) => false,
            Record::Issuer(issuer) => self.has_same_roles(issuer.roles(), present),
            Record::Role(_)
            | Record::RevokedCertificate(_)
            | Record::AdmittedNode(_)
            | Record::BoundQuota(_)
            | Record::Logouts(_) => true,
        };
        fits && present.record(&record.name()).is_none()
    }

    /// Another role of the same name could give a user more than it had.
    fn has_same_roles<'a>(&self, roles: impl IntoIterator<Item = &'a String>, present: &Identities) -> bool {
        roles.into_iter().all(|name| present.role(name).is_none_or(|role| Some(role) == self.archived.role(name)))
    }
}

async fn is_new(node: &NodeHandle, archived_cluster: &str) -> Result<bool, Error> {
    let identities = members_now(node).await?.identities().iter().count();
    if identities > 1 || node.shared.cluster_id.shown().to_string() == archived_cluster {
        return Ok(false);
    }
    // A restore that has failed can leave unfinished buckets.
    let buckets = node.list_buckets("").await?;
    Ok(buckets.iter().all(|it| is_unfinished(&it.name) || (it.name == BucketName::DEFAULT && it.keys_estimate == 0)))
}

/// Returns whether the cluster has never had an identity's name, and has not given its token to another.
fn is_free(user: &User, members: &Members) -> bool {
    let present = members.identities();
    !members.has_or_had_identity(&user.name)
        && present.user(&user.name).is_none()
        && user.secrets.iter().all(|secret| present.holder_of(&secret.hash).is_none())
}

/// Returns whether a user exists with the same secrets and rights.
fn can_log_in(archived: &User, present: &Identities) -> bool {
    present.user(&archived.name).is_some_and(|present| {
        let User { owner, created_ms, .. } = **present;
        present.secrets.iter().map(|it| it.hash).eq(archived.secrets.iter().map(|it| it.hash))
            && **present == User { owner, created_ms, secrets: present.secrets.clone(), ..archived.clone() }
    })
}
