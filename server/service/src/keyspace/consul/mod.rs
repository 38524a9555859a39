//! The calls behind Consul's API. Its bucket is a keyspace whose history is bounded by time.

mod flags;
mod indexes;
mod sessions;

use std::time::Duration;

use drey_core::format::{FORMAT_WITH_FORKS, corrections};
use drey_core::limits::{KEPT_REPLY_BYTES_MAX, REPLY_BYTES_MAX};
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::keyspace::{Found, Header, KeyspaceWrite, Outcome, Query};
use drey_core::operation::{
    Branch, Command, Operation, ReadMode, Transaction, TransactionOp, TransactionResult, Write, WriteId,
};
use drey_core::system::Permission;
use drey_core::system::access::{CONSUL_BUCKET, Privileges};
use drey_core::{Error, Version, small_limits};
use drey_node::calls::requests::{self, LastRemovalReply};
use drey_node::{ClientId, runtime};

use super::{Keyspace, wrong_outcome};
use crate::budgets::client::SMALL_REPLY_BYTES_MAX;
use crate::{Budgets, Call, buckets};
pub use flags::{check_count, put_with_flags, scan_flags, write_with_former_flags};
pub use indexes::ReplyHash;
pub use sessions::{SessionList, session_uuid};

/// The bucket of callers that have none of their own.
pub const DEFAULT_BUCKET: &str = CONSUL_BUCKET;
/// The default of `--consul-datacenter`, which is Consul's.
pub const DEFAULT_DATACENTER: &str = "dc1";

/// How long a new bucket keeps its changes.
const HISTORY_MS: u64 = 24 * 3_600_000;
/// A new bucket begins above this version. So an index that a client has kept from its former Consul is hardly ever
/// that of a later change, which it would hide.
const SKIPPED_VERSIONS: Version = Version(1_000_000_000);
const FORMAT_CHECKS: u32 = 40;
const FORMAT_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The keyspace of a call of Consul's API.
#[derive(Clone, Copy)]
pub struct ConsulKeyspace<'a>(pub Keyspace<'a>);

/// Sets the datacenter of a node that starts.
pub fn set_datacenter(budgets: &Budgets, name: &str) {
    budgets.datacenter.get_or_init(|| name.to_owned());
}

/// Returns the datacenter that the node stands for.
pub fn datacenter(call: &Call) -> &str {
    call.client().budgets().datacenter.get().map_or(DEFAULT_DATACENTER, String::as_str)
}

/// Returns the bucket of a caller that names none, which is the home of its identity.
pub fn own_bucket(call: &Call) -> Result<BucketName, Error> {
    match call.privileges().as_deref().map(Privileges::consul_bucket) {
        None | Some(DEFAULT_BUCKET) => BucketName::new(DEFAULT_BUCKET),
        Some(name) => BucketName::new(name.to_owned()),
    }
}

impl<'a> ConsulKeyspace<'a> {
    /// Returns whether all members understand its operations.
    pub fn is_supported(call: &Call) -> bool {
        call.backend().access().format() >= FORMAT_WITH_FORKS
    }

