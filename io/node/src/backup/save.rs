//! Writes buckets to an archive.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::Error;
use drey_core::archive::{Source, Writer};
use drey_core::limits::VIEW_IDLE_MS_MAX;
use drey_core::name::BucketName;
use drey_core::operation::{BucketInfo, ReadMode};
use drey_core::unfinished_buckets::is_unfinished;
use futures_lite::future::block_on;

use super::{spawn, stopped};
use crate::calls::{functions, members, states};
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
    /// Starts a backup of these buckets, or of all buckets if there are no names, except those that are being restored
    /// or lack the first copy of an import from etcd. The archive names the latter. Repeated names are ignored. A
    /// backup of all buckets also has the identities.
    ///
    /// The node reads its own copy, which includes every write that was acknowledged before. Each
    /// bucket is consistent.
    ///
    /// # Errors
    /// [`Error::BucketNotFound`], [`Error::Overloaded`] if too many backups run, and what any read
    /// can end with.
    pub async fn backup<N: IntoBytes>(&self, buckets: impl IntoIterator<Item = N>) -> Result<Backup, Error> {
        let mut infos: Vec<BucketInfo> = Vec::new();
        let mut named = BTreeSet::new();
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
    for BucketInfo { name, .. } in buckets {
        let mut scan = Entries::export(node.clone(), name.clone());
        let state = || states::of_bucket(node, ReadMode::Linearizable, &name);
        let mut found = state().await?;
        let first = match &found {
            Some(state) if state.lacks_keys => Err(not_copied(&name)),
            _ => async { Ok((scan.next_page().await?, functions::read(node, name.clone()).await?)) }.await,
        };
        if first.is_err() {
            // An import may have begun again, or the bucket was dropped after it was listed.
            found = state().await?;
        }
        let (state, (mut page, functions)) = match (found, first) {
            (Some(state), Ok(first)) => (state, first),
            (Some(state), Err(_)) if is_complete && state.lacks_keys => {
                state.omission().into_iter().try_for_each(|omission| send(archive.omission(&omission)))?;
                continue;
            }
            (None, _) if is_complete => continue,
            (None, _) => return Err(Error::BucketNotFound(name.to_string())),
            (Some(_), Err(error)) => return Err(error),
        };
        send(archive.begin_bucket(&state, scan.version().await?))?;
        while let Some(entries) = page {
            let started = Instant::now();
            send(archive.page(runtime::now().wall_ms, &entries))?;
            let waited = started.elapsed();
            page = scan.next_page().await.map_err(|error| explain(error, waited))?;
        }
        send(archive.finish_bucket(&state, functions.as_ref().map(|entry| &entry.value[..])))?;
    }
    send(archive.end())
}

fn not_copied(bucket: &BucketName) -> Error {
    Error::Refused(format!("bucket {bucket} cannot be saved until its import from etcd has copied all keys"))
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
