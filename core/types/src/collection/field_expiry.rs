//! The fields of a hash that expire. Such a hash has two more tables: the deadline of each of these
//! fields, and a schedule whose keys are a deadline and a field. A deadline is a time on the group's
//! clock, in eight bytes that sort as it does.
//!
//! A field no longer exists once the state has reached its deadline. It keeps its rank until the
//! state machine sweeps the hash.

use std::ops::{ControlFlow, Range};

use bytes::{Buf, Bytes};

use super::head::Head;
use super::lean_reads::{HELD_BYTES_MAX, LeanReads};
use super::{Cell, Collection, ELEMENTS, Element, Kind, Pages, Result, check_count, too_many_bytes};
use crate::error::Error;
use crate::limits::TTL_MS_MAX;

pub(super) const DEADLINES: usize = 1;
pub(super) const SCHEDULE: usize = 2;

/// The time at which a collection is used.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    /// Times to live count from here.
    pub now_ms: u64,
    /// Fields that expire up to this time do not exist.
    pub hidden_ms: u64,
}

impl Clock {
    pub fn at(clock_ms: u64) -> Clock {
        Clock { now_ms: clock_ms, hidden_ms: clock_ms }
    }

    /// Returns the time that a field has left, as long as it exists.
    pub(super) fn ttl_ms(self, deadline_ms: u64) -> u64 {
        deadline_ms.saturating_sub(self.now_ms).max(1)
    }
}

/// How much a sweep may still remove. It ends after the field that uses this up.
#[derive(Clone, Copy, Debug)]
pub struct Allowance {
    pub fields: usize,
    pub bytes: usize,
}

impl Allowance {
    pub fn is_used_up(self) -> bool {
        self.fields == 0 || self.bytes == 0
    }
}

fn take_deadline(bytes: &mut Bytes) -> u64 {
    bytes.try_get_u64().unwrap_or_default()
}

fn scheduled(deadline_ms: u64, field: &[u8]) -> Bytes {
    [&deadline_ms.to_be_bytes(), field].concat().into()
}

impl Head {
    /// Returns whether it is a hash with the tables for deadlines.
    pub fn has_deadlines(&self) -> bool {
        self.kind == Kind::Hash && self.tables.len() > SCHEDULE
    }

    /// Plans its next sweep for the time at which its first field expires.
    pub fn plan_sweep(&mut self, pages: &dyn Pages) -> Result<()> {
        if self.has_deadlines() {
            let mut first = None;
            let mut take = |_, cell: &Cell| {
                first = Some(take_deadline(&mut cell.key.clone()).max(1));
                ControlFlow::Break(())
            };
            _ = self.tables[SCHEDULE].visit(pages, 0, &(0..1), false, &mut take)?;
            self.sweep_ms = first;
        }
        Ok(())
    }
}

/// The times to live of a hash's fields.
///
/// [`Collection::get`] and [`Collection::scan`] leave out expired fields, and [`Collection::set`] ends a
/// time to live. [`Collection::len`] and reads by rank still count them.
pub trait FieldExpiry {
    /// Returns the time that a field has left, which is at least 1 ms. The field must exist.
    fn field_ttl_ms(&self, field: &[u8]) -> Result<Option<u64>>;

    /// Sets the time to live of a field, which must exist.
    fn expire_field(&mut self, field: &Bytes, ttl_ms: Option<u64>) -> Result<()>;

    /// Sets a field. If it exists, it keeps its time to live.
    fn replace_field(&mut self, field: Bytes, value: Bytes) -> Result<()>;

    /// Returns the number of elements that have not expired.
    fn live_len(&self) -> Result<u64>;

    /// Like [`Collection::cells`], for all elements that have not expired. Without their values, these may have any size.
    fn live_cells(&self, with_values: bool) -> Result<Vec<Cell>>;

    /// Turns ranks among the elements that have not expired into ranks among all.
    fn add_expired_ranks(&self, ranks: &mut [u64]) -> Result<()>;

    /// Like [`Collection::elements`], which has no expired fields either. Returns the rank at which to continue.
    fn live_elements(&self, rank: u64, bytes_max: usize) -> Result<(Vec<Element>, Option<u64>)>;
}

impl<P: Pages> FieldExpiry for Collection<P> {
    fn field_ttl_ms(&self, field: &[u8]) -> Result<Option<u64>> {
        Ok(self.deadline_ms(field)?.map(|deadline_ms| self.clock.ttl_ms(deadline_ms)))
    }

    fn expire_field(&mut self, field: &Bytes, ttl_ms: Option<u64>) -> Result<()> {
        let Some(ttl_ms) = ttl_ms else { return self.forget_deadline(field).map(drop) };
        if !self.has_format_17 && !self.head.has_deadlines() {
            return Err(Error::invalid("fields cannot expire until all members are upgraded").into());
        }
        if !(1..=TTL_MS_MAX).contains(&ttl_ms) {
            return Err(Error::invalid(format!("the time to live of a field is 1 to {TTL_MS_MAX} ms")).into());
        }
        let deadline_ms = self.clock.now_ms.saturating_add(ttl_ms);
        if let Some(mut former) = self.set_in(DEADLINES, field.clone(), scheduled(deadline_ms, &[]))? {
            self.remove_from(SCHEDULE, &scheduled(take_deadline(&mut former), field))?;
        }
        self.set_in(SCHEDULE, scheduled(deadline_ms, field), Bytes::new()).map(drop)
    }

