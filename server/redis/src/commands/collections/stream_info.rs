//! `XINFO`.

use bytes::Bytes;
use drey_core::collection::lean_reads::LeanReads;
use drey_service::Overlay;
use drey_service::collections::stream::{Consumer, Group, Id};

use super::arguments::or_all;
use super::consumer_groups::{Extent, UNKNOWN, no_group};
use super::deliveries::{count_pending, elapsed_ms};
use super::pops::End;
use super::streams::{entries_reply, entry_at, entry_reply, id_reply, open_existing};
use super::subcommands::{bad_options, help};
use super::{Answer, Open, number};
use crate::commands::room::Room;
use crate::commands::{Stop, integer, is};
use crate::value::Value;

const COUNT_DEFAULT: u64 = 10;

type Field = (&'static str, Value);

fn map(fields: impl IntoIterator<Item = Field>) -> Value {
    Value::Map(
        fields.into_iter().map(|(name, value)| (Value::Bytes(Bytes::from_static(name.as_bytes())), value)).collect(),
    )
}

/// Describes items, each within the room that those before it have left.
fn each<T>(items: Vec<T>, mut room: Room, mut describe: impl FnMut(T, Room) -> Answer) -> Answer {
    let describe = |item| {
        let value = describe(item, room)?;
        room.take_value(&value)?;
        Ok(value)
    };
    items.into_iter().map(describe).collect::<Result<_, _>>().map(Value::Array)
}

pub(super) fn describe(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    match (arguments[0].to_ascii_uppercase().as_slice(), &arguments[1..]) {
        (b"STREAM", [name, options @ ..]) => of_stream(
            &open_existing(view, name)?,
            match options {
                [] => None,
                [full] if is(full, "FULL") => Some(COUNT_DEFAULT),
                [full, option, count] if is(full, "FULL") && is(option, "COUNT") => {
                    Some(integer(count)?.try_into().map_or(COUNT_DEFAULT, or_all))
                }
                _ => return Err(bad_options("XINFO", &arguments[0]).into()),
            },
        ),
        (b"GROUPS", [name]) => of_groups(&open_existing(view, name)?),
        (b"CONSUMERS", [name, group]) => {
            let stream = open_existing(view, name)?;
            stream.group(group)?.ok_or_else(|| no_group(name, group))?;
            of_consumers(&stream, group)
        }
        _ => Ok(help("XINFO")),
    }
}

fn position(extent: &Extent, group: Group) -> [Field; 3] {
    [
        ("last-delivered-id", id_reply(group.last_id)),
        ("entries-read", if group.read == UNKNOWN { Value::Null } else { Value::Integer(group.read) }),
        ("lag", extent.lag(group).map_or(Value::Null, Value::Integer)),
    ]
}

fn of_groups(stream: &Open) -> Answer {
    let extent = Extent::of(stream)?;
    each(stream.groups()?, Room::WHOLE, |(name, group), _| {
        let (consumers, pending) = (stream.count_consumers(&name)?, count_pending(stream, &name, None)?);
        let counts = [("name", Value::Bytes(name)), ("consumers", number(consumers)), ("pending", number(pending))];
        Ok(map(counts.into_iter().chain(position(&extent, group))))
    })
}

fn of_consumers(stream: &Open, group: &Bytes) -> Answer {
    each(stream.consumers(group)?, Room::WHOLE, |(name, Consumer { seen_ms, active_ms }), _| {
        Ok(map([
            ("name", Value::Bytes(name.clone())),
            ("pending", number(count_pending(stream, group, Some(&name))?)),
            ("idle", Value::Integer(elapsed_ms(seen_ms))),
            ("inactive", Value::Integer(if active_ms == UNKNOWN { UNKNOWN } else { elapsed_ms(active_ms) })),
        ]))
    })
}

/// With a count, lists so many entries and deliveries.
fn of_stream(stream: &Open, count: Option<u64>) -> Answer {
    let extent = Extent::of(stream)?;
    let describe_group =
        |(name, group), room, count| of_whole_group(stream, &name, position(&extent, group), count, room);
    let mut fields = vec![
        ("length", number(stream.len())),
        // There is no such tree, but clients expect the fields.
        ("radix-tree-keys", number(0)),
        ("radix-tree-nodes", number(0)),
        ("last-generated-id", id_reply(extent.state.last_id)),
        ("max-deleted-entry-id", id_reply(extent.state.deleted_id)),
        ("entries-added", number(extent.state.added)),
        ("recorded-first-entry-id", id_reply(extent.first_id)),
    ];
    let entry = |end| entry_at(stream, end).map(|entry| entry.map_or(Value::Null, entry_reply));
    match count {
        None => fields.extend([
            ("groups", number(stream.count_groups()?)),
            ("first-entry", entry(End::First)?),
            ("last-entry", entry(End::Last)?),
        ]),
        Some(count) => fields.extend([
            ("entries", entries_reply(stream.stored_entries(0..count)?)),
            ("groups", each(stream.groups()?, Room::WHOLE, |group, room| describe_group(group, room, count))?),
        ]),
    }
    Ok(map(fields))
}

fn of_whole_group(stream: &Open, group: &Bytes, position: [Field; 3], count: u64, mut room: Room) -> Answer {
    let consumers = each(stream.consumers(group)?, room, |(name, Consumer { seen_ms, active_ms }), room| {
        let pending = of_deliveries(stream, group, Some(&name), count, room)?;
        let own = [
            ("name", Value::Bytes(name)),
            ("seen-time", Value::Integer(seen_ms)),
            ("active-time", Value::Integer(active_ms)),
        ];
        Ok(map(own.into_iter().chain(pending)))
    })?;
    room.take_value(&consumers)?;
    let fields = [("name", Value::Bytes(group.clone()))].into_iter().chain(position);
    Ok(map(fields.chain(of_deliveries(stream, group, None, count, room)?).chain([("consumers", consumers)])))
}

fn of_deliveries(
    stream: &Open,
    group: &Bytes,
    consumer: Option<&Bytes>,
    count: u64,
    room: Room,
) -> Result<[Field; 2], Stop> {
    let ranks = stream.ranks_of_deliveries(group, consumer, Id::ALL)?;
    let pending = each(
        stream.deliveries(group, consumer, End::First.slice(ranks.clone(), 0..count))?,
        room,
        |(id, delivery), _| {
            let mut row = vec![id_reply(id)];
            row.extend(consumer.is_none().then_some(Value::Bytes(delivery.consumer)));
            row.extend([delivery.time_ms, delivery.count].map(Value::Integer));
            Ok(Value::Array(row))
        },
    )?;
    Ok([("pel-count", number(ranks.end - ranks.start)), ("pending", pending)])
}
