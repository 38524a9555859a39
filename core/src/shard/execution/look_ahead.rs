//! Lets a round win although the keys that it reads keep expiring.
//!
//! A fence holds writes, but not the clock. So a round that has lost against it runs again *ahead*: on
//! the keys as they will be at a moment after its end. Its write waits for that moment, and is stamped
//! with exactly it. The round then takes effect at one point in time, and no key expires early or late.

/// A round that takes this long runs ahead after its first loss. A shorter one tries again first.
const SLOW_ROUND_MS_MIN: u64 = 20;
/// The time that a round may take beyond that of its last run, in addition to a quarter of that.
const MARGIN_MS: u64 = 10;

/// What an executor knows about its losses against the clock.
#[derive(Debug, Default)]
pub(super) struct LookAhead {
    /// How far ahead the next round runs.
    lead_ms: Option<u64>,
    /// When the last round began, on the clock of the group.
    began_ms: u64,
    /// How long that round took, if a key that it read expired before its write.
    outdated_after_ms: Option<u64>,
    has_lost: bool,
}

impl LookAhead {
    /// Returns whether the next round runs ahead.
    pub(super) fn is_planned(&self) -> bool {
        self.lead_ms.is_some()
    }

    /// Begins a round. Returns the time of its write, if it runs ahead.
    pub(super) fn begin(&mut self, clock_ms: u64) -> Option<u64> {
        self.began_ms = clock_ms;
        self.outdated_after_ms = None;
        self.lead_ms.take().map(|lead_ms| clock_ms + lead_ms)
    }

    /// Notes the write of a round that has not run ahead.
    pub(super) fn proposed(&mut self, clock_ms: u64, first_expiry_ms: Option<u64>) {
        let is_outdated = first_expiry_ms.is_some_and(|expiry_ms| expiry_ms <= clock_ms);
        self.outdated_after_ms = is_outdated.then(|| clock_ms.saturating_sub(self.began_ms));
    }

    pub(super) fn won(&mut self) {
        self.has_lost = false;
    }

    /// Notes that a round with so many tasks has lost. Smaller rounds are the first remedy for quick ones.
    pub(super) fn lost(&mut self, tasks: usize, lead_ms_max: u64) {
        let Some(took_ms) = self.outdated_after_ms else { return };
        if took_ms >= SLOW_ROUND_MS_MIN || (tasks == 1 && self.has_lost) {
            self.plan(took_ms, lead_ms_max);
        }
        self.has_lost = true;
    }

    /// Notes that a round that ran ahead has ended after the time of its write.
    pub(super) fn missed(&mut self, clock_ms: u64, lead_ms_max: u64) {
        self.plan(clock_ms.saturating_sub(self.began_ms) * 3 / 2, lead_ms_max);
    }

    fn plan(&mut self, took_ms: u64, lead_ms_max: u64) {
        self.lead_ms = Some((took_ms + took_ms / 4 + MARGIN_MS).min(lead_ms_max));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the time of the write of the round after one that lost.
    fn after_loss(look_ahead: &mut LookAhead, took_ms: u64, first_expiry_ms: u64) -> Option<u64> {
        look_ahead.proposed(1_000 + took_ms, Some(first_expiry_ms));
        look_ahead.lost(1, 2_000);
        look_ahead.begin(1_000)
    }

    #[test]
    fn only_losses_against_the_clock_let_a_round_run_ahead() {
        let mut look_ahead = LookAhead::default();
        assert_eq!(look_ahead.begin(1_000), None);
        assert_eq!(after_loss(&mut look_ahead, 100, 5_000), None);
        assert_eq!(after_loss(&mut look_ahead, 0, 900), None);
        assert_eq!(after_loss(&mut look_ahead, 0, 900), Some(1_010));
        look_ahead.won();
        assert_eq!(after_loss(&mut look_ahead, 100, 1_050), Some(1_135));
        look_ahead.missed(3_000, 2_000);
        assert_eq!(look_ahead.begin(3_000), Some(5_000));
    }
}
