//! The importing state, in which a bucket is the replica of another store. It refuses other writers, none of its keys
//! or fields expires by itself, and its position in the source changes in the same write as its data.
//!
//! A keyspace has its position in its history, as before format 18. There, the record (`i`) only adds the time of
//! the last step.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drey_types::codec::Codec;
use drey_types::encoding::writes::imports::ensure;
use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::format::FORMAT_WITH_FORKS;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::keyspace::KeyspaceWrite;
use drey_types::operation::replication::{ETCD, Import, ImportInfo, ReplicationStep, Token};
use drey_types::operation::{Command, Entry, Reply, Write};

use super::applier::{Applier, Outcome};
use super::evaluator::{Conditional, Evaluated};
use super::history::History;
use super::{Catalog, Machine};

pub(crate) type Imports = BTreeMap<BucketName, Import>;

/// Returns the time at which expiry has stopped in a bucket.
pub(crate) fn frozen_ms(imports: &Imports, name: &BucketName) -> Option<u64> {
    let began_ms = imports.get(name)?.began_ms;
    (!is_on(Mutation::ImportedKeysExpire)).then_some(began_ms)
}

impl Machine {
    pub(crate) fn pause_expiry(&mut self) {
        self.due.paused = self
            .buckets
            .imports
            .keys()
            .filter_map(|name| Some(self.buckets.records.get(name)?.data_version()))
            .collect();
    }

    fn is_importing_keyspace(&self, name: &BucketName) -> bool {
        self.buckets.histories.get(name).and_then(History::import).is_some()
    }

    /// Fails if a bucket is importing.
    pub(crate) fn check_writable(&self, name: &BucketName) -> Result<(), Error> {
        match self.buckets.imports.get(name) {
            Some(import) => Err(import.refusal(name)),
            None if self.is_importing_keyspace(name) => Err(Error::importing(name, ETCD)),
            None => Ok(()),
        }
    }

    pub(crate) fn staged_copy_of(&self, name: &BucketName) -> Option<BucketName> {
        let found = self.buckets.imports.iter().find(|(_, import)| import.staged_for.as_ref() == Some(name));
        found.map(|(copy, _)| copy.clone())
    }
}

impl Catalog {
    pub fn import(&self, name: &BucketName) -> Option<&Import> {
        self.buckets.imports.get(name)
    }

    pub fn frozen_ms(&self, name: &BucketName) -> Option<u64> {
        frozen_ms(&self.buckets.imports, name)
    }

    /// Lists the imports of the group. Only that of `asked` has its progress.
    pub fn list_imports(&self, asked: &BucketName, clock_ms: u64) -> Reply {
        let mut imports = Imports::clone(&self.buckets.imports);
        for (name, history) in self.buckets.histories.iter().filter(|(_, history)| history.import().is_some()) {
            let before_format_18 =
                || Import { source: ETCD.to_owned(), seen_ms: history.last.clock_ms, ..Import::default() };
            imports.entry(name.clone()).or_insert_with(before_format_18);
        }
        let entry = |(name, mut import): (BucketName, Import)| {
            if name != *asked {
                import.progress.clear();
            }
            let info = ImportInfo { idle_ms: clock_ms.saturating_sub(import.seen_ms), import };
            Some(Entry::plain(name.as_bytes().clone(), info.to_bytes(), self.version, None))
        };
        Reply::Entries(imports.into_iter().map(entry).collect())
    }
}

