//! Adds the identities of an archive to a cluster, so that its programs can log in again.
//!
//! A restore never changes an identity, and never brings back a name that the cluster has revoked.

use std::sync::Arc;

use drey_core::Error;
use drey_core::archive::is_unfinished;
use drey_core::internal::{Command, Operation};
use drey_core::name::BucketName;
use drey_core::system::{Identities, Identity, Members, SystemWrite};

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
    /// Those that have not expired. The first identity of a cluster must be a permanent administrator.
    identities: Vec<Identity>,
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
            WithIdentities::Always if archived.is_empty() => {
                let why =
                    "the archive has no identities: only a backup of all buckets has them, if its cluster has any";
                return Err(Error::NotFound(why.to_owned()));
            }
            WithIdentities::Always => (true, true),
            WithIdentities::InNewCluster if takes_all_buckets && !archived.is_empty() => {
                (true, repeat(START_PATIENCE, is_temporary, || is_new(node, archived_cluster)).await?)
            }
            WithIdentities::InNewCluster | WithIdentities::Never => (false, false),
        };
        let now_ms = runtime::now().wall_ms;
        let mut identities: Vec<_> =
            archived.iter().filter(|it| is_wanted && !it.is_expired(now_ms)).cloned().collect();
        identities.sort_by_key(|identity| !identity.is_permanent_administrator());
        Ok(Plan { identities, adds })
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
        if self.identities.is_empty() {
            return Ok(());
        }
        let current = || repeat(PATIENCE, is_temporary, || members_now(node));
        let mut members = current().await?;
        for identity in self.identities.iter().filter(|identity| self.adds && is_free(identity, &members)) {
            let create = SystemWrite::CreateIdentity { identity: identity.clone(), only_first: false };
            let create = Operation::Write(Command::system(create));
            repeat(PATIENCE, is_temporary, || node.perform(create.clone())).await?;
            restored.added += 1;
        }
        if restored.added > 0 {
            members = current().await?;
            restored.members = Some(Arc::clone(&members));
        }
        let omitted = self.identities.iter().filter(|identity| !can_log_in(identity, &members));
        restored.omitted = omitted.map(|identity| identity.name.clone()).collect();
        Ok(())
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
fn is_free(identity: &Identity, members: &Members) -> bool {
    !members.has_or_had_identity(&identity.name)
        && identity.token.is_none_or(|token| members.identities().with_token(&token).is_none())
}

/// Returns whether an identity exists with the same token and rights.
fn can_log_in(archived: &Identity, members: &Members) -> bool {
    let present = members.identities().get(&archived.name);
    present.is_some_and(|present| *present == Identity { created_ms: present.created_ms, ..archived.clone() })
}
