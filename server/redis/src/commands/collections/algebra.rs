//! Unions, intersections and differences of sets and sorted sets. A member of a set has the score 1.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::limits::ELEMENTS_PER_COMMAND_MAX;
use drey_service::Overlay;
use drey_service::collections::{Kind, Scored, check_count};

use super::arguments::{at_least, float, or_all, pairs};
use super::{Answer, Open, create, number, open_any, sorted_sets, strings};
use crate::commands::{Stop, integer, is};
use crate::refusal::Refusal;
use crate::value::Value;

/// The most members that a command looks up in other sets.
const LOOKUPS_MAX: u64 = 8 * ELEMENTS_PER_COMMAND_MAX;
const NEGATIVE_LIMIT: &str = "ERR LIMIT can't be negative";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

struct Operand {
    set: Open,
    weight: f64,
}

struct Formula {
    operation: Operation,
    operands: Vec<Operand>,
    aggregate: fn(f64, f64) -> f64,
}

fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

fn sum(one: f64, other: f64) -> f64 {
    or_zero(one + other)
}

impl Operand {
    fn members(&self) -> Result<impl Iterator<Item = Scored>, Stop> {
        let members = match self.set.kind() {
            Kind::Set => self.set.cells(0..u64::MAX)?.into_iter().map(|cell| (cell.key, 1.0)).collect(),
            _ => self.set.scored(0..u64::MAX)?,
        };
        Ok(members.into_iter().map(|(member, score)| (member, or_zero(score * self.weight))))
    }

    fn score(&self, member: &[u8]) -> Result<Option<f64>, Stop> {
        let score =
            if self.set.kind() == Kind::Set { self.set.get(member)?.map(|_| 1.0) } else { self.set.score(member)? };
        Ok(score.map(|score| score * self.weight))
    }
}

impl Formula {
    fn new(names: &[Bytes], view: &mut Overlay, operation: Operation, kinds: &[Kind]) -> Result<Formula, Stop> {
        let operands = names.iter().map(|name| open_any(view, name, kinds).map(|set| Operand { set, weight: 1.0 }));
        Ok(Formula { operation, operands: operands.collect::<Result<_, _>>()?, aggregate: sum })
    }

    fn evaluate(mut self) -> Result<Vec<Scored>, Stop> {
        if self.operation != Operation::Difference {
            self.operands.sort_by_key(|operand| operand.set.len());
        }
        if self.operation == Operation::Union { self.union() } else { self.filter_first() }
    }

    fn union(&self) -> Result<Vec<Scored>, Stop> {
        check_count(self.operands.iter().map(|operand| operand.set.len()).sum())?;
        let mut all = BTreeMap::new();
        for operand in &self.operands {
            for (member, score) in operand.members()? {
                all.entry(member).and_modify(|known| *known = (self.aggregate)(*known, score)).or_insert(score);
            }
        }
        Ok(all.into_iter().collect())
    }

    /// Only the first set is read as a whole, so the others may have any size.
    fn filter_first(&self) -> Result<Vec<Scored>, Stop> {
        let (mut kept, mut lookups) = (self.operands[0].members()?.collect::<Vec<_>>(), 0);
        for other in self.operands[1..].iter().filter(|other| !other.set.is_empty()) {
            lookups += kept.len() as u64;
            if lookups > LOOKUPS_MAX {
                return Err(Refusal::error(format_args!(
                    "the command needs more than {LOOKUPS_MAX} lookups: use fewer keys"
                ))
                .into());
            }
            for (member, score) in std::mem::take(&mut kept) {
                match (self.operation, other.score(&member)?) {
                    (Operation::Intersection, Some(other)) => kept.push((member, (self.aggregate)(score, other))),
                    (Operation::Difference, None) => kept.push((member, score)),
                    _ => {}
                }
            }
        }
        Ok(kept)
    }

    fn count(self, limit: u64) -> Answer {
        Ok(number((self.evaluate()?.len() as u64).min(limit)))
    }

