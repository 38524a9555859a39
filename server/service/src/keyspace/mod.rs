//! The calls on [keyspaces](drey_core::operation::keyspace), which etcd's clients use.

pub mod consul;
mod homes;
mod leases;
mod pages;
pub mod parts;
pub mod watch;

use drey_core::limits::{KEPT_REPLY_BYTES_MAX, REPLY_BYTES_MAX};
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::keyspace::{Header, ImportState, ImportStep, KeyspaceRead, KeyspaceWrite, Outcome};
use drey_core::operation::{Branch, Command, Moment, Operation, ReadMode, ReadOp, Reply, Transaction, Write};
use drey_core::placement::group_of;
use drey_core::system::Permission;
use drey_core::system::access::{ETCD_BUCKET, Privileges};
use drey_core::{Error, GroupId, Version, small_limits};
use drey_node::calls::Ask;
use drey_node::calls::requests::{self, DescribedReply, FromReply, Request};
use drey_node::{ClientId, runtime};

use crate::budgets::client::SMALL_REPLY_BYTES_MAX;
use crate::large_json::ITEMS_ON_EXECUTOR_MAX;
use crate::{Call, buckets, wrong_reply};
pub use watch::{Batch, Watcher};

/// The size of a result in a reply, without its entries.
const RESULT_BYTES: usize = 32;

/// The keyspace of callers that have none of their own.
pub const DEFAULT_NAME: &str = ETCD_BUCKET;

/// The keyspace of a call.
#[derive(Clone, Copy)]
pub struct Keyspace<'a> {
    /// The call.
    pub call: &'a Call,
    /// The bucket.
    pub name: &'a BucketName,
}

/// The state of a keyspace.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Description {
    /// Its position.
    pub header: Header,
    /// The first version that can be read.
    pub first: Version,
    /// The import in progress.
    pub import: Option<ImportState>,
}

/// Returns the keyspace of a caller that names none, which is the home of its identity.
pub fn own_name(call: &Call) -> Result<BucketName, Error> {
    BucketName::new(call.privileges().as_deref().map_or(DEFAULT_NAME, Privileges::etcd_bucket).to_owned())
}

/// Returns the keyspace that these grants of a new identity imply.
pub fn name_for(grants: &[drey_core::system::Grant]) -> &str {
    let names = grants.iter().map(|grant| grant.buckets.as_str()).filter(|name| !name.ends_with('*'));
    names.min_by_key(|name| *name != DEFAULT_NAME).unwrap_or(DEFAULT_NAME)
}

fn outcome(reply: Reply) -> Result<(Header, Outcome), Error> {
    match reply {
        Reply::Keyspace { header, outcome } => Ok((header, outcome)),
        other => Err(wrong_reply(&other)),
    }
}

fn wrong_outcome() -> Error {
    wrong_reply(&Reply::Done)
}

