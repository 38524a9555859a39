//! The functions of buckets: code that tasks can run. For core, all of a bucket's are one value, whose record
//! (`f`) is like that of a key.
//!
//! They are no keys. So they stay when the bucket is emptied, and neither its size, its history nor its
//! watchers have them.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::codec::DecodeError;
use crate::error::Error;
use crate::machine::applier::{Applier, Failure, Outcome};
use crate::machine::keys::KIND_FUNCTIONS;
use crate::machine::record::{ValueRecord, damaged};
use crate::machine::{Catalog, Machine};
use crate::name::BucketName;
use crate::operation::typed::{Entry, Reply};
use crate::small_limits::VALUE_BYTES_MAX;
use crate::store::{Read, StoreError};
use crate::types::Version;

pub(super) fn validate(functions: &Bytes) -> Result<(), Error> {
    match functions.len() {
        0..=VALUE_BYTES_MAX => Ok(()),
        bytes => Err(Error::invalid(format!(
            "the functions of the bucket would have {bytes} bytes; the maximum is {VALUE_BYTES_MAX}"
        ))),
    }
}

/// Checks a record, and returns its bucket. `name` is the part of its key behind the kind.
pub(crate) fn check_functions_record(name: &[u8], record: Bytes) -> Result<BucketName, DecodeError> {
    let ValueRecord { expiry_ms, is_head, value, .. } = ValueRecord::decode(record)?;
    let is_valid = !name.is_empty() && expiry_ms.is_none() && !is_head && validate(&value).is_ok();
    let name = BucketName::new(Bytes::copy_from_slice(name)).ok().filter(|_| is_valid);
    name.ok_or(DecodeError("a bad record of functions"))
}

impl Machine {
    /// Returns whether a bucket has functions.
    #[doc(hidden)]
    pub fn has_functions(&self, name: &BucketName) -> bool {
        self.with_functions.contains(name)
    }

    pub(super) fn load_functions(&mut self, reader: &dyn Read) -> Result<(), StoreError> {
        let (generation, mut loaded) = (self.generation(), Vec::new());
        let (start, end) = generation.kind_range(KIND_FUNCTIONS);
        reader.scan(&start, &end, false, &mut |key, record| {
            let name = check_functions_record(&generation.suffix(&key)[1..], record);
            loaded.push(name.map_err(|error| damaged(&key, error)));
            ControlFlow::Continue(())
        })?;
        self.with_functions = loaded.into_iter().collect::<Result<_, _>>()?;
        Ok(())
    }
}

impl Catalog {
    /// Returns the functions of a bucket, as an entry whose key is its name.
    pub(crate) fn functions(&self, reader: &dyn Read, name: &BucketName) -> Result<Option<Entry>, Failure> {
        self.bucket(name)?;
        let key = self.generation.functions(name);
        let record = reader.get(&key)?.map(ValueRecord::decode).transpose().map_err(|error| damaged(&key, error))?;
        Ok(record.map(|record| record.entry(name.as_bytes(), 0)))
    }
}

impl Applier<'_> {
    pub(super) fn set_functions(&mut self, name: &BucketName, former: Version, functions: &Bytes) -> Outcome {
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
    pub(super) fn move_functions(&mut self, from: &BucketName, to: &BucketName) -> Result<(), StoreError> {
        let has_any = self.machine.with_functions.contains(from);
        let record = has_any.then(|| self.find_kept(&self.machine.generation().functions(from))).transpose()?;
        self.put_functions(from, None);
        self.put_functions(to, record);
        Ok(())
    }

    pub(super) fn put_functions(&mut self, name: &BucketName, record: Option<Bytes>) {
        let is_changed = match record {
            Some(_) => {
                self.machine.with_functions.insert(name.unshared());
                true
            }
            None => self.machine.with_functions.remove(name),
        };
        if is_changed {
            self.put_record(self.machine.generation().functions(name), record);
        }
    }
}