    /// Applies `WEIGHTS` and `AGGREGATE`. Returns whether `WITHSCORES` is among the options.
    fn configure(&mut self, mut options: &[Bytes], is_stored: bool) -> Result<bool, Refusal> {
        let (combines, mut with_scores) = (self.operation != Operation::Difference, false);
        while let Some(option) = options.split_off_first() {
            match option.to_ascii_uppercase().as_slice() {
                b"WEIGHTS" if combines => {
                    let weights = options.split_off(..self.operands.len()).ok_or(Refusal::SYNTAX)?;
                    for (operand, weight) in self.operands.iter_mut().zip(weights) {
                        operand.weight = float(weight).map_err(|_| Refusal::new("ERR weight value is not a float"))?;
                    }
                }
                b"AGGREGATE" if combines => {
                    self.aggregate = match options.split_off_first().map(|name| name.to_ascii_uppercase()).as_deref() {
                        Some(b"SUM") => sum,
                        Some(b"MIN") => f64::min,
                        Some(b"MAX") => f64::max,
                        _ => return Err(Refusal::SYNTAX),
                    }
                }
                b"WITHSCORES" if !is_stored => with_scores = true,
                _ => return Err(Refusal::SYNTAX),
            }
        }
        Ok(with_scores)
    }
}

fn limit(options: &[Bytes]) -> Result<u64, Refusal> {
    pairs(options).try_fold(u64::MAX, |_, pair| match pair? {
        [option, value] if is(option, "LIMIT") => at_least(value, 0, NEGATIVE_LIMIT).map(or_all),
        _ => Err(Refusal::SYNTAX),
    })
}

pub(super) fn of_sets(arguments: &[Bytes], view: &mut Overlay, operation: Operation) -> Answer {
    let members = Formula::new(arguments, view, operation, &[Kind::Set])?.evaluate()?;
    Ok(Value::Set(strings(members.into_iter().map(|(member, _)| member))))
}

pub(super) fn store_of_sets(
    arguments: &[Bytes],
    view: &mut Overlay,
    operation: Operation,
    name: &'static str,
) -> Answer {
    let members = Formula::new(&arguments[1..], view, operation, &[Kind::Set])?.evaluate()?;
    let mut target = create(view, &arguments[0], Kind::Set)?;
    members.into_iter().try_for_each(|(member, _)| target.set(member, Bytes::new()).map(drop))?;
    target.store(view, name)
}

pub(super) fn count_of_sets(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let keys = at_least(&arguments[0], 1, "ERR numkeys should be greater than 0")?;
    let (names, options) = arguments[1..]
        .split_at_checked(keys as usize)
        .ok_or(Refusal::new("ERR Number of keys can't be greater than number of args"))?;
    let limit = limit(options)?;
    Formula::new(names, view, Operation::Intersection, &[Kind::Set])?.count(limit)
}

/// Opens the keys behind their number. Also returns the options.
fn counted<'a>(
    arguments: &'a [Bytes],
    view: &mut Overlay,
    operation: Operation,
    name: &str,
) -> Result<(Formula, &'a [Bytes]), Stop> {
    let keys @ 1.. = integer(&arguments[0])? else {
        return Err(Refusal::error(format_args!("at least 1 input key is needed for '{name}' command")).into());
    };
    let (names, options) = arguments[1..].split_at_checked(keys as usize).ok_or(Refusal::SYNTAX)?;
    Ok((Formula::new(names, view, operation, &[Kind::SortedSet, Kind::Set])?, options))
}

pub(super) fn of_sorted(arguments: &[Bytes], view: &mut Overlay, operation: Operation, name: &str) -> Answer {
    let (mut formula, options) = counted(arguments, view, operation, name)?;
    let (with_scores, mut members) = (formula.configure(options, false)?, formula.evaluate()?);
    members.sort_by(|one, other| (one.1 + 0.0).total_cmp(&(other.1 + 0.0)).then_with(|| one.0.cmp(&other.0)));
    Ok(sorted_sets::reply(members, with_scores))
}

pub(super) fn store_of_sorted(
    arguments: &[Bytes],
    view: &mut Overlay,
    operation: Operation,
    name: &'static str,
) -> Answer {
    let (mut formula, options) = counted(&arguments[1..], view, operation, name)?;
    formula.configure(options, true)?;
    sorted_sets::store(view, &arguments[0], formula.evaluate()?, name)
}

pub(super) fn count_of_sorted(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (formula, options) = counted(arguments, view, Operation::Intersection, "zintercard")?;
    formula.count(limit(options)?)
}