    fn replace_field(&mut self, field: Bytes, value: Bytes) -> Result<()> {
        if self.has_expired(&field)? { self.set(field, value) } else { self.set_value(field, value) }.map(drop)
    }

    fn live_len(&self) -> Result<u64> {
        Ok(self.len().saturating_sub(self.count_expired()?))
    }

    fn live_cells(&self, with_values: bool) -> Result<Vec<Cell>> {
        check_count(self.live_len()?)?;
        let (mut expired, mut cells, mut bytes) = (self.expired_fields()?.into_iter().peekable(), Vec::new(), 0);
        self.try_visit(0..u64::MAX, |cell| {
            if expired.next_if_eq(&cell.key).is_none() {
                let value = if with_values { cell.value.clone() } else { Bytes::new() };
                bytes += if with_values { cell.size() } else { 0 };
                cells.push(Cell { key: cell.key.clone(), value });
            }
            if bytes > HELD_BYTES_MAX { Err(too_many_bytes().into()) } else { Ok(ControlFlow::Continue(())) }
        })?;
        Ok(cells)
    }

    fn add_expired_ranks(&self, ranks: &mut [u64]) -> Result<()> {
        let live_before = |(expired, field): (u64, Bytes)| Ok(self.rank_in(ELEMENTS, &field)?.saturating_sub(expired));
        let live_before: Vec<u64> = (0..).zip(self.expired_fields()?).map(live_before).collect::<Result<_>>()?;
        ranks.iter_mut().for_each(|rank| *rank += live_before.partition_point(|before| before <= rank) as u64);
        Ok(())
    }

    fn live_elements(&self, rank: u64, bytes_max: usize) -> Result<(Vec<Element>, Option<u64>)> {
        self.elements_from(rank, bytes_max)
    }
}

impl<P: Pages> Collection<P> {
    pub(super) fn deadline_ms(&self, field: &[u8]) -> Result<Option<u64>> {
        let found = if self.head.has_deadlines() { self.get_in(DEADLINES, field)? } else { None };
        Ok(found.map(|mut deadline| take_deadline(&mut deadline)))
    }

    pub(super) fn has_expired(&self, field: &[u8]) -> Result<bool> {
        Ok(self.deadline_ms(field)?.is_some_and(|deadline_ms| deadline_ms <= self.clock.hidden_ms))
    }

    pub fn count_expired(&self) -> Result<u64> {
        let first_live = self.clock.hidden_ms.saturating_add(1).to_be_bytes();
        if self.head.has_deadlines() { self.rank_in(SCHEDULE, &first_live) } else { Ok(0) }
    }

    /// Returns them in their order.
    fn expired_fields(&self) -> Result<Vec<Bytes>> {
        let mut fields = Vec::new();
        let mut collect = |_, cell: &Cell| {
            fields.push(cell.key.slice(size_of::<u64>().min(cell.key.len())..));
            ControlFlow::Continue(())
        };
        if let count @ 1.. = self.count_expired()? {
            self.pages.spend(count)?;
            _ = self.root(SCHEDULE).visit(&self.pages, 0, &(0..count), false, &mut collect)?;
        }
        fields.sort_unstable();
        Ok(fields)
    }

    /// Returns whether the field had expired.
    pub(super) fn forget_deadline(&mut self, field: &[u8]) -> Result<bool> {
        let former = if self.head.has_deadlines() { self.remove_from(DEADLINES, field)? } else { None };
        let Some(deadline_ms) = former.map(|mut deadline| take_deadline(&mut deadline)) else { return Ok(false) };
        self.remove_from(SCHEDULE, &scheduled(deadline_ms, field)).map(|_| deadline_ms <= self.clock.hidden_ms)
    }

    /// Precedes the removal of the fields with these ranks.
    pub(super) fn forget_deadlines(&mut self, ranks: Range<u64>) -> Result<()> {
        if ranks == (0..self.len()) {
            return [DEADLINES, SCHEDULE]
                .into_iter()
                .try_for_each(|table| self.remove_ranks_from(table, 0..self.root(table).totals.count));
        }
        check_count(ranks.end.min(self.len()).saturating_sub(ranks.start))?;
        self.cells(ranks)?.iter().try_for_each(|cell| self.forget_deadline(&cell.key).map(drop))
    }

    /// Removes expired fields, the earliest first. All at once cost as much as one. After each field,
    /// `page_cost` returns the further bytes that count against the allowance.
    pub fn sweep(&mut self, allowance: &mut Allowance, page_cost: impl Fn(&P) -> usize) -> Result<()> {
        let mut expired = self.count_expired()?;
        if expired > 0 && expired >= self.len() {
            allowance.fields = allowance.fields.saturating_sub(1);
            return self.remove_ranks(0..self.len());
        }
        while expired > 0 && !allowance.is_used_up() {
            let Cell { key: mut field, .. } = self.cells_of(SCHEDULE, 0..1)?.pop().unwrap_or_default();
            take_deadline(&mut field);
            self.remove_ranks_from(SCHEDULE, 0..1)?;
            self.remove_from(DEADLINES, &field)?;
            let value = self.remove_from(ELEMENTS, &field)?.unwrap_or_default();
            allowance.fields -= 1;
            allowance.bytes = allowance.bytes.saturating_sub(3 * field.len() + value.len() + page_cost(&self.pages));
            expired -= 1;
        }
        Ok(())
    }
}
