//! `drey protect`: guards a bucket against being dropped or emptied by mistake.

use clap::Args;
use serde::Serialize;

use crate::{Context, Failure};

/// Arguments of `drey protect`.
#[derive(Debug, Args)]
pub struct ProtectArgs {
    /// Name of the bucket
    bucket: String,
    /// Lift the protection
    #[arg(long)]
    off: bool,
}

pub(crate) async fn protect(context: &mut Context, ProtectArgs { bucket, off }: ProtectArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Protected<'a> {
        name: &'a str,
        is_protected: bool,
        changed: bool,
    }
    let changed = context.client.bucket(&bucket).protect(!off).await.map_err(|error| {
        super::failed(context, &format!("cannot change the protection of bucket `{bucket}`"), &bucket, &error)
    })?;
    if context.output.is_json() {
        return Ok(context.output.json(&Protected { name: &bucket, is_protected: !off, changed })?);
    }
    let state = if off { "is not protected" } else { "is protected: it cannot be dropped, replaced or emptied" };
    Ok(context.output.line(&format!("bucket `{bucket}` {state}"))?)
}
