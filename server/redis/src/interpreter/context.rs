//! Runs single commands for a program or a script, with the permissions of its client.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::{Overlay, TaskView};
use drey_core::limits::KEY_BYTES_MAX;
use drey_core::name::BucketName;
use drey_core::operation::Owner;
use drey_core::system::Permission;
use drey_core::system::access::BucketRights;
use drey_service::budgets::script_time::SCRIPT_TIME_DEFAULT;
use drey_service::programs::Denial;

use super::time_limit;
use crate::access;
use crate::commands::{Command, Invocation, Stop, key};
use crate::hub::Hub;
use crate::lookups;
use crate::refusal::Refusal;
use crate::value::{Published, Value};

/// The client of a program, and what its commands do apart from their view.
pub(crate) struct Context {
    /// The subscribers that a script's `PUBLISH` counts.
    pub hub: Option<Hub>,
    pub owner: Owner,
    pub bucket: BucketName,
    pub script_time_limit: Duration,
    pub published: Published,
    /// The operator's limit for the writes of a command, a script or a transaction.
    pub(super) write_bytes_max: Option<usize>,
    /// What the earlier commands of a pipeline have written.
    pub(super) earlier_bytes: usize,
    /// Whether the first write of the current transaction, script or command has taken something.
    pub(super) begins_by_taking: Option<bool>,
    pub(super) read_denial: Option<String>,
    pub(super) write_denial: Option<String>,
    pub(super) was_denied: bool,
    /// The rights of a restricted client, and what they have last denied to a script.
    pub(super) rights: Option<Arc<BucketRights>>,
    pub(super) denial: Option<Box<Denial>>,
    /// The keys that scripts have read, if their client caches the replies.
    pub(super) script_reads: Option<BTreeSet<Bytes>>,
}

/// The most keys that [`Context::script_reads`] names. Beyond that, it has the empty key, which stands for all.
const SCRIPT_READS_MAX: usize = 256;

impl Context {
    /// Notes the keys that a script is about to read.
    pub(super) fn note_script_reads(&mut self, command: &Command, arguments: &[Bytes]) {
        let Some(reads) = &mut self.script_reads else { return };
        for key in command.keys(arguments) {
            let is_named = reads.len() < SCRIPT_READS_MAX && key.len() <= KEY_BYTES_MAX;
            reads.insert(if is_named || reads.contains(key) { key.clone() } else { Bytes::new() });
        }
    }
}

/// Fails if a command, a transaction or a script holds too much. Together with the copies of an oversized request,
/// it may take a third of the node's memory.
pub(super) fn check_memory(bytes: usize, request_bytes: usize) -> Result<(), Refusal> {
    static BUDGET: LazyLock<u64> = LazyLock::new(drey_node::memory_budget);
    let with_request_max = (*BUDGET / 3).max(64 << 20);
    let bytes_max = (*BUDGET / 12).clamp(256 << 20, 1 << 30).min(with_request_max.saturating_sub(request_bytes as u64));
    if bytes as u64 <= bytes_max {
        return Ok(());
    }
    Err(Refusal::limit(format_args!(
        "the request needs too much memory: the maximum is {} MiB, with all that it reads and writes (see --memory)",
        bytes_max >> 20
    )))
}

impl Default for Context {
    fn default() -> Context {
        Context {
            hub: None,
            owner: Owner::ANONYMOUS,
            bucket: BucketName::DEFAULT,
            script_time_limit: SCRIPT_TIME_DEFAULT,
            published: Published::default(),
            write_bytes_max: None,
            earlier_bytes: 0,
            begins_by_taking: None,
            read_denial: None,
            write_denial: None,
            was_denied: false,
            rights: None,
            script_reads: None,
            denial: None,
        }
    }
}

/// Returns whether a command belongs to the bookkeeping of Celery's workers. They note their jobs and queues on other
/// connections than those of their pops, and exit if that fails.
fn is_bookkeeping(command: &Command, arguments: &[Bytes]) -> bool {
    match command.name {
        "ZADD" => arguments[0].ends_with(b"unacked_index"),
        "SADD" => memchr::memmem::find(&arguments[0], b"_kombu.binding.").is_some(),
        "SET" => arguments[0].ends_with(b"unacked_mutex"),
        _ => false,
    }
}

/// Fails if the last command has used a key beyond the client's rights. No script can catch this error.
pub(super) fn check_trespass(view: &mut Overlay) -> Result<(), Refusal> {
    if view.take_trespass() {
        Err(Error::PermissionDenied("No permissions to access a key".into()).into())
    } else {
        Ok(())
    }
}

impl Context {
    /// Checks a command of a restricted client.
    pub(super) fn check(&self, command: &'static Command, arguments: &[Bytes]) -> Result<(), Box<Denial>> {
        self.rights.as_ref().map_or(Ok(()), |rights| access::check(rights, Invocation { command, arguments }))
    }

    pub(crate) fn require(&mut self, permission: Permission) -> Result<(), Refusal> {
        let denial = if permission == Permission::Read { &self.read_denial } else { &self.write_denial };
        self.was_denied |= denial.is_some();
        denial.clone().map_or(Ok(()), |denial| Err(Refusal::of_text(denial)))
    }

    /// Begins a command that lists keys, if the client may.
    pub(crate) fn begin_listing(&mut self, view: &Overlay) -> Result<(), Refusal> {
        view.begin_command(time_limit::check);
        self.require(Permission::Read)
    }

    /// Runs a command on keys, if the client may.
    pub(crate) fn run(&mut self, command: &Command, arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
        self.require(if command.is_write() { Permission::Write } else { Permission::Read })?;
        if command.is_write() {
            view.check_writable()?;
        }
        let writes = view.writes();
        view.begin_command(time_limit::check);
        let reply = command.run(arguments, view);
        if view.writes() != writes {
            self.begins_by_taking.get_or_insert_with(|| command.takes() || is_bookkeeping(command, arguments));
            check_memory(view.held_bytes(), 0)?;
            if let Some(max) = self.write_bytes_max.filter(|max| view.pending_bytes() > self.earlier_bytes + max) {
                return Err(Refusal::limit(format_args!(
                    "the request writes more than {max} bytes: see --max-request-size and --memory"
                ))
                .into());
            }
        }
        if !command.is_write()
            && reply.is_ok()
            && let Some(Ok(key)) = command.keys(arguments).next().map(key)
        {
            lookups::count(1, view.outline(&key)?.is_some().into());
        }
        reply.map_err(|stop| if let Stop::Store(error) = stop { view.fail(error).into() } else { stop })
    }
}
