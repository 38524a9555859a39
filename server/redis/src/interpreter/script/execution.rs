//! The state of a running script: its limits, and the commands that it calls.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::executor::TaskView;
use drey_core::small_limits::REPLY_BYTES_MAX;
use drey_core::system::Permission;
use drey_service::Overlay;
use drey_service::budgets::settings::REQUEST_BYTES_MAX;
use mlua::{BorrowedBytes, Lua, MultiValue};

use super::large_request::LargeRequest;
use super::{memory, steps};
use crate::access;
use crate::commands::{Action, Command, Stop, refuse_unknown, time};
use crate::doubles::redis_text;
use crate::hub::{self, Space};
use crate::interpreter::context::Context;
use crate::interpreter::context::{check_memory, check_trespass};
use crate::interpreter::listing;
use crate::interpreter::time_limit::TimeLimit;
use crate::refusal::Refusal;
use crate::value::{Protocol, Published, Value};

/// A script that runs for longer gives way to others, and can be killed.
const QUICK_MAX: Duration = Duration::from_millis(20);
const CHECK_EVERY: Duration = Duration::from_millis(1);
/// The arguments of a command share a buffer up to this size. A key that was read keeps all of it.
const SHARED_BYTES_MAX: usize = 256;

const NOT_ALLOWED: &str = "This Redis command is not allowed from script";

/// The scripts of this process that have become slow, with their owners.
static SLOW: Mutex<Vec<(u64, Weak<AtomicBool>)>> = Mutex::new(Vec::new());

/// Stops the slow scripts of an owner, or of all. Returns their number.
pub(crate) fn kill(owner: Option<u64>) -> u32 {
    let slow = SLOW.lock().unwrap_or_else(PoisonError::into_inner);
    let running =
        slow.iter().filter(|(of, _)| owner.is_none_or(|owner| owner == *of)).filter_map(|(_, flag)| flag.upgrade());
    running.map(|is_killed| u32::from(!is_killed.swap(true, Ordering::Relaxed))).sum()
}

#[derive(Default)]
pub(super) struct Execution {
    pub view: Overlay,
    pub context: Context,
    /// The form of the replies that the script gets.
    pub protocol: Protocol,
    /// The reason to stop, if there is one.
    pub stopped: Option<Refusal>,
    /// Whether the error that is being raised is that of a limit.
    pub has_met_limit: bool,
    /// Whether a library is registering its functions.
    pub is_loading: bool,
    pub large_request: Option<LargeRequest>,
    is_read_only: bool,
    /// None between two scripts.
    time_limit: Option<TimeLimit>,
    is_killed: Option<Arc<AtomicBool>>,
    published_bytes: usize,
}

impl Execution {
    pub(super) fn begin(view: Overlay, context: Context, is_read_only: bool) -> Execution {
        steps::check_after(CHECK_EVERY);
        let time_limit = TimeLimit { subject: "script", began: Instant::now(), max: context.script_time_limit };
        time_limit.apply();
        Execution { view, context, is_read_only, time_limit: Some(time_limit), ..Execution::default() }
    }

    /// Fails once the script must stop, even if the script catches errors.
    pub(super) fn check(&mut self) -> mlua::Result<()> {
        if self.stopped.is_none() && steps::is_check_due() {
            steps::check_after(CHECK_EVERY);
            if let Some(time_limit) = self.time_limit.filter(|limit| limit.began.elapsed() >= QUICK_MAX) {
                self.check_slow(time_limit);
            }
        }
        self.stopped.as_ref().map_or(Ok(()), |why| Err(mlua::Error::runtime(why)))
    }

    fn check_slow(&mut self, time_limit: TimeLimit) {
        let is_killed = self.is_killed.get_or_insert_with(|| {
            let (is_killed, mut slow) = (Arc::default(), SLOW.lock().unwrap_or_else(PoisonError::into_inner));
            slow.retain(|(_, flag)| flag.strong_count() > 0);
            slow.push((self.context.owner.number(), Arc::downgrade(&is_killed)));
            drey_node::lower_task_priority();
            is_killed
        });
        if is_killed.load(Ordering::Relaxed) {
            self.stop(Refusal::limit("Script killed by user with SCRIPT KILL."));
        } else if let Err(error) = time_limit.check() {
            self.stop(error.into());
        }
    }

    /// Ends the script at a limit, without effects.
    pub(super) fn stop(&mut self, limit: Refusal) {
        self.stopped.get_or_insert(limit);
        steps::check_after(Duration::ZERO);
    }

    /// `redis.pcall`.
    pub(super) fn call(&mut self, lua: &Lua, arguments: &MultiValue) -> mlua::Result<Value> {
        let strings = strings(arguments, self.large_request.as_mut());
        let reply = strings.map_err(Stop::from).and_then(|strings| self.run_command(&strings));
        let reply = match check_trespass(&mut self.view).map_err(Stop::from).and(reply) {
            // One value can be in a reply thousands of times.
            Ok(reply) if reply.bytes() > memory::bytes_max() => {
                Value::Error(Refusal::limit("the reply is larger than the memory of a script"))
            }
            Ok(reply) => reply,
            Err(Stop::Refused(refusal)) => Value::Error(refusal),
            Err(Stop::Blocked(blocked)) => blocked.1,
            Err(Stop::Unread | Stop::Store(_)) => Value::Error(Refusal::limit("the script cannot read its bucket")),
        };
        let request_bytes = self.large_request.as_ref().map_or(0, |it| it.held_bytes(self.view.pending_bytes()));
        let check_total = |lua_bytes| check_memory(lua_bytes + self.view.held_bytes(), request_bytes);
        if let Value::Error(refusal) = &reply
            && refusal.is_limit()
        {
            self.stop(refusal.clone());
        } else if self.view.is_too_large() {
            self.stop(Refusal::limit("the script writes too much: the maximum is 250000 keys and 64 MiB"));
        } else if let Err(refusal) = memory::check_without_garbage(lua, check_total) {
            self.stop(refusal);
        } else if self.published_bytes > REPLY_BYTES_MAX {
            self.stop(Refusal::limit("the script publishes too much: the maximum is 3 MiB"));
        }
        self.check().map(|()| reply)
    }

