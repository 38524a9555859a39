//! Returns the slowest calls and the busiest keys and clients, of one member or of all, as far as the caller may
//! see them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drey_client::proto::{BusyClient, BusyKey, CallsRequest, CallsResponse};
pub use drey_client::proto::{ServedCall, SlowCall};
use drey_core::Error;
use drey_core::system::{Grant, Permission};
use drey_node::calls::buckets::join_all;
use drey_node::node::program_state::state_of;
use drey_node::{NodeHandle, runtime};
use futures_lite::future;

use super::busiest::Busiest;
pub use super::calls::{Commands, printable_key};
use super::monitor::Monitor;
pub use super::slowest::SLOW_CALL;
use super::slowest::{self, SlowCalls};
use crate::Call;

const LIMIT_DEFAULT: usize = 10;
/// The most items of a list.
pub const LIMIT_MAX: usize = 128;
/// The most names of buckets in a request.
const NAMES_MAX: usize = 1_024;
/// The time limit for the answer of a member.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// What a node keeps of the calls that it has served.
#[derive(Default)]
pub struct Records {
    pub(super) slowest: SlowCalls,
    pub(super) busiest: Busiest,
    pub(super) monitor: Monitor,
}

impl std::fmt::Debug for Records {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Records").finish_non_exhaustive()
    }
}

impl Records {
    /// Returns the records of a node.
    pub fn of(node: &NodeHandle) -> Arc<Records> {
        state_of(node)
    }
}

/// The buckets whose calls somebody sees: their names, each of which can end with `*`. Only `*` itself covers the
/// calls without a bucket.
#[derive(Clone, Debug)]
pub struct Visible(Vec<Grant>);

impl Visible {
    /// Returns the buckets with these names.
    pub fn named(names: impl IntoIterator<Item = String>) -> Visible {
        Visible(names.into_iter().map(|buckets| Grant { buckets, permission: Permission::Read }).collect())
    }

    /// Returns the buckets that the caller may read.
    pub fn to(call: &Call) -> Result<Visible, Error> {
        call.authenticate()?;
        Ok(Visible(call.permissions()?.grants))
    }

    /// Like [`Visible::to`], but fails if there are none, because an empty list would pass for an idle cluster.
    pub fn at_least_one(call: &Call, action: &str) -> Result<Visible, Error> {
        let visible = Visible::to(call)?;
        if visible.0.is_empty() {
            let why = "the calls of a bucket are shown only to those who may read all its keys".to_owned();
            call.audit_denial(action, why.clone());
            return Err(Error::PermissionDenied(why));
        }
        Ok(visible)
    }

    /// Keeps the buckets whose records the caller may remove.
    pub fn administered(mut self) -> Visible {
        self.0.retain(|grant| grant.permission == Permission::Admin);
        self
    }

    /// Returns the names.
    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|grant| grant.buckets.clone()).collect()
    }

    fn has(&self, bucket: &str) -> bool {
        self.0.iter().any(|grant| grant.allows(Permission::Read, bucket))
    }

    /// Returns this node's slow calls, in no order.
    pub fn slow_calls(&self, records: &Records) -> Vec<SlowCall> {
        records.slowest.calls(|bucket| self.has(bucket))
    }

    /// Forgets them.
    pub fn forget_slow_calls(&self, records: &Records) {
        records.slowest.forget(|bucket| self.has(bucket));
    }

    /// Returns this node's calls from a number on, and the number for the next question. That must follow within a
    /// few seconds. The first question has no number.
    pub fn calls_since(&self, records: &Records, from: Option<u64>) -> (Vec<SlowCall>, u64) {
        records.monitor.since(from, |bucket| self.has(bucket))
    }
}

