//! Commands on the members of sorted sets.

use bytes::Bytes;
use drey_core::collection::operation::Verb;
use drey_service::Overlay;
use drey_service::collections::{Kind, Scored};

use super::algebra::Operation::{Difference, Intersection, Union};
use super::algebra::{count_of_sorted, of_sorted, store_of_sorted};
use super::arguments::{float, optional_count};
use super::pops::{self, End};
use super::{Answer, Open, browse, create, length, number, open, operations, query, strings, update};
use crate::commands::{Command, Keys, Stop, is};
use crate::doubles::redis_text;
use crate::refusal::Refusal;
use crate::value::Value;

/// The commands of this module.
pub(super) static COMMANDS: &[Command] = &[
    update(
        "ZADD",
        "key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]",
        "1.2.0",
        "Adds members, or changes their scores.",
        zadd,
    ),
    update("ZINCRBY", "key increment member", "1.2.0", "Adds to the score of a member.", |arguments, view| {
        add(arguments, view, Flags { increments: true, ..Flags::default() })
    }),
    update("ZREM", "key member [member ...]", "1.2.0", "Removes members from a sorted set.", |arguments, view| {
        super::remove_members(arguments, view, Kind::SortedSet, "zrem")
    }),
    update("ZPOPMIN", "key [count]", "5.0.0", "Takes the members with the lowest scores.", |arguments, view| {
        pop(arguments, view, End::First)
    }),
    update("ZPOPMAX", "key [count]", "5.0.0", "Takes the members with the highest scores.", |arguments, view| {
        pop(arguments, view, End::Last)
    }),
    update("BZPOPMIN", "key [key ...] timeout", "5.0.0", "Takes the lowest member, or waits.", |arguments, view| {
        pops::blocking(arguments, view, Kind::SortedSet, End::First)
    })
    .with_keys(Keys::AllButLast),
    update("BZPOPMAX", "key [key ...] timeout", "5.0.0", "Takes the highest member, or waits.", |arguments, view| {
        pops::blocking(arguments, view, Kind::SortedSet, End::Last)
    })
    .with_keys(Keys::AllButLast),
    update(
        "ZMPOP",
        "numkeys key [key ...] MIN|MAX [COUNT count]",
        "7.0.0",
        "Takes from the first sorted set that exists.",
        |arguments, view| pops::multiple(arguments, view, Kind::SortedSet, None),
    )
    .with_keys(Keys::Counted(0)),
    update(
        "BZMPOP",
        "timeout numkeys key [key ...] MIN|MAX [COUNT count]",
        "7.0.0",
        "Like ZMPOP, but waits.",
        |arguments, view| pops::multiple(&arguments[1..], view, Kind::SortedSet, arguments.first()),
    )
    .with_keys(Keys::Counted(1)),
    query("ZCARD", "key", "1.2.0", "Returns the size of a sorted set.", |arguments, view| {
        length(arguments, view, Kind::SortedSet)
    }),
    query("ZSCORE", "key member", "1.2.0", "Returns the score of a member.", |arguments, view| {
        Ok(scores(arguments, view)?.remove(0))
    }),
    query("ZMSCORE", "key member [member ...]", "6.2.0", "Returns the scores of members.", |arguments, view| {
        scores(arguments, view).map(Value::Array)
    }),
    query("ZRANK", "key member [WITHSCORE]", "2.0.0", "Counts the members before this one.", |arguments, view| {
        rank(arguments, view, End::First)
    }),
    query("ZREVRANK", "key member [WITHSCORE]", "2.0.0", "Counts the members after this one.", |arguments, view| {
        rank(arguments, view, End::Last)
    }),
    query(
        "ZRANDMEMBER",
        "key [count [WITHSCORES]]",
        "6.2.0",
        "Returns random members of a sorted set.",
        |arguments, view| browse::random(arguments, view, Kind::SortedSet),
    ),
    query(
        "ZSCAN",
        "key cursor [MATCH pattern] [COUNT count]",
        "2.8.0",
        "Returns a sorted set in parts.",
        |arguments, view| browse::scan(arguments, view, Kind::SortedSet),
    ),
    query(
        "ZUNION",
        "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE function] [WITHSCORES]",
        "6.2.0",
        "Returns the members of any of the sorted sets, with the SUM, MIN or MAX of their scores.",
        |arguments, view| of_sorted(arguments, view, Union, "zunion"),
    )
    .with_keys(Keys::Counted(0)),
    query(
        "ZINTER",
        "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE function] [WITHSCORES]",
        "6.2.0",
        "Returns the members that all sorted sets have.",
        |arguments, view| of_sorted(arguments, view, Intersection, "zinter"),
    )
    .with_keys(Keys::Counted(0)),
    query(
        "ZDIFF",
        "numkeys key [key ...] [WITHSCORES]",
        "6.2.0",
        "Returns the members that only the first sorted set has.",
        |arguments, view| of_sorted(arguments, view, Difference, "zdiff"),
    )
    .with_keys(Keys::Counted(0)),
    query(
        "ZINTERCARD",
        "numkeys key [key ...] [LIMIT limit]",
        "7.0.0",
        "Counts the result of ZINTER.",
        count_of_sorted,
    )
    .with_keys(Keys::Counted(0)),
    update(
        "ZUNIONSTORE",
        "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE function]",
        "2.0.0",
        "Stores the result of ZUNION.",
        |arguments, view| store_of_sorted(arguments, view, Union, "zunionstore"),
    )
    .with_keys(Keys::FirstAndCounted),
    update(
        "ZINTERSTORE",
        "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE function]",
        "2.0.0",
        "Stores the result of ZINTER.",
        |arguments, view| store_of_sorted(arguments, view, Intersection, "zinterstore"),
    )
    .with_keys(Keys::FirstAndCounted),
    update(
        "ZDIFFSTORE",
        "destination numkeys key [key ...]",
        "6.2.0",
        "Stores the result of ZDIFF.",
        |arguments, view| store_of_sorted(arguments, view, Difference, "zdiffstore"),
    )
    .with_keys(Keys::FirstAndCounted),
];

