//! The planned promotion of a region. It begins once the members of that region have caught up, with one write to the system
//! group. The leader of each group does the rest.

use drey_client::proto::{PromoteResponse, StatusResponse};
use drey_core::Error;
use drey_core::format::FORMAT_WITH_REGIONS;
use drey_core::limits::VOTERS_MAX;
use drey_core::operation::Operation;
use drey_core::system::regions::RegionChange;
use drey_core::system::{Member, Members, Vote};
use drey_node::calls::Ask;
use drey_node::calls::requests::{FromReply, MembersReply};

use super::{command_of, is_about_to_name, statuses};
use crate::Call;
use crate::members::Administration;
use crate::text::duration;

/// Writes wait for the new voters, so these must not be further behind than this.
const LAG_MS_MAX: u64 = 3_000;

pub(super) async fn promote_all(call: &Call) -> Result<PromoteResponse, Error> {
    let administration = call.administration().await?;
    let members = call.read_members().await?;
    if members.regions().primary.is_none() {
        return Ok(begun(&members));
    }
    store(&administration, call, RegionChange::PromoteAll { promotions: members.regions().promotions }).await
}

pub(super) async fn promote(call: &Call, region: &str) -> Result<PromoteResponse, Error> {
    let administration = call.administration().await?;
    let is_naming = is_about_to_name(call.backend().node(), region);
    let members = call.read_members().await?;
    if members.format() < FORMAT_WITH_REGIONS {
        return Err(Error::Refused("regions need a newer data format: upgrade all members first".to_owned()));
    }
    if members.regions().primary.as_deref() == Some(region) {
        return Ok(begun(&members));
    }
    if is_naming {
        let waits_for = vec!["this member has not named its region yet".to_owned()];
        return Ok(PromoteResponse { waits_for, ..PromoteResponse::default() });
    }
    let needed = members.voters_needed();
    members.check_candidates(region, needed)?;
    let mut running = Vec::new();
    let mut silent = Vec::new();
    for (member, status) in statuses(call, members.candidates(region)).await {
        match status {
            Ok(status) => running.push((member, status)),
            Err(_) => silent.push(member),
        }
    }
    if running.len() < needed {
        let names: Vec<&str> = silent.iter().map(|member| member.name.as_str()).collect();
        return Err(Error::Refused(format!(
            "region {region} needs {needed} members that run. No answer from {}",
            names.join(", ")
        )));
    }
    // Those that vote already keep their votes, even if they are down.
    running.sort_by_key(|(member, _)| member.vote != Vote::Has);
    running.truncate(VOTERS_MAX.saturating_sub(silent.iter().filter(|member| member.vote == Vote::Has).count()));
    let waits_for: Vec<String> = running.iter().filter_map(|(member, status)| obstacle(member, status)).collect();
    if !waits_for.is_empty() {
        return Ok(PromoteResponse { waits_for, ..PromoteResponse::default() });
    }
    check_voters_have_space(call, &members).await?;
    let voters: Vec<_> = running.iter().map(|(member, _)| member.id).collect();
    // The new leaders ship the backup.
    if let Some(backup) = members.backup() {
        let tried = administration.try_place_at(&backup.place, |member| voters.contains(&member)).await;
        tried.map_err(|error| Error::Refused(format!("region {region} could not continue the backup: {error}")))?;
    }
    let promotions = members.regions().promotions;
    store(&administration, call, RegionChange::Promote { region: region.to_owned(), voters, promotions }).await
}

/// Fails if the present voters cannot commit a promotion. It would wait in their log, and take effect whenever they have space.
async fn check_voters_have_space(call: &Call, members: &Members) -> Result<(), Error> {
    let voters = members.iter().filter(|member| member.vote == Vote::Has && !members.is_standby(member.id));
    let voters = statuses(call, voters).await;
    let is_full = |status: &StatusResponse| status.disk_space.as_ref().is_some_and(|space| space.level == "exhausted");
    let full = voters.iter().filter(|(_, status)| status.as_ref().is_ok_and(is_full));
    let full: Vec<&str> = full.map(|(member, _)| member.name.as_str()).collect();
    if 2 * full.len() < voters.len() {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "the voters cannot commit a promotion, because these have a full disk: {}. Free some space there, or stop all \
         voters once the standby has caught up, and use --force",
        full.join(", ")
    )))
}

/// Returns why a member should not get a vote yet.
fn obstacle(Member { name, .. }: &Member, status: &StatusResponse) -> Option<String> {
    if status.disk_space.as_ref().is_some_and(|space| space.level != "enough") {
        return Some(format!("{name} is short of disk space"));
    }
    match status.standby.map(|standby| standby.lag_ms) {
        Some(Some(lag_ms)) if lag_ms > LAG_MS_MAX => Some(format!("{name} is {} behind", duration::format(lag_ms))),
        Some(None) => Some(format!("{name} has not caught up")),
        _ if status.ready != Some(true) => Some(format!("{name} is not ready")),
        _ => None,
    }
}

async fn store(
    administration: &Administration<'_>,
    call: &Call,
    change: RegionChange,
) -> Result<PromoteResponse, Error> {
    let action = change.to_string();
    let reply = administration.audit(&action, call.request(Operation::Write(command_of(change))).await)?;
    Ok(begun(&MembersReply::from_reply(reply)?.members))
}

fn begun(members: &Members) -> PromoteResponse {
    PromoteResponse { member_changes: members.changes(), ..PromoteResponse::default() }
}
