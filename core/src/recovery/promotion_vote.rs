//! The vote that decides which member a forced promotion continues with.
//!
//! The groups have no quorum then, so the members that answer run one round of Paxos. The candidate draws a ballot.
//! Each member first *promises* to ignore lower ballots, and then *votes* for the candidate. It saves both before it
//! answers. The candidate *decides* once a majority has voted, unless it has promised a higher ballot meanwhile.
//!
//! Only a candidate knows whether it has decided. So a later ballot may replace a vote only if the candidate of that
//! vote has promised the later ballot too, which a member that has decided never does.

use drey_types::error::Error;

/// No ballot is higher. A ballot is also the epoch of its promotion, and so about a Unix time in seconds.
pub const BALLOT_MAX: u64 = 1 << 40;

/// One attempt of one member to be promoted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ballot {
    /// A later attempt has a higher number.
    pub number: u64,
    /// The name of the member that wants to continue the cluster.
    pub candidate: String,
}

/// What a candidate asks of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The member ignores lower ballots from now on.
    Promise,
    /// The member agrees that the candidate continues the cluster.
    Vote,
}

/// What one member has agreed to in its present epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PromotionVote {
    /// The highest ballot that it has promised.
    pub promised: Ballot,
    /// The candidate for which it has voted last.
    pub voted_for: Option<String>,
}

impl PromotionVote {
    /// Takes part in a phase of a ballot. `has_decided` says whether this member has decided its own promotion.
    pub fn accept(&mut self, phase: Phase, ballot: &Ballot, has_decided: bool) -> Result<(), Error> {
        if ballot.number > BALLOT_MAX {
            return Err(Error::invalid(format!("a ballot is at most {BALLOT_MAX}")));
        }
        if has_decided {
            let own = &self.promised.candidate;
            return if *own == ballot.candidate { Ok(()) } else { Err(is_being_promoted(own)) };
        }
        match phase {
            Phase::Promise if ballot.number > self.promised.number => self.promised = ballot.clone(),
            Phase::Promise => self.check_is_promised(ballot)?,
            Phase::Vote => {
                self.check_is_promised(ballot)?;
                self.voted_for = Some(ballot.candidate.clone());
            }
        }
        Ok(())
    }

    /// Fails if another attempt has replaced `ballot`. A candidate checks this before it decides.
    pub fn check_is_promised(&self, ballot: &Ballot) -> Result<(), Error> {
        if self.promised == *ballot {
            return Ok(());
        }
        Err(is_being_promoted(&self.promised.candidate))
    }
}

fn is_being_promoted(candidate: &str) -> Error {
    Error::Refused(format!("another command is promoting {candidate} by force. If that fails, repeat this one"))
}

/// Returns a candidate that may have decided: one of `votes` is for it, and it is not among the members that answer.
pub fn possibly_promoted<'a>(votes: &'a [PromotionVote], answering: &[&str]) -> Option<&'a str> {
    votes.iter().filter_map(|vote| vote.voted_for.as_deref()).find(|candidate| !answering.contains(candidate))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

    /// A candidate on its way. It can stop for good after any step.
    struct Attempt {
        ballot: Ballot,
        candidate: usize,
        /// A majority that includes the candidate.
        asked: Vec<usize>,
        replies: Vec<PromotionVote>,
        steps: usize,
        has_failed: bool,
    }

    #[derive(Default)]
    struct Region {
        votes: [PromotionVote; NAMES.len()],
        has_decided: [bool; NAMES.len()],
    }

    impl Attempt {
        fn new(number: u64, members: Vec<usize>) -> Attempt {
            let candidate = members[0];
            let ballot = Ballot { number, candidate: NAMES[candidate].to_owned() };
            Attempt { ballot, candidate, asked: members, replies: Vec::new(), steps: 0, has_failed: false }
        }

        fn step(&mut self, region: &mut Region) {
            if self.has_failed {
                return;
            }
            let member = self.asked[self.steps % self.asked.len()];
            let answering: Vec<&str> = self.asked.iter().map(|member| NAMES[*member]).collect();
            let mut ask = |phase| region.votes[member].accept(phase, &self.ballot, region.has_decided[member]).is_ok();
            match self.steps / self.asked.len() {
                0 => {
                    self.has_failed = !ask(Phase::Promise);
                    self.replies.push(region.votes[member].clone());
                }
                1 => self.has_failed = possibly_promoted(&self.replies, &answering).is_some() || !ask(Phase::Vote),
                _ => {
                    let may_decide = region.votes[self.candidate].check_is_promised(&self.ballot).is_ok();
                    region.has_decided[self.candidate] |= may_decide;
                }
            }
            self.steps += 1;
        }
    }

    fn majority() -> impl Strategy<Value = Vec<usize>> {
        proptest::sample::subsequence((0..NAMES.len()).collect::<Vec<_>>(), 3..=5).prop_shuffle()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]
        #[test]
        fn at_most_one_member_decides_however_attempts_interleave(
            attempts in proptest::collection::vec((1..5_u64, majority()), 4),
            turns in proptest::collection::vec((0..4_usize, 1..12_usize), 0..24),
        ) {
            let mut region = Region::default();
            let mut attempts: Vec<_> = attempts.into_iter().map(|(number, asked)| Attempt::new(number, asked)).collect();
            for (attempt, steps) in turns {
                (0..steps).for_each(|_| attempts[attempt].step(&mut region));
            }
            prop_assert!(region.has_decided.iter().filter(|has_decided| **has_decided).count() <= 1);
        }
    }

    #[test]
    fn a_vote_yields_only_once_its_candidate_answers() {
        let mut region = Region::default();
        let mut run = |number, asked: &[usize], steps| {
            let mut attempt = Attempt::new(number, asked.to_vec());
            (0..steps).for_each(|_| attempt.step(&mut region));
            region.has_decided
        };
        assert_eq!(run(1, &[0, 1, 2], 6), [false; 5], "the candidate stops before it decides");
        assert_eq!(run(2, &[1, 2, 3], 7), [false; 5]);
        assert_eq!(run(3, &[1, 0, 3], 7), [false, true, false, false, false]);
    }
}
