//! Reads one value, a collection in parts of a bounded size.

use std::io::Read;

use bytes::Bytes;
use drey_core::collection::{Element, Kind, Part};
use drey_core::limits::TTL_MS_MAX;

use crate::format::*;
use crate::input::{Input, text};
use crate::packs::Pack;
use crate::stream_reader::StreamReader;
use crate::{Content, Error, Result};

/// A part ends with the step that reaches this size.
const PART_BYTES: usize = 256 << 10;
/// The container of a list's node that is one element, and no listpack.
const PLAIN_NODE: u64 = 1;

pub(crate) enum Value {
    Whole(Content),
    Collection(CollectionReader),
}

pub(crate) struct CollectionReader {
    pub keeps_expired: bool,
    kind: Kind,
    form: u8,
    /// The number of elements or packs that follow.
    steps: u64,
    /// The times of the fields of a hash count from this one.
    earliest_ms: i64,
    stream: Option<StreamReader>,
}

pub(crate) fn open(input: &mut Input<impl Read>, form: u8, version: u16) -> Result<Value> {
    let is_valkey = version == VALKEY_VERSION;
    let unknown = || Error::Unknown(format!("values of type {form} in version {version} of RDB"));
    let kind = match form {
        EXPIRING_HASH_OF_VALKEY if is_valkey => Kind::Hash,
        EXPIRING_HASH_OF_VALKEY.. if is_valkey => return Err(unknown()),
        STRING => return input.string().map(Content::String).map(Value::Whole),
        MODULE => return skip_module(input).map(|()| Value::Whole(Content::Foreign("the type of a module"))),
        ARRAY => return skip_array(input).map(|()| Value::Whole(Content::Foreign("the type array"))),
        LIST | LIST_ZIPLIST | LIST_OF_ZIPLISTS | LIST_OF_LISTPACKS => Kind::List,
        SET | SET_INTSET | SET_LISTPACK => Kind::Set,
        ZSET | ZSET_WITH_TEXT | ZSET_ZIPLIST | ZSET_LISTPACK => Kind::SortedSet,
        HASH | HASH_ZIPLIST | HASH_LISTPACK | EXPIRING_HASH | EXPIRING_HASH_LISTPACK => Kind::Hash,
        STREAM | STREAM_WITH_COUNTS | STREAM_WITH_ACTIVITY | STREAM_WITH_PRODUCERS | STREAM_WITH_NACKS => Kind::Stream,
        _ => return Err(unknown()),
    };
    let earliest_ms = if matches!(form, EXPIRING_HASH | EXPIRING_HASH_LISTPACK) { input.time_ms()? } else { 0 };
    let stream = (kind == Kind::Stream).then(|| StreamReader::open(input, form)).transpose()?;
    let steps = if stream.is_some() || only_pack(form).is_some() { 1 } else { input.length()? };
    Ok(Value::Collection(CollectionReader { keeps_expired: false, kind, form, steps, earliest_ms, stream }))
}

/// Returns the container of a value that is a single string.
fn only_pack(form: u8) -> Option<Pack> {
    match form {
        LIST_ZIPLIST | ZSET_ZIPLIST | HASH_ZIPLIST => Some(Pack::Ziplist),
        SET_LISTPACK | ZSET_LISTPACK | HASH_LISTPACK | EXPIRING_HASH_LISTPACK => Some(Pack::Listpack),
        SET_INTSET => Some(Pack::Intset),
        _ => None,
    }
}

impl CollectionReader {
    pub(crate) fn is_done(&self) -> bool {
        self.steps == 0
    }

    /// `now_ms` is the Unix time from which the times to live of fields count.
    pub(crate) fn next_part(&mut self, input: &mut Input<impl Read>, now_ms: u64) -> Result<Content> {
        let (mut elements, mut bytes) = (Vec::new(), 0);
        while !self.is_done() && bytes < PART_BYTES {
            let first = elements.len();
            match &mut self.stream {
                Some(stream) => self.steps = stream.step(input, &mut elements)?.into(),
                None => self.step(input, now_ms, &mut elements)?,
            }
            bytes += elements[first..].iter().map(|element| Part::size_of(element)).sum::<usize>();
        }
        Ok(Content::Elements { kind: self.kind, elements, more: !self.is_done() })
    }

