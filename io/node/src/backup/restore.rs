//! Loads buckets from an archive.
//!
//! An upload is written to buckets with temporary names as it arrives. They get their final names only after the whole
//! archive has been verified. A file and the start of an upload are also checked first, so most mistakes fail at once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use drey_core::archive::loader::Loader;
use drey_core::archive::{ArchivedBucket, Part, Reader, Record, last_possible_version};
use drey_core::format::FORMAT_WITH_RENAMES;
use drey_core::name::BucketName;
use drey_core::operation::BucketInfo;
use drey_core::operation::bucket_state::Omission;
use drey_core::system::Identities;
use drey_core::unfinished_buckets::is_unfinished;
use drey_core::unfinished_buckets::random_unfinished_names;
use drey_core::{Error, Version};
use futures_lite::future::block_on;

use super::identities::{self, RestoredIdentities, WithIdentities};
use super::input::{Archive, Input, read_ahead, unreadable};
use super::repeat::{PATIENCE, START_PATIENCE, is_not_applied, is_temporary, repeat};
use super::writes::Writes;
use super::{spawn, stopped};
use crate::calls::{buckets, functions, history, protection, states};
use crate::embedded::BucketOptions;
use crate::node::handle::NodeHandle;
use crate::runtime;
use crate::threads::mailbox::Reply;

/// How many parts of an archive may wait to be read.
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

/// What else there is to say about a restore.
#[derive(Clone, Debug, Default)]
pub struct RestoreReport {
    /// What became of the identities of the archive.
    pub identities: RestoredIdentities,
    /// What the archive lacks of the chosen buckets.
    pub omissions: Vec<Omission>,
}

/// An archive on its way to a node, which then restores it. If this is dropped before
/// [`Upload::finish`], no bucket changes.
#[derive(Debug)]
pub struct Upload {
    parts: flume::Sender<Option<Bytes>>,
    restored: Reply<Result<(Restored, RestoreReport), Error>>,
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

    pub async fn finish_with_identities(self) -> Result<(Restored, RestoreReport), Error> {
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
    pub async fn restore(&self, archive: File, options: RestoreOptions) -> Result<Restored, Error> {
        let restored =
            spawn(self, move |node| restore(node, Input::File(archive), &options, WithIdentities::InNewCluster))?;
        Ok(restored.await.map_err(stopped)??.0)
    }

    /// Restores an archive that arrives part by part.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if too many backups run.
    pub fn receive_archive(&self, options: RestoreOptions) -> Result<Upload, Error> {
        self.receive_archive_with(options, WithIdentities::InNewCluster)
    }

    pub fn receive_archive_with(&self, options: RestoreOptions, with: WithIdentities) -> Result<Upload, Error> {
        let (sender, parts) = flume::bounded(PARTS_WAITING_MAX);
        let restored = spawn(self, move |node| restore(node, Input::upload(node, parts)?, &options, with))?;
        Ok(Upload { parts: sender, restored })
    }
}

pub(super) fn restore(
    node: &NodeHandle,
    input: Input,
    options: &RestoreOptions,
    with: WithIdentities,
) -> Result<(Restored, RestoreReport), Error> {
    let mut archive = input.open()?;
    let selection = Selection::of(&options.buckets)?;
    let (mut names, archived) = read_ahead(&mut archive, |start| check_start(start, &selection))?;
    names.extend(selection.0.values().cloned());
    block_on(async {
        check_format(node).await?;
        check_buckets(node, &names, options.replace).await?;
        let cluster = &archive.source().cluster;
        let plan = identities::Plan::new(node, cluster, archived, with, options.buckets.is_empty()).await?;
        let mut restoration = Restoration {
            node,
            replace: options.replace,
            checked: names,
            unfinished: BTreeMap::new(),
            protected: Vec::new(),
            finished: Vec::new(),
            uncertain: None,
            omissions: Vec::new(),
        };
        match restoration.run(&mut archive, &selection).await {
            Ok(restored) => {
                Ok((restored, RestoreReport { identities: plan.apply(node).await?, omissions: restoration.omissions }))
            }
            Err(error) => Err(restoration.undo(error).await),
        }
    })
}

/// The new names of the buckets to restore, by their names in the archive. Without any, all are restored.
struct Selection(BTreeMap<BucketName, BucketName>);

type Names = BTreeSet<BucketName>;

impl Selection {
    fn of(chosen: &[(String, String)]) -> Result<Selection, Error> {
        let mut names = BTreeMap::new();
        for (from, to) in chosen {
            // Elsewhere, an empty name means the default bucket. Here it is most likely a mistake.
            if from.is_empty() || to.is_empty() {
                return Err(Error::invalid("the name of a bucket is empty"));
            }
            let to = buckets::unreserved(BucketName::new(to.clone())?)?;
            if names.values().any(|other| *other == to) || names.insert(BucketName::new(from.clone())?, to).is_some() {
                return Err(Error::invalid("a bucket is named twice"));
            }
        }
        Ok(Selection(names))
    }

