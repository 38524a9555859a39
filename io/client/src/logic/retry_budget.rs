//! The budget that limits the load of retries.
//!
//! Without a limit, an overloaded cluster would get the same calls again and again, and become even
//! slower. So a retry costs budget if a node may have worked on the earlier attempt. Every call
//! adds a fifth of a retry to the budget, and every second adds ten, so that a client with few
//! calls can always retry. If the budget is too low, a call waits until it suffices, or until its
//! deadline. Retries are free after failures that cost a node nothing, such as a refused connection
//! or an election.
//!
//! The numbers are those of the retry budgets in Finagle and gRPC.

/// The cost of one retry, in the unit of the budget.
const RETRY: u64 = 1_000;
const PER_CALL: u64 = RETRY / 5;
const PER_MS: u64 = RETRY / 100;
/// The budget of a new client.
const INITIAL: u64 = 100 * RETRY;
/// The maximum budget. It is high because a node can fail with many calls in progress.
const MAX: u64 = 1_000 * RETRY;

#[derive(Debug)]
pub(super) struct RetryBudget {
    left: u64,
    counted_ms: u64,
}

impl Default for RetryBudget {
    fn default() -> RetryBudget {
        RetryBudget { left: INITIAL, counted_ms: 0 }
    }
}

impl RetryBudget {
    /// Adds the share of a new call to the budget.
    pub(super) fn add_call(&mut self) {
        self.left = (self.left + PER_CALL).min(MAX);
    }

    /// Takes the cost of a retry from the budget. Returns false if the budget is too low.
    pub(super) fn try_spend(&mut self, now_ms: u64) -> bool {
        let passed_ms = now_ms.saturating_sub(self.counted_ms);
        self.counted_ms = self.counted_ms.max(now_ms);
        self.left = self.left.saturating_add(passed_ms.saturating_mul(PER_MS)).min(MAX);
        let is_enough = self.left >= RETRY;
        if is_enough {
            self.left -= RETRY;
        }
        is_enough
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_time_add_to_the_budget() {
        let mut budget = RetryBudget::default();
        let mut retries = |now_ms, calls| {
            (0..calls).for_each(|_| budget.add_call());
            (0..).take_while(|_| budget.try_spend(now_ms)).count()
        };
        assert_eq!(retries(0, 0), 100);
        assert_eq!(retries(0, 50), 10);
        assert_eq!(retries(1_000, 0), 10);
        assert_eq!(retries(u64::MAX, 0), 1_000);
        assert_eq!(retries(5, 4), 0, "a clock that goes back adds nothing");
    }
}
