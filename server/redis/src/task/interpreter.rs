//! Runs the commands of a program on the executor's view.

use std::mem;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use drey_core::Error;
use drey_core::executor::overlay::Writes;
use drey_core::executor::{Outcome, Overlay, Task};
use drey_core::limits::BATCH_BYTES_MAX;
use drey_core::name::{BucketName, Key};
use drey_core::operation::Owner;
use drey_core::system::Permission;
use drey_service::collections::Kind;
use prost::Message;

use super::program::{Line, Program, Reply, Report, Wait, Watch};
use crate::clients;
use crate::commands::{Action, Command, Stop, key};
use crate::refusal::Refusal;
use crate::script::{self, Sources};
use crate::value::{Protocol, Value};

/// The maximum size of the values in a view while commands run on it. It is more than one write may
/// have, because later commands may delete some.
const PENDING_BYTES_MAX: usize = 8 * BATCH_BYTES_MAX;
/// After this time, the rest of a pipeline waits for a later round.
const PIPELINE_MAX: Duration = Duration::from_millis(10);
/// After this time, no further command of a transaction begins, and it fails.
const TRANSACTION_MAX: Duration = Duration::from_secs(5);

/// The client of a program, and what its commands do apart from their view.
#[derive(Debug)]
pub(crate) struct Context {
    pub owner: Owner,
    pub bucket: BucketName,
    /// Pairs of channel and message.
    pub published: Vec<Bytes>,
    /// Whether the last script has exceeded a limit, or was killed.
    pub was_stopped: bool,
    read_denial: Option<String>,
    write_denial: Option<String>,
    was_denied: bool,
}

impl Default for Context {
    fn default() -> Context {
        let (owner, bucket) = (Owner::ANONYMOUS, BucketName::DEFAULT);
        let (published, was_stopped, read_denial, write_denial, was_denied) = Default::default();
        Context { owner, bucket, published, was_stopped, read_denial, write_denial, was_denied }
    }
}

impl Context {
    pub(crate) fn require(&mut self, permission: Permission) -> Result<(), Refusal> {
        let denial = if permission == Permission::Read { &self.read_denial } else { &self.write_denial };
        self.was_denied |= denial.is_some();
        denial.clone().map_or(Ok(()), |denial| Err(Refusal::of_text(denial)))
    }

    /// Runs a command on keys, if the client may.
    pub(crate) fn run(&mut self, command: &Command, arguments: &[Bytes], view: &mut Overlay) -> Result<Value, Stop> {
        self.require(if command.is_write() { Permission::Write } else { Permission::Read })?;
        let reply = command.run(arguments, view);
        if !command.is_write()
            && reply.is_ok()
            && let Some(Ok(key)) = command.keys(arguments).next().map(key)
        {
            clients::count_lookups(1, view.get(&key)?.is_some().into());
        }
        reply.map_err(|stop| if let Stop::Store(error) = stop { view.fail(error).into() } else { stop })
    }
}

pub(crate) fn interpret(task: &Task, view: &mut Overlay) -> Outcome {
    let Ok(mut program) = Program::decode(task.program.clone()) else { return Outcome::Unsupported };
    let Some(commands) = program.lines.iter().map(supported).collect::<Option<Vec<_>>>() else {
        return Outcome::Unsupported;
    };
    let scripts = commands.iter().zip(&program.lines).filter(|(command, line)| is_script(command, line));
    let Some(sources) = Sources::find(task.owner, scripts.map(|(_, line)| &line.arguments[0]), &program.sources) else {
        return Outcome::Replied(Report { lacks_source: true, ..Report::default() }.encode_to_vec().into());
    };
    let mut context = Context {
        owner: task.owner,
        bucket: task.bucket.clone(),
        read_denial: program.read_denial.take(),
        write_denial: program.write_denial.take(),
        ..Context::default()
    };
    match run(&program, &commands, &sources, &mut context, view) {
        Ok(report) if context.was_stopped && report.replies.len() == 1 => {
            Outcome::Stopped(report.encode_to_vec().into())
        }
        Ok(report) => Outcome::Replied(report.encode_to_vec().into()),
        Err(error) => Outcome::Failed(error),
    }
}

fn is_script(command: &Command, line: &Line) -> bool {
    matches!(command.action, Action::Script) && line.refusal.is_none()
}

