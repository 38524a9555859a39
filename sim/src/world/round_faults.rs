//! Faults that aim at the executor of a bucket, right after it has run a round. Its tasks are then
//! between their run, their commit and their replies, and the next ones are on their way.

use super::World;
use crate::faults::Fault;
use crate::faults::schedule::Action;
use crate::faults::targeted::paths_between;
use crate::node::CrashKind;
use crate::plan::Plan;
use crate::rng::Rng;

/// After this time there are no more of them, so that a run completes enough operations.
const UNTIL_MS: u64 = 30_000;

pub(super) struct RoundFaults {
    rng: Rng,
    /// No round is hit before this time.
    next_ms: u64,
    /// The actions of a fault that are still to come, with their times.
    later: Vec<(u64, Action)>,
}

impl RoundFaults {
    pub(super) fn new(plan: &Plan) -> RoundFaults {
        let mut rng = Rng::stream(plan.seed, "round faults", 0);
        let next_ms = if plan.mix().round_faults { rng.between(2_000, 6_000) } else { u64::MAX };
        RoundFaults { rng, next_ms, later: Vec::new() }
    }
}

impl World {
    pub(super) fn inject_round_faults(&mut self, now_ms: u64) {
        let host = self.shared.borrow_mut().host_of_round.take();
        if !self.has_faults.get() {
            // The end of all faults has healed the paths.
            return self.round_faults.later.clear();
        }
        if let Some(host) = host.filter(|_| (self.round_faults.next_ms..UNTIL_MS).contains(&now_ms)) {
            self.hit_round(host, now_ms);
        }
        let due: Vec<_> = self.round_faults.later.extract_if(.., |(at_ms, _)| *at_ms <= now_ms).collect();
        due.into_iter().for_each(|(_, action)| self.apply(action));
    }

    fn hit_round(&mut self, leader: usize, now_ms: u64) {
        let (election_ms, hosts) = (self.plan.timing.election_ms(), 1..=self.plan.hosts());
        let others: Vec<usize> = hosts.clone().filter(|host| *host != leader).collect();
        let RoundFaults { rng, next_ms, later } = &mut self.round_faults;
        let (at_ms, length_ms) = (now_ms + rng.below(60), rng.between(election_ms, 3 * election_ms));
        *next_ms = at_ms + length_ms + rng.between(1_000, 6_000);
        let mut cut = |paths: Vec<(usize, usize)>, length_ms| {
            later.extend([(at_ms, Action::Cut(paths.clone())), (at_ms + length_ms, Action::Heal(paths))]);
        };
        match rng.below(7) {
            // Nobody leads, for longer than a node waits for an attempt.
            0 => {
                let length_ms = *rng.pick(&[length_ms, 5_500]);
                *next_ms += length_ms;
                cut(
                    hosts
                        .clone()
                        .flat_map(|from| hosts.clone().filter(move |to| *to != from).map(move |to| (from, to)))
                        .collect(),
                    length_ms,
                );
            }
            // The leader keeps its clients and its executor, while another one commits.
            1 => cut(paths_between(&[leader], &others), length_ms),
            // The others commit the round, but the leader never learns that.
            2 => cut(others.iter().map(|other| (*other, leader)).collect(), length_ms),
            3 => later.push((at_ms, Action::Pause(leader, length_ms))),
            4 => later.push((at_ms, Action::Die(leader, CrashKind::Kill))),
            // The leader's view stays behind its log, also for longer than a fence holds.
            _ => {
                let length_ms = *rng.pick(&[100, 400, 400, 3_500]);
                *next_ms = now_ms + 2 * length_ms + 1_000;
                return self.stall_store(leader, length_ms);
            }
        }
        self.shared.borrow_mut().record_fault(leader, Fault::LeaderHeldUp, format_args!("after a round"));
    }
}