    /// Fails if it is not supported. A new cluster raises its format a moment after it is ready, so this waits a little.
    pub async fn open(call: &'a Call, name: &'a BucketName) -> Result<ConsulKeyspace<'a>, Error> {
        for _ in 0..FORMAT_CHECKS {
            if ConsulKeyspace::is_supported(call) {
                let keyspace = Keyspace { call, name };
                if keyspace.may_be_new_home() {
                    Box::pin(keyspace.open_home_with(first_writes(call))).await?;
                }
                return Ok(ConsulKeyspace(keyspace));
            }
            Box::pin(runtime::sleep(FORMAT_CHECK_INTERVAL)).await;
        }
        Err(Error::Refused(format!(
            "Consul's API needs data format {FORMAT_WITH_FORKS}: finish the start or the upgrade of all members"
        )))
    }

    /// Returns the parts of a range that the caller may read.
    pub fn readable(self, range: KeyRange) -> Vec<KeyRange> {
        let Keyspace { call, name } = self.0;
        match call.restrictions(name) {
            Some(rights) if call.may(Permission::Read, name).is_err() => rights.read.within(&range),
            _ => vec![range],
        }
    }

    /// Reads the whole results of queries, at one version.
    pub async fn query_all(self, mode: ReadMode, queries: Vec<Query>) -> Result<(Version, Vec<Found>), Error> {
        let transaction =
            Transaction::new(Vec::new(), queries.into_iter().map(TransactionOp::Query).collect(), Vec::new());
        let (header, branch) = Box::pin(self.0.read_transaction(mode, transaction)).await?;
        let found =
            |result| if let TransactionResult::Found(found) = result { Ok(found) } else { Err(wrong_outcome()) };
        Ok((header.version, branch.results.into_iter().map(found).collect::<Result<_, _>>()?))
    }

    /// Reads a page of a query, beside a reply that has `reply_bytes` so far.
    pub async fn next_page(self, mode: ReadMode, query: Query, reply_bytes: usize) -> Result<Found, Error> {
        self.0.cover(reply_bytes)?;
        Ok(self.0.read_unreserved(mode, query, self.0.call.left_ms()).await?.1)
    }

    /// Returns the version of the last change in some ranges up to `until`, given that of their newest key. Returns
    /// None if the history does not tell.
    pub async fn last_change(
        self,
        mode: ReadMode,
        ranges: Vec<KeyRange>,
        newest: Version,
        until: Version,
    ) -> Result<Option<Version>, Error> {
        let read = requests::LastRemoval { ranges, until };
        let LastRemovalReply { header, version, first } =
            self.0.read_unreserved(mode, read, self.0.call.left_ms()).await?;
        Ok(version.map(|removal| removal.max(newest)).filter(|last| *last >= first && header.version >= until))
    }

    /// Extends the memory of the call's reply to this size.
    pub fn cover_reply(self, bytes: usize) -> Result<(), Error> {
        self.0.cover(bytes)
    }

    /// Gives up the memory of the last read, before the call waits.
    pub fn release_reply(self) {
        self.0.call.reply.take();
    }

    /// Applies operations, all or none.
    pub async fn apply(self, ops: Vec<TransactionOp>) -> Result<Branch, Error> {
        let transaction = Transaction::new(Vec::new(), ops, Vec::new());
        if self.0.writable_keys().is_some() {
            Box::pin(self.0.check_leases_of(&transaction)).await?;
        }
        let keys = transaction
            .success
            .iter()
            .filter_map(|op| if let TransactionOp::Guarded(op) = op { Some(&op.key) } else { None });
        let expected_bytes =
            keys.map(|key| 3 * super::RESULT_BYTES + key.as_bytes().len()).sum::<usize>().min(REPLY_BYTES_MAX);
        let sizes = [SMALL_REPLY_BYTES_MAX, small_limits::REPLY_BYTES_MAX, KEPT_REPLY_BYTES_MAX, REPLY_BYTES_MAX];
        for reply_bytes_max in sizes.into_iter().filter(|bytes| *bytes >= expected_bytes) {
            let write = || KeyspaceWrite::Transaction { transaction: transaction.clone(), reply_bytes_max };
            if let (_, Outcome::Branch(branch)) = self.write(write).await? {
                return Ok(branch);
            }
        }
        Err(wrong_outcome())
    }

    /// Makes a write that survives a change of the leader, because few clients of Consul retry. The first one
    /// creates the bucket.
    async fn write(self, write: impl Fn() -> KeyspaceWrite) -> Result<(Header, Outcome), Error> {
        let operation = || {
            let write = Write::Keyspace(write()).checked()?;
            Ok::<_, Error>(Operation::Write(Command {
                bucket: self.0.name.clone(),
                id: Some(WriteId::AUTOMATIC),
                write,
            }))
        };
        match self.0.ask(operation()?, false).await {
            Err(error) if matches!(error.plain(), Error::BucketNotFound(_)) => Box::pin(self.create()).await?,
            answer => return answer,
        }
        Box::pin(self.0.ask(operation()?, false)).await
    }

    /// A caller that may write to its own bucket may also create it.
    async fn create(self) -> Result<(), Error> {
        let Keyspace { call, name } = self.0;
        buckets::unreserved(name.clone())?;
        if own_bucket(call).as_ref() != Ok(name) {
            call.require(Permission::Admin, name, "create_bucket")?;
        }
        call.may_create(name)?;
        for write in first_writes(call) {
            let operation = Operation::Write(Command { bucket: name.clone(), id: None, write });
            call.backend().request(ClientId::default(), operation, call.left_ms()).await?;
        }
        Ok(())
    }
}

/// Returns the writes that prepare a bucket for Consul's API.
fn first_writes(call: &Call) -> [Write; 2] {
    let created_ms = runtime::now().wall_ms;
    let keep_ms = HISTORY_MS;
    let create = if call.backend().access().format() >= corrections::CONSUL_HISTORY_YIELDS {
        Write::Keyspace(KeyspaceWrite::CreateYielding { created_ms, keep_ms })
    } else {
        Write::CreateWithHistory { default_ttl_ms: None, max_bytes: None, if_not_exists: true, created_ms, keep_ms }
    };
    [Write::SkipVersions { last: SKIPPED_VERSIONS }, create]
}
