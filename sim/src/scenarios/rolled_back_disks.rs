//! Scenarios in which disks are rolled back to an old copy.

use drey_core::NodeId;
use drey_core::placement::{all_groups, group_of};

use super::{PROGRESS_MS_MAX, add_puts};
use crate::checkers::Violation;
use crate::checkers::history::ObjectId;
use crate::clients::Task;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::run::finish_tasks;
use crate::world::World;

/// How long it may take until all terms are in the past. With clock-based terms, a rapid series of
/// elections can get ahead of the time.
const PAST_TERMS_MS_MAX: u64 = 10_000;
/// How long it takes at least to restore an old copy.
const RESTORING_MS: u64 = 2_000;
/// How long datagrams are lost after the nodes with the lost writes have returned.
const LOSSES_MS: u64 = 2_000;
/// The rate of lost datagrams, in per mille.
const LOST: u32 = 300;
/// How long it may take until all replicas have the same history.
const ONE_HISTORY_MS_MAX: u64 = 30_000;
/// The invariant that a replica breaks if it keeps another history.
const INVARIANT: &str = "all take over their leader's history";

/// A minority is away while the others acknowledge writes. Then all nodes stop, and the disks of
/// one of the others are replaced with an old copy. With the minority, it forms a quorum that does
/// not know these writes. Later, the nodes that know them return.
///
/// The writes may be lost, because the disks of a quorum do not have them. But afterwards there is
/// one history, no read has returned the other one, and the lost writes are set aside on the nodes
/// that had them.
pub(super) fn rolled_back_quorum(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    // Read replicas do not count in a quorum.
    if hosts.len().is_multiple_of(2) || !hosts.iter().all(|&host| world.votes(host)) {
        return Ok(());
    }
    world.correct_wall_clocks();
    let until_ms = world.now_ms() + PAST_TERMS_MS_MAX;
    world.run_until(|world| world.terms_have_passed() || world.now_ms() >= until_ms)?;
    if !world.terms_have_passed() {
        return Ok(());
    }
    let mut hosts = hosts.to_vec();
    rng.shuffle(&mut hosts);
    let (away, others) = hosts.split_at(hosts.len() / 2);
    let (rolled_back, intact) = (others[0], &others[1..]);
    let backup = world.back_up(rolled_back);
    world.stop(away);
    let first = world.clients.borrow().keyspace.objects.len();
    add_puts(world, others.iter().copied());
    finish_tasks(world, "progress while a minority is away", PROGRESS_MS_MAX)?;
    let lost = first..world.clients.borrow().keyspace.objects.len();

    world.stop(others);
    world.restore(rolled_back, backup);
    world.begin_new_history(intact);
    world.clients.borrow_mut().mark_unknown(lost.clone());
    let restored_ms = world.now_ms() + RESTORING_MS;
    world.run_until(|world| world.now_ms() >= restored_ms)?;
    world.start(away);
    world.start(&[rolled_back]);
    add_puts(world, away.iter().copied().chain([rolled_back]));
    finish_tasks(world, "progress after a disk was rolled back", PROGRESS_MS_MAX)?;

    world.set_loss(LOST);
    world.start(intact);
    let last = world.clients.borrow().keyspace.objects.len();
    for &host in intact {
        let read = |object| Task::Read(ObjectId(object), Some(host));
        (first..last).for_each(|object| world.clients.borrow_mut().add_task(read(object)));
    }
    let whole_ms = world.now_ms() + LOSSES_MS;
    world.run_until(|world| world.now_ms() >= whole_ms)?;
    world.set_loss(0);
    finish_tasks(world, "progress after a disk was rolled back", PROGRESS_MS_MAX)?;
    let until_ms = world.now_ms() + ONE_HISTORY_MS_MAX;
    let agree = |world: &World| all_groups(plan.groups).all(|group| world.agrees(group));
    world.run_until(|world| agree(world) || world.now_ms() >= until_ms)?;
    if !agree(world) {
        return Err(Violation::new(INVARIANT, format!("not within {ONE_HISTORY_MS_MAX} ms")));
    }
    intact.iter().try_for_each(|&host| check_divergent_keys(world, host, lost.clone()))
}

