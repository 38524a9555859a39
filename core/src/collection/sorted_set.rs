//! Sorted sets. The keys of the elements are a score and a member. A second table has the score of
//! each member. A score has eight bytes that sort as its number does.

use std::ops::Range;

use bytes::{Buf, Bytes};

use super::edit::Edit;
use super::tree::Target;
use super::{Cell, Collection, ELEMENTS, Pages, Result, check_size};
use crate::limits::MEMBER_BYTES_MAX;

pub(super) const SCORES: usize = 1;
/// A longer member is removed by its rank, which takes less room in the log.
const SHORT_MEMBER_BYTES_MAX: usize = 64;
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
        check_size("member", &member, MEMBER_BYTES_MAX)?;
        let key = key_of(score, &member);
        let former = self.set_in(SCORES, member.clone(), key.slice(..size_of::<u64>()))?;
        let former = former.map(|score| Bytes::from([&score[..], &member].concat()));
        let put = Edit::Put(Target::Key, Cell { key, value: Bytes::new() });
        if !self.pages.are_drafts() || member.len() > SHORT_MEMBER_BYTES_MAX {
            former.map(|former| self.remove(&former)).transpose()?;
            return self.edit(ELEMENTS, put).map(drop);
        }
        let start = self.edits.len();
        former.map(Edit::RemoveKey).iter().chain([&put]).try_for_each(|edit| self.record(ELEMENTS, edit))?;
        self.head.defer(&self.pages, &self.edits[start..])
    }

    /// Removes a member with its score. Returns whether it existed.
    pub fn remove_scored(&mut self, member: &[u8]) -> Result<bool> {
        let Some(score) = self.remove_from(SCORES, member)? else { return Ok(false) };
        self.remove(&[&score, member].concat())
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
        let members = self.scored(ranks)?;
        let ranks = members.iter().map(|(member, _)| self.rank_in(SCORES, member)).collect::<Result<_>>()?;
        self.remove_each_from(SCORES, ranks)
    }
}
