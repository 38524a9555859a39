//! Counts the operations inside requests, and the kinds of replies. The lists come from core, so that
//! a new kind is reported as missing until a workload has it.

use std::collections::BTreeMap;

use drey_core::Error;
use drey_core::codec::Variants;
use drey_core::collection::Kind;
use drey_core::machine::apply::Committed;
use drey_core::machine::entry::EntryCommands;
use drey_core::operation::keyspace::{EventsEnd, ImportStep, KeyspaceRead, KeyspaceWrite, Outcome, Refusal, SortField};
use drey_core::operation::{
    BatchOp, Branch, ChangeKind, Comparison, Condition, Moment, Operand, ReadOp, Relation, Reply, Transaction,
    TransactionOp, TransactionResult, Write,
};
use drey_core::system::SystemWrite;

use super::coverage::Counted;

/// A type whose variants are counted.
trait Category {
    const NAME: &'static str;
    const KINDS: &'static [&'static str];

    fn kind(&self) -> &'static str;
}

/// Names the categories. Core lists the variants of the types that can grow, and matches those of the others.
macro_rules! categories {
    ($($open:ident = $open_name:literal,)* ; $($closed:ident = $closed_name:literal { $($variant:ident),* },)*) => {
        $(impl Category for $open {
            const NAME: &'static str = $open_name;
            const KINDS: &'static [&'static str] = <$open as Variants>::NAMES;

            fn kind(&self) -> &'static str {
                self.variant_name()
            }
        })*

        $(impl Category for $closed {
            const NAME: &'static str = $closed_name;
            const KINDS: &'static [&'static str] = &[$(stringify!($variant)),*];

            fn kind(&self) -> &'static str {
                match self { $($closed::$variant { .. } => stringify!($variant),)* }
            }
        })*

        const CATEGORIES: &[(&str, &[&str])] = &[$(($open::NAME, $open::KINDS),)* $(($closed::NAME, $closed::KINDS),)*];
    };
}

categories! {
    Write = "write",
    ReadOp = "read",
    Reply = "answer",
    KeyspaceWrite = "keyspace write",
    KeyspaceRead = "keyspace read",
    Outcome = "keyspace outcome",
    Refusal = "keyspace refusal",
    ImportStep = "import step",
    TransactionOp = "transaction step",
    TransactionResult = "transaction result",
    Comparison = "comparison",
    Condition = "condition",
    Relation = "relation",
    Operand = "operand",
    SortField = "sort field",
    Moment = "moment",
    EventsEnd = "events end",
    ChangeKind = "change",
    Kind = "loaded collection",
    ;
    BatchOp = "batch step" { Put, Delete, Get, Increment, Append, Replace, Expire, DeleteRange },
    SystemWrite = "system write" { Join, GiveVote, Move, Leave, Left, RaiseFormat, CreateIdentity, RevokeIdentity },
}

/// The counts, by category and kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Operations(BTreeMap<(&'static str, &'static str), u64>);

impl Operations {
    fn count<T: Category>(&mut self, value: &T) {
        *self.0.entry((T::NAME, value.kind())).or_default() += 1;
    }

    /// Counts the writes of an entry at the leader that applies it. Some are the node's own.
    pub(super) fn entry(&mut self, entry: &Committed) {
        if entry.wants_replies {
            let commands = EntryCommands::new(entry.commands.clone()).into_iter().flatten().flatten();
            commands.for_each(|command| self.write(&command.write));
        }
    }

    fn write(&mut self, write: &Write) {
        self.count(write);
        match write {
            Write::Batch { ops } => ops.iter().for_each(|op| self.count(op)),
            Write::Txn { compare, success, failure } => {
                compare.iter().for_each(|(_, condition)| self.count(condition));
                success.iter().chain(failure).for_each(|op| self.count(op));
            }
            Write::System(write) => self.count(write),
            Write::Compact { to } => self.count(to),
            Write::Transaction(transaction) => self.transaction(transaction),
            Write::Load { parts, .. } => {
                parts.decode().into_iter().flatten().for_each(|part| self.count(&part.summary.kind))
            }
            Write::Keyspace(write) => {
                self.count(write);
                match write {
                    KeyspaceWrite::Import { step, .. } => self.count(step),
                    KeyspaceWrite::Transaction { transaction, .. } => self.transaction(transaction),
                    _ => {}
                }
            }
            _ => {}
        }
    }

    pub(super) fn read(&mut self, read: &ReadOp) {
        self.count(read);
        match read {
            ReadOp::GetAt { at, .. } | ReadOp::ScanAt { at, .. } => self.count(at),
            ReadOp::Keyspace { read, .. } => self.count(&**read),
            _ => {}
        }
    }

    fn transaction(&mut self, transaction: &Transaction) {
        for comparison in &transaction.compare {
            self.count(comparison);
            if let Comparison::Range { relation, operand, .. } = comparison {
                self.count(relation);
                self.count(operand);
            }
        }
        for op in transaction.success.iter().chain(&transaction.failure) {
            self.count(op);
            match op {
                TransactionOp::Transaction(nested) => self.transaction(nested),
                TransactionOp::Query(query) => query.sort.iter().for_each(|field| self.count(field)),
                _ => {}
            }
        }
    }

    pub(super) fn answer(&mut self, answer: &Result<Reply, Error>) {
        let reply = match answer {
            Ok(reply) => reply,
            Err(error) => return Refusal::of(error).iter().for_each(|refusal| self.count(refusal)),
        };
        self.count(reply);
        match reply {
            Reply::Changes(found) => found.changes.iter().for_each(|change| self.count(&change.kind)),
            Reply::Transaction { branch, .. } => self.branch(branch),
            Reply::Keyspace { outcome, .. } => {
                self.count(outcome);
                match outcome {
                    Outcome::Branch(branch) => self.branch(branch),
                    Outcome::Events(events) => self.count(&events.end),
                    _ => {}
                }
            }
            _ => {}
        }
    }

    fn branch(&mut self, branch: &Branch) {
        branch.results.iter().for_each(|result| self.count(result));
    }

    pub(super) fn add(&mut self, other: &Operations) {
        other.0.iter().for_each(|(kind, count)| *self.0.entry(*kind).or_default() += count);
    }

    pub(super) fn categories(&self) -> impl Iterator<Item = Counted> {
        CATEGORIES.iter().map(|&(category, kinds)| {
            let counted = |&kind| (kind, self.0.get(&(category, kind)).copied().unwrap_or_default());
            (category, kinds.iter().map(counted).collect())
        })
    }
}
