//! `XGROUP`, and the positions of groups in their stream.

use bytes::Bytes;
use drey_node::runtime;
use drey_service::Overlay;
use drey_service::collections::Kind;
use drey_service::collections::stream::{Consumer, Group, Id, State};

use super::pops::End;
use super::streams::{entry_at, parse_bound, parse_id};
use super::subcommands::{bad_options, help};
use super::{Answer, Open, number, open};
use crate::commands::{Stop, integer, is};
use crate::refusal::{Refusal, repeat};
use crate::value::Value;

/// The value of [`Group::read`] if deleted entries hide it.
pub(super) const UNKNOWN: i64 = -1;

/// What tells how far a group has come.
pub(super) struct Extent {
    pub state: State,
    pub first_id: Id,
    len: u64,
}

impl Extent {
    pub(super) fn of(stream: &Open) -> Result<Extent, Stop> {
        Ok(Extent {
            state: stream.state()?,
            first_id: entry_at(stream, End::First)?.unwrap_or_default().0,
            len: stream.len(),
        })
    }

    fn has_gap_from(&self, id: Id) -> bool {
        self.len > 0 && self.state.deleted_id >= id.max(Id(1))
    }

    /// Returns how many entries were added up to an id, if that is known.
    fn added_until(&self, id: Id) -> Option<i64> {
        let State { last_id, added, deleted_id } = self.state;
        let until = match id {
            _ if added == 0 || id == last_id || (self.len == 0 && id < last_id) => added,
            _ if id > self.first_id || self.has_gap_from(self.first_id) || (Id(1)..deleted_id).contains(&id) => {
                return None;
            }
            _ => added.saturating_sub(self.len) + u64::from(id == self.first_id),
        };
        i64::try_from(until).ok()
    }

    /// Returns the count of a group, unless entries that it has not read were deleted.
    fn reliable_count(&self, group: Group) -> Option<i64> {
        (group.read != UNKNOWN && !self.has_gap_from(group.last_id)).then_some(group.read)
    }

    /// Returns a group after it has read its next entry.
    pub(super) fn advance(&self, group: Group, id: Id) -> Group {
        let read = match self.reliable_count(group) {
            Some(read) if group.last_id >= self.first_id => Some(read.saturating_add(1)),
            _ => self.added_until(id),
        };
        Group { last_id: id, read: read.unwrap_or(UNKNOWN) }
    }

    /// Returns how many entries a group has not read, if that is known. As in Valkey, trimmed ones can count.
    pub(super) fn lag(&self, group: Group) -> Option<i64> {
        if self.state.added == 0 {
            return Some(0);
        }
        let read = self.reliable_count(group).or_else(|| self.added_until(group.last_id))?;
        Some((self.state.added as i64).saturating_sub(read))
    }
}

/// Returns the error of `XGROUP` and `XINFO` for a missing group.
pub(super) fn no_group(name: &[u8], group: &[u8]) -> Refusal {
    Refusal::of_text(format!("NOGROUP No such consumer group '{}' for key name '{}'", repeat(group), repeat(name)))
}

/// Opens a stream for a command of consumers. The error ends with `place`.
pub(super) fn open_group(view: &mut Overlay, name: &Bytes, group: &[u8], place: &str) -> Result<(Group, Open), Stop> {
    let stream = open(view, name, Kind::Stream)?;
    let missing = || format!("NOGROUP No such key '{}' or consumer group '{}'{place}", repeat(name), repeat(group));
    Ok((stream.group(group)?.ok_or_else(|| Refusal::of_text(missing()))?, stream))
}

pub(super) fn now_ms() -> i64 {
    runtime::now().wall_ms as i64
}

