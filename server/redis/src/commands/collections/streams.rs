//! The table of commands on streams, and those that add, remove and list entries.

use std::ops::RangeInclusive;

use bytes::Bytes;
use drey_core::collection::lean_reads::{Fields, LeanReads};
use drey_node::runtime;
use drey_service::Overlay;
use drey_service::collections::Kind;
use drey_service::collections::stream::{Id, State};

use super::arguments::{or_all, pairs};
use super::pops::End;
use super::{
    Answer, Open, consumer_groups, deliveries, length, number, open, query, stream_info, stream_reads, update,
};
use crate::commands::{Command, Keys, Stop, integer, is};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    update(
        "XADD",
        "key [NOMKSTREAM] [MAXLEN|MINID [=|~] threshold [LIMIT count]] id field value [field value ...]",
        "5.0.0",
        "Adds an entry to a stream. With the id *, it gets the next one.",
        add,
    ),
    update("XTRIM", "key MAXLEN|MINID [=|~] threshold [LIMIT count]", "5.0.0", "Removes the oldest entries.", trim),
    update("XDEL", "key id [id ...]", "5.0.0", "Deletes entries. Returns how many existed.", delete),
    update("XSETID", "key last-id [ENTRIESADDED count] [MAXDELETEDID id]", "5.0.0", "Sets the last id.", set_id),
    query("XLEN", "key", "5.0.0", "Returns the number of entries.", |arguments, view| {
        length(arguments, view, Kind::Stream)
    }),
    query(
        "XRANGE",
        "key first last [COUNT count]",
        "5.0.0",
        "Returns the entries between two ids.",
        |arguments, view| range(arguments, view, End::First),
    ),
    query(
        "XREVRANGE",
        "key last first [COUNT count]",
        "5.0.0",
        "Like XRANGE, from the newest entry.",
        |arguments, view| range(arguments, view, End::Last),
    ),
    query(
        "XREAD",
        "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
        "5.0.0",
        "Returns the entries after an id, or waits for some.",
        |arguments, view| stream_reads::read(arguments, view, false),
    )
    .with_keys(Keys::Streams),
    update(
        "XREADGROUP",
        "GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key ...] id [id ...]",
        "5.0.0",
        "Delivers new entries to a consumer for the id >, or else its pending ones.",
        |arguments, view| stream_reads::read(arguments, view, true),
    )
    .with_keys(Keys::Streams),
    update("XACK", "key group id [id ...]", "5.0.0", "Acknowledges delivered entries.", deliveries::acknowledge),
    query(
        "XPENDING",
        "key group [[IDLE milliseconds] first last count [consumer]]",
        "5.0.0",
        "Describes the entries that were delivered, and not acknowledged.",
        deliveries::pending,
    ),
    update(
        "XCLAIM",
        "key group consumer min-idle-time id [id ...] [IDLE milliseconds] [TIME unix-time-milliseconds] \
         [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]",
        "5.0.0",
        "Gives pending entries to another consumer.",
        deliveries::claim,
    ),
    update(
        "XAUTOCLAIM",
        "key group consumer min-idle-time first [COUNT count] [JUSTID]",
        "6.2.0",
        "Finds idle pending entries, and gives them to a consumer.",
        deliveries::claim_idle,
    ),
    update(
        "XGROUP",
        "subcommand [key group [argument ...]]",
        "5.0.0",
        "Manages groups: CREATE, SETID, DESTROY, CREATECONSUMER, DELCONSUMER.",
        consumer_groups::manage,
    )
    .with_keys(Keys::Second),
    query(
        "XINFO",
        "subcommand [key [argument ...]]",
        "5.0.0",
        "Describes a stream: STREAM, GROUPS, CONSUMERS.",
        stream_info::describe,
    )
    .with_keys(Keys::Second),
];

/// A trim with `~` removes multiples of this number, and by default at most its square, as in Redis.
const TRIM_STEP: u64 = 100;
const INVALID_ID: Refusal = Refusal::new("ERR Invalid stream ID specified as stream command argument");

pub(super) type Entry = (Id, Fields);

pub(super) fn parse_id(text: &[u8]) -> Result<Id, Refusal> {
    Id::parse(text, 0).ok_or(INVALID_ID)
}

/// Parses the bound at this end of a range. Returns the id that it includes.
pub(super) fn parse_bound(text: &[u8], end: End) -> Result<Id, Refusal> {
    let parse = |text| Id::parse(text, end.choose([0, u64::MAX])).ok_or(INVALID_ID);
    let outside = || Refusal::error(format_args!("invalid {} ID for the interval", end.choose(["start", "end"])));
    match text {
        b"-" => Ok(*Id::ALL.start()),
        b"+" => Ok(*Id::ALL.end()),
        [b'(', id @ ..] => parse(id)?.0.checked_add_signed(end.choose([1, -1])).map(Id).ok_or_else(outside),
        id => parse(id),
    }
}

