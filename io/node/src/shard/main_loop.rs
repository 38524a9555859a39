//! The main loop of a shard, which runs turns until the node stops, and the tasks that feed it.

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use drey_core::config::Timing;
use drey_core::placement::SYSTEM_GROUP;
use drey_core::wire::route::check_every_ms;
use drey_core::{Inbox, Input, Shard, Tick, turn};

use super::effects::ShardEffects;
use super::handle::ShardHandle;
use super::mail::Mail;
use super::{incoming, replies};
use crate::config::ConnectionHandler;
use crate::error::EndError;
use crate::node::shared::StopReason;
use crate::runtime;
use crate::threads::mailbox::Mailbox;

/// How long a node that stops waits until others lead its groups, and all requests are answered.
const HAND_OVER_MS_MAX: u64 = 1_000;
/// How long links and connections keep running after the last turn.
const LAST_REPLIES_WITHIN: Duration = Duration::from_millis(5);
/// How often a shard reports which groups it can serve.
const REPORT_EVERY_MS: u64 = 100;
/// For this long after its start, a shard that is not ready reports after each turn.
const STARTS_WITHIN_MS: u64 = 10_000;

/// Runs turns until the node stops. Returns `None` if it was asked to stop, and otherwise the
/// reason.
pub(crate) async fn run(mut shard: Shard, mut effects: ShardEffects, timing: Timing) -> Option<EndError> {
    let handle = Rc::clone(&effects.handle);
    effects.storage.copies.open_spool(&mut shard, &handle.node);
    let ticker = {
        let handle = Rc::clone(&handle);
        runtime::spawn_urgent(async move {
            loop {
                runtime::sleep(Duration::from_millis(timing.tick_ms)).await;
                handle.push(Input::Tick);
            }
        })
    };
    let mut out = Vec::new();
    let mut inbox = Inbox::default();
    let mut report_at_ms = 0;
    let mut check_at_ms = 0;
    let started_ms = now().mono_ms;
    shard.require_member_changes(None);
    // The time limit of the shutdown, once it has begun.
    let mut stop_by_ms = None;
    loop {
        let now = now();
        effects.begin_turn(now.mono_ms);
        // Effects may push into the inbox, so it must not be borrowed while they are performed.
        std::mem::swap(&mut inbox, &mut handle.inbox.borrow_mut());
        turn(&mut shard, now, &mut inbox, &mut out, &mut effects);
        effects.flush();
        effects.storage.copies.follow(&mut shard, &handle, now.mono_ms);
        handle.visits.take().into_iter().for_each(|visit| visit(&mut shard));
        if let Some(ending) = handle.node.shared.ending.get() {
            handle.node.begin_stop();
            ticker.cancel();
            return match ending {
                StopReason::Left => {
                    handle.node.keep_last_segments(&shard);
                    None
                }
                StopReason::Invited => Some(EndError::Invited),
                StopReason::Failed(why) => Some(EndError::Failed(why.clone())),
                StopReason::Damaged(why) => Some(EndError::Damaged(why.clone())),
                StopReason::LeftBehind(why) => Some(EndError::LeftBehind(why.clone())),
            };
        }
        if now.mono_ms >= check_at_ms {
            check_at_ms = now.mono_ms + check_every_ms(&timing);
            effects.links.values().for_each(|link| link.check(&handle.node.shared));
        }
        if now.mono_ms >= report_at_ms {
            let is_ready = report(&mut shard, &mut effects);
            let is_starting = !is_ready && now.mono_ms < started_ms + STARTS_WITHIN_MS;
            report_at_ms = if is_starting { 0 } else { now.mono_ms + REPORT_EVERY_MS };
        }
        if handle.stopping.get() {
            if stop_by_ms.is_none() {
                stop_by_ms = Some(now.mono_ms + HAND_OVER_MS_MAX);
                handle.push(Input::HandOver);
            } else if !shard.is_needed() || stop_by_ms.is_some_and(|by_ms| now.mono_ms >= by_ms) {
                ticker.cancel();
                handle.node.keep_last_segments(&shard);
                // The replies of this turn are not sent yet.
                runtime::sleep(LAST_REPLIES_WITHIN).await;
                return None;
            }
        }
        handle.arrived.notified().await;
    }
}

