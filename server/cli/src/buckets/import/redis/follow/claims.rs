//! The buckets that an import follows into.
//!
//! A copy begins by emptying its bucket. So the bucket must be empty, or have the mark of an unfinished
//! import of the same source. While that import follows, each of its writes ends with the mark. A key that
//! is newer than the mark proves that a program uses the bucket, which is then left alone.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_client::{Bucket, Code, Error, Scan};

use crate::buckets::import::redis::databases::Databases;
use crate::buckets::import::redis::topology::Topology;
use crate::buckets::import::{TIMEOUT_MIN, failed, has_default_ttl};
use crate::output::{printable, shell_word};
use crate::{Context, Exit, Failure};

pub(crate) const MARK: &str = "drey:unfinished-import";
/// The mark has one of these, the name of the source, a space, and the incarnation that was copied.
const COPYING: &str = "copying ";
const FOLLOWING: &str = "following ";

/// A restarted source counts as damaged if it lacks more than one in so many keys.
const LOST_SHARE: u64 = 10;

pub(super) struct Claims<'a> {
    context: &'a Context,
    pub databases: Databases,
    source: String,
    /// By the numbers of their databases.
    buckets: BTreeMap<u32, String>,
    is_following: bool,
    incarnation: u64,
}

/// Removes the mark of an unfinished import, because the bucket gets other keys now.
pub(in crate::buckets::import) async fn abandon(context: &Context, name: &str) -> Result<(), Failure> {
    let bucket = context.client.bucket(name);
    let remove = async { if bucket.get(MARK).await?.is_some() { bucket.delete(MARK).await.map(drop) } else { Ok(()) } };
    remove.await.map_err(|error| failed(context, name, format!("cannot import into bucket `{name}`"), &error))
}

