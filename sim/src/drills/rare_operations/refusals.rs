//! Drills with writes that are refused for reasons which random clients seldom or never cause.

use bytes::Bytes;
use drey_core::NodeId;
use drey_core::operation::Write;
use drey_core::system::regions::RegionChange;
use drey_core::unfinished_buckets::unfinished_names;

use crate::drills::client::{DrillClient, Stop};
use crate::scenarios::regions::region_request;

/// An empty list of the steps of a replay. It consists of its length, a `u32`.
const NO_STEPS: Bytes = Bytes::from_static(&[0; 4]);

pub(in crate::drills) fn rare_refusals(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    unknown_regions(client)?;
    replay_without_history(client)
}

/// An operator names a member that does not exist, and misspells a region.
fn unknown_regions(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let members = client.world.latest_members().unwrap_or_default();
    let region = "misspelled".to_owned();
    let place = RegionChange::Place { member: NodeId(u64::MAX), region: region.clone() };
    client.fails("only a member gets a region", region_request(place), "not_found")?;
    let voters = members.iter().map(|member| member.id).collect();
    let promote = RegionChange::Promote { region, voters, promotions: members.regions().promotions };
    client.fails("only a region with members is promoted", region_request(promote), "not_found")
}

/// The first part of a restored history lacks the step that begins the history.
fn replay_without_history(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    client.bucket = unfinished_names(&client.bucket, client.plan.groups).next().expect("there are many");
    client.create(None, None)?;
    let replay = Write::Replay { part: 0, steps: NO_STEPS, is_copy: false };
    client.refuses("a replay must begin a history", replay, "no_history")
}
