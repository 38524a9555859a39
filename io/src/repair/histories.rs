//! Writes the readable buckets with history of a damaged node to an archive.

use bytes::Bytes;
use drey_core::archive::{ArchivedBucket, Source, Writer};
use drey_core::machine::{Bucket, Machine};
use drey_core::name::BucketName;
use drey_core::recovery::salvage::salvage_history;
use drey_core::store::{Read, StoreError};

use crate::runtime;

/// An archive that begins with its first bucket.
pub(super) struct HistoryArchive<'a> {
    writer: Option<Writer>,
    write: &'a mut dyn FnMut(Bytes),
}

impl<'a> HistoryArchive<'a> {
    pub(super) fn new(write: &'a mut dyn FnMut(Bytes)) -> HistoryArchive<'a> {
        HistoryArchive { writer: None, write }
    }

    /// Adds a bucket, if it has history.
    pub(super) fn add(&mut self, store: &dyn Read, machine: &Machine, name: &BucketName) -> Result<(), StoreError> {
        // An archive cannot take back a part of a bucket.
        if !salvage_history(store, machine, name, &mut drop)? {
            return Ok(());
        }
        let (now_ms, write) = (runtime::now().wall_ms, &mut *self.write);
        let writer = self.writer.get_or_insert_with(|| {
            let program = env!("CARGO_PKG_VERSION").to_owned();
            let (writer, start) = Writer::start(&Source { written_ms: now_ms, cluster: String::new(), program });
            write(start);
            writer
        });
        let Bucket { created_ms, default_ttl_ms, max_bytes, .. } = machine.buckets()[name];
        let version = machine.version_of(name);
        write(writer.bucket(&ArchivedBucket { name: name.clone(), created_ms, version, default_ttl_ms, max_bytes }));
        salvage_history(store, machine, name, &mut |entries| write(writer.entries(now_ms, &entries)))?;
        machine.policy(name).inspect(|policy| write(writer.limits(policy.with_limits(default_ttl_ms, max_bytes))));
        write(writer.end_bucket());
        Ok(())
    }

    pub(super) fn end(self) {
        self.writer.map(Writer::end).into_iter().for_each(self.write);
    }
}
