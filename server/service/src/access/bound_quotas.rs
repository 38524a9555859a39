//! Quotas that bind the users of a bucket, including those with the permission `admin` for it.

use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::operation::policy::LimitsChange;
use drey_core::system::access::Record;
use drey_node::calls::quotas;

use crate::{Call, buckets};

/// Changes the limits of a bucket. With `binds`, it also binds or releases the quota.
pub async fn update(call: &Call, bucket: BucketName, change: LimitsChange, binds: Option<bool>) -> Result<(), Error> {
    let Some(binds) = binds else { return quotas::set(call, bucket, change).await.map(drop) };
    let administration = call.administration().await?;
    let max_bytes = match change.max_bytes {
        Some(max_bytes) => max_bytes,
        None => buckets::describe(call, bucket.clone()).await?.max_bytes,
    };
    if binds && max_bytes.is_none() {
        return Err(Error::invalid(format!("bucket {bucket} has no maximum size that could be bound")));
    }
    if change != LimitsChange::new(None, None, None) {
        quotas::set(call, bucket.clone(), change).await?;
    }
    let action = format!("{} the quota of bucket {bucket}", if binds { "bind" } else { "release" });
    let changed = administration.change_access(&action, async |identities, change| {
        let record = Record::BoundQuota(bucket.to_string());
        if !binds {
            change.remove(identities, record.name());
        } else if !identities.is_quota_bound(bucket.as_str()) {
            change.put(identities, record);
        }
        Ok(())
    });
    changed.await
}
