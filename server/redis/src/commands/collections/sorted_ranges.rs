//! Commands on ranges of sorted sets. Each kind of range is translated to ranks.

use std::ops::Range;

use bytes::Bytes;
use drey_service::Overlay;
use drey_service::collections::{Kind, Scored};

use super::arguments::{ranks_between, rounded_float};
use super::pops::End;
use super::{Answer, Open, number, open, query, sorted_sets, update};
use crate::commands::{Command, Keys, Stop, integer};
use crate::refusal::Refusal;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    query(
        "ZRANGE",
        "key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]",
        "1.2.0",
        "Returns the members between two ranks, scores or members.",
        |arguments, view| range(arguments, view, None),
    ),
    query("ZREVRANGE", "key start stop [WITHSCORES]", "1.2.0", "Like ZRANGE with REV.", |arguments, view| {
        range(arguments, view, Some((By::Rank, End::Last)))
    }),
    query(
        "ZRANGEBYSCORE",
        "key min max [WITHSCORES] [LIMIT offset count]",
        "1.0.5",
        "Like ZRANGE with BYSCORE.",
        |arguments, view| range(arguments, view, Some((By::Score, End::First))),
    ),
    query(
        "ZREVRANGEBYSCORE",
        "key max min [WITHSCORES] [LIMIT offset count]",
        "2.2.0",
        "Like ZRANGE with BYSCORE and REV.",
        |arguments, view| range(arguments, view, Some((By::Score, End::Last))),
    ),
    query("ZRANGEBYLEX", "key min max [LIMIT offset count]", "2.8.9", "Like ZRANGE with BYLEX.", |arguments, view| {
        range(arguments, view, Some((By::Member, End::First)))
    }),
    query(
        "ZREVRANGEBYLEX",
        "key max min [LIMIT offset count]",
        "2.8.9",
        "Like ZRANGE with BYLEX and REV.",
        |arguments, view| range(arguments, view, Some((By::Member, End::Last))),
    ),
    update(
        "ZRANGESTORE",
        "destination source min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]",
        "6.2.0",
        "Stores the result of ZRANGE.",
        store,
    )
    .with_keys(Keys::First(2)),
    query("ZCOUNT", "key min max", "2.0.0", "Counts the members between two scores.", |arguments, view| {
        count(arguments, view, By::Score)
    }),
    query("ZLEXCOUNT", "key min max", "2.8.9", "Counts the members between two members.", |arguments, view| {
        count(arguments, view, By::Member)
    }),
    update(
        "ZREMRANGEBYRANK",
        "key start stop",
        "2.0.0",
        "Removes the members between two ranks.",
        |arguments, view| remove(arguments, view, By::Rank, "zremrangebyrank"),
    ),
    update("ZREMRANGEBYSCORE", "key min max", "1.2.0", "Removes the members between two scores.", |arguments, view| {
        remove(arguments, view, By::Score, "zremrangebyscore")
    }),
    update("ZREMRANGEBYLEX", "key min max", "2.8.9", "Removes the members between two members.", |arguments, view| {
        remove(arguments, view, By::Member, "zremrangebylex")
    }),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Member,
}

/// A place between two members.
enum Cut {
    At(End),
    BeforeScore(f64),
    AfterScore(f64),
    BeforeMember(Vec<u8>),
}

impl Cut {
    /// Parses the bound at this end of a range.
    fn parse(text: &[u8], by: By, end: End) -> Result<Cut, Refusal> {
        let is_after = text.starts_with(b"(") == (end == End::First);
        match (by, text) {
            (By::Score, [b'(', score @ ..] | score) => {
                let score = if score.is_empty() { Some(0.0) } else { rounded_float(score) };
                let score = score.ok_or(Refusal::new("ERR min or max is not a float"))?;
                Ok(if is_after { Cut::AfterScore(score) } else { Cut::BeforeScore(score) })
            }
            (_, b"-" | b"+") => Ok(Cut::At(End::last_if(text == b"+"))),
            (_, [b'(' | b'[', member @ ..]) => {
                Ok(Cut::BeforeMember([member, if is_after { &[0] } else { &[] }].concat()))
            }
            _ => Err(Refusal::new("ERR min or max not valid string range item")),
        }
    }

    fn rank(&self, set: &Open) -> Result<u64, Stop> {
        Ok(match self {
            Cut::At(end) => end.choose([0, set.len()]),
            Cut::BeforeScore(score) => set.rank_of(*score, &[])?,
            Cut::AfterScore(score) => set.rank_after(*score)?,
            Cut::BeforeMember(member) => rank_of_member(set, member)?,
        })
    }
}