pub(super) fn id_reply(id: Id) -> Value {
    Value::text(id.to_string())
}

/// An entry without fields is one that was deleted.
pub(super) fn entry_reply((id, fields): Entry) -> Value {
    Value::Array(vec![id_reply(id), if fields.count() == 0 { Value::NullArray } else { Value::Fields(fields) }])
}

pub(super) fn entries_reply(entries: Vec<Entry>) -> Value {
    Value::Array(entries.into_iter().map(entry_reply).collect())
}

pub(super) fn entry_at(stream: &Open, end: End) -> Result<Option<Entry>, Stop> {
    Ok(stream.stored_entries(end.ranks(stream.len(), 1))?.pop())
}

pub(super) fn open_existing(view: &mut Overlay, name: &Bytes) -> Result<Open, Stop> {
    Ok(Some(open(view, name, Kind::Stream)?).filter(|stream| !stream.is_new()).ok_or(Refusal::NO_SUCH_KEY)?)
}

enum Threshold {
    Len(u64),
    FirstId(Id),
}

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct Options {
    threshold: Option<Threshold>,
    is_rough: bool,
    limit: Option<u64>,
    must_exist: bool,
}

impl Options {
    /// Takes options from the arguments, until there is something else.
    fn parse(rest: &mut &[Bytes], may_add: bool) -> Result<Options, Refusal> {
        let mut options = Options::default();
        loop {
            *rest = match *rest {
                [option, values @ ..] if (is(option, "MAXLEN") || is(option, "MINID")) && !values.is_empty() => {
                    options.take_threshold(option, values)?
                }
                [option, limit, others @ ..] if is(option, "LIMIT") => {
                    let limit = u64::try_from(integer(limit)?)
                        .map_err(|_| Refusal::new("ERR The LIMIT argument must be >= 0."))?;
                    options.limit = Some(or_all(limit));
                    others
                }
                [option, others @ ..] if may_add && is(option, "NOMKSTREAM") => {
                    options.must_exist = true;
                    others
                }
                _ => return Ok(options),
            };
        }
    }

    fn take_threshold<'a>(&mut self, option: &[u8], mut values: &'a [Bytes]) -> Result<&'a [Bytes], Refusal> {
        if self.threshold.is_some() {
            return Err(Refusal::new("ERR syntax error, MAXLEN and MINID options at the same time are not compatible"));
        }
        if values.len() > 1 && (values[0] == "~" || values[0] == "=") {
            (self.is_rough, values) = (values[0] == "~", &values[1..]);
        }
        let negative = |_| Refusal::new("ERR The MAXLEN argument must be >= 0.");
        self.threshold = Some(match is(option, "MINID") {
            true => Threshold::FirstId(parse_id(&values[0])?),
            false => Threshold::Len(integer(&values[0])?.try_into().map_err(negative)?),
        });
        Ok(&values[1..])
    }

    fn check(&self) -> Result<(), Refusal> {
        let lacking = match (self.limit, &self.threshold) {
            (Some(limit), None) if limit < u64::MAX => "specifying a trimming strategy",
            (Some(_), _) if !self.is_rough => "the special ~ option",
            _ => return Ok(()),
        };
        Err(Refusal::error(format_args!("syntax error, LIMIT cannot be used without {lacking}")))
    }

    /// Returns the number of removed entries.
    fn trim(&self, stream: &mut Open, view: &mut Overlay) -> Result<u64, Stop> {
        let mut count = match self.threshold {
            None => 0,
            Some(Threshold::Len(len)) => stream.len().saturating_sub(len),
            Some(Threshold::FirstId(id)) => stream.ranks_of_ids(id..=id)?.start,
        };
        if self.is_rough {
            count = count.min(self.limit.unwrap_or(TRIM_STEP * TRIM_STEP));
            count -= if count == stream.len() { 0 } else { count % TRIM_STEP };
        }
        stream.remove_ranks(0..count)?;
        stream.save(view, "xtrim").map(|()| count)
    }
}

