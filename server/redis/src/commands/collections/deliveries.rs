//! Commands on the pending entries of a group: those that were delivered, and not acknowledged.

use bytes::Bytes;
use drey_core::collection::lean_reads::LeanReads;
use drey_core::limits::ELEMENTS_PER_COMMAND_MAX;
use drey_service::Overlay;
use drey_service::collections::stream::{Delivery, Group, Id};
use drey_service::collections::{Kind, check_count};

use super::arguments::at_least;
use super::consumer_groups::{now_ms, open_group, save_activity};
use super::pops::End;
use super::streams::{entry_reply, id_reply, parse_bound, parse_id};
use super::{Answer, Open, number, open, strings};
use crate::commands::{Stop, integer, is};
use crate::refusal::{Refusal, repeat};
use crate::value::Value;

/// How many deliveries a search reads at once.
const STEP: u64 = 256;
const CLAIMS_DEFAULT: u64 = 100;
/// `XAUTOCLAIM` examines so many deliveries for each that it may claim.
const ATTEMPTS_PER_CLAIM: u64 = 10;

pub(super) fn acknowledge(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (mut stream, mut count) = (open(view, &arguments[0], Kind::Stream)?, 0);
    if stream.group(&arguments[1])?.is_some() {
        for id in &arguments[2..] {
            count += u64::from(stream.acknowledge(&arguments[1], parse_id(id)?)?);
        }
    }
    stream.save(view, "xack").map(|()| number(count))
}

pub(super) fn count_pending(stream: &Open, group: &Bytes, consumer: Option<&Bytes>) -> Result<u64, Stop> {
    Ok(stream.ranks_of_deliveries(group, consumer, Id::ALL).map(|ranks| ranks.end - ranks.start)?)
}

pub(super) fn elapsed_ms(since_ms: i64) -> i64 {
    now_ms().saturating_sub(since_ms).max(0)
}

pub(super) fn pending(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let group = &arguments[1];
    let (idle_ms, rest) = match &arguments[2..] {
        [] => return summarize(&open_group(view, &arguments[0], group, "")?.1, group),
        rest if !(3..=6).contains(&rest.len()) => return Err(Refusal::SYNTAX.into()),
        [option, idle, rest @ ..] if is(option, "IDLE") => (integer(idle)?, rest),
        rest => (0, rest),
    };
    let [first, last, count, consumer @ ..] = rest else { return Err(Refusal::SYNTAX.into()) };
    let (count, ids) =
        (integer(count)?.max(0) as usize, parse_bound(first, End::First)?..=parse_bound(last, End::Last)?);
    let (_, stream) = open_group(view, &arguments[0], group, "")?;
    let (mut ranks, mut found) = (stream.ranks_of_deliveries(group, consumer.first(), ids)?, Vec::new());
    while !ranks.is_empty() && found.len() < count {
        let step_len = if idle_ms > 0 { STEP } else { STEP.min((count - found.len()) as u64) };
        let step = stream.deliveries(group, consumer.first(), End::First.slice(ranks.clone(), 0..step_len))?;
        found.extend(
            step.into_iter().filter(|(_, delivery)| elapsed_ms(delivery.time_ms) >= idle_ms).take(count - found.len()),
        );
        check_count(found.len() as u64)?;
        ranks.start += step_len;
    }
    let describe = |(id, Delivery { consumer, time_ms, count })| {
        Value::Array(vec![
            id_reply(id),
            Value::Bytes(consumer),
            Value::Integer(elapsed_ms(time_ms)),
            Value::Integer(count),
        ])
    };
    Ok(Value::Array(found.into_iter().map(describe).collect()))
}

fn summarize(stream: &Open, group: &Bytes) -> Answer {
    let ranks = stream.ranks_of_deliveries(group, None, Id::ALL)?;
    let (mut reply, mut consumers) = (vec![number(ranks.end - ranks.start)], Vec::new());
    for end in [End::First, End::Last] {
        reply.push(
            stream
                .deliveries(group, None, end.slice(ranks.clone(), 0..1))?
                .pop()
                .map_or(Value::Null, |(id, _)| id_reply(id)),
        );
    }
    for (name, _) in stream.consumers(group)? {
        if let count @ 1.. = count_pending(stream, group, Some(&name))? {
            consumers.push(Value::Array(strings([name, count.to_string().into()])));
        }
    }
    reply.push(if consumers.is_empty() { Value::NullArray } else { Value::Array(consumers) });
    Ok(Value::Array(reply))
}

/// A claim in progress.
struct Claim<'a> {
    /// The group and the consumer.
    member: [&'a Bytes; 2],
    idle_ms_min: i64,
    time_ms: i64,
    /// The new count of deliveries, unless it is negative.
    count: i64,
    is_forced: bool,
    only_ids: bool,
    claimed: Vec<Value>,
    deleted: Vec<Value>,
}