/// Counts the members below this one. Redis defines that only for equal scores, but clients also use
/// scores that rise with their members. So this bisects the ranks.
fn rank_of_member(set: &Open, member: &[u8]) -> Result<u64, Stop> {
    let mut ranks = 0..set.len();
    while !ranks.is_empty() {
        let middle = ranks.start.midpoint(ranks.end);
        let is_below = set.scored(middle..middle + 1)?.first().is_some_and(|(other, _)| &other[..] < member);
        ranks = if is_below { middle + 1..ranks.end } else { ranks.start..middle };
    }
    Ok(ranks.start)
}

/// Opens a key, and finds the range between the next two arguments, which begins at `end`.
fn find(arguments: &[Bytes], view: &mut Overlay, by: By, end: End) -> Result<(Range<u64>, Open), Stop> {
    if by == By::Rank {
        let (first, last, set) =
            (integer(&arguments[1])?, integer(&arguments[2])?, open(view, &arguments[0], Kind::SortedSet)?);
        return Ok((end.slice(0..set.len(), ranks_between(first, last, set.len())), set));
    }
    let (min, max) = end.choose([(&arguments[1], &arguments[2]), (&arguments[2], &arguments[1])]);
    let (min, max, set) = (
        Cut::parse(min, by, End::First)?,
        Cut::parse(max, by, End::Last)?,
        open(view, &arguments[0], Kind::SortedSet)?,
    );
    let first = min.rank(&set)?;
    Ok((first..max.rank(&set)?.max(first), set))
}

/// Returns the members of a `ZRANGE`, and whether their scores are wanted. Older commands have a
/// `fixed` kind of range.
fn select(
    arguments: &[Bytes],
    view: &mut Overlay,
    fixed: Option<(By, End)>,
    is_stored: bool,
) -> Result<(Vec<Scored>, bool), Stop> {
    let ((mut by, mut end), mut options) = (fixed.unzip(), &arguments[3..]);
    let (mut offset, mut limit, mut with_scores) = (0_i64, -1_i64, false);
    while let Some(option) = options.split_off_first() {
        match (option.to_ascii_uppercase().as_slice(), options) {
            (b"WITHSCORES", _) if !is_stored => with_scores = true,
            (b"LIMIT", [first, count, rest @ ..]) => {
                (offset, limit, options) = (integer(first)?, integer(count)?, rest)
            }
            (b"REV", _) if end.is_none() => end = Some(End::Last),
            (b"BYLEX", _) if by.is_none() => by = Some(By::Member),
            (b"BYSCORE", _) if by.is_none() => by = Some(By::Score),
            _ => return Err(Refusal::SYNTAX.into()),
        }
    }
    let (by, end) = (by.unwrap_or(By::Rank), end.unwrap_or(End::First));
    if by == By::Rank && limit != -1 {
        return Err(Refusal::new(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        )
        .into());
    }
    if by == By::Member && with_scores {
        return Err(Refusal::new("ERR syntax error, WITHSCORES not supported in combination with BYLEX").into());
    }
    // A negative offset skips all members, and a negative limit takes all.
    let ((ranks, set), offset) =
        (find(arguments, view, by, end)?, if by == By::Rank { 0 } else { offset.cast_unsigned() });
    Ok((end.ordered(set.scored(end.slice(ranks, offset..offset.saturating_add(limit.cast_unsigned())))?), with_scores))
}

fn range(arguments: &[Bytes], view: &mut Overlay, fixed: Option<(By, End)>) -> Answer {
    select(arguments, view, fixed, false).map(|(members, with_scores)| sorted_sets::reply(members, with_scores))
}

fn store(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (members, _) = select(&arguments[1..], view, None, true)?;
    sorted_sets::store(view, &arguments[0], members, "zrangestore")
}

fn count(arguments: &[Bytes], view: &mut Overlay, by: By) -> Answer {
    find(arguments, view, by, End::First).map(|(ranks, _)| number(ranks.end - ranks.start))
}

fn remove(arguments: &[Bytes], view: &mut Overlay, by: By, event: &'static str) -> Answer {
    let (ranks, mut set) = find(arguments, view, by, End::First)?;
    set.remove_ranks(ranks.clone())?;
    set.save(view, event).map(|()| number(ranks.end - ranks.start))
}
