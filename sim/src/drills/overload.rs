//! Drills with more requests than a node accepts. It must refuse the excess without an effect, and
//! serve the rest.

use std::ops::RangeInclusive;

use bytes::Bytes;
use drey_core::limits::{FORMER_VALUE_BYTES_MAX, REQUESTS_PENDING_MAX, UNAPPLIED_BYTES_MAX, WATCHES_WAITING_MAX};
use drey_core::name::KeyRange;
use drey_core::operation::{BatchOp, Operation, Reply};
use drey_core::small_limits::BATCH_OPS_MAX;
use drey_core::wire::Body;
use drey_core::{Error, RequestId, Version};

use super::client::{Answer, DrillClient, Stop, all_served, broken, ensure, has_code, key, prefix, put};
use super::snapshots::next_page_at;

/// The time between two waves of requests. Each arrives in another turn.
const WAVE_MS: u64 = 50;
/// Within this time, a group commits more large values than may be unapplied.
const STORE_STALL_MS: u64 = 700;
/// So many full batches have more changes than the store takes at once.
const BATCHES: usize = 14;

/// Increments pile up while the leader cannot commit them.
pub(super) fn many_requests(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    let increment = client.batch([BatchOp::Increment { key: key("count"), by: 1 }]);
    // The first wave is too large for the inbox, and the second one finds the shard full.
    let waves = [vec![increment.clone(); REQUESTS_PENDING_MAX + 1], vec![increment.clone(); 10]];
    stall_logs(client, waves.len() + 1);
    let ids = send_waves(client, waves)?;
    let (full, of_peer) = (client.host, send_as_peer(client, increment));
    let served = count_served(&client.receive(&ids)?, near(REQUESTS_PENDING_MAX))?;
    let answers = client.receive(&of_peer)?;
    let is_refused = |answer| has_code(answer, "overloaded");
    ensure("a peer's read is refused", answers.iter().all(is_refused), answers.clone())?;
    client.host = full;
    let counted = client.get("count")?;
    ensure("refused writes have no effect", counted == Some(served.to_string().into()), (counted, served))
}

/// Lets a peer send a read to the host, and a write that the host would have to pass on.
fn send_as_peer(client: &mut DrillClient<'_>, write: Operation) -> Vec<RequestId> {
    let (full, leader) = (client.host, client.world.leader_host(client.group()));
    let is_third = |&host: &usize| host != full && Some(host) != leader;
    let Some(peer) = client.world.member_hosts().into_iter().find(is_third) else { return Vec::new() };
    if let Operation::Write(command) = write
        && leader.is_some_and(|leader| leader != full)
    {
        client.forge_message(
            client.world.id_of(peer),
            full,
            Body::Forward { id: u64::MAX, deadline_in_ms: 1_000, command: command.into() },
        );
    }
    client.host = peer;
    client.send([next_page_at(client, client.world.id_of(full))])
}

/// Large values wait for their turns while the leader cannot commit them, and then while it cannot apply them.
pub(super) fn many_bytes(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    // The links of another node would drop so many bytes.
    client.host = client.world.leader_host(client.group()).ok_or(Stop::Interrupted)?;
    let value = Bytes::from(vec![7; FORMER_VALUE_BYTES_MAX]);
    let write = client.batch([put("large", value), BatchOp::Increment { key: key("count"), by: 1 }]);
    let wave = vec![write; UNAPPLIED_BYTES_MAX / FORMER_VALUE_BYTES_MAX + 2];
    client.world.stall_store(client.host, STORE_STALL_MS);
    let answers = send_to_stalled_group(client, [wave.clone(), wave.clone(), wave])?;
    // They exceed the limits of a group's entries, but wait in its queue, which only the shard's backlog bounds.
    let served = count_served(&answers, answers.len()..=answers.len())?;
    let counted = client.get("count")?;
    ensure("refused writes have no effect", counted == Some(served.to_string().into()), (counted, served))
}

/// Batches pile up while the leader cannot commit them, and are then applied together.
pub(super) fn many_changes(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    let batch = |first: usize| client.batch((first..first + BATCH_OPS_MAX).map(|key| put(key.to_string(), "")));
    let mut batches: Vec<Operation> = (0..BATCHES).map(|number| number * BATCH_OPS_MAX).map(batch).collect();
    let last = batches.split_off(BATCHES - 1);
    all_served(&send_to_stalled_group(client, [batches, last])?)?;
    let listed = client.list(KeyRange::default())?.len();
    ensure("each batch is there", listed == BATCHES * BATCH_OPS_MAX, listed)
}

/// Every watch that was accepted gets the next change.
pub(super) fn many_watches(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let next = Version(client.create(None, None)?.created_version.0 + 1);
    let wave = vec![client.watch(prefix("k"), next); REQUESTS_PENDING_MAX / 2 + 1];
    let ids = send_waves(client, vec![wave; 2 * WATCHES_WAITING_MAX / REQUESTS_PENDING_MAX])?;
    let version = client.apply([put("k", "v")])?;
    let answers = client.receive(&ids)?;
    count_served(&answers, near(WATCHES_WAITING_MAX))?;
    let has_change = |reply: &Reply| match reply {
        Reply::Changes(read) => read.changes.iter().map(|change| change.version).eq([version]),
        _ => false,
    };
    let wrong = answers.iter().flatten().find(|reply| !has_change(reply));
    ensure("each watch gets the change", wrong.is_none(), wrong)
}

/// Sends waves of writes while no log is synced, for less than an election timeout.
pub(super) fn send_to_stalled_group<const N: usize>(
    client: &mut DrillClient<'_>,
    waves: [Vec<Operation>; N],
) -> Result<Vec<Answer>, Stop> {
    stall_logs(client, N);
    let ids = send_waves(client, waves)?;
    client.receive(&ids)
}

fn stall_logs(client: &mut DrillClient<'_>, waves: usize) {
    let until_ms = client.world.now_ms() + (waves as u64 + 1) * WAVE_MS;
    client.world.member_hosts().into_iter().for_each(|host| client.world.hang_disk(host, until_ms));
}

fn send_waves(
    client: &mut DrillClient<'_>,
    waves: impl IntoIterator<Item = Vec<Operation>>,
) -> Result<Vec<RequestId>, Stop> {
    let mut ids = Vec::new();
    for wave in waves {
        ids.extend(client.send(wave));
        client.world.run_for(WAVE_MS)?;
    }
    Ok(ids)
}

/// Returns the number of successes. All other requests must have been refused as an overload.
fn count_served(answers: &[Answer], expected: RangeInclusive<usize>) -> Result<usize, Stop> {
    match answers.iter().find(|answer| !matches!(answer, Ok(_) | Err(Error::Overloaded(_)))) {
        Some(Err(Error::NoLeader)) => return Err(Stop::Interrupted),
        Some(other) => return Err(broken("requests are served or refused", other)),
        None => {}
    }
    let served = answers.iter().flatten().count();
    ensure("as many requests are served as the limit allows", expected.contains(&served), (served, &expected))?;
    Ok(served)
}

/// Returns the numbers just below a limit. The nodes' own requests count against it, too.
fn near(limit: usize) -> RangeInclusive<usize> {
    limit - 10..=limit
}