/// Saves the changes of a consumer's command, and notes its activity.
pub(super) fn save_activity(
    stream: &mut Open,
    view: &mut Overlay,
    [group, name]: [&Bytes; 2],
    has_got: bool,
    event: &'static str,
) -> Result<(), Stop> {
    /// A consumer that polls in vain causes a write only this often.
    const SEEN_STEP_MS: u64 = 50;
    let (known, seen_ms) = (stream.consumer(group, name)?, now_ms());
    if has_got || known.is_none_or(|known| known.seen_ms.abs_diff(seen_ms) >= SEEN_STEP_MS) {
        let active_ms = if has_got { seen_ms } else { known.map_or(UNKNOWN, |known| known.active_ms) };
        stream.set_consumer(group, name, Consumer { seen_ms, active_ms })?;
    }
    stream.save(view, if known.is_some() { event } else { "xgroup-createconsumer" })
}

fn open_stream(view: &mut Overlay, name: &Bytes, may_create: bool) -> Result<Open, Stop> {
    const MISSING: Refusal = Refusal::new(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM \
         option to create an empty stream automatically.",
    );
    Ok(Some(open(view, name, Kind::Stream)?).filter(|stream| may_create || !stream.is_new()).ok_or(MISSING)?)
}

pub(super) fn manage(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    match (arguments[0].to_ascii_uppercase().as_slice(), &arguments[1..]) {
        (action @ (b"CREATE" | b"SETID"), [_, _, _, ..]) => set_position(arguments, view, action == b"CREATE"),
        (b"DESTROY", [name, group]) => {
            let mut stream = open_stream(view, name, false)?;
            let existed = stream.remove_group(group)?;
            view.wake(&stream.key, Kind::Stream);
            stream.save(view, "xgroup-destroy").map(|()| number(existed.into()))
        }
        (action @ (b"CREATECONSUMER" | b"DELCONSUMER"), [name, group, consumer]) => {
            let mut stream = open_stream(view, name, false)?;
            stream.group(group)?.ok_or_else(|| no_group(name, group))?;
            if action == b"DELCONSUMER" {
                let pending = stream.remove_consumer(group, consumer)?;
                return stream.save(view, "xgroup-delconsumer").map(|()| number(pending));
            }
            match stream.consumer(group, consumer)? {
                Some(_) => Ok(number(0)),
                None => save_activity(&mut stream, view, [group, consumer], false, "").map(|()| number(1)),
            }
        }
        _ => Ok(help("XGROUP")),
    }
}

fn set_position(arguments: &[Bytes], view: &mut Overlay, is_new: bool) -> Answer {
    let (name, group, mut options) = (&arguments[1], &arguments[2], &arguments[4..]);
    let (mut may_create, mut read) = (false, UNKNOWN);
    while let Some(option) = options.split_off_first() {
        match options {
            _ if is_new && is(option, "MKSTREAM") => may_create = true,
            [count, rest @ ..] if is(option, "ENTRIESREAD") => (read, options) = (integer(count)?, rest),
            _ => return Err(bad_options("XGROUP", &arguments[0]).into()),
        }
        if read < UNKNOWN {
            return Err(Refusal::new("ERR value for ENTRIESREAD must be positive or -1").into());
        }
    }
    let mut stream = open_stream(view, name, may_create)?;
    let (exists, state) = (stream.group(group)?.is_some(), stream.state()?);
    let last_id = match &arguments[3][..] {
        _ if !is_new && !exists => return Err(no_group(name, group).into()),
        _ if arguments.len() > 6 + usize::from(is_new) => return Err(bad_options("XGROUP", &arguments[0]).into()),
        b"$" => state.last_id,
        end @ (b"-" | b"+") if !is_new => parse_bound(end, End::First)?,
        id => parse_id(id)?,
    };
    if is_new && exists {
        return Err(Refusal::new("BUSYGROUP Consumer Group name already exists").into());
    }
    stream.set_state(state)?;
    stream.set_group(group, Group { last_id, read })?;
    stream.save(view, if is_new { "xgroup-create" } else { "xgroup-setid" }).map(|()| Value::OK)
}
