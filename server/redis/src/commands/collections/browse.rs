//! Scans and random choices, which are alike for hashes, sets and sorted sets.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use drey_core::collection::field_expiry::FieldExpiry;
use drey_core::executor::TaskView;
use drey_service::Overlay;
use drey_service::collections::{Kind, check_count};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::arguments::negatable;
use super::{Answer, Open, open, strings};
use crate::commands::room::Room;
use crate::commands::scan::{SCAN_COUNT_DEFAULT, checked_pattern, matching_steps, parse_count, parse_cursor, scanned};
use crate::commands::{Stop, cursors, is};
use crate::doubles::redis_text;
use crate::refusal::Refusal;
use crate::value::Value;

/// One step returns a collection up to this length, as in Redis.
const SMALL_MAX: u64 = 128;
const STEP_MAX: u64 = 10_000;
/// A step ends after the element that reaches this size.
const STEP_BYTES_MAX: usize = 1 << 20;

pub(super) fn scan(arguments: &[Bytes], view: &mut Overlay, kind: Kind) -> Answer {
    let (cursor, found) = (parse_cursor(&arguments[1])?, open(view, &arguments[0], kind)?);
    let (mut pattern, mut count, mut with_values) = (None, SCAN_COUNT_DEFAULT, kind != Kind::Set);
    let mut options = arguments[2..].iter().filter(|_| !found.is_empty());
    while let Some(option) = options.next() {
        let mut value = || options.next().ok_or(Refusal::SYNTAX);
        match (option.to_ascii_uppercase().as_slice(), kind) {
            (b"MATCH", _) => pattern = Some(checked_pattern(value()?)?),
            (b"COUNT", _) => count = parse_count(value()?)?.min(STEP_MAX),
            (b"NOVALUES", Kind::Hash) | (b"NOSCORES", Kind::SortedSet) => with_values = false,
            _ => return Err(Refusal::SYNTAX.into()),
        }
    }
    let (owner, bucket) = view.caller().ok_or(Stop::Unread)?;
    let from = cursors::last_key(owner.number(), bucket, cursor).unwrap_or_default();
    let (cells, next) = found.scan(&from, if found.len() <= SMALL_MAX { SMALL_MAX } else { count }, STEP_BYTES_MAX)?;
    if let Some(pattern) = &pattern {
        view.spend(cells.iter().map(|cell| matching_steps(pattern.as_bytes().len(), cell.key.len())).sum())?;
    }
    let longest = cells.iter().map(|cell| cell.key.len()).max().unwrap_or_default();
    let (matcher, mut values) = (pattern.map(|pattern| pattern.matcher(longest)), Vec::new());
    for cell in cells.into_iter().filter(|cell| matcher.as_ref().is_none_or(|matcher| matcher.matches(&cell.key))) {
        let score = if kind == Kind::SortedSet { found.score(&cell.key)? } else { None };
        values.push(cell.key);
        values.extend(with_values.then(|| score.map_or(cell.value, |score| redis_text(score).into())));
    }
    Ok(scanned(next.map_or(0, |next| cursors::remember(owner.number(), bucket, &next)), strings(values)))
}

/// Returns different ranks, or any ranks for a negative count.
pub(super) fn random_ranks(len: u64, count: i64) -> Result<Vec<u64>, Stop> {
    let mut rng = SmallRng::seed_from_u64(RandomState::new().hash_one(()));
    let wanted = if count < 0 && len > 0 { count.unsigned_abs() } else { count.unsigned_abs().min(len) };
    check_count(wanted)?;
    Ok(match count {
        ..0 => (0..wanted).map(|_| rng.random_range(0..len)).collect(),
        _ => rand::seq::index::sample(&mut rng, len as usize, wanted as usize).iter().map(|rank| rank as u64).collect(),
    })
}

/// Returns a copy of a member, or of a field, for a reply. If it is wanted, also its score or its value.
///
/// Without a copy, each would keep its own version of a page with buffered changes.
pub(super) fn pick(found: &Open, rank: u64, with_value: bool, room: &mut Room) -> Result<(Value, Value), Stop> {
    let mut copy =
        |string: &[u8]| room.take_string(string.len()).map(|()| Value::Bytes(Bytes::copy_from_slice(string)));
    if found.kind() == Kind::SortedSet {
        let (member, score) = found.scored(rank..rank + 1)?.pop().unwrap_or_default();
        return Ok((copy(&member)?, if with_value { Value::Double(redis_text(score)) } else { Value::Null }));
    }
    let cell = found.cells(rank..rank + 1)?.pop().unwrap_or_default();
    Ok((copy(&cell.key)?, if with_value { copy(&cell.value)? } else { Value::Null }))
}

pub(super) fn random(arguments: &[Bytes], view: &mut Overlay, kind: Kind) -> Answer {
    if kind == Kind::Set && arguments.len() > 2 {
        return Err(Refusal::SYNTAX.into());
    }
    let count = arguments.get(1).map(|count| negatable(count)).transpose()?;
    let with_values = match arguments {
        [_] | [_, _] => false,
        [_, _, option] if is(option, if kind == Kind::Hash { "WITHVALUES" } else { "WITHSCORES" }) => true,
        _ => return Err(Refusal::SYNTAX.into()),
    };
    let (found, mut room) = (open(view, &arguments[0], kind)?, Room::WHOLE);
    let mut ranks = random_ranks(found.live_len()?, count.unwrap_or(1))?;
    found.add_expired_ranks(&mut ranks)?;
    let mut chosen: Vec<_> =
        ranks.into_iter().map(|rank| pick(&found, rank, with_values, &mut room)).collect::<Result<_, _>>()?;
    Ok(match count {
        None => chosen.pop().map_or(Value::Null, |(member, _)| member),
        Some(_) if with_values => Value::Pairs(chosen),
        Some(_) => Value::Array(chosen.into_iter().map(|(member, _)| member).collect()),
    })
}
