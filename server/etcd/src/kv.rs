//! The service `KV`.

use drey_core::Version;
use drey_core::operation::{ReadMode, Transaction, TransactionOp};
use drey_etcd_api::{
    DeleteRangeRequest, DeleteRangeResponse, Header, HeaderResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RangeStreamResponse, RequestOp, ResponseOp, RevisionRequest, TxnRequest, TxnResponse,
};
use drey_service::Outgoing;
use drey_service::budgets::etcd_limits::EtcdLimits;
use drey_service::keyspace::Keyspace;
use drey_service::keyspace::parts::{RangePart, RangeParts};
use drey_service::large_json::{ITEMS_ON_EXECUTOR_MAX, on_own_thread};
use drey_service::rpc::Code;
use futures_lite::StreamExt;
use futures_lite::stream::BoxedLocal;

use crate::context::{Responder, StreamContext, header};
use crate::errors::{Failure, KEY_NOT_FOUND, LEASE_NOT_FOUND, Served};
use crate::{requests, responses};

pub(crate) async fn range(keyspace: Keyspace<'_>, request: RangeRequest) -> Served<RangeResponse> {
    let mode = requests::mode(request.serializable);
    let query = requests::query(request)?;
    keyspace.may_read_at(mode, query.read.at).await?;
    let (position, found) = keyspace.query(mode, query).await?;
    Ok(responses::range(header(keyspace, position), found))
}

pub(crate) async fn txn(keyspace: Keyspace<'_>, request: TxnRequest) -> Served<TxnResponse> {
    let is_serializable = |op: &RequestOp| op.request_range.as_ref().is_some_and(|range| range.serializable);
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    let mode = requests::mode(ops.peek().is_some() && ops.all(is_serializable));
    let limits = EtcdLimits::of(keyspace.call.client());
    let transaction = if request.compare.len() + request.success.len() + request.failure.len() > ITEMS_ON_EXECUTOR_MAX {
        Box::pin(on_own_thread(move || requests::txn(request, limits))).await?
    } else {
        requests::txn(request, limits)?
    };
    keyspace.may_read_at(mode, oldest_revision(&transaction)).await?;
    let (position, branch) = keyspace.transaction(mode, transaction).await?;
    Ok(responses::txn(header(keyspace, position), branch))
}

/// Returns the oldest revision that a range in either branch of a transaction names.
fn oldest_revision(transaction: &Transaction) -> Option<Version> {
    let of_op = |op: &TransactionOp| match op {
        TransactionOp::Query(query) => query.read.at,
        TransactionOp::Transaction(nested) => oldest_revision(nested),
        _ => None,
    };
    transaction.success.iter().chain(&transaction.failure).filter_map(of_op).min()
}

async fn apply(keyspace: Keyspace<'_>, op: TransactionOp) -> Served<(Option<Header>, ResponseOp)> {
    let transaction = Transaction::new(Vec::new(), vec![op], Vec::new());
    let (position, branch) = keyspace.transaction(ReadMode::Linearizable, transaction).await?;
    let mut response = responses::txn(header(keyspace, position), branch);
    Ok((response.header, response.responses.pop().unwrap_or_default()))
}

pub(crate) async fn put(keyspace: Keyspace<'_>, request: PutRequest) -> Served<PutResponse> {
    let lease = request.lease.cast_unsigned();
    match apply(keyspace, requests::put(request, EtcdLimits::of(keyspace.call.client()))?).await {
        Ok((header, op)) => Ok(PutResponse { header, ..op.response_put.unwrap_or_default() }),
        // Unlike a transaction, a put reports its lease before its key.
        Err(failure) if lease != 0 && failure == KEY_NOT_FOUND.into() => {
            let (_, lease) = Box::pin(keyspace.lease(lease, None)).await?;
            Err(if lease.exists() { failure } else { LEASE_NOT_FOUND.into() })
        }
        Err(failure) => Err(failure),
    }
}

pub(crate) async fn delete_range(keyspace: Keyspace<'_>, request: DeleteRangeRequest) -> Served<DeleteRangeResponse> {
    let (header, op) = apply(keyspace, requests::delete_range(request)?).await?;
    Ok(DeleteRangeResponse { header, ..op.response_delete_range.unwrap_or_default() })
}

pub(crate) async fn compact(keyspace: Keyspace<'_>, request: RevisionRequest) -> Served<HeaderResponse> {
    Ok(HeaderResponse { header: header(keyspace, keyspace.compact(requests::version(request.revision)).await?) })
}

/// `RangeStream`: a range in parts. The part with the last keys has the header and the count, and no other one does.
pub(crate) struct RangeStream {
    context: StreamContext,
    requests: BoxedLocal<Served<RangeRequest>>,
    /// None until the request has arrived.
    parts: Option<RangeParts>,
}

fn parts_of(request: RangeRequest) -> Served<RangeParts> {
    let filters =
        request.min_mod_revision | request.max_mod_revision | request.min_create_revision | request.max_create_revision;
    let mode = requests::mode(request.serializable);
    let query = requests::query(request)?;
    if filters != 0 || query.sort.is_some() || query.read.reverse {
        return Err(Failure::new(Code::Unimplemented, "RangeStream cannot sort or filter: use Range"));
    }
    Ok(RangeParts::new(mode, query))
}

impl Responder for RangeStream {
    type Request = RangeRequest;

    fn new(context: StreamContext, requests: BoxedLocal<Served<RangeRequest>>) -> RangeStream {
        RangeStream { context, requests, parts: None }
    }

    async fn next(&mut self) -> Served<Option<Outgoing>> {
        let parts = match &mut self.parts {
            Some(parts) => parts,
            None => self.parts.insert(parts_of(self.requests.try_next().await?.unwrap_or_default())?),
        };
        let keyspace = self.context.keyspace();
        let Some(RangePart { entries, totals }) = parts.next(keyspace).await? else { return Ok(None) };
        let kvs = entries.into_iter().map(responses::key_value).collect();
        let mut response = RangeResponse { kvs, ..RangeResponse::default() };
        if let Some(totals) = totals {
            response.header = header(keyspace, totals.header);
            response.count = totals.count.cast_signed();
            response.more = totals.more;
        }
        self.context.part(RangeStreamResponse { range_response: Some(response) }).await
    }
}
