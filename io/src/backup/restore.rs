//! Loads buckets from an archive.
//!
//! The whole archive is checked before the first write. So it has to be in a file: one that is sent
//! to the node is written to a file without a name first.

use std::collections::BTreeMap;
use std::fs::File;
use std::future::poll_fn;
use std::io::{Seek, Write};
use std::pin::Pin;
use std::task::Poll;

use bytes::Bytes;
use drey_core::archive::{ArchiveError, Part, Reader, Record, is_unfinished, last_possible_version, unfinished_names};
use drey_core::internal::{self, Loader, Operation};
use drey_core::name::BucketName;
use drey_core::operation::BucketInfo;
use drey_core::system::Identities;
use drey_core::wire::format::FORMAT_WITH_RENAMES;
use drey_core::{Error, Version};
use futures_lite::future::block_on;

use super::identities::{self, RestoredIdentities, WithIdentities};
use super::repeat::{PATIENCE, START_PATIENCE, is_not_applied, is_temporary, repeat};
use super::snapshots::SpaceGuard;
use super::{spawn, stopped};
use crate::calls::{buckets, functions, history, protection};
use crate::embedded::BucketOptions;
use crate::node::handle::NodeHandle;
use crate::runtime;
use crate::threads::mailbox::Reply;

/// How many batches are written at the same time.
const BATCHES_MAX: usize = 16;

/// How many parts of an archive may wait to be written to the file.
const PARTS_WAITING_MAX: usize = 4;

/// What to restore from an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// The buckets to restore, each with its new name. Without any, all are restored under their
    /// own names.
    pub buckets: Vec<(String, String)>,
    /// Replaces buckets that exist. Without it, nothing is restored if one of them exists, except
    /// an empty bucket `default`.
    pub replace: bool,
}

/// What was restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Restored {
    /// The number of buckets.
    pub buckets: u64,
    /// The number of keys. Keys that have expired since the backup are left out.
    pub keys: u64,
}

/// An archive on its way to a node, which then restores it. If this is dropped before
/// [`Upload::finish`], nothing changes.
#[derive(Debug)]
pub struct Upload {
    parts: flume::Sender<Option<Bytes>>,
    restored: Reply<Result<(Restored, RestoredIdentities), Error>>,
}

impl Upload {
    /// Sends the next part of the archive. Returns false if the node has given up: see
    /// [`Upload::finish`].
    pub async fn write(&self, part: Bytes) -> bool {
        self.parts.send_async(Some(part)).await.is_ok()
    }

    /// Restores the archive, and waits until it is done.
    ///
    /// # Errors
    /// See [`NodeHandle::restore`].
    pub async fn finish(self) -> Result<Restored, Error> {
        Ok(self.finish_with_identities().await?.0)
    }

    #[doc(hidden)]
    pub async fn finish_with_identities(self) -> Result<(Restored, RestoredIdentities), Error> {
        drop(self.parts.send_async(None).await);
        self.restored.await.map_err(stopped)?
    }
}

impl NodeHandle {
    /// Restores buckets from an archive while the cluster serves. Once all buckets are complete, one
    /// after the other appears. If one is replaced, it stays until then, so the cluster needs space
    /// for both.
    ///
    /// All keys get higher versions than the archived cluster can have used. The time since the
    /// backup counts for keys that expire. A history keeps its versions and times.
    ///
    /// A restore of all buckets into a new cluster also adds the archive's identities.
    ///
    /// # Errors
    /// [`Error::DataLoss`] for a damaged archive, [`Error::BucketExists`], [`Error::NotFound`] if
    /// the archive lacks a bucket, and the errors of any write. Unless the message says otherwise,
    /// nothing is restored then.
    pub async fn restore(&self, mut archive: File, options: RestoreOptions) -> Result<Restored, Error> {
        let restored = spawn(self, move |node| restore(node, &mut archive, &options, WithIdentities::InNewCluster))?;
        Ok(restored.await.map_err(stopped)??.0)
    }

    /// Restores an archive that arrives part by part.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if too many backups run.
    pub fn receive_archive(&self, options: RestoreOptions) -> Result<Upload, Error> {
        self.receive_archive_with(options, WithIdentities::InNewCluster)
    }

    #[doc(hidden)]
    pub fn receive_archive_with(&self, options: RestoreOptions, with: WithIdentities) -> Result<Upload, Error> {
        let (sender, parts) = flume::bounded(PARTS_WAITING_MAX);
        let restored = spawn(self, move |node| {
            let mut archive = receive(node, &parts)?;
            restore(node, &mut archive, &options, with)
        })?;
        Ok(Upload { parts: sender, restored })
    }
}

