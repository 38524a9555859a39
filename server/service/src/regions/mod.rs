//! Regions: a node names its own, and an operator promotes one of them, [as planned](planned) or [by force](forced).

mod forced;
mod planned;
mod vote;

use std::sync::OnceLock;
use std::time::Duration;

use drey_client::proto::{PromoteRequest, PromoteResponse, StandbyStatus, StatusRequest, StatusResponse};
use drey_core::Error;
use drey_core::format::{FORMAT_WITH_REGIONS, FORMAT_WITH_SIGNED_FENCES};
use drey_core::name::BucketName;
use drey_core::operation::{Command, Operation, Write};
use drey_core::system::Member;
use drey_core::system::regions::{RegionChange, check_region};
use drey_node::NodeHandle;
use drey_node::calls::Ask;
use drey_node::calls::buckets::join_all;
use drey_node::node::instruments::members;
use drey_node::node::program_state::state_of;
use drey_node::node::signed_fence::saved_public_key;
use drey_node::node::standby::Standby;
use futures_lite::future::block_on;

use crate::{Call, status};
pub use vote::claim;

/// Without a quorum, the node gives up naming its region after this time, and tries again later.
const PLACE_TIMEOUT: Duration = Duration::from_secs(3);

/// The region in which the operator has started a node.
#[derive(Default)]
struct OwnRegion {
    name: OnceLock<String>,
    /// Set once the cluster has refused that region.
    refusal: OnceLock<()>,
}

/// Sets the region that a node names to its cluster.
pub fn set_region(node: &NodeHandle, region: String) {
    state_of::<OwnRegion>(node).name.get_or_init(|| region);
}

/// Stores the region of a node in its cluster, unless the cluster has it. Blocks the thread.
pub(crate) fn store_region(node: &NodeHandle) {
    let own = state_of::<OwnRegion>(node);
    let Some(region) = own.name.get() else { return };
    let member = node.node_id();
    let known = members(node);
    if known.format() < FORMAT_WITH_REGIONS || known.regions().of(member) == Some(region) || own.refusal.get().is_some()
    {
        return;
    }
    let command = command_of(RegionChange::Place { member, region: region.clone() });
    match block_on(node.with_timeout(PLACE_TIMEOUT).request(Operation::Write(command))) {
        Ok(_) => tracing::info!(region, "this node has named its region"),
        Err(Error::Refused(why)) => {
            own.refusal.get_or_init(|| tracing::error!(why, "the cluster refuses the --region of this node"));
        }
        Err(error) => tracing::debug!(%error, "cannot store the region of this node yet"),
    }
}

/// Stores the key that verifies the fence of a node, if it has a region and its cluster lacks the key. Blocks the thread.
pub(crate) fn store_key(node: &NodeHandle) {
    let member = node.node_id();
    let known = members(node);
    if known.format() < FORMAT_WITH_SIGNED_FENCES || state_of::<OwnRegion>(node).name.get().is_none() {
        return;
    }
    let Some(key) = saved_public_key(node) else { return };
    if known.fencing().key_of(member).is_some_and(|stored| *stored == key[..]) {
        return;
    }
    let command = command_of(RegionChange::SetKey { member, key: key.to_vec().into() });
    if let Err(error) = block_on(node.with_timeout(PLACE_TIMEOUT).request(Operation::Write(command))) {
        tracing::debug!(%error, "cannot store the key of this node yet");
    }
}

/// Returns whether a node is about to name this region to its cluster.
fn is_about_to_name(node: &NodeHandle, region: &str) -> bool {
    let own = state_of::<OwnRegion>(node);
    let is_stored = members(node).regions().of(node.node_id()) == Some(region);
    own.name.get().is_some_and(|name| name == region) && own.refusal.get().is_none() && !is_stored
}

fn command_of(change: RegionChange) -> Command {
    Command { bucket: BucketName::DEFAULT, id: None, write: Write::ChangeRegions(Box::new(change)) }
}

/// Returns the state of a node as a standby member, if it is one.
pub(crate) fn standby_status(node: &NodeHandle) -> Option<StandbyStatus> {
    let Standby { lag_ms, last_write_ms, is_incomplete, reaches_other_quorum, never_continues } = Standby::of(node)?;
    Some(StandbyStatus { lag_ms, last_write_ms, is_incomplete, reaches_quorum: reaches_other_quorum, never_continues })
}

/// `Cluster.Promote`.
pub async fn promote(call: &Call, request: PromoteRequest) -> Result<PromoteResponse, Error> {
    let PromoteRequest { region, all, force, member, minority, without_regions } = &request;
    if *all && (*force || !region.is_empty()) {
        return Err(Error::invalid("a promotion of all regions names no region, and cannot be forced"));
    }
    if !force && (!member.is_empty() || *minority || !without_regions.is_empty()) {
        return Err(Error::invalid("only a forced promotion names a member, or goes without silent ones"));
    }
    if *all {
        return planned::promote_all(call).await;
    }
    [region].into_iter().chain(without_regions).try_for_each(|region| check_region(region))?;
    if *force { forced::promote(call, request).await } else { planned::promote(call, region).await }
}

/// Returns the status of each of these members, or why there is none.
async fn statuses<'a>(
    call: &Call,
    members: impl Iterator<Item = &'a Member>,
) -> Vec<(&'a Member, Result<StatusResponse, Error>)> {
    let ask = async |member: &'a Member| {
        (member, status::of_member(call, StatusRequest { member: member.name.clone(), probe_disk: false }).await)
    };
    join_all(members.map(|member| Box::pin(ask(member)))).await
}
