//! Declares the commands about nodes and members, and implements those that change the cluster.

pub(crate) mod can_stop;
pub(crate) mod promote;
pub(crate) mod status;
mod survey;
mod verdict;
mod waiting;

use std::time::Duration;

use clap::{Args, Subcommand};
use drey_client::logic::RetryPolicy;
use drey_client::proto::{
    JoinRequest, Member, RemoveRequest, RemoveResponse, StatusResponse, TransferLeaderRequest, member::Role,
};
use drey_client::{Client, Code};
use drey_service::findings::finding_kinds;
use serde::Serialize;
use tokio::time::Instant;

use crate::access::tokens;
use crate::output::shell_word;
use crate::output::spinner::Spinner;
use crate::{Context, Exit, Failure};
use survey::{Survey, summarize};
use waiting::Waiting;

/// The longest time to wait until a transfer is complete, or for any answer about a removal.
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often to request a transfer again. A leader ignores the request while the member lags
/// behind.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(500);

/// The commands about nodes and members, in the order of the help.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Show the state of one node
    Node,
    /// Show the health of the cluster, its members, and the leader of each group
    ///
    /// The buckets are spread over several Raft groups. Each group has its own leader.
    Cluster(ClusterArgs),
    /// Add a running node to the cluster
    ///
    /// The node must be empty and the only member of its own cluster.
    Join(JoinArgs),
    /// Remove the node that --server names from its cluster, and stop it
    Leave(LeaveArgs),
    /// Remove a member from the cluster, whether it runs or not
    ///
    /// drey refuses if the remaining members would have no majority. A running member stays until the new
    /// members have all data. The command waits for that, and the removal continues if you interrupt it.
    Remove(RemoveArgs),
    /// Make a member the leader
    ///
    /// It leads until the next election, unless its disk is slow or another member has a higher --leader-priority.
    Transfer(TransferArgs),
    /// Decide who may use the cluster
    #[command(subcommand)]
    Token(tokens::TokenCommand),
}

/// Arguments of `drey cluster`.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// Exit with 0 if the cluster is healthy, 3 if it is degraded, and 4 if it is unavailable
    #[arg(long)]
    check: bool,
    /// Like --check, and also exit with 3 if there is a finding
    #[arg(long)]
    strict: bool,
    /// A kind of finding that --strict accepts, such as no_backup; can be repeated
    #[arg(long, value_name = "KIND", requires = "strict", value_delimiter = ',')]
    #[arg(value_parser = finding_kinds(), hide_possible_values = true)]
    except: Vec<String>,
    /// Exit with 0 if every group keeps its quorum without this member, and with 4 if not
    #[arg(long, value_name = "NAME", conflicts_with_all = ["check", "strict"])]
    can_stop: Option<String>,
    /// With --can-stop, wait until the member can stop, however long that takes
    #[arg(long, requires = "can_stop", conflicts_with_all = ["check", "strict"])]
    wait: bool,
}

impl ClusterArgs {
    /// Returns whether the exit code answers a question.
    pub(crate) fn has_verdict(&self) -> bool {
        self.check || self.strict || self.can_stop.is_some()
    }

    async fn run(self, context: &mut Context) -> Result<Exit, Failure> {
        if let Some(name) = self.can_stop {
            return can_stop::CanStop { name, waits: self.wait }.answer(context).await;
        }
        let verdict = status::cluster(context, self.strict.then_some(&self.except[..])).await?;
        Ok(if self.has_verdict() { verdict } else { Exit::Success })
    }
}

impl ClusterCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<Exit, Failure> {
        match self {
            ClusterCommand::Node => status::node(context).await,
            ClusterCommand::Cluster(args) => return args.run(context).await,
            ClusterCommand::Join(args) => join(context, &args).await,
            ClusterCommand::Leave(args) => leave(context, &args).await,
            ClusterCommand::Remove(args) => remove(context, &args).await,
            ClusterCommand::Transfer(args) => transfer(context, &args).await,
            ClusterCommand::Token(command) => command.run(context).await,
        }
        .map(|()| Exit::Success)
    }
}

/// Arguments of `drey join`.
#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Name of the node in the cluster
    name: String,
    /// Address of the node, HOST:PORT
    #[arg(value_parser = crate::options::address::parse)]
    address: String,
}

/// Arguments of `drey leave`.
#[derive(Debug, Args)]
pub struct LeaveArgs {
    // Hidden: in other systems, `leave` takes a name.
    #[arg(hide = true)]
    name: Option<String>,
}

/// Arguments of `drey remove`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Name of the member
    name: String,
    /// Succeed if there is no such member
    #[arg(long)]
    if_member: bool,
}

/// Arguments of `drey transfer`.
#[derive(Debug, Args)]
pub struct TransferArgs {
    /// Name of the member
    name: String,
    /// Transfer only this group; all groups by default
    #[arg(long, value_name = "GROUP")]
    group: Option<u32>,
}

