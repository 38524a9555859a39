//! The table of calls, and the calls on keys. These translate each message into a request to the
//! service, and its reply into a message.

use crate::live;
use drey_client::proto::{
    BatchRequest, BatchResponse, DeleteRangeRequest, DeleteRangeResponse, DeleteRequest, DeleteResponse, ExpireRequest,
    ExpireResponse, GetManyRequest, GetManyResponse, GetRequest, GetResponse, OpenSessionRequest, OpenSessionResponse,
    PutRequest, PutResponse, ScanChunk, ScanRequest, TxnRequest, TxnResponse,
};
use drey_core::name::{BucketName, Key};
use drey_core::operation::ttl_flags::mark_default_ttls;
use drey_core::operation::{Entry, Moment, Write, WriteId};
use drey_core::printable::printable;
use drey_core::{Error, Version, ViewId};
use drey_node::calls::requests::{
    self, BatchReply, DeleteRangeReply, DeleteReply, ExpireReply, PutReply, Request, TxnReply,
};
use drey_service::access::{admissions, issuers, roles, users};
use drey_service::keys::scan::{PageWithCall, Scan, scan_at, scan_elements};
use drey_service::keys::search::Search;
use drey_service::keys::{kv, largest};
use drey_service::keyspace::consul;
use drey_service::large_json::{ITEMS_ON_EXECUTOR_MAX, on_own_thread};
use drey_service::live::{activity, records};
use drey_service::{Call, collections, status};
use futures_lite::{StreamExt, stream};
use prost::Message;

use crate::body::{Messages, ResponseBody};
use crate::dispatch::IncomingCall;
use crate::message::frame;
use crate::refusal::Refusal;
use crate::{backups, buckets, cluster, convert, health, history, import, pipeline, reflection, watch};

/// The maximum length of an unknown path in an error message.
const PATH_CHARS_MAX: usize = 100;

/// Serves the call that the path names.
pub(crate) async fn serve(call: IncomingCall<'_>) -> Result<ResponseBody, Refusal> {
    if call.path() == "/drey.v1.Cluster/Join" {
        call.authenticate_node()?;
    } else if !call.path().starts_with("/grpc.health.v1.Health/") {
        call.authenticate()?;
    }
    match call.path() {
        "/drey.v1.Kv/Get" => call.unary(get).await,
        "/drey.v1.Kv/Put" => call.unary(write::<PutRequest>).await,
        // Boxed, because these calls are rarer, and the largest of them would make the future of
        // every call larger.
        _ => Box::pin(serve_other(call)).await,
    }
}

/// Returns whether a call uses buckets. The others also have to answer while there is no quorum.
pub(crate) fn is_on_data(path: &str) -> bool {
    path.starts_with("/drey.v1.Kv/") || path.starts_with("/drey.v1.Buckets/")
}

/// Returns whether the request of a call has values, and so may be oversized.
pub(crate) fn has_values(path: &str) -> bool {
    matches!(
        path.strip_prefix("/drey.v1."),
        Some(
            "Kv/Put"
                | "Kv/Delete"
                | "Kv/Expire"
                | "Kv/Batch"
                | "Kv/Txn"
                | "Kv/Load"
                | "Buckets/PutWithFlags"
                | "Buckets/Import"
                | "Buckets/Replicate"
        )
    )
}