/// Writes the parts to a file without a name.
fn receive(node: &NodeHandle, parts: &flume::Receiver<Option<Bytes>>) -> Result<File, Error> {
    let mut space = SpaceGuard::new(node);
    let cannot_write = |error| Error::NotReady(format!("cannot write the archive to a file: {error}"));
    let mut file = match node.snapshot_directory()? {
        Some(directory) => tempfile::tempfile_in(directory),
        None => tempfile::tempfile(),
    }
    .map_err(cannot_write)?;
    while let Some(part) = parts.recv().map_err(|_| Error::invalid("the archive was not sent completely"))? {
        space.take(part.len())?;
        file.write_all(&part).map_err(cannot_write)?;
    }
    Ok(file)
}

pub(super) fn restore(
    node: &NodeHandle,
    archive: &mut File,
    options: &RestoreOptions,
    with: WithIdentities,
) -> Result<(Restored, RestoredIdentities), Error> {
    let targets = check_archive(archive, &options.buckets)?;
    let (cluster, archived) = read_identities(archive)?;
    block_on(async {
        check_format(node).await?;
        check_buckets(node, &targets, options.replace).await?;
        let plan = identities::Plan::new(node, &cluster, archived, with, options.buckets.is_empty()).await?;
        let mut restoration =
            Restoration { node, targets: &targets, unfinished: BTreeMap::new(), finished: Vec::new(), uncertain: None };
        match restoration.run(archive, options.replace).await {
            Ok(restored) => Ok((restored, plan.apply(node).await?)),
            Err(error) => Err(restoration.undo(error).await),
        }
    })
}

/// Returns the id of the archived cluster, and its identities.
fn read_identities(archive: &mut File) -> Result<(String, Identities), Error> {
    let mut reader = open(archive)?;
    let identities = match reader.next_part().map_err(unreadable)? {
        Some(Part::Identities(identities)) => identities,
        _ => Identities::default(),
    };
    Ok((reader.source().cluster.clone(), identities))
}

/// A bucket that is restored: its new name, and its options.
struct Target {
    name: BucketName,
    options: BucketOptions,
    /// The highest version that the archived bucket can have reached since.
    last_version: Version,
    /// A copy under another name is not.
    is_protected: bool,
}

/// The buckets to restore, by their names in the archive.
type Targets = BTreeMap<BucketName, Target>;

/// Reads and verifies the whole archive. Returns the buckets to restore.
fn check_archive(archive: &mut File, chosen: &[(String, String)]) -> Result<Targets, Error> {
    let mut found = Targets::new();
    let (mut current, mut is_protected) = (None, false);
    let mut reader = open(archive)?;
    let elapsed_ms = runtime::now().wall_ms.saturating_sub(reader.source().written_ms);
    while let Some(part) = reader.next_part().map_err(unreadable)? {
        match part {
            Part::Record(Record::Bucket(bucket)) => current = Some(bucket),
            // The files of `drey recover` only know the versions of keys.
            Part::Record(Record::Entries { entries, .. }) => {
                if let Some(bucket) = &mut current {
                    bucket.version = entries.iter().map(|entry| entry.version).fold(bucket.version, Version::max);
                }
            }
            Part::Collections { parts, .. } => {
                if let Some(bucket) = &mut current {
                    bucket.version = parts.iter().map(|part| part.version).fold(bucket.version, Version::max);
                }
            }
            Part::Protection => is_protected = true,
            Part::Record(Record::EndOfBucket(count)) => {
                let Some(bucket) = current.take() else { continue };
                // A bucket can slightly exceed its maximum size.
                let max_bytes = bucket.max_bytes.map(|max_bytes| max_bytes.max(count.bytes));
                let options = BucketOptions { default_ttl_ms: bucket.default_ttl_ms, max_bytes, if_not_exists: false };
                let last_version = last_possible_version(bucket.version, elapsed_ms);
                let is_protected = std::mem::take(&mut is_protected);
                found.insert(bucket.name.clone(), Target { name: bucket.name, options, last_version, is_protected });
            }
            _ => {}
        }
    }
    if chosen.is_empty() {
        found.retain(|name, _| !is_unfinished(name));
        return Ok(found);
    }
    let mut targets = Targets::new();
    for (from, to) in chosen {
        // Elsewhere, an empty name means the default bucket. Here it is most likely a mistake.
        if from.is_empty() || to.is_empty() {
            return Err(Error::invalid("the name of a bucket is empty"));
        }
        let (from, to) = (BucketName::new(from.clone())?, buckets::unreserved(BucketName::new(to.clone())?)?);
        let Some(archived) = found.get(&from) else {
            let found: Vec<&str> = found.keys().map(BucketName::as_str).collect();
            let (from, found) = (from.as_str(), found.join(", "));
            return Err(Error::NotFound(format!("the archive has no bucket {from:?}: its buckets are {found}")));
        };
        let is_taken = targets.values().any(|other| other.name == to);
        let is_protected = archived.is_protected && from == to;
        if is_taken || targets.insert(from, Target { name: to, is_protected, ..*archived }).is_some() {
            return Err(Error::invalid("a bucket is named twice"));
        }
    }
    Ok(targets)
}

