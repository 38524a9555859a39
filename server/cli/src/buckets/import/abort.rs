//! `drey import --abort`: ends the importing state of all buckets of an import, whatever its source is.

use drey_client::proto::replicate_request::Step;
use drey_client::proto::{BucketImport, ReplicateRequest};
use drey_client::{Bucket, Error, replicate};
use drey_core::name::BucketName;
use drey_core::operation::replication::ETCD;
use serde_json::json;

use super::{SourceArgs, etcd, failed};
use crate::output::printable;
use crate::resp::{DATABASES, bucket_of_database};
use crate::{Context, Exit, Failure};

/// Ends an import from Redis. A process that still runs it fails at its next step.
pub(super) async fn end(bucket: &Bucket, claim: u64) -> Result<(), Error> {
    replicate(bucket, ReplicateRequest { step: Step::End.into(), claim, ..ReplicateRequest::default() }).await.map(drop)
}

pub(super) async fn run(context: &mut Context, args: &SourceArgs) -> Result<(), Failure> {
    // No message may quote a URL, because of its password.
    let Some(name) = args.file.to_str().filter(|name| BucketName::new((*name).to_owned()).is_ok()) else {
        return Err(Failure::usage(
            "cannot abort the import",
            "this is no name of a bucket",
            "drey import --abort BUCKET",
        ));
    };
    let what = format!("cannot abort the import into bucket `{name}`");
    let failed = |error| failed(context, name, what.clone(), &error);
    let Some(import) = context.client.describe_bucket(name).await.map_err(failed)?.importing else {
        return Err(Failure::new(Exit::NotFound, what, "it has none", context.suggest("ls")));
    };
    if let Some(bucket) = import.staged_for {
        let why = format!("it is the new copy for bucket `{bucket}`");
        return Err(Failure::new(Exit::Refused, what, why, context.suggest(&format!("import --abort {bucket}"))));
    }
    // The named bucket is the last one, so that the same command works again after a failure.
    let is_database = |name: &str| (0..DATABASES).filter_map(bucket_of_database).any(|bucket| bucket == name);
    if import.source != ETCD && is_database(name) {
        for other in context.client.list_buckets("").await.map_err(failed)? {
            if let Some(same) = other.importing.filter(|other| other.source == import.source)
                && other.name != name
                && is_database(&other.name)
            {
                abort(context, &other.name, &same).await?;
            }
        }
    }
    abort(context, name, &import).await
}

async fn abort(context: &mut Context, name: &str, import: &BucketImport) -> Result<(), Failure> {
    let failed = |error| failed(context, name, format!("cannot abort the import into bucket `{name}`"), &error);
    let bucket = context.client.bucket(name);
    let mut is_complete = !import.progress.is_empty();
    if import.source == ETCD {
        is_complete = etcd::Target { bucket, source: 0 }.finish_alone().await.map_err(failed)?.is_some();
        // A keyspace without all keys of a revision cannot be read.
        if !is_complete {
            context.client.drop_bucket(name).await.map_err(failed)?;
        }
    } else {
        end(&bucket, import.claim).await.map_err(failed)?;
    }
    let output = &mut context.output;
    if output.is_json() {
        return Ok(output.json(&json!({ "bucket": name, "source": import.source, "has_copy": is_complete }))?);
    }
    output.line(&format!("bucket `{name}` no longer follows {}", printable(import.source.as_bytes())))?;
    Ok(output.line(match is_complete {
        true => "  it takes writes and keeps its copy, which may lack the latest writes of the source",
        false => "  the import had no complete copy, so the keys that it had written are removed",
    })?)
}