    fn run_command(&mut self, strings: &[Bytes]) -> Result<Value, Stop> {
        if self.is_loading {
            return Err(Refusal::new("ERR a library cannot call commands while it is loaded").into());
        }
        let Some((name, arguments)) = strings.split_first() else {
            return Err(Refusal::new("ERR Please specify at least one argument for this redis.call()").into());
        };
        let command = Command::find(name).ok_or_else(|| refuse_unknown(name, arguments))?;
        command.check_arity(arguments)?;
        let Execution { context, view, .. } = self;
        if let Err(denial) = context.check(command, arguments) {
            let why = access::explain(context.denial.insert(denial), false);
            return Err(Refusal::error(format_args!("ACL failure in script: {why}")).into());
        }
        match (command.name, &command.action) {
            ("PUBLISH" | "SPUBLISH", _) | (_, Action::Plan(_) | Action::Update(_)) if self.is_read_only => {
                Err(Refusal::new("ERR Write commands are not allowed from read-only scripts.").into())
            }
            (_, Action::Read(_) | Action::Query(_)) => {
                context.note_script_reads(command, arguments);
                context.run(command, arguments, view)
            }
            (_, Action::Plan(_) | Action::Update(_)) => context.run(command, arguments, view),
            ("PUBLISH" | "SPUBLISH", _) => {
                if context.rights.is_none() {
                    context.require(Permission::Write)?;
                }
                hub::check_published(&arguments[0], &arguments[1])?;
                let space = Space::of_command(command.name);
                let Published { plain, sharded } = &mut context.published;
                if space == Space::Plain { plain } else { sharded }.extend_from_slice(arguments);
                self.published_bytes += arguments.iter().map(|string| string.len() + size_of::<Bytes>()).sum::<usize>();
                let receivers =
                    context.hub.as_ref().map_or(0, |hub| hub.receivers(&context.bucket, space, &arguments[0]));
                Ok(Value::Integer(receivers as i64))
            }
            ("KEYS", _) => listing::keys_in_view(context, view, &arguments[0]),
            ("SCAN", _) => listing::scan_in_view(context, view, arguments),
            ("TIME", _) => Ok(time()),
            ("PING" | "ECHO", _) => Ok(arguments.first().cloned().map_or(Value::Simple("PONG"), Value::Bytes)),
            // Redis allows these.
            ("SELECT" | "DBSIZE" | "RANDOMKEY" | "FLUSHDB" | "FLUSHALL" | "INFO" | "COMMAND" | "PUBSUB", _)
            | ("MOVE" | "CLUSTER" | "READONLY" | "READWRITE" | "WAIT" | "WAITAOF" | "LASTSAVE" | "LOLWUT", _) => {
                Err(Refusal::limit(NOT_ALLOWED).into())
            }
            _ => Err(Refusal::error(NOT_ALLOWED).into()),
        }
    }
}

/// Copies the arguments of a command. They are measured first, because Lua can pass one large string
/// thousands of times.
fn strings(arguments: &MultiValue, large_request: Option<&mut LargeRequest>) -> Result<Vec<Bytes>, Refusal> {
    let text = |argument: &mlua::Value| match argument {
        mlua::Value::String(string) => Ok(Text::Lua(string.as_bytes())),
        mlua::Value::Integer(number) => Ok(Text::Number(redis_text(*number as f64))),
        mlua::Value::Number(number) => Ok(Text::Number(redis_text(*number))),
        _ => Err(Refusal::new("ERR Lua redis lib command arguments must be strings or integers")),
    };
    let mut texts = Vec::with_capacity(arguments.len());
    arguments.iter().try_for_each(|argument| text(argument).map(|text| texts.push(text)))?;
    let parts = || texts.iter().map(Text::as_bytes);
    let bytes: usize = parts().map(<[u8]>::len).sum();
    if bytes > REQUEST_BYTES_MAX {
        return Err(Refusal::limit(format_args!("the command has {bytes} bytes; the maximum is {REQUEST_BYTES_MAX}")));
    }
    if let Some(request) = large_request {
        return Ok(parts().map(|part| request.share_or_copy(part)).collect());
    }
    if bytes > SHARED_BYTES_MAX {
        return Ok(parts().map(Bytes::copy_from_slice).collect());
    }
    let mut shared = Vec::with_capacity(bytes);
    parts().for_each(|part| shared.extend_from_slice(part));
    let mut shared = Bytes::from(shared);
    Ok(parts().map(|part| shared.split_to(part.len())).collect())
}

enum Text {
    Lua(BorrowedBytes),
    Number(String),
}

impl Text {
    fn as_bytes(&self) -> &[u8] {
        match self {
            Text::Lua(bytes) => bytes,
            Text::Number(text) => text.as_bytes(),
        }
    }
}
