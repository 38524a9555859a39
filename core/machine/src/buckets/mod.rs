//! The owner of all that a group keeps about its buckets, apart from their keys.
//!
//! The state of a bucket has several [`Aspect`]s, each with one record under the bucket's name. This file loads and
//! checks them, `lifecycle` drops, renames and copies them, and `description` describes them for clients and backups.
//! None of these matches has a default arm. So a new aspect does not compile until it says what each does with it.
//!
//! `tallies` keeps the numbers of keys in large buckets. They are not stored, so they are no aspect.

mod description;
mod lifecycle;
pub(super) mod tallies;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

pub(super) use lifecycle::Renaming;

use drey_types::codec::{Codec, DecodeError};
use drey_types::name::BucketName;
use drey_types::operation::policy::Policy;
use drey_types::operation::replication::Import;
use drey_types::store::{Read, StoreError};

use super::functions::check_functions_record;
use super::history::{Histories, History};
use super::imports::Imports;
use super::keys::{
    Generation, KIND_BUCKET, KIND_FUNCTIONS, KIND_HISTORY, KIND_IMPORT, KIND_POLICY, KIND_PROTECTED, StoreRange,
};
use super::protection::Protection;
use super::quotas::settings::Policies;
use super::record::{Bucket, damaged};

/// A kind of state that a bucket can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aspect {
    /// The bucket's versions and limits. Only `default` can exist without this record.
    Record,
    /// Its history, with the state of its keyspace.
    History,
    Functions,
    Protection,
    /// Its eviction policy.
    Policy,
    Import,
}

/// The aspects of a group's buckets, by name. Each view has a copy, which is cheap to make.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Buckets {
    pub records: Arc<BTreeMap<BucketName, Bucket>>,
    pub histories: Arc<Histories>,
    /// The functions themselves are only in the store.
    pub(super) with_functions: Arc<BTreeSet<BucketName>>,
    pub protected: Arc<BTreeMap<BucketName, Protection>>,
    pub(super) policies: Arc<Policies>,
    pub imports: Arc<Imports>,
}

impl Aspect {
    /// The aspects that depend on a bucket's record. Replicas hash them in this order, so a new one goes last.
    pub(super) const DEPENDENT: [Aspect; 5] =
        [Aspect::History, Aspect::Functions, Aspect::Protection, Aspect::Policy, Aspect::Import];

    /// Returns the aspect whose records have this kind.
    pub fn of_kind(kind: u8) -> Option<Aspect> {
        [Aspect::Record].into_iter().chain(Aspect::DEPENDENT).find(|aspect| aspect.kind() == kind)
    }

    pub(super) fn kind(self) -> u8 {
        match self {
            Aspect::Record => KIND_BUCKET,
            Aspect::History => KIND_HISTORY,
            Aspect::Functions => KIND_FUNCTIONS,
            Aspect::Protection => KIND_PROTECTED,
            Aspect::Policy => KIND_POLICY,
            Aspect::Import => KIND_IMPORT,
        }
    }

    /// Checks a record that a peer has sent. `name` is the part of its key behind the kind.
    pub fn check_record(self, name: &[u8], record: Bytes) -> Result<(), DecodeError> {
        Buckets::default().add_record(self, name, record)
    }
}

impl Buckets {
    /// Returns buckets of which only the records are known so far.
    pub(super) fn of_records(records: BTreeMap<BucketName, Bucket>) -> Buckets {
        Buckets { records: Arc::new(records), ..Buckets::default() }
    }

    /// Reads one aspect of all buckets from the store.
    pub(super) fn load(&mut self, aspect: Aspect, reader: &dyn Read, generation: Generation) -> Result<(), StoreError> {
        let (start, end) = generation.kind_range(aspect.kind());
        let mut loaded = Ok(());
        reader.scan(&start, &end, false, &mut |key, record| {
            let added = self.add_record(aspect, &generation.suffix(&key)[1..], record);
            loaded = added.map_err(|error| damaged(&key, error));
            if loaded.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        loaded
    }

    fn add_record(&mut self, aspect: Aspect, name: &[u8], record: Bytes) -> Result<(), DecodeError> {
        // An empty name would stand for `default`.
        let name = match BucketName::new(Bytes::copy_from_slice(name)) {
            Ok(bucket) if !name.is_empty() => bucket,
            _ => return Err(DecodeError::Malformed("a record has a bad name of a bucket")),
        };
        match aspect {
            Aspect::Record => {
                let (name, bucket) = Bucket::decode_named(name.as_bytes(), record)?;
                Arc::make_mut(&mut self.records).insert(name, bucket);
            }
            Aspect::History => _ = Arc::make_mut(&mut self.histories).insert(name, History::from_bytes(record)?),
            Aspect::Functions => {
                check_functions_record(record)?;
                Arc::make_mut(&mut self.with_functions).insert(name);
            }
            Aspect::Protection => _ = Arc::make_mut(&mut self.protected).insert(name, Protection::decode(&record)?),
            // These keep parts of their records, which must not keep a block of the store in memory.
            Aspect::Policy => {
                Arc::make_mut(&mut self.policies).insert(name, Policy::from_bytes(Bytes::copy_from_slice(&record))?);
            }
            Aspect::Import => {
                Arc::make_mut(&mut self.imports).insert(name, Import::from_bytes(Bytes::copy_from_slice(&record))?);
            }
        }
        Ok(())
    }

    /// Returns the buckets that have an aspect.
    pub(super) fn with(&self, aspect: Aspect) -> Box<dyn Iterator<Item = &BucketName> + '_> {
        let Buckets { records, histories, with_functions, protected, policies, imports } = self;
        match aspect {
            Aspect::Record => Box::new(records.keys()),
            Aspect::History => Box::new(histories.keys()),
            Aspect::Functions => Box::new(with_functions.iter()),
            Aspect::Protection => Box::new(protected.keys()),
            Aspect::Policy => Box::new(policies.keys()),
            Aspect::Import => Box::new(imports.keys()),
        }
    }

    /// Returns the range of the store with the records of an aspect, if any bucket has it.
    pub(super) fn range_of(&self, aspect: Aspect, generation: Generation) -> Option<StoreRange> {
        self.with(aspect).next().map(|_| generation.kind_range(aspect.kind()))
    }
}
