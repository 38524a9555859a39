//! The calls for the snapshots that a node keeps.

use std::collections::BTreeMap;
use std::fmt;

use drey_node::backup::RestoreReport;
use drey_node::{RestoreOptions, Restored, Snapshot};
use drey_service::Call;
use schemars::JsonSchema;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::answer::Json;
use crate::body::JsonBody;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Makes a snapshot of all buckets, which this node keeps.
    CreateSnapshot: POST "/snapshot" => create;
    /// Lists the snapshots that this node keeps.
    ListSnapshots: GET "/v1/snapshots" => list;
    /// Restores buckets from a snapshot that this node keeps.
    RestoreSnapshot: POST "/v1/snapshots/{id}/restore" => restore;
    /// Deletes a snapshot that this node keeps.
    DeleteSnapshot: DELETE "/v1/snapshots/{id}" => delete;
}

/// The name of a new snapshot.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewSnapshot {
    /// The default is derived from the time.
    #[serde(alias = "name")]
    id: Option<String>,
}

/// A snapshot.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SnapshotView {
    id: String,
    /// The size of its file.
    bytes: u64,
    /// In milliseconds since 1970.
    created_ms: u64,
}

impl From<Snapshot> for SnapshotView {
    fn from(Snapshot { name, bytes, created_ms }: Snapshot) -> SnapshotView {
        SnapshotView { id: name, bytes, created_ms }
    }
}

pub(crate) async fn create(
    call: &Call,
    input: Input<(), (), (), Option<JsonBody<NewSnapshot>>>,
) -> Result<Json<SnapshotView>, Refusal> {
    let id = input.body.and_then(|JsonBody(NewSnapshot { id })| id);
    Ok(Json(call.administration().await?.snapshot(id.as_deref()).await?.into()))
}

/// All snapshots of a node.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SnapshotList {
    snapshots: Vec<SnapshotView>,
}

pub(crate) async fn list(call: &Call, _: Input<()>) -> Result<Json<SnapshotList>, Refusal> {
    let snapshots = call.administration().await?.snapshots()?;
    Ok(Json(SnapshotList { snapshots: snapshots.into_iter().map(SnapshotView::from).collect() }))
}

/// The parameters in the path of a snapshot.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct SnapshotPath {
    id: String,
}

/// The options of a restore.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RestoreBody {
    /// The buckets to restore, each with its new name. The default is all buckets under their own
    /// names.
    #[serde(default, deserialize_with = "few_buckets")]
    buckets: BTreeMap<String, String>,
    /// Replaces buckets that exist. Without it, nothing is restored if one of them exists, except
    /// an empty bucket `default`.
    #[serde(default)]
    replace: bool,
    /// Adds the snapshot's identities, except those whose names the cluster has or has revoked.
    #[serde(default)]
    identities: Option<bool>,
}

/// The most buckets that a restore names. The shard waits while they are parsed.
const NAMED_BUCKETS_MAX: usize = 16_384;

fn few_buckets<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    struct Buckets;
    impl<'de> Visitor<'de> for Buckets {
        type Value = BTreeMap<String, String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("buckets with their new names")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
            let mut buckets = BTreeMap::new();
            for _ in 0..=NAMED_BUCKETS_MAX {
                let Some((name, new_name)) = entries.next_entry()? else { return Ok(buckets) };
                buckets.insert(name, new_name);
            }
            Err(A::Error::custom(format!("it names more than {NAMED_BUCKETS_MAX} buckets")))
        }
    }
    deserializer.deserialize_map(Buckets)
}

/// The result of a restore.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct RestoredView {
    /// The number of buckets.
    buckets: u64,
    /// The number of keys.
    keys: u64,
    /// The number of identities that were added, if there were any.
    #[serde(skip_serializing_if = "Option::is_none")]
    identities: Option<u64>,
    /// The number of the snapshot's identities that cannot log in as they did, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    omitted_identities: Option<u64>,
    /// What the snapshot lacks of buckets that were importing, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    omissions: Option<Vec<String>>,
}

pub(crate) async fn restore(
    call: &Call,
    input: Input<SnapshotPath, (), (), Option<JsonBody<RestoreBody>>>,
) -> Result<Json<RestoredView>, Refusal> {
    let RestoreBody { buckets, replace, identities } = input.body.map(|JsonBody(body)| body).unwrap_or_default();
    let options = RestoreOptions { buckets: buckets.into_iter().collect(), replace };
    let restored =
        call.administration().await?.restore_snapshot_with(&input.path.id, options, identities.into()).await?;
    let (Restored { buckets, keys }, RestoreReport { identities, omissions }) = restored;
    let [identities, omitted_identities] =
        [identities.added, identities.omitted.len() as u64].map(|count| (count > 0).then_some(count));
    let omissions = (!omissions.is_empty()).then(|| omissions.iter().map(ToString::to_string).collect());
    Ok(Json(RestoredView { buckets, keys, identities, omitted_identities, omissions }))
}

/// A deleted snapshot.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct DeletedSnapshot {
    id: String,
}

pub(crate) async fn delete(call: &Call, input: Input<SnapshotPath>) -> Result<Json<DeletedSnapshot>, Refusal> {
    let id = input.path.id;
    call.administration().await?.delete_snapshot(&id).await?;
    Ok(Json(DeletedSnapshot { id }))
}