    fn step(&mut self, input: &mut Input<impl Read>, now_ms: u64, elements: &mut Vec<Element>) -> Result<()> {
        self.steps -= 1;
        let pack = match self.form {
            LIST_OF_ZIPLISTS => Some(Pack::Ziplist),
            LIST_OF_LISTPACKS => (input.length()? != PLAIN_NODE).then_some(Pack::Listpack),
            form => only_pack(form),
        };
        let Some(pack) = pack else {
            elements.extend(self.element(input, now_ms)?);
            return Ok(());
        };
        let items = pack.items(input.string()?, &mut input.room)?;
        let width = match self.kind {
            _ if self.form == EXPIRING_HASH_LISTPACK => 3,
            Kind::Hash | Kind::SortedSet => 2,
            _ => 1,
        };
        for strings in items.chunks(width) {
            elements.extend(match strings {
                _ if strings.len() < width => return Err(Error::Damaged("an element is incomplete")),
                [name, value, time] => {
                    let expires_ms = Some(parse(time)?).filter(|time| *time != 0);
                    self.field(name.clone(), value.clone(), expires_ms, now_ms)
                }
                [member, score] if self.kind == Kind::SortedSet => Some(scored(member.clone(), parse(score)?)?),
                _ => Some(strings.to_vec()),
            });
        }
        Ok(())
    }

    fn field(&self, name: Bytes, value: Bytes, expires_ms: Option<i64>, now_ms: u64) -> Option<Element> {
        match expires_ms.map(|expires_ms| expires_ms.saturating_sub_unsigned(now_ms)) {
            None => Some(vec![name, value]),
            Some(..=0) if !self.keeps_expired => None,
            Some(ttl_ms) => Some(vec![name, value, text(ttl_ms.max(1).cast_unsigned().min(TTL_MS_MAX))]),
        }
    }

    /// Reads an element that is in no pack. None if it has expired.
    fn element(&self, input: &mut Input<impl Read>, now_ms: u64) -> Result<Option<Element>> {
        let later_ms = if self.form == EXPIRING_HASH { input.length()?.checked_sub(1) } else { None };
        let first = input.string()?;
        Ok(match self.form {
            HASH | EXPIRING_HASH => {
                let expires_ms = later_ms.map(|later_ms| self.earliest_ms.saturating_add_unsigned(later_ms));
                self.field(first, input.string()?, expires_ms, now_ms)
            }
            EXPIRING_HASH_OF_VALKEY => {
                let value = input.string()?;
                self.field(first, value, Some(input.time_ms()?).filter(|time| *time != -1), now_ms)
            }
            ZSET => Some(scored(first, f64::from_le_bytes(input.array()?))?),
            ZSET_WITH_TEXT => Some(scored(first, score_in_text(input)?)?),
            _ => Some(vec![first]),
        })
    }
}

pub(crate) fn parse<T: std::str::FromStr>(text: &[u8]) -> Result<T> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(Error::Damaged("a number is invalid"))
}

fn scored(member: Bytes, score: f64) -> Result<Element> {
    if score.is_nan() {
        return Err(Error::Damaged("a score is not a number"));
    }
    Ok(vec![member, Bytes::copy_from_slice(format!("{score:?}").trim_end_matches(".0").as_bytes())])
}

fn score_in_text(input: &mut Input<impl Read>) -> Result<f64> {
    match input.byte()? {
        253 => Ok(f64::NAN),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        len => parse(&input.bytes(len.into())?),
    }
}

/// A module writes its id, and then each item with its type, so that others can skip it.
pub(crate) fn skip_module(input: &mut Input<impl Read>) -> Result<()> {
    input.length()?;
    loop {
        match input.length()? {
            0 => return Ok(()),
            1 | 2 => input.skip_lengths(1)?,
            3 => input.array::<4>().map(drop)?,
            4 => input.array::<8>().map(drop)?,
            5 => input.skip_string()?,
            _ => return Err(Error::Damaged("the data of a module is invalid")),
        }
    }
}

/// An array has its count, perhaps a position for inserts, and each item with its index and its type.
fn skip_array(input: &mut Input<impl Read>) -> Result<()> {
    let count = input.length()?;
    if input.length()? != 0 {
        input.length()?;
    }
    (0..count).try_for_each(|_| {
        input.length()?;
        match input.length()? {
            0 | 3 => input.skip_string(),
            1 | 2 => input.array::<8>().map(drop),
            _ => Err(Error::Damaged("an item of an array is invalid")),
        }
    })
}
