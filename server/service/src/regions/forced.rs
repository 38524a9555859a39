//! The forced promotion of a region whose primary region is lost. One of its members continues alone, and fences the others.
//!
//! There is no quorum, so each node decides from what it knows, also about the rights of the caller. Two operators must not
//! promote two members. So the chosen member first claims each member that answers, in the order of their ids, and a member
//! grants only one claim at a time.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use drey_client::proto::{PromoteRequest, PromoteResponse, StandbyStatus, StatusResponse};
use drey_core::Error;
use drey_core::system::{Member, Members, check_name};
use drey_io::internal::{begin_forced_promotion, epoch, members, state_of};
use drey_io::runtime;

use super::statuses;
use crate::large_json::on_own_thread;
use crate::{Backend, Call};

/// The claimant has restarted by then, and the members that it has claimed have heard of its promotion.
const CLAIM_LASTS: Duration = Duration::from_secs(60);
/// The chosen member waits for the lost ones before it answers.
const FORWARDED_WITHIN: Duration = Duration::from_secs(20);

/// The member to whose promotion a node has agreed, and when.
#[derive(Default)]
struct Claim(Mutex<Option<(String, Instant)>>);

/// `Cluster.ClaimPromotion`.
pub fn claim(call: &Call, claimant: &str) -> Result<(), Error> {
    call.administration_without_quorum()?;
    check_name(claimant)?;
    let claim = state_of::<Claim>(call.backend().node()?);
    let mut claim = claim.0.lock().unwrap_or_else(PoisonError::into_inner);
    match &*claim {
        Some((other, since)) if other != claimant && since.elapsed() < CLAIM_LASTS => Err(Error::Refused(format!(
            "{other} is being promoted by force. If that has failed, try again in a minute"
        ))),
        _ => {
            *claim = Some((claimant.to_owned(), Instant::now()));
            Ok(())
        }
    }
}

pub(super) async fn promote(call: &Call, request: PromoteRequest) -> Result<PromoteResponse, Error> {
    let administration = call.administration_without_quorum()?;
    if let Some(other) = call.other_member(&request.member)? {
        let action = format!("ask {} to promote region {} by force", request.member, request.region);
        let forward =
            |client: drey_client::Client| async move { client.with_timeout(FORWARDED_WITHIN).promote(request).await };
        return administration.audit(&action, other.ask(forward).await);
    }
    let PromoteRequest { region, member, .. } = &request;
    let node = call.backend().node()?;
    let known = members(node);
    known.check_candidates(region, 1)?;
    // The answers are newer than this, so a lag that counts from here never states too late a time.
    let asked_ms = runtime::now().wall_ms;
    let answers = statuses(call, known.iter()).await.into_iter();
    let running: Vec<_> = answers.filter_map(|(member, status)| Some((member, status.ok()?))).collect();
    check_is_lost(&known, region, epoch(node), &running)?;
    let response = propose(&known, region, member, &running, asked_ms)?;
    // Any two majorities share a member, which grants only one claim, and does not answer once it is fenced.
    if response.silent.len() > response.rejoining.len() && !request.minority {
        let silent = response.silent.join(", ");
        return Err(Error::Refused(format!(
            "half of region {region} or more does not answer: {silent}. If one of them was promoted, two clusters would serve. \
             Start them, or make sure that none was, and add --minority"
        )));
    }
    if member.is_empty() {
        return Ok(response);
    }
    let promoted = async {
        for (other, _) in &running {
            let claimant = member.clone();
            match call.other_member(&other.name)? {
                Some(other) => other.ask(|client| async move { client.claim_promotion(&claimant).await }).await?,
                None => claim(call, &claimant)?,
            }
        }
        let node = node.clone();
        on_own_thread(move || begin_forced_promotion(&node)).await
    };
    administration.audit(&format!("promote region {region} by force"), promoted.await).map(|()| response)
}

/// Fails unless the primary region is out of reach for all members that answer.
fn check_is_lost(
    known: &Members,
    region: &str,
    epoch: u64,
    running: &[(&Member, StatusResponse)],
) -> Result<(), Error> {
    if known.regions().primary.is_none() {
        return Err(Error::Refused(
            "the cluster has no primary region: if its quorum is lost, use `drey start --recover`".into(),
        ));
    }
    for (Member { name, id, .. }, status) in running {
        let is_of_region = known.regions().of(*id) == Some(region);
        let why = match status.standby {
            _ if status.epoch > epoch => format!("{name} has continued the cluster already"),
            None if is_of_region && status.ready == Some(true) => {
                format!("region {region} is the primary one already, and serves")
            }
            None if is_of_region => {
                format!("region {region} is the primary one already: if its quorum is lost, use `drey start --recover`")
            }
            Some(StandbyStatus { reaches_quorum: true, .. }) => reaches_quorum(name),
            None if status.groups.iter().any(|group| group.ready == Some(true)) => reaches_quorum(name),
            _ => continue,
        };
        return Err(Error::Refused(why));
    }
    Ok(())
}

fn reaches_quorum(name: &str) -> String {
    format!(
        "{name} still reaches a quorum, so a promotion without --force loses nothing. If the primary region has only \
         just stopped, repeat the command in a few seconds. If it runs but takes no writes, stop its members first"
    )
}

/// Returns the member that is `wanted`, or else the one that loses least, with what it has.
fn propose(
    known: &Members,
    region: &str,
    wanted: &str,
    running: &[(&Member, StatusResponse)],
    asked_ms: u64,
) -> Result<PromoteResponse, Error> {
    let is_candidate = |member: &Member| known.candidates(region).any(|candidate| candidate.id == member.id);
    let candidates = || running.iter().filter(|(member, _)| is_candidate(member));
    let able = candidates().filter_map(|(member, status)| {
        let standby = status.standby.filter(|standby| !standby.is_incomplete && status.engine != "memory")?;
        let applied: u64 = status.groups.iter().map(|group| group.applied).sum();
        (wanted.is_empty() || member.name == wanted).then_some((member, standby, applied))
    });
    // Lags differ by the moments of their measurements, so the entries decide. A member with a known lag can state its loss.
    let best = able.max_by_key(|(_, standby, applied)| (*applied, standby.lag_ms.map(std::cmp::Reverse)));
    let Some((member, standby, _)) = best else {
        let who = if wanted.is_empty() { "no member" } else { wanted };
        let verb = if wanted.is_empty() { "answers and has" } else { "is no member that has" };
        return Err(Error::Refused(format!("in region {region}, {who} {verb} the data of all groups on its disk")));
    };
    let is_ahead = |(other, status): &&(&Member, StatusResponse)| {
        known.regions().of(other.id) == Some(region)
            && status.standby.is_some_and(|other| other.never_continues && other.last_write_ms > standby.last_write_ms)
    };
    let is_silent = |member: &&Member| running.iter().all(|(other, _)| other.id != member.id);
    Ok(PromoteResponse {
        member: member.name.clone(),
        standby: Some(standby),
        complete_until_ms: standby.lag_ms.map(|lag_ms| asked_ms.saturating_sub(lag_ms)),
        rejoining: candidates().map(|(other, _)| other.name.clone()).filter(|name| *name != member.name).collect(),
        silent: known.candidates(region).filter(is_silent).map(|other| other.name.clone()).collect(),
        ahead: running.iter().filter(is_ahead).map(|(other, _)| other.name.clone()).collect(),
        ..PromoteResponse::default()
    })
}
