//! Brings each database of a Redis to the bucket in which `SELECT` finds it, or one to a named bucket.

use drey_client::Code;
use drey_client::proto::CreateBucketRequest;

use super::redis::Redis;
use super::redis_url::{RedisUrl, USAGE};
use super::{ImportArgs, Summary, check, copy, failed};
use crate::keys::key_path::implied_bucket;
use crate::{Context, Failure};

/// `SELECT` takes the numbers below this.
const DATABASES: u32 = 16;

pub(super) async fn import(context: &Context, args: &ImportArgs, url: RedisUrl) -> Result<Summary, Failure> {
    let connect = |database| Redis::connect(RedisUrl { database, ..url.clone() }, args, context.client.timeout());
    let named = args.bucket.as_deref().or(Some(implied_bucket()).filter(|name| *name != "default"));
    let (first, found) = (url.database.unwrap_or_default(), connect(url.database)?.databases);
    let mut others: Vec<_> = found.iter().flatten().copied().filter(|(number, _)| *number != first).collect();
    let takes_all = named.is_none() && url.database.is_none();
    let numbers = [first].into_iter().chain(others.extract_if(.., |_| takes_all).map(|(number, _)| number));
    let targets: Vec<_> =
        numbers.map(|number| Ok((number, bucket_of(number, named)?))).collect::<Result<_, Failure>>()?;
    let mut all: Option<Summary> = None;
    for (number, bucket) in targets {
        let mut source = connect(Some(number))?;
        let mut summary = if args.dry_run {
            check(&bucket, &mut source)?
        } else {
            if named.is_none() {
                create(context, &bucket).await?;
            }
            copy(context, &bucket, &mut source, 0).await?
        };
        summary.left_out = source.losses;
        match &mut all {
            Some(all) => all.add_database(number, summary),
            None => all = Some(summary),
        }
    }
    let mut all = all.expect("there is a first database");
    let other = |(number, keys)| format!("keys in database {number}, which redis://HOST/{number} copies: {keys}");
    all.notes.extend(others.into_iter().map(other));
    all.notes.extend(found.is_none().then(|| "other databases may have keys: INFO is not allowed".to_owned()));
    Ok(all)
}

fn bucket_of(database: u32, named: Option<&str>) -> Result<String, Failure> {
    match (named, database) {
        (Some(name), _) => Ok(name.to_owned()),
        (None, 0) => Ok("default".to_owned()),
        (None, ..DATABASES) => Ok(format!("db{database}")),
        (None, _) => {
            let why = format!("database {database} needs the name of a bucket: SELECT takes numbers below {DATABASES}");
            Err(Failure::usage("cannot import", &why, USAGE))
        }
    }
}

/// A token that may write to an existing bucket need not be allowed to create it.
async fn create(context: &Context, name: &str) -> Result<(), Failure> {
    if context.client.describe_bucket(name).await.is_err_and(|error| error.code == Code::BucketNotFound) {
        let request = CreateBucketRequest { name: name.to_owned(), if_not_exists: true, ..Default::default() };
        let created = context.client.create_bucket_with(request).await;
        created.map_err(|error| failed(context, name, format!("cannot create bucket `{name}`"), &error))?;
    }
    Ok(())
}

impl Summary {
    /// The counts stay those of the first bucket.
    fn add_database(&mut self, number: u32, other: Summary) {
        let (bucket, rows) = (&other.bucket, other.rows);
        self.notes.push(format!("keys of database {number}, for bucket `{bucket}`: {rows}"));
        self.notes.extend(other.notes.iter().map(|note| format!("database {number}: {note}")));
        self.left_out.extend(other.left_out);
    }
}
