//! The messages between nodes that are no envelopes. In a frame, a notice has the header
//! of an envelope.
//!
//! ```text
//! 32  about a task: see `executor::message`
//! 33  a question: number u64 | any bytes
//! 34  an answer: the same
//! 36  the progress of backups: see `shipping::progress`. 35 and 38 are fragments
//! 37  about copies, since format 18: see `copies`
//! ```

use bytes::{BufMut, Bytes};
use drey_machine::executor::Message;
use drey_types::GroupId;
use drey_types::codec::{Codec, Cursor, DecodeError};
use drey_types::placement::SYSTEM_GROUP;

use crate::copies::CopyMessage;

const TASK: u8 = 32;
const QUESTION: u8 = 33;
const ANSWER: u8 = 34;
const SHIPPED: u8 = 36;
pub(super) const COPY: u8 = 37;

/// A message between nodes that is no envelope.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Notice {
    /// For [`Inbox::task_message`](crate::Inbox::task_message).
    Task(Message),
    /// A question to the program around the peer's shards, with a number that the answer repeats.
    Question(u64, Bytes),
    /// The answer.
    Answer(u64, Bytes),
    /// How far the sender has shipped the groups that it leads.
    Shipped(Bytes),
    /// For [`Inbox::notice`](crate::Inbox::notice).
    Copy(CopyMessage),
}

impl Notice {
    /// Returns the group whose shard must get the notice.
    pub fn group(&self) -> GroupId {
        self.group_and_kind().0
    }

    pub(super) fn has_kind(kind: u8) -> bool {
        matches!(kind, TASK..=ANSWER | SHIPPED | COPY)
    }

    pub(super) fn group_and_kind(&self) -> (GroupId, u8) {
        match self {
            Notice::Task(message) => (message.group(), TASK),
            Notice::Question(..) => (SYSTEM_GROUP, QUESTION),
            Notice::Answer(..) => (SYSTEM_GROUP, ANSWER),
            Notice::Shipped(_) => (SYSTEM_GROUP, SHIPPED),
            Notice::Copy(message) => (message.group, COPY),
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Notice::Task(message) => message.encode(out),
            Notice::Shipped(bytes) => out.put_slice(bytes),
            Notice::Copy(message) => message.body.put(out),
            Notice::Question(number, bytes) | Notice::Answer(number, bytes) => {
                out.put_u64_le(*number);
                out.put_slice(bytes);
            }
        }
    }

    pub(super) fn decode(group: GroupId, kind: u8, bytes: Bytes) -> Result<Notice, DecodeError> {
        if kind == TASK {
            return Message::decode(group, bytes).map(Notice::Task);
        }
        if kind == COPY {
            return CopyMessage::decode(group, bytes).map(Notice::Copy);
        }
        if kind == SHIPPED {
            return Ok(Notice::Shipped(bytes));
        }
        let mut input = Cursor::new(bytes);
        let notice = if kind == QUESTION { Notice::Question } else { Notice::Answer };
        Ok(notice(input.u64()?, input.into_rest()))
    }
}