impl<'a> Claim<'a> {
    fn new(arguments: &'a [Bytes], command: &str) -> Result<Claim<'a>, Refusal> {
        let idle_ms_min = integer(&arguments[3])
            .map_err(|_| Refusal::error(format_args!("Invalid min-idle-time argument for {command}")))?;
        let (member, (is_forced, only_ids, claimed, deleted)) = ([&arguments[1], &arguments[2]], Default::default());
        Ok(Claim { member, idle_ms_min, time_ms: now_ms(), count: -1, is_forced, only_ids, claimed, deleted })
    }

    fn take(&mut self, stream: &mut Open, id: Id) -> Result<(), Stop> {
        let [group, consumer] = self.member;
        let Some(fields) = stream.stored_entry(id)? else {
            self.deleted.extend(stream.acknowledge(group, id)?.then(|| id_reply(id)));
            return Ok(());
        };
        let before = match stream.delivery(group, id)? {
            Some(delivery) if elapsed_ms(delivery.time_ms) >= self.idle_ms_min => delivery.count,
            None if self.is_forced => 1,
            _ => return Ok(()),
        };
        let count = if self.count < 0 { before.saturating_add((!self.only_ids).into()) } else { self.count };
        stream.deliver(group, id, &Delivery { consumer: consumer.clone(), time_ms: self.time_ms, count })?;
        self.claimed.push(if self.only_ids { id_reply(id) } else { entry_reply((id, fields)) });
        Ok(())
    }
}

pub(super) fn claim(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (group, mut stream) = open_group(view, &arguments[0], &arguments[1], "")?;
    let (mut claim, mut last_id) = (Claim::new(arguments, "XCLAIM")?, Id(0));
    let ids: Vec<Id> = arguments[4..].iter().map_while(|id| parse_id(id).ok()).collect();
    let mut options = &arguments[4 + ids.len()..];
    while let Some(option) = options.split_off_first() {
        let name = repeat(option).to_uppercase();
        let parse =
            |text| integer(text).map_err(|_| Refusal::error(format_args!("Invalid {name} option argument for XCLAIM")));
        match (name.as_str(), options) {
            ("FORCE", _) => claim.is_forced = true,
            ("JUSTID", _) => claim.only_ids = true,
            ("IDLE", [idle, rest @ ..]) => (claim.time_ms, options) = (now_ms().saturating_sub(parse(idle)?), rest),
            ("TIME", [time, rest @ ..]) => (claim.time_ms, options) = (parse(time)?, rest),
            ("RETRYCOUNT", [count, rest @ ..]) => (claim.count, options) = (parse(count)?, rest),
            ("LASTID", [id, rest @ ..]) => (last_id, options) = (parse_id(id)?, rest),
            _ => return Err(Refusal::error(format_args!("Unrecognized XCLAIM option '{}'", repeat(option))).into()),
        }
    }
    claim.time_ms = if claim.time_ms < 0 { now_ms() } else { claim.time_ms.min(now_ms()) };
    if last_id > group.last_id {
        stream.set_group(&arguments[1], Group { last_id, ..group })?;
    }
    ids.into_iter().try_for_each(|id| claim.take(&mut stream, id))?;
    save_activity(&mut stream, view, claim.member, !claim.claimed.is_empty(), "xclaim")
        .map(|()| Value::Array(claim.claimed))
}

pub(super) fn claim_idle(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (mut claim, first) = (Claim::new(arguments, "XAUTOCLAIM")?, parse_bound(&arguments[4], End::First)?);
    let (mut count, mut options) = (CLAIMS_DEFAULT, &arguments[5..]);
    while let Some(option) = options.split_off_first() {
        match options {
            [value, rest @ ..] if is(option, "COUNT") => {
                (count, options) = (at_least(value, 1, "ERR COUNT must be > 0")?, rest)
            }
            _ if is(option, "JUSTID") => claim.only_ids = true,
            _ => return Err(Refusal::SYNTAX.into()),
        }
    }
    let (_, mut stream) = open_group(view, &arguments[0], &arguments[1], "")?;
    let attempts = count.saturating_mul(ATTEMPTS_PER_CLAIM).min(ELEMENTS_PER_COMMAND_MAX - 1);
    let ranks =
        End::First.slice(stream.ranks_of_deliveries(&arguments[1], None, first..=*Id::ALL.end())?, 0..attempts + 1);
    let mut next = Id(0);
    for (attempt, (id, _)) in (0..).zip(stream.deliveries(&arguments[1], None, ranks)?) {
        if attempt == attempts || (claim.claimed.len() + claim.deleted.len()) as u64 == count {
            next = id;
            break;
        }
        claim.take(&mut stream, id)?;
    }
    save_activity(&mut stream, view, claim.member, !claim.claimed.is_empty(), "xclaim")?;
    Ok(Value::Array(vec![id_reply(next), Value::Array(claim.claimed), Value::Array(claim.deleted)]))
}
