//! A drill in which a running voter is replaced while the snapshot of one group takes minutes. The
//! [rules of membership changes](crate::checkers::membership) judge it.

use drey_core::system::Vote;

use super::client::{DrillClient, Stop, put};
use super::steady_use::CHUNK_BYTES;
use crate::run::await_membership;
use crate::world::World;

/// How long the snapshot is slow. It sends one chunk a second, and has more chunks than that.
const SLOW_SECONDS: u64 = 120;
/// The time between two writes.
const WRITE_EVERY_SECONDS: u64 = 10;

/// The client's bucket must have the values of [`large_copy`](super::large_copy::large_copy).
pub(super) fn slow_replacement(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let Some(new) = client.world.spare_host() else { return Ok(()) };
    let replaced = replace(client, new);
    client.change_settings(0, 0);
    if !matches!(replaced, Err(Stop::Broken(_))) {
        await_membership(client.world)?;
    }
    replaced
}

fn replace(client: &mut DrillClient<'_>, new: usize) -> Result<(), Stop> {
    let group = client.group();
    let (leader, follower) = client.leader_and_follower()?;
    let leaving = *client.rng.pick(&[leader, follower]);
    client.host = if leaving == leader { follower } else { leader };
    client.change_settings(CHUNK_BYTES as u64, 0);
    client.world.begin_join(new);
    let is_led = |world: &World| world.follows(new, group).is_some_and(|(leader, ..)| leader.0 != 0);
    client.wait_until("a new member becomes a learner", is_led)?;
    client.world.stop_disturbances();
    let new_id = client.world.id_of(new);
    let members = client.world.clients.borrow().members.clone();
    if members.is_none_or(|members| members.get(new_id).is_none_or(|member| member.vote == Vote::Never)) {
        return Ok(());
    }

    client.world.begin_leave(leaving);
    for second in 0..SLOW_SECONDS {
        client.world.run_for(1_000)?;
        if client.world.follows(new, group).is_none_or(|(_, _, committed)| committed > 0) {
            break;
        }
        if second % WRITE_EVERY_SECONDS == 0 {
            client.apply([put("second", second.to_string())])?;
        }
    }
    Ok(())
}