/// Returns the ids that a new entry may get.
fn parse_new_id(text: &[u8]) -> Result<RangeInclusive<Id>, Refusal> {
    match text {
        b"*" => Ok(Id::new(runtime::now().wall_ms, 0)..=*Id::ALL.end()),
        [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => parse_id(ms).map(|id| id..=Id::new(id.ms(), u64::MAX)),
        id => parse_id(id).map(|id| id..=id),
    }
}

fn add(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let mut fields = &arguments[1..];
    let options = Options::parse(&mut fields, true)?;
    let ids = fields.split_off_first().map_or(Ok(Id::ALL), |id| parse_new_id(id))?;
    options.check()?;
    if fields.is_empty() || !fields.len().is_multiple_of(2) {
        return Err(Refusal::arity("XADD").into());
    }
    if *ids.end() == Id(0) {
        return Err(Refusal::new("ERR The ID specified in XADD must be greater than 0-0").into());
    }
    let mut stream = open(view, &arguments[0], Kind::Stream)?;
    if options.must_exist && stream.is_new() {
        return Ok(Value::Null);
    }
    let next = stream.state()?.last_id.0.checked_add(1);
    let next =
        next.ok_or(Refusal::new("ERR The stream has exhausted the last possible ID, unable to add more items"))?;
    let id = Some(Id(next).max(*ids.start())).filter(|id| ids.contains(id));
    let id =
        id.ok_or(Refusal::new("ERR The ID specified in XADD is equal or smaller than the target stream top item"))?;
    stream.add_entry((id, fields.to_vec()))?;
    stream.save(view, "xadd")?;
    options.trim(&mut stream, view).map(|_| id_reply(id))
}

fn trim(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let mut rest = &arguments[1..];
    let options = Options::parse(&mut rest, false)?;
    if !rest.is_empty() {
        return Err(Refusal::SYNTAX.into());
    }
    options.check()?;
    options.trim(&mut open(view, &arguments[0], Kind::Stream)?, view).map(number)
}

fn delete(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let mut stream = open(view, &arguments[0], Kind::Stream)?;
    let (mut state, len, exists) = (stream.state()?, stream.len(), !stream.is_new());
    for id in arguments[1..].iter().filter(|_| exists) {
        let id = parse_id(id)?;
        let ranks = stream.ranks_of_ids(id..=id)?;
        if !ranks.is_empty() {
            stream.remove_ranks(ranks)?;
            state.deleted_id = state.deleted_id.max(id);
        }
    }
    if stream.len() < len {
        stream.set_state(state)?;
    }
    stream.save(view, "xdel").map(|()| number(len - stream.len()))
}

fn set_id(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (last_id, mut added, mut deleted_id) = (parse_id(&arguments[1])?, None, None);
    let check = |id: Id, name: &str| match last_id < id {
        true => Err(Refusal::error(format_args!("The ID specified in XSETID is smaller than {name}"))),
        false => Ok(id),
    };
    for pair in pairs(&arguments[2..]) {
        match pair? {
            [option, value] if is(option, "ENTRIESADDED") => {
                added = Some(
                    u64::try_from(integer(value)?).map_err(|_| Refusal::new("ERR entries_added must be positive"))?,
                )
            }
            [option, id] if is(option, "MAXDELETEDID") => {
                deleted_id = Some(check(parse_id(id)?, "the provided max_deleted_entry_id")?)
            }
            _ => return Err(Refusal::SYNTAX.into()),
        }
    }
    let mut stream = open_existing(view, &arguments[0])?;
    let state = stream.state()?;
    check(state.deleted_id, "current max_deleted_entry_id")?;
    check(entry_at(&stream, End::Last)?.unwrap_or_default().0, "the target stream top item")?;
    if added.is_some_and(|added| added < stream.len()) {
        return Err(
            Refusal::new("ERR The entries_added specified in XSETID is smaller than the target stream length").into()
        );
    }
    let deleted_id = deleted_id.filter(|id| *id != Id(0)).unwrap_or(state.deleted_id);
    stream.set_state(State { last_id, added: added.unwrap_or(state.added), deleted_id })?;
    stream.save(view, "xsetid").map(|()| Value::OK)
}

fn range(arguments: &[Bytes], view: &mut Overlay, end: End) -> Answer {
    let (first, last) = end.choose([(&arguments[1], &arguments[2]), (&arguments[2], &arguments[1])]);
    let ids = parse_bound(first, End::First)?..=parse_bound(last, End::Last)?;
    let count = pairs(&arguments[3..]).try_fold(i64::MAX, |_, pair| match pair? {
        [option, count] if is(option, "COUNT") => integer(count),
        _ => Err(Refusal::SYNTAX),
    })?;
    let stream = open(view, &arguments[0], Kind::Stream)?;
    if count <= 0 && !stream.is_new() {
        return Ok(Value::NullArray);
    }
    Ok(entries_reply(end.ordered(stream.stored_entries(end.slice(stream.ranks_of_ids(ids)?, 0..count as u64))?)))
}
