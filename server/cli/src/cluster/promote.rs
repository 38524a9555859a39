//! `drey promote`: makes a region the one that votes, as planned or by force.

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use drey_client::proto::member::Role;
use drey_client::proto::{PromoteRequest, PromoteResponse, StatusResponse};
use drey_client::{Client, Code, Credentials};
use serde_json::json;
use tokio::time::Instant;

use super::survey::{Survey, summarize};
use super::waiting::Waiting;
use super::{POLL_INTERVAL, WAIT_MAX};
use crate::output::{confirm, printable};
use crate::{Context, Exit, Failure};

/// A forced promotion asks each lost member twice, and waits for its answer.
const FORCED_CALL_WITHIN: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `drey promote`.
#[derive(Debug, Args)]
pub struct PromoteArgs {
    /// The region, as its members name it with --region
    #[arg(required_unless_present = "all", value_parser = crate::options::start::parse_region)]
    region: Option<String>,
    /// Let the members of all regions vote again
    #[arg(long, conflicts_with_all = ["region", "force"])]
    all: bool,
    /// The primary region is lost: continue without it, and without the writes that only it has
    #[arg(long)]
    force: bool,
    /// With --force, also if a member of the region that does not answer may have been promoted
    #[arg(long, requires = "force")]
    minority: bool,
    /// With --force, also if this other standby region does not answer; none of its members may have been promoted
    #[arg(long, value_name = "REGION", requires = "force", value_parser = crate::options::start::parse_region)]
    without_region: Vec<String>,
    /// With --force, do not ask
    #[arg(long, requires = "force")]
    yes: bool,
}

pub(crate) async fn run(context: &mut Context, args: PromoteArgs) -> Result<(), Failure> {
    let PromoteArgs { region, all, force, minority, without_region: without_regions, yes } = args;
    let request = PromoteRequest {
        region: region.unwrap_or_default(),
        all,
        force,
        minority,
        without_regions,
        member: String::new(),
    };
    if force { forced(context, request, yes).await } else { planned(context, request).await }
}

fn refusal(context: &Context, what: &str, error: &drey_client::Error) -> Failure {
    Failure::of_call(what, error, |code| match code {
        Code::NotFound | Code::Refused => context.suggest("cluster"),
        Code::NotReady => {
            "the same command with --cluster-secret-file, which a node accepts without a quorum".to_owned()
        }
        code => context.suggest_for(code),
    })
}

