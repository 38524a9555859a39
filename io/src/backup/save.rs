//! Writes buckets to an archive.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::Error;
use drey_core::archive::{ArchivedBucket, Source, Writer, is_unfinished};
use drey_core::internal::sorted::SortedSet;
use drey_core::limits::VIEW_IDLE_MS_MAX;
use drey_core::operation::BucketInfo;
use drey_core::operation::ReadMode;
use futures_lite::future::block_on;

use super::{spawn, stopped};
use crate::calls::{functions, members, protection, quotas};
use crate::embedded::{Entries, IntoBytes};
use crate::node::handle::NodeHandle;
use crate::runtime;

/// How many parts of an archive may wait until they are taken. Each has about 256 KiB.
const PARTS_WAITING_MAX: usize = 4;

/// An archive that a node is writing.
///
/// The node stops when this is dropped. If nobody takes the next part for half a minute, the backup
/// fails, because the node does not keep its view of the data for longer.
#[derive(Debug)]
pub struct Backup {
    parts: flume::Receiver<Result<Option<Bytes>, Error>>,
}

impl Backup {
    /// Returns the next part of the archive. `None` means that it is complete.
    ///
    /// # Errors
    /// The errors of any read. The archive is incomplete then.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        self.parts.recv_async().await.map_err(stopped)?
    }
}

impl NodeHandle {
    /// Starts a backup of these buckets, or of all buckets if there are no names, except those that
    /// are being restored. Repeated names are ignored. A backup of all buckets also has the identities.
    ///
    /// The node reads its own copy, which includes every write that was acknowledged before. Each
    /// bucket is consistent.
    ///
    /// # Errors
    /// [`Error::BucketNotFound`], [`Error::Overloaded`] if too many backups run, and what any read
    /// can end with.
    pub async fn backup<N: IntoBytes>(&self, buckets: impl IntoIterator<Item = N>) -> Result<Backup, Error> {
        let mut infos: Vec<BucketInfo> = Vec::new();
        let mut named = SortedSet::new();
        for name in buckets.into_iter().map(IntoBytes::into_bytes) {
            if named.insert(name.clone()) {
                infos.push(self.describe_bucket(name).await?);
            }
        }
        let is_complete = infos.is_empty();
        if is_complete {
            infos = self.list_buckets("").await?;
            infos.retain(|info| !is_unfinished(&info.name));
        }
        let (sender, parts) = flume::bounded(PARTS_WAITING_MAX);
        let backup = move |node: &NodeHandle| {
            let written = block_on(write(node, infos, is_complete, &sender));
            // The reader may be gone.
            drop(sender.send(written.map(|()| None)));
            Ok(())
        };
        // Its outcome follows the last part.
        drop(spawn(self, backup)?);
        Ok(Backup { parts })
    }
}

async fn write(
    node: &NodeHandle,
    buckets: Vec<BucketInfo>,
    is_complete: bool,
    parts: &flume::Sender<Result<Option<Bytes>, Error>>,
) -> Result<(), Error> {
    let send = |part| parts.send(Ok(Some(part))).map_err(stopped);
    let source = Source {
        written_ms: runtime::now().wall_ms,
        cluster: node.shared.cluster_id.shown().to_string(),
        program: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let (mut archive, start) = Writer::start(&source);
    send(start)?;
    if is_complete {
        let members = members::members_now(node).await?;
        if members.identities().has_any() {
            send(archive.identities(members.identities()))?;
        }
    }
    let protected = protection::among(node, buckets.iter().map(|bucket| &bucket.name)).await?;
    let policies = quotas::among(node, ReadMode::Linearizable, buckets.iter().map(|bucket| &bucket.name)).await?;
    for BucketInfo { name, created_ms, default_ttl_ms, max_bytes, .. } in buckets {
        let mut scan = Entries::export(node.clone(), name.clone());
        let first = async { Ok((scan.next_page().await?, functions::read(node, name.clone()).await?)) };
        let (mut page, functions) = match first.await {
            // It was dropped after it was listed.
            Err(error) if is_complete && matches!(Error::plain(&error), Error::BucketNotFound(_)) => continue,
            first => first?,
        };
        let version = scan.version().await?;
        let is_protected = protected.contains(&name);
        let limits = policies.get(&name).map(|policy| policy.with_limits(default_ttl_ms, max_bytes));
        send(archive.bucket(&ArchivedBucket { name, created_ms, version, default_ttl_ms, max_bytes }))?;
        while let Some(entries) = page {
            let started = Instant::now();
            send(archive.page(runtime::now().wall_ms, &entries))?;
            let waited = started.elapsed();
            page = scan.next_page().await.map_err(|error| explain(error, waited))?;
        }
        functions.into_iter().try_for_each(|entry| send(archive.functions(&entry.value)))?;
        if is_protected {
            send(archive.protection())?;
        }
        limits.into_iter().try_for_each(|limits| send(archive.limits(limits)))?;
        send(archive.end_bucket())?;
    }
    send(archive.end())
}

/// Returns the error of a scan after its reader has waited for so long to send the last part.
fn explain(error: Error, waited: Duration) -> Error {
    if matches!(error.plain(), Error::Compacted(_)) && waited >= Duration::from_millis(VIEW_IDLE_MS_MAX) {
        let seconds = waited.as_secs();
        return Error::Compacted(format!(
            "nobody took the next part of the archive for {seconds} s, and the node does not keep its view of the data \
             for that long: write the archive to a file first"
        ));
    }
    error
}
