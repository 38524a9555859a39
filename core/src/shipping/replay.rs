//! Applies the objects of a [plan](super::Plan) to an empty store, and reads the result as an archive.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_machine::Machine;
use drey_machine::apply::Committed;
use drey_machine::archive::Writer;
use drey_machine::entry::{Position, wall_time_ms};
use drey_machine::entry::{Stamp, stamp_of};
use drey_types::name::BucketName;
use drey_types::operation::bucket_state::BucketState;
use drey_types::operation::{ReadOp, Reply};
use drey_types::store::{Store, StoreError};
use drey_types::{GroupId, LogIndex, NodeId, Ticket, Version};
use thiserror::Error;

use super::names::{Content, ObjectName, SegmentName};
use super::{GroupFolder, ObjectError, segment};
use crate::storage_jobs::job::{StorageDone, StorageJob};
use crate::storage_jobs::{Origin, SnapshotMeta, StorageWorker, version_in_first_chunk};

/// Where a replay stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Until {
    /// After the last object.
    End,
    /// After the last entry up to this wall time, in the first segment that ends later.
    TimeMs(u64),
    /// Before the first entry with a later time of the group's clock.
    ClockMs(u64),
    /// After this entry.
    Index(LogIndex),
    /// After the write that gives a bucket this version, even within an entry.
    Version(BucketName, Version),
}

/// Why a replay has failed.
#[derive(Debug, Error)]
pub enum ReplayError {
    /// An object cannot be used.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// The scratch store has failed, or cannot apply an entry.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A group's state on its way through the past.
pub struct Replay<S: Store> {
    worker: StorageWorker<S>,
    group: GroupId,
    until: Until,
    has_base: bool,
}

/// Returns whether a base has no later version of a bucket, given its first part.
pub fn is_base_before(first_part: Bytes, bucket: &BucketName, version: Version) -> bool {
    version_in_first_chunk(first_part, bucket).is_ok_and(|found| found <= version)
}

impl<S: Store> Replay<S> {
    /// Begins with an empty store.
    pub fn new(store: S, folder: GroupFolder, until: Until) -> Result<Replay<S>, StoreError> {
        let mut machine = Machine::load(&store, folder.group, folder.groups)?;
        if let Until::Version(bucket, version) = &until {
            machine.halt = Some((bucket.clone(), *version));
        }
        let worker = StorageWorker::new(store, [machine], 0).with_changes_bytes_max(0);
        Ok(Replay { worker, group: folder.group, until, has_base: false })
    }

    /// Returns the state so far.
    pub fn machine(&self) -> &Machine {
        self.worker.group(self.group).expect("the worker has its one group")
    }

    /// Returns the store.
    pub fn store(&self) -> &S {
        self.worker.store()
    }

    /// Returns the position of the state.
    pub fn position(&self) -> Position {
        self.machine().position()
    }

