//! The services `Lock` and `Election`.

use bytes::Bytes;
use drey_core::name::KeyRange;
use drey_core::operation::ReadMode::Linearizable;
use drey_core::operation::{Transaction, TransactionOp};
use drey_core::{Error, Version};
use drey_etcd_api::{
    CampaignResponse, DeleteRangeRequest, HeaderResponse, LeaderKey, LeaderRequest, LeaderResponse, LockResponse,
    PutRequest, QueueRequest, UnlockRequest,
};
use drey_service::Outgoing;
use drey_service::budgets::etcd_limits::EtcdLimits;
use drey_service::keyspace::{Keyspace, Watcher};
use drey_service::rpc::{Code, TIMEOUT_DEFAULT_MS};
use futures_lite::StreamExt;
use futures_lite::stream::BoxedLocal;

use crate::context::{Responder, StreamContext, header};
use crate::errors::{Failure, Served};
use crate::queue::{self, Entered, Place};
use crate::responses::key_value;
use crate::{kv, requests};

/// The time to live of the lease for a caller that names none.
const OWN_LEASE_MS: u64 = 60_000;

/// In these services, etcd gives no code to the mistakes of callers.
fn without_code(Failure(status): Failure) -> Failure {
    let is_mistake = matches!(status.code, Code::InvalidArgument | Code::NotFound);
    Failure::new(if is_mistake { Code::Unknown } else { status.code }, status.message)
}

/// Copies the fields of a request that may wait. As slices, they would keep its whole message in memory.
fn copied(QueueRequest { name, lease, value }: QueueRequest) -> QueueRequest {
    QueueRequest { name: Bytes::copy_from_slice(&name), lease, value: Bytes::copy_from_slice(&value) }
}

/// Waits for the first place. Returns also whether its key has the value of the request.
async fn acquire(keyspace: Keyspace<'_>, request: &QueueRequest) -> Served<(CampaignResponse, bool)> {
    requests::check_size(request.value.len(), EtcdLimits::of(keyspace.call.client()))?;
    keyspace.call.keep_request();
    let lease = match request.lease {
        0 => keyspace.grant(0, OWN_LEASE_MS).await?.1.id.cast_signed(),
        lease => lease,
    };
    let (position, Entered { own, has_value, .. }) =
        Place::new(&request.name, lease)?.acquire(keyspace, &request.value).await?;
    let leader = LeaderKey { name: request.name.clone(), key: own.key, rev: own.created.0.cast_signed(), lease };
    Ok((CampaignResponse { header: header(keyspace, position), leader: Some(leader) }, has_value))
}

pub(crate) async fn lock(keyspace: Keyspace<'_>, mut request: QueueRequest) -> Served<LockResponse> {
    request.value = Bytes::new();
    let request = copied(request);
    let (CampaignResponse { header, leader }, _) = acquire(keyspace, &request).await.map_err(without_code)?;
    Ok(LockResponse { header, key: leader.unwrap_or_default().key })
}

pub(crate) async fn unlock(keyspace: Keyspace<'_>, request: UnlockRequest) -> Served<HeaderResponse> {
    let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
    Ok(HeaderResponse { header: kv::delete_range(keyspace, delete).await.map_err(without_code)?.header })
}

pub(crate) async fn campaign(keyspace: Keyspace<'_>, request: QueueRequest) -> Served<CampaignResponse> {
    let request = copied(request);
    let (response, has_value) = acquire(keyspace, &request).await.map_err(without_code)?;
    if !has_value {
        proclaim(keyspace, LeaderRequest { leader: response.leader.clone(), value: request.value }).await?;
    }
    Ok(response)
}

