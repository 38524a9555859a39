//! Tests the budgets of clients and of identities.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use drey_core::operation::Owner;
use drey_core::system::Identity;
use drey_node::memory::MemoryPlan;
use drey_node::runtime;
use futures_lite::future::{block_on, poll_once};

use super::client::SMALL_REPLY_BYTES_MAX;
use super::shares::Tenant;
use super::unfinished::STALLED_MS_MAX;
use super::{Budgets, Client, Outgoing, Resource, Settings};

const MEMORY: u64 = 1 << 20;

fn budgets() -> Arc<Budgets> {
    Budgets::new(&Settings { max_request_memory: MEMORY, max_reply_memory: MEMORY, ..Settings::default() })
}

fn taken(budgets: &Budgets, name: &str) -> u64 {
    budgets.status().iter().find(|limit| limit.name == name).unwrap().used
}

#[test]
fn unread_small_replies_delay_further_calls_but_are_never_refused() {
    let budgets = budgets();
    let (greedy, _closed) = budgets.connect();
    let _all = block_on(greedy.reserve_reply(MEMORY as usize, &mut 0)).unwrap();
    let (client, _closed) = budgets.connect();
    let reply = || {
        let (bytes, mut reserved) = (Bytes::from(vec![0; SMALL_REPLY_BYTES_MAX]), None);
        client.cover_reply(bytes.len(), &mut reserved).unwrap();
        Outgoing::new(bytes, client.begin().unwrap(), reserved)
    };
    let mut replies: Vec<_> = (0..4).map(|_| reply()).collect();
    assert!(block_on(poll_once(client.catch_up(&mut 1_000))).is_some());
    replies.extend((0..100).map(|_| reply()));
    assert!(client.is_behind());
    let mut next = pin!(client.caught_up.notified());
    assert!(block_on(poll_once(next.as_mut())).is_none());
    replies.truncate(4);
    assert!(block_on(poll_once(next)).is_some());
    assert!(!client.is_behind());
}

#[test]
fn a_refusal_counts_as_a_call_until_its_headers_are_sent() {
    let budgets = budgets();
    let (client, _closed) = budgets.connect();
    let mut refusals: Vec<_> = (0..100).map(|_| client.begin_refusal(200)).collect();
    let call = client.begin().unwrap();
    assert_eq!((taken(&budgets, "client_calls"), taken(&budgets, "calls")), (101, 32));
    drop(call);
    refusals.truncate(1);
    assert_eq!(taken(&budgets, "calls"), 0, "an idle client holds none");
    drop((client, refusals));
    assert_eq!(taken(&budgets, "calls"), 0);
}

#[test]
fn a_reply_that_is_larger_than_expected_reserves_more() {
    let budgets = budgets();
    let (client, _closed) = budgets.connect();
    let mut reserved = Some(block_on(client.reserve_reply(64 << 10, &mut 0)).unwrap());
    client.cover_reply(640 << 10, &mut reserved).unwrap();
    assert_eq!(taken(&budgets, "reply_bytes"), 640 << 10);
    let (other, _closed) = budgets.connect();
    assert!(other.cover_reply(640 << 10, &mut None).is_err());
}

#[test]
fn a_reply_that_is_larger_than_a_budget_needs_only_all_of_it() {
    for (max_reply_memory, max_reply_memory_per_client) in [(MEMORY, 64 * MEMORY), (64 * MEMORY, MEMORY)] {
        let budgets = Budgets::new(&Settings { max_reply_memory, max_reply_memory_per_client, ..Settings::default() });
        let (client, _closed) = budgets.connect();
        for expected in [64 << 10, 2 * MEMORY as usize] {
            let mut reserved = Some(block_on(client.reserve_reply(expected, &mut 0)).unwrap());
            client.cover_reply(2 * MEMORY as usize, &mut reserved).unwrap();
        }
    }
}

#[test]
fn the_number_of_requests_that_wait_for_memory_is_limited() {
    let budgets = budgets();
    let (client, _closed) = budgets.connect();
    let _all = client.try_reserve_request(MEMORY as usize).unwrap();
    let _waiting: Vec<_> = std::iter::from_fn(|| client.hold(Resource::WaitingRequests, 1).ok()).collect();
    let (other, _closed) = budgets.connect();
    // This must not wait, because the test has no executor.
    let refused = block_on(other.reserve_request(1, 1_000, 1)).unwrap_err();
    assert!(refused.to_string().contains("--max-request-memory"), "{refused}");
}

