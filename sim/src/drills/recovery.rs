//! A drill with one loss after another.

use raft::eraftpb::{Message, MessageType};

use super::client::{DrillClient, Stop, ensure, put};
use crate::checkers::Violation;
use crate::run::await_membership;

/// How long the survivor's disk hangs. It is less than any election timeout.
const HANGS_MS: u64 = 200;

/// A cluster loses its quorum, and grows again. Then a new member loses its store.
pub(super) fn two_losses(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.create(None, None)?;
    client.apply([put("k", "first")])?;
    client.await_agreement()?;
    let (survivor, follower) = client.leader_and_follower()?;
    let (former, hosts) = (client.world.id_of(follower), client.world.member_hosts());
    let lost: Vec<usize> = hosts.iter().copied().filter(|&host| host != survivor).collect();
    client.world.stop(&hosts);
    let continued = client.world.continue_alone(survivor, &lost);
    continued.map_err(|seen| Violation::new("a survivor can continue alone", seen))?;
    check_recoveries(client)?;
    client.world.start(&[survivor]);
    client.wait_until("the survivor leads", |world| world.has_all_leaders())?;

    // A former member deposes it while it writes, and is gone again at once.
    client.host = survivor;
    client.apply([put("k", "second")])?;
    let term = client.world.term(survivor, client.group()).unwrap_or_default() + 1;
    client.world.hang_disk(survivor, client.world.now_ms() + HANGS_MS);
    client.send([client.batch([put("unknown", "v")])]);
    client.world.run_for(HANGS_MS / 4)?;
    for (kind, term) in [(MessageType::MsgHeartbeat, term), (MessageType::MsgRequestPreVote, term + 1)] {
        client.forge_raft_message(former, survivor, kind, Message { term, ..Message::default() });
    }
    client.world.run_for(HANGS_MS)?;

    for &host in &lost[..2] {
        client.world.begin_join(host);
        await_membership(client.world)?;
    }
    client.world.stop_disturbances();
    client.apply([put("k", "third")])?;
    client.await_agreement()?;
    check_recoveries(client)?;
    client.world.stop(&lost[..1]);
    let has_lost = client.world.lose_stores(&lost[..1], survivor);
    client.world.start(&lost[..1]);
    has_lost.map_err(|seen| Violation::new("a log is enough to remain a member", seen))?;
    client.await_agreement()?;
    client.host = lost[0];
    let value = client.get("k")?;
    ensure("no write is missing", value == Some("third".into()), value)
}

/// Checks what each member would do if it lost a part of its data now.
pub(super) fn check_recoveries(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let hosts = client.world.member_hosts();
    for &host in &hosts {
        let is_only_voter = hosts.iter().all(|&other| other == host || !client.world.votes(other));
        let checked = client.world.nodes[host - 1].borrow().check_recoveries(client.world.now_ms(), is_only_voter);
        checked.map_err(|seen| Violation::new("a node does not start without its data", seen))?;
    }
    Ok(())
}