#[derive(Serialize)]
struct MemberLine<'a> {
    id: u64,
    name: &'a str,
    state: &'static str,
}

pub(crate) async fn join(context: &mut Context, args: &JoinArgs) -> Result<(), Failure> {
    let request = JoinRequest { name: args.name.clone(), address: args.address.clone(), ..JoinRequest::default() };
    let what = format!("cannot add {}", args.name);
    let spinner = Spinner::new(format!("waiting for {} to join", args.name));
    let answer = context.client.join(request).await;
    drop(spinner);
    let answer = answer.map_err(|error| Failure::of_call(what, &error, |code| context.suggest_for(code)))?;
    if context.output.is_json() {
        let state = if answer.already_member { "member" } else { "joined" };
        return Ok(context.output.json(&MemberLine { id: answer.id, name: &args.name, state })?);
    }
    let state = if answer.already_member { "is already a member" } else { "joined" };
    Ok(context.output.line(&format!("{} (id {}) {state}", args.name, answer.id))?)
}

pub(crate) async fn leave(context: &mut Context, args: &LeaveArgs) -> Result<(), Failure> {
    if let Some(name) = &args.name {
        let next = context.suggest(&format!("remove {}", shell_word(name.as_bytes(), "NAME")));
        return Err(Failure::usage("`drey leave` takes no name", "it removes the node that --server names", &next));
    }
    let what = "the node cannot leave";
    let status = status(context, what).await?;
    let own = status.members.iter().find(|member| member.id == status.node);
    let name = own.map_or(String::new(), |own| own.name.clone());
    let left = RemoveRequest { id: status.node, name: String::new() };
    let answer = context.client.remove(left).await;
    let answer = answer.map_err(|error| Failure::of_call(what, &error, |code| context.suggest_for(code)))?;
    let remaining_members = remaining_members(context, what, &status, &answer)?;
    wait_until_gone(context, &remaining_members, &status, status.node, &name, "left").await
}

pub(crate) async fn remove(context: &mut Context, args: &RemoveArgs) -> Result<(), Failure> {
    let request = RemoveRequest { id: 0, name: args.name.clone() };
    let what = format!("cannot remove {}", args.name);
    let status = status(context, &what).await?;
    let answer = context.client.remove(request).await;
    if args.if_member && answer.as_ref().is_err_and(|error| error.code == Code::NotFound) {
        if context.output.is_json() {
            return Ok(context.output.json(&MemberLine { id: 0, name: &args.name, state: "absent" })?);
        }
        return Ok(context.output.line(&format!("{} is no member", args.name))?);
    }
    let answer = answer.map_err(|error| {
        Failure::of_call(&what, &error, |code| match code {
            Code::InvalidArgument => context.suggest("cluster"),
            code => context.suggest_for(code),
        })
    })?;
    let remaining_members = remaining_members(context, &what, &status, &answer)?;
    wait_until_gone(context, &remaining_members, &status, answer.id, &args.name, "removed").await
}

/// Creates a client for the remaining members. The leaving node stops, so it cannot report that it
/// has left.
fn remaining_members(
    context: &Context,
    what: &str,
    status: &StatusResponse,
    answer: &RemoveResponse,
) -> Result<Client, Failure> {
    let stay = answer.members.iter().filter(|member| member.id != answer.id && member.role() != Role::Leaving);
    context
        .login
        .client(stay.map(|member| member.address.clone()))?
        .cluster_of(status)
        .retry_policy(RetryPolicy { unreachable_rounds_max: Some(1), ..RetryPolicy::default() })
        .timeout(context.client.timeout())
        .discover(false)
        .sessions(false)
        .connect()
        .map_err(|error| Failure::of_call(what, &error, |code| context.suggest_for(code)))
}

