//! The messages that an executor gets from other threads.

use std::sync::Arc;

use drey_core::config::LiveSettings;
use drey_core::copies::SpoolDone;
use drey_core::disk_space::IndexMemory;
use drey_core::executor::{FinishedRound, Task};
use drey_core::operation::Operation;
use drey_core::system::Members;
use drey_core::wire::{Envelope, Notice};
use drey_core::{DiskSpace, NodeId, Shard};

use super::replies::ReplyBatch;
use super::storage_jobs::Stored;
use super::waiting::Caller;
use crate::extension::questions;
use crate::net::listener::Connection;

/// The capacity of an executor's mailbox. When it is full, requests are refused; completed jobs and
/// messages of peers wait.
pub(crate) const MAIL_MAX: usize = 16_384;

pub(crate) type Visit = Box<dyn FnOnce(&mut Shard) + Send>;

/// A message to an executor.
pub(crate) enum Mail {
    /// A new connection.
    Connection(Connection),
    /// A request from another executor or another runtime, with its time limit in milliseconds.
    Call(Operation, u64, Caller),
    /// Replies from another shard for callers on this executor.
    Replies(ReplyBatch),
    /// Messages from a peer for replicas of this shard, which another shard received.
    Peer(NodeId, Vec<Envelope>),
    /// The same for notices.
    Notices(NodeId, Vec<Notice>),
    /// A task, like a [`Mail::Call`].
    Task(Task, u64, Caller),
    /// The result of a round of tasks.
    Round(Box<FinishedRound>),
    /// A question to the other members.
    Ask(questions::Request),
    /// A function that the shard runs after its next turn.
    Visit(Visit),
    /// The current members, from the shard of the system group.
    Members(Arc<Members>),
    /// A result of the storage thread or of the pool.
    Stored(Stored),
    /// The result of a job of the spool.
    Spool(SpoolDone),
    /// The free space on the disks, and the memory of the store's indexes.
    Space(DiskSpace, IndexMemory),
    /// Settings that the operator has changed.
    Settings(LiveSettings),
    /// The request to stop.
    Stop,
}
