//! Decides which job of the pool runs next.
//!
//! Each lane has a limit on the jobs that run at once, and its clients take turns. Reads of the
//! disk can take all CPU time of a machine, and a lower priority of their threads does not help:
//! the shard and the kernel do half of their work. So while they give way, they are paced to a share
//! of the CPU time.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use drey_core::executor::Turns;

use super::ClientId;
use crate::memory::RunningReads;

/// The number of reads of keys that may wait for the disk at once.
const DISK_READS_MAX: usize = 32;
/// Reads of keys that take less on average are served by the page cache. More threads than cores
/// would only slow them down.
const CACHED_READ_MAX: Duration = Duration::from_micros(30);
/// Paced jobs take one in this many seconds of each core.
const PACED_ONE_IN: u32 = 20;
/// The longest pause that jobs earn. A job of any length holds others back for no longer.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// How late a paced job may start without delaying the next one.
const LATE_MAX: Duration = Duration::from_micros(100);

/// The kinds of jobs, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Fetches a key that a write will read, or frees views.
    Prefetch,
    /// Reads a few keys.
    Keys,
    /// Reads a page of a scan, or many keys.
    Ranges,
    /// Reads for a snapshot or a scrub, or does a job of a spool. One job runs at a time.
    Background,
}

const LANES: [Lane; 4] = [Lane::Prefetch, Lane::Keys, Lane::Ranges, Lane::Background];

pub(super) struct Schedule<J> {
    queues: [Queue<J>; LANES.len()],
    cores: usize,
    affordable: RunningReads,
    /// No paced job starts earlier.
    paced_at: Instant,
    /// The lane of the last job of a client.
    last_lane: Lane,
}

struct Queue<J> {
    jobs: BTreeMap<ClientId, VecDeque<J>>,
    /// The clients with jobs, in the order of their turns.
    turns: Turns<ClientId>,
    running: usize,
    /// Moving averages of the time of a job, and of its CPU time.
    took: Duration,
    cpu: Duration,
}

pub(super) enum Next<J> {
    Run(J, Ticket),
    /// A job waits until this time.
    At(Instant),
    Nothing,
}

/// A job that runs.
pub(super) struct Ticket {
    lane: Lane,
    /// The pause that it is expected to earn, if it is paced.
    pause: Option<Duration>,
}

impl Ticket {
    pub(super) fn is_paced(&self) -> bool {
        self.pause.is_some()
    }
}

impl<J> Schedule<J> {
    pub(super) fn new(cores: usize, affordable: RunningReads, now: Instant) -> Schedule<J> {
        let queue = |_| Queue {
            jobs: BTreeMap::new(),
            turns: Turns::default(),
            running: 0,
            took: CACHED_READ_MAX,
            cpu: CACHED_READ_MAX,
        };
        Schedule { queues: LANES.map(queue), cores, affordable, paced_at: now, last_lane: Lane::Ranges }
    }

    pub(super) fn push(&mut self, lane: Lane, client: ClientId, job: J) {
        let queue = &mut self.queues[lane as usize];
        let jobs = queue.jobs.entry(client).or_default();
        if jobs.is_empty() {
            queue.turns.push(client.owner, client);
        }
        jobs.push_back(job);
    }

    /// Returns when the next job can start, if there is one.
    pub(super) fn due(&self, now: Instant, gives_way: bool) -> Option<Instant> {
        self.first(now, gives_way).map(|(due, _)| due)
    }

    /// Takes the next job, if it can start now.
    pub(super) fn next(&mut self, now: Instant, gives_way: bool) -> Next<J> {
        let lane = match self.first(now, gives_way) {
            Some((due, _)) if due > now => return Next::At(due),
            Some((_, lane)) => lane,
            None => return Next::Nothing,
        };
        let pause = (gives_way && is_of_client(lane)).then(|| self.pause_after(self.queues[lane as usize].cpu));
        if let Some(pause) = pause {
            self.paced_at = self.paced_at.max(now.checked_sub(LATE_MAX).unwrap_or(now)) + pause;
        }
        if is_of_client(lane) {
            self.last_lane = lane;
        }
        let queue = &mut self.queues[lane as usize];
        let client = queue.turns.pop().expect("the lane has a job");
        let jobs = queue.jobs.get_mut(&client).expect("a client with a turn has jobs");
        let job = jobs.pop_front().expect("a client with a turn has jobs");
        if jobs.is_empty() {
            queue.jobs.remove(&client);
        } else {
            queue.turns.push(client.owner, client);
        }
        queue.running += 1;
        Next::Run(job, Ticket { lane, pause })
    }

    /// Notes how long a job took, and its CPU time if it was paced.
    pub(super) fn finish(&mut self, ticket: Ticket, took: Duration, cpu: Option<Duration>) {
        let average = |average: Duration, sample: Duration| average - average / 16 + sample / 16;
        let queue = &mut self.queues[ticket.lane as usize];
        queue.running -= 1;
        queue.took = average(queue.took, took);
        if let (Some(expected), Some(cpu)) = (ticket.pause, cpu) {
            queue.cpu = average(queue.cpu, cpu);
            self.paced_at = self.paced_at + self.pause_after(cpu) - expected;
        }
    }

    fn first(&self, now: Instant, gives_way: bool) -> Option<(Instant, Lane)> {
        let mut lanes = LANES;
        // Otherwise, paced reads of keys could take every turn.
        if self.last_lane == Lane::Keys {
            lanes.swap(Lane::Keys as usize, Lane::Ranges as usize);
        }
        let has_room = |lane: &Lane| {
            let queue = &self.queues[*lane as usize];
            !queue.turns.is_empty() && queue.running < self.running_max(*lane)
        };
        let due = |lane| if gives_way && is_of_client(lane) { self.paced_at.max(now) } else { now };
        lanes.into_iter().filter(has_room).map(|lane| (due(lane), lane)).min_by_key(|(due, _)| *due)
    }

