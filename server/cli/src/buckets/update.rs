//! `drey update`: changes the limits of a bucket.

use clap::{ArgGroup, Args};
use drey_client::Code;
use drey_client::proto::UpdateBucketRequest;
use drey_service::text::{duration, size};

use super::{BucketLine, format_bytes};
use crate::{Context, Failure};

/// Arguments of `drey update`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub struct UpdateArgs {
    /// Name of the bucket
    bucket: String,
    /// Time to live of keys that are written without one from now on, or `none`
    #[arg(long, value_name = "TIME", value_parser = parse_ttl_or_none, group = "change")]
    ttl: Option<u64>,
    /// Maximum size of all keys and values, such as 10GiB, or `none`
    #[arg(long, value_name = "BYTES", value_parser = parse_size_or_none, group = "change")]
    max_bytes: Option<u64>,
    /// Make room by evicting the keys that expire soonest, which can include Redis locks
    ///
    /// Only keys whose TTL a client has set are evicted, and never those of a lease.
    #[arg(long, group = "change")]
    evict: bool,
    /// Refuse writes to the full bucket instead
    #[arg(long, group = "change", conflicts_with = "evict")]
    no_evict: bool,
    /// Let only an administrator of the cluster change the maximum size, or drop or replace the bucket
    #[arg(long, group = "change")]
    bind_quota: bool,
    /// Let the bucket's own administrators do that again
    #[arg(long, group = "change", conflicts_with = "bind_quota")]
    no_bind_quota: bool,
}

/// The API takes 0 for no limit.
pub(crate) fn parse_ttl_or_none(text: &str) -> Result<u64, String> {
    if matches!(text, "none" | "never") { Ok(0) } else { duration::parse_ttl_ms(text) }
}

fn parse_size_or_none(text: &str) -> Result<u64, String> {
    match text {
        "none" => Ok(0),
        _ => Some(size::parse(text)?).filter(|bytes| *bytes > 0).ok_or_else(|| "write `none` for no limit".to_owned()),
    }
}

pub(crate) async fn run(context: &mut Context, args: UpdateArgs) -> Result<(), Failure> {
    let UpdateArgs { bucket: name, ttl, max_bytes, evict, no_evict, bind_quota, no_bind_quota } = args;
    let what = format!("cannot change bucket `{name}`");
    let request = UpdateBucketRequest {
        name,
        default_ttl_ms: ttl,
        max_bytes,
        evicts: (evict || no_evict).then_some(evict),
        binds_quota: (bind_quota || no_bind_quota).then_some(bind_quota),
    };
    let bucket = context.client.update_bucket(request).await.map_err(|error| {
        Failure::of_call(what, &error, |code| match code {
            Code::InvalidArgument => "drey update --help".to_owned(),
            Code::BucketNotFound | Code::Refused => context.suggest("ls"),
            code => context.suggest_for(code),
        })
    })?;
    if context.output.is_json() {
        return Ok(context.output.json(&BucketLine::from(&bucket))?);
    }
    let size =
        bucket.max_bytes.map_or("none".to_owned(), format_bytes) + if bucket.is_quota_bound { " (bound)" } else { "" };
    let ttl = bucket.default_ttl_ms.map_or("none".to_owned(), duration::format);
    let eviction = if bucket.evicts { "on" } else { "off" };
    Ok(context
        .output
        .line(&format!("bucket `{}`: maximum size {size}, default TTL {ttl}, eviction {eviction}", bucket.name))?)
}
