//! Looks for a cluster that a forced promotion has put in the place of this node's own.
//!
//! A node hears of a fence when it dials a member of that cluster. So a node with a region dials all members once before
//! it serves clients. A cluster that was itself promoted by force also keeps dialing the members that it has given up.

use std::thread;
use std::time::{Duration, Instant};

use drey_core::system::fencing::FormerMember;
use futures_lite::future;

use super::dial::{connect_to_any, exchange_handshakes, open};
use super::greeting::ask_for_fence;
use crate::calls::buckets::join_all;
use crate::node::handle::NodeHandle;
use crate::node::program_state::state_of;
use crate::runtime;
use crate::shard::handle::ShardHandle;

/// The longest time for which a start waits for members that do not answer.
const FIRST_ROUND_WITHIN: Duration = Duration::from_secs(2);
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Is set once a node has dialed all members.
#[derive(Default)]
struct FirstRound(std::sync::OnceLock<()>);

/// Runs as long as the node does.
pub(crate) async fn look_for_successors(handle: &ShardHandle) {
    let roster = &handle.node.shared.roster;
    let first_round = async {
        while !roster.certain_members().1 {
            runtime::sleep(POLL_INTERVAL).await;
        }
        let members = roster.members();
        let own = handle.node.shared.node();
        let others = members.iter().filter(|member| member.id != own && members.is_standby(member.id));
        let standbys = join_all(others.map(|member| Box::pin(exchange_handshakes(handle, member))));
        future::zip(standbys, ask_former_members(handle)).await;
    };
    future::or(first_round, runtime::sleep(FIRST_ROUND_WITHIN)).await;
    state_of::<FirstRound>(&handle.node).0.get_or_init(|| ());
    loop {
        runtime::sleep(ROUND_INTERVAL).await;
        ask_former_members(handle).await;
    }
}

/// Blocks the thread until a node has dialed all members that could have replaced it. Returns whether it may serve.
pub fn await_first_round(node: &NodeHandle) -> bool {
    let began = Instant::now();
    let is_running = || node.shared.ending.get().is_none();
    while state_of::<FirstRound>(node).0.get().is_none() && is_running() && began.elapsed() < FIRST_ROUND_WITHIN {
        thread::sleep(POLL_INTERVAL);
    }
    node.shared.fenced.get().is_none()
}

async fn ask_former_members(handle: &ShardHandle) {
    let members = handle.node.shared.roster.members();
    let former = members.fencing().succession.iter().flat_map(|succession| &succession.former_members);
    let absent = former.filter(|former| members.iter().all(|member| member.address != former.address));
    join_all(absent.map(|former| Box::pin(ask(handle, former)))).await;
}

async fn ask(handle: &ShardHandle, former: &FormerMember) {
    let shared = &handle.node.shared;
    let connect_plain = async || Ok(connect_to_any(&former.address).await?);
    // Most former members are down, or are fenced themselves.
    if let Ok(mut stream) = open(shared, &former.address, connect_plain).await {
        drop(ask_for_fence(shared, &mut stream, &shared.hello(former.id, handle.shard), former).await);
    }
}