/// Checks that a node has set aside all lost writes that it had acknowledged. If the leader's log
/// does not reach back to their last common entry, the node cannot notice the difference. Then it
/// receives a snapshot like any node that lags.
fn check_divergent_keys(world: &World, host: usize, lost: std::ops::Range<usize>) -> Result<(), Violation> {
    let (node, clients) = (world.nodes[host - 1].borrow(), world.clients.borrow());
    for object in &clients.keyspace.objects[lost] {
        let key = &object.keys[0];
        let kept = node.divergent_keys(object.group);
        let was_replaced = world.shared.borrow().divergence.was_replaced(object.group, node.id());
        if was_replaced && !kept.iter().any(|(bucket, kept)| *bucket == object.bucket && kept[..] == *key.as_bytes()) {
            let seen = format!("node {} has not kept {}/{key:?}, only {kept:?}", node.id(), object.bucket);
            return Err(Violation::new("what the cluster has forgotten is set aside", seen));
        }
    }
    Ok(())
}

/// A leader and a follower acknowledge a write that the third member does not receive. The
/// follower's disk is rolled back. Just after the leader has told it so, the leader loses power for
/// a moment. The other two must not continue without the write.
pub(super) fn rolled_back_follower(world: &mut World, plan: &Plan, hosts: &[usize]) -> Result<(), Violation> {
    let rng = &mut Rng::stream(plan.seed, "trial", 1);
    let bucket = rng.pick(&world.clients.borrow().keyspace.buckets).clone();
    let group = group_of(&bucket, plan.groups);
    let Some(leader) = world.leader_host(group).filter(|_| hosts.len() == 3) else { return Ok(()) };
    let mut others: Vec<usize> = hosts.iter().copied().filter(|&host| host != leader).collect();
    rng.shuffle(&mut others);
    let (rolled_back, third) = (others[0], others[1]);
    let followed = |world: &World| -> Vec<_> {
        let groups = all_groups(plan.groups);
        groups.map(|group| world.follows(rolled_back, group).map(|(leader, term, _)| (leader, term))).collect()
    };
    let (backup, leaders) = (world.back_up(rolled_back), followed(world));
    world.isolate(third, true);
    {
        let mut clients = world.clients.borrow_mut();
        let object = clients.keyspace.add_object(bucket, &["confirmed".to_owned()]);
        clients.add_task(Task::Put(object, leader));
    }
    finish_tasks(world, "progress while a minority is away", PROGRESS_MS_MAX)?;
    // The node would forget a vote, and could elect a second leader in the same term. Clock-based
    // terms prevent that, but not for a copy that is only milliseconds old.
    let is_undecided = |leader: &Option<(NodeId, u64)>| leader.is_none_or(|(leader, _)| leader == NodeId(0));
    if leaders.iter().any(is_undecided) || followed(world) != leaders {
        world.isolate(third, false);
        return Ok(());
    }
    world.stop(&[rolled_back]);
    world.restore(rolled_back, backup);
    world.start(&[rolled_back]);
    let id = world.id_of(rolled_back);
    let until_ms = world.now_ms() + 4 * plan.timing.election_ms();
    let was_notified = |world: &World| world.shared.borrow().divergence.was_notified(group, id);
    world.run_until(|world| was_notified(world) || world.now_ms() >= until_ms)?;
    world.stop(&[leader]);
    // In other groups, the follower may not have been told yet. Two of three members do not
    // remember who was elected there last.
    world.begin_new_history(&[leader]);
    world.isolate(third, false);
    let back_ms = world.now_ms() + plan.timing.election_ms() * 3 / 2;
    world.run_until(|world| world.now_ms() >= back_ms)?;
    world.start(&[leader]);
    add_puts(world, hosts.iter().copied());
    finish_tasks(world, "progress after a disk was rolled back", PROGRESS_MS_MAX)?;
    if world.shared.borrow().divergence.was_replaced(group, world.id_of(leader)) {
        return Err(Violation::new("who has lost entries elects nobody without them", format!("group {group}")));
    }
    Ok(())
}
