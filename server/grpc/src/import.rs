//! The calls of imports: `Buckets.Import`, `Buckets.Replicate` and `Kv.Load`.

use bytes::Bytes;
use drey_client::proto::import_request::{Key as ImportedKey, Lease as ImportedLease, Step};
use drey_client::proto::{
    BatchRequest, BatchResponse, ImportRequest, ImportResponse, ReplicateRequest, ReplicateResponse, RequestId,
};
use drey_core::codec::protobuf::Fields;
use drey_core::collection::parts::Parts;
use drey_core::limits::ENTRY_BYTES_MAX;
use drey_core::name::{BucketName, Key};
use drey_core::operation::keyspace::{ImportStep, ImportedChange, Lease};
use drey_core::operation::replication::{ReplicationStep, Token};
use drey_core::operation::{Command, Entry, KeyValue, ReadMode, Write};
use drey_core::unfinished_buckets::staged_name;
use drey_core::{Error, Version};
use drey_node::calls::requests::{BatchReply, FromReply};
use drey_node::runtime;
use drey_service::imports;
use drey_service::keys::kv;
use drey_service::keyspace::Keyspace;
use drey_service::{Call, TIMEOUT_DEFAULT_MS, collections, large_json};
use prost::Message;

use crate::calls::WriteRequest;
use crate::convert;

/// The most elements and strings of a load. Each takes four bytes of its write.
const LOADED_ITEMS_MAX: usize = ENTRY_BYTES_MAX / 4;
/// The most commands in one step of an import. Its reply can name them all without a reservation.
const COMMANDS_MAX: usize = 4_096;

pub(crate) async fn import(call: &Call, request: ImportRequest) -> Result<ImportResponse, Error> {
    let ImportRequest { bucket, source, step, version, keys, leases, first_lease } = request;
    let (keyspace, version) = (Keyspace { call, name: &BucketName::new(bucket)? }, Version(version));
    let step = match Step::try_from(step).map_err(|_| Error::invalid("the step is unknown"))? {
        Step::Describe => return describe(keyspace, first_lease).await,
        Step::Begin => ImportStep::Begin { version, created_ms: runtime::now().wall_ms },
        step @ (Step::Keys | Step::LastKeys) => ImportStep::Keys {
            version,
            keys: keys.into_iter().map(key_value).collect(),
            is_last: step == Step::LastKeys,
        },
        Step::Leases => ImportStep::Leases(leases.iter().map(|it| Lease::new(it.id, it.ttl_ms, it.left_ms)).collect()),
        Step::Changes => ImportStep::Changes(keys.into_iter().map(change).collect::<Result<_, _>>()?),
        Step::End => ImportStep::End,
    };
    keyspace.import(source, step).await.map(|()| ImportResponse::default())
}

async fn describe(keyspace: Keyspace<'_>, first_lease: u64) -> Result<ImportResponse, Error> {
    let described = match keyspace.describe(ReadMode::Linearizable, TIMEOUT_DEFAULT_MS).await {
        Err(error) if matches!(error.plain(), Error::NoHistory(_)) => return Ok(ImportResponse::default()),
        described => described?,
    };
    let Some(import) = described.import else { return Ok(ImportResponse::default()) };
    let (leases, next_lease) = keyspace.leases_from(first_lease).await?;
    Ok(ImportResponse {
        source: Some(import.source),
        complete_version: import.complete.map(|version| version.0),
        version: described.header.version.0,
        leases: leases.iter().map(|it| ImportedLease { id: it.id, ttl_ms: it.ttl_ms, left_ms: it.left_ms }).collect(),
        next_lease,
    })
}

fn key_value(ImportedKey { key, value, version, created, puts, lease, .. }: ImportedKey) -> KeyValue {
    KeyValue::new(Entry::plain(key, value, Version(version), None), Version(created), puts, lease)
}

fn change(
    ImportedKey { key, value, version, puts, lease, ordinal, is_last, .. }: ImportedKey,
) -> Result<ImportedChange, Error> {
    let (key, value) = (Key::new(key)?, (puts > 0).then_some(value));
    Ok(ImportedChange { key, value, lease, version: Version(version), ordinal, is_last })
}

