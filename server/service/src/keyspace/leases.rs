//! The calls on leases.

use std::collections::BTreeSet;

use bytes::Bytes;
use drey_core::Error;
use drey_core::operation::ReadMode::Linearizable;
use drey_core::operation::keyspace::locks::{Action, GuardedOp, Locking};
use drey_core::operation::keyspace::{Header, KeyspaceWrite, Lease, Outcome, Refusal};
use drey_core::operation::{Transaction, TransactionOp};
use drey_core::system::Permission;
use drey_core::system::access::KeySet;
use drey_node::calls::requests::{self, LeaseReply, LeasesReply};

use super::{Keyspace, wrong_outcome};

impl Keyspace<'_> {
    /// Returns the keys that the caller may write, if it has no grant for all.
    pub(super) fn writable_keys(self) -> Option<KeySet> {
        if self.call.privileges()?.may(Permission::Write, self.name.as_str()) {
            return None;
        }
        Some(self.call.restrictions(self.name).map(|rights| rights.write.clone()).unwrap_or_default())
    }

    pub(super) async fn check_leases_of(self, transaction: &Transaction) -> Result<(), Error> {
        let mut ids = BTreeSet::new();
        let mut nested = vec![transaction];
        while let Some(transaction) = nested.pop() {
            for op in transaction.success.iter().chain(&transaction.failure) {
                match op {
                    TransactionOp::Set { lease: Some(id @ 1..), .. }
                    | TransactionOp::Guarded(GuardedOp {
                        action: Action::Put { locking: Locking::Acquire(id), .. },
                        ..
                    }) => _ = ids.insert(*id),
                    TransactionOp::Transaction(inner) => nested.push(inner),
                    _ => {}
                }
            }
        }
        self.check_leases(ids).await
    }

    /// Fails if a lease has a key that the caller may not write. As in etcd, it must neither renew nor join such a
    /// lease.
    pub(super) async fn check_leases(self, ids: BTreeSet<u64>) -> Result<(), Error> {
        // The request keeps its memory for its own write.
        let part = self.call.new_part(self.call.left_ms());
        for id in ids {
            let mut keys_from = Some(Bytes::new());
            while keys_from.is_some() {
                let read = requests::Lease { id, keys_from };
                let LeaseReply { keys, next, .. } = Keyspace { call: &part, ..self }.read(Linearizable, read).await?;
                if !keys.is_empty() {
                    part.require_or(Permission::Write, self.name, "lease", |it| {
                        keys.iter().all(|key| it.write.contains(key))
                    })?;
                }
                keys_from = next;
            }
        }
        Ok(())
    }

    /// See [`KeyspaceWrite::Grant`].
    pub async fn grant(self, id: u64, ttl_ms: u64) -> Result<(Header, Lease), Error> {
        match self.write(|| KeyspaceWrite::Grant { id, ttl_ms }).await? {
            (header, Outcome::Leases { leases, .. }) if leases.len() == 1 => Ok((header, leases[0])),
            _ => Err(wrong_outcome()),
        }
    }

    pub(super) fn revocation(self, id: u64) -> KeyspaceWrite {
        self.writable_keys().map_or(KeyspaceWrite::Revoke { id }, |keys| KeyspaceWrite::RevokeWithin { id, keys })
    }

    /// Ends a lease, and returns when all its keys are deleted.
    pub async fn revoke(self, id: u64) -> Result<Header, Error> {
        let revoke = || self.revocation(id);
        let mut answer = self.write(revoke).await;
        while let Ok((_, Outcome::Unfinished)) = answer {
            answer = self.write(revoke).await;
            if answer.as_ref().is_err_and(|error| Refusal::of(error) == Some(Refusal::LeaseNotFound)) {
                return Ok(self.read(Linearizable, requests::Describe {}).await?.header);
            }
        }
        Ok(answer?.0)
    }

    /// See [`KeyspaceWrite::Renew`]. A change of the leader only delays it.
    pub async fn renew(self, ids: Vec<u64>) -> Result<(Header, Vec<Lease>), Error> {
        if self.writable_keys().is_some() {
            Box::pin(self.check_leases(ids.iter().copied().collect())).await?;
        }
        let mut answer = self.write(|| KeyspaceWrite::Renew { ids: ids.clone() }).await;
        if answer.as_ref().is_err_and(|error| *error.plain() == Error::OutcomeUnknown) {
            answer = self.write(|| KeyspaceWrite::Renew { ids: ids.clone() }).await;
        }
        match answer? {
            (header, Outcome::Leases { leases, .. }) => Ok((header, leases)),
            _ => Err(wrong_outcome()),
        }
    }

    /// Describes a lease. If `keys` is given, adds the lease's keys to it.
    pub async fn lease(self, id: u64, mut keys: Option<&mut Vec<Bytes>>) -> Result<(Header, Lease), Error> {
        let read = |keys_from| requests::Lease { id, keys_from };
        let (mut answer, mut bytes) = (self.read(Linearizable, read(keys.is_some().then(Bytes::new))).await?, 0);
        loop {
            let LeaseReply { header, lease, keys: page, next } = answer;
            self.call
                .require_or(Permission::Read, self.name, "lease", |it| page.iter().all(|key| it.read.contains(key)))?;
            bytes += page.iter().map(|key| size_of::<Bytes>() + key.len()).sum::<usize>();
            if let Some(keys) = &mut keys {
                keys.extend(page);
            }
            if next.is_none() {
                return Ok((header, lease));
            }
            self.cover(bytes)?;
            answer = self.read_unreserved(Linearizable, read(next), self.call.left_ms()).await?;
        }
    }

    /// Returns some leases from an id on, and the id of the next one.
    pub async fn leases_from(self, from: u64) -> Result<(Vec<Lease>, Option<u64>), Error> {
        let reply = self.read(Linearizable, requests::Leases { from }).await?;
        Ok((reply.leases, reply.next))
    }

    /// Returns all leases, in the order of their ids.
    pub async fn leases(self) -> Result<(Header, Vec<Lease>), Error> {
        let (mut answer, mut all) = (self.read(Linearizable, requests::Leases { from: 0 }).await?, Vec::new());
        loop {
            let LeasesReply { header, leases, next } = answer;
            all.extend(leases);
            let Some(from) = next else { return Ok((header, all)) };
            self.cover(size_of_val(all.as_slice()))?;
            answer = self.read_unreserved(Linearizable, requests::Leases { from }, self.call.left_ms()).await?;
        }
    }
}
