//! A bucket that follows another store: a running Redis, or an etcd. Only the import writes to it, and
//! nothing in it expires by itself.

use bytes::Bytes;
use drey_types::Version;
use drey_types::format::{FORMAT_WITH_FORKS, corrections};
use drey_types::name::BucketName;
use drey_types::operation::Reply;
use drey_types::operation::keyspace::{ImportState, ImportStep, ImportedChange};
use drey_types::operation::replication::{ETCD, Import, ReplicationStep, Token};

use super::Model;
use super::keys::{Expiry, Ties};
use crate::refusal::{Why, require};
use crate::state::{Bucket, ChangeKind, Content, History, Value};

fn fits(holds: bool) -> Result<(), Why> {
    require(holds, Why::BadImportStep)
}

impl History {
    /// Returns the version and the ordinal of the next change that an import must write.
    pub(crate) fn next_imported(&self) -> (Version, u32) {
        let is_complete =
            self.keyspace.as_ref().and_then(|it| it.import).is_none_or(|it| it.complete == Some(self.version));
        match self.ordinal.checked_add(1) {
            Some(ordinal) if !is_complete => (self.version, ordinal),
            _ => (self.version.next(), 0),
        }
    }
}

impl Model {
    pub(crate) fn import_of_keyspace(&self, name: &BucketName) -> Option<ImportState> {
        self.keyspace(name)?.import
    }

    pub(super) fn is_importing(&self, name: &BucketName) -> bool {
        self.bucket(name).is_ok_and(|bucket| bucket.import.is_some()) || self.import_of_keyspace(name).is_some()
    }

    /// Returns the hidden bucket into which an import writes a new copy of its source.
    pub(crate) fn staged_copy_of(&self, name: &BucketName) -> Option<BucketName> {
        let is_copy = |bucket: &Bucket| bucket.import.as_ref().is_some_and(|it| it.staged_for.as_ref() == Some(name));
        self.state.buckets.iter().find(|(_, bucket)| is_copy(bucket)).map(|(copy, _)| copy.clone())
    }

    pub(super) fn drop_staged_copy(&mut self, name: &BucketName) -> Result<(), Why> {
        self.staged_copy_of(name).map_or(Ok(()), |copy| self.drop_bucket(&copy, None).map(drop))
    }

    /// Applies a step of an import from Redis. Its token has the claim of one importer, and counts the steps
    /// that have stored a position. So no step is applied twice, or after another importer has taken over.
    pub(super) fn replicate(&mut self, name: &BucketName, token: Token, step: &ReplicationStep) -> Result<Reply, Why> {
        let mut import = self.bucket(name)?.import.clone().unwrap_or_default();
        let staged = self.staged_copy_of(name);
        fits(import.staged_for.is_none())?;
        fits(match step {
            ReplicationStep::Claim { former, .. } => import.token.claim == *former,
            ReplicationStep::Heartbeat | ReplicationStep::End => import.token.claim == token.claim,
            ReplicationStep::Edit { copy, .. } | ReplicationStep::Load { copy, .. } => {
                import.token == token && (copy.is_none() || *copy == staged)
            }
            ReplicationStep::Stage { .. } | ReplicationStep::Swap { .. } => import.token == token,
        })?;
        let reply = |model: &Model, succeeded, name| Reply::Txn {
            succeeded,
            version: model.version_of(name),
            results: Vec::new(),
        };
        let mut position = None;
        match step {
            ReplicationStep::Claim { source, former, adopts_keys } => {
                if *former == 0 {
                    let bucket = self.bucket(name)?;
                    fits(bucket.default_ttl_ms.is_none() && (*adopts_keys || bucket.keys.is_empty()))?;
                    import.began_ms = self.state.clock_ms;
                }
                import.source.clone_from(source);
                import.token = Token { claim: token.claim, sequence: 0 };
            }
            ReplicationStep::Stage { copy } => {
                self.stage(name, copy, &import)?;
                position = Some(import.progress.clone());
            }
            ReplicationStep::Edit { copy, edits, progress } => {
                let written = copy.as_ref().unwrap_or(name);
                self.history_bytes_before = self.history(written).map_or(0, |history| history.bytes);
                if !self.edit(written, edits)? {
                    return Ok(reply(self, false, written));
                }
                position.clone_from(progress);
            }
            ReplicationStep::Load { copy, parts } => self.load(copy.as_ref().unwrap_or(name), parts, false)?,
            // The staged copy replaces the bucket, which keeps its functions and its import.
            ReplicationStep::Swap { progress } => {
                let copy = staged.ok_or(Why::BadImportStep)?;
                self.bucket_mut(&copy)?.functions = self.bucket(name)?.functions.clone();
                self.bucket_mut(&copy)?.protection = None;
                require(self.bucket(name)?.protection.is_none(), Why::Protected)?;
                self.rename(&copy, name, self.bucket(&copy)?.created_version, true)?;
                position = Some(progress.clone());
            }
            ReplicationStep::Heartbeat => {}
            ReplicationStep::End => {
                self.drop_staged_copy(name)?;
                self.bucket_mut(name)?.import = None;
                return Ok(reply(self, true, name));
            }
        }
        if let Some(position) = position {
            import.progress = position;
            import.token.sequence += 1;
        }
        self.bucket_mut(name)?.import = Some(Import { seen_ms: self.state.clock_ms, ..import });
        Ok(reply(self, true, name))
    }

