//! `SORT`.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use drey_core::collection::lean_reads::{scored, steps_for};
use drey_core::executor::TaskView;
use drey_core::limits::KEY_BYTES_MAX;
use drey_core::name::Key;
use drey_service::Overlay;
use drey_service::collections::{Kind, check_count};

use super::arguments::float;
use super::pops::End;
use super::text::Text;
use super::{Answer, Open, create, open_any, query, update};
use crate::commands::{Command, Keys, Stop, integer};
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
    )
    .with_keys(Keys::FirstAndStored(1)),
    query(
        "SORT_RO",
        "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA]",
        "7.0.0",
        "Like SORT, but cannot store.",
        |arguments, view| sort(arguments, view, false),
    ),
];

/// A key is compared with about this many others when it is looked up.
const COMPARISONS_PER_LOOKUP: usize = 16;
/// Parsing a byte of a number takes as long as comparing this many.
const COMPARED_PER_PARSED: usize = 32;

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
    if element.len() > KEY_BYTES_MAX {
        return Ok(None);
    }
    view.spend(steps_for(COMPARISONS_PER_LOOKUP * (pattern.len() + element.len())))?;
    let rest = &pattern[star + 1..];
    let arrow = memchr::memmem::find(rest, b"->").filter(|arrow| arrow + 2 < rest.len());
    let Ok(name) = Key::new([&pattern[..star], element, &rest[..arrow.unwrap_or(rest.len())]].concat()) else {
        return Ok(None);
    };
    Ok(match (view.collection(&name)?, arrow) {
        (Some(hash), Some(arrow)) if hash.kind() == Kind::Hash => hash.get(&rest[arrow + 2..])?,
        (Some(bitmap), None) if bitmap.kind() == Kind::Bitmap => Text::get(view, name.as_bytes())?,
        (None, None) => view.entry(&name)?.map(|entry| entry.value.clone()),
        _ => None,
    })
}

fn sorted(elements: Vec<Bytes>, view: &mut Overlay, options: &Options) -> Result<Vec<Bytes>, Stop> {
    let mut weighted = Vec::with_capacity(elements.len());
    for element in elements {
        let text = look_up(view, options.by.map_or(b"#", |by| by), &element)?;
        let number = text.as_ref().filter(|_| !options.as_text);
        view.spend(steps_for(COMPARED_PER_PARSED * number.map_or(0, Bytes::len)))?;
        let weight = number.map_or(Ok(0.0), |text| float(text));
        let weight = weight.map_err(|_| Refusal::new("ERR One or more scores can't be converted into double"))?;
        weighted.push((weight + 0.0, (text.filter(|_| options.as_text), element)));
    }
    let compared_bytes = |(text, element): &(Option<Bytes>, Bytes)| text.as_ref().map_or(0, Bytes::len) + element.len();
    view.spend(sorting_steps(weighted.iter().map(|(_, strings)| compared_bytes(strings))))?;
    weighted.sort_by(|one, other| one.0.total_cmp(&other.0).then_with(|| one.1.cmp(&other.1)));
    Ok(weighted.into_iter().map(|(_, (_, element))| element).collect())
}

/// Returns the steps that it may take to sort strings of these sizes. A sort cannot be stopped.
pub(super) fn sorting_steps(sizes: impl ExactSizeIterator<Item = usize>) -> u64 {
    let comparisons_each = sizes.len().max(1).ilog2() as usize;
    sizes.map(|bytes| steps_for(comparisons_each * bytes)).sum()
}

fn elements(source: &Open, ranks: Range<u64>) -> Result<Vec<Bytes>, Stop> {
    check_count(ranks.end - ranks.start)?;
    let mut elements = Vec::new();
    source.visit(ranks, false, |_, cell| {
        elements.push(match source.kind() {
            Kind::List => cell.value.clone(),
            Kind::SortedSet => scored(cell).0,
            _ => cell.key.clone(),
        });
        ControlFlow::Continue(())
    })?;
    Ok(elements)
}

fn sort(arguments: &[Bytes], view: &mut Overlay, may_store: bool) -> Answer {
    let options = parse(&arguments[1..], may_store)?;
    if options.gets.iter().chain(&options.by).any(|pattern| pattern.len() > KEY_BYTES_MAX) {
        return Err(Refusal::limit(format_args!("a pattern of SORT may have {KEY_BYTES_MAX} bytes")).into());
    }
    let source = open_any(view, &arguments[0], &[Kind::List, Kind::Set, Kind::SortedSet])?;
    let (offset, count) = options.limit.unwrap_or((0, -1));
    let (end, offset) = (End::last_if(options.is_descending), offset.max(0) as u64);
    // A negative count takes all.
    let ranks = end.slice(0..source.len(), offset..offset.saturating_add(count.cast_unsigned()));
    let chosen = match options.by.is_none_or(|by| by.contains(&b'*')) {
        true => {
            let mut all = sorted(elements(&source, 0..source.len())?, view, &options)?;
            all.drain(ranks.start as usize..ranks.end as usize).collect()
        }
        false => elements(&source, ranks)?,
    };
    let mut found = Vec::new();
    for element in end.ordered(chosen) {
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