async fn serve_other(call: IncomingCall<'_>) -> Result<ResponseBody, Refusal> {
    match call.path() {
        "/drey.v1.Kv/Delete" => call.unary(write::<DeleteRequest>).await,
        "/drey.v1.Kv/Expire" => call.unary(write::<ExpireRequest>).await,
        "/drey.v1.Kv/DeleteRange" => call.unary(write::<DeleteRangeRequest>).await,
        "/drey.v1.Kv/Batch" => call.unary(write::<BatchRequest>).await,
        "/drey.v1.Kv/Load" => call.unary(import::load).await,
        "/drey.v1.Kv/Txn" => call.unary(txn).await,
        "/drey.v1.Kv/GetMany" => call.unary(get_many).await,
        "/drey.v1.Kv/OpenSession" => call.unary(open_session).await,
        "/drey.v1.Kv/Scan" => call.stream(scan).await,
        "/drey.v1.Kv/Watch" => call.stream(watch::watch).await,
        "/drey.v1.Kv/DescribeKey" => call.unary(history::describe_key).await,
        "/drey.v1.Kv/KeyHistory" => call.unary(history::of_key).await,
        "/drey.v1.Kv/FindVersion" => call.unary(history::find_version).await,
        "/drey.v1.Kv/Pipeline" => call.bidirectional(pipeline::pipeline),

        "/drey.v1.Buckets/Create" => call.unary(buckets::create).await,
        "/drey.v1.Buckets/Drop" => call.unary(buckets::drop).await,
        "/drey.v1.Buckets/List" => call.unary(buckets::list).await,
        "/drey.v1.Buckets/Describe" => call.unary(buckets::describe).await,
        "/drey.v1.Buckets/SetHistory" => call.unary(history::set).await,
        "/drey.v1.Buckets/Compact" => call.unary(history::compact).await,
        "/drey.v1.Buckets/Protect" => call.unary(buckets::protect).await,
        "/drey.v1.Buckets/Update" => call.unary(buckets::update).await,
        "/drey.v1.Buckets/LargestKeys" => call.unary(largest::largest_keys).await,
        "/drey.v1.Buckets/PutWithFlags" => call.unary(consul::put_with_flags).await,
        "/drey.v1.Buckets/ScanFlags" => call.unary(consul::scan_flags).await,
        "/drey.v1.Buckets/Import" => call.unary(import::import).await,
        "/drey.v1.Buckets/Replicate" => call.unary(import::replicate).await,

        "/drey.v1.Cluster/Status" => call.unary(status::of_member).await,
        "/drey.v1.Cluster/Activity" => call.unary(activity).await,
        "/drey.v1.Cluster/Calls" => call.unary(records::calls).await,
        "/drey.v1.Cluster/Tail" => call.stream(live::tail).await,
        "/drey.v1.Cluster/Join" => call.unary(cluster::join).await,
        "/drey.v1.Cluster/Invite" => call.unary(cluster::invite).await,
        "/drey.v1.Cluster/Remove" => call.unary(cluster::remove).await,
        "/drey.v1.Cluster/CreateToken" => call.unary(users::create).await,
        "/drey.v1.Cluster/ListTokens" => call.unary(users::list).await,
        "/drey.v1.Cluster/RevokeToken" => call.unary(users::revoke).await,
        "/drey.v1.Cluster/UpdateToken" => call.unary(users::update).await,
        "/drey.v1.Cluster/RotateToken" => call.unary(users::rotate).await,
        "/drey.v1.Cluster/RevokeCertificate" => call.unary(users::revoke_certificate).await,
        "/drey.v1.Cluster/ImportUser" => call.unary(users::import).await,
        "/drey.v1.Cluster/SetRole" => call.unary(roles::set).await,
        "/drey.v1.Cluster/ListRoles" => call.unary(roles::list).await,
        "/drey.v1.Cluster/DeleteRole" => call.unary(roles::delete).await,
        "/drey.v1.Cluster/SetIssuer" => call.unary(issuers::set).await,
        "/drey.v1.Cluster/ListIssuers" => call.unary(issuers::list).await,
        "/drey.v1.Cluster/DeleteIssuer" => call.unary(issuers::delete).await,
        "/drey.v1.Cluster/Admit" => call.unary(admissions::admit).await,
        "/drey.v1.Cluster/TransferLeader" => call.unary(cluster::transfer_leader).await,
        "/drey.v1.Cluster/Promote" => call.unary(cluster::promote).await,
        "/drey.v1.Cluster/ClaimPromotion" => call.unary(cluster::claim_promotion).await,
        "/drey.v1.Cluster/ReloadConfig" => call.unary(cluster::reload_config).await,

        "/drey.v1.Cluster/Backup" => call.stream(backups::backup).await,
        "/drey.v1.Cluster/Restore" => call.receive_all(backups::restore).await,
        "/drey.v1.Cluster/Snapshot" => call.unary(backups::snapshot).await,
        "/drey.v1.Cluster/ListSnapshots" => call.unary(backups::list).await,
        "/drey.v1.Cluster/RestoreSnapshot" => call.for_administrators()?.unary(backups::restore_snapshot).await,
        "/drey.v1.Cluster/DeleteSnapshot" => call.unary(backups::delete).await,
        "/drey.v1.Cluster/SetBackup" => call.for_administrators()?.unary(backups::set).await,
        "/drey.v1.Cluster/CheckBackupPlace" => call.unary(backups::check_place).await,
        "/drey.v1.Cluster/FlushBackup" => call.for_administrators()?.unary(backups::flush).await,
        "/drey.v1.Cluster/RecordVerification" => call.for_administrators()?.unary(backups::record_verification).await,

        "/grpc.health.v1.Health/Check" => call.unary(health::check).await,
        "/grpc.health.v1.Health/Watch" => call.stream(health::watch).await,
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
        | "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo" => call.bidirectional(reflection::answer),

        path @ "/grpc.health.v1.Health/List" => Err(Refusal::unimplemented(format!("{path} is not served yet"))),
        path => Err(Refusal::unimplemented(format!("there is no call {}", printable(path, PATH_CHARS_MAX)))),
    }
}