    fn running_max(&self, lane: Lane) -> usize {
        let RunningReads { keys, ranges } = self.affordable;
        match lane {
            Lane::Keys if self.queues[lane as usize].took < CACHED_READ_MAX => self.cores.max(2).min(keys),
            Lane::Keys => DISK_READS_MAX.max(self.cores).min(keys),
            Lane::Prefetch => DISK_READS_MAX.min(keys) / 2,
            Lane::Ranges => (2 * self.cores).clamp(4, DISK_READS_MAX).min(ranges),
            Lane::Background => 1,
        }
    }

    fn pause_after(&self, cpu: Duration) -> Duration {
        (cpu * PACED_ONE_IN / self.cores as u32).min(PAUSE_MAX)
    }
}

fn is_of_client(lane: Lane) -> bool {
    matches!(lane, Lane::Keys | Lane::Ranges)
}

#[cfg(test)]
mod tests {
    use drey_core::operation::Owner;
    use drey_core::system::Identity;

    use super::*;
    use crate::read_pool::client_of;

    const CPU: Duration = Duration::from_micros(200);

    fn start(schedule: &mut Schedule<u32>, now: Instant, gives_way: bool) -> Option<(u32, Ticket)> {
        match schedule.next(now, gives_way) {
            Next::Run(job, ticket) => Some((job, ticket)),
            Next::At(_) | Next::Nothing => None,
        }
    }

    const AMPLE: RunningReads = RunningReads { keys: 100, ranges: 100 };

    #[test]
    fn no_more_reads_run_than_the_memory_allows() {
        let now = Instant::now();
        for (lane, count) in [(Lane::Keys, 8), (Lane::Prefetch, 4), (Lane::Ranges, 2)] {
            let mut schedule = Schedule::new(16, RunningReads { keys: 8, ranges: 2 }, now);
            (0..100).for_each(|job| schedule.push(lane, ClientId::new(1), job));
            assert_eq!(std::iter::from_fn(|| start(&mut schedule, now, false)).count(), count);
        }
    }

    #[test]
    fn clients_take_turns() {
        let now = Instant::now();
        let mut schedule = Schedule::new(2, AMPLE, now);
        for (client, job) in [(1, 10), (1, 11), (1, 12), (2, 20), (3, 30), (2, 21)] {
            schedule.push(Lane::Keys, ClientId::new(client), job);
        }
        let jobs: Vec<u32> = std::iter::from_fn(|| start(&mut schedule, now, false)).map(|(job, _)| job).collect();
        assert_eq!(jobs, [10, 20, 30, 11, 21, 12]);
    }

    #[test]
    fn many_clients_give_an_identity_no_more_turns() {
        let owner = |name: &str| {
            let name = name.to_owned();
            Owner::of(&Identity { name, token: None, is_admin: false, grants: vec![], created_ms: 0, expires_ms: None })
        };
        let now = Instant::now();
        let mut schedule = Schedule::new(2, AMPLE, now);
        (1..=4).for_each(|client| schedule.push(Lane::Keys, client_of(owner("many"), client.into()), client));
        (50..52).for_each(|job| schedule.push(Lane::Keys, client_of(owner("one"), 5), job));
        let jobs: Vec<u32> = std::iter::from_fn(|| start(&mut schedule, now, false)).map(|(job, _)| job).collect();
        assert_eq!(jobs, [1, 50, 2, 51, 3, 4]);
    }

    #[test]
    fn a_full_lane_holds_up_no_other() {
        let now = Instant::now();
        let mut schedule = Schedule::new(2, AMPLE, now);
        (0..100).for_each(|job| schedule.push(Lane::Keys, ClientId::new(1), job));
        (100..102).for_each(|job| schedule.push(Lane::Background, ClientId::new(0), job));
        let running: Vec<_> = std::iter::from_fn(|| start(&mut schedule, now, false)).collect();
        assert_eq!(running.len(), DISK_READS_MAX + 1);
        let (job, ticket) = running.into_iter().next_back().unwrap();
        assert_eq!(job, 100);
        schedule.finish(ticket, CPU, None);
        assert_eq!(start(&mut schedule, now, false).unwrap().0, 101);
    }

    #[test]
    fn reads_that_give_way_get_their_share_of_the_cores_and_scans_get_turns() {
        let began = Instant::now();
        let mut schedule = Schedule::new(2, AMPLE, began);
        (0..2_000).for_each(|job| schedule.push(Lane::Keys, ClientId::new(1), job));
        schedule.push(Lane::Ranges, ClientId::new(2), 9_999);
        let mut jobs = Vec::new();
        while let Some(now) = schedule.due(began, true).filter(|due| *due < began + 1_000 * CPU) {
            let (job, ticket) = start(&mut schedule, now, true).unwrap();
            schedule.finish(ticket, CPU, Some(CPU));
            jobs.push(job);
        }
        assert_eq!(jobs.len(), 2 * 1_000 / PACED_ONE_IN as usize);
        assert_eq!(jobs[1], 9_999);
        schedule.push(Lane::Prefetch, ClientId::new(0), 7_777);
        assert_eq!(start(&mut schedule, began, true).unwrap().0, 7_777, "writes are not paced");
        assert!(start(&mut schedule, began, true).is_none());
        assert!(start(&mut schedule, began, false).is_some());
    }
}