fn small_node() -> Arc<Budgets> {
    Budgets::within(&Settings::default(), MemoryPlan::new(768 << 20))
}

fn client_of(budgets: &Arc<Budgets>, name: &str) -> Rc<Client> {
    let name = name.to_owned();
    let identity = Identity { name, token: None, is_admin: false, grants: vec![], created_ms: 0, expires_ms: None };
    let (client, _) = budgets.connect();
    client.serve(Tenant::Identity(Owner::of(&identity)), None);
    client
}

#[test]
fn the_memory_budget_reduces_limits_and_is_named_then() {
    let budgets = small_node();
    let max = |name| budgets.status().iter().find(|limit| limit.name == name).unwrap().max;
    assert_eq!([max("request_bytes"), max("reply_bytes"), max("calls")], [48 << 20, 64 << 20, 6_144]);
    assert_eq!(budgets.limits.reply_bytes.option(), "--memory");
    budgets.change(&Settings { max_reply_memory: MEMORY, max_request_memory: 1 << 40, ..Settings::default() });
    assert_eq!([max("request_bytes"), max("reply_bytes")], [48 << 20, MEMORY]);
    assert_eq!(budgets.limits.reply_bytes.option(), "--max-reply-memory");
}

#[test]
fn no_identity_takes_all_of_a_budget_with_any_number_of_connections() {
    type Take = fn(&Rc<Client>) -> Option<Box<dyn std::any::Any>>;
    const PART: usize = 1 << 20;
    let takes: [(&str, Take); 11] = [
        ("calls", |client| Some(Box::new(client.begin().ok()?))),
        ("requests", |client| Some(Box::new(client.try_reserve_request(PART)?))),
        ("replies", |client| Some(Box::new(block_on(client.reserve_reply(PART, &mut 0)).ok()?))),
        ("tasks", |client| Some(Box::new(block_on(client.queue_task(PART, &mut 0)).ok()?))),
        ("writes", |client| {
            Some(Box::new(
                block_on(client.queue_write(
                    drey_core::operation::cost::Cost { bytes: PART / 8, ..Default::default() },
                    None,
                    &mut 0,
                ))
                .ok()?,
            ))
        }),
        ("scans", |client| Some(Box::new(block_on(client.begin_scan(&mut 0)).ok()?))),
        ("watches", |client| Some(Box::new(client.begin_watch().ok()?))),
        ("held", |client| Some(Box::new(client.hold(Resource::HeldBytes, PART).ok()?))),
        ("messages", |client| Some(Box::new(client.hold(Resource::MessageBytes, PART).ok()?))),
        ("buffers", |client| Some(Box::new(client.hold(Resource::BufferBytes, PART).ok()?))),
        ("waiting", |client| Some(Box::new(client.hold(Resource::WaitingRequests, 1).ok()?))),
    ];
    for (name, take) in takes {
        let budgets = small_node();
        let greedy: Vec<_> = (0..100).map(|_| client_of(&budgets, "greedy")).collect();
        let held: Vec<_> = greedy.iter().flat_map(|client| std::iter::from_fn(|| take(client))).collect();
        let late = client_of(&budgets, "greedy");
        assert!(std::iter::from_fn(|| take(&late)).take(2).collect::<Vec<_>>().len() < 2, "{name}");
        let other = client_of(&budgets, "other");
        let of_other: Vec<_> = std::iter::from_fn(|| take(&other)).collect();
        assert!(of_other.len() >= held.len() / 10, "{name}: {} beside {}", of_other.len(), held.len());
        drop((held, of_other, greedy, late, other));
        assert!(budgets.status().iter().all(|limit| limit.used == 0 || limit.name.starts_with("client_")), "{name}");
    }
}

#[test]
fn without_identities_one_client_can_take_a_whole_budget() {
    let budgets = small_node();
    let (client, _closed) = budgets.connect();
    assert!(client.hold(Resource::HeldBytes, 48 << 20).is_ok());
    assert!(client.hold(Resource::HeldBytes, (48 << 20) + 1).is_err());
}

