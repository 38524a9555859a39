//! A workload that appends to a shared journal. Each client appends its own entries to one value,
//! and sometimes reads it. No entry is appended twice, so the value itself shows what was appended,
//! and in which order ([`crate::checkers::journals`]).

use bytes::Bytes;
use drey_core::GroupId;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, Command, Entry, OpResult, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::{Violation, journals};
use crate::plan::Plan;
use crate::rng::Rng;

/// The most entries. Each append writes the whole value again.
const ENTRIES_MAX: u32 = 600;

/// The result of a call. Reports of failures contain the `Debug` output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The entry was appended.
    Done,
    /// The entry was not appended, and never will be.
    Nothing,
    /// The outcome is unknown.
    Unknown,
    /// A read returned these entries.
    Read(Vec<u32>),
}

/// An append or a read. Reports of failures contain the `Debug` output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The entry; 0 for a read.
    pub entry: u32,
    /// The position of the call in the sequence of all calls and returns.
    pub called: u64,
    /// The position of the return.
    pub returned: u64,
    /// The result.
    pub appended: Appended,
}

/// The workload.
pub struct Journal {
    rng: Rng,
    bucket: BucketName,
    key: Key,
    group: GroupId,
    /// What each client waits for: an entry, or 0 for a read, and the position of the call.
    waiting: Vec<Option<(u32, u64)>>,
    entries: u32,
    /// All appends and reads.
    pub events: Vec<Event>,
    /// The final content.
    pub last: Option<Vec<u32>>,
}

impl Journal {
    /// Creates the workload.
    pub fn new(plan: &Plan, buckets: &[BucketName]) -> Journal {
        let mut rng = Rng::stream(plan.seed, "journal", 0);
        let bucket = rng.pick(buckets).clone();
        Journal {
            group: group_of(&bucket, plan.groups),
            bucket,
            key: Key::new("journal").expect("a good key"),
            waiting: vec![None; plan.workloads.journals],
            entries: 0,
            events: Vec::new(),
            last: None,
            rng,
        }
    }

    fn get(&self) -> Operation {
        let (bucket, key) = (self.bucket.clone(), self.key.clone());
        Operation::Read(self.group, ReadMode::Linearizable, ReadOp::get(bucket, key))
    }

    /// Appends an entry, in a batch or in a transaction.
    fn append(&mut self, entry: u32) -> Operation {
        let key = self.key.clone();
        let append = BatchOp::Append { key: key.clone(), value: Bytes::copy_from_slice(&entry.to_le_bytes()) };
        let write = match self.rng.chance(700) {
            true => Write::Batch { ops: vec![append] },
            false => Write::Txn { compare: Vec::new(), success: vec![append], failure: Vec::new() },
        };
        Operation::Write(Command { bucket: self.bucket.clone(), id: None, write })
    }
}

impl Workload for Journal {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        if self.entries >= ENTRIES_MAX || self.rng.chance(300) {
            self.waiting[client] = Some((0, context.event));
            return Some(Request::any(self.get()));
        }
        self.entries += 1;
        let entry = self.entries;
        self.waiting[client] = Some((entry, context.event));
        Some(Request::any(self.append(entry)))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let answer = answer.before_buckets();
        let Some((entry, called)) = self.waiting[client].take() else {
            return Err(unexpected_reply("nothing", answer));
        };
        let appended = match (entry, answer) {
            (0, Answer::Refused | Answer::Unknown) => return Ok(()),
            (_, Answer::Refused) => Appended::Nothing,
            (_, Answer::Unknown) => Appended::Unknown,
            (0, Answer::Reply(Reply::Entry(found))) => match entries_of(found.as_ref()) {
                Some(entries) => Appended::Read(entries),
                None => return Err(unexpected_reply("a read of the journal", answer)),
            },
            (1.., Answer::Reply(Reply::Batch { results, .. } | Reply::Txn { succeeded: true, results, .. }))
                if matches!(results[..], [OpResult { affected: 1, entry: None, .. }]) =>
            {
                Appended::Done
            }
            _ => return Err(unexpected_reply("an entry of the journal", answer)),
        };
        self.events.push(Event { entry, called, returned: context.event, appended });
        Ok(())
    }

    fn final_reads(&self) -> usize {
        1
    }

    fn final_read(&self, _: usize) -> Operation {
        self.get()
    }

    fn final_read_answered(&mut self, _: usize, reply: &Reply) -> Result<(), Violation> {
        let entries = match reply {
            Reply::Entry(entry) => entries_of(entry.as_ref()),
            _ => None,
        };
        self.last = Some(entries.ok_or_else(|| unexpected_reply("a last look", Answer::Reply(reply)))?);
        Ok(())
    }

    fn check(&self) -> Result<(), Violation> {
        self.last.as_ref().map_or(Ok(()), |last| journals::check(&self.events, last))
    }
}

/// Returns the entries. `None`: the value is not a journal.
fn entries_of(entry: Option<&Entry>) -> Option<Vec<u32>> {
    let bytes = entry.map_or(&[][..], |entry| &entry.value);
    let (entries, rest) = bytes.as_chunks();
    rest.is_empty().then(|| entries.iter().map(|entry| u32::from_le_bytes(*entry)).collect())
}