/// A message that requests a write. A new write needs an implementation of this trait, and a line
/// in the table.
pub(crate) trait WriteRequest: Message + Default + 'static {
    /// The write that it requests.
    type Write: Request<Operation = Write, Reply: Send> + Send + 'static;
    /// The message with the reply.
    type Response: Message + 'static;

    /// Returns the number of its operations.
    fn items(&self) -> usize {
        1
    }

    /// Converts the message into a write.
    fn into_write(self) -> Result<Addressed<Self::Write>, Error>;

    /// Converts the reply into a message.
    fn response(reply: <Self::Write as Request>::Reply) -> Self::Response;
}

/// A write with its bucket and its id.
pub(crate) struct Addressed<W> {
    bucket: BucketName,
    id: Option<WriteId>,
    write: W,
}

impl WriteRequest for PutRequest {
    type Write = requests::Put;
    type Response = PutResponse;

    fn into_write(self) -> Result<Addressed<Self::Write>, Error> {
        Ok(Addressed {
            bucket: BucketName::new(self.bucket)?,
            id: convert::write_id(self.id),
            write: requests::Put {
                key: Key::new(self.key)?,
                value: self.value,
                ttl_ms: self.ttl_ms,
                condition: self.condition.map(convert::condition).transpose()?,
                return_previous: self.return_previous,
            },
        })
    }

    fn response(PutReply { applied, version, previous }: PutReply) -> PutResponse {
        PutResponse { applied, version: version.0, previous: previous.map(convert::entry) }
    }
}

impl WriteRequest for DeleteRequest {
    type Write = requests::Delete;
    type Response = DeleteResponse;

    fn into_write(self) -> Result<Addressed<Self::Write>, Error> {
        Ok(Addressed {
            bucket: BucketName::new(self.bucket)?,
            id: convert::write_id(self.id),
            write: requests::Delete {
                key: Key::new(self.key)?,
                condition: self.condition.map(convert::condition).transpose()?,
                return_previous: self.return_previous,
            },
        })
    }

    fn response(DeleteReply { applied, existed, version, previous }: DeleteReply) -> DeleteResponse {
        DeleteResponse { applied, existed, version: version.0, previous: previous.map(convert::entry) }
    }
}

impl WriteRequest for ExpireRequest {
    type Write = requests::Expire;
    type Response = ExpireResponse;

    fn into_write(self) -> Result<Addressed<Self::Write>, Error> {
        Ok(Addressed {
            bucket: BucketName::new(self.bucket)?,
            id: convert::write_id(self.id),
            write: requests::Expire {
                key: Key::new(self.key)?,
                ttl_ms: self.ttl_ms,
                condition: self.condition.map(convert::condition).transpose()?,
            },
        })
    }

    fn response(ExpireReply { applied, existed, version }: ExpireReply) -> ExpireResponse {
        ExpireResponse { applied, existed, version: version.0 }
    }
}