/// Returns the command of a line, if this node can run it.
fn supported(line: &Line) -> Option<&'static Command> {
    let command = Command::find(&line.name).filter(|command| cfg!(feature = "scripts") || !is_script(command, line))?;
    (line.refusal.is_some() || command.check_arity(&line.arguments).is_ok()).then_some(command)
}

/// Stops as soon as the writes or the replies are too large: a few bytes of `SETRANGE` or `MGET`
/// can stand for megabytes.
fn run(
    program: &Program,
    commands: &[&Command],
    sources: &Sources,
    context: &mut Context,
    view: &mut Overlay,
) -> Result<Report, Error> {
    for Watch { key, version } in &program.watched {
        if view.get(&Key::new(key.clone())?).map(|entry| entry.map_or(0, |entry| entry.version.0)) != Ok(*version) {
            return Ok(Report { has_watched_changed: true, ..Report::default() });
        }
    }
    let protocol = if program.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
    let (began, mut replies, mut reply_bytes, mut encoded) = (Instant::now(), Vec::new(), 0, BytesMut::new());
    for (command, line) in commands.iter().zip(&program.lines) {
        if !replies.is_empty() && began.elapsed() > PIPELINE_MAX {
            if !program.is_transaction {
                break;
            }
            if began.elapsed() > TRANSACTION_MAX {
                return Err(Error::Refused(format!("the transaction was stopped: it may run for {TRANSACTION_MAX:?}")));
            }
        }
        let reply = match &line.refusal {
            Some(refusal) => Err(Refusal::of_text(refusal.clone()).into()),
            None if is_script(command, line) => {
                Ok(script::run(command.name, &line.arguments, sources, context, view).into())
            }
            None => context.run(command, &line.arguments, view),
        };
        if program.may_block
            && let Some(report) = keep_waiting(program, command, &reply, view)
        {
            return Ok(report);
        }
        let reply = match reply {
            Ok(value) => value,
            Err(Stop::Refused(refusal)) => Value::Error(refusal),
            Err(Stop::Blocked(blocked)) => blocked.1,
            // The round knows why, and fails the task.
            Err(Stop::Unread | Stop::Store(_)) => break,
        };
        let published = mem::take(&mut context.published);
        let uses_collections = view.uses_collections();
        let bytes = if uses_collections { reply.size(Value::FRAME_BYTES) } else { reply.bytes() };
        reply_bytes += (bytes + published.iter().map(Bytes::len).sum::<usize>()) as u64;
        if reply_bytes > program.reply_bytes_max {
            view.set_pending(Writes::default());
            return Ok(Report { excess_reply_bytes: reply_bytes, uses_collections, ..Report::default() });
        }
        if view.pending_bytes() > PENDING_BYTES_MAX {
            return Err(Error::invalid(format!("the commands write too much; the maximum is {BATCH_BYTES_MAX} bytes")));
        }
        reply.encode(protocol, &mut encoded);
        replies.push(Reply { encoded: encoded.split().freeze(), published });
    }
    Ok(Report { replies, was_denied: context.was_denied, ..Report::default() })
}

/// Returns the report of a blocking command that does not end with this reply.
fn keep_waiting(
    program: &Program,
    command: &Command,
    reply: &Result<Value, Stop>,
    view: &mut Overlay,
) -> Option<Report> {
    let wait: &Wait = if let Err(Stop::Blocked(blocked)) = reply { &blocked.0 } else { program.waited.as_ref()? };
    let (keys, kind) = (wait.keys.iter().flat_map(key).collect::<Vec<_>>(), wait.kind.parse::<Kind>().ok()?);
    let has_kind =
        |key| view.get(key).ok().flatten().and_then(|entry| entry.collection()).is_some_and(|found| found.kind == kind);
    let is_blocked = match reply {
        // Another type at a key ends only the wait of a group.
        Err(Stop::Refused(refusal)) => {
            *refusal == Refusal::WRONG_TYPE && command.name != "XREADGROUP" && !keys.iter().any(has_kind)
        }
        reply => matches!(reply, Err(Stop::Blocked(_))),
    };
    if program.is_poll {
        view.set_pending(Writes::default());
    }
    (is_blocked || program.is_poll).then(|| {
        view.wait_for(&keys, kind);
        Report { wait: is_blocked.then(|| wait.clone()), ..Report::default() }
    })
}
