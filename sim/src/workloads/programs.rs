//! The tasks of the workloads on collections, queues and witnesses: how they travel to a node, and how
//! they end there.

use bytes::{Buf, Bytes};
use drey_core::Error;
use drey_core::error::failure::Failure;
use drey_core::executor::overlay::Unread;
use drey_core::executor::{Outcome, Overlay, Task, Waiter};
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Command, Operation, Owner, Reply, Write, WriteId};
use drey_core::system::Identity;

use super::Answer;
use super::collections::operations;

/// A put of this key with [`WriteId::AUTOMATIC`] stands for a task.
const TASK_KEY: &[u8] = b"task";
/// The beginning of the reply to a task that has found a difference.
const DIFFERS: &[u8] = b"differs: ";
const OWNERS: u64 = 3;

/// What a task does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    /// Changes collections. The number is the seed of its choices.
    Change,
    /// Like `Change`, but some changes meet a limit halfway, and are taken back.
    Refuse,
    /// Adds the number to a queue.
    Push,
    /// Takes an element, or waits. The number is the place of the waiter.
    Pop,
    /// Reads a key, and may note what it saw. The number is the seed of its choices.
    Witness,
    /// Lets a field expire after this number of milliseconds.
    ExpireField,
    /// A step of an import. The number has its token and its offset.
    Replicate,
    /// Like `Push`, as operations.
    PushOperation,
    /// Takes an element as an operation, which never waits. The parity of the number chooses the list.
    PopOperation,
    /// Runs the operations that follow the number.
    Operations,
    /// Takes an element whose pop will go back.
    PopUndelivered,
    /// Puts the pop back whose description follows the number.
    PutBack,
}

const VERBS: [Verb; 12] = [
    Verb::Change,
    Verb::Refuse,
    Verb::Push,
    Verb::Pop,
    Verb::Witness,
    Verb::ExpireField,
    Verb::Replicate,
    Verb::PushOperation,
    Verb::PopOperation,
    Verb::Operations,
    Verb::PopUndelivered,
    Verb::PutBack,
];

/// The program of a task.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Program {
    pub verb: Verb,
    pub number: u64,
}

/// Why a task has not reached its end.
pub(crate) enum Stop {
    Unread,
    Failed(Failure),
    Differs(String),
    /// It ends like a script that is stopped.
    AtLimit,
}

impl From<Unread> for Stop {
    fn from(_: Unread) -> Stop {
        Stop::Unread
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Failed(error.into())
    }
}

impl Program {
    /// Its first byte is never 0, unlike that of a counter's program.
    pub(crate) fn request(self, bucket: BucketName) -> Operation {
        self.request_with(bucket, &[])
    }

    /// Like [`Program::request`], with further bytes behind the number.
    pub(crate) fn request_with(self, bucket: BucketName, rest: &[u8]) -> Operation {
        let value = [&[self.verb as u8 + 1], self.number.to_be_bytes().as_slice(), rest].concat().into();
        let write = Write::Put { key: key(TASK_KEY), value, ttl_ms: None, condition: None, return_previous: false };
        Operation::Write(Command { bucket, id: Some(WriteId::AUTOMATIC), write })
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Program> {
        let verb = *VERBS.get(usize::from(bytes.try_get_u8().ok()?.checked_sub(1)?))?;
        Some(Program { verb, number: bytes.try_get_u64().ok()? })
    }
}

/// Returns the request for a task that consists of encoded operations.
pub(crate) fn request_of_operations(bucket: BucketName, operations: &[u8]) -> Operation {
    Program { verb: Verb::Operations, number: 0 }.request_with(bucket, operations)
}

pub(crate) fn key(name: impl Into<Bytes>) -> Key {
    Key::new(name.into()).expect("a good key")
}

/// Returns the task that an operation stands for.
pub(crate) fn task_of(operation: &Operation) -> Option<(Program, Task)> {
    let Operation::Write(Command { bucket, id: Some(WriteId::AUTOMATIC), write: Write::Put { key, value, .. } }) =
        operation
    else {
        return None;
    };
    let program = Program::decode(value).filter(|_| key.as_bytes() == TASK_KEY)?;
    let mut task = Task::new(bucket.clone(), owner(program.number % OWNERS), value.clone());
    task.waiter = (program.verb == Verb::Pop).then_some(Waiter { since_us: program.number, number: 0 });
    task.program = match program.verb {
        Verb::PushOperation => operations::push(program.number),
        Verb::PopOperation => operations::pop(program.number as usize % 2),
        Verb::Operations => value.slice(1 + size_of::<u64>()..),
        _ => return Some((program, task)),
    };
    task.has_operations = true;
    Some((program, task))
}

/// Returns one of endless owners. The first is anonymous.
pub(crate) fn owner(number: u64) -> Owner {
    let identity = Identity {
        name: String::new(),
        token: None,
        is_admin: false,
        grants: Vec::new(),
        created_ms: number,
        expires_ms: None,
    };
    if number == 0 { Owner::ANONYMOUS } else { Owner::of(&identity) }
}

/// Returns the outcome of a task.
pub(crate) fn outcome(result: Result<Bytes, Stop>, view: &mut Overlay) -> Outcome {
    match result {
        Ok(reply) => Outcome::Replied(reply),
        Err(Stop::Differs(seen)) => Outcome::Replied([DIFFERS, seen.as_bytes()].concat().into()),
        Err(Stop::AtLimit) => Outcome::Stopped(Bytes::new()),
        Err(Stop::Failed(Failure::Refused(error))) => Outcome::Failed(error),
        Err(Stop::Failed(Failure::Store(error))) => outcome(Err(view.fail(error).into()), view),
        // The round knows why a read has failed.
        Err(Stop::Unread) => Outcome::Replied(Bytes::new()),
    }
}

/// Returns the difference that a task has found.
pub(crate) fn difference(answer: Answer<'_>) -> Option<String> {
    let Answer::Reply(Reply::Task(reply)) = answer else { return None };
    reply.strip_prefix(DIFFERS).map(|seen| String::from_utf8_lossy(seen).into_owned())
}

/// Treats as refusals the errors that the plan of a seed can cause: its members can be older or
/// embedded, and its segments tiny.
pub(crate) fn within_plan(answer: Answer<'_>) -> Answer<'_> {
    match answer.before_buckets() {
        Answer::Error(Error::InvalidArgument(why))
            if ["upgraded", "log segment", "needs a leader that runs scripts"]
                .iter()
                .any(|text| why.contains(text)) =>
        {
            Answer::Refused
        }
        answer => answer,
    }
}
