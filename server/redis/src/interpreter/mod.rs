//! Runs the commands of a program on the executor's view.
//!
//! A command that fails has no effects. If it has met a [limit](Refusal::is_limit), nor has the script
//! or the transaction around it.
//!
//! - [`context`] runs each command with the client's permissions, within its [`time_limit`];
//! - [`script`] runs scripts, and [`listing`] their `SCAN` and `KEYS`;
//! - [`pops`] undoes the pops whose replies have reached no client;
//! - [`replication`] runs the commands that an import gets from its source.

mod context;
mod listing;
mod pops;
mod replication;
#[cfg(feature = "scripts")]
pub(crate) mod script;
#[cfg(not(feature = "scripts"))]
#[path = "without_scripts.rs"]
pub(crate) mod script;
mod time_limit;

use std::mem;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use drey_core::executor::overlay::Writes;
use drey_core::executor::{Outcome, Overlay, Task, TaskView};
use drey_core::limits::BATCH_BYTES_MAX;
use drey_core::name::Key;
use drey_core::system::access::BucketRights;
use drey_core::{Error, Version};
use drey_service::collections::Kind;
use prost::Message;

use crate::access;
use crate::commands::{Action, Command, Stop, Wait, key};
use crate::hub::Hub;
use crate::refusal::Refusal;
use crate::value::{Protocol, Published, Value};
pub(crate) use context::Context;
use drey_service::programs::{Line, Program, Reply, Report, Watch};
use script::Sources;
use time_limit::TimeLimit;
pub(crate) use time_limit::extra_time;

/// The maximum size of the values in a view while commands run on it. It is more than one write may
/// have, because later commands may delete some.
const PENDING_BYTES_MAX: usize = BATCH_BYTES_MAX + BATCH_BYTES_MAX / 8;
/// After this time, the rest of a pipeline waits for a later round.
const PIPELINE_MAX: Duration = Duration::from_millis(10);
/// The time limit of a command, and of a transaction. That of a transaction grows with that of scripts.
const RUN_MAX: Duration = Duration::from_secs(5);

pub(crate) fn interpret(task: &Task, view: &mut Overlay, hub: &Hub) -> Outcome {
    let Ok(mut program) = Program::decode(task.program.clone()) else { return Outcome::Unsupported };
    if let Some(advance) = program.advance {
        return match replication::run(*advance, view) {
            Ok(report) => {
                let written_keys = if program.lists_writes { view.written_keys() } else { Vec::new() };
                Outcome::Replied(Report { written_keys, ..report }.encode_to_vec().into())
            }
            Err(error) => Outcome::Failed(error),
        };
    }
    let Some(commands) = program.lines.iter().map(supported).collect::<Option<Vec<_>>>() else {
        return Outcome::Unsupported;
    };
    let scripts = commands
        .iter()
        .zip(&program.lines)
        .filter(|(command, line)| is_script(command, line) && !command.calls_function());
    let Some(sources) = Sources::find(task.owner, scripts.map(|(_, line)| &line.arguments[0]), &program.sources) else {
        return Outcome::Replied(Report { lacks_source: true, ..Report::default() }.encode_to_vec().into());
    };
    let mut context = Context {
        hub: Some(hub.clone()),
        owner: task.owner,
        bucket: task.bucket.clone(),
        script_time_limit: program.script_time_limit(),
        write_bytes_max: program.write_bytes_max.map(|max| max as usize),
        read_denial: program.read_denial.take(),
        write_denial: program.write_denial.take(),
        script_reads: program.lists_script_reads.then(Default::default),
        begins_by_taking: program.follows_pop.then_some(true),
        ..Context::default()
    };
    if let Some(encoded) = program.rights.take() {
        let Some(rights) = BucketRights::decode(encoded) else { return Outcome::Unsupported };
        view.confine(context.rights.insert(rights.into()).clone());
    }
    context.write_bytes_max.into_iter().for_each(|max| view.limit_edits(max));
    let began = Instant::now();
    match run(&program, &commands, &sources, &mut context, view, began) {
        // Such a task has no effects, and must not take its time again.
        Ok(Ending::AtLimit(report)) if began.elapsed() > PIPELINE_MAX => {
            Outcome::Stopped(report.encode_to_vec().into())
        }
        Ok(Ending::AtLimit(report) | Ending::Done(report)) => Outcome::Replied(report.encode_to_vec().into()),
        Err(error) => Outcome::Failed(error),
    }
}

