//! What becomes of each aspect of a bucket when that is dropped, renamed or copied.

use bytes::Bytes;
use drey_types::Version;
use drey_types::error::failure::Failure;
use drey_types::format::FORMAT_WITH_FORKS;
use drey_types::name::BucketName;
use drey_types::operation::replication::Import;

use super::Aspect;
use crate::applier::Applier;
use crate::record::Bucket;

/// A bucket that gets another name.
pub(crate) struct Renaming<'a> {
    pub from: &'a BucketName,
    pub to: &'a BucketName,
    /// The bucket that had the new name.
    pub replaced: Option<Bucket>,
    /// Whether the caller has asked to replace it. Otherwise it is an unused `default`.
    pub is_replacement: bool,
    /// The version of the write.
    pub version: Version,
}

impl Applier<'_> {
    /// Removes all state of a bucket. Its keys are left to the purge.
    pub(crate) fn drop_aspects(&mut self, name: &BucketName) -> Result<(), Failure> {
        for aspect in Aspect::DEPENDENT.into_iter().chain([Aspect::Record]) {
            match aspect {
                Aspect::History => _ = self.remove_history(name),
                Aspect::Functions => self.put_functions(name, None),
                // Only an import from etcd drops a protected bucket, and it creates that again at once.
                Aspect::Protection => {}
                Aspect::Policy => _ = self.put_policy(name, None),
                Aspect::Import => self.end_import(name)?,
                Aspect::Record => {
                    let data_version = self.machine.bucket(name)?.data_version();
                    self.remove_bucket(name);
                    self.note_ending(name, data_version);
                    self.leave_to_purge(data_version);
                }
            }
        }
        Ok(())
    }

    /// Gives all state of a bucket to another name, in place of what that name had.
    pub(crate) fn rename_aspects(&mut self, renaming: &Renaming) -> Result<(), Failure> {
        let Renaming { from, to, replaced, is_replacement, version } = *renaming;
        let bucket = *self.machine.bucket(from)?;
        // The bucket `default` always exists, so it only gets other contents.
        let default = if *to == BucketName::DEFAULT { replaced } else { None };
        for aspect in [Aspect::Record].into_iter().chain(Aspect::DEPENDENT) {
            match aspect {
                Aspect::Record => {
                    let renamed = default.map_or(bucket, |default| {
                        // It keeps its limits, unless a change has set the new ones.
                        let limits = if self.machine.policy(from).is_some() { bucket } else { default };
                        let Bucket { default_ttl_ms, max_bytes, .. } = limits;
                        Bucket { emptied_version: Some(bucket.data_version()), default_ttl_ms, max_bytes, ..default }
                    });
                    self.remove_bucket(from);
                    self.put_bucket(to, renamed);
                }
                Aspect::History => {
                    let replaced_origin = self.remove_history(to);
                    let Some(mut history) = self.detach_history(from) else { continue };
                    history.skip_to(version);
                    if is_replacement && replaced.is_some() && replaced_origin != Some(history.origin) {
                        history.named_since = version.next();
                    }
                    self.attach_history(to, history);
                    self.resume_restored_leases(to);
                }
                Aspect::Functions => self.move_functions(from, to)?,
                Aspect::Policy => {
                    let mut policy = self.put_policy(from, None);
                    if default.is_some() {
                        policy = policy.or_else(|| self.machine.policy(to).cloned());
                        if bucket.default_ttl_ms.is_some() && self.format >= FORMAT_WITH_FORKS {
                            policy.get_or_insert_default().had_default_ttl = true;
                        }
                    }
                    self.put_policy(to, policy);
                }
                // The write is refused if either name is protected.
                Aspect::Protection => {}
                // Only an import renames an importing bucket: its staged copy, whose mark it then removes.
                Aspect::Import => {}
            }
        }
        Ok(())
    }

    /// Creates an empty bucket like an importing one, which will replace that when it is filled.
    pub(crate) fn copy_aspects(
        &mut self,
        name: &BucketName,
        copy: &BucketName,
        import: &Import,
    ) -> Result<(), Failure> {
        for aspect in [Aspect::Record].into_iter().chain(Aspect::DEPENDENT) {
            match aspect {
                // An importing bucket has no default time to live.
                Aspect::Record => {
                    let Bucket { max_bytes, created_ms, .. } = *self.machine.bucket(name)?;
                    self.create_bucket(copy, None, max_bytes, false, created_ms)?;
                }
                Aspect::History => {
                    if let Some(history) = self.machine.buckets.histories.get(name) {
                        self.set_history(copy, Some(history.keep_ms))?;
                    }
                }
                // The import may still change them, so they move at the swap.
                Aspect::Functions => {}
                // A protected bucket refuses a new copy.
                Aspect::Protection => {}
                Aspect::Policy => _ = self.put_policy(copy, self.machine.policy(name).cloned()),
                Aspect::Import => {
                    let staged_for = Some(name.unshared());
                    self.put_import(copy, Some(Import { staged_for, progress: Bytes::new(), ..import.clone() }));
                }
            }
        }
        Ok(())
    }

    fn remove_bucket(&mut self, name: &BucketName) {
        self.writes.insert(self.machine.generation().bucket(name), None);
        self.machine.buckets_mut().remove(name);
    }
}
