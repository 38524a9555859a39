//! Brings each database of a Redis to the bucket in which `SELECT` finds it, or one to a named bucket.

use std::collections::BTreeSet;

use drey_client::Code;
use drey_client::proto::CreateBucketRequest;

use super::url::USAGE;
use crate::buckets::import::{SourceArgs, failed};
use crate::keys::key_path::implied_bucket;
use crate::resp::{DATABASES, bucket_of_database};
use crate::{Context, Failure};

pub(super) struct Databases {
    named: Option<String>,
    /// None if all are taken.
    only: Option<u32>,
}

impl Databases {
    /// `in_url` is the database that the source's URL names.
    pub(super) fn new(args: &SourceArgs, in_url: Option<u32>) -> Databases {
        let named = args.bucket.as_deref().or(Some(implied_bucket()).filter(|name| *name != "default"));
        Databases { named: named.map(str::to_owned), only: in_url.or(named.map(|_| 0)) }
    }

    /// Returns the bucket of a database, if that is taken.
    pub(super) fn bucket_of(&self, database: u32) -> Result<Option<String>, Failure> {
        if self.only.is_some_and(|only| only != database) {
            return Ok(None);
        }
        let bucket = self.named.clone().or_else(|| bucket_of_database(database)).ok_or_else(|| {
            let why = format!("database {database} needs the name of a bucket: SELECT takes numbers below {DATABASES}");
            Failure::usage("cannot import", &why, USAGE)
        })?;
        Ok(Some(bucket))
    }

    /// Returns the databases to take, with their buckets, if these have keys. There is at least one.
    pub(super) fn targets(&self, with_keys: impl Iterator<Item = u32>) -> Result<Vec<(u32, String)>, Failure> {
        let mut numbers: BTreeSet<u32> = self.only.map_or_else(|| with_keys.collect(), |only| [only].into());
        if numbers.is_empty() {
            numbers.insert(0);
        }
        numbers.into_iter().map(|number| Ok((number, self.bucket_of(number)?.unwrap_or_default()))).collect()
    }

    /// Returns each bucket that a database could go to.
    pub(super) fn possible_targets(&self) -> Result<Vec<(u32, String)>, Failure> {
        self.targets(0..DATABASES)
    }

    /// Returns those of these buckets that exist, as far as the caller sees them.
    pub(super) async fn existing_targets(&self, context: &Context) -> Result<Vec<(u32, String)>, Failure> {
        let listed = context.client.list_buckets("").await;
        let listed = listed.map_err(|error| failed(context, "", "cannot list the buckets".to_owned(), &error))?;
        let mut targets = self.possible_targets()?;
        targets.retain(|(_, name)| self.only.is_some() || listed.iter().any(|bucket| bucket.name == *name));
        Ok(targets)
    }

    /// Creates the bucket of a database, unless the user has named it. A token that may write to an existing
    /// bucket need not be allowed to create it.
    pub(super) async fn create(&self, context: &Context, name: &str) -> Result<(), Failure> {
        let is_missing =
            async || context.client.describe_bucket(name).await.is_err_and(|error| error.code == Code::BucketNotFound);
        if self.named.is_none() && is_missing().await {
            let request = CreateBucketRequest { name: name.to_owned(), if_not_exists: true, ..Default::default() };
            let created = context.client.create_bucket_with(request).await;
            created.map_err(|error| failed(context, name, format!("cannot create bucket `{name}`"), &error))?;
        }
        Ok(())
    }
}