enum Ending {
    Done(Report),
    /// All that has run was refused, and has no effects.
    AtLimit(Report),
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
    commands: &[&'static Command],
    sources: &Sources,
    context: &mut Context,
    view: &mut Overlay,
    began: Instant,
) -> Result<Ending, Error> {
    let time_limit = match program.is_transaction {
        true => TimeLimit { subject: "transaction", began, max: RUN_MAX + extra_time(context.script_time_limit) },
        false => TimeLimit { subject: "command", began, max: RUN_MAX },
    };
    time_limit.apply();
    if program.begins_watch {
        return begin_watch(program, view).map(Ending::Done);
    }
    if program.is_merged && view.has_history() {
        return Err(Error::Refused("each transaction needs its own version in the history".to_owned()));
    }
    for Watch { key, version, mark } in &program.watched {
        time_limit.check()?;
        let key = Key::new(key.clone())?;
        if view.current_version(&key) != Ok(Version(*version)) || (*mark != 0 && !view.has_mark(&key, *mark)) {
            return Ok(Ending::Done(Report { has_watched_changed: true, ..Report::default() }));
        }
    }
    let protocol = if program.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
    let (mut replies, mut reply_bytes, mut encoded) = (Vec::new(), 0, BytesMut::new());
    let (mut limits_met, mut is_worker) = (0, true);
    for (command, line) in commands.iter().zip(&program.lines) {
        if !replies.is_empty() && began.elapsed() > PIPELINE_MAX {
            if !program.is_transaction {
                break;
            }
            if let Err(error) = time_limit.check() {
                return Ok(refuse_transaction(program, &error.into(), view));
            }
        }
        // Blocked clients get new elements before a later command of the pipeline does.
        if !program.is_transaction && !replies.is_empty() && command.is_pop() && view.has_woken() {
            break;
        }
        let writes = view.writes();
        let reply = run_line(command, line, sources, context, view);
        let has_popped = !program.is_transaction && reply.is_ok() && view.writes() != writes && command.is_pop();
        time_limit.apply();
        if let Err(Stop::Refused(refusal)) = &reply
            && refusal.is_limit()
        {
            if program.is_transaction {
                return Ok(refuse_transaction(program, refusal, view));
            }
            limits_met += 1;
        }
        if !program.is_transaction {
            is_worker &= context.begins_by_taking.take().unwrap_or(true);
            context.earlier_bytes = view.pending_bytes();
        }
        if program.may_block
            && let Some(report) = keep_waiting(program, command, &reply, view)
        {
            return Ok(Ending::Done(report));
        }
        let reply = match reply {
            Ok(value) => value,
            Err(Stop::Refused(refusal)) => Value::Error(refusal),
            Err(Stop::Blocked(blocked)) => blocked.1,
            // The round knows why, and fails the task.
            Err(Stop::Unread | Stop::Store(_)) => break,
        };
        let Published { plain, sharded } = mem::take(&mut context.published);
        let uses_collections = view.uses_collections();
        let bytes = if uses_collections { reply.size(Value::FRAME_BYTES) } else { reply.bytes() };
        reply_bytes += (bytes + plain.iter().chain(&sharded).map(Bytes::len).sum::<usize>()) as u64;
        if reply_bytes > program.reply_bytes_max {
            view.set_pending(Writes::default());
            return Ok(Ending::Done(Report { excess_reply_bytes: reply_bytes, uses_collections, ..Report::default() }));
        }
        if view.pending_bytes() > PENDING_BYTES_MAX {
            return Err(Error::invalid(format!("the commands write too much; the maximum is {BATCH_BYTES_MAX} bytes")));
        }
        reply.encode(protocol, &mut encoded);
        let pop = if has_popped { pops::describe(view).map(Box::new) } else { None };
        replies.push(Reply { encoded: encoded.split().freeze(), published: plain, published_to_shards: sharded, pop });
    }
    if is_worker && context.begins_by_taking.unwrap_or(true) {
        view.mark_as_worker();
    }
    let is_at_limit = limits_met > 0 && limits_met == replies.len();
    let written_keys = if program.lists_writes { view.written_keys() } else { Vec::new() };
    let report = Report {
        replies,
        written_keys,
        script_reads: context.script_reads.take().into_iter().flatten().collect(),
        denial: context.denial.take(),
        was_denied: context.was_denied,
        ..Report::default()
    };
    Ok(if is_at_limit { Ending::AtLimit(report) } else { Ending::Done(report) })
}

/// Returns the versions and marks with which `EXEC` compares the watched keys.
fn begin_watch(program: &Program, view: &mut Overlay) -> Result<Report, Error> {
    let mut watched = Vec::with_capacity(program.watched.len());
    for watch in &program.watched {
        let key = Key::new(watch.key.clone())?;
        // The mark comes first, so that no write falls between the two.
        let mark = view.mark(&key);
        // After a failed read, the round knows why, and fails the task.
        let version = view.current_version(&key).unwrap_or_default().0;
        watched.push(Watch { key: Bytes::new(), version, mark: if version == 0 { mark } else { 0 } });
    }
    Ok(Report { watched, ..Report::default() })
}

/// Runs a command or a script, which has no effects if it is refused. An error that a script raises
/// or returns is its reply.
fn run_line(
    command: &'static Command,
    line: &Line,
    sources: &Sources,
    context: &mut Context,
    view: &mut Overlay,
) -> Result<Value, Stop> {
    if line.refusal.is_none() {
        // The rights of a blocked client can change while it waits.
        context.check(command, &line.arguments).map_err(|denial| access::refusal(&denial))?;
    }
    view.set_savepoint();
    let reply = match &line.refusal {
        Some(refusal) => Err(Refusal::of_text(refusal.clone()).into()),
        None if is_script(command, line) => {
            script::run(command, &line.arguments, sources, context, view).map_err(Stop::from)
        }
        None => match &line.undoes {
            Some(pop) => pops::undo(pop, command, &line.arguments, context, view),
            None => context.run(command, &line.arguments, view),
        },
    };
    let reply = context::check_trespass(view).map_err(Stop::from).and(reply);
    if matches!(reply, Err(Stop::Refused(_))) {
        view.roll_back();
        context.published = Published::default();
    }
    reply
}

fn refuse_transaction(program: &Program, limit: &Refusal, view: &mut Overlay) -> Ending {
    view.set_pending(Writes::default());
    let reply =
        |_| Reply { encoded: Bytes::from_static(b"-ERR the transaction has no effects\r\n"), ..Reply::default() };
    let replies = program.lines.iter().map(reply).collect();
    Ending::AtLimit(Report { replies, limit: Some(limit.to_string()), ..Report::default() })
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
    let has_kind = |key| {
        view.entry(key).ok().flatten().and_then(|entry| entry.collection()).is_some_and(|found| found.kind == kind)
    };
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
