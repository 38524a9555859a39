//! The calls on histories.

use drey_client::proto::moment::At;
use drey_client::proto::{
    self, CompactRequest, DescribeKeyRequest, FindVersionRequest, FindVersionResponse, History, KeyFacts,
    KeyHistoryRequest, KeyHistoryResponse, SetHistoryRequest, SetHistoryResponse,
};
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Change, KeyVersion, Moment};
use drey_core::{Error, Version};
use drey_service::json::history::message;
use drey_service::keys::facts;
use drey_service::{Call, history};

use crate::{convert, watch};

/// `Kv.KeyHistory`.
pub(crate) async fn of_key(call: &Call, request: KeyHistoryRequest) -> Result<KeyHistoryResponse, Error> {
    let KeyHistoryRequest { bucket, key, before_version, limit, read } = request;
    let key = (BucketName::new(bucket)?, Key::new(key)?);
    let page = history::of_key(call, convert::read_mode(read)?, key, before_version.map(Version), limit).await?;
    let version = |KeyVersion { version, time_ms, kind, .. }| {
        let proto::Event { kind, entry, .. } = watch::event(Change { version, kind, previous: None, written: None });
        proto::KeyVersion { kind, entry, time_ms }
    };
    Ok(KeyHistoryResponse { versions: page.versions.into_iter().map(version).collect(), more: page.more })
}

/// `Kv.DescribeKey`.
pub(crate) async fn describe_key(call: &Call, request: DescribeKeyRequest) -> Result<KeyFacts, Error> {
    let DescribeKeyRequest { bucket, key, read } = request;
    facts::of_key(call, convert::read_mode(read)?, BucketName::new(bucket)?, Key::new(key)?).await
}

/// `Kv.FindVersion`.
pub(crate) async fn find_version(call: &Call, request: FindVersionRequest) -> Result<FindVersionResponse, Error> {
    let FindVersionRequest { bucket, at, read } = request;
    let version = history::version_at(call, convert::read_mode(read)?, BucketName::new(bucket)?, moment(at)?).await?;
    Ok(FindVersionResponse { version: version.0 })
}

/// `Buckets.SetHistory`.
pub(crate) async fn set(call: &Call, request: SetHistoryRequest) -> Result<SetHistoryResponse, Error> {
    let SetHistoryRequest { bucket, keep_ms, remove, id } = request;
    // A forgotten field must not remove a history.
    if keep_ms.is_some() == remove {
        return Err(Error::invalid("set either keep_ms or remove"));
    }
    let info = history::set(call, BucketName::new(bucket)?, convert::write_id(id), keep_ms).await?;
    Ok(SetHistoryResponse { history: info.map(message) })
}

/// `Buckets.Compact`.
pub(crate) async fn compact(call: &Call, CompactRequest { bucket, to, id }: CompactRequest) -> Result<History, Error> {
    history::compact(call, BucketName::new(bucket)?, convert::write_id(id), moment(to)?).await.map(message)
}

fn moment(moment: Option<proto::Moment>) -> Result<Moment, Error> {
    match moment.and_then(|moment| moment.at) {
        Some(At::Version(version)) => Ok(Moment::Version(Version(version))),
        Some(At::TimeMs(time_ms)) => Ok(Moment::TimeMs(time_ms)),
        Some(At::AgoMs(0)) => Ok(Moment::Now),
        Some(At::AgoMs(ago_ms)) => Ok(Moment::AgoMs(ago_ms)),
        None => Err(Error::invalid("the moment is empty: set version, time_ms or ago_ms")),
    }
}
