//! Stores changes of users and roles, and waits until the members know them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drey_core::Error;
use drey_core::internal::access::AccessChange;
use drey_core::internal::{Command, Operation, Reply, Write};
use drey_core::name::BucketName;
use drey_core::system::{Identities, Members};
use drey_io::runtime;
use futures_lite::future;
use futures_util::future::join_all;

use crate::members::Administration;
use crate::{Backend, wrong_reply};
use drey_core::printable::printable;

/// How long a change waits for a member that lags.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(2);
/// How often that member is asked.
const POLL_INTERVAL: Duration = Duration::from_millis(3);
const ACTION_CHARS_MAX: usize = 2_000;

impl<B: Backend> Administration<'_, B> {
    /// Returns the members and users of the cluster, as a quorum has them.
    #[doc(hidden)]
    pub async fn current_members(&self) -> Result<Arc<Members>, Error> {
        self.call().read_members().await
    }

    /// Stores the change that `plan` computes from the present users and roles. It runs again if another administrator
    /// has changed one of the same records meanwhile. `action` is for the audit log.
    #[doc(hidden)]
    pub async fn change_access<T, E: From<Error>>(
        &self,
        action: &str,
        mut plan: impl AsyncFnMut(&Identities, &mut AccessChange) -> Result<T, E>,
    ) -> Result<T, E> {
        let began = Instant::now();
        loop {
            let mut change = AccessChange::default();
            let planned = plan(self.current_members().await?.identities(), &mut change).await?;
            if change.is_empty() {
                return Ok(planned);
            }
            match self.store_access(action, Write::ChangeAccess(change.into()), began).await {
                Err(Error::ConditionFailed) if began.elapsed().as_millis() < self.call().left_ms().into() => {}
                Err(Error::ConditionFailed) => {
                    return Err(Error::Overloaded("others keep changing the same user".into()).into());
                }
                stored => return Ok(stored.and(Ok(planned))?),
            }
        }
    }

    /// Sends a write to the system group, and waits for the members in reach.
    pub(super) async fn store_access(&self, action: &str, write: Write, began: Instant) -> Result<(), Error> {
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
        self.wait_until_known(changes, patience).await;
        Ok(())
    }

    /// Waits until each member in reach has applied so many changes. Even this node may learn of one after the leader's
    /// reply.
    pub(crate) async fn wait_until_known(&self, changes: u64, patience: Duration) {
        future::or(self.poll_members(changes), runtime::sleep(patience)).await;
    }

    async fn poll_members(&self, changes: u64) {
        let backend = self.call().backend();
        let Some((node, status)) = backend.node().ok().zip(backend.status().await.ok()) else { return };
        let in_reach = status.members.iter().filter(|it| it.id == status.node || status.reachable.contains(&it.id));
        let token = self.call().caller().token();
        let others = in_reach.filter_map(|member| node.other_member(&member.name, token.as_deref()).ok());
        join_all(others.map(async |other| {
            loop {
                let known = match &other {
                    Some(other) => other.ask(async |client| Ok(client.status().await?.member_changes)).await,
                    None => Ok(backend.member_changes()),
                };
                // If the change has ended the access of its author, a refusal shows that the member knows it.
                if !known.is_ok_and(|known| known < changes) {
                    return;
                }
                runtime::sleep(POLL_INTERVAL).await;
            }
        }))
        .await;
    }
}