impl WriteRequest for DeleteRangeRequest {
    type Write = requests::DeleteRange;
    type Response = DeleteRangeResponse;

    fn into_write(self) -> Result<Addressed<Self::Write>, Error> {
        let range = convert::key_range(self.range)?;
        Ok(Addressed {
            bucket: BucketName::new(self.bucket)?,
            id: convert::write_id(self.id),
            write: requests::DeleteRange { range, return_keys: self.return_keys, in_steps: self.in_steps },
        })
    }

    fn response(DeleteRangeReply { deleted, keys, more, version }: DeleteRangeReply) -> DeleteRangeResponse {
        DeleteRangeResponse { deleted, keys, more, version: version.0 }
    }
}

impl WriteRequest for BatchRequest {
    type Write = requests::Batch;
    type Response = BatchResponse;

    fn items(&self) -> usize {
        self.ops.len()
    }

    fn into_write(self) -> Result<Addressed<Self::Write>, Error> {
        Ok(Addressed {
            bucket: BucketName::new(self.bucket)?,
            id: convert::write_id(self.id),
            write: requests::Batch { ops: convert::batch_ops(self.ops)? },
        })
    }

    fn response(BatchReply { version, results }: BatchReply) -> BatchResponse {
        BatchResponse { version: version.0, results: convert::op_results(results) }
    }
}

impl WriteRequest for TxnRequest {
    type Write = requests::Txn;
    type Response = TxnResponse;

    fn items(&self) -> usize {
        self.compare.len() + self.success.len() + self.failure.len()
    }

    fn into_write(self) -> Result<Addressed<Self::Write>, Error> {
        let mut success = convert::batch_ops(self.success)?;
        if self.copies_default_ttls {
            mark_default_ttls(&mut success);
        }
        Ok(Addressed {
            bucket: BucketName::new(self.bucket)?,
            id: convert::write_id(self.id),
            write: requests::Txn {
                compare: self.compare.into_iter().map(convert::compare).collect::<Result<_, _>>()?,
                success,
                failure: convert::batch_ops(self.failure)?,
            },
        })
    }

    fn response(TxnReply { succeeded, version, results }: TxnReply) -> TxnResponse {
        TxnResponse { succeeded, version: version.0, results: convert::op_results(results) }
    }
}

/// Any write.
pub(crate) async fn write<Q: WriteRequest>(call: &Call, request: Q) -> Result<Q::Response, Error> {
    if request.items() > ITEMS_ON_EXECUTOR_MAX {
        return Box::pin(write_oversized(call, request)).await;
    }
    let Addressed { bucket, id, write } = request.into_write()?;
    Ok(Q::response(kv::send(call, bucket, id, write).await?))
}

/// `Kv.Txn`.
pub(crate) async fn txn(call: &Call, request: TxnRequest) -> Result<TxnResponse, Error> {
    let Some(version) = request.flags_of_version.map(drey_core::Version) else { return write(call, request).await };
    consul::check_count(request.items())?;
    let Addressed { bucket, id, write } = request.into_write()?;
    Ok(TxnRequest::response(Box::pin(consul::write_with_former_flags(call, bucket, id, write, version)).await?))
}

async fn write_oversized<Q: WriteRequest>(call: &Call, request: Q) -> Result<Q::Response, Error> {
    let Addressed { bucket, id, write } = on_own_thread(|| request.into_write()).await?;
    let reply = kv::send(call, bucket, id, write).await?;
    Ok(on_own_thread(|| Q::response(reply)).await)
}

/// `Kv.Get`.
pub(crate) async fn get(call: &Call, request: GetRequest) -> Result<GetResponse, Error> {
    if let GetRequest { bucket, key, read, at_version: at_version @ Some(_) } = request {
        // Boxed, because it would make the future of every get larger.
        let found = Box::pin(get_many(call, GetManyRequest { bucket, keys: vec![key], read, at_version }));
        return Ok(found.await?.entries.pop().unwrap_or_default());
    }
    let mode = convert::read_mode(request.read)?;
    let found = kv::get(call, mode, BucketName::new(request.bucket)?, Key::new(request.key)?).await?;
    Ok(GetResponse { entry: found.map(convert::entry) })
}