/// Checks that all members can give a bucket another name. In a new cluster, this takes a moment.
async fn check_format(node: &NodeHandle) -> Result<(), Error> {
    let check = || async {
        match node.status().await?.format {
            FORMAT_WITH_RENAMES.. => Ok(()),
            _ => Err(Error::NotReady(
                "a member has an older version, or was never reached by this one: restore when all members are upgraded \
                 and running"
                    .to_owned(),
            )),
        }
    };
    repeat(START_PATIENCE, is_not_applied, check).await
}

async fn check_buckets(node: &NodeHandle, targets: &Targets, replace: bool) -> Result<(), Error> {
    for Target { name, .. } in targets.values().filter(|_| !replace) {
        match repeat(START_PATIENCE, is_not_applied, || node.describe_bucket(name.as_bytes().clone())).await {
            Ok(bucket)
                if *name == BucketName::DEFAULT
                    && bucket.keys_estimate == 0
                    && history::describe(node, name.clone()).await?.is_none()
                    && functions::read(node, name.clone()).await?.is_none() => {}
            Ok(_) => return Err(Error::BucketExists(name.as_str().to_owned())),
            Err(error) if matches!(error.plain(), Error::BucketNotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let names = || targets.values().map(|target| &target.name);
    repeat(START_PATIENCE, is_temporary, || protection::require_none(node, names())).await
}

fn open(archive: &mut File) -> Result<Reader<&mut File>, Error> {
    archive.rewind().map_err(|error| unreadable(error.into()))?;
    Reader::new(archive).map_err(unreadable)
}

pub(super) fn unreadable(error: ArchiveError) -> Error {
    match error {
        ArchiveError::Io(_) => Error::NotReady(error.to_string()),
        ArchiveError::NotAnArchive | ArchiveError::Newer(_) => Error::invalid(error.to_string()),
        ArchiveError::Truncated(_) | ArchiveError::Damaged { .. } => Error::DataLoss(error.to_string()),
    }
}

/// A restoration in progress. It writes to new buckets with temporary names. Once all are complete,
/// they get their final names, one after the other.
struct Restoration<'a> {
    node: &'a NodeHandle,
    targets: &'a Targets,
    /// The buckets that have temporary names, by their names in the archive.
    unfinished: BTreeMap<BucketName, BucketInfo>,
    /// The buckets that have their final names.
    finished: Vec<&'a BucketName>,
    /// The bucket that may have got its final name, though no reply says so.
    uncertain: Option<&'a BucketName>,
}

impl<'a> Restoration<'a> {
    async fn run(&mut self, archive: &mut File, replace: bool) -> Result<Restored, Error> {
        for (archived, target) in self.targets {
            let skip = || buckets::skip_versions(self.node, target.name.clone(), target.last_version);
            repeat(START_PATIENCE, is_temporary, skip).await?;
            let bucket = self.create(target).await?;
            self.unfinished.insert(archived.clone(), bucket);
        }
        let keys = self.write(archive).await?;
        for (archived, target) in self.targets {
            self.finish(archived, &target.name, replace).await?;
        }
        for target in self.targets.values().filter(|target| target.is_protected) {
            repeat(PATIENCE, is_temporary, || protection::set(self.node, target.name.clone(), true)).await?;
        }
        Ok(Restored { buckets: self.targets.len() as u64, keys })
    }

    /// Creates a bucket under the first free temporary name.
    async fn create(&self, target: &Target) -> Result<BucketInfo, Error> {
        let options = match target.name == BucketName::DEFAULT {
            true => BucketOptions::default(),
            false => target.options,
        };
        for name in unfinished_names(&target.name, self.node.groups()) {
            let create = || buckets::create_any(self.node, name.clone(), None, options, None);
            match repeat(START_PATIENCE, is_not_applied, create).await {
                Ok((bucket, _)) => return Ok(bucket),
                // Another restore uses it, or has left it behind.
                Err(error) if matches!(error.plain(), Error::BucketExists(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Err(Error::QuotaExceeded("all temporary names are in use".to_owned()))
    }

    /// Writes all histories and keys. Returns the number of keys.
    async fn write(&mut self, archive: &mut File) -> Result<u64, Error> {
        let mut reader = open(archive)?;
        let mut keys = 0;
        let mut current: Option<(&mut BucketInfo, Loader)> = None;
        let mut batches = Writes::default();
        while let Some(part) = reader.next_part().map_err(unreadable)? {
            if let Part::Record(Record::Bucket(bucket)) = &part {
                let is_copy = self.targets.get(&bucket.name).is_some_and(|target| target.name != bucket.name);
                current = self.unfinished.get_mut(&bucket.name).map(|target| {
                    let loader = Loader::new(target.name.clone(), target.default_ttl_ms.is_some(), is_copy);
                    (target, loader)
                });
            }
            let Some((target, loader)) = &mut current else { continue };
            let load = loader.load(part, runtime::now().wall_ms)?;
            keys += load.keys;
            for command in load.commands {
                let is_batch = matches!(command.write, internal::Write::Batch { .. });
                let written = write(self.node.clone(), Operation::Write(command));
                if is_batch {
                    batches.pending.push(Box::pin(async { written.await.map(drop) }));
                    batches.wait(BATCHES_MAX - 1).await?;
                } else if let internal::Reply::Created { bucket, .. } = written.await? {
                    // The replay of a history gives the bucket another version of its creation.
                    **target = bucket;
                }
            }
        }
        batches.wait(0).await?;
        Ok(keys)
    }

    /// Gives a complete bucket its final name.
    async fn finish(&mut self, archived: &BucketName, name: &'a BucketName, replace: bool) -> Result<(), Error> {
        let Some(bucket) = self.unfinished.get(archived) else { return Ok(()) };
        let (unfinished, version) = (&bucket.name, bucket.created_version);
        let rename = || buckets::rename(self.node, unfinished.clone(), name.clone(), version, replace);
        let renamed = repeat(PATIENCE, is_temporary, rename).await;
        renamed.inspect_err(|error| self.uncertain = is_temporary(error).then_some(name))?;
        self.unfinished.remove(archived);
        self.finished.push(name);
        Ok(())
    }

    /// Removes the unfinished buckets. Returns the error with what remains.
    async fn undo(&mut self, error: Error) -> Error {
        let mut left = Vec::new();
        for (archived, BucketInfo { name, created_version, .. }) in &self.unfinished {
            let drop = || buckets::drop(self.node, name.as_bytes().clone(), None, Some(*created_version));
            // After one failure, the others would most likely take as long.
            let existed = if left.is_empty() { repeat(START_PATIENCE, is_temporary, drop).await.ok() } else { None };
            match existed {
                Some(true) if self.uncertain == Some(&self.targets[archived].name) => self.uncertain = None,
                Some(_) => {}
                None => left.push(name),
            }
        }
        let list = |names: &[&BucketName]| names.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
        let except = self.uncertain.map(|name| format!(", except perhaps {name}")).unwrap_or_default();
        let mut why = match self.finished.as_slice() {
            [] => format!("no bucket has changed{except}"),
            finished => format!("these buckets were restored before: {}; no other has changed{except}", list(finished)),
        };
        if !left.is_empty() {
            why.push_str(&format!(
                "; these unfinished buckets could not be removed, so drop them later: {}",
                list(&left)
            ));
        }
        Error::Explained { error: Box::new(error.plain().clone()), why }
    }
}

async fn write(node: NodeHandle, operation: Operation) -> Result<internal::Reply, Error> {
    repeat(PATIENCE, is_temporary, || node.perform(operation.clone())).await
}

type PendingWrite = Pin<Box<dyn Future<Output = Result<(), Error>>>>;

/// Writes in progress.
#[derive(Default)]
struct Writes {
    pending: Vec<PendingWrite>,
}

impl Writes {
    /// Waits until at most `max` writes are in progress.
    async fn wait(&mut self, max: usize) -> Result<(), Error> {
        poll_fn(|context| {
            let mut outcome = Ok(());
            self.pending.retain_mut(|write| match write.as_mut().poll(context) {
                Poll::Pending => true,
                Poll::Ready(written) => {
                    if outcome.is_ok() {
                        outcome = written;
                    }
                    false
                }
            });
            if outcome.is_err() || self.pending.len() <= max { Poll::Ready(outcome) } else { Poll::Pending }
        })
        .await
    }
}