impl Keyspace<'_> {
    /// Returns the group of the bucket.
    pub fn group(self) -> GroupId {
        group_of(self.name, self.call.groups())
    }

    /// Describes the keyspace, within `left_ms`.
    pub async fn describe(self, mode: ReadMode, left_ms: u64) -> Result<Description, Error> {
        let DescribedReply { header, first, import } =
            self.read_unreserved(mode, requests::Describe {}, left_ms).await?;
        Ok(Description { header, first, import })
    }

    /// Runs a transaction. `mode` applies if it only reads.
    pub async fn transaction(self, mode: ReadMode, transaction: Transaction) -> Result<(Header, Branch), Error> {
        if transaction.only_queries() {
            return Box::pin(self.read_transaction(mode, transaction)).await;
        }
        // An attempt whose reply has no room is in vain.
        if self.writable_keys().is_some() {
            Box::pin(self.check_leases_of(&transaction)).await?;
        }
        let results = transaction.success.len().max(transaction.failure.len());
        if results > ITEMS_ON_EXECUTOR_MAX {
            return Box::pin(self.oversized_transaction(transaction)).await;
        }
        let sizes = [SMALL_REPLY_BYTES_MAX, small_limits::REPLY_BYTES_MAX, KEPT_REPLY_BYTES_MAX, REPLY_BYTES_MAX];
        for reply_bytes_max in sizes.into_iter().filter(|bytes| *bytes >= results * RESULT_BYTES) {
            let write = || KeyspaceWrite::Transaction { transaction: transaction.clone(), reply_bytes_max };
            if let (header, Outcome::Branch(branch)) = self.write(write).await? {
                return Ok((header, branch));
            }
        }
        Err(wrong_outcome())
    }

    /// Makes only one attempt, because the copies for further ones would take more than 100 MiB. So an empty
    /// transaction first creates the keyspace, in a part that leaves the call its memory.
    async fn oversized_transaction(self, transaction: Transaction) -> Result<(Header, Branch), Error> {
        let (empty, part) =
            (Transaction::new(Vec::new(), Vec::new(), Vec::new()), self.call.new_part(self.call.left_ms()));
        let first =
            || KeyspaceWrite::Transaction { transaction: empty.clone(), reply_bytes_max: SMALL_REPLY_BYTES_MAX };
        Keyspace { call: &part, ..self }.write(first).await?;
        let write = KeyspaceWrite::Transaction { transaction, reply_bytes_max: REPLY_BYTES_MAX };
        let (header, Outcome::Branch(branch)) = self.ask(self.write_operation(write)?, false).await? else {
            return Err(wrong_outcome());
        };
        Ok((header, branch))
    }

    /// Removes the states before a version.
    pub async fn compact(self, to: Version) -> Result<Header, Error> {
        Ok(self.write(|| KeyspaceWrite::Compact { to }).await?.0)
    }

    /// Applies a step of an import.
    pub async fn import(self, source: u64, step: ImportStep) -> Result<(), Error> {
        buckets::unreserved(self.name.clone())?;
        let is_audited = matches!(step, ImportStep::Begin { .. } | ImportStep::End);
        self.ask(self.write_operation(KeyspaceWrite::Import { source, step })?, is_audited).await.map(drop)
    }

    /// Fails if a client has asked for a past version that it may not read.
    pub async fn may_read_at(self, mode: ReadMode, at: Option<Version>) -> Result<(), Error> {
        self.call.may_read_state(mode, self.name, Some(at.map_or(Moment::Now, Moment::Version))).await
    }

    /// Fails if the caller may not watch a range.
    pub fn may_watch(self, range: &KeyRange) -> Result<(), Error> {
        self.call.require_or(Permission::Read, self.name, "watch", |rights| rights.read.covers(range))
    }

    fn write_operation(self, write: KeyspaceWrite) -> Result<Operation, Error> {
        Ok(Operation::Write(Command { bucket: self.name.clone(), id: None, write: Write::Keyspace(write).checked()? }))
    }

    fn read_operation(self, mode: ReadMode, read: KeyspaceRead) -> Operation {
        Operation::Read(self.group(), mode, ReadOp::of_keyspace(self.name.clone(), read))
    }

    async fn ask(self, operation: Operation, is_audited: bool) -> Result<(Header, Outcome), Error> {
        let call = self.call;
        outcome(if is_audited { Box::pin(Ask::request(call, operation)).await } else { call.ask(operation).await }?)
    }

    async fn read<R: Request<Operation = KeyspaceRead>>(self, mode: ReadMode, read: R) -> Result<R::Reply, Error> {
        read.send(|read| self.call.ask(self.read_operation(mode, read))).await
    }

    /// Makes a read whose reply is small, or has its memory already.
    pub(crate) async fn read_unreserved<R: Request<Operation = KeyspaceRead>>(
        self,
        mode: ReadMode,
        read: R,
        left_ms: u64,
    ) -> Result<R::Reply, Error> {
        let operation = self.read_operation(mode, read.into_operation());
        self.call.authorize(&operation)?;
        R::Reply::from_reply(self.call.backend().request(self.call.client().id(), operation, left_ms).await?)
    }

    /// Makes a write. The first one creates the keyspace.
    async fn write(self, write: impl Fn() -> KeyspaceWrite) -> Result<(Header, Outcome), Error> {
        let first = write();
        let is_audited = matches!(first, KeyspaceWrite::Compact { .. });
        match self.ask(self.write_operation(first)?, is_audited).await {
            Err(error) if matches!(error.plain(), Error::BucketNotFound(_)) => Box::pin(self.create()).await?,
            answer => return answer,
        }
        Box::pin(self.ask(self.write_operation(write())?, is_audited)).await
    }

    /// A caller that may write to its own keyspace may also create it.
    async fn create(self) -> Result<(), Error> {
        buckets::unreserved(self.name.clone())?;
        self.call.may_create(self.name)?;
        let create = self.write_operation(KeyspaceWrite::Create { created_ms: runtime::now().wall_ms })?;
        match own_name(self.call).as_ref() == Ok(self.name) {
            true => self.call.backend().request(ClientId::default(), create, self.call.left_ms()).await.map(drop),
            false => self.ask(create, true).await.map(drop),
        }
    }
}
