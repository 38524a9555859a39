//! `drey cluster --can-stop NAME`: whether every group keeps its quorum without a member.
//!
//! A voter counts only if it proves that it works: it answers, follows the leader, has disk space, syncs a
//! write, and has applied all that was committed when the check began. Older versions report all of that except
//! the sync, so the check also guards an upgrade. Of two voters whose link the stopping member relays, only one counts.

use std::time::Duration;

use drey_client::proto::{GroupStatus, StatusResponse, member::Role};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::survey::{Survey, lacks_space, replica_of, summarize};
use super::waiting::Waiting;
use crate::output::printable;
use crate::{Context, Exit, Failure};

/// The time that the voters have to apply what was committed when the check began.
const APPLIED_WITHIN: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The options of the command.
pub(crate) struct CanStop {
    pub name: String,
    pub waits: bool,
}

impl CanStop {
    /// Prints the answer, and returns its exit code.
    pub(crate) async fn answer(&self, context: &mut Context) -> Result<Exit, Failure> {
        #[derive(Serialize)]
        struct Answer<'a> {
            name: &'a str,
            can_stop: bool,
            reasons: &'a [String],
        }
        let name = &self.name;
        let mut waiting = Waiting::new(format!("waiting until {name} can stop"));
        // A wrong address or name fails at once. Later, the node that answers may be restarting.
        let mut reasons = self.check(context).await?;
        while self.waits && !reasons.is_empty() {
            waiting.show(&reasons);
            sleep(POLL_INTERVAL).await;
            reasons = match self.check(context).await {
                Err(failure) if failure.exit == Exit::Unavailable => vec!["no node answers".to_owned()],
                checked => checked?,
            };
        }
        let can_stop = reasons.is_empty();
        if context.output.is_json() {
            context.output.json(&Answer { name, can_stop, reasons: &reasons })?;
        } else if can_stop {
            context.output.line(&format!("{name} can stop: every group keeps its quorum without it"))?;
        } else {
            context.output.line(&format!("{name} cannot stop now: some groups would have no quorum without it"))?;
            reasons.iter().try_for_each(|reason| context.output.line(&printable(format!("  {reason}").as_bytes())))?;
        }
        Ok(if can_stop { Exit::Success } else { Exit::Unavailable })
    }

    /// Returns the reasons against stopping the member.
    async fn check(&self, context: &Context) -> Result<Vec<String>, Failure> {
        let what = format!("cannot tell whether {} can stop", printable(self.name.as_bytes()));
        let first = Survey::around(super::status(context, &what).await?, &context.client).await;
        let stopping = super::member(first.newest(), &self.name).ok_or_else(|| {
            Failure::new(Exit::NotFound, &what, "there is no member of this name", context.suggest("cluster"))
        })?;
        let until = Instant::now() + APPLIED_WITHIN;
        loop {
            let latest = &Survey::probed(super::status(context, &what).await?, &context.client).await;
            let reasons = Check { stopping: stopping.id, first: &first, latest }.reasons();
            if reasons.is_empty() || Instant::now() >= until {
                return Ok(reasons);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

struct Check<'a> {
    stopping: u64,
    /// This survey has the commit indexes that the voters must reach.
    first: &'a Survey,
    latest: &'a Survey,
}

impl Check<'_> {
    fn reasons(&self) -> Vec<String> {
        summarize(self.latest.own.groups.iter().filter_map(|group| Some((group.id, self.problem_of(group.id)?))))
    }

    fn problem_of(&self, group: u32) -> Option<String> {
        let Some((leader, led)) = self.latest.leader_of(group) else { return Some("no leader answers".to_owned()) };
        let first = self.first.leader_of(group).map_or(led, |(_, first)| first);
        let committed = first.committed;
        // While a group commits nothing, a voter whose disk hangs lacks only uncommitted entries.
        let stored = first.match_index.values().max();
        let works = |id: u64| {
            let status = self.latest.of(id).filter(|status| !lacks_space(status) && !status.disk_hangs);
            let replica = status.and_then(|status| replica_of(status, group));
            // Without a list of voters, only a member that votes in all groups is known to vote in this one.
            (!led.voters.is_empty() || role_of(leader, id) == Some(Role::Voter))
                && led.match_index.get(&id) >= stored
                && replica
                    .is_some_and(|it| it.ready != Some(false) && it.leader == led.leader && it.applied >= committed)
        };
        let voters = voters_of(leader, led);
        let now = self.lack_of_quorum(group, &voters, works);
        let before = || self.lack_of_quorum(group, &led.outgoing_voters, works);
        // A removal can take effect at any moment. The members that join have caught up by then.
        let members = self.latest.newest().members.iter();
        let staying = members.filter(|member| matches!(member.role(), Role::Voter | Role::Learner));
        let staying: Vec<u64> = staying.map(|member| member.id).collect();
        let later = || match voters.iter().all(|voter| staying.contains(voter)) {
            true => None,
            false => self.lack_of_quorum(group, &staying, |id| !voters.contains(&id) || works(id)),
        };
        now.or_else(before).or_else(|| Some(format!("after the pending removal, {}", later()?)))
    }

    /// Describes a link between this voter and one with a lower id that needs the stopping member as its relay.
    fn cut_from(&self, voter: u64, voters: &[u64]) -> Option<String> {
        let describe = |from: u64, to: u64| {
            let status = self.latest.of(from)?;
            let peer = status.members.iter().find(|member| member.id == to && member.relayed_by == self.stopping)?;
            Some(format!("{} reaches {} only through it", status.name, peer.name))
        };
        let mut lower = voters.iter().copied().filter(|other| *other < voter);
        lower.find_map(|other| describe(voter, other).or_else(|| describe(other, voter)))
    }

    fn lack_of_quorum(&self, group: u32, voters: &[u64], works: impl Fn(u64) -> bool) -> Option<String> {
        let others = voters.iter().copied().filter(|&voter| voter != self.stopping);
        let (working, failing): (Vec<u64>, Vec<u64>) =
            others.partition(|&voter| works(voter) && self.cut_from(voter, voters).is_none());
        if voters.is_empty() || 2 * working.len() > voters.len() {
            return None;
        }
        let cause =
            |&voter: &u64| self.cut_from(voter, voters).unwrap_or_else(|| self.latest.describe_lag(voter, group));
        let mut causes: Vec<String> = failing.iter().map(cause).collect();
        if causes.is_empty() {
            causes
                .push(if voters.len() == 1 { "it is the only voter" } else { "a quorum needs both voters" }.to_owned());
            let joining = self.latest.newest().members.iter().filter(|member| member.role() == Role::Learner);
            let joining = joining.filter(|member| !voters.contains(&member.id));
            causes.extend(joining.map(|member| self.latest.describe_lag(member.id, group)));
        }
        Some(causes.join(", and "))
    }
}

fn role_of(status: &StatusResponse, id: u64) -> Option<Role> {
    status.members.iter().find(|member| member.id == id).map(|member| member.role())
}

/// Returns the voters of a group. If its leader does not list them, returns all members that may be voters.
fn voters_of(leader: &StatusResponse, group: &GroupStatus) -> Vec<u64> {
    if !group.voters.is_empty() {
        return group.voters.clone();
    }
    leader.members.iter().filter(|member| member.role() != Role::ReadReplica).map(|member| member.id).collect()
}

#[cfg(test)]
mod tests {
    use drey_client::proto::{DiskSpace, Member};

    use super::*;

    /// Returns the reasons against stopping n2. Node 1 leads the only group.
    fn reasons(roles: &[Role], voters: &[u64], change: impl Fn(&mut StatusResponse)) -> String {
        let member =
            |(id, role): (u64, &Role)| Member { id, name: format!("n{id}"), role: (*role).into(), ..Member::default() };
        let members: Vec<Member> = (1..).zip(roles).map(member).collect();
        let group =
            GroupStatus { leader: 1, committed: 9, applied: 9, voters: voters.to_vec(), ..GroupStatus::default() };
        let status =
            |node| StatusResponse { node, members: members.clone(), groups: vec![group.clone()], ..Default::default() };
        let mut others: Vec<_> = members.iter().map(|member| status(member.id)).collect();
        others.iter_mut().for_each(change);
        let survey = &Survey { own: others.remove(0), others };
        Check { stopping: 2, first: survey, latest: survey }.reasons().join("; ")
    }

    #[test]
    fn a_voter_counts_only_if_it_works() {
        let with_third = |change: fn(&mut StatusResponse)| {
            reasons(&[Role::Voter; 3], &[1, 2, 3], |status| {
                if status.node == 3 {
                    change(status)
                }
            })
        };
        assert_eq!(with_third(|_| {}), "");
        assert_eq!(with_third(|status| status.node = 0), "group 0: n3 does not answer");
        assert_eq!(with_third(|status| status.groups[0].applied = 8), "group 0: n3 has not caught up");
        assert_eq!(with_third(|status| status.groups[0].leader = 0), "group 0: n3 has not caught up");
        assert_eq!(with_third(|status| status.groups[0].ready = Some(false)), "group 0: n3 has not caught up");
        assert_eq!(with_third(|status| status.disk_hangs = true), "group 0: the disk of n3 does not respond");
        let low = |status: &mut StatusResponse| {
            status.disk_space = Some(DiskSpace { level: "low".into(), ..DiskSpace::default() })
        };
        assert_eq!(with_third(low), "group 0: n3 is short of disk space");
    }

    #[test]
    fn a_voter_must_also_store_uncommitted_entries() {
        let hanging = |status: &mut StatusResponse| status.groups[0].match_index = [(1, 10), (2, 10), (3, 9)].into();
        assert_eq!(reasons(&[Role::Voter; 3], &[1, 2, 3], hanging), "group 0: n3 has not caught up");
    }

    #[test]
    fn changes_of_the_members_count_before_and_after_they_take_effect() {
        use Role::*;
        let both = "a quorum needs both voters";
        assert_eq!(
            reasons(&[Voter, Voter, Learner], &[1, 2], |_| {}),
            format!("group 0: {both}, and n3 has not caught up")
        );
        assert_eq!(
            reasons(&[Voter, Voter, Leaving], &[1, 2, 3], |_| {}),
            format!("group 0: after the pending removal, {both}")
        );
        assert_eq!(reasons(&[Voter, Voter, Leaving, Learner], &[1, 2, 3], |_| {}), "");
        assert_eq!(reasons(&[Voter, Leaving, Voter], &[1, 2, 3], |_| {}), "");
        assert_eq!(reasons(&[Voter, ReadReplica], &[1], |_| {}), "");
        let joint = |status: &mut StatusResponse| status.groups[0].outgoing_voters = vec![1, 2];
        assert_eq!(reasons(&[Voter; 4], &[1, 2, 3, 4], joint), format!("group 0: {both}"));
    }

    #[test]
    fn the_roles_stand_in_for_the_voters_of_an_older_leader() {
        use Role::*;
        assert_eq!(reasons(&[Voter, Voter, Voter, ReadReplica], &[], |_| {}), "");
        assert_eq!(reasons(&[Voter, Voter, Learner], &[], |_| {}), "group 0: n3 has not caught up");
    }
}
