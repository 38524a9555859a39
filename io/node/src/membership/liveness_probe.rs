//! Finds the other members of a stopped node's cluster that still run, before the node continues
//! without them.

use std::time::{Duration, Instant};

use drey_client::Code;

use super::join::JoinError;
use super::startup_client::{self, ClientAuth};
use crate::config::Config;
use crate::files::identity::Member;
use crate::repair::survivor::Survivor;

/// How long to ask members that do not answer. They may be starting, as after a power cut.
const ASK_FOR: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(500);

/// A member that answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningMember {
    /// The member.
    pub member: Member,
    /// Its list of members does not include the stopped node.
    pub is_without_us: bool,
}

impl Survivor {
    /// Returns whether these other members and this one are a majority of those that vote.
    pub fn is_majority_with(&self, others: &[RunningMember]) -> bool {
        let is_there = |id: u64| id == self.node || others.iter().any(|other| other.member.id == id);
        let members = self.members.iter().map(|member| member.id);
        let voters: Vec<u64> = members.filter(|id| self.voters.is_empty() || self.voters.contains(id)).collect();
        2 * voters.iter().filter(|voter| is_there(**voter)).count() > voters.len()
    }

    /// Returns the other members that answer. `config` has the credentials of this node. Blocks for
    /// some seconds, unless a majority answers.
    ///
    /// # Errors
    /// If no member can be asked.
    pub fn running_members(&self, config: &Config) -> Result<Vec<RunningMember>, JoinError> {
        let others: Vec<&Member> = self.members.iter().filter(|member| member.id != self.node).collect();
        let auth = ClientAuth::of(config)?;
        startup_client::run(|| self.ask(&others, &auth))
    }

    async fn ask(&self, others: &[&Member], auth: &ClientAuth) -> Result<Vec<RunningMember>, JoinError> {
        let begun = Instant::now();
        let mut running: Vec<RunningMember> = Vec::new();
        loop {
            for &member in others {
                if running.iter().all(|known| known.member != *member) {
                    running.extend(self.ask_one(member, auth).await?);
                }
            }
            if self.is_majority_with(&running) || begun.elapsed() >= ASK_FOR {
                return Ok(running);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn ask_one(&self, member: &Member, auth: &ClientAuth) -> Result<Option<RunningMember>, JoinError> {
        let client = startup_client::client(std::slice::from_ref(&member.address), auth)?;
        let is_without_us = match client.with_timeout(ANSWER_WITHIN).status().await {
            // A node of another cluster has this address by now.
            Ok(status) if status.cluster != self.cluster => return Ok(None),
            Ok(status) => status.members.iter().all(|other| other.id != self.node),
            Err(error) if matches!(error.code, Code::Unreachable | Code::Unavailable | Code::DeadlineExceeded) => {
                return Ok(None);
            }
            // The member runs, but refuses the request.
            Err(_) => false,
        };
        Ok(Some(RunningMember { member: member.clone(), is_without_us }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_replicas_do_not_count_for_a_majority() {
        let member = |id| Member { id, name: format!("n{id}"), address: format!("h:{id}") };
        let survivor = |voters: &[u64]| Survivor {
            cluster: "c".to_owned(),
            epoch: 0,
            node: 1,
            name: "n1".to_owned(),
            data_dir: String::new(),
            members: (1..=5).map(member).collect(),
            voters: voters.to_vec(),
            groups: Vec::new(),
        };
        let run = |ids: &[u64]| -> Vec<RunningMember> {
            ids.iter().map(|id| RunningMember { member: member(*id), is_without_us: false }).collect()
        };
        for (voters, running, is_majority) in [
            (&[1, 2, 3][..], &[4, 5][..], false),
            (&[1, 2, 3], &[2], true),
            (&[2, 3, 4], &[2], false),
            (&[1], &[], true),
            (&[], &[2], false),
            (&[], &[2, 3], true),
        ] {
            assert_eq!(survivor(voters).is_majority_with(&run(running)), is_majority, "{voters:?} {running:?}");
        }
    }
}