/// Answers a request for the records of calls.
pub async fn calls(call: &Call, request: CallsRequest) -> Result<CallsResponse, Error> {
    if request.buckets.len() > NAMES_MAX || request.buckets.iter().any(|name| name.len() > 256) {
        return Err(Error::invalid(format!("a request may name {NAMES_MAX} buckets, each with up to 256 bytes")));
    }
    let limit = if request.limit == 0 { LIMIT_DEFAULT } else { LIMIT_MAX.min(request.limit as usize) };
    let allowed = Visible::at_least_one(call, "list the calls")?;
    let wanted = if request.buckets.is_empty() { allowed.clone() } else { Visible::named(request.buckets) };
    // The reply is large, and costs the client nothing to request.
    call.catch_up().await?;
    let mut found = match request.all_members {
        true => of_all(call, &wanted).await?,
        false => of_member(call, &request.member, &wanted).await?,
    };
    // Other members have trusted this node, and not the caller.
    found.slowest.retain(|slow| slow.call.as_ref().is_some_and(|call| allowed.has(&call.bucket)));
    found.keys.retain(|key| allowed.has(&key.bucket));
    found.clients.retain(|client| allowed.has(&client.bucket));
    Ok(ranked(found, limit))
}

async fn of_member(call: &Call, member: &str, wanted: &Visible) -> Result<CallsResponse, Error> {
    let other = call.other_member(member)?;
    if wanted.0.is_empty() {
        return Ok(CallsResponse::default());
    }
    if let Some(other) = other {
        let request = CallsRequest { buckets: wanted.names(), limit: LIMIT_MAX as u32, ..CallsRequest::default() };
        return other.ask(|client| async move { client.calls(request).await }).await;
    }
    let node = call.backend().node();
    let members = drey_node::node::instruments::members(node);
    let name = members.get(node.node_id()).map_or("", |own| &own.name);
    let records = Records::of(node);
    let own = CallsResponse {
        slowest: wanted
            .slow_calls(&records)
            .into_iter()
            .map(|slow| SlowCall { member: name.to_owned(), ..slow })
            .collect(),
        keys: records.busiest.keys().filter(|key| wanted.has(&key.bucket)).collect(),
        clients: records.busiest.clients().filter(|client| wanted.has(&client.bucket)).collect(),
        missing: Vec::new(),
    };
    Ok(ranked(own, LIMIT_MAX))
}

async fn of_all(call: &Call, wanted: &Visible) -> Result<CallsResponse, Error> {
    let members = drey_node::node::instruments::members(call.backend().node());
    let ask = async |name: &str| {
        let late = async {
            runtime::sleep(ANSWER_TIMEOUT).await;
            Err(Error::DeadlineExceeded)
        };
        future::or(of_member(call, name, wanted), late).await
    };
    let answers = join_all(members.iter().map(|member| Box::pin(ask(&member.name)))).await;
    let mut all = CallsResponse::default();
    let (mut keys, mut clients) = (BTreeMap::new(), BTreeMap::new());
    for (member, answer) in members.iter().zip(answers) {
        let Ok(answer) = answer else {
            all.missing.push(member.name.clone());
            continue;
        };
        all.slowest.extend(answer.slowest);
        for BusyKey { bucket, key, calls_per_second } in answer.keys {
            *keys.entry((bucket, key)).or_default() += calls_per_second;
        }
        for BusyClient { host, name, identity, protocol, bucket, calls_per_second } in answer.clients {
            *clients.entry((host, name, identity, protocol, bucket)).or_default() += calls_per_second;
        }
    }
    all.keys =
        keys.into_iter().map(|((bucket, key), calls_per_second)| BusyKey { bucket, key, calls_per_second }).collect();
    let client = |((host, name, identity, protocol, bucket), calls_per_second)| BusyClient {
        host,
        name,
        identity,
        protocol,
        bucket,
        calls_per_second,
    };
    all.clients = clients.into_iter().map(client).collect();
    Ok(all)
}

fn ranked(mut found: CallsResponse, limit: usize) -> CallsResponse {
    found.slowest.sort_by_key(|slow| Reverse(slowest::duration_us(slow)));
    found.keys.sort_by(|one, other| other.calls_per_second.total_cmp(&one.calls_per_second));
    found.clients.sort_by(|one, other| other.calls_per_second.total_cmp(&one.calls_per_second));
    found.slowest.truncate(limit);
    found.keys.truncate(limit);
    found.clients.truncate(limit);
    found
}
