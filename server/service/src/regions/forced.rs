//! The forced promotion of a region whose primary region is lost. One of its members continues alone, and fences the others.
//!
//! There is no quorum, so each node decides from what it knows, also about the rights of the caller. Two commands must not
//! promote two members. So the members that answer first [vote](super::vote), and they must share a member with the voters
//! of any other promotion.

use std::time::Duration;

use drey_client::proto::{PromoteRequest, PromoteResponse, StandbyStatus, StatusResponse};
use drey_core::Error;
use drey_core::recovery::promotion_vote::{Ballot, Phase, PromotionVote, possibly_promoted};
use drey_core::system::{Member, Members};
use drey_node::node::instruments::{epoch, members};
use drey_node::node::promotion::{begin_forced_promotion, lowest_ballot};
use drey_node::runtime;

use super::statuses;
use super::vote::{read_votes, run_phase};
use crate::Call;
use crate::large_json::on_own_thread;

/// The chosen member waits for the lost ones before it answers.
const FORWARDED_WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn promote(call: &Call, request: PromoteRequest) -> Result<PromoteResponse, Error> {
    let administration = call.administration_without_quorum()?;
    if let Some(other) = call.other_member(&request.member)? {
        let action = format!("ask {} to promote region {} by force", request.member, request.region);
        let forward =
            |client: drey_client::Client| async move { client.with_timeout(FORWARDED_WITHIN).promote(request).await };
        return administration.audit(&action, other.ask(forward).await);
    }
    let PromoteRequest { region, member, .. } = &request;
    let node = call.backend().node();
    let known = members(node);
    known.check_candidates(region, 1)?;
    // The answers are newer than this, so a lag that counts from here never states too late a time.
    let asked_ms = runtime::now().wall_ms;
    let answers = statuses(call, known.iter()).await.into_iter();
    let running: Vec<_> = answers.filter_map(|(member, status)| Some((member, status.ok()?))).collect();
    check_is_lost(&known, region, epoch(node), &running)?;
    let response = propose(&known, region, member, &running, asked_ms)?;
    let voters: Vec<&Member> = running.iter().map(|(member, _)| *member).collect();
    check_enough_answer(&known, &request, &voters)?;
    let votes = read_votes(call, &voters, &response.member).await?;
    check_no_silent_candidate(&known, &request, &voters, &votes)?;
    if member.is_empty() {
        return Ok(response);
    }
    let promoted = async {
        let number =
            votes.iter().map(|vote| vote.promised.number.saturating_add(1)).fold(lowest_ballot(node), u64::max);
        let ballot = Ballot { number, candidate: member.clone() };
        let promises = run_phase(call, &voters, Phase::Promise, &ballot).await?;
        check_no_silent_candidate(&known, &request, &voters, &promises)?;
        run_phase(call, &voters, Phase::Vote, &ballot).await?;
        let node = node.clone();
        on_own_thread(move || begin_forced_promotion(&node, &ballot)).await
    };
    administration.audit(&format!("promote region {region} by force"), promoted.await).map(|()| response)
}

/// Fails unless `voters` share a member with each majority of each standby region, or the operator vouches for it.
fn check_enough_answer(known: &Members, request: &PromoteRequest, voters: &[&Member]) -> Result<(), Error> {
    let standbys = known.iter().filter(|member| known.is_standby(member.id));
    let others = standbys.filter_map(|member| known.regions().of(member.id));
    for region in [request.region.as_str()].into_iter().chain(others) {
        let silent = known.candidates(region).filter(|member| !voters.contains(member));
        let silent: Vec<&str> = silent.map(|member| member.name.as_str()).collect();
        let all = known.candidates(region).count();
        // The own region needs a majority. Half of another one shares a member with each majority there.
        let (is_enough, share) = if region == request.region {
            (2 * silent.len() < all, format!("half of region {region} or more"))
        } else {
            (2 * silent.len() <= all, format!("most of the other standby region {region}"))
        };
        if let (false, Some(option)) = (is_enough, missing_option(request, region)) {
            return Err(Error::Refused(format!(
                "{share} does not answer: {}. If one of them was promoted, two clusters would serve. Start them, or make \
                 sure that none was, and add {option}",
                silent.join(", ")
            )));
        }
    }
    Ok(())
}

/// Fails if an earlier command may have promoted a member that does not answer, unless the operator vouches for it.
fn check_no_silent_candidate(
    known: &Members,
    request: &PromoteRequest,
    voters: &[&Member],
    votes: &[PromotionVote],
) -> Result<(), Error> {
    let option_for = |member: &Member| missing_option(request, known.regions().of(member.id)?);
    let is_ruled_out = |member: &&Member| voters.contains(member) || option_for(member).is_none();
    let ruled_out: Vec<&str> = known.iter().filter(is_ruled_out).map(|member| member.name.as_str()).collect();
    for vote in votes {
        let name = possibly_promoted(std::slice::from_ref(vote), &ruled_out);
        // A member that the cluster has removed since then was not promoted.
        let Some(member) = known.iter().find(|member| Some(member.name.as_str()) == name) else { continue };
        return Err(Error::Refused(format!(
            "an earlier command may have promoted {}, which does not answer. Start it, and repeat the command if it does \
             not continue the cluster. If it is lost for good, add {}",
            member.name,
            option_for(member).unwrap_or_default()
        )));
    }
    Ok(())
}

/// Returns the option with which an operator vouches for the silent members of a region, unless `request` has it.
fn missing_option(request: &PromoteRequest, region: &str) -> Option<String> {
    if region == request.region {
        return (!request.minority).then(|| "--minority".to_owned());
    }
    (!request.without_regions.iter().any(|other| other == region)).then(|| format!("--without-region {region}"))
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
