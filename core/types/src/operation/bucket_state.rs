//! All that a bucket has apart from its keys, and what that means for a backup and for a restore.

use std::fmt;

use super::replication::ImportInfo;
use super::{BucketInfo, HistoryInfo};
use crate::codec::codec;
use crate::error::Error;
use crate::name::BucketName;
use crate::operation::policy::Policy;

/// The state of a bucket at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BucketState {
    /// Its keys are not counted, and it has a size only if it has a maximum size.
    pub info: BucketInfo,
    /// Its history.
    pub history: Option<HistoryInfo>,
    /// Whether that history gives up its oldest changes when it is full, instead of refusing writes.
    pub history_yields: bool,
    /// The number of its leases and sessions.
    pub leases: u64,
    /// The number at which it refuses another one.
    pub leases_max: u64,
    /// Whether it has functions.
    pub has_functions: bool,
    /// Whether it cannot be dropped, replaced or emptied.
    pub is_protected: bool,
    /// Its eviction policy, if its settings were ever changed.
    pub policy: Option<Policy>,
    /// The import that it follows.
    pub import: Option<ImportInfo>,
    /// Whether an import from etcd has not finished its first copy, so that no state can be read.
    pub lacks_keys: bool,
}

/// What a backup does not have of a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Omission {
    /// The bucket.
    pub bucket: BucketName,
    /// The store that the bucket was importing from.
    pub source: String,
    /// Whether the whole bucket is left out. Otherwise only its import is.
    pub is_whole: bool,
}

codec! {
    struct BucketState {
        info, history, history_yields, leases, leases_max, has_functions, is_protected, policy, import, lacks_keys,
    }
}
codec! { struct Omission { bucket, source, is_whole } }

impl BucketState {
    /// Returns the state of a bucket that has nothing but its keys.
    pub fn plain(info: BucketInfo) -> BucketState {
        BucketState {
            info,
            history: None,
            history_yields: false,
            leases: 0,
            leases_max: 0,
            has_functions: false,
            is_protected: false,
            policy: None,
            import: None,
            lacks_keys: false,
        }
    }

    /// Returns what a backup of this bucket lacks.
    pub fn omission(&self) -> Option<Omission> {
        let source = self.import.as_ref()?.import.source.clone();
        Some(Omission { bucket: self.info.name.clone(), source, is_whole: self.lacks_keys })
    }

    /// Fails if the bucket would refuse to be replaced or emptied. A procedure that changes several buckets checks
    /// all of them before it changes the first.
    pub fn check_replaceable(&self) -> Result<(), Error> {
        if self.is_protected {
            return Err(Error::protected(&self.info.name));
        }
        self.check_writable()
    }

    /// Fails if the bucket takes writes only from its source.
    pub fn check_writable(&self) -> Result<(), Error> {
        self.import.as_ref().map_or(Ok(()), |info| Err(info.import.refusal(&self.info.name)))
    }
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Omission { bucket, source, is_whole } = self;
        if *is_whole {
            return write!(f, "the backup leaves out bucket {bucket}: its first copy from {source} is not complete");
        }
        write!(
            f,
            "the backup has the keys that bucket {bucket} has got from {source} so far, but a restore does not resume \
             that import"
        )
    }
}