    /// Creates an empty copy with the bucket's settings, in place of an earlier one.
    fn stage(&mut self, name: &BucketName, copy: &BucketName, import: &Import) -> Result<(), Why> {
        let bucket = self.bucket(name)?.clone();
        require(bucket.protection.is_none(), Why::Protected)?;
        self.drop_staged_copy(name)?;
        self.create(copy, None, bucket.max_bytes, false, bucket.created_ms)?;
        if let Some(history) = bucket.history {
            self.begin_history(copy, history.keep_ms)?;
        }
        let seen_ms = self.state.clock_ms;
        let copy = self.bucket_mut(copy)?;
        copy.policy = bucket.policy;
        copy.import =
            Some(Import { staged_for: Some(name.clone()), progress: Bytes::new(), seen_ms, ..import.clone() });
        Ok(())
    }

    /// Applies a step of an import from etcd, which keeps etcd's revisions. Each step can be repeated.
    pub(super) fn import_keyspace(&mut self, name: &BucketName, source: u64, step: &ImportStep) -> Result<(), Why> {
        let import = self.import_of_keyspace(name);
        fits(import.is_none_or(|import| import.source == source))?;
        let has_all_keys = import.is_some_and(|import| import.complete.is_some());
        match step {
            ImportStep::Begin { version, .. }
                if import.is_some() && !has_all_keys && *version == self.version_of(name) => {}
            ImportStep::Begin { version, created_ms } => self.begin_import(name, source, *version, *created_ms)?,
            ImportStep::End if import.is_none() => {}
            ImportStep::Keys { version, keys, is_last } => {
                fits(import.is_some() && *version == self.version_of(name))?;
                for copied in if has_all_keys { &[] } else { &keys[..] } {
                    let key = &copied.entry.key;
                    let value = Value::new(Content::Plain(copied.entry.value.clone()), copied.entry.version, None);
                    let value = Value { created: copied.created, puts: copied.puts, lease: copied.lease, ..value };
                    self.bucket_mut(name)?.keys.insert(key.clone(), value);
                    self.move_between_leases(name, key, 0, copied.lease)?;
                }
                if *is_last && !has_all_keys {
                    self.keyspace_mut(name)?.import = Some(ImportState { source, complete: Some(*version) });
                }
            }
            ImportStep::Leases(leases) => {
                fits(import.is_some())?;
                leases.iter().try_for_each(|lease| self.set_lease(name, *lease).map(drop))?;
            }
            ImportStep::Changes(changes) => {
                fits(has_all_keys)?;
                changes.iter().try_for_each(|change| self.import_change(name, source, change))?;
            }
            ImportStep::End => {
                fits(has_all_keys)?;
                self.keyspace_mut(name)?.import = None;
                self.resume_leases(name);
                let may_be_used = self.epoch > 0 && self.version_of(name) < self.state.version.start_of_epoch();
                if may_be_used && self.format >= corrections::RECOVERY_SKIPS_ALL_INDEXES {
                    let version = self.take_version();
                    self.history_mut(name)?.skip_to(version);
                }
            }
        }
        let is_listed = self.import_of_keyspace(name).is_some() && self.format >= FORMAT_WITH_FORKS;
        let listed = Import { source: ETCD.to_owned(), seen_ms: self.state.clock_ms, ..Import::default() };
        self.bucket_mut(name)?.import = is_listed.then_some(listed);
        Ok(())
    }

    /// An import replaces an earlier import, or a bucket that was never used. It keeps the maximum size and
    /// the protection.
    fn begin_import(&mut self, name: &BucketName, source: u64, version: Version, created_ms: u64) -> Result<(), Why> {
        let old = self.bucket(name).ok().cloned();
        if let Some(old) = &old {
            let has_leases = self.keyspace(name).is_some_and(|keyspace| !keyspace.leases.is_empty());
            // Changes count from the end of their entry.
            let has_past = old.history.as_ref().is_some_and(|history| {
                history.changes.len() > self.events.iter().filter(|event| event.history == Some(history.id)).count()
            });
            let is_unused = old.keys.is_empty() && !has_leases && !has_past;
            fits(is_unused || self.import_of_keyspace(name).is_some())?;
            fits(old.history.as_ref().is_none_or(|history| history.version <= version))?;
            let has_copy = self.import_of_keyspace(name).is_some_and(|import| import.complete.is_some());
            let is_kept = old.protection.is_some() && self.format >= corrections::PROTECTION_KEEPS_IMPORTED_COPY;
            require(!(has_copy && is_kept), Why::Protected)?;
            self.drop_bucket(name, None)?;
        }
        self.create(name, None, old.as_ref().and_then(|old| old.max_bytes), false, created_ms)?;
        self.bucket_mut(name)?.protection = old.and_then(|old| old.protection);
        self.begin_keyspace(name, version)?;
        let keyspace = self.keyspace_mut(name)?;
        keyspace.is_paused = true;
        keyspace.import = Some(ImportState { source, complete: None });
        Ok(())
    }

    /// The changes of etcd come in their order and without a gap. One that is known is skipped.
    fn import_change(&mut self, name: &BucketName, source: u64, change: &ImportedChange) -> Result<(), Why> {
        let &ImportedChange { ref key, ref value, lease, version, ordinal, is_last } = change;
        let history = self.history(name)?;
        if (version, ordinal) <= (history.version, history.ordinal) {
            return Ok(());
        }
        let next = history.next_imported();
        fits((version, ordinal) == next)?;
        match value {
            Some(value) => {
                let content = Content::Plain(value.clone());
                self.set(name, key.as_bytes(), content, (Expiry::At(None), Ties::Lease(lease)), version)?;
            }
            None => {
                fits(self.get(name, key.as_bytes())?.is_some())?;
                self.change(name, key.as_bytes(), ChangeKind::Delete, None, version)?;
            }
        }
        if is_last {
            self.keyspace_mut(name)?.import = Some(ImportState { source, complete: Some(version) });
        }
        Ok(())
    }
}
