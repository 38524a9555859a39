//! The functions of buckets: code that tasks can run. For core, all of a bucket's are one value, whose record
//! (`f`) is like that of a key.
//!
//! They are no keys. So they stay when the bucket is emptied, and neither its size, its history nor its
//! watchers have them.

use std::sync::Arc;

use bytes::Bytes;
use drey_types::Version;
use drey_types::codec::DecodeError;
use drey_types::encoding::writes::functions::validate;
use drey_types::error::failure::Failure;
use drey_types::name::BucketName;
use drey_types::operation::{Entry, Reply};
use drey_types::store::{Read, StoreError};

use crate::applier::{Applier, Outcome};
use crate::record::{ValueRecord, damaged};
use crate::{Catalog, Machine};

pub(crate) fn check_functions_record(record: Bytes) -> Result<(), DecodeError> {
    let ValueRecord { expiry_ms, is_head, value, .. } = ValueRecord::decode(record)?;
    let is_valid = expiry_ms.is_none() && !is_head && validate(&value).is_ok();
    if is_valid { Ok(()) } else { Err(DecodeError::Malformed("a bad record of functions")) }
}

impl Machine {
    /// Returns whether a bucket has functions.
    pub fn has_functions(&self, name: &BucketName) -> bool {
        self.buckets.with_functions.contains(name)
    }
}

impl Catalog {
    /// Returns the functions of a bucket, as an entry whose key is its name.
    pub fn functions(&self, reader: &dyn Read, name: &BucketName) -> Result<Option<Entry>, Failure> {
        self.bucket(name)?;
        let key = self.generation.functions(name);
        let record = reader.get(&key)?.map(ValueRecord::decode).transpose().map_err(|error| damaged(&key, error))?;
        Ok(record.map(|record| record.entry(name.as_bytes(), 0)))
    }
}

impl Applier<'_> {
    pub(crate) fn set_functions(&mut self, name: &BucketName, former: Version, functions: &Bytes) -> Outcome {
        self.machine.bucket(name)?;
        let found = self.find_value(&self.machine.generation().functions(name))?;
        let applied = found.map_or(Version(0), |record| record.version) == former;
        if applied {
            let record = ValueRecord::plain(self.take_version(), None, functions.clone());
            self.put_functions(name, (!functions.is_empty()).then(|| record.header().encode(functions)));
        }
        Ok(Reply::Put { applied, version: self.machine.version(), previous: None })
    }

    /// Gives a bucket the functions of another one in place of its own.
    pub(crate) fn move_functions(&mut self, from: &BucketName, to: &BucketName) -> Result<(), StoreError> {
        let has_any = self.machine.buckets.with_functions.contains(from);
        let record = has_any.then(|| self.find_kept(&self.machine.generation().functions(from))).transpose()?;
        self.put_functions(from, None);
        self.put_functions(to, record);
        Ok(())
    }

    pub(crate) fn put_functions(&mut self, name: &BucketName, record: Option<Bytes>) {
        if record.is_some() || self.machine.has_functions(name) {
            let with_functions = Arc::make_mut(&mut self.machine.buckets.with_functions);
            match record {
                Some(_) => with_functions.insert(name.unshared()),
                None => with_functions.remove(name),
            };
            self.put_record(self.machine.generation().functions(name), record);
        }
    }
}