/// Publishes the readiness of a shard's replicas, and tells the shard what only its node knows. Returns
/// whether all replicas are ready.
fn report(shard: &mut Shard, effects: &mut ShardEffects) -> bool {
    let handle = Rc::clone(&effects.handle);
    let shared = &handle.node.shared;
    let roster = &shared.roster;
    shard.require_member_changes(roster.is_current().then(|| roster.changes()));
    let mut replicas = shard.judge_replicas(effects.now_ms);
    if let Some(system) = replicas.iter().find(|replica| replica.report.group == SYSTEM_GROUP) {
        if let Some(members) = effects.members.follow(system, &handle, effects.now_ms) {
            effects.send_members(members);
        }
        let is_current = effects.members.are_current(&system.report);
        if is_current != roster.is_current() {
            roster.set_current(is_current);
            // The readiness of all shards depends on this. One whose mailbox is full has a turn anyway.
            handle.node.mailboxes.iter().for_each(|mailbox| drop(mailbox.send(Mail::Visit(Box::new(|_| {})))));
        }
    }
    let is_ready = replicas.iter().all(|replica| replica.obstacle.is_none());
    if handle.stopping.get() {
        // A node that stops is not ready, so that clients use other nodes, and no operator relies on it.
        replicas.clear();
    }
    shared.readiness.report(handle.shard.0, replicas);
    handle.metrics().memory.report_log(shard.log_memory_bytes() as usize);
    shard.set_signs_of_load(shared.signs_of_load.load(Relaxed));
    shard.set_joining(shared.readiness.is_joining());
    shard.set_leader_preference(shared.leader_priority.load(Relaxed), shared.is_disk_slow.load(Relaxed));
    is_ready
}

/// Returns the current time for a turn.
pub(crate) fn now() -> Tick {
    let now = runtime::now();
    Tick { mono_ms: now.mono_ms, wall_ms: now.wall_ms }
}

/// Moves messages from the mailbox to the shard's inbox, until the node stops.
pub(crate) async fn take_mail(
    handle: Rc<ShardHandle>,
    mut mailbox: Mailbox<Mail>,
    on_connection: Option<ConnectionHandler>,
) {
    while let Some(mail) = mailbox.receive().await {
        match mail {
            Mail::Connection(connection) => {
                runtime::spawn(incoming::serve(Rc::clone(&handle), connection, on_connection.clone()));
            }
            Mail::Call(operation, timeout_ms, caller) => handle.accept(operation, timeout_ms, caller),
            Mail::Replies(mut batch) => replies::deliver(&mut batch),
            Mail::Peer(from, envelopes) => {
                envelopes.into_iter().for_each(|envelope| handle.receive(from, envelope));
            }
            Mail::Notices(from, notices) => notices.into_iter().for_each(|notice| handle.receive_notice(from, notice)),
            Mail::Task(task, timeout_ms, caller) => handle.accept_task(task, timeout_ms, caller),
            Mail::Round(round) => {
                handle.inbox.borrow_mut().round_finished(*round);
                handle.arrived.notify();
            }
            Mail::Ask(request) => {
                handle.questions.borrow_mut().push(request);
                handle.arrived.notify();
            }
            Mail::Visit(visit) => {
                handle.visits.borrow_mut().push(visit);
                handle.arrived.notify();
            }
            Mail::Members(members) => handle.push(Input::Members(members)),
            Mail::Stored(stored) => {
                handle.stored.borrow_mut().push(stored);
                handle.arrived.notify();
            }
            Mail::Spool(done) => {
                handle.inbox.borrow_mut().spool_done(done);
                handle.arrived.notify();
            }
            Mail::Space(disks, indexes) => {
                handle.inbox.borrow_mut().set_index_memory(indexes);
                handle.push(Input::DiskSpace(disks));
            }
            Mail::Settings(settings) => handle.push(Input::Settings(settings)),
            Mail::Stop => {
                handle.stopping.set(true);
                handle.arrived.notify();
            }
        }
    }
}
