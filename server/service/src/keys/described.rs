//! Buckets as clients see them: with their counts, and with all that they have apart from their keys.

use drey_core::Error;
use drey_core::format::FORMAT_WITH_FORKS;
use drey_core::name::BucketName;
use drey_core::operation::bucket_state::BucketState;
use drey_core::operation::{BucketInfo, ReadMode};
use drey_core::system::Permission;
use drey_node::calls::states::{self};

use super::counts::{self, KeyCount};
use crate::{Call, buckets, history};

/// How many buckets the refusal of an empty dump names.
const NAMED_MAX: usize = 5;

/// A bucket.
pub struct Described {
    /// Its keys.
    pub count: KeyCount,
    /// The rest of it.
    pub state: BucketState,
    /// Whether the time to live of a key may be a default.
    pub had_default_ttl: bool,
    /// Whether only an administrator of the cluster can change its maximum size.
    pub is_quota_bound: bool,
    /// Whether the caller may not see its numbers of keys and bytes.
    pub is_size_hidden: bool,
}

impl Described {
    fn new(call: &Call, count: KeyCount, mut state: BucketState) -> Described {
        // A grant for some keys shows nothing about the size of the others.
        let is_size_hidden = call.may(Permission::Read, &state.info.name).is_err();
        if is_size_hidden {
            state.history.iter_mut().for_each(|history| history.bytes = 0);
        }
        let is_quota_bound = call.backend().access().identities().is_quota_bound(state.info.name.as_str());
        Described { count, had_default_ttl: had_default_ttl(call, &state), is_quota_bound, is_size_hidden, state }
    }

    /// Describes a bucket after its creation. The write has succeeded, so this must not fail.
    pub async fn after_creation(call: &Call, info: BucketInfo, is_new: bool, keep_ms: Option<u64>) -> Described {
        let count = counts::of_bucket(call, &info).await;
        let found = if is_new { None } else { state_of(call, info.clone()).await.ok() };
        let state = match found {
            Some(state) => state,
            None => {
                let history = history::after_creation(call, &info, is_new, keep_ms).await;
                BucketState { history, ..BucketState::plain(info) }
            }
        };
        Described::new(call, count, state)
    }
}

/// Describes a bucket.
pub async fn describe(call: &Call, name: BucketName) -> Result<Described, Error> {
    // This read checks the permission, and counts keys.
    let info = buckets::describe(call, name).await?;
    let count = counts::of_bucket(call, &info).await;
    Ok(Described::new(call, count, state_of(call, info).await?))
}

/// Lists the buckets whose names have a prefix.
pub async fn list(call: &Call, prefix: &str) -> Result<Vec<Described>, Error> {
    let listed = buckets::list(call, prefix).await?;
    call.reserve_part(listed.len() * size_of::<Described>()).await?;
    let counts = counts::of_list(call, &listed, false).await;
    let mut states = states::among(call.backend().node(), listed.iter().map(|bucket| &bucket.name)).await?;
    let describe = |(info, count): (BucketInfo, KeyCount)| {
        Described::new(call, count, states.remove(&info.name).unwrap_or_else(|| BucketState::plain(info)))
    };
    Ok(listed.into_iter().zip(counts).map(describe).collect())
}

/// Returns the state of a bucket. The caller must have been allowed to describe it.
pub async fn state_of(call: &Call, info: BucketInfo) -> Result<BucketState, Error> {
    let node = call.backend().node();
    let state = states::of_bucket(node, ReadMode::Linearizable, &info.name).await?;
    Ok(state.unwrap_or_else(|| BucketState::plain(info)))
}

/// Fails if a bucket is importing, and so would refuse a write. The caller must have been allowed to write to it.
pub async fn require_writable(call: &Call, bucket: &BucketName) -> Result<(), Error> {
    let node = call.backend().node();
    states::of_bucket(node, ReadMode::Linearizable, bucket).await?.map_or(Ok(()), |state| state.check_writable())
}

/// Returns whether the time to live of a key may be a default. A cluster of an earlier format does not record that.
pub fn had_default_ttl(call: &Call, state: &BucketState) -> bool {
    call.backend().access().format() >= FORMAT_WITH_FORKS
        && (state.info.default_ttl_ms.is_some() || state.policy.as_ref().is_some_and(|policy| policy.had_default_ttl))
}

/// Returns a list of some buckets that have keys, for the refusal of a dump that has none. Such a dump would pass for a
/// backup. Returns None if the caller can see no keys at all.
pub async fn name_filled_buckets(call: &Call) -> Result<Option<String>, Error> {
    let all = buckets::list(call, "").await?;
    let filled = all.iter().filter(|bucket| bucket.keys_estimate > 0).map(|bucket| bucket.name.as_str());
    let names: Vec<&str> = filled.take(NAMED_MAX).collect();
    Ok((!names.is_empty()).then(|| names.join(", ")))
}