    fn new_name(&self, archived: &BucketName) -> Option<BucketName> {
        if self.0.is_empty() && !is_unfinished(archived) { Some(archived) } else { self.0.get(archived) }.cloned()
    }

    /// Fails if a chosen bucket was left out of the archive.
    fn check_available(&self, omission: &Omission) -> Result<(), Error> {
        if omission.is_whole && self.0.contains_key(&omission.bucket) {
            return Err(Error::NotFound(omission.to_string()));
        }
        Ok(())
    }

    /// Checks that the chosen buckets are among all buckets of the archive.
    fn require_among(&self, found: &Names) -> Result<(), Error> {
        let Some(missing) = self.0.keys().find(|name| !found.contains(*name)) else { return Ok(()) };
        let found = found.iter().map(BucketName::as_str).collect::<Vec<_>>().join(", ");
        Err(Error::NotFound(format!("the archive has no bucket {:?}: its buckets are {found}", missing.as_str())))
    }
}

/// Verifies the start of an archive. Returns the new names of the buckets in it, and the identities.
fn check_start(reader: &mut Reader<&mut Input>, selection: &Selection) -> Result<(Names, Identities), Error> {
    let mut found = Names::new();
    let mut identities = Identities::default();
    while reader.position() < reader.input().checked_first_bytes() {
        match reader.next_part().map_err(unreadable)? {
            Some(Part::Identities(archived)) => identities = archived,
            Some(Part::Record(Record::Bucket(bucket))) => drop(found.insert(bucket.name)),
            Some(Part::Omission(omission)) => selection.check_available(&omission)?,
            Some(_) => {}
            None => {
                selection.require_among(&found)?;
                break;
            }
        }
    }
    Ok((found.iter().filter_map(|name| selection.new_name(name)).collect(), identities))
}

/// Reads a bucket to its end, and raises its version and its maximum size to those of its keys.
fn measure(reader: &mut Reader<&mut Input>, bucket: &mut ArchivedBucket) -> Result<(), Error> {
    while let Some(part) = reader.next_part().map_err(unreadable)? {
        match part {
            Part::Record(Record::Entries { entries, .. }) => {
                bucket.version = entries.iter().map(|entry| entry.version).fold(bucket.version, Version::max);
            }
            Part::Collections { parts, .. } => {
                bucket.version = parts.iter().map(|part| part.version).fold(bucket.version, Version::max);
            }
            Part::Record(Record::EndOfBucket(count)) => {
                bucket.max_bytes = bucket.max_bytes.map(|max_bytes| max_bytes.max(count.bytes));
                break;
            }
            _ => {}
        }
    }
    Ok(())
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

async fn check_buckets(node: &NodeHandle, names: &Names, replace: bool) -> Result<(), Error> {
    let must_be_free = if replace { &Names::new() } else { names };
    for name in must_be_free {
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
    repeat(START_PATIENCE, is_temporary, || states::require_replaceable(node, names.iter())).await
}

/// A restoration in progress. It writes to new buckets with temporary names. Once all are complete,
/// they get their final names, one after the other.
struct Restoration<'a> {
    node: &'a NodeHandle,
    replace: bool,
    /// The final names that were free, or could be replaced, before the first write.
    checked: Names,
    /// The buckets that have temporary names, by their final names.
    unfinished: BTreeMap<BucketName, BucketInfo>,
    /// The buckets to protect. A copy under another name is not among them.
    protected: Vec<BucketName>,
    /// The buckets that have their final names.
    finished: Vec<BucketName>,
    /// The bucket that may have got its final name, though no reply says so.
    uncertain: Option<BucketName>,
    omissions: Vec<Omission>,
}

impl Restoration<'_> {
    async fn run(&mut self, archive: &mut Archive, selection: &Selection) -> Result<Restored, Error> {
        let mut found = Names::new();
        let mut keys = 0;
        while let Some(part) = archive.next_part().map_err(unreadable)? {
            let bucket = match part {
                Part::Record(Record::Bucket(bucket)) => bucket,
                Part::Omission(omission) if selection.new_name(&omission.bucket).is_some() => {
                    selection.check_available(&omission)?;
                    tracing::warn!("{omission}");
                    self.omissions.push(omission);
                    continue;
                }
                _ => continue,
            };
            found.insert(bucket.name.clone());
            let Some(name) = selection.new_name(&bucket.name) else { continue };
            if !self.unfinished.contains_key(&name) {
                let created = self.create(archive, bucket.clone(), &name).await?;
                self.unfinished.insert(name.clone(), created);
            }
            keys += self.write(archive, &name, name != bucket.name).await?;
        }
        selection.require_among(&found)?;
        // The upload may have taken hours.
        let names: Names = self.unfinished.keys().cloned().collect();
        check_buckets(self.node, &names, self.replace).await?;
        for name in names {
            self.finish(name).await?;
        }
        for name in &self.protected {
            repeat(PATIENCE, is_temporary, || protection::set(self.node, name.clone(), true)).await?;
        }
        Ok(Restored { buckets: self.finished.len() as u64, keys })
    }

    /// Creates the bucket that begins in the archive, under a temporary name.
    async fn create(
        &self,
        archive: &mut Archive,
        mut bucket: ArchivedBucket,
        name: &BucketName,
    ) -> Result<BucketInfo, Error> {
        if !self.checked.contains(name) {
            check_buckets(self.node, &[name.clone()].into(), self.replace).await?;
        }
        // A bucket can exceed its maximum size. The files of `drey recover`, which name no cluster, only know the
        // versions of keys.
        if bucket.max_bytes.is_some() || archive.source().cluster.is_empty() {
            read_ahead(archive, |rest| measure(rest, &mut bucket))?;
        }
        let elapsed_ms = runtime::now().wall_ms.saturating_sub(archive.source().written_ms);
        let skip =
            || buckets::skip_versions(self.node, name.clone(), last_possible_version(bucket.version, elapsed_ms));
        repeat(START_PATIENCE, is_temporary, skip).await?;
        let ArchivedBucket { default_ttl_ms, max_bytes, .. } = bucket;
        let options = match *name == BucketName::DEFAULT {
            true => BucketOptions::default(),
            false => BucketOptions { default_ttl_ms, max_bytes, if_not_exists: false },
        };
        for name in random_unfinished_names(name, self.node.groups(), RandomState::new().hash_one(())) {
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

    /// Writes the history and the keys of a bucket. Returns the number of keys.
    async fn write(&mut self, archive: &mut Archive, name: &BucketName, is_copy: bool) -> Result<u64, Error> {
        let target = &self.unfinished[name];
        let mut loader = Loader::new(target.name.clone(), target.default_ttl_ms.is_some(), is_copy);
        let mut writes = Writes::default();
        let mut keys = 0;
        while let Some(part) = archive.next_part().map_err(unreadable)? {
            match part {
                Part::Record(Record::EndOfBucket(_)) => break,
                // The limits must not apply to the keys that are still in flight.
                Part::Limits(_) => writes.finish().await?,
                Part::Protection if !is_copy => self.protected.push(name.clone()),
                _ => {}
            }
            let load = loader.load(part, runtime::now().wall_ms)?;
            keys += load.keys;
            for command in load.commands {
                writes.begin(self.node, command).await?;
            }
        }
        writes.finish().await?;
        // The replay of a history gives the bucket another version of its creation.
        self.unfinished.extend(writes.replayed.map(|bucket| (name.clone(), bucket)));
        Ok(keys)
    }

    /// Gives a complete bucket its final name.
    async fn finish(&mut self, name: BucketName) -> Result<(), Error> {
        let bucket = &self.unfinished[&name];
        let (unfinished, version) = (&bucket.name, bucket.created_version);
        let rename = || buckets::rename(self.node, unfinished.clone(), name.clone(), version, self.replace);
        let renamed = repeat(PATIENCE, is_temporary, rename).await;
        renamed.inspect_err(|error| self.uncertain = is_temporary(error).then(|| name.clone()))?;
        self.unfinished.remove(&name);
        tracing::info!(target: "audit::administered", bucket = %name, "audit: restored");
        self.finished.push(name);
        Ok(())
    }

    /// Removes the unfinished buckets. Returns the error with what remains.
    async fn undo(&mut self, error: Error) -> Error {
        let mut left = Vec::new();
        for (final_name, BucketInfo { name, .. }) in &self.unfinished {
            let drop = || buckets::drop(self.node, name.as_bytes().clone(), None, None);
            // After one failure, the others would most likely take as long.
            let existed = if left.is_empty() { repeat(START_PATIENCE, is_temporary, drop).await.ok() } else { None };
            match existed {
                Some(true) if self.uncertain.as_ref() == Some(final_name) => self.uncertain = None,
                Some(_) => {}
                None => left.push(name.clone()),
            }
        }
        let list = |names: &[BucketName]| names.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
        let except = self.uncertain.as_ref().map(|name| format!(", except perhaps {name}")).unwrap_or_default();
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