/// Applies an operation if the leader still has its key. Returns whether it had.
async fn as_leader(
    keyspace: Keyspace<'_>,
    leader: Option<LeaderKey>,
    op: impl FnOnce(&LeaderKey) -> Served<TransactionOp>,
) -> Served<(HeaderResponse, bool)> {
    let leader = leader.ok_or_else(|| Failure::new(Code::Unknown, "\"leader\" field must be provided"))?;
    let leads =
        queue::is_created_at(requests::key(leader.key.clone())?.as_bytes(), Version(leader.rev.cast_unsigned()));
    let transaction = Transaction::new(vec![leads], vec![op(&leader)?], Vec::new());
    let (position, branch) = keyspace.transaction(Linearizable, transaction).await?;
    Ok((HeaderResponse { header: header(keyspace, position) }, branch.succeeded))
}

pub(crate) async fn proclaim(
    keyspace: Keyspace<'_>,
    LeaderRequest { leader, value }: LeaderRequest,
) -> Served<HeaderResponse> {
    let put = |it: &LeaderKey| {
        requests::put(
            PutRequest { key: it.key.clone(), value, lease: it.lease, ..PutRequest::default() },
            EtcdLimits::of(keyspace.call.client()),
        )
    };
    let (response, leads) = as_leader(keyspace, leader, put).await.map_err(without_code)?;
    if leads { Ok(response) } else { Err(Failure::new(Code::Unknown, "election: not leader")) }
}

pub(crate) async fn resign(keyspace: Keyspace<'_>, request: LeaderRequest) -> Served<HeaderResponse> {
    Ok(as_leader(keyspace, request.leader, |leader| Ok(queue::removal(&leader.key))).await.map_err(without_code)?.0)
}

pub(crate) async fn leader(keyspace: Keyspace<'_>, request: QueueRequest) -> Served<LeaderResponse> {
    let (position, mut found) = keyspace.query(Linearizable, queue::first_of(queue::keys_of(&request.name)?)).await?;
    let first = found.entries.pop().ok_or_else(|| Failure::new(Code::Unknown, "election: no leader"))?;
    Ok(LeaderResponse { header: header(keyspace, position), kv: Some(key_value(first)) })
}

/// `Observe`: each leader of an election, and each value that it proclaims.
pub(crate) struct Observer {
    context: StreamContext,
    requests: BoxedLocal<Served<QueueRequest>>,
    /// The keys of the election, and their watcher.
    election: Option<(KeyRange, Box<Watcher>)>,
    /// The version at which these keys were last read.
    seen: Version,
    /// The key and the version that were last sent.
    sent: (Vec<u8>, Version),
}

impl Responder for Observer {
    type Request = QueueRequest;

    fn new(context: StreamContext, requests: BoxedLocal<Served<QueueRequest>>) -> Observer {
        Observer { context, requests, election: None, seen: Version(0), sent: Default::default() }
    }

    async fn next(&mut self) -> Served<Option<Outgoing>> {
        loop {
            let part = self.context.call.new_part(TIMEOUT_DEFAULT_MS);
            let keyspace = Keyspace { call: &part, ..self.context.keyspace() };
            let (keys, at) = match &mut self.election {
                Some((keys, watcher)) => (keys.clone(), queue::next_change(watcher, keys.clone(), self.seen).await?),
                None => {
                    let keys = queue::keys_of(&self.requests.try_next().await?.unwrap_or_default().name)?;
                    self.election = Some((keys.clone(), Box::new(keyspace.watch(keys.clone(), self.seen, false)?)));
                    (keys, None)
                }
            };
            let mut query = queue::first_of(keys);
            query.read.at = at;
            let (mut position, mut found) = match keyspace.query(Linearizable, query).await {
                Err(Error::Compacted(_)) => continue,
                answer => answer?,
            };
            position.version = at.unwrap_or(position.version);
            self.seen = position.version;
            let Some(first) = found.entries.pop() else { continue };
            let current = (first.entry.key.to_vec(), first.entry.version);
            if std::mem::replace(&mut self.sent, current) != self.sent {
                return self
                    .context
                    .part(LeaderResponse { header: header(keyspace, position), kv: Some(key_value(first)) })
                    .await;
            }
        }
    }
}
