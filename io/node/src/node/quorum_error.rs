//! Explains why a group cannot commit: names the voters that this node does not reach. Only used
//! after a call has failed.

use std::sync::{Arc, PoisonError};

use drey_core::operation::{GroupStatus, Operation, Reply};
use drey_core::system::{Member, Members};
use drey_core::{Error, GroupId, NodeId};

use super::shared::{LinkedProcesses, Shared};

/// The time limit of the request for the shard's status. It is short, because the caller has
/// already waited.
const ASK_TIMEOUT_MS: u64 = 500;

/// The members that a node reaches: itself, and those to which any of its shards has a link.
#[derive(Clone, Debug)]
pub(crate) struct Reach {
    pub own: NodeId,
    pub linked: Arc<LinkedProcesses>,
}

impl Reach {
    pub(crate) fn has(&self, member: NodeId) -> bool {
        let linked = self.linked.lock().unwrap_or_else(PoisonError::into_inner);
        member == self.own || linked.iter().any(|((peer, _), _)| *peer == member)
    }

    /// Returns the names and the addresses of the other members.
    pub(crate) fn missing(&self, members: &Members) -> Vec<String> {
        members.iter().filter(|member| !self.has(member.id)).map(|member| name(member.id, Some(member))).collect()
    }
}

/// Adds an explanation to an error that a lost quorum can cause. `ask` sends an operation to the
/// group's shard.
pub(crate) async fn explain<A>(
    shared: &Shared,
    group: GroupId,
    error: Error,
    ask: impl FnOnce(Operation, u64) -> A,
) -> Error
where
    A: Future<Output = Result<Reply, Error>>,
{
    if !matches!(error, Error::NoLeader | Error::DeadlineExceeded) {
        return error;
    }
    // Without a reply from the shard, the error remains as it is.
    let Ok(Reply::Status(status)) = ask(Operation::Status, ASK_TIMEOUT_MS).await else { return error };
    let Some(group) = status.groups.into_iter().find(|of| of.group == group) else { return error };
    let own = NodeId(shared.identity.node);
    let reached = |id: NodeId| id == own || status.reachable.contains(&id);
    match why(&group, reached, &shared.roster.members(), error == Error::NoLeader) {
        Some(why) => Error::Explained { error: Box::new(error), why },
        None => error,
    }
}

/// Explains in words why a group cannot commit. Returns `None` if this node does not know a reason.
fn why(
    group: &GroupStatus,
    reached: impl Fn(NodeId) -> bool,
    members: &Members,
    without_leader: bool,
) -> Option<String> {
    let GroupStatus { group: number, voters, .. } = group;
    if voters.is_empty() {
        return Some(format!(
            "this node is joining, and does not have group {number} yet: try again, or ask another member"
        ));
    }
    let needed = voters.len() / 2 + 1;
    let missing: Vec<NodeId> = voters.iter().copied().filter(|&id| !reached(id)).collect();
    let up = voters.len() - missing.len();
    if up >= needed {
        return without_leader.then(|| {
            format!(
                "this node reaches {up} of the {} members of group {number}: they are electing a leader, try again",
                voters.len()
            )
        });
    }
    let missing: Vec<String> = missing.into_iter().map(|id| name(id, members.get(id))).collect();
    Some(format!(
        "group {number} needs {needed} of its {} members, but this node reaches only {up}; not reachable: {}; start \
         at least {} of them",
        voters.len(),
        missing.join(", "),
        needed - up
    ))
}

fn name(id: NodeId, member: Option<&Member>) -> String {
    member.map_or_else(|| format!("node {id}"), |member| format!("{} ({})", member.name, member.address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_core::system::Founder;
    use drey_core::{LogIndex, Term};

    fn told(voters: &[u64], reached: &[u64], without_leader: bool) -> Option<String> {
        let group = GroupStatus {
            group: GroupId(3),
            leader: None,
            term: Term(1),
            committed: LogIndex(0),
            applied: LogIndex(0),
            voters: voters.iter().copied().map(NodeId).collect(),
            learners: Vec::new(),
            matched: Vec::new(),
            scrub: None,
        };
        let members = Members::bootstrap(&[1, 2, 3].map(Founder::numbered));
        why(&group, |id| reached.contains(&id.0), &members, without_leader)
    }

    #[test]
    fn missing_members_are_named() {
        let lost = "group 3 needs 2 of its 3 members, but this node reaches only 1; not reachable: n2 (host2:9000), n3 \
                    (host3:9000); start at least 1 of them";
        for without_leader in [true, false] {
            assert_eq!(told(&[1, 2, 3], &[1], without_leader).as_deref(), Some(lost));
        }
        let unknown = told(&[1, 7], &[1], true).unwrap();
        assert!(unknown.contains("not reachable: node 7; start at least 1"), "{unknown}");
    }

    #[test]
    fn a_reachable_quorum_is_not_the_reason() {
        assert_eq!(told(&[1, 2, 3], &[1, 3], false), None);
        let electing = told(&[1, 2, 3], &[1, 3], true).unwrap();
        assert!(electing.contains("reaches 2 of the 3 members of group 3"), "{electing}");
        let joining = told(&[], &[1], true).unwrap();
        assert!(joining.contains("does not have group 3 yet"), "{joining}");
    }
}
