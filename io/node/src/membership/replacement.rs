//! Replaces a member that lost its disk, without an operator.
//!
//! With its disk, the member may have lost votes and acknowledged entries, so it must be removed
//! first. The node then joins under the old name with a new id, like a node with damaged files. The
//! other members must agree that the old member does not run: two machines may have the same name
//! by mistake.

use std::time::{Duration, Instant};

use drey_client::Code;
use drey_client::proto::{Member, StatusResponse};

use super::initial_members;
use super::join::JoinError;
use super::rejoin::{Repair, RepairError};
use super::startup_client::{self, ClientAuth, is_of_cluster};
use crate::config::Config;
use crate::error::StartError;
use crate::files::identity::Identity;
use crate::node::{self, Node};
use crate::peers::founders::FoundingQuorum;

/// How long to look for a cluster with a leader. All members may be starting, or electing another one.
const ASK_FOR: Duration = Duration::from_secs(5);
/// How long the old member may seem to run. The other members notice only late that a machine
/// failed.
const STOPS_WITHIN: Duration = Duration::from_secs(10);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(300);

impl Repair {
    /// Begins to replace the member with this node's name, if the node has no data and a cluster
    /// has such a member. Returns `None` if there is nothing to replace.
    ///
    /// # Errors
    /// If the member still runs, or the other members cannot be asked.
    pub fn of_lost_disk(config: &Config) -> Result<Option<Repair>, RepairError> {
        let Some(name) = config.name.as_deref().filter(|_| !config.in_memory) else { return Ok(None) };
        // A founding member that found its cluster too late has an identity, but no data.
        if Identity::of(&config.data_dir)?.is_some() && !initial_members::is_without_data(config)? {
            return Ok(None);
        }
        let others = addresses_to_ask(config);
        let auth = ClientAuth::of(config).map_err(JoinError::from)?;
        let Some((status, former)) = startup_client::run(|| find(others.clone(), name, &auth))? else {
            return Ok(None);
        };
        Ok(Some(Repair::replace_member(config, &status, &former, others)?))
    }
}

/// Returns the addresses at which the settings expect other members.
fn addresses_to_ask(config: &Config) -> Vec<String> {
    let founders = config.initial_members.iter().filter(|founder| Some(&founder.name) != config.name.as_ref());
    let founders = founders.map(|founder| &founder.address);
    config.join.iter().chain(&config.peers).chain(founders).cloned().collect()
}

/// Fails if [`Repair::of_lost_disk`] would refuse one of the addresses in the settings. Sends nothing.
pub(crate) fn check_addresses(config: &Config) -> Result<(), JoinError> {
    for address in addresses_to_ask(config) {
        startup_client::client(&[address], &ClientAuth { credentials: None, insecure: config.insecure, token: None })?;
    }
    Ok(())
}

impl Node {
    /// Like [`Node::start_blocking`], for a founder that may have lost its disk, after
    /// [`Repair::of_lost_disk`] has found no cluster. Without data, it serves only once all other
    /// founders have accepted it.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start_replaceable(config: Config) -> Result<Node, StartError> {
        if config.join.is_empty() && initial_members::is_without_data(&config)? {
            return node::start::start(config, FoundingQuorum::All);
        }
        Node::start_blocking(config)
    }
}

/// Returns the status of the cluster, and its member with this name, once all agree that it does
/// not run.
async fn find(
    seeds: Vec<String>,
    name: &str,
    auth: &ClientAuth,
) -> Result<Option<(StatusResponse, Member)>, JoinError> {
    let begun = Instant::now();
    let mut leaderless_since = begun;
    let mut learned: Vec<String> = Vec::new();
    loop {
        let mut answers = ask_each(&seeds, auth).await?;
        // An address that a member has reported may belong to another cluster by now.
        let mut more = ask_each(&learned, auth).await?;
        more.retain(|other| answers.iter().any(|seed| is_of_cluster(other, &seed.cluster, Some(seed.cluster_id()))));
        answers.extend(more);
        let members = answers.iter().flat_map(|status| &status.members).filter(|member| member.name != name);
        let unasked: Vec<String> = members
            .map(|member| member.address.clone())
            .filter(|address| !seeds.contains(address) && !learned.contains(address))
            .collect();
        if !unasked.is_empty() {
            learned.extend(unasked);
            continue;
        }
        // Without a leader, there is no cluster yet, or it could not remove the member.
        let has_leader = |status: &&StatusResponse| status.groups.iter().any(|group| group.id == 0 && group.leader > 0);
        let former = answers.iter().find(has_leader).map(|status| (status, member(status, name)));
        if former.is_some() {
            leaderless_since = Instant::now();
        }
        let running = answers.iter().filter_map(|status| member(status, name)).find(|former| former.reachable);
        match (former, running) {
            (Some((_, None)), _) => return Ok(None),
            (Some((status, Some(former))), None) => return Ok(Some((status.clone(), former.clone()))),
            (None, _) if leaderless_since.elapsed() >= ASK_FOR => return Ok(None),
            (_, Some(running)) if begun.elapsed() >= STOPS_WITHIN => {
                let address = &running.address;
                return Err(JoinError::Refused {
                    code: Code::Refused,
                    message: format!("{name} runs at {address}: choose another --name, or stop that one"),
                });
            }
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}

fn member<'a>(status: &'a StatusResponse, name: &str) -> Option<&'a Member> {
    status.members.iter().find(|member| member.name == name)
}

/// Asks each member for its status, because each has its own view of which members are reachable.
async fn ask_each(others: &[String], auth: &ClientAuth) -> Result<Vec<StatusResponse>, JoinError> {
    let mut answers = Vec::new();
    for address in others {
        let client = startup_client::client(std::slice::from_ref(address), auth)?;
        answers.extend(client.with_timeout(ANSWER_WITHIN).status().await.ok());
    }
    Ok(answers)
}
