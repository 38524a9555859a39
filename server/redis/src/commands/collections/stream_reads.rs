//! `XREAD` and `XREADGROUP`.

use std::ops::RangeInclusive;

use bytes::Bytes;
use drey_core::collection::lean_reads::LeanReads;
use drey_core::limits::{BATCH_BYTES_MAX, BATCH_OPS_MAX};
use drey_service::Overlay;
use drey_service::collections::stream::{Delivery, Id};
use drey_service::collections::{Kind, check_count};

use super::arguments::or_all;
use super::consumer_groups::{Extent, now_ms, open_group, save_activity};
use super::pops::{End, checked_timeout};
use super::streams::{Entry, entries_reply, parse_id};
use super::{Answer, Open, open};
use crate::commands::{Stop, Wait, integer};
use crate::refusal::{Refusal, repeat};
use crate::value::Value;

/// The most that a read writes about its deliveries. The consumer gets the other entries with its next one.
const DELIVERED_BYTES_MAX: usize = BATCH_BYTES_MAX / 2;
/// The size of a delivery without its names.
const DELIVERY_BYTES: usize = 80;

#[derive(Default)]
struct Read<'a> {
    count: u64,
    timeout_ms: Option<u64>,
    /// The group and the consumer.
    member: Option<[&'a Bytes; 2]>,
    needs_no_ack: bool,
    names: &'a [Bytes],
    ids: &'a [Bytes],
}

fn parse(mut rest: &[Bytes], has_group: bool) -> Result<Read<'_>, Refusal> {
    let mut read = Read { count: u64::MAX, ..Read::default() };
    loop {
        let option = rest.split_off_first().ok_or(Refusal::SYNTAX)?.to_ascii_uppercase();
        match (option.as_slice(), rest) {
            (b"STREAMS", [_, ..]) => break,
            (b"COUNT", [count, others @ ..]) => (read.count, rest) = (or_all(integer(count)?.max(0) as u64), others),
            (b"BLOCK", [timeout, others @ ..]) => {
                let timeout_ms =
                    integer(timeout).map_err(|_| Refusal::new("ERR timeout is not an integer or out of range"))?;
                (read.timeout_ms, rest) = (Some(checked_timeout(timeout_ms)?), others);
            }
            (b"GROUP", [_, _, ..]) | (b"NOACK", _) if !has_group => {
                let option = repeat(&option);
                return Err(Refusal::error(format_args!(
                    "The {option} option is only supported by XREADGROUP. You called XREAD instead."
                )));
            }
            (b"GROUP", [group, consumer, others @ ..]) => (read.member, rest) = (Some([group, consumer]), others),
            (b"NOACK", _) => read.needs_no_ack = true,
            _ => return Err(Refusal::SYNTAX),
        }
    }
    (read.names, read.ids) = rest.split_at(rest.len() / 2);
    if read.names.len() != read.ids.len() {
        let (name, id) = if has_group { ("xreadgroup", '>') } else { ("xread", '$') };
        return Err(Refusal::error(format_args!(
            "Unbalanced '{name}' list of streams: for each stream key an ID or '{id}' must be specified."
        )));
    }
    if has_group && read.member.is_none() {
        Err(Refusal::new("ERR Missing GROUP option for XREADGROUP"))
    } else {
        Ok(read)
    }
}

