//! Budgets: amounts that many calls share, on any thread, and that are given out in the order of
//! the requests.

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use drey_core::operation::LimitStatus;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use super::shares::Held;

/// The unit of budgets in bytes. With single bytes, large budgets would exceed the numbers of the
/// semaphore.
const UNIT_BYTES: u64 = 1 << 10;

/// The maximum number of units that the semaphore can count.
const UNITS_MAX: u32 = u32::MAX >> 3;

/// A limited amount of bytes or of things.
#[derive(Debug)]
pub struct Budget {
    units: Arc<Semaphore>,
    units_max: AtomicU32,
    unit: u64,
    reduction: Mutex<Option<Reduction>>,
}

/// The units that a reduced budget must still lose, because they are in use. The reduction waits
/// for them in the queue of the semaphore, which assigns them even if the future is not polled.
struct Reduction {
    units: u32,
    taking: Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send>>,
}

impl Reduction {
    /// Returns whether all units were returned. They are then removed from the budget.
    fn is_done(&mut self) -> bool {
        match self.taking.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(taken) => {
                taken.into_iter().for_each(OwnedSemaphorePermit::forget);
                true
            }
            Poll::Pending => false,
        }
    }
}

impl fmt::Debug for Reduction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Reduction").field("units", &self.units).finish_non_exhaustive()
    }
}

impl Budget {
    /// Creates a budget of this many bytes.
    pub fn of_bytes(bytes: u64) -> Budget {
        Budget::new(bytes, UNIT_BYTES)
    }

    /// Creates a budget of this many things.
    pub fn of_count(count: u64) -> Budget {
        Budget::new(count, 1)
    }

    fn new(amount: u64, unit: u64) -> Budget {
        let units_max = units(amount, unit).min(UNITS_MAX);
        Budget {
            units: Arc::new(Semaphore::new(units_max as usize)),
            units_max: units_max.into(),
            unit,
            reduction: Mutex::default(),
        }
    }

    /// Changes the size of the budget. If more than the new size is in use, nothing is available
    /// until enough was returned.
    pub fn resize(&self, amount: u64) {
        let units_max = units(amount, self.unit).min(UNITS_MAX);
        let mut reduction = self.reduction.lock().unwrap_or_else(PoisonError::into_inner);
        // An earlier reduction that is not complete gives back the units that it got.
        let unfinished =
            reduction.take().and_then(|mut former| (!former.is_done()).then_some(former.units)).unwrap_or(0);
        let present = self.units_max.swap(units_max, Ordering::Relaxed) + unfinished;
        if units_max >= present {
            self.units.add_permits((units_max - present) as usize);
            return;
        }
        let units = present - units_max;
        let mut reduced = Reduction { units, taking: Box::pin(Arc::clone(&self.units).acquire_many_owned(units)) };
        if !reduced.is_done() {
            *reduction = Some(reduced);
        }
    }

    /// Takes this amount, if it is available now.
    pub fn try_take(&self, amount: u64) -> Option<Permit> {
        let units = Arc::clone(&self.units).try_acquire_many_owned(self.units(amount)).ok()?;
        Some(Permit { units, unit: self.unit, attached: None })
    }

    /// Takes this amount. Waits for it behind all earlier requests.
    pub async fn take(&self, amount: u64) -> Permit {
        let units = Arc::clone(&self.units).acquire_many_owned(self.units(amount)).await;
        Permit { units: units.expect("the semaphore is never closed"), unit: self.unit, attached: None }
    }

    /// Returns the amount that is in use.
    pub fn taken(&self) -> u64 {
        u64::from(self.units_max()).saturating_sub(self.units.available_permits() as u64) * self.unit
    }

    /// Converts an amount to units. A request for more than the whole budget gets all of it.
    fn units(&self, amount: u64) -> u32 {
        units(amount, self.unit).min(self.units_max())
    }

    fn units_max(&self) -> u32 {
        self.units_max.load(Ordering::Relaxed)
    }
}

fn units(amount: u64, unit: u64) -> u32 {
    u32::try_from(amount.div_ceil(unit)).unwrap_or(u32::MAX)
}

/// A part of a budget. It is returned when this is dropped.
#[derive(Debug)]
pub struct Permit {
    units: OwnedSemaphorePermit,
    unit: u64,
    attached: Option<Box<Attached>>,
}

/// What is returned together with a permit.
#[derive(Debug)]
enum Attached {
    /// The same amount of an identity's share.
    Share(Permit),
    Held {
        _resources: [Held; 2],
    },
}

impl Permit {
    /// Adds the same amount of an identity's share, which grows and shrinks with the permit.
    pub(super) fn with_share(self, share: Option<Permit>) -> Permit {
        Permit { attached: share.map(|share| Box::new(Attached::Share(share))), ..self }
    }

    /// Adds resources that are held as long as the permit.
    pub(super) fn with_held(self, resources: [Held; 2]) -> Permit {
        Permit { attached: Some(Box::new(Attached::Held { _resources: resources })), ..self }
    }

    /// Returns the amount.
    pub fn amount(&self) -> u64 {
        self.units.num_permits() as u64 * self.unit
    }