impl<'a> Claims<'a> {
    pub(super) fn new(context: &'a Context, databases: Databases, source: String) -> Claims<'a> {
        Claims { context, databases, source, buckets: BTreeMap::new(), is_following: false, incarnation: 0 }
    }

    pub(super) fn targets(&self) -> Vec<(u32, String)> {
        self.buckets.clone().into_iter().collect()
    }

    pub(super) fn bucket(&self, name: &str) -> Bucket {
        self.context.client.with_timeout(self.context.client.timeout().max(TIMEOUT_MIN)).bucket(name)
    }

    pub(super) fn failed(&self, name: &str, error: &Error) -> Failure {
        failed(self.context, name, format!("cannot import into bucket `{name}`"), error)
    }

    /// Returns the value of the mark.
    pub(super) fn mark(&self) -> Bytes {
        format!("{}{} {}", if self.is_following { FOLLOWING } else { COPYING }, self.source, self.incarnation).into()
    }

    /// Claims the buckets that an earlier import of this source has left. Returns whether all were complete.
    pub(super) async fn adopt(&mut self) -> Result<bool, Failure> {
        let mut are_complete = true;
        for (number, name) in self.databases.possible_targets()? {
            let mark = match self.bucket(&name).get(MARK).await {
                Err(error) if matches!(error.code, Code::BucketNotFound | Code::PermissionDenied) => None,
                mark => mark.map_err(|error| self.failed(&name, &error))?,
            };
            let Some(mark) = mark else { continue };
            let mark = String::from_utf8_lossy(&mark.value);
            let incarnation_at = |stage| mark.strip_prefix(&format!("{stage}{} ", self.source))?.parse().ok();
            if let Some(incarnation) = incarnation_at(COPYING).or(incarnation_at(FOLLOWING)) {
                are_complete &= mark.starts_with(FOLLOWING);
                self.incarnation = incarnation;
                self.buckets.insert(number, name);
            }
        }
        Ok(are_complete)
    }

    /// Fails if the buckets have data that the source lacks, and that a new copy or a switch would remove.
    pub(super) async fn check_replaceable(&self, source: &Topology) -> Result<(), Failure> {
        self.check_unused().await?;
        if source.incarnation == self.incarnation {
            return Ok(());
        }
        let (mut copied, mut present) = (0, 0);
        for (number, name) in &self.buckets {
            copied += self
                .bucket(name)
                .count(Scan::all())
                .await
                .map_err(|error| self.failed(name, &error))?
                .saturating_sub(1);
            present += source.databases.as_ref().and_then(|databases| databases.get(number)).copied().unwrap_or(0);
        }
        if present >= copied - copied / LOST_SHARE {
            return Ok(());
        }
        let why = format!(
            "it has restarted or failed over, perhaps without its data: it has {present} keys, and the copy {copied}"
        );
        let failure = Failure::new(
            Exit::Refused,
            "cannot follow Redis, and the copy is kept",
            why,
            "the same command with --finish, to switch with the copy",
        );
        Err(failure.or("drey delete BUCKET --all, to begin again"))
    }

    /// Fails if a program has written to a bucket after the import.
    async fn check_unused(&self) -> Result<(), Failure> {
        for name in self.buckets.values() {
            let mark = self.bucket(name).get(MARK).await.map_err(|error| self.failed(name, &error))?;
            if let Some(mark) = mark.filter(|mark| mark.value.starts_with(FOLLOWING.as_bytes()))
                && let Some(key) = self.key_after(name, mark.version).await?
            {
                let why = format!("`{}` was written after the last write of the import", printable(&key));
                return Err(self.in_use(name, &why).or("the same command with --finish, to keep the bucket as it is"));
            }
        }
        Ok(())
    }

    /// Returns a key other than the mark that was written after this version.
    async fn key_after(&self, name: &str, version: u64) -> Result<Option<Bytes>, Failure> {
        let search = async {
            let mut keys = self.bucket(name).scan(Scan::all().keys_only(true)).await?;
            while let Some(chunk) = keys.next_chunk().await? {
                if let Some(entry) =
                    chunk.entries.into_iter().find(|entry| entry.version > version && entry.key != MARK)
                {
                    return Ok(Some(entry.key));
                }
            }
            Ok(None)
        };
        search.await.map_err(|error| self.failed(name, &error))
    }

    fn in_use(&self, name: &str, why: &str) -> Failure {
        let empty = self.context.suggest(&format!("delete {} --all", shell_word(name.as_bytes(), "BUCKET")));
        let next = format!("{empty}, if nobody needs its keys");
        Failure::new(Exit::Refused, format!("bucket `{name}` is in use, and --follow would replace it"), why, next)
    }

    /// Returns the bucket of a database, if that is taken. The first call claims it.
    pub(super) async fn claim(&mut self, number: u32) -> Result<Option<String>, Failure> {
        if let Some(name) = self.buckets.get(&number) {
            return Ok(Some(name.clone()));
        }
        let Some(name) = self.databases.bucket_of(number)? else { return Ok(None) };
        self.databases.create(self.context, &name).await?;
        if has_default_ttl(self.context, &name).await? {
            let why = "all its keys expire, so they would differ from those of Redis";
            return Err(Failure::new(
                Exit::Refused,
                format!("cannot follow into bucket `{name}`"),
                why,
                "a bucket without --ttl",
            ));
        }
        let bucket = self.bucket(&name);
        if let Some(mark) = bucket.get(MARK).await.map_err(|error| self.failed(&name, &error))? {
            return Err(self.in_use(&name, &format!("another import is {}", printable(&mark.value))));
        }
        if let Some(key) = self.key_after(&name, 0).await? {
            return Err(self.in_use(&name, &format!("it has keys, such as `{}`", printable(&key))));
        }
        bucket.put(MARK, self.mark()).await.map_err(|error| self.failed(&name, &error))?;
        self.buckets.insert(number, name.clone());
        Ok(Some(name))
    }

    /// Empties all buckets, for a new copy.
    pub(super) async fn begin_copy(&mut self, source: &Topology) -> Result<(), Failure> {
        (self.is_following, self.incarnation) = (false, source.incarnation);
        for name in self.buckets.values() {
            self.bucket(name).delete_all().await.map_err(|error| self.failed(name, &error))?;
        }
        self.put_marks().await
    }

    /// Says whether the import's own writes end with the mark from now on.
    pub(super) async fn set_following(&mut self, is_following: bool) -> Result<(), Failure> {
        self.is_following = is_following;
        self.put_marks().await
    }

    async fn put_marks(&self) -> Result<(), Failure> {
        for name in self.buckets.values() {
            self.bucket(name).put(MARK, self.mark()).await.map_err(|error| self.failed(name, &error))?;
        }
        Ok(())
    }

    /// Removes the marks: the buckets belong to the programs now.
    pub(super) async fn release(&self) -> Result<(), Failure> {
        for name in self.buckets.values() {
            self.bucket(name).delete(MARK).await.map_err(|error| self.failed(name, &error))?;
        }
        Ok(())
    }
}