/// The options of `ZADD`.
#[derive(Default)]
struct Flags {
    only_new: bool,
    only_known: bool,
    only_higher: bool,
    only_lower: bool,
    counts_changes: bool,
    increments: bool,
}

impl Flags {
    /// Takes the options, and returns the members behind them.
    fn parse(&mut self, mut rest: &[Bytes]) -> Result<Vec<Scored>, Refusal> {
        while let [option, others @ ..] = rest {
            let flags = [
                ("NX", &mut self.only_new),
                ("XX", &mut self.only_known),
                ("GT", &mut self.only_higher),
                ("LT", &mut self.only_lower),
                ("CH", &mut self.counts_changes),
                ("INCR", &mut self.increments),
            ];
            let Some((_, flag)) = flags.into_iter().find(|(word, _)| is(option, word)) else { break };
            (*flag, rest) = (true, others);
        }
        let (members @ [_, ..], []) = rest.as_chunks() else { return Err(Refusal::SYNTAX) };
        if self.only_new && self.only_known {
            return Err(Refusal::new("ERR XX and NX options at the same time are not compatible"));
        }
        if u8::from(self.only_new) + u8::from(self.only_higher) + u8::from(self.only_lower) > 1 {
            return Err(Refusal::new("ERR GT, LT, and/or NX options at the same time are not compatible"));
        }
        if self.increments && members.len() > 1 {
            return Err(Refusal::new("ERR INCR option supports a single increment-element pair"));
        }
        members.iter().map(|[score, member]| Ok((member.clone(), float(score)?))).collect()
    }

    /// Returns the new score of a member, if it gets one.
    fn score(&self, before: Option<f64>, given: f64) -> Result<Option<f64>, Refusal> {
        let Some(before) = before else { return Ok((!self.only_known).then_some(given)) };
        match if self.increments { before + given } else { given } {
            score if self.only_new || (self.only_higher && score <= before) || (self.only_lower && score >= before) => {
                Ok(None)
            }
            score if score.is_nan() => Err(Refusal::new("ERR resulting score is not a number (NaN)")),
            score => Ok(Some(score)),
        }
    }
}

