//! Protected buckets. They cannot be dropped, replaced or emptied, until an administrator lifts the protection.
//!
//! It guards against a mistake, and not against a writer who deletes each key. All protocols get the same
//! answer, because the state machine decides.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use crate::codec::DecodeError;
use crate::error::Error;
use crate::machine::applier::{Applier, Failure, Outcome};
use crate::machine::keys::{DataPrefix, KIND_PROTECTED};
use crate::machine::record::{damaged, read_kind};
use crate::machine::{Catalog, Machine};
use crate::name::{BucketName, KeyRange};
use crate::operation::typed::{Command, Reply, Write};
use crate::store::{Read, StoreError};

/// Checks a record, and returns its bucket. `name` is the part of its key behind the kind.
pub(crate) fn check_protection_record(name: &[u8], record: &[u8]) -> Result<BucketName, DecodeError> {
    match BucketName::new(Bytes::copy_from_slice(name)) {
        Ok(bucket) if !name.is_empty() && record.is_empty() => Ok(bucket),
        _ => Err(DecodeError("a bad mark of a protected bucket")),
    }
}

impl Error {
    /// Returns the refusal of a write that a protected bucket does not take.
    #[doc(hidden)]
    pub fn protected(name: &BucketName) -> Error {
        Error::Refused(format!(
            "bucket {:?} is protected, so it cannot be dropped, replaced or emptied: `drey protect --off {name}` lifts \
             that",
            name.as_str()
        ))
    }
}

impl Machine {
    /// Returns whether a bucket is protected.
    #[doc(hidden)]
    pub fn is_protected(&self, name: &BucketName) -> bool {
        self.protected.contains(name)
    }

    pub(super) fn load_protected(&mut self, reader: &dyn Read) -> Result<(), StoreError> {
        let generation = self.generation();
        let check = |(key, record): (Bytes, Bytes)| {
            check_protection_record(&generation.suffix(&key)[1..], &record).map_err(|error| damaged(&key, error))
        };
        let names = read_kind(reader, generation, KIND_PROTECTED)?.into_iter().map(check);
        self.protected = Arc::new(names.collect::<Result<_, _>>()?);
        Ok(())
    }
}

/// No key is empty, so etcd's clients ask for all keys from `\0` on.
fn has_all_keys(range: &KeyRange) -> bool {
    range.end.is_none() && range.start.as_deref().is_none_or(|start| start <= [0].as_slice())
}

impl Catalog {
    /// Returns the protected buckets of the group, without counting their keys.
    pub(crate) fn protected_buckets(&self) -> Reply {
        let describe = |name| Some(self.buckets.get(name)?.describe(name, self.group));
        Reply::Buckets(self.protected.iter().filter_map(describe).collect())
    }
}

impl Applier<'_> {
    /// Refuses a transaction even if its conditions would choose another branch.
    pub(super) fn check_unprotected(&self, command: &Command) -> Result<(), Failure> {
        let name = &command.bucket;
        if !self.machine.is_protected(name) {
            return Ok(());
        }
        let data = self.machine.generation().data(self.machine.bucket(name)?.data_version());
        let mut destroys = Ok(matches!(command.write, Write::DropBucket { .. } | Write::RenameBucket { .. }));
        command.visit_deleted_ranges(&mut |range| {
            if matches!(destroys, Ok(false)) {
                destroys = if has_all_keys(range) { Ok(true) } else { self.would_empty(&data, range) };
            }
        });
        if destroys? { Err(Error::protected(name).into()) } else { Ok(()) }
    }

    /// Returns whether a range has all present keys, and more than one.
    fn would_empty(&self, data: &DataPrefix, range: &KeyRange) -> Result<bool, StoreError> {
        let ((first, last), (start, end)) = (data.range(&KeyRange::default()), data.range(range));
        let has = |start: &[u8], end: &[u8], wanted: usize| {
            let mut found = 0;
            if start < end {
                self.scan(start, end, false, &mut |_, _| {
                    found += 1;
                    if found < wanted { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                })?;
            }
            Ok::<bool, StoreError>(found >= wanted)
        };
        Ok(!has(&first, &start, 1)? && !has(&end, &last, 1)? && has(&start, &end, 2)?)
    }

    pub(super) fn protect(&mut self, name: &BucketName, is_protected: bool) -> Outcome {
        self.machine.bucket(name)?;
        let applied = self.machine.is_protected(name) != is_protected;
        if applied {
            let protected = Arc::make_mut(&mut self.machine.protected);
            if is_protected {
                protected.insert(name.unshared());
            } else {
                protected.remove(name);
            }
            self.put_record(self.machine.generation().protected(name), is_protected.then(Bytes::new));
        }
        Ok(Reply::Put { applied, version: self.machine.version(), previous: None })
    }
}
