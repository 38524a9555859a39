//! Reads the keys and leases of a snapshot, or of the database of a stopped etcd.

use std::io::{Read, Seek, SeekFrom};

use bytes::{Buf, Bytes};
use drey_etcd_api::KeyValue;
use prost::Message;
use sha2::{Digest, Sha256};

use crate::bolt_reader::{Bolt, Cursor};
use crate::{COMPACTION_FINISHED, COMPACTION_SCHEDULED, Error, KEYS, LEASES, Lease, META, Result};

/// A database is a multiple of this size. So the rest of a file shows whether it has a checksum.
const SECTOR_BYTES: u64 = 512;
const CHECKSUM_BYTES: u64 = 32;
const REVISION_KEY_BYTES: usize = 17;
/// The versions of etcd that name their storage. They have not changed the buckets that drey reads.
const STORAGE_VERSIONS: [&str; 3] = ["3.5.", "3.6.", "3.7."];

/// The database of an etcd.
pub struct Database<F> {
    bolt: Bolt<F>,
    /// Whether it is a snapshot with a checksum.
    pub has_checksum: bool,
    /// The oldest revision that it has. The records up to that one are its state, and the others changes.
    pub first_revision: i64,
    /// Whether that state may still have replaced records of a key.
    pub is_compacting: bool,
    /// The last entry of the log that it has.
    pub applied_index: u64,
}

/// A put or a delete.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The revision under which it is filed.
    pub revision: i64,
    /// Its place among the changes of that revision.
    pub number: i64,
    /// The key. After a delete, its `version` is 0.
    pub key: KeyValue,
}

/// A walk through all changes, oldest first.
pub struct Changes(Cursor);

fn check_sum(file: &mut (impl Read + Seek), bytes: u64) -> Result<()> {
    let (mut hash, mut buffer, mut left) = (Sha256::new(), vec![0; 64 << 10], bytes);
    file.rewind()?;
    while left > 0 {
        let chunk = &mut buffer[..left.min(64 << 10) as usize];
        file.read_exact(chunk)?;
        hash.update(&chunk);
        left -= chunk.len() as u64;
    }
    let mut stored = [0; CHECKSUM_BYTES as usize];
    file.read_exact(&mut stored)?;
    if hash.finalize()[..] == stored { Ok(()) } else { Err(Error::Damaged("its checksum is wrong")) }
}

impl<F: Read + Seek> Database<F> {
    /// Opens a file, and verifies its checksum if it has one.
    pub fn open(mut file: F) -> Result<Database<F>> {
        let bytes = file.seek(SeekFrom::End(0))?;
        let has_checksum = match bytes % SECTOR_BYTES {
            0 => false,
            CHECKSUM_BYTES => check_sum(&mut file, bytes - CHECKSUM_BYTES).map(|()| true)?,
            _ => return Err(Error::Cut),
        };
        let bolt = Bolt::open(file, bytes)?;
        let mut database = Database { bolt, has_checksum, first_revision: 1, is_compacting: false, applied_index: 0 };
        if let Some(version) = database.meta("storageVersion")?
            && !STORAGE_VERSIONS.iter().any(|known| version.starts_with(known.as_bytes()))
        {
            let version = version[..version.len().min(16)].escape_ascii();
            return Err(Error::Unknown(format!("the files of etcd {version}, only those up to 3.7")));
        }
        let finished = database.number(COMPACTION_FINISHED)?.cast_signed();
        let scheduled = database.number(COMPACTION_SCHEDULED)?.cast_signed();
        database.first_revision = finished.max(scheduled).max(1);
        database.is_compacting = scheduled > finished;
        database.applied_index = database.number("consistent_index")?;
        Ok(database)
    }

    fn required(&mut self, bucket: &str) -> Result<Cursor> {
        self.bolt.bucket(bucket)?.ok_or_else(|| Error::Unknown("a file of bbolt that is not etcd's".to_owned()))
    }

    fn meta(&mut self, key: &str) -> Result<Option<Bytes>> {
        self.required(META).and_then(|meta| self.bolt.find(meta, key))
    }

    fn number(&mut self, key: &str) -> Result<u64> {
        self.meta(key)?.map_or(Ok(0), |mut value| value.try_get_u64().map_err(|_| Error::Damaged("a number is cut")))
    }

    /// Counts the records of a bucket, such as `members` or `authUsers`.
    pub fn count(&mut self, bucket: &str) -> Result<u64> {
        let mut cursor = self.bolt.bucket(bucket)?.unwrap_or_default();
        std::iter::from_fn(|| self.bolt.next(&mut cursor).transpose()).map(|record| record.map(|_| 1)).sum()
    }

    /// Returns all leases.
    pub fn leases(&mut self) -> Result<Vec<Lease>> {
        let mut cursor = self.bolt.bucket(LEASES)?.unwrap_or_default();
        let decode =
            |(_, value): (Bytes, Bytes)| Lease::decode(value).map_err(|_| Error::Damaged("a lease is invalid"));
        std::iter::from_fn(|| self.bolt.next(&mut cursor).transpose()).map(|record| decode(record?)).collect()
    }

    /// Begins a walk through the changes.
    pub fn changes(&mut self) -> Result<Changes> {
        self.required(KEYS).map(Changes)
    }

    /// Returns the next change of a walk.
    pub fn next_change(&mut self, Changes(cursor): &mut Changes) -> Result<Option<Change>> {
        let invalid = || Error::Damaged("the record of a key is invalid");
        while let Some((name, value)) = self.bolt.next(cursor)? {
            let (mut numbers, mark) = name.split_at_checked(REVISION_KEY_BYTES).ok_or_else(invalid)?;
            let (revision, _, number) = (numbers.get_i64(), numbers.get_u8(), numbers.get_i64());
            let key = KeyValue::decode(value).map_err(|_| invalid())?;
            let key = match mark {
                // `etcdutl snapshot restore --bump-revision` leaves a record without a key.
                _ if key.key.is_empty() && revision <= self.first_revision => continue,
                b"t" => KeyValue { key: key.key, mod_revision: revision, ..KeyValue::default() },
                b"" if key.version > 0 && (1..=revision).contains(&key.mod_revision) => key,
                _ => return Err(invalid()),
            };
            return Ok(Some(Change { revision, number, key }));
        }
        Ok(None)
    }
}
