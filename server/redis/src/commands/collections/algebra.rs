//! Unions, intersections and differences of sets and sorted sets. A member of a set has the score 1.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use drey_core::collection::lean_reads::{LeanReads, scored, steps_for};
use drey_core::executor::TaskView;
use drey_service::Overlay;
use drey_service::collections::{Cell, Failure, Kind, Scored, check_count};

use super::arguments::{at_least, float, or_all, pairs};
use super::sort::sorting_steps;
use super::{Answer, Open, create, number, open_any, sorted_sets, strings};
use crate::commands::{Stop, integer, is};
use crate::refusal::Refusal;
use crate::value::Value;

/// A union compares each member with about this many others.
const COMPARISONS_PER_MEMBER: usize = 32;
/// Combining so many scores counts as a step of work.
const SCORES_PER_STEP: u64 = 16;
const NEGATIVE_LIMIT: &str = "ERR LIMIT can't be negative";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

impl Operation {
    /// Returns how many operands at the beginning must keep their places.
    fn fixed_operands(self) -> usize {
        usize::from(self == Operation::Difference)
    }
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
    fn member_of(&self, element: &Cell) -> Scored {
        let (member, score) = if self.set.kind() == Kind::Set { (element.key.clone(), 1.0) } else { scored(element) };
        (member, or_zero(score * self.weight))
    }

    fn unweighted_score(&self, member: &[u8]) -> Result<Option<f64>, Failure> {
        if self.set.kind() == Kind::Set { Ok(self.set.get(member)?.map(|_| 1.0)) } else { self.set.score(member) }
    }
}

impl Formula {
    fn new(names: &[Bytes], view: &mut Overlay, operation: Operation, kinds: &[Kind]) -> Result<Formula, Stop> {
        let operands = names.iter().map(|name| open_any(view, name, kinds).map(|set| Operand { set, weight: 1.0 }));
        Ok(Formula { operation, operands: operands.collect::<Result<_, _>>()?, aggregate: sum })
    }

    /// Drops the operands that repeat an earlier one. That changes only the scores of the result.
    fn without_repetitions(mut self) -> Formula {
        let (mut keys, others) = (BTreeSet::new(), self.operands.split_off(self.operation.fixed_operands()));
        self.operands.extend(others.into_iter().filter(|operand| keys.insert(operand.set.key.clone())));
        self
    }

    fn sort_by_size(&mut self) {
        self.operands[self.operation.fixed_operands()..].sort_by_key(|operand| operand.set.len());
    }

    fn evaluate(mut self, view: &Overlay) -> Result<Vec<Scored>, Stop> {
        self.sort_by_size();
        if self.operation == Operation::Union {
            return self.union(view);
        }
        check_count(self.operands[0].set.len())?;
        let mut kept = Vec::new();
        self.filter_first(view, |member| {
            kept.push(member);
            ControlFlow::Continue(())
        })?;
        Ok(kept)
    }

    fn union(&self, view: &Overlay) -> Result<Vec<Scored>, Stop> {
        check_count(self.operands.iter().map(|operand| operand.set.len()).sum())?;
        let mut all = BTreeMap::new();
        for operand in &self.operands {
            operand.set.try_visit(0..u64::MAX, |element| {
                let (member, score) = operand.member_of(element);
                view.spend(steps_for(COMPARISONS_PER_MEMBER * member.len()))?;
                all.entry(member).and_modify(|known| *known = (self.aggregate)(*known, score)).or_insert(score);
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(all.into_iter().collect())
    }

    /// Passes on the members of an intersection or a difference. Only the first set is read as a whole,
    /// so the others may have any size.
    fn filter_first(&self, view: &Overlay, mut keep: impl FnMut(Scored) -> ControlFlow<()>) -> Result<(), Failure> {
        let first = &self.operands[0];
        // A set that is named several times is searched once.
        let mut places = BTreeMap::new();
        let mut distinct = Vec::new();
        let mut weights = Vec::new();
        for other in self.operands[1..].iter().filter(|other| !other.set.is_empty()) {
            let place = *places.entry(&other.set.key).or_insert(distinct.len());
            distinct.extend((place == distinct.len()).then_some(other));
            weights.push((place, other.weight));
        }
        let mut scores = Vec::with_capacity(distinct.len());
        first.set.try_visit(0..u64::MAX, |element| {
            let (member, score) = first.member_of(element);
            scores.clear();
            for other in &distinct {
                match (self.operation, other.unweighted_score(&member)?) {
                    (Operation::Intersection, Some(score)) => scores.push(score),
                    (Operation::Difference, None) => {}
                    _ => return Ok(ControlFlow::Continue(())),
                }
            }
            if self.operation == Operation::Difference {
                return Ok(keep((member, score)));
            }
            view.spend(weights.len() as u64 / SCORES_PER_STEP)?;
            let combine = |sum, (place, weight): &(usize, f64)| (self.aggregate)(sum, scores[*place] * weight);
            Ok(keep((member, weights.iter().fold(score, combine))))
        })
    }

    /// Counts the members of an intersection, up to a limit.
    fn count(self, view: &Overlay, limit: u64) -> Answer {
        let mut formula = self.without_repetitions();
        formula.sort_by_size();
        let most = formula.operands[0].set.len().min(limit);
        if formula.operands.len() == 1 {
            return Ok(number(most));
        }
        check_count(most)?;
        let mut count = 0;
        formula.filter_first(view, |_| {
            count += 1;
            if count < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(number(count))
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
    let members = Formula::new(arguments, view, operation, &[Kind::Set])?.without_repetitions().evaluate(view)?;
    Ok(Value::Set(strings(members.into_iter().map(|(member, _)| member))))
}

pub(super) fn store_of_sets(
    arguments: &[Bytes],
    view: &mut Overlay,
    operation: Operation,
    name: &'static str,
) -> Answer {
    let members = Formula::new(&arguments[1..], view, operation, &[Kind::Set])?.without_repetitions().evaluate(view)?;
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
    Formula::new(names, view, Operation::Intersection, &[Kind::Set])?.count(view, limit)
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
    let (with_scores, mut members) = (formula.configure(options, false)?, formula.evaluate(view)?);
    view.spend(sorting_steps(members.iter().map(|(member, _)| member.len())))?;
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
    let members = formula.evaluate(view)?;
    sorted_sets::store(view, &arguments[0], members, name)
}

pub(super) fn count_of_sorted(arguments: &[Bytes], view: &mut Overlay) -> Answer {
    let (formula, options) = counted(arguments, view, Operation::Intersection, "zintercard")?;
    formula.count(view, limit(options)?)
}
