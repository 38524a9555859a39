//! A round of simple operations that is logged without having run, and its replies.

use bytes::Bytes;

use crate::codec::codec;
use crate::collection::operation;
use crate::collection::operation::Operation;
use crate::error::Error;
use crate::operation::WriteId;

/// A round takes further tasks while any of them would fit into these limits.
pub const ITEMS_MAX: usize = 2 * operation::ITEMS_MAX;

pub const PROGRAM_BYTES_MAX: usize = 2 * operation::PROGRAM_BYTES_MAX;

/// The write of a round whose tasks have only operations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LoggedRound {
    /// Whether a full bucket or disk must refuse it.
    pub adds_data: bool,
    /// The number of its keys and arguments.
    pub items: usize,
    pub program_bytes: usize,
    pub tasks: Vec<LoggedTask>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LoggedTask {
    pub id: Option<WriteId>,
    pub program: Bytes,
}

/// The content of the reply to a [`LoggedRound`].
pub struct LoggedReplies {
    pub has_effects: bool,
    /// The reply to each task.
    pub replies: Vec<Bytes>,
}

codec! { struct LoggedRound { adds_data, items, program_bytes, tasks } }

codec! { struct LoggedTask { id, program } }

codec! { struct LoggedReplies { has_effects, replies } }

impl LoggedRound {
    pub fn has_room(&self) -> bool {
        self.items + operation::ITEMS_MAX <= ITEMS_MAX
            && self.program_bytes + operation::PROGRAM_BYTES_MAX <= PROGRAM_BYTES_MAX
    }

    pub fn push(&mut self, id: Option<WriteId>, program: Bytes) {
        for operation in Operation::all_of(&program) {
            self.adds_data |= !operation.verb.is_pop();
            self.items += operation.items;
        }
        self.program_bytes += program.len();
        self.tasks.push(LoggedTask { id, program });
    }

    /// Returns the operations of all its tasks.
    pub fn operations(&self) -> impl Iterator<Item = Operation<'_>> {
        self.tasks.iter().flat_map(|task| Operation::all_of(&task.program))
    }

    /// Returns the id and the program of each task.
    pub fn tasks(&self) -> impl Iterator<Item = (Option<WriteId>, &Bytes)> {
        self.tasks.iter().map(|task| (task.id, &task.program))
    }

    /// The applier checks the number of items, while it reads them.
    pub fn validate(&self) -> Result<(), Error> {
        let bytes: usize = self.tasks.iter().map(|task| task.program.len()).sum();
        let is_valid = self.items.max(self.tasks.len()) <= ITEMS_MAX && bytes <= PROGRAM_BYTES_MAX;
        if is_valid { Ok(()) } else { Err(too_large()) }
    }
}

pub fn too_large() -> Error {
    Error::invalid("the operations are too large for a logged round")
}