/// Waits until the remaining members no longer list a member. `before` is a status from before the removal.
async fn wait_until_gone(
    context: &mut Context,
    client: &Client,
    before: &StatusResponse,
    id: u64,
    name: &str,
    state: &'static str,
) -> Result<(), Failure> {
    let mut answered_at = Instant::now();
    let mut waiting = Waiting::new(format!("waiting for {name} to leave"));
    // A member that lags may never have heard of the leaving one.
    let is_gone = |status: &StatusResponse| {
        status.member_changes >= before.member_changes && status.members.iter().all(|member| member.id != id)
    };
    loop {
        // After an error, the next call may reach another member. The addresses of the members may
        // mean nothing on this side of a tunnel.
        let (client, answer) = match client.status().await {
            Err(_) => (&context.client, context.client.status().await),
            answer => (client, answer),
        };
        match answer {
            Ok(status) if is_gone(&status) => break,
            Ok(status) if waiting.is_due() => {
                answered_at = Instant::now();
                let survey = Survey::around(status, client).await;
                if is_gone(survey.newest()) {
                    break;
                }
                waiting.show(&obstacles_to_removal(&survey));
            }
            Err(error) if answered_at.elapsed() >= WAIT_MAX => {
                let what = format!("{name} is leaving, but no remaining member tells whether it has left");
                let next = "drey cluster --server HOST:PORT, with an address that reaches a remaining member";
                return Err(Failure::new(Exit::Unavailable, what, error.message, next));
            }
            _ => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if context.output.is_json() {
        return Ok(context.output.json(&MemberLine { id, name, state })?);
    }
    Ok(context.output.line(&format!("{name} (id {id}) {state}"))?)
}

/// Says what the leaders of the groups wait for.
fn obstacles_to_removal(survey: &Survey) -> Vec<String> {
    let mut obstacles = Vec::new();
    for group in survey.own.groups.iter().map(|group| group.id) {
        let Some((_, led)) = survey.leader_of(group) else {
            obstacles.push((group, "no leader answers".to_owned()));
            continue;
        };
        // A leader also waits for a new member that lacks only other groups. Those groups name it.
        let lags_here = |member: &&u64| {
            let replica = survey.of(**member).and_then(|status| survey::replica_of(status, group));
            let is_joining = |it: &Member| it.id == **member && it.role() == Role::Learner;
            replica.is_none_or(|replica| replica.ready != Some(true)) || !survey.own.members.iter().any(is_joining)
        };
        let awaited = led.removal_waits_for.iter().filter(lags_here);
        obstacles.extend(awaited.map(|&member| (group, survey.describe_lag(member, group))));
    }
    summarize(obstacles)
}

pub(crate) async fn transfer(context: &mut Context, args: &TransferArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Leads<'a> {
        id: u64,
        name: &'a str,
        leader_count: usize,
    }
    let what = format!("cannot make {} the leader", args.name);
    let now = status(context, &what).await?;
    let transferee = member(&now, &args.name).ok_or_else(|| {
        Failure::new(Exit::NotFound, &what, "there is no member of this name", context.suggest("cluster"))
    })?;
    let id = transferee.id;
    if transferee.is_standby {
        let why = "it is a standby member, and only the primary region leads";
        return Err(Failure::new(Exit::Refused, &what, why, context.suggest("promote REGION")));
    }
    if transferee.role() != Role::Voter {
        let why = "it is not a voter in all groups: it is a read replica, still catching up, or leaving";
        return Err(Failure::new(Exit::Refused, &what, why, context.suggest("cluster")));
    }
    if !transferee.reachable {
        let why = format!("{} cannot connect to it at {}", now.name, transferee.address);
        return Err(Failure::new(Exit::Unavailable, &what, why, context.suggest("cluster")));
    }
    let until = Instant::now() + WAIT_MAX;
    let mut asked: Option<Instant> = None;
    let spinner = Spinner::new(format!("waiting for {} to lead", args.name));
    let leader_count = loop {
        if asked.is_none_or(|asked| asked.elapsed() >= TRANSFER_INTERVAL) {
            asked = Some(Instant::now());
            let request = TransferLeaderRequest { group: args.group, to: id };
            let answer = context.client.transfer_leader(request).await;
            answer.map_err(|error| Failure::of_call(&what, &error, |code| context.suggest_for(code)))?;
        }
        let now = status(context, &what).await?;
        let asked_for = now.groups.iter().filter(|group| args.group.is_none_or(|only| group.id == only));
        let (done, left): (Vec<_>, Vec<_>) = asked_for.partition(|group| group.leader == id);
        if left.is_empty() {
            break done.len();
        }
        if Instant::now() >= until {
            let left: Vec<_> = left.iter().map(|group| group.id.to_string()).collect();
            let why = format!(
                "groups {} still have other leaders: it may lag, or another member may outrank it",
                left.join(", ")
            );
            return Err(Failure::new(Exit::Unavailable, what, why, context.suggest("cluster")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    drop(spinner);
    if context.output.is_json() {
        return Ok(context.output.json(&Leads { id, name: &args.name, leader_count })?);
    }
    let groups = if leader_count == 1 { "group" } else { "groups" };
    Ok(context.output.line(&format!("{} leads {leader_count} {groups}", args.name))?)
}

async fn status(context: &Context, what: &str) -> Result<StatusResponse, Failure> {
    let answer = context.client.status().await;
    // The usual advice is `drey cluster`, which would ask the same node for its status again.
    let next = |code| match code {
        Code::DeadlineExceeded => "the same command with --server and the address of another member".to_owned(),
        code => context.suggest_for(code),
    };
    answer.map_err(|error| Failure::of_call(what, &error, next))
}

fn member<'a>(status: &'a StatusResponse, name: &str) -> Option<&'a Member> {
    status.members.iter().find(|member| member.name == name)
}
