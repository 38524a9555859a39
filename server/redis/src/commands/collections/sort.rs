//! `SORT`.

use bytes::Bytes;
use drey_core::limits::KEY_BYTES_MAX;
use drey_core::name::Key;
use drey_service::Overlay;
use drey_service::collections::{Kind, check_count};

use super::arguments::float;
use super::pops::End;
use super::{Answer, create, open_any, query, update};
use crate::commands::{Command, Stop, integer};
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    update(
        "SORT",
        "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA] [STORE \
         destination]",
        "1.0.0",
        "Returns or stores the sorted elements of a list, set or sorted set.",
        |arguments, view| sort(arguments, view, true),
    ),
    query(
        "SORT_RO",
        "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA]",
        "7.0.0",
        "Like SORT, but cannot store.",
        |arguments, view| sort(arguments, view, false),
    ),
];

#[derive(Default)]
struct Options<'a> {
    by: Option<&'a Bytes>,
    gets: Vec<&'a Bytes>,
    limit: Option<(i64, i64)>,
    is_descending: bool,
    as_text: bool,
    target: Option<&'a Bytes>,
}

fn parse(mut rest: &[Bytes], may_store: bool) -> Result<Options<'_>, Refusal> {
    let mut options = Options::default();
    while let Some(option) = rest.split_off_first() {
        let mut value = || rest.split_off_first().ok_or(Refusal::SYNTAX);
        match option.to_ascii_uppercase().as_slice() {
            order @ (b"ASC" | b"DESC") => options.is_descending = order == b"DESC",
            b"ALPHA" => options.as_text = true,
            b"BY" => options.by = Some(value()?),
            b"GET" => options.gets.push(value()?),
            b"STORE" if may_store => options.target = Some(value()?),
            b"LIMIT" => {
                let (offset, count) = (value()?, value()?);
                options.limit = Some((integer(offset)?, integer(count)?));
            }
            _ => return Err(Refusal::SYNTAX),
        }
    }
    Ok(options)
}

/// Returns the value or the field that a pattern such as `user:*->name` names for an element.
fn look_up(view: &mut Overlay, pattern: &[u8], element: &Bytes) -> Result<Option<Bytes>, Stop> {
    let Some(star) = memchr::memchr(b'*', pattern) else { return Ok((pattern == b"#").then(|| element.clone())) };
    let rest = &pattern[star + 1..];
    let arrow = memchr::memmem::find(rest, b"->").filter(|arrow| arrow + 2 < rest.len());
    let Ok(name) = Key::new([&pattern[..star], element, &rest[..arrow.unwrap_or(rest.len())]].concat()) else {
        return Ok(None);
    };
    Ok(match (view.collection(&name)?, arrow) {
        (Some(hash), Some(arrow)) if hash.kind() == Kind::Hash => hash.get(&rest[arrow + 2..])?,
        (None, None) => view.get(&name)?.map(|entry| entry.value.clone()),
        _ => None,
    })
}

fn sorted(elements: Vec<Bytes>, view: &mut Overlay, options: &Options) -> Result<Vec<Bytes>, Stop> {
    let mut weighted = Vec::with_capacity(elements.len());
    for element in elements {
        let text = look_up(view, options.by.map_or(b"#", |by| by), &element)?;
        let weight = text.as_ref().filter(|_| !options.as_text).map_or(Ok(0.0), |text| float(text));
        let weight = weight.map_err(|_| Refusal::new("ERR One or more scores can't be converted into double"))?;
        weighted.push((weight + 0.0, (text.filter(|_| options.as_text), element)));
    }
    weighted.sort_by(|one, other| one.0.total_cmp(&other.0).then_with(|| one.1.cmp(&other.1)));
    Ok(weighted.into_iter().map(|(_, (_, element))| element).collect())
}

fn sort(arguments: &[Bytes], view: &mut Overlay, may_store: bool) -> Answer {
    let options = parse(&arguments[1..], may_store)?;
    if options.gets.iter().chain(&options.by).any(|pattern| pattern.len() > KEY_BYTES_MAX) {
        return Err(Refusal::error(format_args!("a pattern of SORT may have {KEY_BYTES_MAX} bytes")).into());
    }
    let source = open_any(view, &arguments[0], &[Kind::List, Kind::Set, Kind::SortedSet])?;
    check_count(source.len())?;
    let mut elements: Vec<Bytes> =
        source.elements(0, usize::MAX)?.0.into_iter().filter_map(|row| row.into_iter().next()).collect();
    if options.by.is_none_or(|by| by.contains(&b'*')) {
        elements = sorted(elements, view, &options)?;
    }
    let ((offset, count), mut found) = (options.limit.unwrap_or((0, -1)), Vec::new());
    for element in End::last_if(options.is_descending)
        .ordered(elements)
        .into_iter()
        .skip(offset.max(0) as usize)
        .take(count as usize)
    {
        check_count((found.len() + options.gets.len()) as u64)?;
        for pattern in &options.gets {
            found.push(look_up(view, pattern, &element)?);
        }
        found.extend(options.gets.is_empty().then_some(Some(element)));
    }
    let Some(target) = options.target else {
        return Ok(Value::Array(found.into_iter().map(Value::of_bytes).collect()));
    };
    let mut list = create(view, target, Kind::List)?;
    (0..).zip(found).try_for_each(|(rank, value)| list.insert(rank, value.unwrap_or_default()))?;
    list.store(view, "sortstore")
}
