//! Writes a snapshot with the keys of one revision, as a stream.
//!
//! etcd sorts its records by revision, and drey reads keys in their own order. So all records are filed
//! under the snapshot's revision, which also counts as compacted. etcd answers with the revisions inside
//! of the records, which are the true ones.

use bytes::Bytes;
use drey_etcd_api::KeyValue;
use prost::Message;
use sha2::{Digest, Sha256};

use crate::bolt_writer::{BoltWriter, PAGE_BYTES};
use crate::{COMPACTION_FINISHED, COMPACTION_SCHEDULED, KEYS, LEASES, Lease, META};

/// The tools of etcd expect these to exist.
const EMPTY_BUCKETS: [&str; 7] = ["alarm", "auth", "authRoles", "authUsers", "cluster", "members", "members_removed"];

/// A snapshot that is being written: first its keys, and then its leases in the order of their unsigned ids.
///
/// A file begins with its size. So the same content is written twice, and the first time only measures it.
pub struct SnapshotWriter {
    bolt: BoltWriter,
    revision: i64,
    /// The number of keys, until the first lease.
    keys: Option<i64>,
    /// None in the first pass.
    hash: Option<Sha256>,
}

fn revision_key(revision: i64, number: i64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &number.to_be_bytes()].concat()
}

impl SnapshotWriter {
    /// Begins the first pass.
    pub fn measuring(revision: i64) -> SnapshotWriter {
        SnapshotWriter { bolt: BoltWriter::new(0), revision, keys: Some(0), hash: None }
    }

    /// Begins the second pass, after the end of the first one.
    pub fn second_pass(&self) -> SnapshotWriter {
        SnapshotWriter {
            bolt: BoltWriter::new(self.pages()),
            revision: self.revision,
            keys: Some(0),
            hash: Some(Sha256::new()),
        }
    }

    /// Returns the number of pages so far.
    pub fn pages(&self) -> u64 {
        self.bolt.pages
    }

    /// Returns the size of the database so far. The checksum is no part of it.
    pub fn database_bytes(&self) -> u64 {
        self.pages() * PAGE_BYTES as u64
    }

    /// Adds a key.
    pub fn add_key(&mut self, key: &KeyValue) {
        let number = self.keys.expect("the keys come before the leases");
        self.bolt.add(revision_key(self.revision, number), key.encode_to_vec());
        self.keys = Some(number + 1);
    }

    /// Adds a lease.
    pub fn add_lease(&mut self, lease: Lease) {
        self.end_keys();
        self.bolt.add(lease.id.to_be_bytes().into(), lease.encode_to_vec());
    }

    fn end_keys(&mut self) {
        if self.keys.take().is_some() {
            self.bolt.end_bucket(KEYS);
        }
    }

    /// Writes the rest of the database.
    pub fn finish(&mut self) {
        self.end_keys();
        self.bolt.end_bucket(LEASES);
        for name in [COMPACTION_FINISHED, COMPACTION_SCHEDULED] {
            self.bolt.add(name.into(), revision_key(self.revision, 0));
        }
        [META].into_iter().chain(EMPTY_BUCKETS).for_each(|name| self.bolt.end_bucket(name));
        self.bolt.finish();
    }

    /// Takes the bytes that are complete.
    pub fn take(&mut self) -> Bytes {
        let bytes = std::mem::take(&mut self.bolt.out);
        self.hash.iter_mut().for_each(|hash| hash.update(&bytes));
        bytes.into()
    }

    /// Returns the last bytes of a snapshot, once all others are taken.
    pub fn checksum(self) -> Bytes {
        self.hash.map(|hash| hash.finalize().to_vec().into()).unwrap_or_default()
    }
}
