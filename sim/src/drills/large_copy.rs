//! A member gets a copy during which clients write several times more than the leader's log keeps.

use drey_core::DiskSpace;

use super::client::{DrillClient, Stop, ensure, put};
use super::steady_use::CHUNK_BYTES;
use crate::faults::disk_space::AMPLE;

/// The size of the bucket. Each value fills a chunk.
const VALUES: u64 = 128;
/// The shortest time that the snapshot takes.
const SNAPSHOT_MS: u64 = 6_000;
/// The pause between two writes, and the number of values in each.
const PAUSE_MS: u64 = 100;
const VALUES_PER_WRITE: u64 = 4;
/// The time within which the copy must end, even if it has to begin again.
const ENDS_WITHIN_MS: u64 = 15 * SNAPSHOT_MS;
/// A disk that takes all writes, but has no room for a spool.
const TIGHT: DiskSpace = DiskSpace { free_bytes: AMPLE.reserve_bytes * 3 / 2, ..AMPLE };

/// What happens halfway through the snapshot.
#[derive(Clone, Copy, Debug)]
enum Mishap {
    Nothing,
    ReceiverKilled,
    LinkBroken,
    LeaderChanged,
    DiskTight,
}

const MISHAPS: [Mishap; 5] =
    [Mishap::Nothing, Mishap::ReceiverKilled, Mishap::LinkBroken, Mishap::LeaderChanged, Mishap::DiskTight];

/// The copy ends while the writes go on. The client's bucket must exist.
pub(super) fn large_copy(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let (leader, follower) = client.leader_and_follower()?;
    client.stop_until_missed(follower)?;
    client.host = leader;
    (0..VALUES / VALUES_PER_WRITE).try_for_each(|round| overwrite(client, round))?;
    client.world.start(&[follower]);
    client.world.run_for(PAUSE_MS)?;
    client.world.stop_disturbances();
    client.change_settings(VALUES * CHUNK_BYTES as u64 * 1_000 / SNAPSHOT_MS, 0);

    let (begun_ms, group) = (client.world.now_ms(), client.group());
    let mishap = *client.rng.pick(&MISHAPS);
    let mut has_happened = false;
    for round in 0.. {
        let committed = |client: &DrillClient<'_>, host| client.world.follows(host, group).map(|(_, _, index)| index);
        let before = committed(client, client.host);
        overwrite(client, round)?;
        client.world.run_for(PAUSE_MS)?;
        if committed(client, follower) >= before {
            break;
        }
        let elapsed_ms = client.world.now_ms() - begun_ms;
        ensure("a copy ends while clients write", elapsed_ms < ENDS_WITHIN_MS, mishap)?;
        if elapsed_ms >= SNAPSHOT_MS * 2 / 3 && !std::mem::replace(&mut has_happened, true) {
            cause(client, mishap, leader, follower)?;
        }
    }
    client.change_settings(0, 0);
    client.await_agreement()
}

fn overwrite(client: &mut DrillClient<'_>, round: u64) -> Result<(), Stop> {
    let numbers = (0..VALUES_PER_WRITE).map(|number| (round * VALUES_PER_WRITE + number) % VALUES);
    client.apply(numbers.map(|number| put(number.to_string(), vec![round as u8; CHUNK_BYTES]))).map(drop)
}

fn cause(client: &mut DrillClient<'_>, mishap: Mishap, leader: usize, follower: usize) -> Result<(), Stop> {
    match mishap {
        Mishap::Nothing => {}
        Mishap::ReceiverKilled => {
            client.world.stop(&[follower]);
            client.world.start(&[follower]);
            client.world.run_for(PAUSE_MS)?;
            client.world.stop_disturbances();
        }
        Mishap::LinkBroken => client.world.break_link(leader, client.world.id_of(follower)),
        Mishap::LeaderChanged => {
            let mut others = client.world.member_hosts().into_iter();
            let other = others.find(|&host| host != leader && host != follower && client.world.votes(host));
            client.lead_at(other.ok_or(Stop::Interrupted)?)?;
        }
        Mishap::DiskTight => {
            client.world.set_disk_space(leader, TIGHT);
            let waited = client.world.run_for(PAUSE_MS);
            client.world.set_disk_space(leader, AMPLE);
            waited?;
        }
    }
    Ok(())
}
