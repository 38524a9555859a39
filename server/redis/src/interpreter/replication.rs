//! Runs the commands of a Redis's replication stream, as a replica does.
//!
//! The primary has decided that each command takes effect, and it sends a delete for whatever expires. So a time in
//! the past must not remove a key: a later command may renew it.

use std::time::Instant;

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::{Overlay, TaskView};
use drey_core::limits::TTL_MS_MAX;
use drey_core::operation::replication::Token;
use drey_service::programs::{Advance, Line, Report};

use super::{Context, PENDING_BYTES_MAX, RUN_MAX, TimeLimit};
use crate::commands::{Action, Command, Stop, integer, is};
use crate::refusal::{Refusal, repeat};

/// A command that is refused has no effects, and the others go on. If they exceed a limit together, all fail.
pub(super) fn run(Advance { claim, sequence, progress, lines }: Advance, view: &mut Overlay) -> Result<Report, Error> {
    view.advance_import(Token { claim, sequence }, progress);
    let time_limit = TimeLimit { subject: "step", began: Instant::now(), max: RUN_MAX };
    time_limit.apply();
    let mut context = Context::default();
    let mut report = Report::default();
    for (position, line) in (0..).zip(lines) {
        time_limit.check().map_err(|error| Error::invalid(error.to_string()))?;
        view.set_savepoint();
        match run_line(line, &mut context, view) {
            Ok(()) if view.pending_bytes() <= PENDING_BYTES_MAX => {}
            Ok(()) => return Err(Error::invalid("the commands write too much")),
            Err(Stop::Refused(refusal)) => {
                view.roll_back();
                report.refused_lines.push(position);
                report.limit.get_or_insert_with(|| refusal.to_string());
            }
            // A primary sends a blocking command only in a form that does not block.
            Err(Stop::Blocked(_)) => report.refused_lines.push(position),
            // The round knows why, and fails the task.
            Err(Stop::Unread | Stop::Store(_)) => break,
        }
    }
    Ok(report)
}

fn run_line(Line { name, mut arguments, .. }: Line, context: &mut Context, view: &mut Overlay) -> Result<(), Stop> {
    let name = name.to_ascii_uppercase();
    let name = match (&name[..], &mut arguments[..]) {
        (b"SET", [_, _, options @ ..]) => {
            if let Some(place) = options.iter().position(|option| is(option, "PXAT"))
                && let [unit, time, ..] = &mut options[place..]
            {
                *unit = "PX".into();
                *time = ttl_until(time, view)?;
            }
            &name[..]
        }
        (b"PEXPIREAT", [key, time, ..]) => {
            return call(b"PEXPIRE", &[key.clone(), ttl_until(time, view)?], context, view);
        }
        (b"HPEXPIREAT", [_, time, ..]) => {
            *time = ttl_until(time, view)?;
            b"HPEXPIRE"
        }
        (b"RESTORE" | b"RESTORE-ASKING", [key, time, payload, options @ ..]) => {
            let is_absolute = options.iter().any(|option| is(option, "ABSTTL")) && *time != "0";
            let ttl = if is_absolute { ttl_until(time, view)? } else { time.clone() };
            return call(b"RESTORE", &[key.clone(), ttl, payload.clone(), "REPLACE".into()], context, view);
        }
        (b"HSETEX", [key, rest @ ..]) => return set_fields(key, rest, context, view),
        (name, _) => name,
    };
    call(name, &arguments, context, view)
}

/// Runs `HSETEX` with the commands that drey has.
fn set_fields(key: &Bytes, arguments: &[Bytes], context: &mut Context, view: &mut Overlay) -> Result<(), Stop> {
    let place = arguments.iter().position(|word| is(word, "FIELDS")).ok_or(Refusal::SYNTAX)?;
    let (options, [word, count, pairs @ ..]) = arguments.split_at(place) else { return Err(Refusal::SYNTAX.into()) };
    let is_condition = |option: &Bytes| ["NX", "XX", "FNX", "FXX"].iter().any(|word| is(option, word));
    let ttl = match options.iter().filter(|option| !is_condition(option)).collect::<Vec<_>>()[..] {
        [] => None,
        [unit, time] if is(unit, "PXAT") => Some(ttl_until(time, view)?),
        _ => return Err(Refusal::error("drey does not support these options of HSETEX").into()),
    };
    call(b"HSET", &[std::slice::from_ref(key), pairs].concat(), context, view)?;
    let Some(ttl) = ttl else { return Ok(()) };
    let arguments: Vec<Bytes> = [key, &ttl, word, count].into_iter().chain(pairs.iter().step_by(2)).cloned().collect();
    call(b"HPEXPIRE", &arguments, context, view)
}

fn call(name: &[u8], arguments: &[Bytes], context: &mut Context, view: &mut Overlay) -> Result<(), Stop> {
    let command = Command::find(name).filter(|command| !matches!(command.action, Action::Session | Action::Script));
    let command = command.ok_or_else(|| Refusal::error(format_args!("drey cannot repeat {}", repeat(name))))?;
    command.check_arity(arguments)?;
    context.run(command, arguments, view).map(drop)
}

/// Converts a Unix time into a time to live of at least a millisecond.
fn ttl_until(time_ms: &Bytes, view: &Overlay) -> Result<Bytes, Refusal> {
    let left_ms = integer(time_ms)?.saturating_sub_unsigned(view.unix_ms());
    Ok(left_ms.clamp(1, TTL_MS_MAX.cast_signed()).to_string().into())
}
