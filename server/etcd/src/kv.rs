//! The service `KV`.

use drey_core::operation::keyspace::{self, Query};
use drey_core::operation::{ReadMode, Transaction, TransactionOp};
use drey_etcd_api::{
    DeleteRangeRequest, DeleteRangeResponse, Header, HeaderResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RangeStreamResponse, RequestOp, ResponseOp, RevisionRequest, TxnRequest, TxnResponse,
};
use drey_service::Outgoing;
use drey_service::internal::EtcdLimits;
use drey_service::keyspace::Keyspace;
use drey_service::large_json::{ITEMS_ON_EXECUTOR_MAX, on_own_thread};
use drey_service::rpc::Code;
use futures_lite::StreamExt;
use futures_lite::stream::BoxedLocal;

use crate::context::{Responder, StreamContext, header};
use crate::errors::{Failure, KEY_NOT_FOUND, LEASE_NOT_FOUND, Served};
use crate::{requests, responses};

pub(crate) async fn range(keyspace: Keyspace<'_>, request: RangeRequest) -> Served<RangeResponse> {
    let (position, found) = keyspace.query(requests::mode(request.serializable), requests::query(request)?).await?;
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
    let (position, branch) = keyspace.transaction(mode, transaction).await?;
    Ok(responses::txn(header(keyspace, position), branch))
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

/// `RangeStream`: a range in parts, of which only the last has a header and the count.
pub(crate) struct RangeStream {
    context: StreamContext,
    request: Option<BoxedLocal<Served<RangeRequest>>>,
    rest: Option<(ReadMode, Query)>,
    position: Option<keyspace::Header>,
    /// The number of keys that were counted, and of those that were sent.
    count: u64,
    sent: u64,
    lists_keys: bool,
}

impl RangeStream {
    fn begin(&mut self, request: RangeRequest) -> Served<()> {
        let filters = request.min_mod_revision
            | request.max_mod_revision
            | request.min_create_revision
            | request.max_create_revision;
        let (mode, query) = (requests::mode(request.serializable), requests::query(request)?);
        if filters != 0 || query.sort.is_some() || query.read.reverse {
            return Err(Failure::new(Code::Unimplemented, "RangeStream cannot sort or filter: use Range"));
        }
        (self.lists_keys, self.rest) = (!query.count_only, Some((mode, query)));
        Ok(())
    }
}

impl Responder for RangeStream {
    type Request = RangeRequest;

    fn new(context: StreamContext, requests: BoxedLocal<Served<RangeRequest>>) -> RangeStream {
        RangeStream {
            context,
            request: Some(requests),
            rest: None,
            position: None,
            count: 0,
            sent: 0,
            lists_keys: true,
        }
    }

    async fn next(&mut self) -> Served<Option<Outgoing>> {
        if let Some(mut requests) = self.request.take() {
            self.begin(requests.try_next().await?.unwrap_or_default())?;
        }
        let (keyspace, Some((mode, query))) = (self.context.keyspace(), self.rest.take()) else { return Ok(None) };
        let (position, page) = keyspace.page(mode, query.clone()).await?;
        let (position, keys) = (*self.position.get_or_insert(position), page.entries.len() as u64);
        self.rest = query.after(&page, position.version).map(|mut next| {
            next.count_only |= keys > 0 && keys == query.read.limit;
            (mode, next)
        });
        (self.count, self.sent) = (self.count + page.count, self.sent + keys);
        let mut part = RangeResponse { more: false, count: 0, ..responses::range(None, page) };
        if self.rest.is_none() {
            (part.header, part.count) = (header(keyspace, position), self.count.cast_signed());
            part.more = self.lists_keys && self.sent < self.count;
        }
        self.context.part(RangeStreamResponse { range_response: Some(part) }).await
    }
}
