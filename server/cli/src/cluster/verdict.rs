//! The health of a cluster in one line.

use std::collections::BTreeSet;

use drey_client::proto::member::Role;
use drey_client::proto::{Member, StatusResponse};
use drey_service::text::numbers::format_quantity;
use serde::Serialize;

use super::survey::{Survey, lacks_space};
use crate::Exit;

#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    /// `healthy`, `degraded` or `unavailable`.
    pub health: &'static str,
    pub verdict: String,
    /// The exit code of `--check`.
    #[serde(skip)]
    pub exit: Exit,
}

impl Verdict {
    /// Adds the kinds of the findings that `--strict` does not accept.
    pub(super) fn with_findings(self, kinds: BTreeSet<&str>) -> Verdict {
        if kinds.is_empty() || self.exit != Exit::Success {
            return self;
        }
        let verdict = format!("--strict does not accept {}; {}", Vec::from_iter(kinds).join(", "), self.verdict);
        Verdict { health: "degraded", verdict, exit: Exit::ConditionFailed }
    }

    pub(super) fn of(survey: &Survey) -> Verdict {
        let status = &survey.own;
        let mut problems = Vec::new();
        let mut name = |state: &str, is_so: &dyn Fn(&Member) -> bool| {
            let names: Vec<&str> = status.members.iter().filter(|it| is_so(it)).map(|it| it.name.as_str()).collect();
            if !names.is_empty() {
                problems.push(format!("{} {} {state}", names.join(", "), if names.len() == 1 { "is" } else { "are" }));
            }
        };
        name("not reachable", &|member| !member.reachable);
        name("still joining", &|member| member.reachable && member.role() == Role::Learner);
        name("leaving", &|member| member.reachable && member.role() == Role::Leaving);
        name("short of disk space", &|member| survey.of(member.id).is_some_and(lacks_space));
        name("not answering", &|member| member.reachable && survey.of(member.id).is_none());

        let voters = || status.members.iter().filter(|member| member.role() == Role::Voter);
        let (all, reachable) = (voters().count(), voters().filter(|voter| voter.reachable).count());
        let (groups, leaderless) =
            (status.groups.len(), status.groups.iter().filter(|group| group.leader == 0).count());
        let lacks_quorum = all > 0 && 2 * reachable <= all;
        if !lacks_quorum {
            let has_joined = |member: &Member| matches!(member.role(), Role::Voter | Role::ReadReplica);
            name("not ready", &|member| has_joined(member) && survey.of(member.id).is_some_and(|it| !is_ready(it)));
        }
        for from in status.members.iter().filter_map(|member| survey.of(member.id)) {
            for to in from.members.iter().filter(|member| member.relayed_by != 0) {
                problems.push(format!("{} reaches {} only through another member", from.name, to.name));
            }
        }
        let (health, exit, conclusion) = if lacks_quorum {
            ("unavailable", Exit::Unavailable, format!("a majority needs {} of the {all} voters", all / 2 + 1))
        } else if leaderless > 0 || groups == 0 {
            ("unavailable", Exit::Unavailable, format!("{leaderless} of {groups} groups have no leader"))
        } else if problems.is_empty() {
            let members = format_quantity(status.members.len() as u64, "member");
            ("healthy", Exit::Success, format!("{members}, none missing, and each group has a leader"))
        } else {
            ("degraded", Exit::ConditionFailed, "each group has a leader".to_owned())
        };
        problems.push(conclusion);
        Verdict { health, verdict: problems.join("; "), exit }
    }
}

/// An older version does not say whether it is ready, but shows the copies that it receives.
fn is_ready(status: &StatusResponse) -> bool {
    status.ready.unwrap_or_else(|| status.copies.iter().all(|copy| copy.to != status.node))
}
