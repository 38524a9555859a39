//! Decides when the next operation starts: in a closed loop when a client is free, in an open loop
//! at its scheduled time.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

use super::timer::Timer;

/// Permission to start one operation.
pub(super) struct Ticket {
    /// Number of earlier tickets.
    pub(super) number: u64,
    /// When the operation is due. Its latency is measured from here.
    pub(super) due: Instant,
}

/// Issues tickets to the clients of a phase.
pub(super) struct Pace {
    next: AtomicU64,
    limit: AtomicU64,
    stopped: AtomicBool,
    schedule: Option<Schedule>,
}

/// The schedule of an open loop.
struct Schedule {
    start: Instant,
    per_second: f64,
    /// Has one permit per ticket that is due and not taken.
    due: Semaphore,
}

impl Schedule {
    fn due_at(&self, number: u64) -> Instant {
        self.start + Duration::from_secs_f64(number as f64 / self.per_second)
    }

    /// Returns the number of tickets that are due at `now`. The first one is due at the start.
    fn count_at(&self, now: Instant) -> u64 {
        (now.saturating_duration_since(self.start).as_secs_f64() * self.per_second) as u64 + 1
    }
}

impl Pace {
    /// Creates a closed loop with at most `limit` operations.
    pub(super) fn closed(limit: Option<u64>) -> Self {
        Self {
            next: AtomicU64::new(0),
            limit: AtomicU64::new(limit.unwrap_or(u64::MAX)),
            stopped: AtomicBool::new(false),
            schedule: None,
        }
    }

    /// Creates an open loop without a limit, whose first operation is due at `start`.
    pub(super) fn open(start: Instant, per_second: f64) -> Self {
        let schedule = Schedule { start, per_second, due: Semaphore::new(0) };
        Self { schedule: Some(schedule), ..Self::closed(None) }
    }

    /// Waits for the next ticket. Returns `None` when no more will be issued.
    pub(super) async fn ticket(&self) -> Option<Ticket> {
        if let Some(schedule) = &self.schedule {
            schedule.due.acquire().await.ok()?.forget();
        }
        if self.stopped.load(Ordering::Relaxed) {
            return None;
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        if number >= self.limit.load(Ordering::Relaxed) {
            self.stop();
            return None;
        }
        Some(Ticket {
            number,
            due: self.schedule.as_ref().map_or_else(Instant::now, |schedule| schedule.due_at(number)),
        })
    }

    /// Limits the tickets to `more` further ones.
    pub(super) fn limit_to(&self, more: u64) {
        self.limit.store(self.next.load(Ordering::Relaxed).saturating_add(more), Ordering::Relaxed);
    }

    /// Stops issuing tickets.
    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
        if let Some(schedule) = &self.schedule {
            schedule.due.close();
        }
    }

    /// Returns the due times of operations that no client was free to start before `end`.
    pub(super) fn missed_before(&self, end: Instant) -> impl Iterator<Item = Instant> {
        let taken = self.next.load(Ordering::Relaxed);
        let limit = self.limit.load(Ordering::Relaxed);
        let schedule = self.schedule.as_ref();
        let due = schedule.map_or(0, |schedule| schedule.count_at(end).min(limit));
        (taken..due).filter_map(move |number| Some(schedule?.due_at(number)))
    }

    /// Issues the tickets of an open loop as they become due, until stopped.
    ///
    /// The timers of tokio are rounded to milliseconds, which would add to the latency of each
    /// operation.
    pub(super) async fn dispatch(&self) -> io::Result<()> {
        let Some(schedule) = &self.schedule else { return Ok(()) };
        let timer = Timer::new()?;
        let mut handed_out = 0;
        while !schedule.due.is_closed() {
            let due = schedule.count_at(Instant::now());
            // After a stall of minutes at a high rate, the permits could exceed the maximum of a
            // semaphore.
            let more = (due - handed_out).min((Semaphore::MAX_PERMITS - schedule.due.available_permits()) as u64);
            schedule.due.add_permits(more as usize);
            handed_out += more;
            timer.sleep_until(schedule.due_at(handed_out)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closed_loop_stops_at_its_limit() {
        let pace = Pace::closed(Some(2));
        assert_eq!(pace.ticket().await.unwrap().number, 0);
        assert_eq!(pace.ticket().await.unwrap().number, 1);
        assert!(pace.ticket().await.is_none());
        assert_eq!(pace.missed_before(Instant::now()).count(), 0);
    }

    #[tokio::test]
    async fn a_later_limit_counts_further_tickets() {
        let pace = Pace::closed(None);
        for _ in 0..5 {
            pace.ticket().await.unwrap();
        }
        pace.limit_to(1);
        assert_eq!(pace.ticket().await.unwrap().number, 5);
        assert!(pace.ticket().await.is_none());
    }

    #[tokio::test]
    async fn an_open_loop_keeps_its_schedule_and_reports_missed_operations() {
        let start = Instant::now();
        let pace = Pace::open(start, 2_000.0);
        let take = async {
            for number in 0..20 {
                let ticket = pace.ticket().await.unwrap();
                assert_eq!(ticket.number, number);
                assert_eq!(ticket.due, start + Duration::from_micros(500 * number));
                assert!(Instant::now() >= ticket.due, "a ticket was issued before it was due");
            }
            pace.stop();
            assert!(pace.ticket().await.is_none());
        };
        let (dispatched, ()) = tokio::join!(pace.dispatch(), take);
        dispatched.unwrap();
        // Tickets 0 to 19 were taken; 20 to 24 were due by 12.2 ms.
        let missed: Vec<Instant> = pace.missed_before(start + Duration::from_micros(12_200)).collect();
        assert_eq!(missed.len(), 5);
        assert_eq!(missed[0], start + Duration::from_millis(10));
    }
}
