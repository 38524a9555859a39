//! The messages between the node that has received a task and the node that runs it.
//!
//! ```text
//! origin u64 | attempt u64 | kind u8 | by kind
//! 0  a task: write id 3 x u64 | deadline in ms u64 | owner u64 | name length u8 | bucket | program
//! 1  its reply: any bytes
//! 2  its error: as `machine::reply` has it
//! 3  it cannot run there: nothing
//! 4  the task of a waiter: since us u64 | number u64 | as 0
//! 5  a task with operations, since format 18: as 0
//! 6  the client of a task has left, since format 19: name length u8 | bucket
//! ```

use bytes::{BufMut, Bytes};
use drey_types::codec::{Codec, codec};
use drey_types::codec::{Cursor, DecodeError};
use drey_types::encoding::fields::take_bucket;
use drey_types::encoding::fields::{put_id, take_id};
use drey_types::encoding::reply;
use drey_types::limits::{TASK_BYTES_MAX, TASK_REPLY_BYTES_MAX};
use drey_types::name::BucketName;
use drey_types::operation::{Owner, WriteId};
use drey_types::{GroupId, NodeId};

use super::{Outcome, Task, Waiter};

const TASK: u8 = 0;
const REPLY: u8 = 1;
const ERROR: u8 = 2;
const UNSUPPORTED: u8 = 3;
const TASK_OF_WAITER: u8 = 4;
const TASK_WITH_OPERATIONS: u8 = 5;
const WITHDRAWAL: u8 = 6;

/// A task on its way to the leader, or its outcome on the way back.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    pub group: GroupId,
    /// The node that has received the task.
    pub origin: NodeId,
    /// That node's number for this attempt.
    pub attempt: u64,
    pub content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Content {
    Task {
        task: Task,
        id: WriteId,
        deadline_in_ms: u64,
    },
    Outcome(Outcome),
    /// Asks the executor of this bucket to refuse the task, if that still waits.
    Withdrawal(BucketName),
}

codec! { struct Waiter { since_us, number } }

impl Message {
    /// Returns the group whose shard must get the message.
    pub fn group(&self) -> GroupId {
        self.group
    }

    pub fn reply_bytes(&self) -> usize {
        match &self.content {
            Content::Outcome(Outcome::Replied(reply) | Outcome::Stopped(reply)) => reply.len(),
            _ => 0,
        }
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.origin.0);
        out.put_u64_le(self.attempt);
        match &self.content {
            Content::Task { task, id, deadline_in_ms } => {
                out.put_u8(match task.waiter {
                    Some(_) => TASK_OF_WAITER,
                    None if task.has_operations => TASK_WITH_OPERATIONS,
                    None => TASK,
                });
                task.waiter.iter().for_each(|waiter| waiter.put(out));
                put_id(*id, out);
                out.put_u64_le(*deadline_in_ms);
                out.put_u64_le(task.owner.0);
                out.put_u8(task.bucket.as_bytes().len() as u8);
                out.put_slice(task.bucket.as_bytes());
                out.put_slice(&task.program);
            }
            Content::Outcome(Outcome::Replied(reply) | Outcome::Stopped(reply)) => {
                out.put_u8(REPLY);
                out.put_slice(reply);
            }
            Content::Outcome(Outcome::Failed(error)) => {
                out.put_u8(ERROR);
                reply::encode(&Err(error.clone()), out);
            }
            Content::Outcome(Outcome::Unsupported) => out.put_u8(UNSUPPORTED),
            Content::Withdrawal(bucket) => {
                out.put_u8(WITHDRAWAL);
                out.put_u8(bucket.as_bytes().len() as u8);
                out.put_slice(bucket.as_bytes());
            }
        }
    }

    pub fn decode(group: GroupId, bytes: Bytes) -> Result<Message, DecodeError> {
        let mut input = Cursor::new(bytes);
        let (origin, attempt) = (NodeId(input.u64()?), input.u64()?);
        let content = match input.u8()? {
            kind @ (TASK | TASK_OF_WAITER | TASK_WITH_OPERATIONS) => {
                let waiter = (kind == TASK_OF_WAITER).then(|| Waiter::take(&mut input, 0)).transpose()?;
                let (id, deadline_in_ms, owner) = (take_id(&mut input)?, input.u64()?, Owner(input.u64()?));
                let task = Task {
                    extra_ms: 0,
                    settle_ms: 0,
                    client: 0,
                    has_operations: kind == TASK_WITH_OPERATIONS,
                    // The bucket's executor keeps the name of its first task for longer than that task.
                    bucket: take_bucket(&mut input)?.unshared(),
                    owner,
                    program: bounded_rest(input, TASK_BYTES_MAX)?,
                    waiter,
                };
                Content::Task { task, id, deadline_in_ms }
            }
            REPLY => Content::Outcome(Outcome::Replied(bounded_rest(input, TASK_REPLY_BYTES_MAX)?)),
            ERROR => {
                let error = reply::decode(input.into_rest())?.err();
                Content::Outcome(Outcome::Failed(error.ok_or(DecodeError::Malformed("an error that is none"))?))
            }
            UNSUPPORTED => input.finish().map(|()| Content::Outcome(Outcome::Unsupported))?,
            WITHDRAWAL => {
                let bucket = take_bucket(&mut input)?;
                input.finish().map(|()| Content::Withdrawal(bucket))?
            }
            _ => return Err(DecodeError::Malformed("unknown kind of message about a task")),
        };
        Ok(Message { group, origin, attempt, content })
    }
}

fn bounded_rest(input: Cursor, bytes_max: usize) -> Result<Bytes, DecodeError> {
    Some(input.into_rest())
        .filter(|rest| rest.len() <= bytes_max)
        .ok_or(DecodeError::Malformed("a task that is too large"))
}