pub(super) fn zadd(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    match operations::with_binary_scores(&arguments[1..]) {
        Some(members) => operations::run(Verb::SetScores, &arguments[0], &members, view),
        None => add(arguments, view, Flags::default()),
    }
}

fn add(arguments: &[Bytes], view: &mut Overlay, mut flags: Flags) -> Answer {
    let (members, mut set) = (flags.parse(&arguments[1..])?, open(view, &arguments[0], Kind::SortedSet)?);
    let (mut counted, mut last) = (0, None);
    for (member, given) in members {
        let mut outcome = Ok(None);
        set.update_score(member, |before| {
            outcome = flags.score(before, given);
            let score = outcome.as_ref().ok()?.filter(|score| Some(*score) != before)?;
            counted += u64::from(before.is_none() || flags.counts_changes);
            Some(score)
        })?;
        last = outcome?;
    }
    set.save(view, if flags.increments { "zincr" } else { "zadd" })?;
    Ok(if flags.increments { last.map_or(Value::Null, double) } else { number(counted) })
}

/// Removes members from an end, and returns them in that order.
pub(super) fn take(set: &mut Open, view: &mut Overlay, end: End, count: u64) -> Result<Vec<(Value, Value)>, Stop> {
    let ranks = end.ranks(set.len(), count);
    let taken = end.ordered(set.scored(ranks.clone())?);
    set.remove_ranks(ranks)?;
    set.save(view, end.choose(["zpopmin", "zpopmax"])).map(|()| taken.into_iter().map(scored_pair).collect())
}

fn pop(arguments: &[Bytes], view: &mut Overlay, end: End) -> Answer {
    let (count, mut set) = (optional_count(arguments)?, open(view, &arguments[0], Kind::SortedSet)?);
    let taken = take(&mut set, view, end, count.unwrap_or(1))?;
    Ok(if count.is_some() { Value::Pairs(taken) } else { Value::Array(Value::flat(taken)) })
}

fn scores(arguments: &[Bytes], view: &mut Overlay) -> Result<Vec<Value>, Stop> {
    let set = open(view, &arguments[0], Kind::SortedSet)?;
    arguments[1..].iter().map(|member| Ok(set.score(member)?.map_or(Value::Null, double))).collect()
}

fn rank(arguments: &[Bytes], view: &mut Overlay, end: End) -> Answer {
    let with_score = match &arguments[2..] {
        [] => false,
        [option] if is(option, "WITHSCORE") => true,
        [_] => return Err(Refusal::SYNTAX.into()),
        _ => return Err(Refusal::arity(end.choose(["ZRANK", "ZREVRANK"])).into()),
    };
    let set = open(view, &arguments[0], Kind::SortedSet)?;
    let Some(score) = set.score(&arguments[1])? else {
        return Ok(if with_score { Value::NullArray } else { Value::Null });
    };
    let rank = set.rank_of(score, &arguments[1])?;
    let rank = number(end.choose([rank, set.len().saturating_sub(rank + 1)]));
    Ok(if with_score { Value::Array(vec![rank, double(score)]) } else { rank })
}

fn double(score: f64) -> Value {
    Value::Double(redis_text(score))
}

fn scored_pair((member, score): Scored) -> (Value, Value) {
    (Value::Bytes(member), double(score))
}

pub(super) fn reply(members: Vec<Scored>, with_scores: bool) -> Value {
    match with_scores {
        true => Value::Pairs(members.into_iter().map(scored_pair).collect()),
        false => Value::Array(strings(members.into_iter().map(|(member, _)| member))),
    }
}

pub(super) fn store(view: &mut Overlay, name: &Bytes, members: Vec<Scored>, event: &'static str) -> Answer {
    let mut target = create(view, name, Kind::SortedSet)?;
    members.into_iter().try_for_each(|(member, score)| target.set_score(member, score))?;
    target.store(view, event)
}
