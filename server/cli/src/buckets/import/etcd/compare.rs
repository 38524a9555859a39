//! Compares a keyspace with a running etcd, or with a file of one.
//!
//! The id of a cluster does not identify it: etcd derives that from its settings, so a rebuilt or restored
//! etcd has the id of the former one.

use std::collections::BTreeSet;
use std::fs::File;

use bytes::Bytes;
use drey_client::Scan;
use drey_client::proto::import_request::Step;
use drey_client::proto::{ImportRequest, KeyRange};
use drey_etcd_api::{KeyValue, RangeRequest};
use futures_util::future::try_join_all;

use super::copy::{Copy, Stopped};
use super::source::{ALL, Source};
use super::target::Target;
use super::{explain, file};
use crate::buckets::import::SourceArgs;
use crate::buckets::import::compare::{Comparison, Fingerprint, OF_DREY, Report, Times};
use crate::{Context, Failure};

const CONCURRENT_READS_MAX: usize = 64;

fn fingerprint(key: KeyValue) -> Fingerprint {
    let print = Fingerprint::of_string(key.key, &key.value, (key.lease != 0).into());
    Fingerprint { version: key.mod_revision.cast_unsigned(), kind: print.kind.filter(|_| key.version > 0), ..print }
}

/// Adds so many pages of a revision. Returns the key at which the next one begins.
async fn add_pages(
    comparison: &mut Comparison,
    source: &Source,
    revision: i64,
    pages_max: usize,
) -> Result<Option<Bytes>, Stopped> {
    let mut next = Some(ALL);
    for _ in 0..pages_max {
        let Some(start) = next else { break };
        let keys;
        (keys, next) = source.page(revision, start).await?;
        keys.into_iter().try_for_each(|key| comparison.add(&fingerprint(key), 0))?;
    }
    Ok(next)
}

impl Copy<'_> {
    /// Compares the keys, their values and their revisions at a revision that both have, within so many pages.
    async fn comparison_at(&self, revision: i64, pages_max: usize) -> Result<Comparison, Stopped> {
        let mut comparison = Comparison::new(Times::Ignored);
        let end = add_pages(&mut comparison, self.source, revision, pages_max).await?;
        let scan = Scan::range(KeyRange { end, ..KeyRange::default() }).at_version(revision.cast_unsigned());
        comparison.add_scan(&self.target.bucket, scan).await?.map_err(Stopped::Drey).map(|()| comparison)
    }

    /// Fails at the first difference.
    pub(super) async fn compare(&self, revision: i64, pages_max: usize) -> Result<(), Stopped> {
        check(self.comparison_at(revision, pages_max).await?, revision)
    }

    /// Compares the keys that have changed since the last call, at first all. Returns false if etcd has compacted the
    /// revision, so that a later one is needed.
    pub(super) async fn verify(&mut self, revision: i64) -> Result<bool, Stopped> {
        let compared = match &self.unverified {
            None => self.compare(revision, usize::MAX).await,
            Some(keys) => self.compare_keys(revision, &Vec::from_iter(keys)).await,
        };
        if let Err(Stopped::Compacted) = compared {
            return Ok(false);
        }
        compared?;
        self.unverified = Some(BTreeSet::new());
        Ok(true)
    }

    async fn compare_keys(&self, revision: i64, keys: &[&Bytes]) -> Result<(), Stopped> {
        let mut comparison = Comparison::new(Times::Ignored);
        let read = async |key: &&Bytes| {
            let request = RangeRequest { key: Bytes::clone(key), revision, ..RangeRequest::default() };
            let original = self.source.range(request).await?.kvs.pop().map(fingerprint);
            let copy =
                self.target.bucket.get_at(Bytes::clone(key), revision.cast_unsigned()).await.map_err(Stopped::Drey)?;
            let copy =
                copy.map(|it| Fingerprint { version: it.version, ..Fingerprint::of_string(it.key, &it.value, 0) });
            Ok::<_, Stopped>((original, copy))
        };
        for keys in keys.chunks(CONCURRENT_READS_MAX) {
            for (original, copy) in try_join_all(keys.iter().map(read)).await? {
                original.map_or(Ok(()), |print| comparison.add(&print, 0))?;
                copy.map_or(Ok(()), |print| comparison.add(&print, OF_DREY))?;
            }
        }
        check(comparison, revision)
    }
}

fn check(mut comparison: Comparison, revision: i64) -> Result<(), Stopped> {
    while let Some(differences) = comparison.next_differences()? {
        if let Some(difference) = differences.first() {
            return Err(Stopped::Differs(format!("at revision {revision}, {difference}")));
        }
    }
    Ok(())
}

/// During an import, both sides are read at the last revision that drey has. So writers need not stop.
pub(in crate::buckets::import) async fn with_running(
    context: &mut Context,
    args: &SourceArgs,
    (url, has_tls): (&str, bool),
    report: &mut Report,
) -> Result<(), Failure> {
    let source = Source::new(url, has_tls, args)?;
    let copy = Copy::new(&source, Target::new(context, args));
    let compare = async {
        let current = source.connect().await?.revision;
        let import = copy.target.step(Step::Describe, ImportRequest::default()).await.unwrap_or_default();
        if let Some(copied) = import.complete_version.map(u64::cast_signed).filter(|copied| *copied <= current) {
            report.notes.push(format!("both sides were read at revision {copied}, without their leases"));
            return copy.comparison_at(copied, usize::MAX).await;
        }
        let mut comparison = Comparison::new(Times::Present);
        add_pages(&mut comparison, &source, current, usize::MAX).await?;
        Ok(comparison.add_bucket(context, copy.target.bucket.name()).await.map(|()| comparison)?)
    };
    let comparison = compare.await.map_err(|stopped| explain(context, &copy, stopped))?;
    report.add(context, copy.target.bucket.name(), comparison)
}

pub(in crate::buckets::import) async fn with_file(
    context: &mut Context,
    args: &SourceArgs,
    file: File,
    report: &mut Report,
) -> Result<(), Failure> {
    let (mut file, mut comparison) = (file::EtcdFile::open(file, &args.file)?, Comparison::new(Times::Present));
    let mut changes = file.changes()?;
    while let Some(change) = file.next_change(&mut changes)? {
        comparison.add(&fingerprint(change.key), 0)?;
    }
    let bucket = Target::new(context, args).bucket;
    comparison.add_bucket(context, bucket.name()).await?;
    report.add(context, bucket.name(), comparison)
}