/// A `LoadRequest` whose parts are not decoded yet. Their lists take twenty times their size.
#[derive(Message)]
pub(crate) struct UndecodedLoad {
    #[prost(string, tag = "1")]
    bucket: String,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    parts: Vec<Bytes>,
    #[prost(message, optional, tag = "3")]
    id: Option<RequestId>,
}

/// `Kv.Load`.
pub(crate) async fn load(call: &Call, request: UndecodedLoad) -> Result<BatchResponse, Error> {
    let write = with_parts(request.parts, |parts| Write::Load { parts, is_restore: false }.checked()).await?;
    let command = Command { bucket: BucketName::new(request.bucket)?, id: convert::write_id(request.id), write };
    Ok(BatchRequest::response(BatchReply::from_reply(kv::write(call, command).await?)?))
}

/// Decodes the parts of collections, and passes them to `finish`. They can have millions of fields, so they
/// share the executor's time with large JSON.
async fn with_parts<T: Send + 'static>(parts: Vec<Bytes>, finish: fn(Parts) -> Result<T, Error>) -> Result<T, Error> {
    let bytes = parts.iter().map(Bytes::len).sum();
    large_json::process_any(bytes, move || finish(decode_parts(parts)?)).await
}

fn decode_parts(parts: Vec<Bytes>) -> Result<Parts, Error> {
    const ELEMENTS: u64 = 3;
    let elements = parts.iter().flat_map(|part| Fields(part)).filter(|(number, _)| *number == ELEMENTS);
    let mut items = 0;
    for (_, element) in elements {
        items += 1 + Fields(element.bytes()).take(LOADED_ITEMS_MAX - items).count();
        if items > LOADED_ITEMS_MAX {
            return Err(Error::invalid(format!("the parts have more than {LOADED_ITEMS_MAX} elements and strings")));
        }
    }
    let decode = |part| Message::decode(part).map_err(|error| Error::invalid(format!("invalid part: {error}")));
    let parts = parts.into_iter().map(|part| collections::part_of(decode(part)?)).collect::<Result<Vec<_>, _>>()?;
    Ok(parts.into())
}

/// `Buckets.Replicate`.
pub(crate) async fn replicate(call: &Call, request: ReplicateRequest) -> Result<ReplicateResponse, Error> {
    use drey_client::proto::replicate_request::Step;
    let ReplicateRequest { claim, sequence, progress, source, former_claim: former, adopts_keys, .. } = request;
    let bucket = BucketName::new(request.bucket)?;
    let token = Token { claim, sequence };
    let copy = request.is_staged.then(|| staged_name(&bucket, call.groups()));
    let step = match Step::try_from(request.step).map_err(|_| Error::invalid("the step is unknown"))? {
        Step::Heartbeat => ReplicationStep::Heartbeat,
        Step::Claim => ReplicationStep::Claim { source, former, adopts_keys },
        Step::Stage => ReplicationStep::Stage { copy: staged_name(&bucket, call.groups()) },
        Step::Keys => ReplicationStep::of_ops(copy, convert::batch_ops(request.ops)?, None),
        Step::Parts => ReplicationStep::Load { copy, parts: with_parts(request.parts, Ok).await? },
        Step::Swap => ReplicationStep::Swap { progress },
        Step::End => ReplicationStep::End,
        Step::Commands if request.word_counts.is_empty() => ReplicationStep::of_ops(None, Vec::new(), Some(progress)),
        Step::Commands => {
            let counts = request.word_counts.iter().map(|count| *count as usize);
            if counts.len() > COMMANDS_MAX || counts.clone().sum::<usize>() != request.words.len() {
                return Err(Error::invalid(format!("the words must form at most {COMMANDS_MAX} commands")));
            }
            let mut words = request.words.into_iter();
            let commands = counts.map(|count| words.by_ref().take(count).collect());
            let (refused, reason) = imports::replay(call, &bucket, token, commands, progress).await?;
            return Ok(ReplicateResponse { refused, reason });
        }
    };
    let command = Command { bucket, id: convert::write_id(request.id), write: Write::Replicate { token, step } };
    kv::write(call, command).await.map(|_| ReplicateResponse::default())
}