#[test]
fn a_client_is_closed_when_its_replies_fit_into_no_budget() {
    let budgets = small_node();
    let (client, mut closed) = budgets.connect();
    let bytes = Bytes::from(vec![0; 1 << 20]);
    let mut unread: Vec<_> = (0..48).map(|_| Outgoing::part(bytes.clone(), &client, None)).collect();
    assert!(block_on(poll_once(&mut closed)).is_none());
    unread.push(Outgoing::part(bytes, &client, None));
    assert_eq!(block_on(poll_once(&mut closed)), Some(Ok(())));
}

#[test]
fn windows_shrink_so_that_all_fit() {
    let budgets = small_node();
    let (client, _closed) = budgets.connect();
    let windows: Vec<_> = (0..1_000).map(|_| client.reserve_window(2 << 20)).collect();
    assert_eq!((windows[0].0, windows[999].0), (2 << 20, 64 << 10));
    assert!(windows.iter().map(|(bytes, _)| bytes - (64 << 10)).sum::<u32>() <= 24 << 20);
}

fn with_calls(max_calls: u32) -> Arc<Budgets> {
    Budgets::new(&Settings { max_calls, ..Settings::default() })
}

#[test]
fn each_client_can_always_make_some_calls() {
    let budgets = with_calls(64);
    let (greedy, _closed) = budgets.connect();
    let calls: Vec<_> = std::iter::from_fn(|| greedy.begin().ok()).collect();
    assert_eq!(calls.len(), 16 + 64);
    let refused = greedy.begin().unwrap_err().to_string();
    assert!(refused.contains("--max-calls"), "{refused}");
    let (other, _closed) = budgets.connect();
    let few: Vec<_> = std::iter::from_fn(|| other.begin().ok()).collect();
    assert_eq!(few.len(), 16);
    let status = budgets.status();
    assert_eq!((status[0].used, status[0].refused, status[1].used), (64, 3, 80));
    drop((calls, greedy));
    assert!(other.begin().is_ok(), "what the other had is free again");
}

#[test]
fn an_idle_client_holds_no_calls() {
    let budgets = with_calls(64);
    let (client, _closed) = budgets.connect();
    let calls: Vec<_> = (0..17).map(|_| client.begin().unwrap()).collect();
    assert_eq!(budgets.status()[0].used, 32);
    drop(calls);
    assert_eq!(budgets.status()[0].used, 0);
}

#[test]
fn only_stalled_clients_are_closed() {
    let start_ms = runtime::now().mono_ms;
    let budgets = with_calls(64);
    let connect = || {
        let (client, closed) = budgets.connect();
        let reply = Outgoing::part(Bytes::from_static(b"reply"), &client, None);
        (client, closed, reply)
    };
    let (stalled, mut stalled_closed, _unread) = connect();
    let (_reading, mut reading_closed, unread) = connect();
    let (_idle, mut idle_closed) = budgets.connect();
    budgets.close_stalled_at(None, start_ms + STALLED_MS_MAX);
    assert!(block_on(poll_once(&mut stalled_closed)).is_none(), "this is the first check of its transfers");
    drop(unread);
    drop(Outgoing::part(Bytes::from_static(b"another"), &stalled, None));
    budgets.close_stalled_at(None, start_ms + 2 * STALLED_MS_MAX);
    assert_eq!(block_on(poll_once(&mut stalled_closed)), Some(Ok(())));
    assert!(block_on(poll_once(&mut reading_closed)).is_none());
    assert!(block_on(poll_once(&mut idle_closed)).is_none());
}

#[test]
fn an_identity_that_waits_for_its_own_share_closes_only_its_own_clients() {
    let (start_ms, budgets) = (runtime::now().mono_ms, small_node());
    let stalled = |tenant| {
        let (client, closed) = budgets.connect();
        client.serve(tenant, None);
        let unread = Outgoing::part(Bytes::from_static(b"reply"), &client, None);
        (client, closed, unread)
    };
    let (own, mut own_closed, _unread) = stalled(Tenant::Identity(Owner::ANONYMOUS));
    let (_other, mut other_closed, _unread) = stalled(Tenant::Strangers);
    (1..=2).for_each(|check| budgets.close_stalled_at(Some(&own.share()), start_ms + check * STALLED_MS_MAX));
    assert_eq!(block_on(poll_once(&mut own_closed)), Some(Ok(())));
    assert!(block_on(poll_once(&mut other_closed)).is_none());
}
