//! Gives a home its history when the first client of etcd or Consul arrives.
//!
//! A tenant's bucket exists before anybody knows which clients will use it. Those of etcd and Consul need a history,
//! and the collections of Redis cannot be in a bucket that has one. So the first of these clients decides.

use drey_core::Error;
use drey_core::operation::{Command, Operation, ReadMode, Write};
use drey_core::system::Permission;
use drey_core::system::access::Level;
use drey_node::ClientId;
use drey_node::calls::states;

use super::Keyspace;
use crate::audit;

/// The retention period of a home for etcd's API. Many clients never compact, and their history would fill a quota.
const HISTORY_MS: u64 = 24 * 60 * 60 * 1_000;

impl Keyspace<'_> {
    /// Returns whether the bucket is the caller's home, and may still lack a history that the caller can begin. Any
    /// writer can do so in the bucket of a tenant, which is recognized by its bound quota. Elsewhere, it takes a stored
    /// home and the permission to administer the bucket.
    pub fn may_be_new_home(self) -> bool {
        let Keyspace { call, name } = self;
        let Some(privileges) = call.privileges().filter(|_| !call.caller().has_open_home(name)) else { return false };
        let name = name.as_str();
        if call.backend().access().identities().is_quota_bound(name) {
            let is_home = [privileges.etcd_bucket(), privileges.consul_bucket()].contains(&name);
            return is_home && privileges.grants_in(name).any(|grant| grant.level != Level::Read);
        }
        let is_home = privileges.user.stored_home().is_some_and(|home| home.etcd == name || home.consul == name);
        is_home && privileges.may(Permission::Admin, name)
    }

    /// Begins the history of a home for etcd's API, if the bucket exists and has none.
    pub async fn open_home(self) -> Result<(), Error> {
        self.open_home_with([Write::SetHistory { keep_ms: Some(HISTORY_MS) }]).await
    }

    pub(super) async fn open_home_with(self, writes: impl IntoIterator<Item = Write>) -> Result<(), Error> {
        let Keyspace { call, name } = self;
        let node = call.backend().node();
        // A local read is enough for nearly all connections, and also works without a quorum.
        for mode in [ReadMode::Local, ReadMode::Linearizable] {
            let Some(state) = states::of_bucket(node, mode, name).await? else { return Ok(()) };
            if state.history.is_some() || state.import.is_some() {
                call.caller().note_open_home(name);
                return Ok(());
            }
        }
        for write in writes {
            let operation = Operation::Write(Command { bucket: name.clone(), id: None, write });
            match call.backend().request(ClientId::default(), operation, call.left_ms()).await {
                Err(Error::Refused(why) | Error::Importing(why)) => {
                    return Err(Error::Refused(format!(
                        "the clients of etcd and Consul cannot use bucket {name}: {why}"
                    )));
                }
                other => other?,
            };
        }
        let identity = call.caller().name(&call.backend().access());
        audit::administered(&identity, call.caller(), &format!("begin the history of bucket {name}"), &Ok(()));
        call.caller().note_open_home(name);
        Ok(())
    }
}