    /// Adds another part of the same budget.
    pub fn merge(&mut self, more: Permit) {
        self.units.merge(more.units);
        match (self.attached.as_deref_mut(), more.attached.map(|more| *more)) {
            (Some(Attached::Share(share)), Some(Attached::Share(more)))
                if Arc::ptr_eq(share.units.semaphore(), more.units.semaphore()) =>
            {
                share.merge(more);
            }
            // The connection serves another identity now. The first one keeps its part.
            (Some(_), _) => {}
            (None, more) => self.attached = more.map(Box::new),
        }
    }

    /// Keeps this amount, and returns the rest to the budget.
    pub fn shrink(&mut self, amount: u64) {
        let surplus = self.units.num_permits().saturating_sub(units(amount, self.unit) as usize);
        drop(self.units.split(surplus));
        if let Some(Attached::Share(share)) = self.attached.as_deref_mut() {
            share.shrink(amount);
        }
    }
}

/// A limit as operators see it: its name, its option, and the number of refusals.
#[derive(Debug)]
pub struct Limit {
    /// Its name in `drey node`.
    pub name: &'static str,
    /// The option that sets it.
    pub flag: &'static str,
    /// The maximum.
    max: AtomicU64,
    /// Whether the memory budget allows less than the option.
    is_reduced: AtomicBool,
    refused: AtomicU64,
}

impl Limit {
    /// Creates a limit without refusals.
    pub fn new(name: &'static str, flag: &'static str, max: u64) -> Limit {
        Limit { name, flag, max: AtomicU64::new(max), is_reduced: AtomicBool::new(false), refused: AtomicU64::new(0) }
    }

    /// Returns the maximum.
    pub fn max(&self) -> u64 {
        self.max.load(Ordering::Relaxed)
    }

    /// Changes the maximum.
    pub fn set_max(&self, max: u64) {
        self.set_within(max, u64::MAX);
    }

    /// Changes the maximum to that of the option, or to what the memory budget allows, if that is less.
    pub(super) fn set_within(&self, wanted: u64, allowed: u64) {
        self.max.store(wanted.min(allowed), Ordering::Relaxed);
        self.is_reduced.store(allowed < wanted, Ordering::Relaxed);
    }

    /// Returns the option that would raise the limit.
    pub fn option(&self) -> &'static str {
        if self.is_reduced.load(Ordering::Relaxed) { "--memory" } else { self.flag }
    }

    /// Counts a refusal.
    pub fn refuse(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the state of the limit with this current use.
    pub fn status(&self, used: u64) -> LimitStatus {
        LimitStatus { name: self.name, used, max: self.max(), refused: self.refused.load(Ordering::Relaxed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};
    use std::pin::pin;

    #[test]
    fn a_budget_is_given_out_in_the_order_of_the_requests() {
        let budget = Budget::of_bytes(10 << 10);
        let mut held = budget.try_take(8 << 10).unwrap();
        assert_eq!(budget.taken(), 8 << 10);
        assert!(budget.try_take(3 << 10).is_none());
        let mut first = pin!(budget.take(4 << 10));
        let mut second = pin!(budget.take(1));
        assert!(block_on(poll_once(first.as_mut())).is_none());
        assert!(block_on(poll_once(second.as_mut())).is_none(), "it fits, but others came first");
        held.shrink(6 << 10);
        assert!(block_on(poll_once(first.as_mut())).is_some());
        assert!(block_on(poll_once(second.as_mut())).is_some(), "the first was dropped");
        drop(held);
        assert_eq!(budget.taken(), 0);
    }

    #[test]
    fn a_reduced_budget_first_recovers_the_excess() {
        let budget = Budget::of_count(10);
        let mut held = budget.try_take(8).unwrap();
        budget.resize(4);
        assert!(budget.try_take(1).is_none());
        held.shrink(4);
        assert!(budget.try_take(1).is_none(), "four of four are in use");
        held.shrink(3);
        let one = budget.try_take(1).unwrap();
        assert!(budget.try_take(1).is_none());
        drop((held, one));
        assert_eq!((budget.taken(), budget.try_take(100).unwrap().amount()), (0, 4));
    }

    #[test]
    fn a_budget_in_use_can_be_resized_repeatedly() {
        let budget = Budget::of_count(10);
        let mut held = budget.try_take(10).unwrap();
        budget.resize(2);
        held.shrink(7);
        for size in [5, 1, 9, 3, 12] {
            budget.resize(size);
        }
        assert_eq!((budget.taken(), held.amount()), (7, 7));
        drop(held);
        assert_eq!((budget.taken(), budget.try_take(100).unwrap().amount()), (0, 12));
    }

    #[test]
    fn a_request_for_more_than_the_budget_gets_all_of_it() {
        let budget = Budget::of_bytes(1 << 20);
        let all = budget.try_take(1 << 40).unwrap();
        assert_eq!(budget.taken(), 1 << 20);
        drop(all);
        assert_eq!(Budget::of_bytes(u64::MAX).taken(), 0);
    }
}
