//! Writes the readable buckets with history of a damaged node to an archive.

use bytes::Bytes;
use drey_core::archive::{Source, Writer};
use drey_core::error::failure::Failure;
use drey_core::machine::Machine;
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
        let (state, functions) = match machine.state_and_functions(store, name) {
            Ok(found) => found,
            Err(Failure::Store(error)) => return Err(error),
            Err(Failure::Refused(_)) => return Ok(()),
        };
        let (now_ms, write) = (runtime::now().wall_ms, &mut *self.write);
        let writer = self.writer.get_or_insert_with(|| {
            let program = env!("CARGO_PKG_VERSION").to_owned();
            let (writer, start) = Writer::start(&Source { written_ms: now_ms, cluster: String::new(), program });
            write(start);
            writer
        });
        write(writer.begin_bucket(&state, machine.version_of(name)));
        salvage_history(store, machine, name, &mut |entries| write(writer.page(now_ms, &entries)))?;
        write(writer.finish_bucket(&state, functions.as_deref()));
        Ok(())
    }

    pub(super) fn end(self) {
        self.writer.map(Writer::end).into_iter().for_each(self.write);
    }
}