impl Read<'_> {
    /// Checks a stream. Returns the id after which to read, or none for the new entries of a group.
    fn start(&self, view: &mut Overlay, name: &Bytes, id: &[u8]) -> Result<Option<Id>, Stop> {
        const LAST_IN_GROUP: Refusal = Refusal::new(
            "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
             by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty \
             result set.",
        );
        const NEW_WITHOUT_GROUP: Refusal = Refusal::new(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        );
        let stream = match self.member {
            Some([group, _]) => open_group(view, name, group, " in XREADGROUP with GROUP option")?.1,
            None => open(view, name, Kind::Stream)?,
        };
        match (id, self.member) {
            (b"$", Some(_)) => Err(LAST_IN_GROUP.into()),
            (b">", None) => Err(NEW_WITHOUT_GROUP.into()),
            (b"$", None) => Ok(Some(stream.state()?.last_id)),
            (b"+", None) => {
                let last = stream.stored_entries(stream.len().saturating_sub(1)..stream.len())?.pop();
                Ok(Some(last.map_or(Id(0), |(Id(id), _)| Id(id.saturating_sub(1)))))
            }
            (b">", Some(_)) => Ok(None),
            (id, _) => Ok(Some(parse_id(id)?)),
        }
    }

    /// Returns how many entries `XREAD` finds, without reading them.
    fn count_entries(&self, view: &mut Overlay, starts: &[Option<Id>]) -> Result<u64, Stop> {
        let count = |(name, after): (&Bytes, &Option<Id>)| {
            let ranks = open(view, name, Kind::Stream)?.ranks_of_ids(ids_after(after.unwrap_or_default()))?;
            Ok(self.count.min(ranks.end - ranks.start))
        };
        self.names.iter().zip(starts).map(count).sum()
    }

    /// Returns how many entries of a stream a consumer gets, after `delivered` entries of other streams.
    fn deliveries_max(&self, [group, consumer]: [&Bytes; 2], delivered: u64) -> u64 {
        if self.needs_no_ack {
            return self.count;
        }
        let fitting = BATCH_OPS_MAX.min(DELIVERED_BYTES_MAX / (DELIVERY_BYTES + 2 * (group.len() + consumer.len())));
        self.count.min((fitting as u64).saturating_sub(delivered).max(1))
    }

    fn deliver_new(
        &self,
        stream: &mut Open,
        member @ [name, consumer]: [&Bytes; 2],
        delivered: u64,
    ) -> Result<Vec<Entry>, Stop> {
        let mut group = stream.group(name)?.unwrap_or_default();
        let entries = entries_after(stream, group.last_id, self.deliveries_max(member, delivered))?;
        if entries.is_empty() {
            return Ok(entries);
        }
        let (extent, delivery) =
            (Extent::of(stream)?, Delivery { consumer: consumer.clone(), time_ms: now_ms(), count: 1 });
        for (id, _) in &entries {
            group = extent.advance(group, *id);
            if !self.needs_no_ack {
                stream.deliver(name, *id, &delivery)?;
            }
        }
        Ok(stream.set_group(name, group).map(|()| entries)?)
    }

    fn deliver_again(
        &self,
        stream: &mut Open,
        member @ [group, consumer]: [&Bytes; 2],
        after: Id,
        delivered: u64,
    ) -> Result<Vec<Entry>, Stop> {
        let ranks = End::First.slice(
            stream.ranks_of_deliveries(group, Some(consumer), ids_after(after))?,
            0..self.deliveries_max(member, delivered),
        );
        let mut entries = Vec::new();
        for (id, delivery) in stream.deliveries(group, Some(consumer), ranks)? {
            let fields = stream.stored_entry(id)?;
            if fields.is_some() {
                stream.deliver(
                    group,
                    id,
                    &Delivery { time_ms: now_ms(), count: delivery.count.saturating_add(1), ..delivery },
                )?;
            }
            entries.push((id, fields.unwrap_or_default()));
        }
        Ok(entries)
    }
}

fn ids_after(id: Id) -> RangeInclusive<Id> {
    id.0.checked_add(1).map_or(id..=Id(0), |next| Id(next)..=*Id::ALL.end())
}

fn entries_after(stream: &Open, id: Id, count: u64) -> Result<Vec<Entry>, Stop> {
    Ok(stream.stored_entries(End::First.slice(stream.ranks_of_ids(ids_after(id))?, 0..count))?)
}

pub(super) fn read(arguments: &[Bytes], view: &mut Overlay, has_group: bool) -> Answer {
    let read = parse(arguments, has_group)?;
    let starts =
        read.names.iter().zip(read.ids).map(|(name, id)| read.start(view, name, id)).collect::<Result<Vec<_>, _>>()?;
    if read.member.is_none() && read.names.len() > 1 {
        check_count(read.count_entries(view, &starts)?)?;
    }
    let (mut found, mut count) = (Vec::new(), 0);
    for (name, &start) in read.names.iter().zip(&starts) {
        let mut stream = open(view, name, Kind::Stream)?;
        let entries = match (read.member, start) {
            (Some(member), None) => read.deliver_new(&mut stream, member, count)?,
            (Some(member), Some(after)) => read.deliver_again(&mut stream, member, after, count)?,
            (None, after) => entries_after(&stream, after.unwrap_or_default(), read.count)?,
        };
        count += entries.len() as u64;
        check_count(count)?;
        if let Some(member) = read.member {
            let has_got = start.is_none() && !entries.is_empty() && !read.needs_no_ack;
            save_activity(&mut stream, view, member, has_got, "xreadgroup")?;
        }
        if !entries.is_empty() || (has_group && start.is_some()) {
            found.push((Value::Bytes(name.clone()), entries_reply(entries)));
        }
    }
    if !found.is_empty() {
        return Ok(Value::Streams(found));
    }
    let Some(timeout_ms) = read.timeout_ms else { return Ok(Value::NullArray) };
    // `$` means the last id of now.
    let last_arguments = starts.iter().flatten().map(|id| id.to_string().into()).collect();
    Err(Stop::Blocked(Box::new((
        Wait { last_arguments, ..Wait::new(read.names, Kind::Stream, timeout_ms) },
        Value::NullArray,
    ))))
}
