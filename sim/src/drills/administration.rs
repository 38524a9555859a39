//! Drills with the work of an operator.

use drey_core::DiskSpace;
use drey_core::limits::{BUCKET_NAME_BYTES_MAX, GRANTS_MAX, IDENTITIES_BYTES_MAX};
use drey_core::operation::{Command, Operation, Reply};
use drey_core::system::{Grant, Identity, Permission, SystemWrite};

use super::client::{DrillClient, Stop, broken, ensure, has_code, put};
use super::damage::await_passes;
use crate::faults::disk_space::{AMPLE, STALE_REPORT_MS};

/// How long it takes until the nodes have reported that their disks are full.
const REPORTED_MS: u64 = 500;

/// Identities with all their grants fill the space for them.
pub(super) fn many_identities(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let permissions = [Permission::Read, Permission::Write, Permission::Admin].into_iter().cycle();
    let grant = |permission| Grant { buckets: "b".repeat(BUCKET_NAME_BYTES_MAX), permission };
    let grants: Vec<Grant> = permissions.take(GRANTS_MAX).map(grant).collect();
    let identity = |number: usize| Identity {
        name: format!("drill-{number}"),
        token: Some([1; 32]),
        is_admin: true,
        grants: grants.clone(),
        created_ms: 1,
        expires_ms: None,
    };
    let create = |number, only_first| {
        Operation::Write(Command::system(SystemWrite::CreateIdentity { identity: identity(number), only_first }))
    };
    let has = |reply: &Reply, number| match reply {
        Reply::Members { members, .. } => members.identities().iter().any(|other| *other == identity(number)),
        _ => false,
    };
    let reply = client.succeeds(create(0, true))?;
    let has_any = matches!(&reply, Reply::Members { members, .. } if !members.identities().is_empty());
    ensure("there is a first identity", has_any, reply)?;
    let reply = client.succeeds(create(0, false))?;
    ensure("an identity keeps its grants", has(&reply, 0), reply)?;
    let reply = client.succeeds(create(1, true))?;
    ensure("there is only one first identity", !has(&reply, 1), reply)?;

    let too_many = IDENTITIES_BYTES_MAX / (GRANTS_MAX * BUCKET_NAME_BYTES_MAX);
    // Each reply has all identities, and the link from the leader would drop so many at once.
    for number in 1..=too_many {
        let answer = client.request(create(number, false))?;
        if has_code(&answer, "quota_exceeded") {
            return Ok(());
        }
        ensure("an identity is created", answer.as_ref().is_ok_and(|reply| has(reply, number)), answer)?;
    }
    Err(broken("identities are bounded", too_many))
}

/// Running nodes follow new settings, and accept writes again only when they have space to spare.
pub(super) fn settings(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    let reserve = AMPLE.reserve_bytes;
    for free_bytes in [reserve / 8, reserve / 3, reserve + 1] {
        set_free_space(client, free_bytes)?;
        client.fails("full disks need more than a little space", client.batch([put("k", "v")]), "quota_exceeded")?;
    }
    set_free_space(client, AMPLE.free_bytes)?;
    client.apply([put("k", "v")])?;

    client.host = client.world.leader_host(client.group()).ok_or(Stop::Interrupted)?;
    client.succeeds(Operation::PauseWrites(true))?;
    let ids = client.send([client.batch([put("k", "paused")])]);
    let answers = client.receive(&ids);
    client.succeeds(Operation::PauseWrites(false))?;
    let answers = answers?;
    let has_led = client.world.leader_host(client.group()) == Some(client.host);
    ensure("a paused leader refuses writes", !has_led || answers.iter().all(Result::is_err), answers)?;
    await_passes(client).map(drop)
}

/// Sets the free space of all members, and waits until each knows that of the others.
fn set_free_space(client: &mut DrillClient<'_>, free_bytes: u64) -> Result<(), Stop> {
    for host in client.world.member_hosts() {
        client.world.set_disk_space(host, DiskSpace { free_bytes, ..AMPLE });
    }
    Ok(client.world.run_for(if free_bytes == AMPLE.free_bytes { STALE_REPORT_MS } else { REPORTED_MS })?)
}
