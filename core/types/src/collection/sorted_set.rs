//! Sorted sets. The keys of the elements are a score and a member. A second table has the score of
//! each member. A score has eight bytes that sort as its number does.

use std::ops::{ControlFlow, Range};

use bytes::{Buf, Bytes};

use super::change::Change;
use super::edit::Edit;
use super::lean_reads::LeanReads;
use super::{Cell, Collection, ELEMENTS, Pages, Result, check_count, check_size};

pub(super) const SCORES: usize = 1;
pub const SCORE_BYTES: usize = size_of::<u64>();
const SIGN: u64 = 1 << 63;

/// A member with its score.
pub type Scored = (Bytes, f64);

fn sortable(score: f64) -> u64 {
    // The sum makes 0 of -0.
    let bits = (score + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

fn take_score(bytes: &mut Bytes) -> f64 {
    let bits = bytes.try_get_u64().unwrap_or(SIGN);
    f64::from_bits(if bits & SIGN == 0 { !bits } else { bits ^ SIGN })
}

fn key_of(score: f64, member: &[u8]) -> Bytes {
    [&sortable(score).to_be_bytes(), member].concat().into()
}

pub(super) fn scored(Cell { mut key, .. }: Cell) -> Scored {
    let score = take_score(&mut key);
    (key, score)
}

impl<P: Pages> Collection<P> {
    /// Returns the score of a member.
    pub fn score(&self, member: &[u8]) -> Result<Option<f64>> {
        Ok(self.get_in(SCORES, member)?.as_mut().map(take_score))
    }

    /// Adds or moves a member. The score must be a number.
    pub fn set_score(&mut self, member: Bytes, score: f64) -> Result<()> {
        self.update_score(member, |_| Some(score))
    }

    /// Like [`Collection::set_score`], if `update` returns a score for the present one.
    pub fn update_score(&mut self, member: Bytes, update: impl FnOnce(Option<f64>) -> Option<f64>) -> Result<()> {
        let former = self.get_in(SCORES, &member)?;
        let Some(score) = update(former.clone().as_mut().map(take_score)) else { return Ok(()) };
        check_size("member", &member, self.member_bytes_max())?;
        let key = key_of(score, &member);
        // No buffer takes such a member, so one edit can stand for both tables.
        let is_written_once = self.has_format_17 && !Change { key: &key, former: None, value: None }.is_small();
        if !is_written_once {
            self.change(SCORES, &member, former.as_deref(), Some(&key.slice(..SCORE_BYTES)))?;
        }
        if let Some(former) = former {
            self.change(ELEMENTS, &[former, member].concat().into(), Some(&[]), None)?;
        }
        if is_written_once {
            return self.edit(ELEMENTS, Edit::Scored(key)).map(drop);
        }
        self.change(ELEMENTS, &key, None, Some(&Bytes::new()))
    }

    /// Removes a member with its score. Returns whether it existed.
    pub fn remove_scored(&mut self, member: &[u8]) -> Result<bool> {
        let Some(score) = self.remove_from(SCORES, member)? else { return Ok(false) };
        self.change(ELEMENTS, &[&score, member].concat().into(), Some(&[]), None).map(|()| true)
    }

    /// Returns the number of members that come before this one with this score.
    pub fn rank_of(&self, score: f64, member: &[u8]) -> Result<u64> {
        self.rank_in(ELEMENTS, &key_of(score, member))
    }

    /// Returns the number of members with this score or a lower one.
    pub fn rank_after(&self, score: f64) -> Result<u64> {
        self.rank_in(ELEMENTS, &sortable(score).saturating_add(1).to_be_bytes())
    }

    /// Returns members with their scores.
    pub fn scored(&self, ranks: Range<u64>) -> Result<Vec<Scored>> {
        Ok(self.cells(ranks)?.into_iter().map(scored).collect())
    }

    pub(super) fn forget_scores(&mut self, ranks: Range<u64>) -> Result<()> {
        if ranks == (0..self.len()) {
            return self.remove_ranks_from(SCORES, ranks);
        }
        let count = ranks.end.min(self.len()).saturating_sub(ranks.start);
        check_count(count)?;
        if count == 1
            && let Some((member, score)) = self.scored(ranks.clone())?.pop()
        {
            return self.change(SCORES, &member, Some(&sortable(score).to_be_bytes()), None);
        }
        let mut found = Vec::with_capacity(count as usize);
        self.try_visit(ranks, |element| {
            found.push(self.rank_in(SCORES, &scored(element.clone()).0)?);
            Ok(ControlFlow::Continue(()))
        })?;
        self.remove_each_from(SCORES, found)
    }
}
