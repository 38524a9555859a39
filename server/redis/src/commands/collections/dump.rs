//! `DUMP` and `RESTORE`, whose payloads Redis and Valkey understand.

use bytes::Bytes;
use drey_core::collection::field_expiry::FieldExpiry;
use drey_core::executor::TaskView;
use drey_core::limits::{BATCH_BYTES_MAX, VALUE_BYTES_MAX};
use drey_core::name::Key;
use drey_rdb::payload::{self, Payload};
use drey_rdb::{Content, Error};
use drey_service::Overlay;
use drey_service::collections::{Kind, Part, check_count};

use super::text::Text;
use super::{Answer, COPIED_BYTES_MAX, Command, Stop, create, key, query, update};
use crate::commands::options::{Expiry, Unit};
use crate::commands::{integer, is};
use crate::refusal::Refusal;
use crate::value::Value;

/// The most memory for the elements of a `DUMP`. The payload takes as much twice more.
const DUMPED_BYTES_MAX: usize = 32 << 20;
/// About the memory that a string of an element takes besides its bytes.
const STRING_OVERHEAD_BYTES: usize = 32;

pub(super) static COMMANDS: &[Command] = &[
    query("DUMP", "key", "2.6.0", "Returns the value of a key in the format of RDB files.", dump),
    update(
        "RESTORE",
        "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
        "2.6.0",
        "Creates a key from the reply to DUMP.",
        restore,
    ),
];

fn refusal(error: Error) -> Refusal {
    match error {
        Error::TooLarge => {
            Refusal::limit(format_args!("the value takes more than {BATCH_BYTES_MAX} bytes: use `drey import`"))
        }
        Error::Unknown(_) => Refusal::error(format_args!("Bad data format: {error}")),
        _ => Refusal::new("ERR Bad data format"),
    }
}

fn dump(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let Some(source) = view.collection(&key(&arguments[0])?)?.filter(|found| found.kind() != Kind::Bitmap) else {
        return Ok(Value::of_bytes(Text::get(view, &arguments[0])?.map(|value| payload::of_string(&value))));
    };
    let (mut elements, mut bytes, mut next) = (Vec::new(), 0, Some(0));
    while let Some(rank) = next {
        let part;
        (part, next) = source.live_elements(rank, COPIED_BYTES_MAX)?;
        bytes +=
            part.iter().map(|element| Part::size_of(element) + STRING_OVERHEAD_BYTES * element.len()).sum::<usize>();
        if bytes > DUMPED_BYTES_MAX {
            return Err(Refusal::limit(format_args!(
                "the value takes more than {DUMPED_BYTES_MAX} bytes: use `drey export`"
            ))
            .into());
        }
        elements.extend(part);
    }
    Ok(Value::of_bytes(payload::of_collection(source.kind(), &elements, view.unix_ms()).map_err(refusal)?))
}

fn restore(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (mut replaces, mut unit, mut options) = (false, Unit::MILLISECONDS, arguments[3..].iter());
    while let Some(option) = options.next() {
        match option {
            _ if is(option, "REPLACE") => replaces = true,
            _ if is(option, "ABSTTL") => unit = Unit::UNIX_MILLISECONDS,
            // These only matter for eviction.
            _ if is(option, "IDLETIME") || is(option, "FREQ") => {
                integer(options.next().ok_or(Refusal::SYNTAX)?).map(drop)?
            }
            _ => return Err(Refusal::SYNTAX.into()),
        }
    }
    let key = key(&arguments[0])?;
    if !replaces && view.entry(&key)?.is_some() {
        return Err(Refusal::new("BUSYKEY Target key name already exists.").into());
    }
    let expiry = match integer(&arguments[1])? {
        ..0 => return Err(Refusal::new("ERR Invalid TTL value, must be >= 0").into()),
        0 => None,
        _ => Some(unit.expiry(&arguments[1], "RESTORE", view.unix_ms())?),
    };
    store(view, &key, &arguments[2])?;
    match expiry {
        Some(Expiry::In(ttl_ms)) => view.expire(&key, Some(ttl_ms)).map(drop)?,
        Some(Expiry::Past) => view.delete(&key).map(drop)?,
        None => {}
    }
    Ok(Value::OK)
}

/// Replaces the value of a key.
fn store(view: &mut Overlay, key: &Key, dumped: &[u8]) -> Result<(), Stop> {
    let open = || Payload::open(dumped, BATCH_BYTES_MAX).ok_or(Refusal::WRONG_PAYLOAD);
    let mut payload = open()?;
    let now_ms = view.unix_ms();
    let mut part = payload.next_part(now_ms).map_err(refusal)?;
    let mut target = match &part {
        Content::String(value) if value.len() > VALUE_BYTES_MAX => return Text::store(view, key.as_bytes(), value),
        Content::String(value) => {
            view.put(key, value.clone(), None);
            return Ok(());
        }
        Content::Elements { kind, .. } => create(view, key.as_bytes(), *kind)?,
        Content::Foreign(name) => return Err(Refusal::error(format_args!("Bad data format: it has {name}")).into()),
    };
    let mut position = 0;
    while let Content::Elements { elements, more, .. } = part {
        check_count(position + elements.len() as u64)?;
        target.load(position, &elements)?;
        position += elements.len() as u64;
        if !more {
            break;
        }
        part = payload.next_part(now_ms).map_err(refusal)?;
    }
    if position > 0 {
        return target.save(view, "restore");
    }
    // All fields of a hash may have expired, but no collection is ever dumped without elements.
    match open()?.next_part(0).map_err(refusal)? {
        Content::Elements { elements, .. } if !elements.is_empty() => Ok(view.delete(key).map(drop)?),
        _ => Err(refusal(Error::Damaged("a collection is empty")).into()),
    }
}