impl Applier<'_> {
    /// Fails for a write that would make a bucket differ from the store that it follows.
    pub(crate) fn check_not_imported(&self, Command { bucket, write, .. }: &Command) -> Result<(), Error> {
        match write {
            Write::DropBucket { .. } | Write::OpenSession | Write::Protect { .. } => Ok(()),
            Write::SetBackup { .. } | Write::ChangeBackup(_) | Write::ChangeRegions(_) | Write::ChangeAccess(_) => {
                Ok(())
            }
            // An import may need more room. A default time to live would change the keys that it copies.
            Write::SetLimits(change) if change.default_ttl_ms.flatten().is_none() => Ok(()),
            Write::Keyspace(KeyspaceWrite::Import { .. }) if self.machine.is_importing_keyspace(bucket) => Ok(()),
            // The last three change no key.
            Write::Replicate { .. }
            | Write::SetFunctions { .. }
            | Write::CreateBucket { .. }
            | Write::SkipVersions { .. }
                if !self.machine.is_importing_keyspace(bucket) =>
            {
                Ok(())
            }
            Write::RenameBucket { to, .. } if self.format >= FORMAT_WITH_FORKS => {
                self.machine.check_writable(bucket).and(self.machine.check_writable(to))
            }
            _ if is_on(Mutation::ImportTakesOtherWrites) => Ok(()),
            _ => self.machine.check_writable(bucket),
        }
    }

    pub(crate) fn replicate(&mut self, name: &BucketName, token: Token, step: &ReplicationStep) -> Outcome {
        self.machine.bucket(name)?;
        let mut import = self.machine.buckets.imports.get(name).cloned().unwrap_or_default();
        let is_current = match step {
            ReplicationStep::Claim { former, .. } => import.token.claim == *former,
            ReplicationStep::Heartbeat | ReplicationStep::End => import.token.claim == token.claim,
            _ if is_on(Mutation::ImportRepeatsSteps) => import.token.claim == token.claim,
            _ => import.token == token,
        };
        ensure(import.staged_for.is_none(), "the bucket is the staged copy of another one")?;
        ensure(is_current, "it has ended or moved on, or another import has taken over")?;
        let staged = self.machine.staged_copy_of(name);
        ensure(step.copy().is_none() || step.copy() == staged.as_ref(), "its staged copy was dropped")?;
        let written = step.copy().unwrap_or(name);
        let mut progress = None;
        match step {
            ReplicationStep::Claim { source, former, adopts_keys } => {
                if *former == 0 {
                    let bucket = self.machine.bucket(name)?;
                    ensure(bucket.default_ttl_ms.is_none(), "the bucket has a default time to live")?;
                    ensure(*adopts_keys || self.is_empty(bucket.data_version())?, "the bucket has keys")?;
                    import.began_ms = self.machine.clock_ms();
                }
                import.source.clone_from(source);
                import.token = Token { claim: token.claim, sequence: 0 };
            }
            ReplicationStep::Stage { copy } => {
                self.stage(name, copy, &import)?;
                progress = Some(import.progress.clone());
            }
            ReplicationStep::Edit { edits, progress: reached, .. } => {
                let Evaluated { branch, version } = self.evaluate(written, Conditional::Edits(edits))?;
                if !branch.succeeded {
                    return Ok(Reply::Txn { succeeded: false, version, results: Vec::new() });
                }
                progress.clone_from(reached);
            }
            ReplicationStep::Load { parts, .. } => _ = self.load_parts(written, &parts.decode()?, false)?,
            ReplicationStep::Swap { progress: reached } => {
                self.swap(name, staged)?;
                progress = Some(reached.clone());
            }
            ReplicationStep::Heartbeat => {}
            ReplicationStep::End => return self.end_import(name).map(|()| self.step_done(name)),
        }
        if let Some(progress) = progress {
            // A slice would keep the whole entry in memory.
            import.progress = Bytes::copy_from_slice(&progress);
            import.token.sequence += 1;
        }
        self.put_import(name, Some(import));
        Ok(self.step_done(name))
    }

    fn step_done(&self, name: &BucketName) -> Reply {
        Reply::Txn { succeeded: true, version: self.machine.version_of(name), results: Vec::new() }
    }

    fn stage(&mut self, name: &BucketName, copy: &BucketName, import: &Import) -> Result<(), Failure> {
        if self.machine.is_protected(name) {
            return Err(Error::protected(name).into());
        }
        self.drop_staged_copy(name)?;
        self.copy_aspects(name, copy, import)
    }

    fn swap(&mut self, name: &BucketName, staged: Option<BucketName>) -> Result<(), Failure> {
        let Some(copy) = &staged else { return Ok(ensure(false, "its staged copy was dropped")?) };
        if self.machine.is_protected(name) {
            return Err(Error::protected(name).into());
        }
        let created_version = self.machine.bucket(copy)?.created_version;
        self.protect(copy, false)?;
        self.move_functions(name, copy)?;
        self.rename_bucket(copy, name, created_version, true)?;
        self.put_import(copy, None);
        Ok(())
    }

    fn drop_staged_copy(&mut self, name: &BucketName) -> Result<(), Failure> {
        let Some(copy) = self.machine.staged_copy_of(name) else { return Ok(()) };
        self.protect(&copy, false)?;
        self.drop_bucket(&copy, None).map(drop)
    }

    /// Ends the import of a bucket, if it has one.
    pub(crate) fn end_import(&mut self, name: &BucketName) -> Result<(), Failure> {
        if self.machine.buckets.imports.contains_key(name) {
            self.drop_staged_copy(name)?;
            self.put_import(name, None);
        }
        Ok(())
    }

    /// Follows a step of an import into a keyspace.
    pub(crate) fn note_keyspace_import(&mut self, name: &BucketName) -> Result<(), Failure> {
        if self.format < FORMAT_WITH_FORKS || !self.machine.is_importing_keyspace(name) {
            return self.end_import(name);
        }
        self.put_import(name, Some(Import { source: ETCD.to_owned(), ..Import::default() }));
        Ok(())
    }

    pub(crate) fn put_import(&mut self, name: &BucketName, import: Option<Import>) {
        let import = import.map(|import| Import { seen_ms: self.machine.clock_ms(), ..import });
        self.put_record(self.machine.generation().import(name), import.as_ref().map(Import::to_bytes));
        let imports = Arc::make_mut(&mut self.machine.buckets.imports);
        match import {
            Some(import) => imports.insert(name.unshared(), import),
            None => imports.remove(name),
        };
        self.machine.pause_expiry();
    }
}
