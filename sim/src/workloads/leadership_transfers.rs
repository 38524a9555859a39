//! A workload that transfers the leadership of groups to random nodes, some of which are not
//! members. No write may be lost, and only members may become leaders.

use drey_core::operation::{Operation, Reply};
use drey_core::{Error, GroupId, NodeId};

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;

/// A client sends a request in one of this many turns, on average.
const EVERY: u64 = 300;

/// The workload.
pub struct LeadershipTransfers {
    rng: Rng,
    groups: u32,
    /// The highest node id that is used.
    ids: u64,
    asked: Vec<Option<(GroupId, NodeId)>>,
}

impl LeadershipTransfers {
    /// Creates the workload.
    pub fn new(plan: &Plan) -> LeadershipTransfers {
        let rng = Rng::stream(plan.seed, "movers", 0);
        LeadershipTransfers {
            rng,
            groups: plan.groups,
            ids: plan.hosts() as u64 + 1,
            asked: vec![None; plan.workloads.leadership_transfers],
        }
    }

    fn transfer(&mut self) -> (GroupId, NodeId) {
        (GroupId(self.rng.between(0, u64::from(self.groups)) as u32), NodeId(self.rng.between(1, self.ids)))
    }
}

impl Workload for LeadershipTransfers {
    fn next(&mut self, client: usize, _: &Context<'_>) -> Option<Request> {
        if self.rng.below(EVERY) > 0 {
            return None;
        }
        let (group, to) = self.transfer();
        self.asked[client] = Some((group, to));
        Some(Request::any(Operation::Transfer(group, to)))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        let Some(asked) = self.asked[client].take() else { return Err(unexpected_reply("nothing", answer)) };
        match answer {
            Answer::Reply(Reply::Done) | Answer::Error(Error::NotFound(_)) | Answer::Refused | Answer::Unknown => {
                Ok(())
            }
            _ => Err(unexpected_reply(format!("{asked:?}"), answer)),
        }
    }
}