    /// Applies the next object. Breaks if no further one is needed.
    pub fn add(&mut self, name: &str, content: Bytes) -> Result<ControlFlow<()>, ReplayError> {
        let damaged = |why: String| ObjectError::Damaged { name: name.to_owned(), why };
        let has_arrived = match ObjectName::parse(name).map(|name| name.content) {
            Some(Content::BasePart { base, part, is_last }) if !self.has_base => {
                self.stage(base.position, part, content, is_last)?.map_err(damaged)?;
                self.has_base && self.has_arrived()
            }
            Some(Content::Segment(segment)) if self.has_base => {
                let entries = segment::decode(segment, content).map_err(|error| damaged(error.to_string()))?;
                if !continues(segment, &entries, self.position()) {
                    return Err(damaged("it does not continue the objects before it".to_owned()).into());
                }
                self.apply(entries)?
            }
            _ => return Err(damaged("it is out of place".to_owned()).into()),
        };
        Ok(if has_arrived { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    /// The inner error says why the part is refused.
    fn stage(
        &mut self,
        at: Position,
        chunk: u64,
        data: Bytes,
        is_last: bool,
    ) -> Result<Result<(), String>, StoreError> {
        let (group, meta) = (self.group, SnapshotMeta { index: at.index, term: at.term, configuration: Bytes::new() });
        let origin = Origin { from: NodeId(0), transfer: 0, meta: meta.clone() };
        if let StorageDone::SnapshotStaged { refused: Some(why), .. } =
            self.perform(StorageJob::SnapshotStage { group, origin, chunk, data })?
        {
            return Ok(Err(why));
        }
        if is_last {
            self.perform(StorageJob::SnapshotInstall { group, meta })?;
            self.has_base = true;
        }
        Ok(Ok(()))
    }

    /// Returns whether the replay has arrived.
    fn apply(&mut self, mut entries: Vec<Committed>) -> Result<bool, StoreError> {
        let applied = self.machine().applied();
        entries.retain(|entry| entry.index > applied);
        let stamps = entries.iter().enumerate().filter_map(|(at, entry)| Some((at, stamp_of(&entry.commands)?)));
        let first_of_last = |is_later: &dyn Fn(Stamp) -> bool| {
            stamps.rev().take_while(|(_, stamp)| is_later(*stamp)).last().map(|(at, _)| at)
        };
        let end = match self.until {
            Until::TimeMs(time_ms) => first_of_last(&|stamp| wall_time_ms(stamp) > time_ms),
            Until::ClockMs(clock_ms) => first_of_last(&|stamp| stamp.clock_ms > clock_ms),
            Until::Index(index) => entries.iter().position(|entry| entry.index > index),
            Until::End | Until::Version(..) => None,
        };
        entries.truncate(end.unwrap_or(entries.len()));
        self.perform(StorageJob::Apply { group: self.group, entries })?;
        Ok(end.is_some() || self.has_arrived())
    }

    fn has_arrived(&self) -> bool {
        self.machine().has_halted() || self.until == Until::Index(self.machine().applied())
    }

    fn perform(&mut self, job: StorageJob) -> Result<StorageDone, StoreError> {
        match self.worker.perform(job) {
            StorageDone::Failed(error) => Err(error),
            done => Ok(done),
        }
    }

    /// Adds a bucket of the state to an archive, and passes on its bytes. Breaks if `write` does. The restored keys
    /// will get higher versions than `seen`. `time_ms` is the time of the state.
    pub fn export(
        &mut self,
        name: &BucketName,
        seen: Version,
        time_ms: u64,
        archive: &mut Writer,
        write: &mut dyn FnMut(Bytes) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, StoreError> {
        let state = self.state_of(name)?;
        if let Some(omission) = state.omission().filter(|omission| omission.is_whole) {
            return Ok(write(archive.omission(&omission)));
        }
        // The times to live are those at the last entry, whose clock may have been ahead.
        let read_ms = self.position().time_ms.min(time_ms);
        let mut flow = write(archive.begin_bucket(&state, self.machine().version_of(name).max(seen)));
        let mut next = Some(ReadOp::Export { bucket: name.clone() });
        while let Some(read) = next.take().filter(|_| flow.is_continue()) {
            if let Reply::Page(page) = self.read(read)? {
                flow = write(archive.page(read_ms, &page.entries));
                next = page.next.map(|view| ReadOp::ScanNext { view });
            }
        }
        if flow.is_break() {
            return Ok(flow);
        }
        let functions = match self.read(ReadOp::Functions { bucket: name.clone() })? {
            Reply::Entry(Some(functions)) => Some(functions.value),
            _ => None,
        };
        Ok(write(archive.finish_bucket(&state, functions.as_deref())))
    }

    /// Describes a bucket of the state.
    pub fn state_of(&mut self, name: &BucketName) -> Result<BucketState, StoreError> {
        match self.read(ReadOp::States { bucket: name.clone(), is_of_group: false })? {
            Reply::States(mut states) if states.len() == 1 => Ok(states.remove(0)),
            _ => Err(StoreError::Failed(format!("there is no bucket {name}"))),
        }
    }

    pub fn read(&mut self, read: ReadOp) -> Result<Reply, StoreError> {
        // A read counts times to live from the state's own time at least. With no later one, it waits for no expiry.
        let (reads, clock_ms) = (vec![(Ticket(0), read)], 0);
        match self.perform(StorageJob::Read { group: self.group, reads, now_ms: 0, clock_ms })? {
            StorageDone::Read { mut results, .. } if results.len() == 1 => {
                results.remove(0).1.map_err(|error| StoreError::Failed(error.to_string()))
            }
            _ => unreachable!("a read of a view has one result"),
        }
    }
}

/// Returns whether a segment has the entry at a position, or begins right after it.
fn continues(segment: SegmentName, entries: &[Committed], at: Position) -> bool {
    let known = entries.iter().map(|entry| (entry.index, entry.term));
    known.chain([(segment.after.index, segment.after.term)]).any(|entry| entry == (at.index, at.term))
}