async fn planned(context: &mut Context, request: PromoteRequest) -> Result<(), Failure> {
    let region = &request.region;
    let subject = if request.all { "all regions".to_owned() } else { format!("region {region}") };
    let what = format!("cannot promote {subject}");
    let mut waiting = Waiting::new(format!("the promotion of {subject} has not begun yet"));
    let member_changes = loop {
        let answer = context.client.promote(request.clone()).await.map_err(|error| match error.code {
            Code::NoLeader if !request.all => Failure::of_call(&what, &error, |_| {
                format!("only if the primary region is lost: {}", context.suggest(&format!("promote {region} --force")))
            }),
            code if code.outcome_is_unknown() => {
                let what = format!("the promotion of {subject} is not confirmed, but may still take effect");
                Failure::of_call(&what, &error, |_| context.suggest("cluster"))
            }
            _ => refusal(context, &what, &error),
        })?;
        if answer.waits_for.is_empty() {
            break answer.member_changes;
        }
        waiting.show(&answer.waits_for);
        tokio::time::sleep(RETRY_INTERVAL).await;
    };
    let mut waiting = Waiting::new(format!("the promotion of {subject} has begun, and continues without this command"));
    let mut answered_at = Instant::now();
    let done = loop {
        match context.client.status().await {
            Ok(own) => {
                answered_at = Instant::now();
                let survey = Survey::around(own, &context.client).await;
                let newest = survey.newest();
                if newest.member_changes >= member_changes && newest.primary_region != *region {
                    return Err(Failure::new(
                        Exit::Refused,
                        what,
                        "another promotion has followed it",
                        context.suggest("cluster"),
                    ));
                }
                let obstacles = obstacles(&survey, member_changes);
                if obstacles.is_empty() {
                    break newest.clone();
                }
                waiting.show(&obstacles);
            }
            Err(error) if answered_at.elapsed() >= WAIT_MAX => {
                let what = format!("the promotion of {subject} has begun, but no member tells whether it is complete");
                return Err(Failure::new(Exit::Unavailable, what, error.message, "the same command again"));
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let voters = voters_of(&done);
    if context.output.is_json() {
        let primary = Some(region).filter(|region| !region.is_empty());
        return Ok(context.output.json(&json!({ "primary_region": primary, "voters": voters }))?);
    }
    let state = if request.all {
        "the members of all regions can vote".to_owned()
    } else {
        format!("region {region} is the primary region")
    };
    Ok(context.output.line(&format!("{state}; the voters are {}", voters.join(", ")))?)
}

fn voters_of(status: &StatusResponse) -> Vec<&str> {
    status.members.iter().filter(|member| member.role() == Role::Voter).map(|member| member.name.as_str()).collect()
}

/// Says which groups have not followed a promotion yet.
fn obstacles(survey: &Survey, member_changes: u64) -> Vec<String> {
    let newest = survey.newest();
    let member = |id: &u64| newest.members.iter().find(|member| member.id == *id);
    let mut obstacles = Vec::new();
    for group in newest.groups.iter().map(|group| group.id) {
        let Some((leader, led)) = survey.leader_of(group) else {
            obstacles.push((group, "no leader answers".to_owned()));
            continue;
        };
        let has_standby_voter = led.voters.iter().filter_map(member).any(|voter| voter.is_standby);
        if !led.removal_waits_for.is_empty() && has_standby_voter {
            obstacles.extend(led.removal_waits_for.iter().map(|member| (group, survey.describe_lag(*member, group))));
        } else if has_standby_voter || !led.outgoing_voters.is_empty() || leader.member_changes < member_changes {
            obstacles.push((group, "the voters are changing".to_owned()));
        }
    }
    let is_due = |member: &&drey_client::proto::Member| member.reachable && member.role() == Role::Learner;
    let learners =
        newest.members.iter().filter(is_due).map(|member| format!("{} does not vote in all groups yet", member.name));
    summarize(obstacles).into_iter().chain(learners).collect()
}

async fn forced(context: &mut Context, request: PromoteRequest, is_confirmed: bool) -> Result<(), Failure> {
    let region = request.region.clone();
    let what = format!("cannot promote region {region} by force");
    let mut login = context.login.clone();
    // A token limits a call that also has the secret, and a node that has started without a quorum cannot check tokens.
    if matches!(login.credentials, Some(Credentials::Secret(_))) {
        login.token = None;
    }
    // A client that finds other members by itself could end up in the former region.
    let client = login.client(context.servers.clone())?.discover(false).sessions(false).connect();
    let client = client.map_err(|error| refusal(context, &what, &error))?;
    let patient = client.with_timeout(FORCED_CALL_WITHIN.max(context.client.timeout()));
    let before = context.client.status().await.map_err(|error| refusal(context, &what, &error))?;
    let plan = patient.promote(request.clone()).await.map_err(|error| refusal(context, &what, &error))?;
    for line in describe_loss(&region, &plan) {
        eprintln!("{}", printable(line.as_bytes()));
    }
    if !(is_confirmed || (io::stdin().is_terminal() && confirm(&format!("Promote region {region} by force?")))) {
        return Err(Failure::new(Exit::Refused, what, "the loss was not confirmed", "the same command with --yes"));
    }
    match patient.promote(PromoteRequest { member: plan.member.clone(), ..request }).await {
        // The member may have stopped before its reply has left.
        Err(error) if !error.code.outcome_is_unknown() => return Err(refusal(context, &what, &error)),
        _ => {}
    }
    let address = before.members.iter().find(|member| member.name == plan.member).map(|member| member.address.clone());
    let promoted = login.client(address)?.cluster_of(&before).discover(false).sessions(false).connect();
    let promoted = promoted.map_err(|error| refusal(context, &what, &error))?;
    let done = await_rejoins(&[promoted, client], &before, &plan).await.ok_or_else(|| {
        let what = format!("{} was asked to continue the cluster, but does not tell that it has", plan.member);
        Failure::new(Exit::Unavailable, what, "its log may say why", context.suggest("cluster"))
    })?;
    let voters = voters_of(&done);
    if context.output.is_json() {
        let result = json!({ "primary_region": region, "voters": voters, "complete_until_ms": plan.complete_until_ms });
        return Ok(context.output.json(&result)?);
    }
    context.output.line(&format!("region {region} is the primary region; the voters are {}", voters.join(", ")))?;
    Ok(context
        .output
        .line("The other regions are fenced when they hear of it. Until then, keep their clients away from them.")?)
}

fn describe_loss(region: &str, plan: &PromoteResponse) -> Vec<String> {
    let time = |ms| drey_service::text::moment::format_time(ms);
    let loss = match plan.complete_until_ms {
        Some(until_ms) => format!("Writes that were acknowledged after {} may be lost.", time(until_ms)),
        None => format!(
            "Its lag is unknown. Its latest write is of {}. Later writes are lost, and earlier ones may be.",
            time(plan.standby.map_or(0, |standby| standby.last_write_ms))
        ),
    };
    let mut lines = vec![
        format!("{} has the most data at present, and would continue the cluster in region {region}.", plan.member),
        loss,
    ];
    for name in &plan.ahead {
        lines.push(format!(
            "{name} has later writes, but cannot continue the cluster, and will give them up. To keep them, first stop it \
             and run `drey recover --save FILE` on its data directory."
        ));
    }
    if !plan.rejoining.is_empty() {
        lines.push(format!(
            "Its data is then copied to {}. Until the first copy is complete, new writes are on one disk.",
            plan.rejoining.join(", then ")
        ));
    }
    if !plan.silent.is_empty() {
        lines.push(format!("No answer from {}. Such a member rejoins when it returns.", plan.silent.join(", ")));
    }
    lines.push(
        "If the former region is only cut off, it serves its own clients until it reaches this region or the continuous \
         backup. Those writes are lost, too."
            .into(),
    );
    lines
}

/// Waits until the promoted member serves, and the others of its region vote. Returns `None` if no node of the new epoch
/// answers for long. It does not wait for long for a member that makes no attempt to join.
async fn await_rejoins(clients: &[Client], before: &StatusResponse, plan: &PromoteResponse) -> Option<StatusResponse> {
    let mut waiting = Waiting::new("waiting for the promotion".to_owned());
    let mut latest = None;
    let mut progressed_at = Instant::now();
    while progressed_at.elapsed() < WAIT_MAX {
        let mut obstacles = vec![format!("{} is restarting", plan.member)];
        for client in clients {
            let answer = client.with_timeout(Duration::from_secs(2)).status().await;
            let Some(status) = answer.ok().filter(|status| status.epoch > before.epoch && status.ready == Some(true))
            else {
                continue;
            };
            let missing: Vec<&String> =
                plan.rejoining.iter().filter(|name| !voters_of(&status).contains(&name.as_str())).collect();
            if missing.is_empty() {
                return Some(status);
            }
            if latest.is_none()
                || status.members.iter().any(|member| member.reachable && missing.contains(&&member.name))
            {
                progressed_at = Instant::now();
            }
            obstacles = missing.iter().map(|name| format!("{name} has not rejoined yet")).collect();
            obstacles.insert(0, format!("{} serves", plan.member));
            latest = Some(status);
            break;
        }
        waiting.show(&obstacles);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    latest
}
