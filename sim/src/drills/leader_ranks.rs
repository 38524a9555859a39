//! A drill in which one voter gets a higher priority, and then a slow disk.

use drey_core::placement::all_groups;
use drey_core::raft::LEADER_PRIORITY_DEFAULT;

use super::client::{DrillClient, Stop, ensure};

/// The time in which all leaders must have moved, in seconds.
const MOVED_WITHIN_SECONDS: u64 = 30;

pub(super) fn leader_ranks(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let (_, host) = client.leader_and_follower()?;
    let led = groups_led_with(client, host, false)?;
    ensure("the highest priority leads all groups", led == all_groups(client.plan.groups).count(), led)?;
    let led = groups_led_with(client, host, true)?;
    ensure("a slow disk outweighs a priority", led == 0, led)?;
    let led = groups_led_with(client, host, false)?;
    ensure("leaders do not return at once to a disk that was slow", led == 0, led)
}

/// Runs for a while in which a host has a high priority. Returns how many groups it leads then.
fn groups_led_with(client: &mut DrillClient<'_>, host: usize, is_disk_slow: bool) -> Result<usize, Stop> {
    for _ in 0..MOVED_WITHIN_SECONDS {
        if let Some(process) = &mut client.world.nodes[host - 1].borrow_mut().process {
            process.set_leader_preference(LEADER_PRIORITY_DEFAULT + 1, is_disk_slow);
        }
        client.world.run_for(1_000)?;
    }
    Ok(all_groups(client.plan.groups).filter(|&group| client.world.leader_host(group) == Some(host)).count())
}