/// `Kv.GetMany`.
async fn get_many(call: &Call, request: GetManyRequest) -> Result<GetManyResponse, Error> {
    let mode = convert::read_mode(request.read)?;
    let keys = request.keys.into_iter().map(Key::new).collect::<Result<_, _>>()?;
    let bucket = BucketName::new(request.bucket)?;
    let found = match request.at_version {
        Some(version) => drey_service::history::entries_at(call, mode, bucket, keys, Version(version).into()).await?.1,
        None => kv::get_many(call, mode, bucket, keys).await?,
    };
    let entries = found.into_iter().map(|found| GetResponse { entry: found.map(convert::entry) });
    Ok(GetManyResponse { entries: entries.collect(), at_version: request.at_version })
}

/// `Kv.OpenSession`. The session belongs to the bucket's group, whether the bucket exists or not.
async fn open_session(call: &Call, request: OpenSessionRequest) -> Result<OpenSessionResponse, Error> {
    let bucket = BucketName::new(request.bucket)?;
    let group = drey_core::placement::group_of(&bucket, call.groups()).0;
    let session = kv::send(call, bucket, None, requests::OpenSession {}).await?.session;
    Ok(OpenSessionResponse { session, group })
}

/// `Kv.Scan`. If the first page fails, the response has only headers.
async fn scan(call: &Call, request: ScanRequest) -> Result<Messages, Refusal> {
    let scan = Scan {
        mode: convert::read_mode(request.read)?,
        range: convert::key_range(request.range)?,
        limit: request.limit,
        reverse: request.reverse,
        keys_only: request.keys_only || request.count_only,
    };
    let at = request.at_version.map(|version| Moment::Version(Version(version)));
    if request.elements && (scan.limit > 0 || scan.reverse || scan.keys_only || request.glob.is_some()) {
        return Err(Error::invalid("a scan of elements has no limit, pattern, reverse order or keys_only").into());
    }
    if request.glob.is_some() || request.count_only {
        let search = Search::start(call, BucketName::new(request.bucket)?, scan, request.glob, at).await?;
        return Ok(steps(search, request.count_only, at.is_some()));
    }
    let bucket = BucketName::new(request.bucket)?;
    // A bucket with a past has no collections.
    let mut pages = match request.elements && at.is_none() {
        true => scan_elements(call, bucket, scan.mode, scan.range, 0).await?,
        false => scan_at(call, bucket, scan, at).await?,
    };
    let message = move |(page, call): PageWithCall| {
        let resumable = at.is_some() || page.next.is_some_and(ViewId::is_of_history);
        let parts = page.entries.iter().filter_map(Entry::collection_part).map(collections::part_message).collect();
        let mut entries = page.entries;
        entries.retain(|entry| !entry.key.is_empty());
        let entries = entries.into_iter().map(convert::entry).collect();
        let chunk =
            ScanChunk { entries, parts, version: page.version.0, more: page.more, resumable, ..ScanChunk::default() };
        Ok(call.reply_part(frame(&chunk)?))
    };
    let first = pages.next().await.transpose()?.map(message).transpose()?;
    Ok(Box::pin(stream::iter(first.map(Ok)).chain(pages.map(move |page| message(page?)))))
}

/// Returns a chunk for each step of a search.
fn steps(search: Search, count_only: bool, is_past: bool) -> Messages {
    Box::pin(stream::try_unfold(search, move |mut search| async move {
        let Some(step) = search.step().await? else { return Ok(None) };
        let chunk = ScanChunk {
            count: Some(step.entries.len() as u64),
            entries: step.entries.into_iter().filter(|_| !count_only).map(convert::entry).collect(),
            version: step.version.0,
            more: step.is_at_limit && step.has_rest,
            resumable: is_past || step.is_resumable,
            parts: Vec::new(),
            searched_to: step.searched_to.unwrap_or_default(),
        };
        Ok(Some((step.call.reply_part(frame(&chunk)?), search)))
    }))
}
