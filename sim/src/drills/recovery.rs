//! A drill with one loss after another.

use raft::eraftpb::{Message, MessageType};

use super::driller::{Driller, Stop, ensure, put};
use crate::checkers::Violation;
use crate::run::await_membership;

/// How long the survivor's disk hangs. It is less than any election timeout.
const HANGS_MS: u64 = 200;

/// A cluster loses its quorum, and grows again. Then a new member loses its store.
pub(super) fn two_losses(driller: &mut Driller<'_>) -> Result<(), Stop> {
    driller.create(None, None)?;
    driller.apply([put("k", "first")])?;
    driller.await_agreement()?;
    let (survivor, follower) = driller.leader_and_follower()?;
    let (former, hosts) = (driller.world.id_of(follower), driller.world.member_hosts());
    let lost: Vec<usize> = hosts.iter().copied().filter(|&host| host != survivor).collect();
    driller.world.stop(&hosts);
    let continued = driller.world.continue_alone(survivor, &lost);
    continued.map_err(|seen| Violation::new("a survivor can continue alone", seen))?;
    check_recoveries(driller)?;
    driller.world.start(&[survivor]);
    driller.wait_until("the survivor leads", |world| world.has_all_leaders())?;

    // A former member deposes it while it writes, and is gone again at once.
    driller.host = survivor;
    driller.apply([put("k", "second")])?;
    let term = driller.world.term(survivor, driller.group()).unwrap_or_default() + 1;
    driller.world.hang_disk(survivor, driller.world.now_ms() + HANGS_MS);
    driller.send([driller.batch([put("unknown", "v")])]);
    driller.world.run_for(HANGS_MS / 4)?;
    for (kind, term) in [(MessageType::MsgHeartbeat, term), (MessageType::MsgRequestPreVote, term + 1)] {
        driller.tell_raft(former, survivor, kind, Message { term, ..Message::default() });
    }
    driller.world.run_for(HANGS_MS)?;

    for &host in &lost[..2] {
        driller.world.begin_join(host);
        await_membership(driller.world)?;
    }
    driller.world.stop_disturbances();
    driller.apply([put("k", "third")])?;
    driller.await_agreement()?;
    check_recoveries(driller)?;
    driller.world.stop(&lost[..1]);
    let has_lost = driller.world.lose_stores(&lost[..1], survivor);
    driller.world.start(&lost[..1]);
    has_lost.map_err(|seen| Violation::new("a log is enough to remain a member", seen))?;
    driller.await_agreement()?;
    driller.host = lost[0];
    let value = driller.get("k")?;
    ensure("no write is missing", value == Some("third".into()), value)
}

/// Checks what each member would do if it lost a part of its data now.
pub(super) fn check_recoveries(driller: &mut Driller<'_>) -> Result<(), Stop> {
    let hosts = driller.world.member_hosts();
    for &host in &hosts {
        let is_only_voter = hosts.iter().all(|&other| other == host || !driller.world.votes(other));
        let checked = driller.world.nodes[host - 1].borrow().check_recoveries(driller.world.now_ms(), is_only_voter);
        checked.map_err(|seen| Violation::new("a node does not start without its data", seen))?;
    }
    Ok(())
}
